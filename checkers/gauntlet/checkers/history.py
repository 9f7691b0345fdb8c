"""The history of a run: everything that clients asked an etcd and were told, in etcd's own words.

One JSON object a line, in the order in which things ended. A unary call is one line::

    {"id": 17, "client": 3, "member": "m2", "rpc": "KV/Put", "request": {"key": "a", "value": "1"},
     "call_ns": 90, "return_ns": 120, "outcome": "ok", "response": {"header": {"revision": 9}}}

- `request` and `response` are etcd's messages: fields by their names in the protocol, those with a zero value
  left out. Bytes are text where they are UTF-8, and otherwise ``{"base64": text}``. An enum is its name.
- `outcome`: ``ok``; ``failed``, it did not happen and never will; ``unknown``, it may have. Where it is not
  ok, `error` has a `code` and a `message`. Times are ns since the run began. `user`: who was logged in,
  and `token`: a number for the token that was shown. `gateway`: it went through the JSON gateway.
  `hurried`: its deadline was meant to pass before the answer.

Each message of a stream is a line, with the `stream` it belongs to and the time `at_ns`::

    {"id": 18, "stream": 5, "client": 3, "member": "m2", "rpc": "Watch/Watch", "at_ns": 95,
     "request": {"create_request": {"key": "a"}}}

or ``"response": {...}``, ``"ended": {"code", "message"}`` by the other side, ``"closed": true`` by the
client.

What a client composes of several calls and means as one operation (to dequeue, say) is a line as well, with
the kind and the name of the object, and the call and the answer as porcupine's models have them::

    {"id": 30, "client": 3, "object": "queue", "key": "q1", "call": ["enqueue", 5], "call_ns": 90,
     "return_ns": 150, "outcome": "ok", "response": null}

The first line also has ``"format_version": 2``. Format 1 is recognised by its fields, and read by `v1`.

Format 3 adds `long_values`. An application's lines have its `process` and `life`. Traffic that was not
decoded is a line with those, `member`, `at_ns` and ``"undecoded": why``.

All of it is decoded once, for every check: calls on keys and leases as `etcd.calls`, the answers of
keep-alive and range streams as calls of their own, watches as `watch.records`, and the rest as `calls.Other`.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from itertools import chain, islice
from operator import attrgetter
from sys import intern
from typing import Any, Final, NamedTuple

import msgspec
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.line_types import check_types
from gauntlet.checkers.long_values import FORMAT, Unpacker
from gauntlet.checkers.v1.history import operations_of
from gauntlet.checkers.v1.watches import watchers_of
from gauntlet.checkers.watch.leftovers import return_leftovers
from gauntlet.checkers.watch.records import Delivery, Event, KeyValue, Request, Watcher, text_of
from porcupine.gc_paused import gc_paused
from porcupine.history import HistoryError, Operation, Outcome
from porcupine.jsonl import (
    VERSION_FIELD,
    check_version,
    operation_of,
    plain_call,
    read_records,
)

Fields = Mapping[str, Any]


class Header(NamedTuple):
    """What an answer, or a message of a stream, says of the member that gave it, at a moment between `call`
    and `back`. 0: it does not tell."""

    id: int  # of the line in the history
    member: str
    call: int
    back: int
    cluster_id: int
    member_id: int
    revision: int
    raft_term: int
    of_events: bool  # does it stand on what a watcher was told of keys?


WATCH_REFUSED, WATCH_CANCELLED = "watch refused", "watch cancelled"


class Failure(NamedTuple):
    """An error of a call, the end of a stream that owes responses, or a watch that the server ended.

    For such a watch `code` is one of the two above, and `request` has `pending`, the create requests that may
    be meant, and `provoked`: whether the client had cancelled it, or chosen an ID that was in use.
    """

    id: int  # of the line in the history
    rpc: str
    member: str
    called: int
    back: int
    code: str
    message: str
    request: Fields
    call: Any  # the request as one of `etcd.calls`
    tags: Fields


class Process(NamedTuple):
    """A copy of an application. `life`: how often it had been restarted."""

    name: str
    life: int


class Undecoded(NamedTuple):
    """Traffic whose meaning the history does not have."""

    member: str
    process: str
    at_ns: int
    reason: str


@dataclass(slots=True)
class Run:
    """Everything a check may look at. Times are ns since the run began.

    `history`: the calls on an etcd, by the time of the call. `objects`: operations that clients composed of
    them. `headers`: of all answers, in the order in which they came. `leader_changes`: when etcd elected
    leaders, None where nobody wrote that down. `clock` gives seconds (`time.monotonic`); with one, a check
    gives up after `seconds` and says unknown.
    `memory` gives the most bytes that the process has held so far.
    """

    history: Sequence[Operation] = ()
    watches: Sequence[Watcher] = ()
    objects: Sequence[Operation] = ()
    headers: Sequence[Header] = ()
    faults: Sequence[Fields] = ()
    leader_changes: Sequence[int] | None = None
    rivals: Sequence[Fields] = ()
    """Each time that several members said they lead: `at_ns`, and their `terms` by their names, first of
    the one who has said so for longest."""
    election_ms: int | None = None
    """The longest election time-out that a member has, where that is known."""
    clock: Callable[[], float] | None = None
    seconds: float | None = 120.0
    memory: Callable[[], int] | None = None
    direct: bool = False
    """Is the cluster ours? Behind somebody's endpoint may be any member, and others may add some."""
    known: Callable[..., str | None] | None = None
    """Names the bug that a finding shows, where the cluster is known to have it (`guarantees.Known`)."""
    notes: dict[str, Any] = field(default_factory=dict)
    others_compact: bool = False
    """May the store have been compacted without a request in the history?"""
    own_prefix: bytes | None = None
    """Where other clients write too: the keys that they leave alone. None: the history has every write."""
    within: Callable[[float, Callable[[], Any]], Any] | None = None
    """Calls a function and gives its result, or None if it has to be stopped after about so many seconds."""
    failures: Sequence[Failure] = ()
    processes: Mapping[Hashable, Process] = field(default_factory=dict)
    """By client, for those of an application."""
    undecoded: Sequence[Undecoded] = ()
    """With any, no check of the history is decided."""
    omitted: Mapping[int, int] = field(default_factory=dict)
    """By line ID: the bytes of its request's values of which only a digest was recorded."""
    continued: bool = False
    """Is it an epoch of a long run that inherits keys, leases and members from the one before?"""

    @property
    def private(self) -> bool:
        """Whether the history has every request that the cluster got during the run."""
        return self.direct and self.own_prefix is None

    @property
    def alone(self) -> bool:
        """Whether the history has every request that the cluster ever got."""
        return self.private and not self.continued

    def answered(self, what: type | str) -> Iterator[tuple[Operation, Any, Any]]:
        """(operation, call, answer) of each call of a kind that was answered and not refused. what: a class
        of `etcd.calls`; or the name of an RPC that has none there, as "Cluster/MemberList": its call and its
        answer are then as they stand in the history."""
        kind = what if isinstance(what, type) else c.Other
        for operation in self.history:
            if not (isinstance(operation.call, kind) and operation.is_ok):
                continue
            call: Any = operation.call
            if isinstance(operation.response, c.Refused):
                continue
            if kind is what:
                yield operation, call, operation.response
            elif call.rpc == what:
                yield operation, call.request, operation.response


def read(lines: Iterable[str]) -> Run:
    """The run of a history. HistoryError names a broken line by its number."""
    return decoded(read_records(lines, _loads))


def _loads(line: str) -> object:
    """msgspec is the faster. Python's own also takes half of a surrogate pair and NaN, which it writes."""
    try:
        return msgspec.json.decode(line)
    except (msgspec.DecodeError, UnicodeEncodeError):
        return json.loads(line)


def is_format_1(record: Fields) -> bool:
    """Is it an operation, or a line of a watcher, of format 1?"""
    return ("op" in record or "watcher" in record) and record.keys().isdisjoint(("rpc", "call"))


def decoded(records: Iterable[tuple[int, Fields]]) -> Run:
    """The run of (number, line as an object)."""
    rest = iter(records)
    head = list(islice(rest, 1))
    records = chain(head, rest)
    values = Unpacker(digests=any(first.get("digests") for _, first in head))
    for number, first in head:
        check_version(first, "history", FORMAT, number)
        if is_format_1(first):
            with gc_paused():
                if "op" not in first:
                    return Run(watches=watchers_of(records))
                history, objects = operations_of(records)
                return Run(history, objects=objects)
        records = values.unpack(records)
    found = _Found()
    headers: list[Header] = []
    streams: dict[int, _Stream] = {}
    lines_of: dict[tuple[int, int], int] = {}  # by the id and time of a call, to notice one that is repeated
    with gc_paused(), ExitStack() as reading:
        reading.callback(_told_before.clear)
        for number, record in records:
            if VERSION_FIELD in record:
                check_version(record, "history", FORMAT, number)
            try:
                if "rpc" not in record:
                    found.add_other(record)
                    continue
                check_types(record)
                if "process" in record:
                    found.add_process(record)
                response = record.get("response")
                header = None if response is None else response.get("range_response", response).get("header")
                if "stream" in record:
                    stream = streams.get(record["stream"])
                    if stream is None:
                        kind = _STREAMS.get(record["rpc"], _Stream)
                        stream = streams[record["stream"]] = kind(found, record)
                    if record.get("ended"):
                        stream.note_end(record)
                    stream.take(record, number)
                    if header:
                        headers.append(_header(record, header, stream.first["at_ns"], record["at_ns"]))
                else:
                    if header:
                        headers.append(_header(record, header, record["call_ns"], record["return_ns"]))
                    found.operations.append(_operation(record))
                    if (first_at := lines_of.setdefault((record["id"], record["call_ns"]), number)) != number:
                        raise ValueError(f"it repeats the call of line {first_at}")
                    if record.get("error"):
                        found.failures.append(_failure(record, record, record["error"], record["request"]))
            except KeyError as error:
                raise HistoryError(f"the field {error.args[0]!r} is missing", number) from error
            except (AttributeError, TypeError, ValueError) as error:
                raise HistoryError(str(error), number) from error
        for stream in streams.values():
            stream.end()
        found.operations.sort(key=_called)
        found.objects.sort(key=_called)
    if ordered := next((each for each in found.operations if values.needs_order(each.call)), None):
        who = found.processes.get(ordered.client, Process(f"client {ordered.client}", 0)).name
        why = f"#{ordered.id} depends on the order of values, which --digests does not record"
        found.undecoded.append(Undecoded(str(ordered.tags.get("member")), who, ordered.call_time_ns, why))
    run = Run(found.operations, found.watchers, found.objects, headers, failures=found.failures)
    run.processes, run.undecoded, run.omitted = found.processes, found.undecoded, values.omitted
    return run


def _failure(first: Fields, last: Fields, status: Fields, request: Fields) -> Failure:
    """first, last: the lines with which it began and ended."""
    rpc, called = first["rpc"], first.get("call_ns", first.get("at_ns"))
    known = _CALLS.get(rpc.removesuffix("Stream"))
    call = c.Other(rpc, request) if known is None else known[0](request)
    back = last.get("return_ns") or last.get("at_ns", called)
    said = status.get("code", ""), status.get("message", "")
    return Failure(last["id"], rpc, first.get("member", ""), called, back, *said, request, call, _tags(first))


def _header(record: Fields, header: Fields, call: int, back: int) -> Header:
    get = header.get
    about = get("cluster_id", 0), get("member_id", 0), get("revision", 0), get("raft_term", 0)
    of_events = "events" in record["response"] or record["rpc"] == "Election/Observe"
    return Header(record["id"], record.get("member", ""), call, back, *about, of_events)


@dataclass(slots=True)
class _Found:
    operations: list[Operation] = field(default_factory=list)
    watchers: list[Watcher] = field(default_factory=list)
    objects: list[Operation] = field(default_factory=list)
    failures: list[Failure] = field(default_factory=list)
    processes: dict[Hashable, Process] = field(default_factory=dict)
    undecoded: list[Undecoded] = field(default_factory=list)

    def add_other(self, record: Fields) -> None:
        if "undecoded" in record:
            check_types(record)
            self.undecoded.append(
                Undecoded(record["member"], record["process"], record["at_ns"], record["undecoded"])
            )
        else:
            self.objects.append(_object(record))

    def add_process(self, record: Fields) -> None:
        process = self.processes[record["client"]] = Process(record["process"], record.get("life", 0))
        if "stream" in record:  # the client of its keep-alives
            self.processes[f"{record['client']}/{record['stream']}"] = process


_called = attrgetter("call_time_ns")


# ---- operations composed of calls ----


def _object(record: Fields) -> Operation:
    operation = operation_of(record, plain_call)
    if not isinstance(operation.tags.get("object"), str):
        raise KeyError("object")
    return operation


# ---- unary calls ----

_OUTCOMES: Final = {outcome.value: outcome for outcome in Outcome}


def _operation(record: Fields) -> Operation:
    rpc, outcome, called = record["rpc"], _OUTCOMES.get(record["outcome"]), record["call_ns"]
    if outcome is None:
        raise ValueError(f"outcome is {record['outcome']!r}, not one of {', '.join(_OUTCOMES)}")
    request = record["request"]
    known = _CALLS.get(rpc)
    call: Any = c.Other(intern(rpc), request) if known is None else known[0](request)
    response: Any = None
    if outcome is Outcome.OK:
        response = record["response"] if known is None else known[1](call, record["response"])
    elif outcome is Outcome.FAILED and known is not None:
        refused = c.Refused(str((record.get("error") or {}).get("message")))
        if refused in c.REFUSALS:
            outcome, response = Outcome.OK, refused
    return Operation(
        record["client"], call, called, record["return_ns"], outcome, response, record["id"], _tags(record)
    )


_TAGS: Final = ("member", "user", "token", "error", "gateway", "hurried")


def _tags(record: Fields) -> dict[str, Any]:
    return {name: record[name] for name in _TAGS if record.get(name) is not None}


def error_of(operation: Operation) -> Fields:
    """The `code` and the `message` with which it failed; empty if it did not."""
    error = operation.tags.get("error")
    return error if isinstance(error, Mapping) else {}


def _span(request: Fields) -> tuple[bytes, bytes]:
    return c.data(request.get("key", "")), c.data(request.get("range_end", ""))


_ORDERS: Final = {"NONE": "none", "ASCEND": "ascend", "DESCEND": "descend"}
_TARGETS: Final = {"KEY": "key", "VERSION": "version", "CREATE": "create", "MOD": "mod", "VALUE": "value"}
_RANGE_ONLY_KEYS: Final = frozenset({"key", "range_end"})


def _range(request: Fields) -> c.Range:
    key, end = _span(request)
    if request.keys() <= _RANGE_ONLY_KEYS:
        return c.Range(key, end)
    get = request.get
    return c.Range(
        key,
        end,
        get("limit", 0),
        get("revision", 0),
        _ORDERS[get("sort_order", "NONE")],
        _TARGETS[get("sort_target", "KEY")],
        get("keys_only", False),
        get("count_only", False),
        get("min_mod_revision", 0),
        get("max_mod_revision", 0),
        get("min_create_revision", 0),
        get("max_create_revision", 0),
        get("serializable", False),
    )


def _put(request: Fields) -> c.Put:
    get = request.get
    return c.Put(
        c.data(get("key", "")),
        c.data(get("value", "")),
        get("lease", 0),
        get("prev_kv", False),
        get("ignore_value", False),
        get("ignore_lease", False),
    )


def _delete(request: Fields) -> c.Delete:
    return c.Delete(*_span(request), request.get("prev_kv", False))


_COMPARED: Final = {
    "VERSION": ("version", "version"),
    "CREATE": ("create", "create_revision"),
    "MOD": ("mod", "mod_revision"),
    "VALUE": ("value", "value"),
    "LEASE": ("lease", "lease"),
}
_RESULTS: Final = {"EQUAL": "=", "NOT_EQUAL": "!=", "GREATER": ">", "LESS": "<"}


def _compare(request: Fields) -> c.Compare:
    target, name = _COMPARED[request.get("target", "VERSION")]
    key, end = _span(request)
    operand = c.data(request.get(name, "")) if target == "value" else request.get(name, 0)
    return c.Compare(key, target, _RESULTS[request.get("result", "EQUAL")], operand, end)


def _txn(request: Fields) -> c.Txn:
    return c.Txn(
        tuple(map(_compare, request.get("compare", ()))),
        tuple(map(_inner, request.get("success", ()))),
        tuple(map(_inner, request.get("failure", ()))),
    )


_INNER: Final[Mapping[str, Callable[[Fields], Any]]] = {
    "request_range": _range,
    "request_put": _put,
    "request_delete_range": _delete,
    "request_txn": _txn,
}


def _inner(operation: Fields) -> Any:
    for name, request in operation.items():
        return _INNER[name](request)
    return c.Txn()  # an operation that names none does nothing


# ---- their answers ----


def _revision(response: Fields) -> int | None:
    header = response.get("header")
    return None if header is None else header.get("revision", 0)


def kv_of(value: Fields) -> c.KV:
    get = value.get
    return c.KV(
        c.data(get("key", "")),
        c.data(get("value", "")),
        get("create_revision", 0),
        get("mod_revision", 0),
        get("version", 0),
        get("lease", 0),
    )


_WIDE: Final = 16  # pairs in an answer
_told_before: dict[object, tuple[Fields, c.KV]] = {}  # by their mod revision, while a history is read


def _again(told: Iterable[Fields]) -> Iterator[c.KV]:
    """Wide ranges tell the same pairs again and again: each is decoded and held once."""
    for value in told:
        before = _told_before.get(revision := value.get("mod_revision"))
        if before is None or before[0] != value:
            before = _told_before[revision] = value, kv_of(value)
        yield before[1]


def _ranged(_call: Any, response: Fields) -> c.RangeAnswer:
    told = response.get("kvs", ())
    kvs = tuple(map(kv_of, told) if len(told) < _WIDE else _again(told))
    return c.RangeAnswer(_revision(response), kvs, response.get("more", False), response.get("count", 0))


def _was_put(_call: Any, response: Fields) -> c.PutAnswer:
    before = response.get("prev_kv")
    return c.PutAnswer(_revision(response), None if before is None else kv_of(before))


def _deleted(_call: Any, response: Fields) -> c.DeleteAnswer:
    gone = tuple(map(kv_of, response.get("prev_kvs", ())))
    return c.DeleteAnswer(_revision(response), response.get("deleted", 0), gone)


def _txn_done(call: c.Txn, response: Fields) -> c.TxnAnswer:
    succeeded = response.get("succeeded", False)
    given = response.get("responses", ())
    answers = []
    for request, each in zip(call.success if succeeded else call.failure, given, strict=False):
        name, decode = _ANSWERS[type(request)]
        if name not in each:
            return c.TxnAnswer(_revision(response), succeeded, None, (name, next(iter(each), "nothing")))
        answers.append(decode(request, each[name]))
    # One answer too many or too few is a finding, not a broken line.
    answers += [c.PutAnswer(None)] * (len(given) - len(answers))
    return c.TxnAnswer(_revision(response), succeeded, tuple(answers))


_ANSWERS: Final[Mapping[type, tuple[str, Callable[[Any, Fields], Any]]]] = {
    c.Range: ("response_range", _ranged),
    c.Put: ("response_put", _was_put),
    c.Delete: ("response_delete_range", _deleted),
    c.Txn: ("response_txn", _txn_done),
}


def _time_to_live(_call: c.TimeToLive, response: Fields) -> c.TimeToLiveAnswer:
    keys = tuple(map(c.data, response.get("keys", ())))
    granted = response.get("grantedTTL", 0)
    return c.TimeToLiveAnswer(
        _revision(response), response.get("ID", 0), response.get("TTL", 0), granted, keys
    )


def _leases(_call: Any, response: Fields) -> c.LeasesAnswer:
    return c.LeasesAnswer(
        _revision(response), tuple(each.get("ID", 0) for each in response.get("leases", ()))
    )


_CALLS: Final[Mapping[str, tuple[Callable[[Fields], Any], Callable[[Any, Fields], Any]]]] = {
    "KV/Range": (_range, _ranged),
    "KV/Put": (_put, _was_put),
    "KV/DeleteRange": (_delete, _deleted),
    "KV/Txn": (_txn, _txn_done),
    "KV/Compact": (
        lambda request: c.Compact(request.get("revision", 0), request.get("physical", False)),
        lambda _call, response: c.CompactAnswer(_revision(response)),
    ),
    "Lease/LeaseGrant": (
        lambda request: c.Grant(request.get("ID", 0), request.get("TTL", 0)),
        lambda _call, response: c.GrantAnswer(
            _revision(response), response.get("ID", 0), response.get("TTL", 0)
        ),
    ),
    "Lease/LeaseRevoke": (
        lambda request: c.Revoke(request.get("ID", 0)),
        lambda _call, response: c.RevokeAnswer(_revision(response)),
    ),
    "Lease/LeaseTimeToLive": (
        lambda request: c.TimeToLive(request.get("ID", 0), request.get("keys", False)),
        _time_to_live,
    ),
    "Lease/LeaseLeases": (lambda _request: c.Leases(), _leases),
}


# ---- streams ----


class _Stream:
    """One that no check looks at: its messages are passed over."""

    def __init__(self, found: _Found, first: Fields) -> None:
        self.found = found
        self.first = first

    def take(self, record: Fields, number: int) -> None: ...

    def owes(self) -> bool:
        """Is the client waiting for a response?"""
        return False

    def note_end(self, record: Fields) -> None:
        if record["ended"]["code"] != "OK" or self.owes():
            request = self.first.get("request", {})
            self.found.failures.append(_failure(self.first, record, record["ended"], request))

    def end(self) -> None:
        """At the end of the history."""


class _Asking(_Stream):
    """Requests that are answered one after the other, as calls of their own."""

    def __init__(self, found: _Found, first: Fields) -> None:
        super().__init__(found, first)
        self.asked: deque[Fields] = deque()
        self.over: Fields | None = None

    def take(self, record: Fields, number: int) -> None:
        if "request" in record:
            self.asked.append(record)
        elif "response" in record:
            self.answer(record)
        elif self.over is None:
            self.over = record

    def answer(self, record: Fields) -> None:
        raise NotImplementedError

    def add(
        self, asked: Fields, call: Any, outcome: Outcome, answer: Any, at: int | None, **more: Any
    ) -> None:
        over = {} if self.over is None or outcome is Outcome.OK else {"error": self.over.get("ended")}
        tags = {**_tags(asked), **more, **{name: value for name, value in over.items() if value}}
        client = f"{asked['client']}/{asked['stream']}"
        self.found.operations.append(
            Operation(client, call, asked["at_ns"], at, outcome, answer, asked["id"], tags)
        )


class _KeepAlives(_Asking):
    def owes(self) -> bool:
        return bool(self.asked) and self.over is None

    def answer(self, record: Fields) -> None:
        if not self.asked:
            raise ValueError("a keep-alive response has no request")
        asked, response = self.asked.popleft(), record["response"]
        call = c.KeepAlive(asked["request"].get("ID", 0))
        answer = c.KeepAliveAnswer(_revision(response), response.get("ID", 0), response.get("TTL", 0))
        self.add(asked, call, Outcome.OK, answer, record["at_ns"])

    def end(self) -> None:
        at = None if self.over is None else self.over["at_ns"]
        for asked in self.asked:
            self.add(asked, c.KeepAlive(asked["request"].get("ID", 0)), Outcome.UNKNOWN, None, at)


class _RangeStream(_Asking):
    """One range, its answer put together from the pieces of one snapshot."""

    def __init__(self, found: _Found, first: Fields) -> None:
        super().__init__(found, first)
        self.pieces: list[Fields] = []

    def answer(self, record: Fields) -> None:
        self.pieces.append(record["response"].get("range_response", {}))

    def end(self) -> None:
        for asked in self.asked:
            call = _range(asked["request"])
            ended = None if self.over is None else self.over.get("ended")
            at = None if self.over is None else self.over["at_ns"]
            if ended is None or ended["code"] != "OK":
                self.add(asked, call, Outcome.FAILED, None, at)
                continue
            headers = [piece["header"] for piece in self.pieces if "header" in piece]
            whole = {
                "header": headers[0] if headers else {},
                "kvs": [kv for piece in self.pieces for kv in piece.get("kvs", ())],
                "count": max((piece.get("count", 0) for piece in self.pieces), default=0),
                "more": any(piece.get("more", False) for piece in self.pieces),
            }
            sizes = tuple(len(piece.get("kvs", ())) for piece in self.pieces)
            self.add(asked, call, Outcome.OK, _ranged(call, whole), at, pieces=sizes)


class _Observed(_Stream):
    """What an observer of an election is told, message by message, as calls of their own."""

    def __init__(self, found: _Found, first: Fields) -> None:
        super().__init__(found, first)
        self.request: Fields = {}

    def take(self, record: Fields, number: int) -> None:
        if "request" in record:
            self.request = {**record["request"], "observer": str(record["stream"])}
        elif "response" in record:
            at, client = record["at_ns"], f"{record['client']}/{record['stream']}"
            call, answer = c.Other(record["rpc"], self.request), record["response"]
            self.found.operations.append(
                Operation(client, call, at, at, Outcome.OK, answer, record["id"], _tags(record))
            )


class _Snapshot(_Stream):
    """A copy of a member's store that came as a whole is the answer to one call: its messages."""

    def __init__(self, found: _Found, first: Fields) -> None:
        super().__init__(found, first)
        self.pieces: list[Fields] = []

    def take(self, record: Fields, number: int) -> None:
        if "response" in record:
            self.pieces.append(record["response"])
        elif "ended" in record and record["ended"]["code"] == "OK":
            first, client = self.first, f"{record['client']}/{record['stream']}"
            call = c.Other(first["rpc"], first["request"])
            answer: Any = {"messages": self.pieces}
            times = first["at_ns"], record["at_ns"]
            operation = Operation(client, call, *times, Outcome.OK, answer, first["id"], _tags(first))
            self.found.operations.append(operation)


class _Watches(_Stream):
    """The watchers of one stream. etcd makes them in the order in which they were asked for."""

    def __init__(self, found: _Found, first: Fields) -> None:
        super().__init__(found, first)
        self.asked: deque[Watcher] = deque()
        self.active: dict[int, Watcher] = {}
        self.ended: dict[int, Watcher] = {}
        self.cancelled: dict[int, Watcher] = {}  # those of `ended` whose ID is free
        self.heirs: list[tuple[Watcher, Watcher]] = []  # who got the ID of whom
        self.unfinished: dict[int, Delivery] = {}
        self.made = 0
        self.pending: deque[Fields] = deque()  # the requests of `asked`
        self.in_use: set[int] = set()  # a compaction ends a watch, and does not free its ID
        self.cancels: dict[int, int] = {}  # by ID: the line of the last request to cancel it
        self.progress_asked = False

    def owes(self) -> bool:
        return bool(self.active or self.asked)

    def _note_cancel(self, record: Fields, response: Fields) -> None:
        identity = response.get("watch_id", 0)
        if response.get("created"):
            code, pending = WATCH_REFUSED, tuple(self.pending)  # a proxy may refuse out of turn
            provoked = any(each.get("watch_id") in self.in_use for each in pending)
        else:
            code, pending, watcher = WATCH_CANCELLED, (), self.active.get(identity)
            provoked = self.cancels.get(identity, -1) >= (watcher.line if watcher else 0)
            self.in_use.discard(identity)
        status = {"code": code, "message": response.get("cancel_reason", "")}
        request = {"pending": pending, "provoked": provoked}
        self.found.failures.append(_failure(self.first, record, status, request))

    def take(self, record: Fields, number: int) -> None:
        at = record["at_ns"]
        if "response" in record:
            response = record["response"]
            if response.get("canceled") and not response.get("compact_revision"):
                self._note_cancel(record, response)
            self._told(response, at, number)
        elif "request" in record:
            create = record["request"].get("create_request")
            if create is not None:
                self.made += 1
                name = f"{record['stream']}.{self.made}"
                watcher = Watcher(
                    record["client"], name, record.get("member", ""), _watch(create), at, number
                )
                watcher.user = record.get("user")
                watcher.early_progress = self.progress_asked or create.get("watch_id") in self.cancels
                self.asked.append(watcher)
                self.pending.append(create)
                self.found.watchers.append(watcher)
            cancel = record["request"].get("cancel_request")
            self.progress_asked |= "progress_request" in record["request"]
            if cancel is not None:
                self.cancels[cancel.get("watch_id", 0)] = number
            if cancel is not None and (left := self.active.get(cancel.get("watch_id", 0))) is not None:
                left.left_ns = at
        else:
            ended = record.get("ended")
            reason = "" if ended is None else f"{ended['code']}: {ended['message']}"
            for watcher in (*self.active.values(), *self.asked):
                kind = "closed" if ended is None else "error"
                watcher.deliveries.append(Delivery(kind, at, number, reason=reason))
            self.active.clear()
            self.asked.clear()

    def end(self) -> None:
        for watcher, before in self.heirs:
            return_leftovers(watcher, before)

    def _told(self, response: Fields, at: int, number: int) -> None:
        identity, revision = response.get("watch_id", 0), _revision(response) or 0
        if response.get("created"):
            if self.pending:
                self.pending.popleft()
            # One that nobody asked for is somebody who asked for nothing.
            watcher = self.asked.popleft() if self.asked else self._watcher(identity, at, number)
            watcher.deliveries.append(Delivery("created", at, number, revision))
            if response.get("canceled"):
                # Refused: the id, -1, is nobody's; a client can have chosen it for another watch.
                reason = response.get("cancel_reason", "")
                watcher.deliveries.append(Delivery("canceled", at, number, revision, reason=reason))
                return
            if identity in self.cancelled:
                self.heirs.append((watcher, self.cancelled.pop(identity)))
            self.active[identity] = watcher
            self.in_use.add(identity)
        if response.get("canceled"):
            was = self.active.pop(identity, None)
            watcher = self.ended[identity] = was or self._watcher(identity, at, number)
            compacted, reason = response.get("compact_revision", 0), response.get("cancel_reason", "")
            canceled = Delivery("canceled", at, number, revision, compact_revision=compacted, reason=reason)
            watcher.deliveries.append(canceled)
            if was is not None:
                self.cancelled[identity] = was
        elif response.get("events"):
            self._events(response, identity, at, number, revision)
        elif not response.get("created"):
            # -1 speaks for all watches of the stream, unless one has that id.
            all_of_them = identity == -1 and identity not in self.active
            for each in self.active.values() if all_of_them else [self._watcher(identity, at, number)]:
                each.deliveries.append(Delivery("progress", at, number, revision))

    def _watcher(self, identity: int, at: int, number: int) -> Watcher:
        """Whom the server speaks to: also one that has ended, and one that never was, which asked for
        nothing."""
        known = self.active.get(identity) or self.ended.get(identity)
        if known is None:
            name = f"{self.first['stream']}.id {identity}"
            known = self.ended[identity] = Watcher(
                self.first["client"], name, self.first.get("member", ""), Request("", ""), at, number
            )
            self.found.watchers.append(known)
        return known

    def _events(self, response: Fields, identity: int, at: int, number: int, revision: int) -> None:
        delivery = self.unfinished.pop(identity, None)
        if delivery is None:
            delivery = Delivery("events", at, number, revision)
            self._watcher(identity, at, number).deliveries.append(delivery)
        delivery.at_ns = at
        for each in response["events"]:
            delivery.events.append(_event(each))
            before = each.get("prev_kv")
            delivery.prev.append(None if before is None else _previous(before))
            kv = each["kv"]
            if (each.get("type") == "DELETE" and len(kv) > 2) or (before or kv).get("key") != kv.get("key"):
                delivery.unusual += (each,)
        delivery.whole = not response.get("fragment")
        if not delivery.whole:
            self.unfinished[identity] = delivery


def _text(value: Any) -> str:
    """As watchers' keys and values are held."""
    return value if type(value) is str else text_of(c.data(value))


def _watch(create: Fields) -> Request:
    filters = create.get("filters", ())
    return Request(
        _text(create.get("key", "")) or "\0",
        _text(create.get("range_end", "")),
        max(0, create.get("start_revision", 0)),
        "NOPUT" in filters,
        "NODELETE" in filters,
        create.get("prev_kv", False),
        create.get("progress_notify", False),
        create.get("fragment", False),
        create.get("start_revision", 0) < 0,
    )


def _event(event: Fields) -> Event:
    kv = event["kv"]
    get = kv.get
    revision, key = get("mod_revision", 0), _text(get("key", ""))
    if event.get("type") == "DELETE":
        return Event(revision, key, None, False, 0, 0, 0)
    created = get("create_revision", 0)
    return Event(
        revision,
        key,
        _text(get("value", "")),
        created == revision,
        created,
        get("version", 0),
        get("lease", 0),
    )


def _previous(kv: Fields) -> KeyValue:
    get = kv.get
    return KeyValue(
        _text(get("value", "")),
        get("mod_revision", 0),
        get("create_revision", 0),
        get("version", 0),
        get("lease", 0),
    )


_STREAMS: Final[Mapping[str, type[_Stream]]] = {
    "Lease/LeaseKeepAlive": _KeepAlives,
    "KV/RangeStream": _RangeStream,
    "Election/Observe": _Observed,
    "Maintenance/Snapshot": _Snapshot,
    "Watch/Watch": _Watches,
}

"""Reads the history of a run: every request that clients sent and every response, as etcd's own messages.

One JSON object a line, in the order in which things ended. A unary call is one line::

    {"id": 17, "client": 3, "member": "m2", "rpc": "KV/Put", "request": {"key": "a", "value": "1"},
     "call_ns": 90, "return_ns": 120, "outcome": "ok", "response": {"header": {"revision": 9}}}

- `request` and `response` are etcd's messages: fields by their names in the protocol, those with a zero value
  left out. Bytes are text where they are UTF-8, and otherwise ``{"base64": text}``. An enum is its name.
- `outcome`: ``ok``; ``failed``, it did not happen and never will; ``unknown``, it may have. Where it is not
  ok, `error` has a `code` and a `message`. Times are ns since the run began. `user`: who was logged in,
  and `token`: a number for the token that was shown. `gateway`: it went through the JSON gateway.
  `hurried`: its deadline was meant to pass before the answer. `setup`: a workload made it before its steps.

Each message of a stream is a line, with the `stream` it belongs to and the time `at_ns`::

    {"id": 18, "stream": 5, "client": 3, "member": "m2", "rpc": "Watch/Watch", "at_ns": 95,
     "request": {"create_request": {"key": "a"}}}

or ``"response": {...}``, ``"ended": {"code", "message"}`` by the other side, ``"closed": true`` by the
client.

What a client composes of several calls and means as one operation (to dequeue, say) is a line as well, with
the kind and the name of the object, and the call and the answer as porcupine's models have them::

    {"id": 30, "client": 3, "object": "queue", "key": "q1", "call": ["enqueue", 5], "call_ns": 90,
     "return_ns": 150, "outcome": "ok", "response": null}

The first line also has ``"format_version": 2``. Format 1 is recognised by its fields, and read by `compat`.

Format 3 adds `long_values`. An application's lines have its `process` and `life`. Traffic that was not
decoded is a line with those, `member`, `at_ns` and ``"undecoded": why``.

An epoch of a long run begins with a read of the whole store. That line has ``"carried": true``, like every
line that belongs to another epoch and is repeated as evidence about this one: its error and header are not
checked again. ``"opened": true`` repeats the first line of a stream that is still open, and is no message.

All of it is decoded once, for every check: calls on keys and leases as `etcd.calls`, the answers of
keep-alive and range streams as calls of their own, watches as `etcd.watches`, and the rest as `calls.Other`.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from itertools import chain, islice
from operator import attrgetter
from typing import Final

import msgspec
from gauntlet.checkers.compat.format1.history import operations_of
from gauntlet.checkers.compat.format1.watches import watchers_of
from gauntlet.checkers.decoding.line_types import check_types
from gauntlet.checkers.decoding.lines import Decoded, call_of, failure_of, header_of
from gauntlet.checkers.decoding.long_values import FORMAT, Unpacker
from gauntlet.checkers.decoding.messages import decoded_pairs
from gauntlet.checkers.decoding.streams import KeepAlives, Observed, RangeStream, Snapshot, Stream
from gauntlet.checkers.decoding.watches import Watches
from gauntlet.checkers.run import CARRIED, Fields, Header, Process, Undecoded
from gauntlet.checkers.run import Run as Run
from porcupine.gc_paused import gc_paused
from porcupine.history import HistoryError
from porcupine.jsonl import (
    VERSION_FIELD,
    check_version,
    read_records,
)


def read(lines: Iterable[str]) -> Run:
    """Parses the lines of a history file into a `Run`. Raises HistoryError with the number of a malformed
    line.
    """
    return decoded(read_records(lines, _loads))


def _loads(line: str) -> object:
    """Parses one JSON line with msgspec, which is faster, and falls back to Python's `json`. That also
    accepts lone surrogates and NaN, which it can write.
    """
    try:
        return msgspec.json.decode(line)
    except msgspec.DecodeError, UnicodeEncodeError:
        return json.loads(line)


def is_format_1(record: Fields) -> bool:
    """Returns whether the record is an operation or a watcher's line in the old history format 1."""
    return ("op" in record or "watcher" in record) and record.keys().isdisjoint(("rpc", "call"))


def decoded(records: Iterable[tuple[int, Fields]]) -> Run:
    """Builds a `Run` from a history's records, given as (line number, parsed JSON object)."""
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
    found = Decoded()
    headers: list[Header] = []
    streams: dict[int, Stream] = {}
    lines_of: dict[tuple[int, int], int] = {}  # by the id and time of a call, to notice one that is repeated
    with gc_paused(), ExitStack() as reading:
        reading.callback(decoded_pairs.clear)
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
                if carried := CARRIED in record:
                    header, failures = None, len(found.failures)
                    record = {name: value for name, value in record.items() if name != "error"}
                if "stream" in record:
                    stream = streams.get(record["stream"])
                    if stream is None:
                        kind = _STREAMS.get(record["rpc"], Stream)
                        stream = streams[record["stream"]] = kind(found, record)
                    if record.get("ended"):
                        stream.note_end(record)
                    if "opened" not in record:
                        stream.take(record, number)
                    if header:
                        headers.append(header_of(record, header, stream.first["at_ns"], record["at_ns"]))
                else:
                    if header:
                        headers.append(header_of(record, header, record["call_ns"], record["return_ns"]))
                    found.operations.append(call_of(record))
                    if (first_at := lines_of.setdefault((record["id"], record["call_ns"]), number)) != number:
                        raise ValueError(f"it repeats the call of line {first_at}")
                    if record.get("error"):
                        found.failures.append(failure_of(record, record, record["error"], record["request"]))
                if carried:
                    del found.failures[failures:]
            except KeyError as error:
                raise HistoryError(f"the field {error.args[0]!r} is missing", number) from error
            except (AttributeError, TypeError, ValueError) as error:
                raise HistoryError(str(error), number) from error
        for stream in streams.values():
            stream.end()
        found.operations.sort(key=_called)
        found.objects.sort(key=_called)
        headers.sort(key=attrgetter("back"))  # a line can be written a moment after its response came
    if ordered := next((each for each in found.operations if values.needs_order(each.call)), None):
        who = found.processes.get(ordered.client, Process(f"client {ordered.client}", 0)).name
        why = f"#{ordered.id} depends on the order of values, which --digests does not record"
        found.undecoded.append(Undecoded(str(ordered.tags.get("member")), who, ordered.call_time_ns, why))
    run = Run(found.operations, found.watchers, found.objects, headers, failures=found.failures)
    run.processes, run.undecoded, run.omitted = found.processes, found.undecoded, values.omitted
    for _, first in head:
        if CARRIED in first and isinstance(begin := first.get("call_ns"), int):
            run.continued, run.begin_ns = True, begin
    return run


_called = attrgetter("call_time_ns")


_STREAMS: Final[Mapping[str, type[Stream]]] = {
    "Lease/LeaseKeepAlive": KeepAlives,
    "KV/RangeStream": RangeStream,
    "Election/Observe": Observed,
    "Maintenance/Snapshot": Snapshot,
    "Watch/Watch": Watches,
}

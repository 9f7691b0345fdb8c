"""Decodes etcd's requests and responses from their JSON fields in a history into the types of
`etcd.calls`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import NO_REQUEST
from gauntlet.checkers.run import Fields


def _span(request: Fields) -> tuple[bytes, bytes]:
    return c.data(request.get("key", "")), c.data(request.get("range_end", ""))


_ORDERS: Final = {"NONE": "none", "ASCEND": "ascend", "DESCEND": "descend"}
_TARGETS: Final = {"KEY": "key", "VERSION": "version", "CREATE": "create", "MOD": "mod", "VALUE": "value"}
_RANGE_ONLY_KEYS: Final = frozenset({"key", "range_end"})


def _enum(names: Mapping[str, str], value: str | int) -> str:
    """Translates a protobuf enum value through `names`. A client can send a number that has no name, which is
    returned as a string.
    """
    return str(value) if isinstance(value, int) else names[value]


def range_of(request: Fields) -> c.Range:
    key, end = _span(request)
    if request.keys() <= _RANGE_ONLY_KEYS:
        return c.Range(key, end)
    get = request.get
    return c.Range(
        key,
        end,
        get("limit", 0),
        get("revision", 0),
        _enum(_ORDERS, get("sort_order", "NONE")),
        _enum(_TARGETS, get("sort_target", "KEY")),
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


_COMPARED: Final = {target.upper(): target for target in c.COMPARE_TARGETS}
_RESULTS: Final = {"EQUAL": "=", "NOT_EQUAL": "!=", "GREATER": ">", "LESS": "<"}


def _compare(request: Fields) -> c.Compare:
    target = _enum(_COMPARED, request.get("target", "VERSION"))
    name = f"{target}_revision" if target in ("create", "mod") else target
    key, end = _span(request)
    operand = c.data(request.get(name, "")) if target == "value" else request.get(name, 0)
    return c.Compare(key, target, _enum(_RESULTS, request.get("result", "EQUAL")), operand, end)


def _txn(request: Fields) -> c.Txn:
    return c.Txn(
        tuple(map(_compare, request.get("compare", ()))),
        tuple(map(_inner, request.get("success", ()))),
        tuple(map(_inner, request.get("failure", ()))),
    )


_INNER: Final[Mapping[str, Callable[[Fields], Any]]] = {
    "request_range": range_of,
    "request_put": _put,
    "request_delete_range": _delete,
    "request_txn": _txn,
}


def _inner(operation: Fields) -> Any:
    for name, request in operation.items():
        return _INNER[name](request)
    return NO_REQUEST


def revision_of(response: Fields) -> int | None:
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
decoded_pairs: dict[object, tuple[Fields, c.KV]] = {}  # by their mod revision, while a history is read


def _again(told: Iterable[Fields]) -> Iterator[c.KV]:
    """Decodes key-value pairs through a cache. Wide ranges return the same pairs repeatedly, so each is
    decoded and kept in memory only once.
    """
    for value in told:
        before = decoded_pairs.get(revision := value.get("mod_revision"))
        if before is None or before[0] != value:
            before = decoded_pairs[revision] = value, kv_of(value)
        yield before[1]


def range_response(_call: Any, response: Fields) -> c.RangeAnswer:
    told = response.get("kvs", ())
    kvs = tuple(map(kv_of, told) if len(told) < _WIDE else _again(told))
    return c.RangeAnswer(revision_of(response), kvs, response.get("more", False), response.get("count", 0))


def _was_put(_call: Any, response: Fields) -> c.PutAnswer:
    before = response.get("prev_kv")
    return c.PutAnswer(revision_of(response), None if before is None else kv_of(before))


def _deleted(_call: Any, response: Fields) -> c.DeleteAnswer:
    gone = tuple(map(kv_of, response.get("prev_kvs", ())))
    return c.DeleteAnswer(revision_of(response), response.get("deleted", 0), gone)


def _txn_done(call: c.Txn, response: Fields) -> c.TxnAnswer:
    succeeded = response.get("succeeded", False)
    given = response.get("responses", ())
    answers = []
    for request, each in zip(call.success if succeeded else call.failure, given, strict=False):
        name, decode = _ANSWERS[c.Txn if request is NO_REQUEST else type(request)]
        if name not in each:
            return c.TxnAnswer(revision_of(response), succeeded, None, (name, next(iter(each), "nothing")))
        answers.append(decode(request, each[name]))
    # One answer too many or too few is a finding, not a broken line.
    answers += [c.PutAnswer(None)] * (len(given) - len(answers))
    return c.TxnAnswer(revision_of(response), succeeded, tuple(answers))


_ANSWERS: Final[Mapping[type, tuple[str, Callable[[Any, Fields], Any]]]] = {
    c.Range: ("response_range", range_response),
    c.Put: ("response_put", _was_put),
    c.Delete: ("response_delete_range", _deleted),
    c.Txn: ("response_txn", _txn_done),
}


def _time_to_live(_call: c.TimeToLive, response: Fields) -> c.TimeToLiveAnswer:
    keys = tuple(map(c.data, response.get("keys", ())))
    granted = response.get("grantedTTL", 0)
    return c.TimeToLiveAnswer(
        revision_of(response), response.get("ID", 0), response.get("TTL", 0), granted, keys
    )


def _leases(_call: Any, response: Fields) -> c.LeasesAnswer:
    return c.LeasesAnswer(
        revision_of(response), tuple(each.get("ID", 0) for each in response.get("leases", ()))
    )


DECODERS: Final[Mapping[str, tuple[Callable[[Fields], Any], Callable[[Any, Fields], Any]]]] = {
    "KV/Range": (range_of, range_response),
    "KV/Put": (_put, _was_put),
    "KV/DeleteRange": (_delete, _deleted),
    "KV/Txn": (_txn, _txn_done),
    "KV/Compact": (
        lambda request: c.Compact(request.get("revision", 0), request.get("physical", False)),
        lambda _call, response: c.CompactAnswer(revision_of(response)),
    ),
    "Lease/LeaseGrant": (
        lambda request: c.Grant(request.get("ID", 0), request.get("TTL", 0)),
        lambda _call, response: c.GrantAnswer(
            revision_of(response), response.get("ID", 0), response.get("TTL", 0)
        ),
    ),
    "Lease/LeaseRevoke": (
        lambda request: c.Revoke(request.get("ID", 0)),
        lambda _call, response: c.RevokeAnswer(revision_of(response)),
    ),
    "Lease/LeaseTimeToLive": (
        lambda request: c.TimeToLive(request.get("ID", 0), request.get("keys", False)),
        _time_to_live,
    ),
    "Lease/LeaseLeases": (lambda _request: c.Leases(), _leases),
}

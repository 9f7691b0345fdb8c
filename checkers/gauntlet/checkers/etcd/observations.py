"""What calls do to single keys, and what answers show of them."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, NamedTuple

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.versions import within
from porcupine.history import Operation

UNTOLD: Final = (None, None, None, None, None)
"""The fields of a pair of which only the key is known."""


class Observation(NamedTuple):
    """A key as an answer shows it at a revision; None: it is absent."""

    revision: int
    kv: c.KV | None
    operation: Operation


# ---- calls ----


def each_of(call: Any) -> Iterator[Any]:
    """All that it may do; of a txn both ways."""
    if isinstance(call, c.Txn):
        for each in (*call.success, *call.failure):
            yield from each_of(each)
    else:
        yield call


def puts(call: Any) -> Iterator[c.Put]:
    return (each for each in each_of(call) if isinstance(each, c.Put))


def deletes(call: Any) -> Iterator[tuple[bytes, bytes]]:
    return ((each.key, each.end) for each in each_of(call) if isinstance(each, c.Delete))


def as_answered(call: Any, answer: Any) -> Any:
    """Of a txn only the way that it took."""
    if not isinstance(call, c.Txn) or not isinstance(answer, c.TxnAnswer) or answer.succeeded is None:
        return call
    way = call.success if answer.succeeded else call.failure
    if answer.answers is None or len(answer.answers) != len(way):
        return c.Txn((), way)
    return c.Txn((), tuple(as_answered(each, got) for each, got in zip(way, answer.answers, strict=True)))


def written_by(call: Any, names: Iterable[bytes]) -> set[bytes]:
    """The keys that it may put or delete; of a range those among the names."""
    found = {put.key for put in puts(call)}
    for key, end in deletes(call):
        found.update((name for name in names if within(name, key, end)) if end else (key,))
    return found


def _spans(call: Any) -> Iterator[tuple[bytes, bytes]]:
    """The ranges that it reads or writes."""
    if isinstance(call, c.Txn):
        for each in (*call.compare, *call.success, *call.failure):
            yield from _spans(each)
    elif isinstance(call, (c.Range, c.Put, c.Delete, c.Compare)):
        yield call.key, getattr(call, "end", b"")


def inside(names: Sequence[bytes], key: bytes, end: bytes) -> Sequence[bytes]:
    """Of sorted names, those in a range."""
    start = bisect_left(names, key)
    if not end:
        return names[start : start + 1] if start < len(names) and names[start] == key else ()
    return names[start:] if end == c.FROM_KEY else names[start : bisect_left(names, end)]


def concerned(call: Any, names: Sequence[bytes]) -> frozenset[bytes]:
    """Of sorted names, those that the call reads or writes."""
    return frozenset(name for span in _spans(call) for name in inside(names, *span))


def named(operation: Operation) -> Iterator[bytes]:
    """The keys that a call or its answer names."""
    yield from (key for key, end in _spans(operation.call) if not end)
    yield from (kv.key for kv in getattr(operation.response, "kvs", None) or ())


# ---- answers ----


def observations(operation: Operation, names: Sequence[bytes]) -> Iterator[tuple[bytes, Observation]]:
    """What the answer to an operation shows of the keys among sorted names."""
    answer: Any = operation.response
    for at, key, kv in _shown(operation.call, answer, answer.revision, c.effective(answer), names):
        if inside(names, key, b""):
            yield key, Observation(at, kv, operation)


_Shown = Iterator[tuple[int, bytes, c.KV | None]]


def _shown(call: Any, answer: Any, revision: int, took: bool, names: Sequence[bytes]) -> _Shown:
    """(revision, key, pair)."""
    if isinstance(call, c.Range):
        yield from _ranged(call, answer, call.revision if call.revision > 0 else revision, names)
    elif isinstance(call, c.Put) and call.prev_kv:
        yield revision - 1, call.key, answer.prev_kv
    elif isinstance(call, c.Delete) and answer.deleted == 0:
        yield from ((revision, key, None) for key in inside(names, call.key, call.end))
    elif isinstance(call, c.Delete) and answer.prev_kvs:
        yield from ((revision - 1, kv.key, kv) for kv in answer.prev_kvs)
    elif isinstance(call, c.Delete) and answer.deleted and not call.end:
        yield revision - 1, call.key, c.KV(call.key, *UNTOLD)
    elif isinstance(call, c.Txn) and answer.succeeded is not None:
        for compare in call.compare if answer.succeeded else ():
            yield from _compared(compare, revision - took)
        way = call.success if answer.succeeded else call.failure
        for each, got in zip(way, answer.answers or (), strict=False) if not took else ():
            yield from _shown(each, got, revision, False, names)


def _ranged(call: c.Range, answer: c.RangeAnswer, at: int, names: Sequence[bytes]) -> _Shown:
    kvs = answer.kvs or ()
    for kv in kvs:
        yield at, kv.key, kv._replace(value=None, lease=None) if call.keys_only else kv
    part = call.filters or call.count_only or 0 < call.limit <= len(kvs)
    if answer.kvs is not None and (answer.count == 0 or not part):
        there = {kv.key for kv in kvs}
        for key in inside(names, call.key, call.end):
            if key not in there:
                yield at, key, None


def _compared(compare: c.Compare, at: int) -> _Shown:
    """What a compare that held says of its key."""
    place = {"value": 0, "create": 1, "mod": 2, "version": 3}.get(compare.target)
    if compare.end or compare.result != "=" or place is None:
        return
    if compare.value == 0:
        yield at, compare.key, None
    else:
        fields: list[Any] = list(UNTOLD)
        fields[place] = compare.value
        yield at, compare.key, c.KV(compare.key, *fields)

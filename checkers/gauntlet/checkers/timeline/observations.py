"""Extracts from responses what they reveal about the state of individual keys at particular revisions."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final, NamedTuple

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import inside, spans
from porcupine.history import Operation

UNTOLD: Final = (None, None, None, None, None)
"""The values for all fields of a `KV` after its key, for a key-value pair of which only the key is known."""


class Observation(NamedTuple):
    """The state of one key at a revision, as revealed by an operation's response. `kv` is None if the key was
    absent.
    """

    revision: int
    kv: c.KV | None
    operation: Operation


def named(operation: Operation) -> Iterator[bytes]:
    """Yields the individual keys that appear in the operation's request or response."""
    yield from (key for key, end in spans(operation.call) if not end)
    for pairs in ("kvs", "prev_kvs"):
        yield from (kv.key for kv in getattr(operation.response, pairs, None) or ())


def observations(operation: Operation, names: Sequence[bytes]) -> Iterator[tuple[bytes, Observation]]:
    """Yields (key, observation) for each key in `names` whose state the operation's response reveals. `names`
    must be sorted.
    """
    answer: Any = operation.response
    for at, key, kv in _shown(operation.call, answer, answer.revision, c.effective(answer), names):
        if inside(names, key, b""):
            yield key, Observation(at, kv, operation)


_Shown = Iterator[tuple[int, bytes, c.KV | None]]


def _shown(call: Any, answer: Any, revision: int, took: bool, names: Sequence[bytes]) -> _Shown:
    """Yields (revision, key, key-value pair) for each key whose state the response `answer` to `call`
    reveals.

    The pair is None if the key was absent. `revision` is the response's, and `took` is whether the call
    created it by a write. `names` are the sorted keys of interest.
    """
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
    """Yields what a txn comparison that held reveals about its key at revision `at`: one field's value, or
    that the key was absent.
    """
    place = {"value": 0, "create": 1, "mod": 2, "version": 3}.get(compare.target)
    if compare.end or compare.result != "=" or place is None:
        return
    if compare.value == 0:
        yield at, compare.key, None
    else:
        fields: list[Any] = list(UNTOLD)
        fields[place] = compare.value
        yield at, compare.key, c.KV(compare.key, *fields)

"""Helpers that list the operations inside a request or txn, and the keys and leases that it touches."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, TypeGuard

from gauntlet.checkers.etcd import calls as c


class _NoRequest(c.Txn):
    """The type of `NO_REQUEST`, the placeholder for a txn operation that contains no request. It is equal
    only to itself, so that it differs from an empty txn.
    """

    __slots__ = ()
    __eq__, __ne__, __hash__ = object.__eq__, object.__ne__, object.__hash__


NO_REQUEST: Final = _NoRequest()
"""The placeholder for a txn operation without a request, as when a JSON gateway drops a misspelt field."""


def within(key: bytes, start: bytes, end: bytes) -> bool:
    return key == start if not end else key >= start and (end == c.FROM_KEY or key < end)


def overlap(one: tuple[bytes, bytes], other: tuple[bytes, bytes]) -> bool:
    """Returns whether two key ranges, each given as (key, range end), can have a key in common."""
    return within(one[0], *other) or within(other[0], *one)


def each_of(call: Any) -> Iterator[Any]:
    """Yields every operation that the call may execute: the call itself or, for a txn, the operations of both
    branches, recursively.
    """
    if isinstance(call, c.Txn):
        for each in (*call.success, *call.failure):
            yield from each_of(each)
    else:
        yield call


def puts(call: Any) -> Iterator[c.Put]:
    return (each for each in each_of(call) if isinstance(each, c.Put))


def deletes(call: Any) -> Iterator[tuple[bytes, bytes]]:
    return ((each.key, each.end) for each in each_of(call) if isinstance(each, c.Delete))


def leases_of(call: Any) -> set[int]:
    """Returns the IDs of the leases that the call may attach a key to, or that it ends."""
    if isinstance(call, (c.Revoke, c.Expire)):
        return {call.id}
    return {put.lease for put in puts(call) if put.lease}


def executed(call: Any, response: Any) -> Iterator[c.Request]:
    """Yields the ranges, puts and deletes that the response shows to have run."""
    if not isinstance(call, c.Txn):
        yield call
    elif isinstance(response, c.TxnAnswer) and response.succeeded is not None:
        inner = iter(response.answers or ())
        for operation in call.success if response.succeeded else call.failure:
            yield from executed(operation, next(inner, None))


def as_answered(call: Any, answer: Any) -> Any:
    """Returns a txn reduced to the branch that its response shows to have run. Returns any other call
    unchanged.
    """
    if not isinstance(call, c.Txn) or not isinstance(answer, c.TxnAnswer) or answer.succeeded is None:
        return call
    way = call.success if answer.succeeded else call.failure
    if answer.answers is None or len(answer.answers) != len(way):
        return c.Txn((), way)
    return c.Txn((), tuple(as_answered(each, got) for each, got in zip(way, answer.answers, strict=True)))


def written_by(call: Any, names: Iterable[bytes]) -> set[bytes]:
    """Returns the keys that the call may put or delete. A range delete contributes the keys in `names` that
    it covers.
    """
    found = {put.key for put in puts(call)}
    for key, end in deletes(call):
        found.update((name for name in names if within(name, key, end)) if end else (key,))
    return found


def spans(call: Any) -> Iterator[tuple[bytes, bytes]]:
    """Yields (key, range end) for each key range that the call may read, compare or write."""
    if isinstance(call, c.Txn):
        for each in (*call.compare, *call.success, *call.failure):
            yield from spans(each)
    elif isinstance(call, (c.Range, c.Put, c.Delete, c.Compare)):
        yield call.key, getattr(call, "end", b"")


def inside(names: Sequence[bytes], key: bytes, end: bytes) -> Sequence[bytes]:
    """Returns the keys in the sorted list `names` that lie in the etcd range from `key` to `end`."""
    start = bisect_left(names, key)
    if not end:
        return names[start : start + 1] if start < len(names) and names[start] == key else ()
    return names[start:] if end == c.FROM_KEY else names[start : bisect_left(names, end)]


def concerned(call: Any, names: Sequence[bytes]) -> frozenset[bytes]:
    """Returns the keys in the sorted list `names` that the call may read or write."""
    return frozenset(name for span in spans(call) for name in inside(names, *span))


def may_delete(call: Any, key: bytes) -> bool:
    """Returns whether the call can delete the key, in any branch that a txn can take."""
    if isinstance(call, c.Delete):
        return within(key, call.key, call.end)
    if not isinstance(call, c.Txn):
        return False
    ways = (*call.success, *call.failure) if call.compare else call.success
    return any(may_delete(each, key) for each in ways)


def is_recipe(call: object) -> TypeGuard[c.Other]:
    """Returns whether the call belongs to etcd's lock or election service."""
    return isinstance(call, c.Other) and call.rpc.startswith(("Lock/", "Election/"))


class RecipeKeys:
    """The keys that the lock and election services may write for these calls: those below the name of a lock
    or an election, and any key that a client names to unlock, resign or proclaim."""

    def __init__(self, calls: Iterable[object]) -> None:
        requests = [call.request.get("leader", call.request) for call in calls if is_recipe(call)]
        self._keys = {c.data(request["key"]) for request in requests if "key" in request}
        self._names = {c.data(request.get("name", "")) for request in requests if "key" not in request}
        self._names |= {key.rpartition(b"/")[0] for key in self._keys if b"/" in key}

    def __contains__(self, key: bytes) -> bool:
        name, slash, _ = key.rpartition(b"/")
        return key in self._keys or (bool(slash) and name in self._names)

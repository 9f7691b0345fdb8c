"""A multi-version store that holds the reconstructed keys at every revision, for the model of etcd to
read.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right, insort
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter
from typing import Final

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.calls import FROM_KEY, KV
from gauntlet.checkers.etcd.requests import spans, within
from gauntlet.checkers.model.specification import Model
from gauntlet.checkers.model.state import Change, State

EVERYTHING: Final = (b"\0", FROM_KEY)
WIDE: Final = 32  # keys that a range ever had
REMEMBERED: Final = 256  # wide ranges

_key = attrgetter("key")


class _EveryLease(dict[int, int]):
    def __contains__(self, _lease: object) -> bool:
        return True


_EVERY_LEASE: Final = _EveryLease()
_NO_COMPACTION: Final = -(1 << 63)


class Store:
    """The keys of a store at every revision from `first` to `last`, built by appending one revision at a
    time.

    `scope` is the key range that is known, which may be less than the whole store.
    """

    def __init__(
        self,
        first: int = 1,
        kvs: Iterable[KV] = (),
        scope: tuple[bytes, bytes] = EVERYTHING,
        whole: bool = True,
    ) -> None:
        self.first = self.last = first
        self.scope = scope
        self.whole = whole  # else there may have been more at first than `kvs`
        self.changes: dict[int, Sequence[Change]] = {}
        self._changed: list[int] = []  # the keys of `changes`, in order
        self._versions: dict[bytes, tuple[list[int], list[KV | None]]] = {}
        self._keys: list[bytes] = []
        self._read: dict[tuple[bytes, bytes], tuple[int, list[KV]]] = {}  # wide ranges, as last read
        self._ever_attached: dict[int, set[bytes]] = defaultdict(set)
        for kv in kvs:
            self._add(kv.key, first, kv)

    def at(self, revision: int) -> State:
        """Returns the model's state at `revision`, in which every lease counts as existing and nothing is
        compacted.
        """
        return State(self, revision, _NO_COMPACTION, _EVERY_LEASE)

    def changes_of(
        self, model: Model, call: c.Call, revision: int, despite: c.Refused | None = None
    ) -> Sequence[Change]:
        """Returns the changes that `call` makes if applied right after `revision`. They are empty if the
        model rejects the call with an error other than `despite`.
        """
        state = self.at(revision)
        refused = any(error != despite for error in model.errors(state, call))
        return () if refused else model.apply(state, call).changes

    def attached(self, lease: int, revision: int) -> list[bytes]:
        pairs = self._held(self._ever_attached.get(lease, ()), revision)
        return sorted(kv.key for kv in pairs if kv.lease == lease)

    def take(self, revision: int, changes: Sequence[Change]) -> None:
        """Appends a new revision with these changes. `revision` must be higher than `last`."""
        assert revision > self.last
        self.last = revision
        if changes:
            self.changes[revision] = changes
            self._changed.append(revision)
        for key, kv in changes:
            self._add(key, revision, kv)

    def back(self, revision: int) -> None:
        """Rolls the store back to `revision`, discarding all later changes."""
        self._read.clear()
        while self._changed and self._changed[-1] > revision:
            for key, _ in self.changes.pop(self._changed.pop()):
                for known in self._versions[key]:
                    known.pop()
        self.last = revision

    def distinct(self, low: int, high: int) -> Iterator[int]:
        """Yields `low`, `high`, and the revisions between them that changed a key, in order."""
        if low < high:
            yield low
        for place in range(bisect_right(self._changed, low), bisect_left(self._changed, high)):
            yield self._changed[place]
        if low <= high:
            yield high

    def _add(self, key: bytes, revision: int, kv: KV | None) -> None:
        known = self._versions.get(key)
        if known is None:
            known = self._versions[key] = ([], [])
            insort(self._keys, key)
        known[0].append(revision)
        known[1].append(kv)
        if kv is not None and kv.lease:
            self._ever_attached[kv.lease].add(key)

    def get(self, key: bytes, revision: int) -> KV | None:
        known = self._versions.get(key)
        if known is None:
            return None
        place = bisect_right(known[0], revision)
        return known[1][place - 1] if place else None

    def changed(self, key: bytes, revision: int) -> int | None:
        """Returns the latest revision, up to `revision`, that put or deleted the key, or None if there is
        none.
        """
        revisions, _ = self._versions.get(key, ((), ()))
        place = bisect_right(revisions, revision)
        return revisions[place - 1] if place else None

    def keys(self, key: bytes, end: bytes) -> Sequence[bytes]:
        """Returns all keys in the range that existed at any revision, sorted."""
        if not end:
            return (key,) if key in self._versions else ()
        start = bisect_left(self._keys, key)
        return self._keys[start:] if end == FROM_KEY else self._keys[start : bisect_left(self._keys, end)]

    def range(self, key: bytes, end: bytes, revision: int) -> list[KV]:
        """Returns the pairs in the key range at `revision`, sorted by key.

        Queues and locks leave thousands of deleted keys behind. So the last result for a wide range is
        cached, and only the keys that changed between the two revisions are looked up.
        """
        if not end:
            return self._held((key,), revision)
        keys = self.keys(key, end)
        if len(keys) < WIDE or not self.first <= revision <= self.last:
            return self._held(keys, revision)
        then, held = self._read.pop((key, end), (None, []))
        if then is None or abs(revision - then) >= len(keys):
            held = self._held(keys, revision)
        else:
            between = range(min(then, revision) + 1, max(then, revision) + 1)
            changed = {change.key for each in between for change in self.changes.get(each, ())}
            for each in changed:
                if within(each, key, end):
                    place = bisect_left(held, each, key=_key)
                    was_there = place < len(held) and held[place].key == each
                    held[place : place + was_there] = self._held((each,), revision)
        self._read[key, end] = revision, held
        if len(self._read) > REMEMBERED:
            del self._read[next(iter(self._read))]
        return held.copy()

    def _held(self, keys: Iterable[bytes], revision: int) -> list[KV]:
        return [kv for each in keys if (kv := self.get(each, revision)) is not None]

    def covers(self, key: bytes, end: bytes) -> bool:
        """Returns whether the range from `key` to `end` lies entirely within the keys whose history this
        store knows.
        """
        start, stop = self.scope
        if key < start:
            return False
        if stop == FROM_KEY:
            return True
        return end <= stop and end != FROM_KEY if end else key < stop


def covered(store: Store, call: c.Call) -> bool:
    """Returns whether all keys that the call touches lie within the key range whose history `store` knows."""
    return store.scope == EVERYTHING or all(store.covers(*span) for span in spans(call))

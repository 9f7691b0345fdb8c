"""The index: for every key, its changes; in memory, rebuilt from the `key` bucket at start.

Rules (etcd's key index):

- A key's life runs from the put that creates it to the tombstone that ends it: a generation. A key put again
  after that begins a new generation with version 1 and a new create revision.
- A key exists at revision R if its newest generation that began at or before R has no tombstone at or
  before R.
- Compacting at R keeps, of every key, the newest change at or before R in the generation that lives at R
  or ended at R exactly, and everything after R. All else goes. A tombstone exactly at R stays, so that a
  watch from R still sees the delete.
- A hash leaves that tombstone out: releases that removed it must come to the same hash (`kept_for_hash`).
- A key whose generations are all gone leaves the index.

A revision is kept as its backend key (see `revision`), a pair as it is stored: both are the bucket's own
objects. What reads the past takes such a key as `bound`: it sees what was there before it.

Entries and short histories are plain tuples. Python's garbage collector forgets those at its first look,
while it would go through a million objects of a class again and again, for a second each time.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from heapq import merge
from itertools import islice
from typing import Final

from gauntlet.reference.formats.varint import take
from gauntlet.reference.mvcc import revision
from sortedcontainers import SortedList

Entry = tuple[bytes, int, int, bytes]
"""One change of a key: its revision key, the create revision, the version, and the serialized pair. The
version of a tombstone is 0."""
REVISION: Final = 0
CREATED: Final = 1
VERSION: Final = 2
PAIR: Final = 3

History = Sequence[Entry]
"""Oldest first, and never empty."""
_SHORT = 16  # entries of a history that is copied for each new one
_TABLES = 251  # a prime, since a dictionary goes by the low bits of the same hash


class _Table(dict[bytes, History]):
    """The histories of some keys. One dictionary of all would stop everything whenever it grows, for a fifth
    of a second at a million keys. A class of its own, since the garbage collector forgets a plain dictionary
    of tuples, and goes through all of it as through a new one after the next write."""

    __slots__ = ()


class KeyIndex:
    """Histories by key, and the keys in order: those that exist now apart from those that only have a past,
    so that counting and reading the present costs nothing for deleted keys."""

    def __init__(self, changes: Iterable[tuple[bytes, Entry]] = ()) -> None:
        """`changes`: each with its key, in revision order."""
        tables = self._tables = [_Table() for _ in range(_TABLES)]
        keys: list[bytes] = []
        deleted: dict[bytes, None] = {}
        for key, entry in changes:
            table = tables[hash(key) % _TABLES]
            history = table.get(key)
            if history is None:
                keys.append(key)
            table[key] = (entry,) if history is None else _with(history, entry)
            if not entry[VERSION]:
                deleted[key] = None
            elif deleted:
                deleted.pop(key, None)
        self._live: SortedList = SortedList([key for key in keys if key not in deleted])
        self._dead: SortedList = SortedList(deleted)

    def __len__(self) -> int:
        """The number of keys that exist now."""
        return len(self._live)

    def add(self, key: bytes, entry: Entry) -> None:
        """Records a put, or the delete of a key that exists."""
        table = self._tables[hash(key) % _TABLES]
        history = table.get(key)
        if history is None:
            table[key] = (entry,)
            self._live.add(key)
            return
        if not entry[VERSION]:
            self._live.remove(key)
            self._dead.add(key)
        elif not history[-1][VERSION]:
            self._dead.remove(key)
            self._live.add(key)
        table[key] = _with(history, entry)

    def history(self, key: bytes) -> Sequence[Entry]:
        """Empty for a key that the index does not have."""
        return self._tables[hash(key) % _TABLES].get(key, ())

    def current(self, key: bytes) -> Entry | None:
        """The last put of a key that exists."""
        history = self._tables[hash(key) % _TABLES].get(key)
        return history[-1] if history and history[-1][VERSION] else None

    def previous(self, key: bytes, rev: bytes, main: int) -> bytes:
        """The pair one revision before the change `rev` of `main`; empty if that revision created it."""
        history = self._tables[hash(key) % _TABLES].get(key, ())
        at = len(history) - 1 if history and history[-1][REVISION] is rev else bisect_left(history, (rev,))
        if at == len(history) or history[at][CREATED] == main:
            return b""
        while at and history[at - 1][REVISION].startswith(rev[:8]):  # of the same txn
            at -= 1
        return history[at - 1][PAIR] if at and history[at - 1][VERSION] else b""

    def live_keys(self, key: bytes, end: bytes, limit: int = 0) -> list[bytes]:
        """The keys of a range that exist now, at most `limit` when positive."""
        if not end:
            return [] if self.current(key) is None else [key]
        low, high = _bounds(self._live, key, end)
        return list(self._live.islice(low, min(high, low + limit) if limit > 0 else high))

    def read(self, key: bytes, end: bytes, bound: bytes, limit: int) -> tuple[list[Entry], int]:
        """A range in key order, now (no bound) or as of a past revision: at most `limit` entries when that is
        positive, and how many there are."""
        if bound:
            found = list(self._at(key, end, bound))
            return found[:limit] if limit > 0 else found, len(found)
        if not end:
            entry = self.current(key)
            return ([], 0) if entry is None else ([entry], 1)
        found = self.first(key, end, bound, limit)
        return found, self.count(key, end) if 0 < limit == len(found) else len(found)

    def first(self, key: bytes, end: bytes, bound: bytes, limit: int) -> list[Entry]:
        """The same without the count, and without a look at the keys behind the limit."""
        if bound:
            return list(islice(self._at(key, end, bound), limit if limit > 0 else None))
        tables = self._tables
        return [tables[hash(name) % _TABLES][name][-1] for name in self.live_keys(key, end, limit)]

    def count(self, key: bytes, end: bytes) -> int:
        """The number of keys of a range that exist now."""
        if not end:
            return 0 if self.current(key) is None else 1
        low, high = _bounds(self._live, key, end)
        return max(0, high - low)

    def extent(self, key: bytes, end: bytes) -> int:
        """How many keys of a range a read of the past has to look at: those that are deleted, too."""
        if not end:
            return 1
        bounds = (_bounds(keys, key, end) for keys in (self._live, self._dead))
        return sum(max(0, high - low) for low, high in bounds)

    def parts(self, key: bytes, end: bytes, size: int) -> list[tuple[bytes, bytes]]:
        """The range in parts, each with at most `size` keys that exist now and `size` that are deleted."""
        if not end:
            return [(key, end)]
        starts: list[bytes] = []
        for keys in (self._live, self._dead):
            low, high = _bounds(keys, key, end)
            starts += [keys[place] for place in range(low + size, high, size)]
        starts.sort()
        return list(zip([key, *starts], [*starts, end], strict=True))

    def compact(self, key: bytes, main: int) -> bytes | None:
        """Forgets of one key what a compaction at `main` removes. Returns the oldest revision that is left,
        None if there is none."""
        table = self._tables[hash(key) % _TABLES]
        history = table.get(key)
        if history is None:
            return None
        place = _oldest_kept(history, main)
        if place == len(history):
            del table[key]
            self._dead.remove(key)
            return None
        if place:
            rest = history[place:]
            table[key] = rest if len(rest) > _SHORT else tuple(rest)
        return history[place][REVISION]

    def kept_for_hash(self, key: bytes, main: int) -> bytes | None:
        """The revision at or before `main` that a hash at `main` counts for this key."""
        history = self.history(key)
        place = _oldest_kept(history, main)
        if place == len(history):
            return None
        rev, _, version, _ = history[place]
        return rev if version and rev < revision.bound_after(main) else None

    def _at(self, key: bytes, end: bytes, bound: bytes) -> Iterator[Entry]:
        tables = self._tables
        names: Iterable[bytes]
        if not end:
            names = (key,) if self.history(key) else ()
        else:
            high = None if end == b"\x00" else end
            if high is not None and high <= key:
                return
            span = {"minimum": key, "maximum": high, "inclusive": (True, False)}
            names = merge(self._live.irange(**span), self._dead.irange(**span))
        for name in names:
            history = tables[hash(name) % _TABLES][name]
            entry = history[-1]
            if entry[REVISION] >= bound:
                before = bisect_left(history, (bound,))
                if not before:
                    continue
                entry = history[before - 1]
            if entry[VERSION]:
                yield entry


def _with(history: History, entry: Entry) -> History:
    if isinstance(history, list):
        history.append(entry)
        return history
    return (*history, entry) if len(history) < _SHORT else [*history, entry]


def _oldest_kept(history: History, main: int) -> int:
    """The place of the first entry that a compaction at `main` keeps; the length if it keeps none."""
    if len(history) == 1 and history[0][VERSION]:  # most keys, at most compactions
        return 0
    after = bisect_left(history, (revision.bound_after(main),))
    for place in range(bisect_left(history, (revision.bound_after(main - 1),)), after):
        if not history[place][VERSION]:
            return place
    return after - 1 if after and history[after - 1][VERSION] else after


def _bounds(keys: SortedList, key: bytes, end: bytes) -> tuple[int, int]:
    """Where the range lies among the keys."""
    return keys.bisect_left(key), len(keys) if end == b"\x00" else keys.bisect_left(end)


def key_in(pair: bytes) -> bytes:
    """The key of a serialized pair, without a copy of its value. It is the first field."""
    return take(pair, 1)[0] if pair.startswith(b"\x0a") else b""

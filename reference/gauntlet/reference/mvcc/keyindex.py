"""The in-memory MVCC index, which lists the changes of every key. Rebuilt from the `key` bucket at start.

Rules (etcd's key index):
- A key's life runs from the put that creates it to the tombstone that ends it: a generation. A key put again
  after that begins a new generation with version 1 and a new create revision.
- A key exists at revision R if its newest generation that began at or before R has no tombstone at or before
  R.
- Compacting at R keeps, of every key, the newest change at or before R in the generation that lives at R or
  ended at R exactly, and everything after R. All else goes. A tombstone exactly at R stays, so that a watch
  from R still sees the delete.
- A hash leaves that tombstone out: releases that removed it must compute the same hash (`kept_for_hash`).
- A key whose generations are all gone leaves the index.

Every page of a paginated read has the count of its whole range. At a past revision that is the present count,
less the keys created since, plus those deleted since (`keylog`).

A revision is kept as its backend key (see `revision`), a pair as it is stored: both are the bucket's own
objects. A read at a past revision takes such a key as `bound`, and sees the changes before it.

Entries and short histories are plain tuples. Python's garbage collector stops tracking those after its first
pass, while it would traverse a million objects of a class again and again, for a second each time.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator, Sequence
from itertools import filterfalse, islice
from typing import Any, Final

from gauntlet.reference.formats.varint import take
from gauntlet.reference.mvcc import revision
from gauntlet.reference.mvcc.keylog import KeyLog
from sortedcontainers import SortedList

Entry = tuple[bytes, int, int, bytes]
"""One change of a key: its revision key, the create revision, the version, and the serialized pair. The
version of a tombstone is 0."""
REVISION: Final = 0
CREATED: Final = 1
VERSION: Final = 2
PAIR: Final = 3

History = Sequence[Entry]
"""The changes of one key, oldest first. It is never empty."""
_SHORT = 16  # entries of a history that is copied for each new one
_FEW = 64  # keys that are faster to visit than to count from the logs
_TABLES = 251  # a prime, since a dictionary goes by the low bits of the same hash


class _Table(dict[bytes, Any]):
    """One shard of the key index: a dictionary from keys to their histories of changes.

    A single dictionary of all keys would block everything whenever it grows, for a fifth of a second at a
    million keys. This is a subclass because the garbage collector untracks a plain dictionary of tuples, and
    after the next write traverses all of it as if it were new.

    Most keys have a single change. The table then holds that Entry in place of a History, which saves an
    object for each key. An Entry is recognized by its last element, which is bytes.
    """

    __slots__ = ()


class KeyIndex:
    """The MVCC index: the history of changes of each key, and the keys in sorted order.

    Live and deleted keys are sorted separately, so deleted keys do not slow down counts and reads at the
    current revision.
    """

    def __init__(self, changes: Iterable[tuple[bytes, Entry]] = ()) -> None:
        """Builds the index from `changes`, which are (key, entry) pairs in revision order."""
        tables = self._tables = [_Table() for _ in range(_TABLES)]
        self._creations, self._deletions = KeyLog(), KeyLog()
        is_deleted: dict[bytes, bool] = {}  # for each key that has a tombstone
        for key, entry in changes:
            table = tables[hash(key) % _TABLES]
            is_new = (stored := table.setdefault(key, entry)) is entry
            if not is_new:
                table[key] = _with(stored, entry)
            if not entry[VERSION]:
                if not (is_new or is_deleted.get(key)):
                    self._deletions.append(key, entry[REVISION])
                is_deleted[key] = True
            elif is_new:
                self._creations.append(key, entry[REVISION])
            elif is_deleted.get(key):
                self._creations.append(key, entry[REVISION])
                is_deleted[key] = False
        # The log has already done most of the sorting.
        never_deleted = filterfalse(is_deleted.__contains__, self._creations)
        self._live: SortedList = SortedList([*never_deleted, *filterfalse(is_deleted.get, is_deleted)])
        self._dead: SortedList = SortedList(filter(is_deleted.get, is_deleted))

    def __len__(self) -> int:
        """The number of keys that exist now."""
        return len(self._live)

    def add(self, key: bytes, entry: Entry) -> None:
        """Records a put, or the delete of a key that exists."""
        table = self._tables[hash(key) % _TABLES]
        stored = table.get(key)
        table[key] = entry if stored is None else _with(stored, entry)
        version = entry[VERSION]
        if version == 0:
            self._live.remove(key)
            self._dead.add(key)
            self._deletions.append(key, entry[REVISION])
        elif version == 1:
            if stored is not None:
                self._dead.remove(key)
            self._live.add(key)
            self._creations.append(key, entry[REVISION])

    def history(self, key: bytes) -> Sequence[Entry]:
        """Returns the changes of a key, oldest first; empty if the index does not have the key."""
        stored: Any = self._tables[hash(key) % _TABLES].get(key, ())
        return (stored,) if stored and type(stored[-1]) is bytes else stored

    def current(self, key: bytes) -> Entry | None:
        """Returns the latest put of a key, or None if the key does not exist now."""
        stored = self._tables[hash(key) % _TABLES].get(key)
        if stored is None:
            return None
        entry: Entry = stored if type(stored[-1]) is bytes else stored[-1]
        return entry if entry[VERSION] else None

    def previous(self, key: bytes, rev: bytes, main: int) -> bytes:
        """Returns the key's serialized pair as it was just before revision `main`, for an event's prev_kv.

        `rev` is the revision key of the key's change in `main`. The result is empty if that revision created
        the key.
        """
        history = self.history(key)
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
        keys = _within(self._live, key, end)
        return list(islice(keys, limit) if 0 < limit < len(self._live) else keys)

    def read(self, key: bytes, end: bytes, bound: bytes, limit: int) -> tuple[list[Entry], int]:
        """Returns a range's entries in key order (at most `limit`, if positive), and its total number of
        keys.

        Reads the current state if `bound` is empty, else the state before that revision key.
        """
        if bound:
            found = self.first(key, end, bound, 0)
            return found[:limit] if limit > 0 else found, len(found)
        if not end:
            entry = self.current(key)
            return ([], 0) if entry is None else ([entry], 1)
        found = self.first(key, end, bound, limit)
        return found, self.count(key, end) if 0 < limit == len(found) else len(found)

    def first(self, key: bytes, end: bytes, bound: bytes, limit: int) -> list[Entry]:
        """Returns the index entries of the keys in a range, in key order (at most `limit`, if positive).

        Reads the current state if `bound` is empty, else the state just before that encoded revision. Such a
        read of the past visits every live or deleted key of the range, whatever the limit.
        """
        if not bound:
            return self._newest(self.live_keys(key, end, limit))
        if not end:
            return self._before(key, bound)
        names = self.live_keys(key, end)
        if dead := list(_within(self._dead, key, end)):
            names = sorted(names + dead)
        found: list[Entry] = []
        for name, entry in zip(names, self._newest(names), strict=True):
            if entry[REVISION] >= bound:
                found += self._before(name, bound)
            elif entry[VERSION]:
                found.append(entry)
        return found[:limit] if limit > 0 else found

    def count(self, key: bytes, end: bytes, bound: bytes = b"") -> int:
        """Returns the number of keys in a range: now, or just before the encoded revision `bound` if one is
        given.
        """
        if bound and self.extent(key, end) <= _FEW:
            return len(self.first(key, end, bound, 0))
        if not end:
            return 0 if self.current(key) is None else 1
        low, high = _bounds(self._live, key, end)
        count = max(0, high - low)
        if bound:
            stop = None if end == b"\x00" else end
            count += self._deletions.count(key, stop, bound) - self._creations.count(key, stop, bound)
        return count

    def extent(self, key: bytes, end: bytes) -> int:
        """Returns how many keys, live or deleted, a read of this range at a past revision must visit."""
        if not end:
            return 1
        bounds = (_bounds(keys, key, end) for keys in (self._live, self._dead))
        return sum(max(0, high - low) for low, high in bounds)

    def parts(self, key: bytes, end: bytes, size: int) -> list[tuple[bytes, bytes]]:
        """Splits a key range into subranges, each with at most `size` live keys and `size` deleted keys."""
        if not end:
            return [(key, end)]
        starts: list[bytes] = []
        for keys in (self._live, self._dead):
            low, high = _bounds(keys, key, end)
            starts += [keys[place] for place in range(low + size, high, size)]
        starts.sort()
        return list(zip([key, *starts], [*starts, end], strict=True))

    def first_part_end(self, key: bytes, end: bytes, size: int) -> bytes:
        """Returns the key at which to cut a range so that the first piece has at most `size` live keys and
        `size` deleted ones. That is `end` if the whole range is so small.
        """
        if end:
            for keys in (self._live, self._dead):
                low, high = _bounds(keys, key, end)
                if low + size < high:
                    end = keys[low + size]
        return end

    def trim_logs(self, bound: bytes) -> None:
        """Drops the records of key creations and deletions before the revision key `bound`.

        They are needed only to count keys at earlier revisions.
        """
        self._creations.trim(bound)
        self._deletions.trim(bound)

    def compact(self, key: bytes, main: int) -> bytes | None:
        """Removes the changes of one key that a compaction at revision `main` discards.

        Returns the revision key of its oldest remaining change, or None if none remains.
        """
        table = self._tables[hash(key) % _TABLES]
        stored = table.get(key)
        if stored is None:
            return None
        history: History = (stored,) if type(stored[-1]) is bytes else stored
        place = _oldest_kept(history, main)
        if not place:
            return history[0][REVISION]
        if place == len(history):
            del table[key]
            self._dead.remove(key)
            return None
        rest = history[place:]
        if len(rest) == 1:
            table[key] = rest[0]
        else:
            table[key] = rest if len(rest) > _SHORT else tuple(rest)
        return history[place][REVISION]

    def kept_for_hash(self, key: bytes, main: int) -> bytes | None:
        """Tells the store's hash which old put of the key to include: the one that a compaction at revision
        `main` keeps.

        Returns that put's encoded revision, or None if the oldest change kept is a tombstone or is later than
        `main`, or if none is kept.
        """
        history = self.history(key)
        place = _oldest_kept(history, main)
        if place == len(history):
            return None
        rev, _, version, _ = history[place]
        return rev if version and rev < revision.bound_after(main) else None

    def _before(self, key: bytes, bound: bytes) -> list[Entry]:
        """Returns a list with the key's put that was current just before the encoded revision `bound`, or []
        if the key did not exist then.
        """
        history = self.history(key)
        earlier = bisect_left(history, (bound,))
        return [history[earlier - 1]] if earlier and history[earlier - 1][VERSION] else []

    def _newest(self, keys: list[bytes]) -> list[Entry]:
        """Returns the last change of each key."""
        tables = self._tables
        found = [tables[hash(key) % _TABLES][key] for key in keys]
        return [stored if type(stored[-1]) is bytes else stored[-1] for stored in found]


def _with(stored: Any, entry: Entry) -> History:
    """Returns a key's history with `entry` appended. `stored` is the old history, or its single entry."""
    if isinstance(stored, list):
        stored.append(entry)
        return stored
    if type(stored[-1]) is bytes:
        return stored, entry
    return (*stored, entry) if len(stored) < _SHORT else [*stored, entry]


def _oldest_kept(history: History, main: int) -> int:
    """Returns the index of the first entry that a compaction at `main` keeps, or `len(history)` if none."""
    if len(history) == 1 and history[0][VERSION]:  # most keys, at most compactions
        return 0
    after = bisect_left(history, (revision.bound_after(main),))
    for place in range(bisect_left(history, (revision.bound_after(main - 1),)), after):
        if not history[place][VERSION]:
            return place
    return after - 1 if after and history[after - 1][VERSION] else after


def _within(keys: SortedList, key: bytes, end: bytes) -> Iterator[bytes]:
    """Iterates over the keys of a range."""
    found: Iterator[bytes] = keys.irange(key, None if end == b"\x00" else end, inclusive=(True, False))
    return found


def _bounds(keys: SortedList, key: bytes, end: bytes) -> tuple[int, int]:
    """Returns the start and end positions of the range [key, end) in the sorted list `keys`."""
    return keys.bisect_left(key), len(keys) if end == b"\x00" else keys.bisect_left(end)


def key_in(pair: bytes) -> bytes:
    """The key of a serialized pair, without a copy of its value. It is the first field."""
    return take(pair, 1)[0] if pair.startswith(b"\x0a") else b""

"""The store below everything a member keeps: named buckets of ordered byte keys and byte values, in memory.

Bucket names and their contents are etcd's. A database file follows behind (server/database.py): it is given
what has changed since the last time.

Rules:

- A bucket is ordered by key, bytewise. Ranges are [start, end); an empty end means no upper bound.
- `commit` stands between entries of the log: what is kept for a restart is always the state at one of them,
  and says at which.
- `take_changes` gives what has changed since it was last called. To be asked right after a commit.
"""

from __future__ import annotations

from bisect import bisect_left
from typing import NamedTuple, Protocol

from gauntlet.reference.formats.bolt.reader import Reader

KEY = "key"
META = "meta"
LEASE = "lease"
ALARM = "alarm"
CLUSTER = "cluster"
MEMBERS = "members"
MEMBERS_REMOVED = "members_removed"
AUTH = "auth"
AUTH_USERS = "authUsers"
AUTH_ROLES = "authRoles"

# Keys of the bucket META.
CONSISTENT_INDEX = b"consistent_index"
TERM = b"term"
STORAGE_VERSION = b"storageVersion"

# In the order of their names: the order in which a hash of the whole store visits them.
BUCKETS = tuple(
    sorted((KEY, META, LEASE, ALARM, CLUSTER, MEMBERS, MEMBERS_REMOVED, AUTH, AUTH_USERS, AUTH_ROLES))
)

Pair = tuple[bytes, bytes]


Contents = dict[str, dict[bytes, bytes]]
Changes = dict[str, dict[bytes, bytes | None]]
"""What the keys of each bucket have become; None for those that are gone."""


class Sizes(NamedTuple):
    """Of a database file, in bytes: as long as it is, and without its free pages."""

    file: int
    in_use: int


class Backend(Protocol):
    """What the state machines ask of their store, and what its driver does. One writer; calls never block on
    other threads."""

    changed: int
    """How many writes there were since changes were last taken."""

    def take_changes(self) -> Changes:
        """What has changed since they were last taken."""

    def follow(self, sizes: Sizes) -> None:
        """The database has what was taken, and is so large now."""

    def put(self, bucket: str, key: bytes, value: bytes) -> None: ...

    def delete(self, bucket: str, key: bytes) -> None:
        """Removes a key; one that is not there is no error."""

    def get(self, bucket: str, key: bytes) -> bytes | None: ...

    def range(self, bucket: str, start: bytes, end: bytes, limit: int = 0) -> list[Pair]:
        """The pairs of [start, end) in key order, at most `limit` when it is positive."""

    def count(self, bucket: str) -> int:
        """The number of keys in a bucket."""

    def sizes(self) -> Sizes:
        """Of the database that keeps this, with what it has not got yet."""

    def file_size(self) -> int:
        """`sizes().file`, which every write asks for."""

    def commit(self, index: int, term: int) -> None:
        """Everything up to the entry (index, term) of the log is here, and nothing of the next."""

    def position(self) -> tuple[int, int]:
        """(index, term) of the last commit."""

    def view(self) -> Contents:
        """Everything, as it is now; later writes do not show in it."""


# What one entry costs besides its bytes: a leaf element of a database page has a header of this size.
_ENTRY_OVERHEAD = 16


class _Bucket:
    """A dictionary for lookups and a sorted list of its keys for ranges.

    A deleted key stays in the list until half of it is stale: compaction deletes in masses, and each removal
    from the middle of a list would move the rest.
    """

    __slots__ = ("order", "pairs", "stale")

    def __init__(self, pairs: dict[bytes, bytes] | None = None) -> None:
        self.pairs: dict[bytes, bytes] = {} if pairs is None else pairs
        self.order = sorted(self.pairs)
        self.stale = 0

    def put(self, key: bytes, value: bytes) -> int:
        """Returns by how much the size has grown; so does `delete`, with a number that is not positive."""
        old = self.pairs.get(key)
        if old is not None:
            grown = len(value) - len(old)
        else:
            order = self.order
            if not order or key > order[-1]:
                order.append(key)
            else:
                at = bisect_left(order, key)
                if order[at] == key:
                    self.stale -= 1
                else:
                    order.insert(at, key)
            grown = len(key) + len(value) + _ENTRY_OVERHEAD
        self.pairs[key] = value
        return grown

    def delete(self, key: bytes) -> int:
        old = self.pairs.pop(key, None)
        if old is None:
            return 0
        self.stale += 1
        if self.stale > 64 and self.stale > len(self.pairs):
            self.order = [key for key in self.order if key in self.pairs]
            self.stale = 0
        return -(len(key) + len(old) + _ENTRY_OVERHEAD)

    def range(self, start: bytes, end: bytes, limit: int) -> list[Pair]:
        order, pairs = self.order, self.pairs
        low = bisect_left(order, start)
        high = bisect_left(order, end) if end else len(order)
        if not self.stale:
            if limit > 0:
                high = min(high, low + limit)
            return [(key, pairs[key]) for key in order[low:high]]
        found: list[Pair] = []
        for at in range(low, high):
            key = order[at]
            value = pairs.get(key)
            if value is not None:
                found.append((key, value))
                if len(found) == limit:
                    break
        return found


class MemoryBackend:
    """Implements Backend."""

    def __init__(self, contents: Contents | None = None) -> None:
        contents = contents or {}
        self._buckets = {name: _Bucket(contents.get(name)) for name in BUCKETS}
        self._changes: Changes = {name: {} for name in BUCKETS}
        self._grown = 0  # since changes were last taken
        self._taken = 0  # of which the database has not been heard yet
        self._stored = Sizes(0, 0)
        self.changed = 0
        index, term = self.get(META, CONSISTENT_INDEX) or b"", self.get(META, TERM) or b""
        self._position = (int.from_bytes(index), int.from_bytes(term))

    def put(self, bucket: str, key: bytes, value: bytes) -> None:
        self._grown += self._buckets[bucket].put(key, value)
        self._changes[bucket][key] = value
        self.changed += 1

    def delete(self, bucket: str, key: bytes) -> None:
        self._grown += self._buckets[bucket].delete(key)
        self._changes[bucket][key] = None
        self.changed += 1

    def take_changes(self) -> Changes:
        changes, self._changes = self._changes, {name: {} for name in BUCKETS}
        self._taken += self._grown
        self._grown = self.changed = 0
        return {name: changed for name, changed in changes.items() if changed}

    def follow(self, sizes: Sizes) -> None:
        self._stored, self._taken = sizes, 0

    def get(self, bucket: str, key: bytes) -> bytes | None:
        return self._buckets[bucket].pairs.get(key)

    def range(self, bucket: str, start: bytes, end: bytes, limit: int = 0) -> list[Pair]:
        return self._buckets[bucket].range(start, end, limit)

    def count(self, bucket: str) -> int:
        return len(self._buckets[bucket].pairs)

    def sizes(self) -> Sizes:
        return Sizes(self.file_size(), self._stored.in_use + self._taken + self._grown)

    def file_size(self) -> int:
        file, in_use = self._stored
        return max(file, in_use + self._taken + self._grown)

    def commit(self, index: int, term: int) -> None:
        last_index, last_term = self._position
        self._position = (index, term)
        if index != last_index:
            self.put(META, CONSISTENT_INDEX, index.to_bytes(8))
        if term != last_term:
            self.put(META, TERM, term.to_bytes(8))

    def position(self) -> tuple[int, int]:
        return self._position

    def view(self) -> Contents:
        # Copying a dictionary of a million entries takes some 30 ms; the bytes themselves are shared.
        return {name: bucket.pairs.copy() for name, bucket in self._buckets.items()}


def load(reader: Reader) -> MemoryBackend:
    """A backend that holds what is in a database file. CorruptFileError."""
    contents = {name: dict(reader.pairs(name)) for name in BUCKETS if name in reader.buckets}
    reader.check()
    return MemoryBackend(contents)

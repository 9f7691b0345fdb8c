"""A member's in-memory storage backend: named buckets of ordered byte keys and byte values.

Bucket names and their contents are etcd's. The changes are written to a database file later, in batches
(server/database.py).

Rules:
- A bucket is ordered by key, bytewise. Ranges are [start, end); an empty end means no upper bound.
- `commit` is called between log entries, so the state persisted for a restart is always the state at one
  entry, and records that entry's index.
- `take_changes` returns what has changed since it was last called. Call it right after a commit.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple, Protocol

from gauntlet.reference.bucket import Bucket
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


Changes = dict[str, dict[bytes, bytes | None]]
"""A batch of writes: the new values by bucket name and key, with None for a deleted key."""


class Sizes(NamedTuple):
    """The sizes of a database file in bytes: in total, and without its free pages."""

    file: int
    in_use: int


class Backend(Protocol):
    """The interface of the bucketed key-value storage that the state machines and their driver use.

    There is one writer, and calls never block on other threads.
    """

    changed: int
    """The number of writes since the last call of `take_changes`."""

    def take_changes(self) -> Changes:
        """Returns the writes and deletes since the previous call, by bucket and key."""

    def follow(self, sizes: Sizes) -> None:
        """Tells the in-memory backend the sizes of its database file, after the last batch of changes (from
        `take_changes`) was written to that file.
        """

    def put(self, bucket: str, key: bytes, value: bytes) -> None: ...

    def delete(self, bucket: str, key: bytes) -> None:
        """Removes a key; one that is not there is no error."""

    def get(self, bucket: str, key: bytes) -> bytes | None: ...

    def range(self, bucket: str, start: bytes, end: bytes, limit: int = 0) -> list[Pair]:
        """The pairs of [start, end) in key order, at most `limit` when it is positive."""

    def count(self, bucket: str) -> int:
        """The number of keys in a bucket."""

    def sizes(self) -> Sizes:
        """Returns the sizes of the database file, counting changes that are not written to it yet."""

    def file_size(self) -> int:
        """Returns `sizes().file`, the database's total size in bytes. Every write needs this number."""

    def commit(self, index: int, term: int) -> None:
        """Records that the backend holds exactly the effects of the log up to the entry (index, term)."""

    def position(self) -> tuple[int, int]:
        """Returns the Raft (index, term) that the last `commit` recorded."""

    def view(self) -> dict[str, Bucket]:
        """Returns a point-in-time copy of all buckets, by name. Later writes do not show in it."""


class MemoryBackend:
    """The implementation of `Backend` that holds all buckets in memory."""

    def __init__(self, contents: Mapping[str, Bucket] | None = None) -> None:
        contents = contents or {}
        self._buckets = {name: contents[name].copy() if name in contents else Bucket() for name in BUCKETS}
        self._changes: Changes = {name: {} for name in BUCKETS}
        self._file = 0
        self._in_use = 0  # with what the database has not got yet
        self._in_use_when_taken = 0
        self.changed = 0
        index, term = self.get(META, CONSISTENT_INDEX) or b"", self.get(META, TERM) or b""
        self._position = (int.from_bytes(index), int.from_bytes(term))

    def put(self, bucket: str, key: bytes, value: bytes) -> None:
        self._in_use += self._buckets[bucket].put(key, value)
        self._changes[bucket][key] = value
        self.changed += 1

    def delete(self, bucket: str, key: bytes) -> None:
        self._in_use += self._buckets[bucket].delete(key)
        self._changes[bucket][key] = None
        self.changed += 1

    def take_changes(self) -> Changes:
        changes, self._changes = self._changes, {name: {} for name in BUCKETS}
        self._in_use_when_taken = self._in_use
        self.changed = 0
        return {name: changed for name, changed in changes.items() if changed}

    def follow(self, sizes: Sizes) -> None:
        self._in_use += sizes.in_use - self._in_use_when_taken
        self._file, self._in_use_when_taken = sizes

    def get(self, bucket: str, key: bytes) -> bytes | None:
        return self._buckets[bucket].get(key)

    def range(self, bucket: str, start: bytes, end: bytes, limit: int = 0) -> list[Pair]:
        return self._buckets[bucket].range(start, end, limit)

    def count(self, bucket: str) -> int:
        return len(self._buckets[bucket])

    def sizes(self) -> Sizes:
        return Sizes(self.file_size(), self._in_use)

    def file_size(self) -> int:
        return self._file if self._file > self._in_use else self._in_use

    def commit(self, index: int, term: int) -> None:
        last_index, last_term = self._position
        self._position = (index, term)
        if index != last_index:
            self.put(META, CONSISTENT_INDEX, index.to_bytes(8))
        if term != last_term:
            self.put(META, TERM, term.to_bytes(8))

    def position(self) -> tuple[int, int]:
        return self._position

    def view(self) -> dict[str, Bucket]:
        return {name: bucket.copy() for name, bucket in self._buckets.items()}

    def pairs(self) -> dict[str, Iterable[Pair]]:
        """Returns each bucket's key-value pairs in key order, for filling a database file."""
        return {name: bucket.pairs() for name, bucket in self._buckets.items()}


def load(reader: Reader) -> MemoryBackend:
    """Returns a backend with the contents of a database file. Raises CorruptFileError."""
    contents = {name: Bucket(reader.pairs(name)) for name in BUCKETS if name in reader.buckets}
    reader.check()
    return MemoryBackend(contents)

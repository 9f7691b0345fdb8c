"""The key-value store: every change under its revision, one writer, reads at any revision not yet compacted.

Rules (etcd's mvcc store):
- The revision starts at 1 and grows by one with every transaction that changed something, whatever the number
  of changes; each change has its place within the transaction (sub).
- A change is stored once, under its revision key, as a serialized mvccpb.KeyValue; a delete stores a
  tombstone that holds only the key. Nothing is ever overwritten.
- A transaction sees its own writes. There is no rollback: callers check everything before the first write.
- Other reads may run while a transaction is open, and see the state before it.
- A long read holds a `Past`, which keeps compactions from freeing the data that it needs.
- Reads name a revision; zero or less means the present. Above the present is FUTURE_REV, below the compaction
  revision COMPACTED; the compaction revision itself can be read.
- At start the index is rebuilt from the bucket. If the newest changes were compacted away, the compaction
  revision, finished or only scheduled, gives the store's revision; an unfinished compaction is resumed.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from typing import NamedTuple, Protocol
from weakref import WeakSet

from gauntlet.api import errors
from gauntlet.api.messages import mvccpb
from gauntlet.reference.backend import KEY, META, Backend
from gauntlet.reference.formats.varint import MASK64, encode, field_bytes
from gauntlet.reference.mvcc import revision
from gauntlet.reference.mvcc.compaction import FINISHED, SCHEDULED, CompactionJob
from gauntlet.reference.mvcc.hashing import HashCache, hash_changes, hash_everything
from gauntlet.reference.mvcc.keyindex import CREATED, PAIR, VERSION, Entry, KeyIndex, key_in
from gauntlet.reference.steps import Steps

Change = tuple[bytes, int, bytes, bytes]
"""One put or delete: (the key, its new lease id or 0, the revision key, the serialized pair stored there)."""

_READ_AT_ONCE = 1000

# Tags of mvccpb.KeyValue. Every pair begins with key, create_revision, mod_revision and version.
_KEY, _VALUE, _LEASE = b"\x0a", b"\x2a", b"\x30"
_CREATED, _MODIFIED, _VERSION = b"\x10", b"\x18", b"\x20"


class View(Protocol):
    """A read-only view of the store at one point in time."""

    @property
    def current_revision(self) -> int: ...

    @property
    def compact_revision(self) -> int: ...

    def bound(self, at: int) -> bytes: ...


class RangeResult:
    """The result of a range read: at most `limit` index entries, and the count without the limit.

    `revision` is the store's revision at the time of the read, not the revision that was requested.
    """

    __slots__ = ("count", "entries", "revision")

    def __init__(self, entries: list[Entry], count: int, store_revision: int) -> None:
        self.entries = entries
        self.count = count
        self.revision = store_revision

    @property
    def encoded(self) -> list[bytes]:
        """The pairs as they are stored, in a new list."""
        return [entry[PAIR] for entry in self.entries]

    @property
    def kvs(self) -> list[mvccpb.KeyValue]:
        """The pairs decoded, new messages at each call."""
        return list(map(mvccpb.KeyValue.FromString, self.encoded))


class HashResult(NamedTuple):
    """The answer of HashKV."""

    hash: int
    current_revision: int
    compact_revision: int  # the compaction that the hash takes into account
    hash_revision: int  # what has been hashed; asked for the present after a compaction at 0, upstream says 0


class Store:
    """The MVCC key-value store. Its reads see committed state; an open `WriteTxn` has reads of its own."""

    def __init__(self, backend: Backend) -> None:
        """Loads the store from `backend`. With a million keys this takes seconds; any thread may do it."""
        self.backend = backend
        self.hashes = HashCache()
        self.compactions: deque[CompactionJob] = deque()
        self.held: WeakSet[Past] = WeakSet()
        """The frozen views that reads still use, whose data a compaction must not free.

        The set is weak, so a reader that finishes or gives up only has to drop its reference.
        """
        self.current_revision = 1
        self.ahead = 0
        """The revision of the open transaction's writes, which are already in the index; 0 if there are
        none.
        """
        finished = self._read_revision(FINISHED)
        scheduled = self._read_revision(SCHEDULED)
        self.compact_revision = -1 if finished is None else finished
        self.leases_at_start: dict[bytes, int] = {}
        """The lease id of each key that had a lease when the store was loaded. It is not updated
        afterwards.
        """
        self.index = KeyIndex(self._stored_changes())
        self.index.trim_logs(revision.bound_after(self.compact_revision))
        self.current_revision = max(self.current_revision, self.compact_revision, scheduled or 0)
        if scheduled is not None and scheduled > max(self.compact_revision, 0):
            self.compact(scheduled)

    def close(self) -> None:
        """Abandons this store's unfinished compactions, because another store replaces it."""
        for job in self.compactions:
            job.done = True
        self.compactions.clear()

    # Reading. WriteTxn and Past have the same three methods: what `operations` calls a view.

    def range(
        self, key: bytes, end: bytes, revision: int = 0, limit: int = 0, count_only: bool = False
    ) -> RangeResult:
        """Reads one key (empty end), everything from a key on (end of one zero byte), or [key, end)."""
        return self.read(self, key, end, revision, limit, count_only)

    def entry(self, key: bytes) -> Entry | None:
        """Returns the index entry of a key at the current revision, or None if the key does not exist."""
        return next(iter(self.range(key, b"").entries), None) if self.ahead else self.index.current(key)

    def bound(self, at: int) -> bytes:
        """Returns the cutoff for reading the index at revision `at` (zero or less: the current one).

        The cutoff is a byte string that sorts right after that revision's changes, or b"" for the newest
        state. Raises COMPACTED or FUTURE_REV.
        """
        return self.bound_for(self, at)

    @property
    def newest(self) -> int:
        """The newest revision in the index: that of an open transaction's writes, else the current
        revision.
        """
        return self.ahead or self.current_revision

    def write(self) -> WriteTxn:
        return WriteTxn(self)

    def read(self, view: View, key: bytes, end: bytes, at: int, limit: int, count_only: bool) -> RangeResult:
        """Reads a key range at revision `at` as `view` sees it. This implements `range` for every view."""
        bound, current = view.bound(at), view.current_revision
        if count_only:
            return RangeResult([], self.index.count(key, end, bound), current)
        found, count = self.index.read(key, end, bound, limit)
        return RangeResult(found, count, current)

    def bound_for(self, view: View, at: int) -> bytes:
        """Returns the cutoff for reading the index at revision `at` (zero or less: the current one of
        `view`).

        The cutoff is a byte string that sorts right after that revision's changes, or b"" for the newest
        state. Raises COMPACTED or FUTURE_REV if `view` cannot read that revision.
        """
        current = view.current_revision
        at = at if at > 0 else current
        if at > current:
            raise errors.FUTURE_REV.fresh()
        if at == (self.ahead or self.current_revision):
            return b""
        if at < view.compact_revision:
            raise errors.COMPACTED.fresh()
        return revision.bound_after(at)

    def changes(self, first: int, limit: int) -> Steps[tuple[list[Change], int]]:
        """Returns the changes from revision `first` on, without leases, and the revision to continue from.

        Reads at least `limit` changes if there are that many, and always whole revisions.
        """
        current = self.current_revision
        pairs = self.backend.range(KEY, revision.key_of(max(first, 0)), revision.bound_after(current), limit)
        found = [(key_in(raw), 0, rev, raw) for rev, raw in pairs]
        if len(pairs) < limit:
            return found, max(first, current + 1)
        last = revision.main_of(pairs[-1][0])
        end = revision.bound_after(last)
        while pairs := self.backend.range(KEY, revision.successor(pairs[-1][0]), end, _READ_AT_ONCE):
            found += [(key_in(raw), 0, rev, raw) for rev, raw in pairs]
            yield
        return found, last + 1

    # Writing.

    def put(self, key: bytes, value: bytes, lease: int = 0) -> Change:
        """Writes one key in a new revision of its own, and returns the change."""
        main = self.current_revision + 1
        change = self.store_pair(main, 0, key, value, lease)
        self.current_revision = main
        return change

    def store_pair(self, main: int, sub: int, key: bytes, value: bytes, lease: int) -> Change:
        """Writes a key at revision (main, sub) without advancing the store's revision; returns the change.

        The caller, such as a `WriteTxn`, advances the revision.
        """
        rev = revision.key_of(main, sub)
        last = self.index.current(key)
        created, version = (main, 1) if last is None else (last[CREATED], last[VERSION] + 1)
        modified = encode(main)
        since = modified if last is None else encode(created)
        fields = [
            _KEY,
            encode(len(key)),
            key,
            _CREATED,
            since,
            _MODIFIED,
            modified,
            _VERSION,
            encode(version),
        ]
        if value:
            fields += (_VALUE, encode(len(value)), value)
        if lease:
            fields += (_LEASE, encode(lease & MASK64))
        raw = b"".join(fields)
        self.index.add(key, (rev, created, version, raw))
        self.backend.put(KEY, rev, raw)
        return key, lease, rev, raw

    # Compaction.

    def compact(self, at: int) -> CompactionJob:
        """Makes revisions before `at` unreadable, and returns the job that frees their space."""
        if at <= self.compact_revision:
            raise errors.COMPACTED.fresh()
        if at > self.current_revision:
            raise errors.FUTURE_REV.fresh()
        finished = self._read_revision(SCHEDULED) == self._read_revision(FINISHED)
        job = CompactionJob(self, at, self.compact_revision, finished)
        self.compact_revision = at
        self.backend.put(META, SCHEDULED, revision.key_of(at))
        self.compactions.append(job)
        return job

    # Hashes.

    def hash_kv(self, at: int = 0) -> Steps[HashResult]:
        """Computes HashKV in steps: the hash of all changes up to revision `at` (zero: the current one).

        For the revision of a recent compaction, returns the hash that the compaction stored, which equals
        that of members that have not compacted yet. Raises COMPACTED or FUTURE_REV.
        """
        if at and (stored := self.hashes.find(at)) is not None:
            return HashResult(stored.hash, self.current_revision, stored.compact_revision, at)
        now = Past(self)
        if at > 0:
            now.bound(at)
        hashed = now.current_revision if at == 0 else at
        compacted = now.compact_revision
        value = yield from hash_changes(self.backend.view()[KEY], self.index, compacted, hashed)
        return HashResult(value.hash, self.current_revision, value.compact_revision, hashed)

    def hash(self) -> Steps[int]:
        """The hash of the whole backend, all buckets, as it is now."""
        return hash_everything(self.backend.view())

    # Start.

    def _stored_changes(self) -> Iterator[tuple[bytes, Entry]]:
        parse = mvccpb.KeyValue.FromString
        leases = self.leases_at_start
        rev = revision.key_of(1)
        for rev, raw in self.backend.view()[KEY].pairs():
            kv = parse(raw)
            key = kv.key
            if lease := kv.lease:
                leases[key] = lease
            elif leases:
                leases.pop(key, None)
            # A tombstone has no version. Nor has the empty pair by which a restore bumps the revision, which
            # etcd takes for a put, and so counts in its hashes.
            version = kv.version or int(not revision.is_tombstone(rev))
            yield key, (rev, kv.create_revision, version, raw)
        self.current_revision = revision.main_of(rev)

    def _read_revision(self, name: bytes) -> int | None:
        raw = self.backend.get(META, name)
        return None if raw is None else revision.main_of(raw)


class WriteTxn:
    """A write transaction, whose changes become one revision at `end`. Only one may be open at a time."""

    __slots__ = ("_main", "_now", "changes", "store")

    def __init__(self, store: Store) -> None:
        self.store = store
        self._main = store.current_revision + 1
        self.changes: list[Change] = []
        self._now: tuple[int, Past] | None = None  # after so many changes

    @property
    def current_revision(self) -> int:
        """The revision that this transaction sees: the store's, plus one once it has changed something."""
        return self._main if self.changes else self._main - 1

    @property
    def compact_revision(self) -> int:
        return self.store.compact_revision

    def range(
        self, key: bytes, end: bytes, revision: int = 0, limit: int = 0, count_only: bool = False
    ) -> RangeResult:
        return self.store.read(self, key, end, revision, limit, count_only)

    def entry(self, key: bytes) -> Entry | None:
        return self.store.index.current(key)

    def bound(self, at: int) -> bytes:
        return self.store.bound_for(self, at)

    def now(self) -> Past:
        """Returns a frozen view of what this transaction sees now, its own writes included, to read later."""
        done = len(self.changes)
        if self._now is None or self._now[0] != done:
            self._now = (done, Past(self.store, self.current_revision, revision.key_of(self._main, done)))
        return self._now[1]

    def put(self, key: bytes, value: bytes, lease: int = 0) -> int:
        """Writes a key; returns the revision it gets."""
        store, main, changes = self.store, self._main, self.changes
        store.ahead = main
        changes.append(store.store_pair(main, len(changes), key, value, lease))
        return main

    def delete_range(self, key: bytes, end: bytes, limit: int = 0) -> int:
        """Deletes the keys of a range, the first `limit` when positive; returns how many there were."""
        store, main, changes = self.store, self._main, self.changes
        keys = store.index.live_keys(key, end, limit)
        if keys:
            store.ahead = main
        for name in keys:
            rev = revision.tombstone_of(main, len(changes))
            raw = field_bytes(_KEY, name)
            store.index.add(name, (rev, 0, 0, raw))
            store.backend.put(KEY, rev, raw)
            changes.append((name, 0, rev, raw))
        return len(keys)

    def end(self) -> list[Change]:
        """Commits the transaction and returns its changes in order.

        They all have the revision `current_revision`, which becomes the store's. Without changes, nothing
        happens.
        """
        if self.changes:
            self.store.current_revision, self.store.ahead = self._main, 0
        return self.changes


class Past:
    """A frozen view of the store at one moment, including the older revisions that it had then.

    Compactions do not free its data while a reference to it exists.
    """

    __slots__ = ("__weakref__", "_bound", "compact_revision", "current_revision", "store")

    def __init__(self, store: Store, current: int = 0, bound: bytes = b"") -> None:
        """Creates a read-only view of the store as it is now, which later writes and compactions do not
        change.

        To include its own writes, an open transaction passes the revision that it sees as `current`, and as
        `bound` the revision key (encoded position in the history) before which changes are visible.
        """
        self.store = store
        self.current_revision = current or store.current_revision
        self.compact_revision = store.compact_revision
        self._bound = bound or revision.bound_after(self.current_revision)
        store.held.add(self)

    def range(
        self, key: bytes, end: bytes, revision: int = 0, limit: int = 0, count_only: bool = False
    ) -> RangeResult:
        return self.store.read(self, key, end, revision, limit, count_only)

    def entry(self, key: bytes) -> Entry | None:
        return next(iter(self.range(key, b"").entries), None)

    def bound(self, at: int) -> bytes:
        if 0 < at != self.current_revision:
            return self.store.bound_for(self, at)
        return b"" if self._bound == revision.bound_after(self.store.newest) else self._bound

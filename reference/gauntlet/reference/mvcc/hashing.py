"""Computes the hashes of the store that members compare. They equal etcd's for the same changes.

Rules:
- CRC32C over the bucket name `key`, then key and value of every change up to the hashed revision, in order.
- A change at or before the compaction revision counts only if the compaction keeps it, whether or not it has
  been deleted already. If no key exists at the hashed revision, those of the compaction revision count. That
  is etcd's hash once its compaction has finished; until then etcd's keeps changing.
- A tombstone exactly at the compaction revision never counts: older releases delete it, newer ones keep it.
- A finished compaction stores the hash of everything it read, computed with the previous compaction revision.
  A later request for its revision gets that hash, so that a member that has compacted can still be compared
  with one that has not. The newest ten are kept, in memory only.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from itertools import chain, takewhile
from typing import NamedTuple

import google_crc32c
from gauntlet.reference.backend import BUCKETS, KEY, META, Pair
from gauntlet.reference.bucket import Bucket
from gauntlet.reference.mvcc import revision
from gauntlet.reference.mvcc.keyindex import KeyIndex, key_in
from gauntlet.reference.steps import Steps

_SEED: int = google_crc32c.value(KEY.encode())
_STORED = 10
STEP, STEP_BYTES = 250, 1 << 20  # pairs hashed at a time, and their bytes

# Set by the log and not by users, and different between members that agree on everything else.
_IGNORED = frozenset({b"consistent_index", b"term", b"storageVersion"})


class KeyValueHash(NamedTuple):
    hash: int
    compact_revision: int
    revision: int


class Hasher:
    """Computes etcd's HashKV checksum incrementally, from changes given in revision order."""

    __slots__ = ("_compacted", "_hash", "_tombstone", "compact_revision", "revision")

    def __init__(self, compact_revision: int, hashed_revision: int) -> None:
        self.compact_revision = compact_revision
        self.revision = hashed_revision
        # Every tombstone of the compaction revision lies between these two.
        self._tombstone = revision.bound_after(compact_revision - 1)
        self._compacted = revision.bound_after(compact_revision)
        self._hash = _SEED

    def add(self, pairs: Iterable[Pair], kept: Callable[[bytes, bytes], bool]) -> None:
        """Adds (revision key, pair) changes to the hash.

        A change at or before the compaction revision is included only if `kept(revision key, pair)` is true.
        """
        parts: list[bytes] = []
        compacted = self._compacted
        for rev, pair in pairs:
            if rev >= compacted or (
                kept(rev, pair) and not (rev >= self._tombstone and revision.is_tombstone(rev))
            ):
                parts += (rev, pair)
        self._hash = google_crc32c.extend(self._hash, b"".join(parts))

    def result(self) -> KeyValueHash:
        return KeyValueHash(self._hash, self.compact_revision, self.revision)


class HashCache:
    """The key-value hashes that the most recent finished compactions computed."""

    def __init__(self) -> None:
        self._stored: list[KeyValueHash] = []

    def store(self, value: KeyValueHash) -> None:
        self._stored.append(value)
        self._stored.sort(key=lambda stored: stored.revision)
        del self._stored[:-_STORED]

    def find(self, hashed_revision: int) -> KeyValueHash | None:
        return next((stored for stored in self._stored if stored.revision == hashed_revision), None)

    def all(self) -> list[KeyValueHash]:
        """Returns the stored hashes, the oldest revision first."""
        return list(self._stored)


def hash_changes(changes: Bucket, index: KeyIndex, compacted: int, hashed: int) -> Steps[KeyValueHash]:
    """Computes etcd's HashKV checksum of the key history up to the revision `hashed`, in small steps.

    `changes` is a view of the database's `key` bucket. `compacted` is the compaction revision, and `index`
    says which changes up to it are kept, and so are hashed.
    """

    def kept(rev: bytes, pair: bytes) -> bool:
        return index.kept_for_hash(key_in(pair), compacted if nothing_kept else hashed) == rev

    end = revision.bound_after(hashed)

    def steps() -> Iterator[list[Pair]]:
        return _in_steps(takewhile(lambda pair: pair[0] < end, changes.pairs()))

    nothing_kept = True
    for pairs in steps() if compacted >= 0 else ():
        if any(index.kept_for_hash(key_in(pair), hashed) for _, pair in pairs):
            nothing_kept = False
            break
        yield
    hasher = Hasher(compacted, hashed)
    for pairs in steps():
        hasher.add(pairs, kept)
        yield
    return hasher.result()


def hash_everything(view: Mapping[str, Bucket]) -> Steps[int]:
    """CRC32C over the names, keys and values of all buckets in order of name."""
    total = 0
    for bucket in BUCKETS:
        total = google_crc32c.extend(total, bucket.encode())
        for pairs in _in_steps(view[bucket].pairs()):
            counted = [pair for pair in pairs if pair[0] not in _IGNORED] if bucket == META else pairs
            total = google_crc32c.extend(total, b"".join(chain.from_iterable(counted)))
            yield
    return total


def _in_steps(pairs: Iterable[Pair]) -> Iterator[list[Pair]]:
    step: list[Pair] = []
    size = 0
    for pair in pairs:
        step.append(pair)
        size += len(pair[1])
        if len(step) == STEP or size > STEP_BYTES:
            yield step
            step, size = [], 0
    yield step

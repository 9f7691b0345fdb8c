"""A log of keys by revision, which counts the keys of a range since a revision without visiting them.

The log is cut into chunks, and a full chunk is sorted by key. A count takes two binary searches in each chunk
since the revision. It scans only the chunk that holds the revision, and the records after the last chunk.
Revisions are backend keys (see `revision`).
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterator
from itertools import chain
from operator import attrgetter, itemgetter
from typing import NamedTuple

CHUNK = 1024  # records; sorting them delays one write by less than a millisecond


class _Chunk(NamedTuple):
    """The records from revision `oldest` to `newest`, in key order."""

    oldest: bytes
    newest: bytes
    keys: tuple[bytes, ...]
    revisions: tuple[bytes, ...]


class KeyLog:
    """A log of (key, revision) records that quickly counts those in a key range since a revision.

    A key may be recorded many times, and each record counts.
    """

    def __init__(self) -> None:
        self._chunks: list[_Chunk] = []
        self._keys: list[bytes] = []
        self._revisions: list[bytes] = []

    def __iter__(self) -> Iterator[bytes]:
        """Iterates over the keys of all records, chunk by chunk."""
        return chain(*(chunk.keys for chunk in self._chunks), self._keys)

    def append(self, key: bytes, revision: bytes) -> None:
        """Records a key at a revision that is later than all others."""
        keys, revisions = self._keys, self._revisions
        keys.append(key)
        revisions.append(revision)
        if len(keys) == CHUNK:
            in_key_order = itemgetter(*sorted(range(CHUNK), key=keys.__getitem__))
            self._chunks.append(_Chunk(revisions[0], revision, in_key_order(keys), in_key_order(revisions)))
            self._keys, self._revisions = [], []

    def count(self, start: bytes, end: bytes | None, since: bytes) -> int:
        """Returns how many records have a key in the range [start, end) and a revision of `since` or later.

        `since` is a revision encoded as bytes that sort in revision order. An `end` of None is no upper
        bound.
        """
        recent = self._keys[bisect_left(self._revisions, since) :]
        count = len([key for key in recent if start <= key and (end is None or key < end)])
        for oldest, _, keys, revisions in self._chunks[self._chunks_before(since) :]:
            low = bisect_left(keys, start)
            high = len(keys) if end is None else bisect_left(keys, end, low)
            if oldest >= since:
                count += high - low
            else:
                count += len([revision for revision in revisions[low:high] if revision >= since])
        return count

    def trim(self, before: bytes) -> None:
        """Drops the records older than `before`, a revision encoded as bytes.

        Records are stored in chunks, and a full chunk stays whole if any of its records is still needed.
        """
        del self._chunks[: self._chunks_before(before)]
        dropped = bisect_left(self._revisions, before)
        del self._keys[:dropped], self._revisions[:dropped]

    def _chunks_before(self, revision: bytes) -> int:
        return bisect_left(self._chunks, revision, key=attrgetter("newest"))

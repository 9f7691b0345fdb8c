"""An in-memory bucket of the backend: byte keys and values, sorted by key.

Rules:
- The pairs are stored in chunks of a few hundred. A write touches one chunk, so it is fast at any size. A
  dictionary of a million keys would block everything for a tenth of a second whenever it grows.
- A copy shares the chunks (copy on write), so it costs one pointer per chunk.
- Chunks that are not being written are tuples, which Python's garbage collector does not traverse.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import chain, islice

from gauntlet.reference.formats.bolt.pages import ELEMENT_BYTES, Pair

CHUNK = 256  # pairs; a chunk of twice as many is split


class Bucket(Mapping[bytes, bytes]):
    """A sorted map of bytes to bytes with cheap copies. Iterate over a copy if writes may happen
    meanwhile.
    """

    __slots__ = ("_count", "_keys", "_open", "_starts", "_values")

    def __init__(self, pairs: Iterable[Pair] = ()) -> None:
        """Fills the bucket with `pairs`, which must be sorted by key."""
        self._starts = [b""]  # a chunk has the keys from its start to that of the next
        self._keys: list[Sequence[bytes]] = [()]
        self._values: list[Sequence[bytes]] = [()]
        self._open: tuple[int, list[bytes], list[bytes]] = (-1, [], [])  # the one chunk that is being written
        pairs = iter(pairs)
        while some := list(islice(pairs, CHUNK)):
            keys, values = zip(*some, strict=True)
            self._starts.append(keys[0])
            self._keys.append(keys)
            self._values.append(values)
        self._count = sum(map(len, self._keys))

    def __len__(self) -> int:
        return self._count

    def __iter__(self) -> Iterator[bytes]:
        return chain.from_iterable(self._keys)

    def __getitem__(self, key: bytes) -> bytes:
        chunk = bisect_right(self._starts, key) - 1
        keys = self._keys[chunk]
        at = bisect_left(keys, key)
        if at == len(keys) or keys[at] != key:
            raise KeyError(key)
        return self._values[chunk][at]

    def pairs(self) -> Iterator[Pair]:
        """Iterates over the key-value pairs in key order; faster than `items`, which looks up each key."""
        return zip(self, chain.from_iterable(self._values), strict=True)

    def range(self, start: bytes, end: bytes, limit: int) -> list[Pair]:
        """The pairs of [start, end), at most `limit` when it is positive; an empty end is no bound."""
        found: list[Pair] = []
        for chunk in range(bisect_right(self._starts, start) - 1, len(self._starts)):
            keys = self._keys[chunk]
            low = bisect_left(keys, start)
            high = bisect_left(keys, end) if end else len(keys)
            if limit > 0:
                high = min(high, low + limit - len(found))
            found += zip(keys[low:high], self._values[chunk][low:high], strict=True)
            if high < len(keys):
                break
        return found

    def put(self, key: bytes, value: bytes) -> int:
        """Sets a key, and returns by how many bytes that grows a database file.

        `delete` returns the same measure, which is then zero or negative.
        """
        chunk, keys, values = self._open
        if keys is self._keys[-1] and keys and key > keys[-1]:  # as every new revision is
            keys.append(key)
            values.append(value)
        else:
            chunk, keys, values = self._open_at(key)
            at = bisect_left(keys, key)
            if at < len(keys) and keys[at] == key:
                old, values[at] = values[at], value
                return len(value) - len(old)
            keys.insert(at, key)
            values.insert(at, value)
        self._count += 1
        if len(keys) == 2 * CHUNK:
            self._starts.insert(chunk + 1, keys[CHUNK])
            self._keys.insert(chunk + 1, tuple(keys[CHUNK:]))
            self._values.insert(chunk + 1, tuple(values[CHUNK:]))
            del keys[CHUNK:], values[CHUNK:]
        return len(key) + len(value) + ELEMENT_BYTES

    def delete(self, key: bytes) -> int:
        chunk, keys, values = self._open_at(key)
        at = bisect_left(keys, key)
        if at == len(keys) or keys[at] != key:
            return 0
        freed = len(keys.pop(at)) + len(values.pop(at)) + ELEMENT_BYTES
        self._count -= 1
        if chunk and (not keys or len(self._keys[chunk - 1]) + len(keys) < CHUNK // 2):
            self._close()
            del self._starts[chunk]
            self._keys[chunk - 1] = (*self._keys[chunk - 1], *self._keys.pop(chunk))
            self._values[chunk - 1] = (*self._values[chunk - 1], *self._values.pop(chunk))
        return -freed

    def copy(self) -> Bucket:
        self._close()
        other = Bucket()
        other._starts, other._keys, other._values = self._starts[:], self._keys[:], self._values[:]
        other._count = self._count
        return other

    def _open_at(self, key: bytes) -> tuple[int, list[bytes], list[bytes]]:
        """Makes the chunk where `key` belongs writable, and returns its index, keys and values."""
        chunk = bisect_right(self._starts, key) - 1
        if chunk != self._open[0]:
            self._close()
            self._open = (chunk, list(self._keys[chunk]), list(self._values[chunk]))
            _, self._keys[chunk], self._values[chunk] = self._open
        return self._open

    def _close(self) -> None:
        chunk, keys, values = self._open
        if chunk >= 0:
            self._keys[chunk], self._values[chunk] = tuple(keys), tuple(values)
            self._open = (-1, [], [])

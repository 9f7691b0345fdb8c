"""An interval map that finds which of many key ranges contain a key.

Ranges are kept sorted by their start in an array that is read as a balanced binary tree, where each node
stores the largest end below it; a lookup visits only nodes whose subtree can reach the key. The array is
rebuilt only occasionally: new ranges wait in a short list that every lookup scans, and unused ranges stay
until the next rebuild. Their number before a rebuild grows with the square root of the array, so adding is
cheap however many ranges there are. If there are few ranges, their ends split the keys into segments, and the
result for each segment is cached until a range is added.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator
from math import isqrt

Bounds = tuple[bytes, bytes | None]
_FEW = 256  # ranges


class _Range[T]:
    __slots__ = ("end", "members", "start")

    def __init__(self, start: bytes, end: bytes | None) -> None:
        self.start = start
        self.end = end
        self.members: dict[T, None] = {}


class IntervalMap[T]:
    """A map from key ranges [start, end) to sets of items, searchable by key.

    An end of None means no upper bound. An item (`member`) may be in many ranges.
    """

    def __init__(self) -> None:
        self._ranges: dict[Bounds, _Range[T]] = {}
        self._tree: list[_Range[T]] = []
        self._reach: list[bytes | None] = []  # the largest end in the subtree of the node; None: unbounded
        self._fresh: list[_Range[T]] = []
        self._unused = 0
        self._cuts: list[bytes] | None = None
        self._segments: dict[int, list[dict[T, None]]] = {}

    def add(self, start: bytes, end: bytes | None, member: T) -> None:
        found = self._ranges.get((start, end))
        if found is None:
            found = self._ranges[start, end] = _Range(start, end)
            self._fresh.append(found)
            self._cuts = None
        elif not found.members:
            self._unused -= 1
        found.members[member] = None
        if len(self._fresh) > self._slack():
            self._rebuild()

    def remove(self, start: bytes, end: bytes | None, member: T) -> None:
        members = self._ranges[start, end].members
        del members[member]
        if not members:
            self._unused += 1
            if self._unused > self._slack() and 2 * self._unused > len(self._ranges):
                self._rebuild()

    def containing(self, key: bytes) -> Iterable[dict[T, None]]:
        """Returns the set of items of each range that contains `key`.

        The sets are the map's own dictionaries, not copies, and may be empty.
        """
        if self._cuts is None:
            if len(self._ranges) > _FEW:
                return self._search(key)
            self._cuts = sorted({end for bounds in self._ranges for end in bounds if end is not None})
            self._segments = {}
        if (found := self._segments.get(segment := bisect_right(self._cuts, key))) is None:
            found = self._segments[segment] = list(self._search(key))
        return found

    def _search(self, key: bytes) -> Iterator[dict[T, None]]:
        for found in self._fresh:
            if found.start <= key and (found.end is None or key < found.end):
                yield found.members
        tree, reach = self._tree, self._reach
        spans = [(0, len(tree))]
        while spans:
            low, high = spans.pop()
            if low >= high:
                continue
            middle = (low + high) // 2
            end = reach[middle]
            if end is not None and end <= key:
                continue
            spans.append((low, middle))
            found = tree[middle]
            if found.start <= key:
                if found.end is None or key < found.end:
                    yield found.members
                spans.append((middle + 1, high))

    def _slack(self) -> int:
        return 32 + 2 * isqrt(len(self._tree))

    def _rebuild(self) -> None:
        self._ranges = {bounds: found for bounds, found in self._ranges.items() if found.members}
        self._tree = sorted(self._ranges.values(), key=lambda found: found.start)
        self._reach = [None] * len(self._tree)
        self._set_reach(0, len(self._tree))
        self._fresh = []
        self._unused = 0
        self._cuts = None

    def _set_reach(self, low: int, high: int) -> bytes | None:
        """Records the largest range end under each node of the subtree [low, high), and returns the root's.

        Returns b"" for an empty subtree, and None if a range has no upper bound.
        """
        if low >= high:
            return b""
        middle = (low + high) // 2
        left = self._set_reach(low, middle)
        right = self._set_reach(middle + 1, high)
        own = self._tree[middle].end
        largest = None if left is None or right is None or own is None else max(left, right, own)
        self._reach[middle] = largest
        return largest

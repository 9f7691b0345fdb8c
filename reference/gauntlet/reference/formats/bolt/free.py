"""Tracks the free pages of a bbolt file as ranges of consecutive pages."""

from __future__ import annotations


class FreePages:
    """A set of free page ranges, indexed by start, end and length so that no operation scans them all."""

    def __init__(self) -> None:
        self.count = 0
        self._length: dict[int, int] = {}  # by the first page
        self._first: dict[int, int] = {}  # by the page behind the last
        self._of_length: dict[int, dict[int, None]] = {}

    def add(self, page: int, count: int) -> None:
        """Marks `count` pages starting at `page` as free, merging them with adjacent free ranges."""
        self.count += count
        before = self._first.get(page)
        if before is not None:
            self._remove(before)
            page, count = before, count + page - before
        behind = self._length.get(page + count)
        if behind is not None:
            self._remove(page + count)
            count += behind
        self._insert(page, count)

    def take(self, count: int) -> int:
        """Allocates `count` consecutive pages from the shortest free range that fits.

        Returns the number of the first page, or 0 if no range is long enough.
        """
        if count > self.count:
            return 0
        fitting = self._of_length.get(count)
        length = count if fitting else min((more for more in self._of_length if more > count), default=0)
        if not length:
            return 0
        page = next(iter(self._of_length[length]))
        self._remove(page)
        if length > count:
            self._insert(page + count, length - count)
        self.count -= count
        return page

    def _insert(self, page: int, count: int) -> None:
        self._length[page] = count
        self._first[page + count] = page
        self._of_length.setdefault(count, {})[page] = None

    def _remove(self, page: int) -> None:
        count = self._length.pop(page)
        del self._first[page + count]
        alike = self._of_length[count]
        del alike[page]
        if not alike:
            del self._of_length[count]

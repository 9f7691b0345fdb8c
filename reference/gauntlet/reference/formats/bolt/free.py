"""Free pages, as runs of neighbours."""

from __future__ import annotations


class FreePages:
    """Finds a run by where it begins, where it ends and how long it is, so that nothing is searched."""

    def __init__(self) -> None:
        self.count = 0
        self._length: dict[int, int] = {}  # by the first page
        self._first: dict[int, int] = {}  # by the page behind the last
        self._of_length: dict[int, dict[int, None]] = {}

    def add(self, page: int, count: int) -> None:
        """Joins the run with its neighbours."""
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
        """The first of so many neighbours, from the shortest run that has them; 0 if none has."""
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

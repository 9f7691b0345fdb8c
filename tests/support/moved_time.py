"""A scheduler for the loops of a benchmark, whose time a test moves."""

import heapq
import itertools
from collections.abc import Callable


class Time:
    """The part of an event loop that the loops need."""

    def __init__(self) -> None:
        self.now = 0.0
        self._order = itertools.count()
        self._due: list[tuple[float, int, Callable[[], object]]] = []

    def time(self) -> float:
        return self.now

    def call_at(self, when: float, callback: Callable[[], object]) -> None:
        heapq.heappush(self._due, (when, next(self._order), callback))

    def pass_until(self, end: float) -> None:
        while self._due and self._due[0][0] <= end:
            when, _, callback = heapq.heappop(self._due)
            self.now = max(self.now, when)
            callback()
        self.now = end

"""Time intervals that are labelled with their cause, and queries on their union."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from typing import NamedTuple


class Span(NamedTuple):
    """A time interval in ns, with a few words that name its cause."""

    start: int
    end: int
    cause: str = ""


class Windows:
    """A union of time spans, merged into disjoint windows. `starts` and `ends` hold the windows' bounds."""

    def __init__(self, spans: Iterable[Span] = ()) -> None:
        self.spans = sorted(spans)
        self.starts: list[int] = []
        self.ends: list[int] = []
        self._first: list[int] = []  # the place in `spans` at which each window begins
        for place, (start, end, _) in enumerate(self.spans):
            if self.ends and start <= self.ends[-1]:
                self.ends[-1] = max(self.ends[-1], end)
            else:
                self.starts.append(start)
                self.ends.append(end)
                self._first.append(place)

    def touches(self, start: int, end: int) -> bool:
        """Returns whether [start, end] overlaps any window."""
        return bisect_left(self.ends, start) < bisect_right(self.starts, end)

    def cause(self, start: int, end: int) -> str:
        """Returns the cause of the earliest span that overlaps [start, end], or "" if none does."""
        if not self.touches(start, end):
            return ""
        place = self._first[bisect_left(self.ends, start)]
        while self.spans[place].end < start:
            place += 1
        return self.spans[place].cause

    def last_end(self, moment: int) -> int:
        """Returns the end of the last window that had begun by that moment, or 0."""
        place = bisect_right(self.starts, moment)
        return self.ends[place - 1] if place else 0

    def within(self, start: int, end: int) -> int:
        """Returns how many ns of [start, end] the windows cover."""
        met = range(bisect_left(self.ends, start), bisect_right(self.starts, end))
        return sum(min(end, self.ends[each]) - max(start, self.starts[each]) for each in met)

    def after(self, start: int, duration: int = 0) -> int:
        """Returns the moment at which `duration` ns have passed since `start`, not counting time inside the
        windows.
        """
        for place in range(bisect_left(self.ends, start), len(self.ends)):
            if self.starts[place] > start + duration:
                break
            duration -= max(0, self.starts[place] - start)
            start = self.ends[place]
        return start + duration

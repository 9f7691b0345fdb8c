"""Tracks the revisions that watchers have advanced past, whether or not they received an event for them."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from operator import itemgetter

from gauntlet.checkers.etcd.watches import Watcher, span


class Passed:
    """The revisions that some watcher has advanced past, with or without an event. `spans` has them as sorted
    (first, last) ranges.
    """

    def __init__(self, watchers: Iterable[Watcher]) -> None:
        self.spans: list[tuple[int, int]] = []
        for first, last in sorted(filter(None, map(span, watchers))):
            if self.spans and first <= self.spans[-1][1] + 1:
                self.spans[-1] = self.spans[-1][0], max(last, self.spans[-1][1])
            else:
                self.spans.append((first, last))

    def covers(self, first: int, last: int) -> bool:
        """Returns whether watchers have gone past every revision from `first` to `last`."""
        place = bisect_right(self.spans, first, key=itemgetter(0))
        return place > 0 and last <= self.spans[place - 1][1]

"""How long expired leases wait for their revocation. etcd revokes 500 of them twice a second at the most, and
a new leader spreads their ends so that 750 come in a second (lease/lessor.go)."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from typing import Final

EACH: Final = 1_000_000_000 // 750  # ns for one lease
BATCH: Final = 500 * EACH


class Backlog:
    """due: when each lease that no client revoked ran out. revoked: when any was seen gone. In ns."""

    def __init__(self, due: Iterable[int] = (), revoked: Iterable[int] = ()) -> None:
        self._due, self._revoked = sorted(due), sorted(revoked)
        self._done: list[int] = []
        for at in self._due:
            self._done.append(max([at, *self._done[-1:]]) + EACH)

    def wait(self, due: int, slack: int) -> int:
        """For a lease that runs out then, behind all that do up to `slack` ns later."""
        place = bisect_right(self._due, due + slack)
        queue = self._done[place - 1] - max(due, self._due[place - 1]) if place else 0
        return queue if queue >= BATCH else 0

    def was_shrinking(self, since: int, until: int) -> bool:
        return bisect_left(self._revoked, since) < bisect_right(self._revoked, until)

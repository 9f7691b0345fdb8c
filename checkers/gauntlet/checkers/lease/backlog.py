"""How long expired leases wait for their revocation. etcd revokes 500 of them twice a second at the most, and
a new leader spreads their ends so that 750 come in a second (lease/lessor.go)."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from typing import Final

EACH: Final = 1_000_000_000 // 750  # ns for one lease
BATCH: Final = 500 * EACH


class Backlog:
    """A model of the queue in which expired leases wait for the leader to revoke them.

    `due` holds the expiry time of each lease that no client revoked, and `revoked` the times at which any
    lease was seen to be gone, in ns.
    """

    def __init__(self, due: Iterable[int] = (), revoked: Iterable[int] = ()) -> None:
        self._due, self._revoked = sorted(due), sorted(revoked)
        self._done: list[int] = []
        for at in self._due:
            self._done.append(max([at, *self._done[-1:]]) + EACH)

    def wait(self, due: int, slack: int) -> int:
        """Returns how many ns a lease that expires at `due` may wait for its revocation, behind all leases
        that expire up to `slack` ns later. A wait of less than one batch counts as 0.
        """
        place = bisect_right(self._due, due + slack)
        queue = self._done[place - 1] - max(due, self._due[place - 1]) if place else 0
        return queue if queue >= BATCH else 0

    def was_shrinking(self, since: int, until: int) -> bool:
        return bisect_left(self._revoked, since) < bisect_right(self._revoked, until)

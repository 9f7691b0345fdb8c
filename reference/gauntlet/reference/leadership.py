"""Tracks the leader as one member sees it: leader changes, pending transfers, and loss of the leader.

Rules (etcd 3.7): a transfer succeeds when the requested member becomes leader, and fails after the request
timeout. Streams that require a leader end once there has been none for three election timeouts.
"""

from __future__ import annotations

from collections.abc import Callable

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.reference.reads import Done

TRANSFER_TIMEOUT = RpcError(
    errors.Code.UNKNOWN, "etcdserver: request timed out, leader transfer took too long", definite=False
)
# Without a leader for so many election time-outs, those who want one are told.
LEADERLESS_ELECTION_TIMEOUTS = 3


class Leadership:
    """One member's view of the current leader, with its pending leadership transfers.

    Times are seconds on the caller's clock.
    """

    def __init__(self, now: float) -> None:
        self.leader = 0
        self.elected_at = now
        self.changes = 0
        self.on_loss: dict[Callable[[], None], None] = {}
        """The callbacks that are called, once and in order, when there has been no leader for too long."""
        self._leaderless_since: float | None = now
        self._transfers: list[tuple[int, float, Done]] = []

    def follow(self, leader: int, now: float) -> bool:
        """Records the leader that Raft reports (0 for none), and returns whether it is a new leader."""
        changed = leader not in (0, self.leader)
        if self.leader and not leader:
            self._leaderless_since = now
        self.leader = leader
        if changed:
            self.elected_at = now
            self.changes += 1
        self._settle(now)
        return changed

    def transfer(self, to: int, now: float, timeout: float, done: Done) -> None:
        """Waits for a leadership transfer: calls `done` with None once `to` leads, or with a timeout
        error.
        """
        self._transfers.append((to, now + timeout, done))
        self._settle(now)

    def tick(self, now: float, election_timeout: float) -> None:
        self._settle(now)
        since = self._leaderless_since
        patience = LEADERLESS_ELECTION_TIMEOUTS * election_timeout
        if not self.leader and since is not None and now - since >= patience:
            self._leaderless_since = None
            listeners, self.on_loss = self.on_loss, {}
            for listener in listeners:
                listener()

    def _settle(self, now: float) -> None:
        transfers, self._transfers = self._transfers, []
        for to, deadline, done in transfers:
            if self.leader == to:
                done(None)
            elif now >= deadline:
                done(TRANSFER_TIMEOUT)
            else:
                self._transfers.append((to, deadline, done))

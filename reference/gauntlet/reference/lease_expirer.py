"""What a leader owes the leases: those that ran out are revoked, remaining times are logged now and then.

Rules (etcd's lessor loop, 3.7):

- Revoking is a proposal like any other, at most MAX_PENDING_REVOKES of them at a time, one after the other,
  and REVOKE_RATE a second. A leader that has stalled revokes nothing: somebody else may lead by now.
- With the feature gate LeaseCheckpoint the remaining time of leases longer than the checkpoint interval is
  logged every interval, so that the next leader goes on from there instead of giving the whole TTL again.
- With it, renewing a lease that has a logged remainder logs first that there is none any more.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import Any, Protocol

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.apply import Applied, StateMachine
from gauntlet.reference.auth.store import ROOT
from gauntlet.reference.auth.tokens import NOBODY, AuthInfo
from gauntlet.reference.lease import REVOKE_RATE
from gauntlet.reference.proposals import OnApplied

# Revocations of expired leases under way at once.
MAX_PENDING_REVOKES = 16
REVOKED_A_TICK = REVOKE_RATE // 10


class Propose(Protocol):
    def __call__(self, name: str, body: Any, on_applied: OnApplied, caller: AuthInfo = NOBODY, /) -> None: ...


class LeaseExpirer:
    """`expired` counts the leases that were revoked because their time had run out."""

    def __init__(self, machine: StateMachine, propose: Propose) -> None:
        self.expired = 0
        self._machine = machine
        self._propose = propose
        self._due: deque[int] = deque()
        self._due_at = 0.0
        self._revoking: set[int] = set()

    def tick(self, now: float) -> None:
        """To be called on the leader, every heartbeat interval in which it has not stalled."""
        self._due_at = now
        room = REVOKED_A_TICK - len(self._due)
        self._due.extend(self._machine.lessor.expired(now, room) if room > 0 else ())
        self._revoke()
        due = self._machine.lessor.due_checkpoints(now)
        if due:
            self._log(due, lambda _: None)

    def clear(self, lease_id: int, then: OnApplied) -> None:
        """Logs that nothing of a lease's TTL has been used up; `then` hears when that is applied."""
        self._log([(lease_id, 0)], then)

    def step_down(self) -> None:
        self._machine.lessor.demote()
        self._due.clear()
        self._revoking.clear()

    def _log(self, remaining: list[tuple[int, int]], then: OnApplied) -> None:
        checkpoints = [pb.LeaseCheckpoint(ID=lease_id, remaining_TTL=left) for lease_id, left in remaining]
        self._propose("lease_checkpoint", pb.LeaseCheckpointRequest(checkpoints=checkpoints), then)

    def _revoke(self) -> None:
        while self._due and len(self._revoking) < MAX_PENDING_REVOKES:
            lease_id = self._due.popleft()
            lease = self._machine.lessor.lookup(lease_id)
            if lease_id in self._revoking or lease is None or lease.expiry > self._due_at:
                continue  # it has gone meanwhile, and its id may be another's
            self._revoking.add(lease_id)
            auth = self._machine.auth
            caller = AuthInfo(ROOT, auth.revision) if auth.enabled else NOBODY
            request = pb.LeaseRevokeRequest(ID=lease_id)
            self._propose("lease_revoke", request, partial(self._revoked, lease_id), caller)

    def _revoked(self, lease_id: int, result: Applied) -> None:
        self.expired += result.error is None
        self._revoking.discard(lease_id)
        if result.error is None:  # else it may lead no more: the next tick knows
            self._revoke()

"""The leader's lease upkeep: revokes expired leases, and periodically checkpoints remaining TTLs.

Rules (etcd's lessor loop, 3.7):
- A revocation is an ordinary proposal. They are proposed in order, with at most MAX_PENDING_REVOKES pending,
  and REVOKE_RATE a second. A leader that has stalled revokes nothing, because another member may lead by now.
- Our addition: no revocation is proposed for a lease that already has one in the log, because the second
  could revoke a later lease with the same id. Only a revocation whose caller has permission counts, or
  anybody could keep a lease alive.
- With the feature gate LeaseCheckpoint, the remaining time of leases longer than the checkpoint interval is
  logged every interval, so that the next leader continues from there instead of giving the whole TTL again.
- With that gate, renewing a lease that has a logged remainder first logs that the remainder is cleared.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from typing import Any, Protocol

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.apply import Applied, StateMachine
from gauntlet.reference.auth.store import ROOT
from gauntlet.reference.auth.tokens import NOBODY, AuthInfo
from gauntlet.reference.lease import REVOKE_RATE
from gauntlet.reference.proposals import OnApplied
from gauntlet.reference.raft.raft import Raft
from gauntlet.reference.raft.types import EntryType, Role
from gauntlet.reference.request import decode_if

# Revocations of expired leases under way at once.
MAX_PENDING_REVOKES = 16
REVOKED_A_TICK = REVOKE_RATE // 10


class Propose(Protocol):
    def __call__(self, name: str, body: Any, on_applied: OnApplied, caller: AuthInfo = NOBODY, /) -> None: ...


class LeaseExpirer:
    """Proposes, on the leader, the revocation of expired leases and checkpoints of remaining TTLs.

    `expired` counts the leases that were revoked because they had expired.
    """

    def __init__(self, machine: StateMachine, raft: Raft, propose: Propose, wake: Callable[[], None]) -> None:
        self.expired = 0
        self._machine = machine
        self._raft = raft
        self._propose = propose
        self._wake = wake
        self._due: deque[int] = deque()
        self._due_at = 0.0
        self._revoking: set[int] = set()

    def tick(self, now: float) -> None:
        """Queues expired leases for revocation, and proposes the lease checkpoints that are due.

        Call it on the leader, in every heartbeat interval in which it has not stalled.
        """
        self._due_at = now
        room = REVOKED_A_TICK - len(self._due)
        self._due.extend(self._machine.lessor.expired(now, room) if room > 0 else ())
        due = self._machine.lessor.due_checkpoints(now)
        if due:
            self._log(due, lambda _: None)

    def clear(self, lease_id: int, then: OnApplied) -> None:
        """Proposes a checkpoint that resets a lease to its full TTL, and calls `then` when it is applied."""
        self._log([(lease_id, 0)], then)

    def step_down(self) -> None:
        self._machine.lessor.demote()
        self._due.clear()
        self._revoking.clear()

    def _log(self, remaining: list[tuple[int, int]], then: OnApplied) -> None:
        checkpoints = [pb.LeaseCheckpoint(ID=lease_id, remaining_TTL=left) for lease_id, left in remaining]
        self._propose("lease_checkpoint", pb.LeaseCheckpointRequest(checkpoints=checkpoints), then)

    def revoke_due(self) -> None:
        """Proposes revocations for the queued expired leases, up to MAX_PENDING_REVOKES at a time.

        Call it right before proposals go to Raft, so that nothing comes between.
        """
        if not self._due or len(self._revoking) >= MAX_PENDING_REVOKES:
            return
        if self._raft.role is not Role.LEADER or self._raft.leading.transferee:  # raft would take none now
            return
        logged = set(self._revoked_in_the_log())
        while self._due and len(self._revoking) < MAX_PENDING_REVOKES:
            lease_id = self._due.popleft()
            lease = self._machine.lessor.lookup(lease_id)
            if lease_id in self._revoking or lease is None or lease.expiry > self._due_at:
                continue  # it has gone meanwhile, and its id may be another's
            if lease_id in logged:
                continue  # if that fails after all, the lessor names it again
            self._revoking.add(lease_id)
            auth = self._machine.auth
            caller = AuthInfo(ROOT, auth.revision) if auth.enabled else NOBODY
            request = pb.LeaseRevokeRequest(ID=lease_id)
            self._propose("lease_revoke", request, partial(self._revoked, lease_id), caller)

    def _revoked_in_the_log(self) -> Iterator[int]:
        """Yields the ids of leases that unapplied log entries will revoke, given the current permissions."""
        log, machine = self._raft.log, self._machine
        for entry in log.entries(machine.applied_index + 1, log.last_index + 1):
            if entry.type is EntryType.NORMAL and (request := decode_if("lease_revoke", entry.data)):
                with suppress(RpcError):
                    machine.permissions.check(request.name, request.caller, request.body)
                    yield request.body.ID

    def _revoked(self, lease_id: int, result: Applied) -> None:
        self.expired += result.error is None
        self._revoking.discard(lease_id)
        self._wake()

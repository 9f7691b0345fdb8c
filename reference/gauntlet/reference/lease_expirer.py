"""What a leader owes the leases: those that ran out are revoked, remaining times are logged now and then.

Rules (etcd's lessor loop, 3.7):

- Revoking is a proposal like any other, at most MAX_PENDING_REVOKES of them at a time, one after the other,
  and REVOKE_RATE a second. A leader that has stalled revokes nothing: somebody else may lead by now.
- Ours: a lease is left to a revocation that is in the log already; another could end the next lease with that
  id. Only one counts whose caller has the right, or anybody could keep a lease alive.
- With the feature gate LeaseCheckpoint the remaining time of leases longer than the checkpoint interval is
  logged every interval, so that the next leader goes on from there instead of giving the whole TTL again.
- With it, renewing a lease that has a logged remainder logs first that there is none any more.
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
    """`expired` counts the leases that were revoked because their time had run out."""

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
        """To be called on the leader, every heartbeat interval in which it has not stalled."""
        self._due_at = now
        room = REVOKED_A_TICK - len(self._due)
        self._due.extend(self._machine.lessor.expired(now, room) if room > 0 else ())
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

    def revoke_due(self) -> None:
        """To be called right before proposals go to raft, so that nothing comes between."""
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
        """The leases that entries will end which are not applied yet, going by the present rights."""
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

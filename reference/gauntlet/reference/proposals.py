"""Tracks a member's Raft proposals from the client's request to the response.

Rules (etcd 3.7.4):
- A proposal is queued here until there is a leader and no leadership transfer is in progress; all queued
  proposals go to raft as one message.
- Our addition: of the proposals that touch very many keys, only one is in the log at a time, after all other
  queued ones. Later entries wait until such an entry is applied, and should not have to wait for ten.
- A proposal is answered when its entry is applied. An entry is identified by its bytes, which hold a unique
  id.
- After the request timeout, the response is an error that gives the reason. A proposal that has not been
  handed to raft by then never is; one that has may still be applied, so the error is indefinite.
- Nor is a proposal handed to raft if its call has ended: cancelled, past its deadline, or disconnected.
- A configuration change has no server-side timeout: it waits until it is applied, or until its caller gives
  up. Raft takes one at a time, and silently drops the others.
- A leader's own proposals are dropped when it no longer leads: the next leader must not get them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from itertools import chain

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.wire.types import Context
from gauntlet.reference.apply import Applied
from gauntlet.reference.raft.errors import ProposalDropped
from gauntlet.reference.raft.rawnode import RawNode
from gauntlet.reference.raft.types import ConfChange, Role
from gauntlet.reference.request import Request

OnApplied = Callable[[Applied], None]

_CHANGE = Request("", None)


class Proposal:
    """A proposed request that waits to be applied, with the callback for its result.

    `request` is the entry's decoded content, kept to avoid parsing it again. `call` is the context of the
    waiting client's call, if there is one.
    """

    __slots__ = ("call", "on_applied", "request", "started")

    def __init__(
        self, request: Request, on_applied: OnApplied, started: float, call: Context | None = None
    ) -> None:
        self.call = call
        self.request = request
        self.on_applied = on_applied
        self.started = started


class Proposals:
    """A member's pending proposals: queues them, hands them to Raft in batches, and times them out.

    A request is keyed by its bytes, a configuration change by its id. Times are seconds on the caller's
    clock.
    """

    def __init__(self, raft: RawNode, timeout: float) -> None:
        self.failed = 0
        """The number of proposals that have timed out since the member started."""
        self._raft = raft
        self._timeout = timeout
        self.unanswered: dict[bytes | int, Proposal] = {}
        """The pending proposals in order of arrival, by entry data or by configuration change id.

        The code that applies an entry removes its proposal from here, and responds to it.
        """
        self._queue: list[bytes] = []
        self._as_leader: list[bytes] = []
        self._changes: list[ConfChange] = []
        self._long: deque[bytes] = deque()
        self._last_long = (b"", 0)  # that was let go, and the term then: another leader may not have it

    def __len__(self) -> int:
        return len(self.unanswered)

    def add(self, data: bytes, proposal: Proposal, as_leader: bool = False) -> None:
        self.unanswered[data] = proposal
        (self._as_leader if as_leader else self._queue).append(data)

    def add_long(self, data: bytes, proposal: Proposal) -> None:
        self.unanswered[data] = proposal
        self._long.append(data)

    def add_change(self, change: ConfChange, on_applied: OnApplied, now: float) -> None:
        self.unanswered[change.id] = Proposal(_CHANGE, on_applied, now)
        self._changes.append(change)

    def cancel(self, change_id: int) -> None:
        """Stops waiting for a configuration change; its callback will not be called."""
        self.unanswered.pop(change_id, None)

    def hand_over(self) -> None:
        """Passes the queued proposals to Raft, if it can accept them now."""
        if not (self._queue or self._long or self._as_leader or self._changes):
            return
        raft = self._raft
        if self._as_leader and raft.role is not Role.LEADER:
            self._step_down()
        if not raft.leader:
            return
        self._withdraw()
        if self._long and not (self._last_long[0] in self.unanswered and self._last_long[1] == raft.term):
            self._last_long = (self._long[0], raft.term)
            self._queue.append(self._long.popleft())
        try:
            if self._queue or self._as_leader:
                raft.propose_entries(self._as_leader + self._queue)
                self._queue, self._as_leader = [], []
            while self._changes:
                if self._changes[0].id in self.unanswered:
                    raft.propose_conf_change(self._changes[0])
                del self._changes[0]
        except ProposalDropped:
            return

    def expire(self, now: float, reason: Callable[[float], RpcError]) -> None:
        """Fails the proposals that have timed out. `reason` returns the error, given a proposal's start
        time.
        """
        self._withdraw()
        late: list[bytes] = []
        for key, proposal in self.unanswered.items():
            if proposal.started > now - self._timeout:
                break
            if isinstance(key, bytes):
                late.append(key)
        self.failed += len(late)
        for proposal in self._take(late):
            proposal.on_applied(Applied(error=reason(proposal.started)))

    def fail(self, error: RpcError) -> None:
        """Fails all pending proposals with `error`, as when the member stops."""
        unanswered, self.unanswered = self.unanswered, {}
        self._queue, self._as_leader, self._changes = [], [], []
        self._long.clear()
        for proposal in unanswered.values():
            proposal.on_applied(Applied(error=error))

    def _withdraw(self) -> None:
        """Fails with CANCELED the queued proposals, not yet handed to Raft, whose client calls have ended."""
        unwanted = []
        for data in chain(self._queue, self._long):
            proposal = self.unanswered.get(data)
            if proposal is not None and proposal.call is not None and proposal.call.cancelled:
                unwanted.append(data)
        for proposal in self._take(unwanted) if unwanted else ():
            proposal.on_applied(Applied(error=errors.CANCELED))

    def _take(self, keys: list[bytes]) -> list[Proposal]:
        """Removes the proposals with these keys from the pending set and all queues, and returns them."""
        taken = [self.unanswered.pop(key) for key in keys]
        if taken:
            self._queue = [data for data in self._queue if data in self.unanswered]
            self._as_leader = [data for data in self._as_leader if data in self.unanswered]
            self._long = deque(data for data in self._long if data in self.unanswered)
        return taken

    def _step_down(self) -> None:
        dropped, self._as_leader = self._as_leader, []
        for data in dropped:
            if (proposal := self.unanswered.pop(data, None)) is not None:
                proposal.on_applied(Applied(error=errors.NOT_LEADER))

"""Commits v2's changes through the Raft log as ordinary v3 txns, which any etcd can apply.

Rules:
- A member computes the effect of the waiting requests on its own copy of the store, and proposes the result
  on condition that the index key has not changed. If it has, the member computes the effect again.
- An error such as "compare failed" is returned only once that condition has held, so it is linearizable too.
- A txn whose outcome is unknown is never repeated: its requests get the error.
- The leader learns of every commit first, and would win every race. So a txn that loses leaves a key below
  `waiting/`, and members give way to those that have waited longer. A member that does not use its turn
  within half an election timeout loses it.
- A txn is proposed as one v3 user, and is authorized as that user when it is applied.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any

from gauntlet.api import errors
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.turns import Turns
from gauntlet.reference.apply import Applied
from gauntlet.reference.auth.tokens import NOBODY, AuthInfo
from gauntlet.reference.mvcc.decoded import decode
from gauntlet.reference.node import Node
from gauntlet.reference.server.pacing import in_turns, next_change
from gauntlet.reference.server.upkeep import answer_of
from gauntlet.reference.services.base import Quota
from gauntlet.reference.steps import Steps
from gauntlet.reference.v2.layout import INDEX, WAITING, Draft

BATCH = 32
"""The maximum number of v2 write requests that are committed in one txn."""
_ENVELOPE_BYTES = 512  # of an entry, beside its changes
_MAX_TICKETS = 16
_TICKET_BYTES = len(WAITING) + 16


@dataclass(slots=True)
class _Request:
    edit: Callable[[Draft], Any]
    user: str
    answer: asyncio.Future[Any]
    outcome: Any = None  # of the latest attempt: a result or an exception


class Writer:
    def __init__(self, node: Node, quota: Quota, turns: Turns) -> None:
        self._node = node
        self._quota = quota
        self._turns = turns
        self._ticket = WAITING + b"%x" % node.config.member_id
        self._queue: deque[_Request] = deque()
        self._queued = asyncio.Event()

    async def commit[T](self, user: str, edit: Callable[[Draft], T]) -> T:
        """Calls `edit` on a draft of the store, commits its changes, and then returns or raises what `edit`
        did.

        After a conflict, `edit` is called again. `user` is the caller's v3 user name, empty while v3's
        authentication is off. Raises RpcError if the proposal fails or times out.
        """
        answer: asyncio.Future[T] = asyncio.get_running_loop().create_future()
        self._queue.append(_Request(edit, user, answer))
        self._queued.set()
        try:
            async with asyncio.timeout(self._node.config.request_timeout):
                return await answer
        except TimeoutError:
            raise errors.TIMEOUT.fresh() from None

    async def write_next(self) -> None:
        """Waits for queued v2 writes, and makes one attempt to commit a batch of them as a single txn."""
        while not self._queue:
            self._queued.clear()
            await self._queued.wait()
        overdue = await self._wait_for_turn()
        batch, txn = await in_turns(self._turns, self._prepare(overdue))
        if not batch:
            return
        applied: Applied = await answer_of(partial(self._propose, txn, batch[0].user))
        if applied.error == errors.AUTH_OLD_REVISION or not (applied.error or applied.response.succeeded):
            self._queue.extendleft(reversed(batch))
            return
        for request in batch:
            outcome = applied.error.fresh() if applied.error else request.outcome
            if request.answer.done():
                continue
            if isinstance(outcome, Exception):
                request.answer.set_exception(outcome)
            else:
                request.answer.set_result(outcome)

    def _tickets(self) -> dict[bytes, int]:
        """Returns the `waiting/` keys of the members that wait to write, each with the revision that created
        it.
        """
        store = self._node.machine.store
        keys = store.index.live_keys(WAITING, prefix_end(WAITING), _MAX_TICKETS)
        keys = [key for key in keys if len(key) <= _TICKET_BYTES]  # a longer one might not fit into a txn
        return {pair.key: pair.create_revision for key in keys for pair in store.range(key, b"").kvs}

    async def _wait_for_turn(self) -> list[bytes]:
        """Lets members that have waited longer commit their v2 writes first, for up to half an election
        timeout.

        Each waiting member has a marker key below `waiting/`. Returns the keys of those that are still ahead.
        """
        machine = self._node.machine
        own = self._tickets().get(self._ticket, machine.store.current_revision + 1)
        with suppress(TimeoutError):
            async with asyncio.timeout(self._node.config.election_timeout / 2):
                while ahead := [key for key, since in self._tickets().items() if since < own]:
                    await next_change(machine.watches, WAITING, prefix_end(WAITING))
        return ahead

    def _prepare(self, overdue: list[bytes]) -> Steps[tuple[list[_Request], pb.TxnRequest]]:
        draft, queue = Draft(self._node.machine.store), self._queue
        batch: list[_Request] = []
        while queue and len(batch) < BATCH and not draft.cleared:
            request = queue[0]
            if not request.answer.done():
                if batch and request.user != batch[0].user:
                    break
                if not self._fits(draft, request) and batch:
                    break
                batch.append(request)
            queue.popleft()
            yield
        for ticket in (self._ticket, *overdue):
            draft.delete(ticket)
        revision = draft.stored(INDEX).mod_revision
        return batch, pb.TxnRequest(
            compare=[pb.Compare(key=INDEX, target=pb.Compare.MOD, mod_revision=revision)],
            success=draft.operations(),
            failure=[pb.RequestOp(request_put=pb.PutRequest(key=self._ticket, value=b"true"))],
        )

    def _fits(self, draft: Draft, request: _Request) -> bool:
        """Applies a request's edit to `draft` and records its outcome. Returns False if the txn would be too
        large.

        The request's changes are undone if it fails or is too large.
        """
        before, fits = dict(draft.changes), True
        try:
            request.outcome = request.edit(draft)
            draft.put(INDEX, draft.index)
            if draft.size + _ENVELOPE_BYTES > self._node.config.max_request_bytes:
                request.outcome, fits = errors.REQUEST_TOO_LARGE.fresh(), False
        except Exception as error:  # raised again by `commit`, for this request and not for its batch
            # Its traceback would hold the draft, and so a revision, until garbage is collected.
            error.__context__ = None
            request.outcome = error.with_traceback(None)
        if isinstance(request.outcome, Exception):
            draft.changes, draft.cleared = before, b""
        return fits

    def _propose(self, message: pb.TxnRequest, user: str, tell: Callable[[Applied], None]) -> None:
        txn = decode(message)
        if self._quota.admits(txn.cost, lambda _: tell(Applied(error=errors.NO_SPACE))):
            caller = AuthInfo(user, self._node.machine.auth.revision) if user else NOBODY
            self._node.propose("txn", txn, tell, caller)

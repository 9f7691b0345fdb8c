"""Linearizable reads: one ReadIndex request serves every read that was waiting when it was made.

Rules (ReadIndex, section 6.4 of the raft thesis; etcd's read loop for the batching and the timing):

- One request is under way at a time. Reads that arrive meanwhile wait for the next one: the answer to an
  earlier request may be older than a write that finished before they were called.
- The answer is an index. The batch is released once the state machine has applied up to it.
- A request without an answer is made again, under a new id, every RETRY_SECONDS, and as soon as a new
  leader has committed in its term; the answer to any of its ids counts. After the request time-out the batch
  fails, also where it only waits for the state machine: else reads would pile up at a member far behind.
- A new leader fails the batch under way: whether the old leader's answer still holds cannot be known.
"""

from __future__ import annotations

from collections.abc import Callable

from gauntlet.api import errors
from gauntlet.api.errors import RpcError

Done = Callable[[RpcError | None], None]

RETRY_SECONDS = 0.5


class ReadIndexes:
    """Batches linearizable reads, with one ReadIndex request pending at a time. Times are in seconds.

    The caller supplies the current time.
    """

    def __init__(self, ask: Callable[[bytes], None], next_id: Callable[[], int], timeout: float) -> None:
        self._ask = ask
        self._next_id = next_id
        self._timeout = timeout
        self.slow = 0  # requests that timed out, and answers that came too late to count
        self.failed = 0  # batches that a new leader ended
        self._waiting: list[Done] = []
        self._asked: list[Done] = []
        self._ids: set[bytes] = set()
        self._asked_at = 0.0
        self._retry_at = 0.0
        self._index: int | None = None

    def add(self, done: Done) -> None:
        self._waiting.append(done)

    @property
    def idle(self) -> bool:
        return not self._asked and not self._waiting

    def start(self, now: float) -> None:
        """Sends a ReadIndex request for the waiting reads, unless a request is already pending."""
        if self._asked or not self._waiting:
            return
        self._asked, self._waiting = self._waiting, []
        self._ids.clear()
        self._index = None
        self._asked_at = now
        self._send(now)

    def answered(self, context: bytes, index: int) -> None:
        """Records the leader's response to a ReadIndex request.

        Ignores it if the request is no longer pending.
        """
        if context not in self._ids:
            self.slow += 1
        elif self._index is None:
            self._index = index

    def applied(self, index: int) -> None:
        """Releases the pending batch of reads if the applied `index` has reached the batch's read index."""
        if self._index is not None and index >= self._index:
            self._finish(None)

    def committed_in_term(self, now: float) -> None:
        """Resends an unanswered ReadIndex request once the leader has committed an entry in its term.

        Before that commit, the leader may not have responded.
        """
        if self._asked and self._index is None:
            self._send(now)

    def leader_changed(self) -> None:
        if self._asked and self._index is None:
            self.failed += 1
            self._finish(errors.LEADER_CHANGED)

    def tick(self, now: float) -> None:
        if not self._asked:
            return
        if now - self._asked_at >= self._timeout:
            self.slow += 1
            self._finish(errors.TIMEOUT)
        elif self._index is None and now >= self._retry_at:
            self._send(now)

    def fail(self, error: RpcError) -> None:
        """Fails all pending and waiting reads with `error`, as is required when the member stops."""
        self._finish(error)
        waiting, self._waiting = self._waiting, []
        for done in waiting:
            done(error)

    def _send(self, now: float) -> None:
        context = self._next_id().to_bytes(8, "big")
        self._ids.add(context)
        self._retry_at = now + RETRY_SECONDS
        self._ask(context)

    def _finish(self, error: RpcError | None) -> None:
        asked, self._asked = self._asked, []
        self._ids.clear()
        self._index = None
        for done in asked:
            done(error)

"""A common view of successful and failed calls, with helpers that decide which errors a call may or must get
from the cluster's replicated state.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Failure, Fields, Run
from gauntlet.checkers.timeline.applied import applied
from gauntlet.checkers.timeline.presence import NEVER, Truth, Window, moment
from porcupine.history import Operation

Refusals = Iterable[tuple[str, Truth]]
"""The errors that a call can get, in the order in which etcd tests for them, each paired with whether its
cause held.
"""


class Attempt(NamedTuple):
    """One call, successful or failed, in the form that the rules for errors need.

    `rpc` and `request` are empty for an operation on keys or leases, which `call` describes. `window` is the
    time span of the call, within which the Raft log orders it.
    """

    rpc: str
    request: Fields
    call: Any
    tags: Fields
    window: Window

    @classmethod
    def of(cls, operation: Operation) -> Attempt:
        call = operation.call
        rpc, request = (call.rpc, call.request) if isinstance(call, c.Other) else ("", {})
        own = moment(operation) if operation.is_ok else None
        window = Window(operation.call_time_ns, operation.return_time_ns or NEVER, own)
        return cls(rpc, request, call, operation.tags, window)

    @classmethod
    def of_failure(cls, failure: Failure) -> Attempt:
        window = Window(failure.called, failure.back)
        return cls(failure.rpc, failure.request, failure.call, failure.tags, window)

    @property
    def member(self) -> str:
        return str(self.tags.get("member", ""))

    def local_window(self, run: Run) -> Window:
        """Returns the call's time window, extended back to the oldest state that its member may still have
        had. It applies to decisions that a member makes locally, without the Raft log.
        """
        start, end, own = self.window
        return Window(applied(run).since(self.member, start, end), end, own)


def may_get(error: str, refusals: Refusals) -> bool:
    """Returns whether a call may fail with `error`: its cause may have held, and no error that etcd tests for
    earlier (in the order of `refusals`) certainly applied.
    """
    for candidate, cause in refusals:
        if candidate == error and cause.is_possible:
            return True
        if cause.is_certain:
            break
    return False


def due_error(refusals: Refusals) -> str:
    """Returns the first error in `refusals` whose cause certainly held, or "" if the call may succeed."""
    return next((error for error, cause in refusals if cause.is_certain), "")

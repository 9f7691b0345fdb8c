"""A call, whether it succeeded or failed, and the errors that the replicated state gives it."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any, NamedTuple

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Failure, Fields, Run
from gauntlet.checkers.timeline.applied import applied
from gauntlet.checkers.timeline.presence import NEVER, Truth, Window, moment
from porcupine.history import Operation

Refusals = Iterable[tuple[str, Truth]]
"""The errors that etcd tests for, in its order, each with whether its cause held."""


class Attempt(NamedTuple):
    """`rpc` and `request` are empty for an operation on keys or leases, which `call` describes. `window` is
    the time of the call, in which the log orders it."""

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
        """Returns the window for what the member decides alone, in which it may be behind."""
        start, end, own = self.window
        return Window(applied(run).since(self.member, start, end), end, own)


def may_get(error: str, refusals: Refusals) -> bool:
    """Returns whether the cause of the error may have held, and none that comes first certainly did."""
    for candidate, cause in refusals:
        if candidate == error and cause.is_possible:
            return True
        if cause.is_certain:
            break
    return False


def due_error(refusals: Refusals) -> str:
    """Returns an error whose cause certainly held, or an empty text if the call may succeed."""
    return next((error for error, cause in refusals if cause.is_certain), "")

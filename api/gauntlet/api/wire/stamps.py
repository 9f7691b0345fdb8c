"""Lets a channel report to the caller of a unary call when the request was sent and the response arrived.

A channel that hands a call to another task adds turns of the event loop at both ends, and on a busy loop each
takes milliseconds. A caller that records times can leave those out. Reporting is optional for a channel.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final


class Stamps:
    """The send and receive times of one call, by the caller's clock. Each is None until the channel sets it.

    No byte of the request has left before `sent`, and the whole response has arrived by `received`.
    """

    __slots__ = ("_now", "received", "sent")

    def __init__(self, now: Callable[[], int]) -> None:
        self._now = now
        self.sent: int | None = None
        self.received: int | None = None

    def note_sending(self) -> None:
        """Records the current time as the request's send time. Of several attempts, the first one counts."""
        if self.sent is None:
            self.sent = self._now()

    def note_response(self) -> None:
        self.received = self._now()


STAMPS: Final[ContextVar[Stamps | None]] = ContextVar("stamps", default=None)
"""The `Stamps` that get the send and receive times of the current task's call, or None."""

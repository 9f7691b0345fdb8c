"""Lets a channel tell the caller of a unary call when that leaves, and when its response is in.

A channel that hands a call to another task adds turns of the event loop at both ends, and on a busy loop each
takes milliseconds. A caller that records times can leave those out. A channel need not tell anything.
"""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar
from typing import Final


class Stamps:
    """The times of one call, by the caller's clock. A time is None until the channel has told it.

    No byte of the request has left before `sent`, and the whole response has arrived by `received`.
    """

    __slots__ = ("_now", "received", "sent")

    def __init__(self, now: Callable[[], int]) -> None:
        self._now = now
        self.sent: int | None = None
        self.received: int | None = None

    def note_sending(self) -> None:
        """If a connection makes several attempts, the first one counts."""
        if self.sent is None:
            self.sent = self._now()

    def note_response(self) -> None:
        self.received = self._now()


STAMPS: Final[ContextVar[Stamps | None]] = ContextVar("stamps", default=None)
"""Belongs to the call that the current task is making."""

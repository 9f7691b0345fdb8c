"""The clock for the time budget of `conformance --for`. It pauses for builds and replays on the base
commit.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager


class Clock:
    """A stopwatch that can be paused. It starts when it is created."""

    def __init__(self) -> None:
        self._began = time.monotonic()
        self._stops = 0  # that are in force
        self._stopped_at = self._stood = 0.0
        self._deadline: tuple[asyncio.Timeout, float] | None = None

    @property
    def is_running(self) -> bool:
        return not self._stops

    @property
    def seconds(self) -> float:
        """The elapsed time in seconds, without pauses."""
        return (time.monotonic() if self.is_running else self._stopped_at) - self._began - self._stood

    @property
    def stopped_seconds(self) -> float:
        """The total length in seconds of the pauses that have ended."""
        return self._stood

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Pauses the clock for the duration of the `with` block. Such blocks may overlap."""
        if self.is_running:
            self._stopped_at = time.monotonic()
        self._stops += 1
        self._move_deadline()
        try:
            yield
        finally:
            self._stops -= 1
            if self.is_running:
                self._stood += time.monotonic() - self._stopped_at
            self._move_deadline()

    @asynccontextmanager
    async def until(self, seconds: float) -> AsyncIterator[None]:
        """Ends the `with` block with TimeoutError when this clock reaches `seconds`. Allows one block at a
        time.
        """
        async with asyncio.timeout(seconds - self.seconds) as timeout:
            self._deadline = timeout, seconds
            try:
                yield
            finally:
                self._deadline = None

    def _move_deadline(self) -> None:
        if self._deadline and not self._deadline[0].expired():
            timeout, seconds = self._deadline
            when = asyncio.get_running_loop().time() + seconds - self.seconds
            timeout.reschedule(when if self.is_running else None)

"""The time of `conformance --for`, which stands still during builds and for replays on the base."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager


class Clock:
    """It starts when it is made."""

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
        """For which it has run."""
        return (time.monotonic() if self.is_running else self._stopped_at) - self._began - self._stood

    @property
    def stopped_seconds(self) -> float:
        """For which it has stood still, up to its last start."""
        return self._stood

    @contextmanager
    def stopped(self) -> Iterator[None]:
        """Such blocks may overlap."""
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
        """Ends the block with TimeoutError when the clock says so. One such block at a time."""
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

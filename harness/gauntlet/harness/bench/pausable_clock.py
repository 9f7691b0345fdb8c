"""The clock of one benchmark target's measurement, which is paused while other targets are measured."""

from __future__ import annotations

import asyncio
import mmap
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Any, Final

# The places of the numbers that the processes share.
_SKIPPED, _PAUSED_AT, _LOAD_IS_OVER = 0, 1, 2
_BYTES: Final = 24


class Clock:
    """The monotonic clock, in seconds, without the time for which it was paused.

    The harness and its load generators share a clock by opening the same file. Only the harness changes it.
    """

    def __init__(self, path: Path | None = None) -> None:
        if path is None:
            memory = mmap.mmap(-1, _BYTES)
        else:
            with path.open("a+b") as file:
                file.truncate(_BYTES)
                memory = mmap.mmap(file.fileno(), _BYTES)
        self._shared = memoryview(memory).cast("d")

    def time(self) -> float:
        while True:
            if paused_at := self._shared[_PAUSED_AT]:
                return paused_at
            skipped = self._shared[_SKIPPED]
            now = time.monotonic()
            if skipped == self._shared[_SKIPPED]:  # Otherwise this process was suspended in between.
                return now - skipped

    def pause(self) -> None:
        self._shared[_PAUSED_AT] = self.time()

    def resume(self) -> None:
        if paused_at := self._shared[_PAUSED_AT]:
            self._shared[_SKIPPED] = time.monotonic() - paused_at
            self._shared[_PAUSED_AT] = 0.0

    @property
    def load_is_over(self) -> bool:
        """Whether the harness has told the benchmark's load generators to stop before their planned time is
        up.
        """
        return bool(self._shared[_LOAD_IS_OVER])

    @load_is_over.setter
    def load_is_over(self, is_over: bool) -> None:
        self._shared[_LOAD_IS_OVER] = float(is_over)

    async def wait(self, futures: Iterable[asyncio.Future[Any]], seconds: float) -> bool:
        """Waits for the futures for at most `seconds` on this clock. Returns whether all are done."""
        deadline = self.time() + seconds
        pending = set(futures)
        while pending and (left := deadline - self.time()) > 0:
            _, pending = await asyncio.wait(pending, timeout=left)
        return all(future.done() for future in pending)

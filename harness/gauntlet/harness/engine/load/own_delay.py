"""Measures how much of a recorded latency is the harness's own delay.

A response that has arrived waits until the event loop looks for input, and then for a turn of its task. A
timer that is due waits for just the same, so its lateness is that delay. Timers have a resolution of 1 ms.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Final

EVERY: Final = 0.02  # seconds between two samples


class OwnDelay:
    def __init__(self) -> None:
        self._by_delay: Counter[float] = Counter()  # calls, by the delay in ms that was measured beside them

    async def measure(self, calls: Callable[[], int]) -> None:
        """Runs until it is cancelled. `calls` returns how many have ended so far, and each sample counts
        for those since the last one."""
        now = asyncio.get_running_loop().time
        while True:
            before, due = calls(), now() + EVERY
            await asyncio.sleep(EVERY)
            self._by_delay[round(1000 * max(0.0, now() - due), 1)] += calls() - before

    @property
    def median_ms(self) -> float | None:
        """The delay of the median call, or None if there was no call."""
        left = self._by_delay.total() / 2
        for delay, calls in sorted(self._by_delay.items()):
            left -= calls
            if calls and left <= 0:
                return delay
        return None

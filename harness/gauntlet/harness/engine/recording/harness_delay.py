"""Estimates how much of a recorded latency is the harness's own delay.

A response that has arrived waits until the event loop looks for input, and then behind the work that is
ready. A timer that is due waits for just the same, so its lateness stands for that delay. The estimate is
no finer than the loop's timers, which count milliseconds.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

EVERY: Final = 0.011  # seconds between two samples


class OwnDelay:
    def __init__(self) -> None:
        self._by_delay: dict[float, float] = defaultdict(float)  # calls, by the delay in ms beside them

    @contextmanager
    def measuring(self, calls: Callable[[], int]) -> Iterator[None]:
        """Samples the event loop's delay during the block. `calls` returns how many calls have ended so far.

        Samples are due at a fixed rate, so a long delay makes several late. The calls that have ended since
        the previous samples are divided evenly among those.
        """
        loop = asyncio.get_running_loop()
        timer: asyncio.TimerHandle

        def sample(due: float, before: int) -> None:
            nonlocal timer
            late, ended = max(0.0, loop.time() - due), calls()
            samples = 1 + int(late / EVERY)
            for number in range(samples):
                self._by_delay[round(1000 * (late - number * EVERY), 1)] += (ended - before) / samples
            due += samples * EVERY
            timer = loop.call_at(due, sample, due, ended)

        timer = loop.call_later(EVERY, sample, loop.time() + EVERY, calls())
        try:
            yield
        finally:
            timer.cancel()

    @property
    def median_ms(self) -> float | None:
        """The median delay in ms that the harness itself added to a call, or None if there was no call."""
        left = sum(self._by_delay.values()) / 2
        for delay, calls in sorted(self._by_delay.items()):
            left -= calls
            if calls and left <= 0:
                return delay
        return None

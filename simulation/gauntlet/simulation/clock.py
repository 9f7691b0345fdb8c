"""The clocks of one machine: they may run fast or slow, and the wall clock may jump."""

from __future__ import annotations

import math

from gauntlet.simulation.world import EPOCH, SECOND, World


class MachineClock:
    """`monotonic` and `wall` are in seconds, as a process on the machine reads them."""

    def __init__(self, world: World, rate: float = 1.0) -> None:
        """`rate`: seconds this clock counts in a second of the world."""
        self._world = world
        self._since = world.now  # from this moment on the clock has run at its present rate
        self._shown = 0.0  # what it showed then
        self._step = rate / SECOND
        self._epoch = EPOCH + world.seconds

    def monotonic(self) -> float:
        return self._shown + (self._world.now - self._since) * self._step

    def wall(self) -> float:
        return self._epoch + self.monotonic()

    def wall_ns(self, monotonic_ns: int) -> int:
        return round(self._epoch * 1000) * 1_000_000 + monotonic_ns

    def moment(self, shown: float) -> int:
        """When the monotonic clock shows so much; now, if it did already. Not a rounding earlier: who looks
        at the clock then and finds it short of the time would wait for the same moment again, without end."""
        after = math.ceil((shown - self._shown) / self._step)
        while self._shown + after * self._step < shown:
            after += 1
        return max(self._world.now, self._since + after)

    def run_at(self, rate: float) -> None:
        self._shown, self._since = self.monotonic(), self._world.now
        self._step = rate / SECOND

    def jump(self, seconds: float) -> None:
        """Sets the wall clock forward or back."""
        self._epoch += seconds

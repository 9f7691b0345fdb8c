"""The clocks of one machine: they may run fast or slow, and the wall clock may jump."""

from __future__ import annotations

import math

from gauntlet.simulation.world import EPOCH, SECOND, World


class MachineClock:
    """The monotonic and wall clocks of one simulated machine, in seconds, as a process on it reads them."""

    def __init__(self, world: World, rate: float = 1.0) -> None:
        """Creates clocks that advance `rate` seconds per second of simulated time."""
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
        """Returns the simulated time in ns at which the monotonic clock reaches `shown`, or now if it already
        has.

        The result is never rounded down: a caller that woke too early would wait for the same moment again,
        forever.
        """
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

"""Short turns: several running clusters share the machine, so that its drift meets them all alike.

Rules:
1. One target at a time has load. The members of the others go on running, and are not touched.
2. A turn ends when its last request has returned. So a stall is never cut short, and counts in full.
3. A target's clock runs only in its own turns. On that clock, they add up to one measurement.
4. A turn lasts many responses, because its callers finish one by one, and the early ones wait.
5. Short turns can still distort a comparison, in two ways that are measured: a target may work in the turns
   of others, or its callers may wait too long for the last one. Then `distortion` says so.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from gauntlet.harness.bench.generators import Generators

SHORTEST_TURN: Final = 0.4  # seconds; etcd commits its database every 0.1
RESPONSES_PER_TURN: Final = 40  # for each caller
MOST_OUTSIDE: Final = 0.05  # CPU time outside a target's turns, as a share of that inside
MOST_WAITING: Final = 0.03  # of its callers' time
_LEAST_CPU: Final = 0.03  # seconds; less is chance, in a measurement however short


class Turns:
    """The turns of one target in one measurement. `cpu` returns its members' CPU seconds so far."""

    def __init__(self, generators: Generators, seconds: float, cpu: Callable[[], float]) -> None:
        self._generators, self._cpu = generators, cpu
        self._window = generators.begin_turns(seconds)
        self._cpu_before = cpu()
        self._operations = [0] * len(generators.jobs)
        self._waited = [0.0] * len(generators.jobs)
        self.cpu_inside = 0.0

    @property
    def seconds(self) -> float:
        """The length of its turns so far."""
        return self._generators.clock.time() - self._window.start

    @property
    def are_over(self) -> bool:
        return self._generators.clock.time() >= self._window.end

    @property
    def place(self) -> int:
        """Its place in the queue: the first target with the lowest place has the next turn."""
        return int(self.seconds / SHORTEST_TURN)

    @property
    def cpu_outside(self) -> float:
        return self._cpu() - self._cpu_before - self.cpu_inside

    @property
    def waiting_share(self) -> float:
        """The share of its time for which an average caller has waited for the end of a turn."""
        return max(self._waited) / (self._window.end - self._window.start)

    async def take(self) -> None:
        """Puts load on the target for one turn. Raises BenchError if that fails."""
        clock, cpu = self._generators.clock, self._cpu()
        until = min(clock.time() + self._length(), self._window.end)
        reports = await self._generators.take_turn(until)
        self.cpu_inside += self._cpu() - cpu
        overtime = min(clock.time(), self._window.end) - until
        for number, (job, report) in enumerate(zip(self._generators.jobs, reports, strict=True)):
            self._operations[number] += report.operations
            if clock.time() > self._window.begin:
                self._waited[number] += max(0.0, overtime - report.overtime / job.callers)

    def _length(self) -> float:
        if not self.seconds:  # The first turn shows how long a response takes, and ends within the warm-up.
            return (self._window.begin - self._window.start) / 2
        response_seconds = max(
            self.seconds * job.callers / max(operations, 1)
            for job, operations in zip(self._generators.jobs, self._operations, strict=True)
        )
        return max(SHORTEST_TURN, RESPONSES_PER_TURN * response_seconds)


def distortion(turns: Mapping[str, Turns]) -> str:
    """Returns why these finished turns, by target, do not compare the targets fairly; or an empty text.

    Work outside its own turns is free for a target, and slows the others down. That cancels out if all have
    the same share of it.
    """
    outside = {name: its.cpu_outside for name, its in turns.items()}
    shares = {name: outside[name] / its.cpu_inside for name, its in turns.items() if its.cpu_inside}
    for name, share in shares.items():
        excess = share - min(shares.values())
        if excess > MOST_OUTSIDE and excess * turns[name].cpu_inside > _LEAST_CPU:
            return f"{name} used {share / (1 + share):.0%} of its CPU time outside its turns"
    for name, its in turns.items():
        if its.waiting_share > MOST_WAITING:
            return f"the callers of {name} waited for each other for {its.waiting_share:.0%} of the time"
    return ""

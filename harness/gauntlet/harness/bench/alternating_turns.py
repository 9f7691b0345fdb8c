"""Benchmarks several running clusters in short, alternating turns, so that changes in the machine's speed
affect them all equally.

Rules:
1. Only one target at a time is under load. The members of the others keep running, undisturbed.
2. A turn ends when its last request has returned. So a stall is never cut short, and counts in full.
3. A target's clock runs only during its own turns. On that clock, its turns add up to one measurement.
4. A turn lasts for many responses, because its callers finish one by one, and the early ones sit idle.
5. Short turns can still distort a comparison: a target may do work during the turns of others, or its callers
   may wait too long for the last one. Both are measured, and `distortion` reports them.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Final

from gauntlet.harness.bench.load_generator_pool import Generators

SHORTEST_TURN: Final = 0.4  # seconds; etcd commits its database every 0.1
RESPONSES_PER_TURN: Final = 40  # for each caller
MOST_OUTSIDE: Final = 0.05  # CPU time outside a target's turns, as a share of that inside
MOST_WAITING: Final = 0.03  # of its callers' time
_LEAST_CPU: Final = 0.03  # seconds; less is chance, in a measurement however short


class Turns:
    """Measures one benchmark target in short turns that alternate with those of other targets.

    `cpu` returns the CPU seconds that its members have used so far.
    """

    def __init__(self, generators: Generators, seconds: float, cpu: Callable[[], float]) -> None:
        self._generators, self._cpu = generators, cpu
        self._window = generators.begin_turns(seconds)
        self._cpu_before = cpu()
        self._operations = [0] * len(generators.jobs)
        self._waited = [0.0] * len(generators.jobs)
        self.cpu_inside = 0.0

    @property
    def seconds(self) -> float:
        """The total duration of this target's turns so far, in seconds."""
        return self._generators.clock.time() - self._window.start

    @property
    def are_over(self) -> bool:
        return self._generators.clock.time() >= self._window.end

    @property
    def place(self) -> int:
        """This target's rank in the queue for turns. The first target with the lowest rank gets the next
        turn.
        """
        return int(self.seconds / SHORTEST_TURN)

    @property
    def cpu_outside(self) -> float:
        return self._cpu() - self._cpu_before - self.cpu_inside

    @property
    def waiting_share(self) -> float:
        """The fraction of the measured time that an average caller has spent idle, waiting for a turn to
        end.
        """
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
    """Returns why these finished turns, by target name, do not compare the targets fairly, or "" if they do.

    Work that a target does outside its own turns costs it nothing, and slows the others down. That cancels
    out if all targets have the same share of such work.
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

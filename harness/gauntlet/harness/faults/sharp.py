"""Sharp phases: the workloads pause, one member is slightly slow, and the probes chase writes to it.

Under the bulk load a call takes tens of milliseconds, which hides a response that is stale by less. On an
idle cluster calls are short, but so is the time for which a member lags. A sharp phase has both: short calls,
and a member that is some milliseconds behind.

Rules:
1. The delays are too slight to explain anything, so these faults excuse nothing. They do not count among the
   faults of the run, and nobody can name them.
2. They are drawn apart and numbered last, so they change nothing else in a seed's schedule.
3. The first comes before all other faults, and the others before the last ones. A long run repeats them.
4. Their time is taken from the longest quiet of the plan.
"""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace
from random import Random
from typing import Any, Final

from gauntlet.harness.faults.declaration import declares
from gauntlet.harness.faults.fault import Fault
from gauntlet.harness.faults.machine import SlowDisk
from gauntlet.harness.faults.network import Effect, Latency, LinkFault
from gauntlet.harness.faults.plan import FaultPlan, Phase, PlannedFault
from gauntlet.harness.faults.roles import FOLLOWER, LEADER
from gauntlet.harness.targets.links import Toxic
from gauntlet.harness.toxiproxy.toxics import DOWNSTREAM, UPSTREAM

SECONDS: Final = 0.6  # of one phase
DRAIN_SECONDS: Final = 0.05  # before it, in which the calls of the workloads end
LEAST_DURATION: Final = 8.0  # seconds of a run that has one
FULL_DURATION: Final = 15.0  # seconds of a run that has all three
EVERY: Final = 15  # phases of a long run
INBOUND, OUTBOUND, BOTH = "inbound", "outbound", "both"


@declares(sharp=True)
class SlightLatency(LinkFault):
    """Messages to or from one member are a few milliseconds late, while the workloads pause."""

    causes = ()

    def effects(self) -> Iterable[Effect]:
        """A message runs up a link that its sender has dialed, and down one that its receiver has."""
        (member,), direction = self.members, self.params["direction"]
        delay = {"latency": self.params["latency_ms"], "jitter": 0}
        for link in self.around([member]):
            inbound, outbound = (DOWNSTREAM, UPSTREAM) if link.dialer == member else (UPSTREAM, DOWNSTREAM)
            streams = {INBOUND: [inbound], OUTBOUND: [outbound], BOTH: [inbound, outbound]}[direction]
            yield link, [Toxic("latency", stream, delay) for stream in streams]

    def words(self) -> str:
        way = {INBOUND: "to", OUTBOUND: "from", BOTH: "to and from"}[self.params["direction"]]
        return f"sharp phase: messages {way} {self.who} {self.params['latency_ms']} ms late"


@declares(sharp=True)
class SlightlySlowDisk(SlowDisk):
    """One member's disk delays its writes by a few milliseconds, while the workloads pause."""

    causes = ()

    def words(self) -> str:
        return f"sharp phase: {super().words()}"


def with_sharp_phases(drawn: FaultPlan, usable: Collection[type[Fault]], scale: float) -> FaultPlan:
    """Adds them to a drawn plan. `usable` are the kinds of faults that the run may have, and `scale` is the
    factor of its times."""
    if Latency not in usable or drawn.duration < LEAST_DURATION * scale or len(drawn.phases) < 2:
        return drawn
    random, numbers = Random(f"{drawn.seed}:sharp phases"), itertools.count(len(drawn.faults) + 1)

    def phase_of(kind: type[Fault], params: dict[str, Any]) -> Phase:
        return Phase(DRAIN_SECONDS, (PlannedFault(f"f{next(numbers)}", kind, 0.0, SECONDS * scale, params),))

    def link(member: str, directions: tuple[str, ...], delays_ms: tuple[int, ...]) -> Phase:
        params = {"direction": random.choice(directions), "latency_ms": random.choice(delays_ms)}
        return phase_of(SlightLatency, {"members": [member], **params})

    def later_phases() -> Iterator[Phase]:
        """The longer delay is for a slow machine or network, where a follower has to lag by more."""
        if SlowDisk in usable and random.random() < 2 / 3:
            params = {"members": [random.choice((LEADER, FOLLOWER))], "most_ms": random.choice((5, 10))}
            yield phase_of(SlightlySlowDisk, params)
        else:
            yield link(LEADER, (INBOUND, OUTBOUND, BOTH), (10,))
        yield link(FOLLOWER, (INBOUND, INBOUND, BOTH), (25, 35))

    # A follower that only hears late lags for most of the time, and still confirms many reads a second.
    added = {0: [link(FOLLOWER, (INBOUND,), (10, 12))]}  # by the number of the phase that they precede
    if drawn.duration >= FULL_DURATION * scale:
        for number in range(len(drawn.phases) - 2, 0, -EVERY):
            added[number] = list(later_phases())
    phases = _with_less_quiet(drawn.phases, sum(phase.seconds for new in added.values() for phase in new))
    in_order = (new for number, phase in enumerate(phases) for new in (*added.get(number, ()), phase))
    return replace(drawn, phases=tuple(in_order))


def _with_less_quiet(phases: Iterable[Phase], seconds: float) -> list[Phase]:
    """Takes so much from the longest quiets, and at most half of each."""
    shortened = list(phases)
    for number in sorted(range(len(shortened)), key=lambda number: -shortened[number].quiet):
        phase = shortened[number]
        taken = min(seconds, phase.quiet / 2)
        shortened[number] = replace(phase, quiet=round(phase.quiet - taken, 3))
        seconds -= taken
    return shortened

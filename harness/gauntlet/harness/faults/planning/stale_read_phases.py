"""Schedules sharp phases: the workloads pause, one member is slightly slow, and probes look for stale reads.

Under the bulk load a call takes tens of milliseconds, which hides a response that is stale by less. On an
idle cluster calls are short, but so is the time for which a member lags. A sharp phase has both: short calls,
and a member that is some milliseconds behind.

Rules:
1. The delays are too slight to explain anything, so they do not count as faults of the run. They are saved in
   a file of their own, no check sees them, and users cannot request them by name.
2. They are drawn separately, with the IDs s1, s2 and so on, so they change nothing else in a seed's schedule.
3. The first comes before all other faults, and two more before the last ones. A long run repeats those.
"""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace
from random import Random
from typing import Final

from gauntlet.harness.faults.declaration import declares
from gauntlet.harness.faults.fault import Causes, Fault
from gauntlet.harness.faults.kinds.machine import SlowDisk
from gauntlet.harness.faults.kinds.network import Effect, Latency, LinkFault
from gauntlet.harness.faults.member_roles import FOLLOWER, LEADER
from gauntlet.harness.faults.planning.plan_generator import (
    LONG_SECONDS,
    QUIET_EVERY,
    FaultPlan,
    PlannedFault,
    SharpenedPhase,
)
from gauntlet.harness.targets.links import Toxic
from gauntlet.harness.toxiproxy.toxic_schema import DOWNSTREAM, UPSTREAM

SECONDS: Final = 0.6  # of one phase
DRAIN_SECONDS: Final = 0.05  # before it, in which the calls of the workloads end
LEAST_DURATION: Final = 8.0  # seconds of a run that has one
INBOUND, OUTBOUND, BOTH = "inbound", "outbound", "both"


@declares(sharp=True)
class SlightLatency(LinkFault):
    """Messages to or from one member are a few milliseconds late, while the workloads pause."""

    causes = ()

    def effects(self) -> Iterable[Effect]:
        """Yields each of the member's peer links with latency toxics for the chosen direction.

        A message flows upstream on a link that its sender dialed, and downstream on one that its receiver
        dialed.
        """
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

    def declared(self) -> Causes:
        return ()

    def words(self) -> str:
        return f"sharp phase: {super().words()}"


def with_sharp_phases(drawn: FaultPlan, usable: Collection[type[Fault]], scale: float) -> FaultPlan:
    """Returns the plan with sharp phases added, in which the workloads pause and one member is slightly slow.

    `usable` are the kinds of faults that the run may have, and `scale` is the factor by which its times are
    multiplied.
    """
    if Latency not in usable or drawn.duration < LEAST_DURATION * scale or len(drawn.phases) < 2:
        return drawn
    random, numbers = Random(f"{drawn.seed}:sharp phases"), itertools.count(1)
    phases = list(drawn.phases)

    def planned(kind: type[Fault], member: str, **params: object) -> PlannedFault:
        end = DRAIN_SECONDS + SECONDS * scale
        return PlannedFault(f"s{next(numbers)}", kind, DRAIN_SECONDS, end, {"members": [member], **params})

    def link(member: str, directions: Sequence[str], latency_ms: int) -> PlannedFault:
        return planned(SlightLatency, member, direction=random.choice(directions), latency_ms=latency_ms)

    def add(number: int, *sharp: PlannedFault) -> None:
        phases[number] = SharpenedPhase(phases[number].quiet, phases[number].faults, sharp)

    # A follower that only hears late lags for most of the time, and still confirms many reads a second.
    add(0, link(FOLLOWER, [INBOUND], 10))
    later = range(len(phases) - 2, 0, -QUIET_EVERY) if drawn.duration >= LONG_SECONDS * scale else ()
    for number in later:
        if SlowDisk in usable and random.random() < 2 / 3:
            member, most_ms = random.choice((LEADER, FOLLOWER)), random.choice((5, 10))
            second = planned(SlightlySlowDisk, member, most_ms=most_ms)
        else:
            second = link(LEADER, (INBOUND, OUTBOUND, BOTH), 10)
        # On a slow machine or network, a follower has to lag by more.
        add(number, second, link(FOLLOWER, (INBOUND, INBOUND, BOTH), random.choice((25, 35))))
    return replace(drawn, phases=tuple(phases))

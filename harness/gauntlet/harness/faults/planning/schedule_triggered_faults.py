"""Adds to a fault schedule the faults that are triggered by the traffic of the user's service.

Rules:
1. A round of the short triggered faults comes first, and again between the schedule's random phases.
2. The long outages come after each short fault has had one turn, and repeat now and then.
3. `hold-watch`, which delays a new watch until its keys have changed, comes last. A later fault could make
   the service list its keys again, and so hide a gap.
4. The long outages and `hold-watch` are numbered last, so that the other faults have the same IDs for
   `--only` with or without them.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from random import Random
from typing import Final

from gauntlet.harness.faults.fault import APPLICATION
from gauntlet.harness.faults.kinds.application import AppKill
from gauntlet.harness.faults.kinds.long_application_outages import OUTAGES
from gauntlet.harness.faults.kinds.traffic_triggered import CompactWhileAway, HoldWatch, Triggered
from gauntlet.harness.faults.planning.plan_generator import FaultPlan, Phase, PlannedFault
from gauntlet.harness.faults.registry import ChosenFaults

FIRST_QUIET: Final = 1.5  # seconds for the copies to show their habits
BETWEEN: Final = 20.0  # seconds of drawn faults between two rounds
ALONE: Final = 2.0  # the same of quiet, where there are none
BEFORE_HOLD: Final = 2.0  # seconds in which a copy can close an earlier gap by itself
BETWEEN_OUTAGES: Final = 200  # phases, which take about ten minutes


def with_triggered_faults(
    drawn: FaultPlan, chosen: ChosenFaults, members: Sequence[str], capabilities: Collection[str]
) -> FaultPlan:
    """Returns the schedule `drawn` with the traffic-triggered faults among `chosen` added.

    `drawn` was generated from the other chosen faults.
    """
    triggered = [kind for kind in chosen if issubclass(kind, Triggered)]
    # A command that passes the group's other faults need not survive an outage, so those must be named.
    unnamed = (kind.name() for kind in triggered if kind in OUTAGES and kind.name() not in chosen.named)
    if APPLICATION in capabilities:
        left_out = {name: f"{name} needs to be named in --faults" for name in unnamed}
        drawn = replace(drawn, refused={**drawn.refused, **left_out})
    return with_rounds(drawn, triggered, members, capabilities, AppKill in chosen)


def with_rounds(
    drawn: FaultPlan,
    kinds: Sequence[type[Triggered]],
    members: Sequence[str],
    capabilities: Collection[str],
    may_kill: bool = False,
) -> FaultPlan:
    """Returns the schedule `drawn` with repeated rounds of `kinds` added: faults that are triggered by the
    traffic of the user's service.

    The result has more faults than fit its duration, since the length of a round depends on the traffic. With
    `may_kill`, the fault that delays new watches (`hold-watch`) restarts a process of the service, and so can
    hit its very first watch.
    """
    refused = {kind.name(): why for kind in kinds if (why := kind.refusal(capabilities, members))}
    drawn = replace(drawn, refused={**drawn.refused, **refused})
    usable = [kind for kind in kinds if kind.name() not in drawn.refused]
    if not usable:
        return drawn
    short = [kind for kind in usable if kind not in (*OUTAGES, HoldWatch)]
    random = Random(f"{drawn.seed}:rounds")
    numbers = itertools.count(len(drawn.faults) + 1)

    def phase_of(kind: type[Triggered], quiet: float = 0.0, **given: object) -> Phase:
        params = kind.draw(random, members) | given
        return Phase(quiet, (PlannedFault(f"f{next(numbers)}", kind, 0.0, 0.0, params),))

    def one_round(quiet: float) -> Iterator[Phase]:
        """Yields schedule phases that go once through the short faults that the service's traffic triggers.

        They are shuffled, and the first begins after `quiet` seconds. A compaction may end a watch for good,
        so it comes after the other faults that hit watchers.
        """
        for turn in range(max((kind.turns for kind in short), default=0)):
            shuffled = random.sample(short, len(short))
            for kind in sorted(shuffled, key=lambda kind: kind is CompactWhileAway):
                if turn < kind.turns:
                    yield phase_of(kind, quiet)
                    quiet = 0.0

    phases, since = list(one_round(0.0)), 0.0
    for phase in drawn.phases:
        if since >= BETWEEN and phase.faults:
            phases, since = [*phases, *one_round(0.0)], 0.0
        phases, since = [*phases, phase], since + phase.seconds
    if not drawn.phases:
        for _ in range(math.floor(drawn.duration / (ALONE + len(phases)))):
            phases += one_round(ALONE)
        phases.append(Phase(0.0))
    for place in reversed(range(len(short), len(phases), BETWEEN_OUTAGES)):
        phases[place:place] = [phase_of(kind) for kind in usable if kind in OUTAGES]
    if HoldWatch in usable:
        phases.insert(-1, phase_of(HoldWatch, BEFORE_HOLD, restart=may_kill))
    phases[0] = replace(phases[0], quiet=FIRST_QUIET)
    return replace(drawn, phases=tuple(phases))

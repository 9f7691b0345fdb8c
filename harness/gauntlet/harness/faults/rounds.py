"""Where triggered faults come in a schedule: a round of them first, and again between the drawn phases."""

from __future__ import annotations

import itertools
import math
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from random import Random
from typing import Final

from gauntlet.harness.faults.plan import FaultPlan, Phase, PlannedFault
from gauntlet.harness.faults.triggered import CompactWhileAway, Triggered

FIRST_QUIET: Final = 1.5  # seconds for the copies to show their habits
BETWEEN: Final = 20.0  # seconds of drawn faults between two rounds
ALONE: Final = 2.0  # the same of quiet, where there are none


def with_rounds(
    drawn: FaultPlan, kinds: Sequence[type[Triggered]], members: Sequence[str], capabilities: Collection[str]
) -> FaultPlan:
    """It has more than fits its duration, since only the traffic says how long a round takes."""
    refused = {kind.name(): why for kind in kinds if (why := kind.refusal(capabilities, members))}
    usable, random = [kind for kind in kinds if kind.name() not in refused], Random(f"{drawn.seed}:rounds")
    drawn = replace(drawn, refused={**drawn.refused, **refused})
    if not usable:
        return drawn
    numbers = itertools.count(len(drawn.faults) + 1)

    def one_round(quiet: float) -> Iterator[Phase]:
        """A compaction may end a watch for good, so it comes after the other faults of watchers."""
        for turn in range(max(kind.turns for kind in usable)):
            shuffled = random.sample(usable, len(usable))
            for kind in sorted(shuffled, key=lambda kind: kind is CompactWhileAway):
                if turn < kind.turns:
                    fault = PlannedFault(f"f{next(numbers)}", kind, 0.0, 0.0, kind.draw(random, members))
                    yield Phase(quiet, (fault,))
                    quiet = 0.0

    phases, since = list(one_round(FIRST_QUIET)), 0.0
    for phase in drawn.phases:
        if since >= BETWEEN and phase.faults:
            phases, since = [*phases, *one_round(0.0)], 0.0
        phases, since = [*phases, phase], since + phase.seconds
    if not drawn.phases:
        for _ in range(math.floor(drawn.duration / (ALONE + len(phases)))):
            phases += one_round(ALONE)
        phases.append(Phase(0.0))
    return replace(drawn, phases=tuple(phases))

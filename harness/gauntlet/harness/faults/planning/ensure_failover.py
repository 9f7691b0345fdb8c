"""Makes a generated schedule include one fault that disables the leader until a new leader accepts a write.

A fault of the usual length would replace no leader where the election timeout is 5 s, as in k3s.

It uses the first generated fault that hits only the leader, and that no other fault of its phase disturbs. If
there is none, a phase is added, and the generated faults keep their IDs. A user-defined fault class keeps its
own duration.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Final

from gauntlet.harness.faults.fault import Fault, Params
from gauntlet.harness.faults.kinds import (
    driven_failpoints,
    first_release_faults,
    machine,
    network,
    process,
    require_leader_streams,
)
from gauntlet.harness.faults.member_roles import LEADER
from gauntlet.harness.faults.planning.first_faults import is_mild
from gauntlet.harness.faults.planning.plan_generator import FailoverFault, FaultPlan, Phase, PlannedFault
from gauntlet.harness.faults.shell import faults as shell

HOLDING: Final[Mapping[type[Fault], Params]] = {
    network.Isolate: {},
    first_release_faults.IsolateLeader: {},
    shell.Isolate: {},
    network.StaleLeader: {},
    process.Pause: {},
    shell.Pause: {},
    process.Kill: {},
    machine.Power: {},
    driven_failpoints.CrashAt: {},
    require_leader_streams.Leaderless: {},
    process.Restart: {"rolling": False},
    shell.Kill: {},
}
"""The faults that can disable a leader, with the parameters needed for that. More thorough ones come
first.
"""
# These may need no election: a leader that is asked to end hands over, and a supervisor brings one back.
_LAST_RESORTS: Final = (process.Restart, shell.Kill)
LEAST_MEMBERS: Final = 3
_QUIET: Final = 0.5  # seconds before an added phase


def with_a_failover(
    drawn: FaultPlan, kinds: Collection[type[Fault]], members: Sequence[str], keeps_its_end: bool
) -> FaultPlan:
    """Returns the schedule with one fault that lasts until the leader is replaced, if any of `kinds` can.

    `kinds` are the requested faults. With `keeps_its_end`, the last generated faults stay last.
    """
    usable = [kind for kind in HOLDING if kind in kinds and kind.name() not in drawn.refused]
    if not (usable and drawn.phases) or len(members) < LEAST_MEMBERS:
        return drawn
    usable = [kind for kind in usable if kind not in _LAST_RESORTS] or usable
    phases = list(drawn.phases)
    for number, phase in enumerate(phases):
        candidates = (planned for planned in phase.faults if planned.fault in usable)
        if found := next((planned for planned in candidates if _can_hold(planned, phase)), None):
            holding = FailoverFault(found.id, found.fault, found.start, found.end, found.params)
            faults = tuple(holding if planned is found else planned for planned in phase.faults)
            phases[number] = replace(phase, faults=faults)
            return replace(drawn, phases=tuple(phases))
    kind = usable[0]
    params = {**kind.draw(Random(f"{drawn.seed}:failover"), members), **HOLDING[kind], "members": [LEADER]}
    added = FailoverFault(f"f{len(drawn.faults) + 1}", kind, 0.0, kind.seconds[0], params)
    phases.insert(-2 if keeps_its_end and len(phases) > 2 else -1, Phase(_QUIET, (added,)))
    return replace(drawn, phases=tuple(phases))


def _can_hold(planned: PlannedFault, phase: Phase) -> bool:
    """Returns whether the planned fault can be extended to disable the leader until a failover.

    It must hit only the leader, and the other faults of its phase must be mild or of the same kind. A fault
    of the same kind is the brief isolation that precedes the leader's (first_faults.py).
    """
    if planned.params["members"] != [LEADER]:
        return False
    has_params = HOLDING[planned.fault].items() <= planned.params.items()
    return has_params and all(other.fault is planned.fault or is_mild(other.fault) for other in phase.faults)

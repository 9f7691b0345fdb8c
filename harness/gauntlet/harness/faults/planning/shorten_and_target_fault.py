"""Adapts a fault for an episode (a short experiment): makes it brief, and aims it at one member."""

from __future__ import annotations

from random import Random
from typing import Any, Final

from gauntlet.harness.faults.declaration import is_built_in
from gauntlet.harness.faults.fault import Fault
from gauntlet.harness.faults.kinds.admin import Repeated
from gauntlet.harness.faults.kinds.disaster_recovery import CRASH, Disaster
from gauntlet.harness.faults.kinds.follower_snapshot_catchup import SnapshotRecovery
from gauntlet.harness.faults.kinds.process import Kill, ProcessFault, Restart
from gauntlet.harness.faults.planning.hasty_procedures import sometimes_hasty
from gauntlet.harness.faults.planning.plan_generator import PlannedFault

ELECTIONS: Final = (0.1, 0.1, 0.1, 0.6, 0.6, 0.6, 2.6, 2.6, 2.6, 8.0)  # that a fault lasts, in time-outs
DOWN: Final = (0.0, 0.0, 0.0, 0.1, 2.6)  # the same for a member that is restarted
ALONE: Final = 0.85  # the share of faults of processes that hit only the episode's member
CRASHED: Final = 0.8  # the share of disasters whose source crashes; in runs it never does
_BRIEF: Final[dict[str, Any]] = {"more_entries": 1, "again": -1, "rolling": False}
_SELDOM: Final = 1.5  # seconds between the turns of a fault of administrators


def aimed(kind: type[Fault], id: str, members: list[str], random: Random, election: float) -> PlannedFault:
    """Returns a brief fault of this kind with random parameters, aimed at the first of `members`.

    `election` is the election timeout in seconds.
    """
    params = kind.draw(random, members)
    params |= {name: value for name, value in _BRIEF.items() if name in params and kind.name() != "upgrade"}
    if kind is SnapshotRecovery:  # a paused member would find so few entries in its sockets
        params |= {"by": random.choice(("kill", "cut", "cut")), "new_leader": random.random() < 0.5}
    if issubclass(kind, Disaster) and random.random() < CRASHED:
        params[CRASH] = True
    if issubclass(kind, Repeated):
        params["every_seconds"] = _SELDOM
    if "members" in params and kind.whom != "all":
        alone = issubclass(kind, ProcessFault) and random.random() < ALONE
        params["members"] = members[: 1 if alone else len(params["members"])]
    seconds = election * random.choice(DOWN if issubclass(kind, (Kill, Restart)) else ELECTIONS)
    longest = kind.seconds[1] * max(1.0, election) if is_built_in(kind) else kind.seconds[1]
    return PlannedFault(id, kind, 0.0, min(seconds, longest), sometimes_hasty(kind, params, random))

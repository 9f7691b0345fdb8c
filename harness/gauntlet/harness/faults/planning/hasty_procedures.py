"""Lists the faults that are multi-step procedures, and decides when such a procedure is hasty.

According to etcd's manual, each step waits until every member agrees on the previous step. A hasty procedure
takes the next step at the first response, and sends each call to a different member, like a script that knows
several endpoints. It leaves out no step that the manual requires for the member at hand.

`hasty` is not part of a fault's `draw`: a plan file or a scenario that does not ask for it is never hasty.
"""

from __future__ import annotations

from random import Random
from typing import Any, Final

from gauntlet.harness.faults.admin_client import HASTY
from gauntlet.harness.faults.fault import Fault, Params
from gauntlet.harness.faults.kinds.admin import Grow, SwitchAuth
from gauntlet.harness.faults.kinds.disaster_recovery import ForceNewCluster, Restore
from gauntlet.harness.faults.kinds.machine import LostDisk
from gauntlet.harness.faults.kinds.process import Downgrade, Restart, Upgrade

PROCEDURES: Final = (Restart, Upgrade, Downgrade, LostDisk, Grow, SwitchAuth, Restore, ForceNewCluster)
SHARE: Final = 0.4  # of the procedures that a seed draws


def sometimes_hasty(kind: type[Fault], params: Params, random: Random) -> dict[str, Any]:
    """Returns the parameters, adding `hasty` with probability SHARE if the fault is a multi-step
    procedure.
    """
    has_steps = kind in PROCEDURES and (kind is not Restart or params["rolling"])
    if has_steps and random.random() < SHARE:
        return {**params, HASTY: True}
    return dict(params)

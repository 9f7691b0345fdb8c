"""Which faults can come on a target whose members move between two releases."""

from __future__ import annotations

from gauntlet.harness.faults.fault import MEMBERS, Fault
from gauntlet.harness.targets.base import FAILPOINTS, PROGRAMS


def suits_an_upgrade(kind: type[Fault], may_be_mixed: bool = True) -> bool:
    """Returns whether this kind of fault can be injected between the steps of an upgrade or a downgrade.

    A cluster moves on to the newer release as soon as it has no older member, and then turns older ones away.
    So if the members may run different releases (`may_be_mixed`), a fault may add standby members, but must
    remove none of the others. The older release is built without failpoints.
    """
    removes_members = kind.changes == MEMBERS and not kind.spares
    return kind.needs not in (FAILPOINTS, PROGRAMS) and not (may_be_mixed and removes_members)

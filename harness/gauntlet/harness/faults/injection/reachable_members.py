"""Works out which members are up and connected, given all active faults."""

from __future__ import annotations

from collections.abc import Collection
from typing import Final

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.declaration import declaration_of, is_built_in
from gauntlet.harness.faults.fault import Fault, as_meant, held_peer_links
from gauntlet.harness.faults.planning.first_faults import is_mild
from gauntlet.harness.targets.base import PROCESS, Target

_TAKE_OUT: Final = frozenset((Effect.RESTART, Effect.PAUSE))


def is_clear_cut(fault: Fault) -> bool:
    """Returns whether the fault takes members out entirely, and does nothing else.

    Raft promises no progress beside a member that is slow, or that only some others hear.
    """
    if not (effects := as_meant(fault).declared()):
        return False
    if declaration_of(type(fault)).severs_links:
        return is_built_in(type(fault))
    return fault.takes_down and bool(fault.members) and _TAKE_OUT.issuperset(effects)


def spares_the_members(fault: Fault) -> bool:
    """Returns whether the fault hits only clients, or is routine maintenance."""
    effects = set(as_meant(fault).declared() or [Effect.UNDECLARED])
    return effects == {Effect.CLIENTS} or (effects == {Effect.LAG} and is_mild(type(fault)))


def survivors(target: Target, faults: Collection[Fault]) -> list[str]:
    """Returns the largest group of members that run and that all reach each other.

    It is empty while a fault is still starting, or has an effect that is not clear-cut.
    """
    faults = [fault for fault in faults if not spares_the_members(fault)]
    if not all(is_clear_cut(fault) and fault._gauntlet_in_force_at is not None for fault in faults):
        return []
    stopped = (
        name for fault in faults if not fault.links for name in fault.members if name in target.members
    )
    if any(target.members[name].running for name in stopped) and target.can(PROCESS):
        return []  # as a member that has survived its failing disk, and may still lead
    taken = {name for fault in faults if fault.takes_down for name in fault.members}
    severed = {link for fault in faults for link in fault.links}
    severed.update(map(">".join, held_peer_links(target)))  # a test can break them without any fault
    up = [name for name, member in target.members.items() if member.running and name not in taken]

    def are_connected(one: str, other: str) -> bool:
        return severed.isdisjoint((f"{one}>{other}", f"{other}>{one}"))

    groups = {name: [other for other in up if are_connected(name, other)] for name in up}
    sides = (group for group in groups.values() if all(groups[name] == group for name in group))
    return max(sides, key=len, default=[])

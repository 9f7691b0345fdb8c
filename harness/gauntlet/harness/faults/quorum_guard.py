"""Keeps a fault from unexpectedly costing an external cluster its quorum.

A fault is refused if it would leave a quorum with all voters up, but leaves none with the voters that are up
now. A fault that takes a majority by itself, or with other faults of the run, is allowed: the user has asked
for it.

Gauntlet connects only to the endpoints. Any other voter is unseen, and never counts as up: its peers stay
connected to it while it is frozen. It is known to be down if no endpoint has a connection to it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Final

from gauntlet.harness.errors import printable
from gauntlet.harness.faults.fault import Fault, FaultContext, Refused, as_meant, observer_of
from gauntlet.harness.faults.observers.status_poller import view_of
from gauntlet.harness.records.external_cluster_status import UNSEEN_VOTERS, ListedMember
from gauntlet.harness.targets.base import examination_of
from gauntlet.harness.targets.external.examination.query_member import listed_members, unconnected
from gauntlet.harness.targets.learned_target_facts import state_of

PATIENCE_SECONDS: Final = 4.0  # for an election, or for a member that is just coming back
ALLOW: Final = "--allow-quorum-loss (in pytest: --gauntlet-allow-quorum-loss)"
_PAUSE: Final = 0.3


@dataclass(frozen=True, slots=True)
class Roll:
    """A snapshot of which members are listed, responding and up. `unseen` are voters whose state is
    unknown.
    """

    members: Sequence[ListedMember]
    ids: dict[str, int]  # by endpoint; 0 for one that is not one member
    responding: set[str]  # endpoints
    up: set[int]
    unseen: set[int]

    @property
    def voters(self) -> set[int]:
        return {member.id for member in self.members if not member.learner}

    def missing(self, trust_unseen: bool) -> set[int]:
        return self.voters - self.up - (self.unseen if trust_unseen else set())

    def loses_quorum(self, taken: Collection[str], missing: Collection[int]) -> bool:
        """Returns whether the cluster lacks a quorum if the endpoints `taken` and the members with the IDs
        `missing` are down.
        """
        behind_balancers = sum(not self.ids[name] for name in taken)
        left = self.voters.difference(missing, (self.ids[name] for name in taken))
        return len(left) - behind_balancers <= len(self.voters) // 2

    def names(self, ids: Collection[int]) -> str:
        names = (member.name or f"{member.id:x}" for member in self.members if member.id in ids)
        return printable(", ".join(names))


async def protect_quorum(fault: Fault, taken: Sequence[str], trust_unseen: bool) -> Roll:
    """Checks that the fault can take down the members `taken` without unexpectedly costing the cluster its
    quorum.

    Returns the current state of all members. Raises Refused if the quorum would be lost only because other
    voters are down or cannot be seen. With `trust_unseen`, a voter whose state is unknown only causes a
    warning. `taken` is recorded in `FaultContext.holding`, and the fault has to empty that entry when it
    heals.
    """
    context, now = fault.context, asyncio.get_running_loop().time
    if gone := state_of(fault.target).departed.intersection(taken):
        raise Refused(f"{', '.join(sorted(gone))} is no member any more")
    context.holding[fault.id] = list(taken)
    deadline = now() + max(PATIENCE_SECONDS, 2 * (state_of(fault.target).election_timeout or 0.0))
    while True:
        roll = await call_roll(context)
        held = {name for members in context.holding.values() for name in members}
        if context.may_lose_quorum or roll.loses_quorum(held, ()):
            return roll
        missing = roll.missing(trust_unseen) - {roll.ids[name] for name in held}
        if not roll.loses_quorum(held, missing):
            if roll.loses_quorum(held, missing | roll.unseen):
                as_meant(fault).measured[UNSEEN_VOTERS] = len(roll.unseen)
                fault.target.options.say(
                    f"warning: {fault.words()} takes the quorum if {roll.names(roll.unseen)} is down, which"
                    " cannot be seen from these endpoints"
                )
            return roll
        if now() >= deadline or missing <= roll.unseen:
            raise Refused(f"{_why_refused(roll, missing)}; {ALLOW} permits it")
        await asyncio.sleep(_PAUSE)


def _why_refused(roll: Roll, missing: set[int]) -> str:
    reasons = []
    if down := missing - roll.unseen:
        reasons.append(f"{roll.names(down)} is missing")
    if unseen := missing & roll.unseen:
        reasons.append(f"{roll.names(unseen)} cannot be seen from these endpoints (list every voter's)")
    return f"it would take the quorum, because {' and '.join(reasons)}"


async def call_roll(context: FaultContext) -> Roll:
    """Probes every endpoint once, and returns which members are listed, responding and up."""
    target, earlier = context.target, examination_of(context.target)
    async with view_of(target, observer_of(context)) as view:
        sightings = await view.look()
        serving = [name for name, sighting in sightings.items() if sighting.serves]
        members = await listed_members(view.calls[serving[0]]) if serving else []
    ids = {}
    for name, sighting in sightings.items():
        known = earlier.endpoint(name)
        ids[name] = 0 if known.leads_to_several else sighting.header.member_id or known.member_id
    responding = {name for name, sighting in sightings.items() if sighting.responds}
    up = {ids[name] or sightings[name].header.member_id for name in serving}
    members = members or earlier.members
    elsewhere = {member.id for member in members if not member.learner} - up - set(ids.values())
    if not (elsewhere and serving):
        return Roll(members, ids, responding, up, set())
    return Roll(
        members, ids, responding, up, elsewhere.difference(await unconnected(target, serving, elsewhere))
    )

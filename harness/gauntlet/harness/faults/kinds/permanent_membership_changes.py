"""Permanent membership changes, which only scenarios use.

They are faults so that they are recorded with their effects, like any other. Each is complete once it has
started, and there is nothing to heal.
"""

from __future__ import annotations

from gauntlet.api.errors import LEARNER_NOT_READY, MEMBER_NOT_ENOUGH_STARTED, UNHEALTHY, RpcError
from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.fault import MEMBERS, came_into_force, held_peer_links
from gauntlet.harness.faults.kinds.admin import AdminFault
from gauntlet.harness.faults.kinds.membership import Newcomer
from gauntlet.harness.targets.current_members import admit, dismiss


class Resize(AdminFault):
    keeps_leader = only_holds = False
    changes = MEMBERS
    checks = ("cluster",)

    async def took_effect(self) -> bool:
        return bool(self.proof)

    async def heal(self) -> None:
        """Does nothing, because the membership change is permanent."""


class AddMember(Resize):
    """A new member joins as a learner, and is promoted."""

    causes = (Effect.MEMBERSHIP,)

    async def start(self) -> None:
        await super().start()
        await _admit(self, voters=await _newcomer(self).add())

    def words(self) -> str:
        return f"{self.members[0]} added"


class AddLearner(Resize):
    """A new member joins as a learner."""

    causes = (Effect.MEMBERSHIP,)

    async def start(self) -> None:
        await super().start()
        await _newcomer(self).add_as_learner()
        self.proof.append(f"the cluster lists {self.members[0]} as started")

    def words(self) -> str:
        return f"{self.members[0]} added as a learner"


class PromoteMember(Resize):
    """A learner becomes a voter."""

    causes = (Effect.MEMBERSHIP,)

    async def start(self) -> None:
        await super().start()
        await _admit(self, voters=await _newcomer(self, LEARNER_NOT_READY).promote())

    def words(self) -> str:
        return f"{self.members[0]} promoted"


def _newcomer(fault: Resize, *refusals: RpcError) -> Newcomer:
    """Marks a membership-change fault as active, and returns the helper that adds, promotes or removes its
    member.

    While another fault keeps a member down or a peer link broken, errors such as "unhealthy cluster" will not
    go away, so the helper gives up on them. `refusals` are further errors of that kind.
    """
    came_into_force(fault)
    newcomer = Newcomer(fault.target.spares[fault.members[0]], fault.context)
    newcomer.most_learners = len(fault.target.spares)  # the scenario has checked the cluster's limit
    if fault.context.down or held_peer_links(fault.target):
        newcomer.give_up_on(UNHEALTHY, MEMBER_NOT_ENOUGH_STARTED, *refusals)
    return newcomer


async def _admit(fault: Resize, voters: int) -> None:
    await admit(fault.target, fault.members[0])
    fault.proof.append(f"{voters} voters with {fault.members[0]}")


class RemoveMember(Resize):
    """A member is removed from the cluster, and stopped."""

    causes = (Effect.MEMBERSHIP, Effect.RESTART)

    async def start(self) -> None:
        await super().start()
        (name,) = self.members
        self.target.check()  # once it is a spare, nobody would notice that it has crashed
        if is_voter := name in self.target.members:
            dismiss(self.target, name)
        try:
            await _newcomer(self).remove()
        except BaseException:
            if is_voter:
                await admit(self.target, name)
            raise
        self.context.down.discard(name)
        self.proof.append(f"the cluster agreed to go on without {name}")

    def words(self) -> str:
        return f"{self.members[0]} removed"

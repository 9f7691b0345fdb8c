"""Changes of the membership that last, which only a scenario asks for.

They are faults so that they are recorded with their effects, like any other. Each is complete once it has
started, and there is nothing to heal.
"""

from __future__ import annotations

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.admin import AdminFault
from gauntlet.harness.faults.fault import MEMBERS
from gauntlet.harness.faults.membership import Newcomer
from gauntlet.harness.targets.roster import admit, dismiss


class Resize(AdminFault):
    keeps_leader = only_holds = False
    changes = MEMBERS
    checks = ("cluster",)

    async def took_effect(self) -> bool:
        return bool(self.proof)

    async def heal(self) -> None:
        """The change stays."""


class AddMember(Resize):
    """A new member joins as a learner, and is promoted."""

    causes = (Effect.MEMBERSHIP,)

    async def start(self) -> None:
        await super().start()
        (name,) = self.members
        voters = await Newcomer(self.target.spares[name], self.context).add()
        await admit(self.target, name)
        self.proof.append(f"{voters} voters with {name}")

    def words(self) -> str:
        return f"{self.members[0]} added"


class RemoveMember(Resize):
    """A member is removed from the cluster, and stopped."""

    causes = (Effect.MEMBERSHIP, Effect.RESTART)

    async def start(self) -> None:
        await super().start()
        (name,) = self.members
        self.target.check()  # once it is a spare, nobody would notice that it has crashed
        dismiss(self.target, name)
        try:
            await Newcomer(self.target.spares[name], self.context).remove()
        except BaseException:
            await admit(self.target, name)
            raise
        self.context.down.discard(name)
        self.proof.append(f"the cluster agreed to go on without {name}")

    def words(self) -> str:
        return f"{self.members[0]} removed"

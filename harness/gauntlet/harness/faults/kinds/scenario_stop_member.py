"""Faults with which a scenario takes a member down until the test starts it again or ends.

They are faults so that they are recorded with their effects. Unlike other faults, they leave the restart to
the test.
"""

from __future__ import annotations

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.declaration import declares
from gauntlet.harness.faults.fault import Fault, Refused, came_into_force
from gauntlet.harness.faults.kinds.process import GRACE
from gauntlet.harness.targets.base import PROCESS, Member
from gauntlet.harness.targets.current_members import member_or_spare


@declares(stops_gracefully=True)
class StopMember(Fault):
    """A member is stopped, and stays down."""

    kind = "process"
    needs = PROCESS
    takes_down = True
    causes = (Effect.RESTART,)
    _is_holding = False

    async def start(self) -> None:
        await super().start()
        (name,) = self.members
        if name in self.context.down:
            raise Refused(f"{name} is held by another fault")
        self.context.down.add(name)
        self._is_holding = True
        came_into_force(self)
        member = member_or_spare(self.target, name)
        if member.running:
            await self._take_down(member)
            self.proof.append(f"the process of {name} has ended")
        else:
            self.proof.append(f"{name} was found down")
            if member.paused:
                self.paused.append(name)

    async def _take_down(self, member: Member) -> None:
        await member.terminate(GRACE)

    async def took_effect(self) -> bool:
        return bool(self.proof)

    async def heal(self) -> None:
        if self._is_holding:
            self.context.down.difference_update(self.members)

    def words(self) -> str:
        return f"{self.members[0]} stopped"


@declares(kills=True, stops_gracefully=False)
class KillMember(StopMember):
    """A member is killed (SIGKILL), and stays down."""

    async def _take_down(self, member: Member) -> None:
        await member.kill()

    def words(self) -> str:
        return f"{self.members[0]} killed"

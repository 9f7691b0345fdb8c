"""Alarms, which take a cluster its writes."""

from __future__ import annotations

import asyncio
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.harness.faults.fault import Fault, FaultContext, Params, Refused
from gauntlet.harness.targets.base import PROCESS, NotServing

HEAL_SECONDS: Final = 30.0  # until the alarm is off: that takes a quorum, which other faults may have broken
KEY: Final = "/gauntlet/space"


class NoSpace(Fault):
    """A member says that its database is full, and nobody's writes are taken until the alarm is off."""

    kind = "process"
    needs = PROCESS  # the cluster is ours

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._asked = False
        self._member_id = 0

    async def start(self) -> None:
        from gauntlet.api.messages import etcdserverpb as pb  # lists of faults do without

        await super().start()
        client = self.context.connect(self.members[0])
        try:
            answer = await client.call("Maintenance/Status", pb.StatusRequest())
        except RpcError as error:
            raise Refused(f"{self.who} does not answer: {error}") from error
        # Another member would pass the request on, and one that stands still may do so much later: then the
        # alarm would go on after it was healed.
        leader = await self._leader()
        if not self.target.members[leader].running:
            raise Refused(f"{leader} leads and does not run")
        self._member_id, self._asked = answer.header.member_id, True
        try:
            await self._alarm("ACTIVATE", leader)
        except RpcError as error:
            self.proof.append(str(error))

    async def took_effect(self) -> bool:
        try:
            await self.context.connect(self.members[0]).put(KEY, self.id)
        except RpcError as error:
            self.proof.append(f"a put was answered: {error.message}")
            return "space" in error.message
        return False

    async def heal(self) -> None:
        deadline = asyncio.get_running_loop().time() + HEAL_SECONDS
        while self._asked:
            try:
                running = [name for name, member in self.target.members.items() if member.running]
                await self._alarm("DEACTIVATE", running[0] if running else self.members[0])
                self._asked = False
            except RpcError as error:
                if asyncio.get_running_loop().time() > deadline:
                    raise NotServing(f"the alarm of {self.who} is still on: {error}") from error
                await asyncio.sleep(0.2)

    async def _alarm(self, action: str, through: str) -> None:
        from gauntlet.api.messages import etcdserverpb as pb

        request = pb.AlarmRequest(
            action=pb.AlarmRequest.AlarmAction.Value(action), memberID=self._member_id, alarm=pb.NOSPACE
        )
        await self.context.connect(through).call("Maintenance/Alarm", request)

    def words(self) -> str:
        return f"{self.who} out of space"

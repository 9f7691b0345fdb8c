"""What becomes of members whose data is lost for good: they are removed, and come back as new ones."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.harness.faults.fault import FaultContext
from gauntlet.harness.faults.process import until_it_serves
from gauntlet.harness.targets.base import Member, NotServing
from gauntlet.harness.targets.programs import release

if TYPE_CHECKING:
    from gauntlet.workloads.client import Client

SECONDS: Final = 40.0  # for a change: members take none before all have been connected for five seconds
JOINS: Final = 20


class Replacement:
    """Of one member that is down, as etcd's manual has it: remove it, empty its disk, add it again."""

    def __init__(self, member: Member, context: FaultContext) -> None:
        self.removed = 0  # its ID, once it is no member any more
        self._asked = 0  # its ID, once it may be removed
        self._member = member
        self._context = context
        self._clients: dict[str, Client] = {}
        self._turn = 0

    async def remove(self) -> None:
        """TargetError when the others do not agree to it in time."""
        await self._until_done(self._remove)

    async def add(self) -> None:
        """Starts it: as a new member, once all others know it, or with its data if it was not removed.
        Others may change the members meanwhile: then it is turned away, and starts with the new list."""
        for _ in range(JOINS):
            await self._until_done(self._add)
            await until_it_serves(self._member, SECONDS)
            if not self._member.turned_away:
                return
        raise NotServing(f"{self._member.name} was turned away {JOINS} times")

    async def _remove(self) -> None:
        from gauntlet.api.messages import etcdserverpb as pb  # lists of faults do without

        for number in await self._numbers():
            self._asked = number
            await self._ask("Cluster/MemberRemove", pb.MemberRemoveRequest(ID=number))
        self.removed = self._asked

    async def _add(self) -> None:
        """Answers may have been lost, so the list says what is."""
        from gauntlet.api.messages import etcdserverpb as pb
        from gauntlet.workloads.membership import cluster

        member, numbers = self._member, await self._numbers()
        if self._asked in (0, *numbers):
            if member.pid is None:
                await member.restart()
            return
        if not numbers:
            await self._ask("Cluster/MemberAdd", pb.MemberAddRequest(peerURLs=[member.peer_url]))
        for other in self._others():
            members = await self._members(other)
        for each in members:  # a cluster takes one URL twice for a member, and then nobody can join it
            if len(urls := sorted(set(each.peerURLs))) < len(each.peerURLs):
                await self._ask("Cluster/MemberUpdate", pb.MemberUpdateRequest(ID=each.ID, peerURLs=urls))
                each.peerURLs[:] = urls
        # Without its last older member a cluster goes on to the next release, which that cannot join.
        others = (each for each in self._context.target.members.values() if each is not member)
        oldest = min(others, key=lambda each: release(each.version) or ())
        if () < (release(member.version) or ()) < (release(oldest.version) or ()):
            member.install(oldest.program)
        await member.join(cluster(members, member))

    async def _numbers(self) -> list[int]:
        """The IDs of whoever has its address."""
        return [each.ID for each in await self._members() if self._member.peer_url in each.peerURLs]

    async def _members(self, through: Member | None = None) -> Any:
        from gauntlet.api.messages import etcdserverpb as pb

        request = pb.MemberListRequest(linearizable=True)
        return (await self._ask("Cluster/MemberList", request, through)).members

    async def _ask(self, call: str, request: Any, through: Member | None = None) -> Any:
        others = self._others()
        name = (through or others[self._turn % len(others)]).name
        if name not in self._clients:
            self._clients[name] = self._context.connect(name)
        return await self._clients[name].call(call, request)

    def _others(self) -> list[Member]:
        others = [each for each in self._context.target.members.values() if each is not self._member]
        return [each for each in others if each.running] or others

    async def _until_done(self, change: Callable[[], Awaitable[None]]) -> None:
        deadline = asyncio.get_running_loop().time() + SECONDS
        while True:
            try:
                return await change()
            except RpcError as error:
                if asyncio.get_running_loop().time() > deadline:
                    raise NotServing(f"{self._member.name} cannot be replaced: {error}") from error
                self._turn += 1  # clients may be cut off from one of them
                await asyncio.sleep(0.5)

"""The `election` workload, in which one client leads an election while the others wait or observe."""

from __future__ import annotations

import asyncio

from gauntlet.api.messages import v3electionpb as pb
from gauntlet.workloads.client import Client, get, put
from gauntlet.workloads.recipes import LONG_TTL, ByRecipe, ByService, revoke_abandoned
from gauntlet.workloads.workload import Workload, beside, step


class Election(Workload):
    """Clients campaign, proclaim, write and resign through the Election service or the Go client's recipe,
    while others query and observe the leader."""

    checks = ("election", "lease", "etcd", "watch")
    needs = ("Election/Campaign",)
    __unreleased = 0  # a long lease whose key may still be in the queue

    def an_election(self) -> bytes:
        return self.pick(*self.keys[:2]).encode()

    @step(1)
    async def stand(self) -> None:
        if self.__unreleased:
            await revoke_abandoned(self.etcd, self.__unreleased)
            self.__unreleased = 0
        name, ttl = self.pick(*self.keys[:2]), self.pick(2, 5, LONG_TTL)
        way = ByRecipe if self.often("by the recipe") else ByService
        mine, guarded = way(self.etcd, name, await self.etcd.grant(ttl)), f"{name}-guarded"
        self.__unreleased = mine.lease if ttl == LONG_TTL else 0
        await mine.campaign(self.fresh())
        for _ in range(self.random.randrange(4)):
            await mine.proclaim(self.fresh())
            await self.etcd.txn([mine.holds], [put(guarded, self.fresh())], [get(guarded)])
            await asyncio.sleep(self.pick(0.0, 0.05, 0.3))
            if self.often("renew"):
                await self.etcd.renew(mine.lease)
        if ttl == LONG_TTL or not self.often("leave it to the lease"):
            await mine.resign()
            self.__unreleased = 0

    @step(3)
    async def ask(self) -> None:
        await self.etcd.call("Election/Leader", pb.LeaderRequest(name=self.an_election()))

    @beside
    async def observe(self, etcd: Client) -> None:
        stream = await etcd.open("Election/Observe", pb.LeaderRequest(name=self.an_election()))
        try:
            while await stream.receive() is not None:
                pass
        finally:
            await stream.close()

"""The `lock` workload, which tests mutual exclusion: clients write only while they hold a lock."""

from __future__ import annotations

import asyncio

from gauntlet.workloads.client import get, put
from gauntlet.workloads.recipes import LONG_TTL, ByRecipe, ByService, revoke_abandoned
from gauntlet.workloads.workload import Workload, step


class Lock(Workload):
    """Clients take locks through the Lock service or the Go client's recipe, and write while they hold them,
    with and without fencing."""

    checks = ("lock", "lease", "etcd", "watch")
    needs = ("Lock/Lock",)
    __unreleased = 0  # a long lease whose key may still be in the queue

    @step(1)
    async def work(self) -> None:
        if self.__unreleased:
            await revoke_abandoned(self.etcd, self.__unreleased)
            self.__unreleased = 0
        name, ttl = self.pick(*self.keys[:2]), self.pick(2, 5, LONG_TTL)
        way = ByRecipe if self.often("by the recipe") else ByService
        mine = way(self.etcd, name, await self.etcd.grant(ttl))
        self.__unreleased = mine.lease if ttl == LONG_TTL else 0
        try:
            if not await mine.lock():
                return
            # Not below the name: whatever lies there stands in the lock's queue.
            fenced, unfenced = f"{name}-guarded", f"{name}-unfenced"
            for _ in range(self.random.randrange(1, 5)):
                if self.often("without fencing"):
                    await self.etcd.range(unfenced)
                    await asyncio.sleep(self.pick(0.0, 0.01, 0.3))
                    await self.etcd.put(unfenced, self.fresh(), prev_kv=True)
                else:
                    await self.etcd.txn([mine.holds], [put(fenced, self.fresh())], [get(fenced)])
                    await asyncio.sleep(self.pick(0.0, 0.01, 0.3))
                if self.often("renew"):
                    await self.etcd.renew(mine.lease)
            if ttl == LONG_TTL or not self.often("leave it to the lease"):
                await mine.unlock()
                self.__unreleased = 0
        finally:
            if self.one_in(2):
                await self.etcd.revoke(mine.lease)

"""The `contention` workload, in which other clients interfere with the holders and waiters of locks."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from gauntlet.api.messages import v3lockpb
from gauntlet.workloads.client import Client
from gauntlet.workloads.locks import Lock
from gauntlet.workloads.workload import beside


class Contention(Lock):
    """Clients take locks while others unlock, delete or rewrite the keys of holders and waiters, revoke their
    leases, or clear the whole queue."""

    stress = True

    @beside
    async def disturb(self, etcd: Client) -> None:
        await asyncio.sleep(self.random.uniform(0.0, 0.3 * self.settings.clients))
        name = self.pick(*self.keys[:2])
        queue = (await etcd.range(f"{name}/", f"{name}0", sort_target="CREATE", sort_order="ASCEND")).kvs
        victim = self.pick(*queue[: self.pick(1, 2, len(queue))])
        if self.one_in(20):
            await etcd.delete(f"{name}/", f"{name}0")
            return
        action: Callable[[], Awaitable[object]] = self.pick(
            lambda: etcd.call("Lock/Unlock", v3lockpb.UnlockRequest(key=victim.key)),
            lambda: etcd.delete(victim.key),
            lambda: etcd.put(victim.key, self.fresh(), ignore_lease=True),
            lambda: etcd.revoke(victim.lease),
        )
        await action()

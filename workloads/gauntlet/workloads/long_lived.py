"""A background workload for long runs that imitates a program that stays connected for hours."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import v3lockpb
from gauntlet.workloads.client import Client, put
from gauntlet.workloads.recipes import ByRecipe
from gauntlet.workloads.workload import Workload, beside, step

TTL: Final = 60  # seconds, which outlast any drawn fault
EVERY: Final = 1.0  # seconds between two writes
VISITS: Final = 15.0  # seconds between two


class LongLived(Workload):
    """For the whole run, one session holds a lock and writes a key, and one watch follows that key."""

    checks = ("watch", "lease", "lock")
    mixes = False  # it is there already
    holder: ByRecipe | None = None

    @step(1)
    async def work(self) -> None:
        await asyncio.sleep(EVERY)
        etcd = self.pick(*self.everywhere)
        if self.holder is None:
            self.holder = ByRecipe(self.etcd, f"{self.prefix}/lock", await etcd.grant(TTL))
        if not await etcd.renew(self.holder.lease):
            self.holder = None
        elif self.holder.token or await self.holder.lock():
            done = await etcd.txn([self.holder.holds], [put(f"{self.prefix}/guarded", self.fresh())])
            if not done.succeeded:
                self.holder.token = 0

    @beside
    async def follow(self, etcd: Client) -> None:
        await etcd.watch(f"{self.prefix}/guarded", prev_kv=True, progress_notify=True)

    @beside
    async def visit(self, etcd: Client) -> None:
        """Periodically acts as a new client, to test that the long-lived watch, lock and leases still work.

        Its own watch shows which events the long-lived watch must receive, and its attempt to take the lock
        must fail. It also leaves a lease behind, and lists the leases to see whether earlier ones have
        expired.
        """
        await asyncio.sleep(VISITS)
        with suppress(TimeoutError):
            async with asyncio.timeout(2 * EVERY):
                await etcd.watch(f"{self.prefix}/guarded")
        wanted = v3lockpb.LockRequest(name=f"{self.prefix}/lock".encode(), lease=await etcd.grant(5))
        with suppress(RpcError):
            await etcd.call("Lock/Lock", wanted, timeout=EVERY)
        await etcd.revoke(wanted.lease)
        if not self.place.confined:
            await etcd.grant(TTL)
            await etcd.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())

    async def finish(self, etcd: Client) -> None:
        """Makes the final read of the keys, then revokes the lock holder's lease, so the session ends with
        the run.
        """
        await super().finish(etcd)
        holder, self.holder = self.holder, None
        if holder is not None:
            with suppress(RpcError):
                await etcd.revoke(holder.lease)

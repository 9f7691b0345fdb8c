"""The `bulk` workload, which uses sizes at which stores truncate, page or batch.

Every seed reaches them all.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import compare, delete, get, put
from gauntlet.workloads.stress import Stress, limited
from gauntlet.workloads.watch_group import watching
from gauntlet.workloads.workload import NothingToDo, step

KEYS: Final = 5120
LEASED_KEYS: Final = 1152
LEASES: Final = 2100
LIST_EVERY: Final = 150  # leases
VALUE_BYTES: Final = 1_100_000  # over 1 MiB; two of them are more than a watch fragment holds
KEY_BYTES: Final = 5000


class Bulk(Stress):
    """Thousands of keys and leases, revisions with thousands of changes, long keys, values of over 1 MiB, and
    fragmented watch responses."""

    checks = ("etcd", "watch", "lease")
    needs = ("KV/Put",)

    @step(20)
    @limited(1)
    async def many_keys(self) -> None:
        begin, end = self.span("many")
        await self.fill(begin, KEYS)
        await self.read_all(begin, end)
        await self.etcd.range(begin, end, limit=self.scaled(KEYS // 2), keys_only=True)
        await self.etcd.range(begin, end, limit=3, sort_target="MOD", sort_order="DESCEND")
        with suppress(RpcError):  # not offered before 3.7
            await self.etcd.collect("KV/RangeStream", get(begin, end).request_range)
        await self.etcd.delete(begin, end, prev_kv=True)
        await self.etcd.range(begin, end)

    @step(20)
    @limited(2)
    async def many_keys_on_a_lease(self) -> None:
        """Attaches many keys to a lease and revokes it, which deletes them all in one revision.

        One watcher receives that revision live, and another starts later and gets it from the store's
        history.
        """
        begin, end = self.span("leased")
        lease = await self.etcd.grant(600)
        await self.fill(begin, LEASED_KEYS, lease=lease)
        await self.read_all(begin, end)
        before = (await self.etcd.time_to_live(lease, keys=True)).header.revision
        async with watching(self.etcd) as group:
            await group.add(begin, end, prev_kv=True)
            await self.etcd.revoke(lease)
            await self.etcd.range(begin, end)
            await group.add(begin, end, start_revision=before + 1)
            await group.reach((await self.etcd.put(begin, self.fresh())).header.revision)

    @step(20)
    @limited(1)
    async def many_deletes_in_a_txn(self) -> None:
        begin, end = self.span("txn")
        await self.fill(begin, LEASED_KEYS)
        last = f"{begin}last"
        await self.etcd.put(last, self.fresh())
        newest = (await self.etcd.put(last, self.fresh())).header.revision
        all_older = compare(begin, "mod", "<", newest, end)  # false only for the last key
        await self.etcd.txn([all_older], [], [delete(begin, end, prev_kv=True)])
        await self.etcd.range(begin, end)

    async def read_all(self, begin: str, end: str) -> None:
        await self.etcd.insist("KV/Range", get(begin, end).request_range)
        both = get(begin, end), get(begin, end, count_only=True)
        await self.etcd.insist("KV/Txn", pb.TxnRequest(success=both))

    @step(20)
    @limited(1)
    async def large_values(self) -> None:
        begin, end = self.span("large")
        first, second = (begin.ljust(self.scaled(KEY_BYTES), "k") + last for last in "12")
        size = self.scaled(VALUE_BYTES)
        await self.etcd.put(first, self.fresh_bytes(size))
        await self.etcd.txn(success=[put(second, self.fresh_bytes(size)), get(first)])
        await self.etcd.range(begin, end)
        async with watching(self.etcd) as group:
            await group.add(begin, end, prev_kv=True, fragment=True)
            await self.etcd.delete(begin, end)
            await group.reach((await self.etcd.put(begin, self.fresh())).header.revision)

    @step(10)
    async def many_leases(self) -> None:
        """Grants one more lease, until the run has thousands.

        A quarter of them expire during the run. A new leader has to spread out the expiry of the others.
        """
        shared = self.place.shared
        if shared.setdefault("leases", 0) >= self.scaled(LEASES):
            raise NothingToDo
        lease = await self.etcd.grant(self.pick(3, 120, 120, 120))
        granted = shared["leases"] = shared["leases"] + 1
        if self.one_in(10):
            await self.etcd.put(f"{self.prefix}/lease/{granted}", self.fresh(), lease=lease)
        if granted % LIST_EVERY == 0 and not self.place.confined:
            await self.etcd.range(self.a_key())  # the list is local: this brings the member up to date
            await self.etcd.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())
        await asyncio.sleep(0.001 * self.settings.clients)

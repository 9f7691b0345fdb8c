"""The `edges` workload: unusual requests, each followed by a read of its effect.

Every seed takes every step.
"""

from __future__ import annotations

from typing import Any, Final

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import compare, delete, get, put, txn
from gauntlet.workloads.stress import limited
from gauntlet.workloads.watch_group import watching
from gauntlet.workloads.workload import NothingToDo, Workload, step

LARGE: Final = 70_000  # bytes: more than a 16-bit length, or HTTP/2's initial window
# What a text column, a C string, trimming or Unicode normalization would change.
ENDINGS: Final = (b"\0", b"\0x", b"\xff", b"\xc3", b" ", b"\r\n", b"'\\%", "e\u0301\U0001f600".encode())
TTL: Final = 60


class Edges(Workload):
    """Binary keys and values, a rare large value, comparisons with missing keys, keys that change their
    lease, and watches from a future revision, each followed by a read of the result."""

    checks = ("etcd", "watch", "lease")
    needs = ("KV/Put", "KV/Range")

    @property
    def own(self) -> bytes:
        """A key that only this client writes, so that other clients' writes cannot hide a wrong result."""
        return f"{self.prefix}/own/{self.place.number}/".encode()

    async def write(self, key: bytes, value: bytes, depth: int, **fields: Any) -> int:
        """Puts `key`, nested inside `depth` transactions, and returns the revision of the write."""
        if not depth:
            return (await self.etcd.put(key, value, **fields)).header.revision
        operation = put(key, value, **fields)
        for _ in range(depth - 1):
            operation = txn(success=[operation])
        return (await self.etcd.txn(success=[operation])).header.revision

    async def round_trip(self, key: bytes, value: bytes, depth: int) -> None:
        await self.write(key, value, depth)
        await self.etcd.range(key)
        await self.etcd.txn([compare(key, "value", "=", value)], [get(key), delete(key, prev_kv=True)])

    @step(3)
    async def binary(self) -> None:
        text = self.fresh().encode() + self.pick(*ENDINGS)
        value = self.pick(b"", text, text, self.fresh_bytes(), self.fresh_bytes(300))
        await self.round_trip(self.own + self.pick(*ENDINGS), value, self.pick(0, 0, 1, 2))

    @step(3)
    @limited(1)
    async def large(self) -> None:
        if self.place.confined:
            raise NothingToDo
        for depth in (0, 1):
            await self.round_trip(self.own, self.fresh_bytes(LARGE), depth)

    @step(2)
    async def compare_missing(self) -> None:
        """Sends txns that compare a key that does not exist.

        A missing key has 0 for each numeric field, but no value, so every comparison of its value fails.
        """
        key = self.own + b"missing"
        target = self.pick("version", "create", "mod", "lease")
        of_value = compare(key, "value", *self.pick(("=", ""), ("!=", "x"), ("<", "x")))
        of_number = compare(key, target, self.pick("=", "!=", "<", ">"), self.pick(0, 1))
        for comparison in (of_value, of_number):
            comparison.range_end = self.pick(b"", b"", key + b"0")
            await self.etcd.txn([comparison], [get(key)], [txn([comparison], [get(key)])])

    @step(2)
    async def change_lease(self) -> None:
        """Detaches keys from a lease or moves them to another in several ways, then revokes both leases.

        A revocation must delete only the keys that are still attached to the lease.
        """
        old, new = await self.etcd.grant(TTL), await self.etcd.grant(TTL)
        begin, end = self.own + b"leased/", self.own + b"leased0"
        keys = plain, in_txn, moved, kept, recreated = [begin + b"%d" % number for number in range(5)]
        await self.etcd.txn(success=[put(key, self.fresh(), lease=old) for key in keys])
        await self.etcd.txn(success=[put(in_txn, self.fresh()), delete(recreated)])
        await self.etcd.put(plain, self.fresh())
        await self.write(moved, self.fresh_bytes(), self.pick(0, 1), lease=new)
        await self.etcd.txn(
            success=[put(kept, self.fresh(), ignore_lease=True), put(recreated, self.fresh())]
        )
        await self.etcd.time_to_live(old, keys=True)
        for lease in (old, new):
            await self.etcd.revoke(lease)
            await self.etcd.range(begin, end)
            if not self.place.confined:  # the list would show other people's leases
                await self.etcd.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())

    @step(2)
    async def watch_ahead(self) -> None:
        """Writes a key under two watches: one with previous values, and one that starts at a future revision.

        The second watch must receive nothing before its start revision.
        """
        revision = await self.write(self.own, self.fresh_bytes(), 0)
        async with watching(self.etcd) as ahead, watching(self.etcd) as present:
            await ahead.add(self.own, start_revision=revision + self.pick(3, 50, 100_000, 100_000))
            await present.add(self.own, prev_kv=True)
            for depth in (0, 1):
                await self.write(self.own, self.fresh_bytes(), depth)
            await present.reach((await self.etcd.delete(self.own)).header.revision)

"""The `register` workload, which reads and writes the current values of single keys."""

from __future__ import annotations

from gauntlet.workloads.client import compare, get, put
from gauntlet.workloads.workload import Workload, step


class Register(Workload):
    """Reads, writes, deletes and compare-and-swaps of a few keys."""

    needs = ("KV/Put", "KV/Range")

    async def begin(self) -> None:
        self.seen: dict[str, int] = {}  # key -> the mod_revision that this client was shown last

    @step(44)
    async def read(self) -> None:
        key = self.a_key()
        answer = await self.etcd.range(key)
        self.seen[key] = answer.kvs[0].mod_revision if answer.kvs else 0

    @step(30)
    async def write(self) -> None:
        key = self.a_key()
        self.seen[key] = (await self.etcd.put(key, self.fresh())).header.revision

    @step(20)
    async def swap(self) -> None:
        key = self.a_key()
        unchanged = compare(key, "mod", "=", self.seen.get(key, 0))
        answer = await self.etcd.txn([unchanged], [put(key, self.fresh())], [get(key)])
        self.seen[key] = answer.header.revision if answer.succeeded else 0

    @step(6)
    async def delete(self) -> None:
        await self.etcd.delete(self.a_key())

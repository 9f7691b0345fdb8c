"""The `txn` workload, which sends random transactions over many keys."""

from __future__ import annotations

from typing import Any

from gauntlet.api.messages import mvccpb
from gauntlet.workloads import client as etcd
from gauntlet.workloads.kv import range_options
from gauntlet.workloads.workload import Workload, step


class Txn(Workload):
    """Transactions on many keys, including nested and empty ones, all comparisons and reads of the past."""

    checks = ("etcd", "watch")
    needs = ("KV/Txn", "KV/Put")

    async def begin(self) -> None:
        self.revision = 0
        self.seen = mvccpb.KeyValue(key=self.a_key().encode())  # the pair that this client read last
        self.lease = await self.etcd.grant(600) if self.often("leases") else 0

    def a_compare(self) -> Any:
        """Returns a random txn comparison.

        Half of them use the key-value pair read last, so that `=` can hold.
        """
        seen, target = self.seen, self.pick("version", "create", "mod", "value", "lease")
        recent = self.random.randint(max(0, self.revision - 20), self.revision)
        operands: dict[str, Any] = {"value": seen.value, "lease": self.pick(seen.lease, self.lease)}
        if self.one_in(2):
            key = seen.key.decode()
            operands |= {"version": seen.version, "create": seen.create_revision, "mod": seen.mod_revision}
        else:
            key = self.a_key()
            operands |= {"version": self.random.randrange(4), "create": recent, "mod": recent}
        ends = self.a_key() + "0" if self.often("range_compare") else b""
        return etcd.compare(key, target, self.pick("=", "!=", ">", "<"), operands[target], ends)

    def an_operation(self, free: list[str], depth: int) -> Any:
        """Returns a random txn operation: a get, a put, a delete or a nested txn.

        A write takes its key out of `free`, so no key is written twice in one branch. Nested txns on other
        branches can still overlap, and etcd must refuse those.
        """
        if depth < 2 and self.often("nested"):
            return etcd.txn(*self.a_txn(free, depth + 1))
        if free and self.one_in(2):
            key = free.pop()
            prev_kv = self.often("prev_kv")
            if self.one_in(4):
                return etcd.delete(key, f"{key}/" if self.often("delete a range") else "", prev_kv=prev_kv)
            if self.often("touch"):  # the txn is refused where there is no such key
                kept: dict[str, Any] = self.pick(
                    {"ignore_value": True}, {"value": self.fresh(), "ignore_lease": True}
                )
                return etcd.put(key, prev_kv=prev_kv, **kept)
            return etcd.put(key, self.fresh(), lease=self.pick(0, self.lease), prev_kv=prev_kv)
        end = f"{self.prefix}0" if self.often("list") else ""
        return etcd.get(self.a_key(), end, **range_options(self, self.revision))

    def a_txn(self, free: list[str], depth: int = 0) -> tuple[list[Any], list[Any], list[Any]]:
        compares = [self.a_compare() for _ in range(self.random.randrange(3))]
        # Both ways may write the same keys: only one is taken.
        ways = [
            [self.an_operation(keys, depth) for _ in range(self.random.randrange(4))]
            for keys in (free, free.copy())
        ]
        return compares, ways[0], ways[1]

    @step(8)
    async def transact(self) -> None:
        free = self.random.sample(self.keys, len(self.keys))
        self.revision = (await self.etcd.txn(*self.a_txn(free))).header.revision

    @step(0.5)
    async def compare_what_is_written(self) -> None:
        """Sends a txn that puts a key and then compares that key in a nested txn.

        The comparison must see the state before the outer txn, not the value just written.
        """
        key, value = self.a_key(), self.fresh()
        inner = etcd.txn([etcd.compare(key, "value", self.pick("=", "!="), value)], [etcd.get(key)])
        self.revision = (await self.etcd.txn((), [etcd.put(key, value), inner])).header.revision

    @step(3)
    async def read(self) -> None:
        answer = await self.etcd.range(self.a_key())
        self.revision, self.seen = answer.header.revision, next(iter(answer.kvs), self.seen)

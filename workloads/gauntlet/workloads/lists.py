"""The `append` and `wr` workloads: transactions over lists and registers, whose values show what each one
read.
"""

from __future__ import annotations

from typing import Any

from gauntlet.workloads.client import compare, get, put
from gauntlet.workloads.retiring import Retiring
from gauntlet.workloads.workload import Workload, step

WRITES = 24  # of one key


class Append(Workload):
    """Transactions that read lists and append to them, to expose dependency cycles."""

    checks = ("txn", "etcd")
    needs = ("KV/Put", "KV/Range")
    write = "append"

    def value(self, text: str) -> Any:
        return text.split()

    def written(self, before: str, value: str) -> str:
        return f"{before} {value}".strip()

    @step(1)
    async def transact(self) -> None:
        """Runs a random transaction of reads and writes, using optimistic concurrency.

        It reads the keys first and commits only if none has changed since, so the reads are atomic with the
        writes.
        """
        micros: list[list[Any]] = []
        series = Retiring.of(self, WRITES)
        for _ in range(self.random.randint(1, 4)):
            key = self.a_key()
            if self.one_in(2):
                micros.append([self.write, series.to_write(key), self.fresh()])
            else:
                micros.append(["r", series.current(key), None])
        keys = list(dict.fromkeys(key for _, key, _ in micros))
        async with self.etcd.operation("txn", self.prefix, "txn", micros) as done:
            shown = await self.etcd.txn((), [get(key) for key in keys])
            held, unchanged = {}, []
            for key, one in zip(keys, shown.responses, strict=True):
                kvs = one.response_range.kvs
                held[key] = kvs[0].value.decode() if kvs else ""
                unchanged.append(compare(key, "mod", "=", kvs[0].mod_revision if kvs else 0))
            told, now = [], dict(held)
            for kind, key, value in micros:
                if kind == "r":
                    told.append([kind, key, self.value(now[key]) if now[key] else None])
                else:
                    now[key] = self.written(now[key], value)
                    told.append([kind, key, value])
            writes = [put(key, now[key]) for key in keys if now[key] != held[key]]
            answer = await self.etcd.txn(unchanged, [*writes, *(get(key) for key in keys)])
            done.happened = answer.succeeded
            done.answer = {"txn": told, "revision": answer.header.revision}


class WR(Append):
    """Transactions that read registers and write them, to expose dependency cycles."""

    write = "w"

    def value(self, text: str) -> Any:
        return text

    def written(self, before: str, value: str) -> str:
        return value

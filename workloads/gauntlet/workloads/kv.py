"""The `kv` workload, which exercises the whole KV API on a few keys."""

from __future__ import annotations

from typing import Any

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.workload import Workload, step

REVISIONS = (
    *("revision", "min_mod_revision", "max_mod_revision"),
    *("min_create_revision", "max_create_revision"),
)
STREAMED = ("limit", "revision", "serializable", "keys_only", "count_only")


def range_options(of: Workload, revision: int) -> dict[str, Any]:
    """Returns a random subset of RangeRequest options with random values, so that every combination occurs.

    `revision` is the newest revision that the client knows.
    """
    revisions = range(max(1, revision - 40), revision + 1)
    drawn: dict[str, Any] = {
        "limit": of.random.randint(1, len(of.keys)),
        "sort_order": of.pick(*pb.RangeRequest.SortOrder.values()),
        "sort_target": of.pick(*pb.RangeRequest.SortTarget.values()),
        "serializable": True,
        "keys_only": True,
        "count_only": True,
        **{name: of.pick(*revisions) if revision else 0 for name in REVISIONS},
    }
    return {name: value for name, value in drawn.items() if of.often(name)}


class KV(Workload):
    """Reads with every option, puts, deletes of keys and ranges, serializable reads, and compactions."""

    checks = ("etcd", "watch")
    needs = ("KV/Put", "KV/Range")

    async def begin(self) -> None:
        self.revision = 0  # the newest that this client was shown
        self.streams = True  # until a server says that it has none

    def some_range(self) -> tuple[str, str]:
        """Returns a random key and range end that select one key, several, or up to all of the workload's
        keys.
        """
        key = self.a_key()
        return key, self.pick("", "", max(key, self.a_key()) + "0", f"{self.prefix}0")

    @step(10)
    async def get(self) -> None:
        self.revision = (await self.etcd.range(self.a_key())).header.revision

    @step(6)
    async def list(self) -> None:
        answer = await self.etcd.range(*self.some_range(), **range_options(self, self.revision))
        self.revision = answer.header.revision

    @step(1)
    async def list_in_pieces(self) -> None:
        """Reads a random range with RangeStream, which supports only key order and no filters.

        Servers before 3.7 lack that RPC.
        """
        self.pick(*([True] if self.streams else []))
        key, end = (each.encode() for each in self.some_range())
        options = range_options(self, self.revision)
        taken = {name: value for name, value in options.items() if name in STREAMED}
        try:
            await self.etcd.collect("KV/RangeStream", pb.RangeRequest(key=key, range_end=end, **taken))
        except RpcError as error:
            self.streams = error.code is not Code.UNIMPLEMENTED
            raise

    @step(12)
    async def put(self) -> None:
        answer = await self.etcd.put(self.a_key(), self.fresh(), prev_kv=self.often("prev_kv"))
        self.revision = answer.header.revision

    @step(1)
    async def touch(self) -> None:
        """Sends a put that keeps the key's value (`ignore_value`) or its lease (`ignore_lease`)."""
        kept: dict[str, Any] = self.pick(
            {"ignore_value": True}, {"value": self.fresh(), "ignore_lease": True}
        )
        await self.etcd.put(self.a_key(), prev_kv=self.often("prev_kv"), **kept)

    @step(3)
    async def delete(self) -> None:
        await self.etcd.delete(*self.some_range(), prev_kv=self.often("prev_kv"))

    @step(0.2)
    async def compact(self) -> None:
        await self.etcd.compact(self.revision - self.pick(0, 0, 1, 10), physical=self.often("physical"))

"""The `overload` workload: more work than a member can do in time, and then ordinary traffic again.

Probe clients make all calls that are expected to fail. The others pause during a burst, so that their calls
show whether the cluster has recovered.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import HURRY, Client, get, put
from gauntlet.workloads.stress import Stress, limited, small_requests
from gauntlet.workloads.workload import NothingToDo, Swarm, step, together

CALLERS, CALLS = 24, 20  # of a burst, and of each caller
BURST_SECONDS: Final = 1.5  # at most
KEYS: Final = 256  # that a call makes the member sort
SORTS: Final = 4  # in a call
OVERSIZED: Final = (40_000, 1_600_000, 2_200_000)  # bytes: over the small limit, the default, and gRPC's
SEGMENT_WRITES, SEGMENT_BYTES = 65, 1_000_000  # a segment of etcd's write-ahead log has 64 MB


class Overload(Stress):
    """Bursts of expensive calls that are abandoned at once, and requests over the size limits, with ordinary
    traffic in between."""

    needs = ("KV/Put",)
    completes_steps = False  # no traffic would follow to show the recovery

    @classmethod
    def needs_whole_cluster(cls) -> bool:
        """Returns True, because this load would slow down other users of the cluster."""
        return True

    @classmethod
    def flags(cls, swarm: Swarm) -> Sequence[str]:
        return small_requests(swarm)

    @contextmanager
    def overloading(self) -> Iterator[None]:
        active = self.place.shared.setdefault("overloading", set())
        active.add(self)
        try:
            yield
        finally:
            active.remove(self)

    @step(1)
    async def write_and_read(self) -> None:
        if self.place.shared.get("overloading"):
            raise NothingToDo
        await Stress.write_and_read(self)

    @step(5)
    @limited(4)
    async def burst(self) -> None:
        await self.fill(self.span("sorted")[0], KEYS)
        name = f"callers of {self.etcd.member}"
        if name not in self.place.shared:
            self.place.shared[name] = [self.probe() for _ in range(CALLERS)]
        with self.overloading():
            await together(map(self.flood, self.place.shared[name]))

    async def flood(self, etcd: Client) -> None:
        """Sends a burst of expensive txns through `etcd`, with timeouts so short that they are abandoned.

        A read before the burst opens the connection, and a put after it waits for the member's backlog.
        """
        await etcd.range(self.a_key())
        sorts = [get(*self.span("sorted"), limit=1, sort_target="VALUE", sort_order="DESCEND")] * SORTS
        now = asyncio.get_running_loop().time
        until = now() + BURST_SECONDS
        for _ in range(CALLS):
            if now() > until:
                break
            writes = [put(self.a_key(), self.fresh())] if self.one_in(2) else []
            with suppress(RpcError):
                request = pb.TxnRequest(success=sorts + writes)
                await etcd.call("KV/Txn", request, timeout=self.pick(0.9 * HURRY, 0.05))
        await etcd.insist("KV/Put", put(self.a_key(), self.fresh()).request_put)

    @step(5)
    @limited(1)
    async def exceed_the_request_limit(self) -> None:
        etcd, key = self.probe(), f"{self.prefix}/oversized"
        for size in OVERSIZED:
            with suppress(RpcError):
                await etcd.put(key, self.fresh().ljust(size, "v"))
            await etcd.delete(key, prev_kv=True)

    @step(5)
    @limited(1)
    async def fill_a_log_segment(self) -> None:
        """Sends enough large txns to fill a segment of the write-ahead log.

        This happens in a quarter of the runs. The padding is in the branch that is not taken, so it reaches
        the log but not the database.
        """
        if small_requests(self.swarm) or not self.swarm.share("log segment", (0.0, 1.0)):
            return
        etcd, padding = self.probe(), put(self.a_key(), "v" * SEGMENT_BYTES)
        shared = self.place.shared
        while shared.setdefault("logged", 0) < SEGMENT_WRITES:
            await etcd.txn([], [put(self.a_key(), self.fresh())], [padding])
            shared["logged"] += 1

"""The `heavy` workload, which makes as many calls as the machine can send and check."""

from __future__ import annotations

from typing import Final

from gauntlet.workloads.client import Client, compare, put
from gauntlet.workloads.workload import Workload, step, together

LANES: Final = 16  # calls that a client has in flight
CALLS: Final = 8  # of each lane in a step
SPREAD: Final = 64  # keys for each of --keys, so that some swaps succeed among hundreds of callers


class Heavy(Workload):
    """Reads, writes and compare-and-swaps, with 16 calls in flight for each client. A step is 128 calls."""

    checks = ("etcd", "watch")
    needs = ("KV/Put",)
    stress = True
    epoch_seconds = 15.0

    @classmethod
    def needs_whole_cluster(cls) -> bool:
        """Returns True, because this load would slow down other users of the cluster."""
        return True

    async def begin(self) -> None:
        self.seen: dict[str, int] = self.place.shared.setdefault("seen", {})  # key -> its mod_revision
        self.lanes = self.place.lanes(self.etcd.member, LANES)
        for lane in self.lanes:
            lane.only = self.etcd.only

    @step(1)
    async def burst(self) -> None:
        await together(map(self.calls, self.lanes))

    async def calls(self, etcd: Client) -> None:
        draw, keys = self.random.random, SPREAD * len(self.keys)
        for _ in range(CALLS):
            key, kind = f"{self.prefix}/{int(draw() * keys)}", draw()
            if kind < 0.5:
                kvs = (await etcd.range(key)).kvs
                self.seen[key] = kvs[0].mod_revision if kvs else 0
            elif kind < 0.85:
                self.seen[key] = (await etcd.put(key, self.fresh())).header.revision
            else:
                unchanged = compare(key, "mod", "=", self.seen.get(key, 0))
                response = await etcd.txn([unchanged], [put(key, self.fresh())])
                if response.succeeded:
                    self.seen[key] = response.header.revision

"""The legacy `Probe` workload, kept for programs written for earlier releases that name or extend it.

The probes that a run uses are in chase.py.
"""

from __future__ import annotations

import asyncio
from typing import Final

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import Client
from gauntlet.workloads.workload import Workload, beside, step

EVERY: Final = 0.15  # seconds between two writes at one member
PATIENCE: Final = 0.2  # seconds for a call


class Probe(Workload):
    """Each member is written to, and what it acknowledges is read at once from all others.

    When a leader is lost, ordinary clients soon all block on a write until their timeout, and so miss the
    moment in which two members believe that they lead. These clients use short timeouts, and their readers
    never write.
    """

    mixes = False  # it is there already, once for each member

    async def begin(self) -> None:
        self.news = asyncio.Event()
        self.readers: list[asyncio.Event] = self.place.shared.setdefault("readers", [])
        self.readers.append(self.news)

    @step(1)
    async def write(self) -> None:
        request = pb.PutRequest(key=f"{self.prefix}/{self.etcd.member}".encode(), value=self.fresh().encode())
        await self.etcd.call("KV/Put", request, timeout=PATIENCE)
        for news in self.readers:
            if news is not self.news:
                news.set()
        await asyncio.sleep(EVERY)

    @beside
    async def read(self, etcd: Client) -> None:
        await self.news.wait()
        self.news.clear()
        request = pb.RangeRequest(key=f"{self.prefix}/".encode(), range_end=f"{self.prefix}0".encode())
        await etcd.call("KV/Range", request, timeout=PATIENCE)

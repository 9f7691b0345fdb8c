"""A workload that programs of earlier releases may name or extend. The probes of a run are in chase.py."""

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

    When a leader is lost, the other clients soon all wait for a write, until their time-out. So they sleep
    through the moment in which two members believe that they lead. These give a call up soon, and the one who
    reads never writes.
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

"""The final reads of a run: after the faults, every key is read at every member.

They are ordinary operations of the history, so the checks compare them with all the rest. A write that a
member lost thus shows even if no client read it there before.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence, Set
from typing import Protocol

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import Avoided, Client
from gauntlet.workloads.workload import exits_as_errors

READ_ATTEMPTS = 3  # of one final read; each is recorded as an operation of its own
_ASK_AGAIN = 0.1  # seconds between two rounds of questions


class Writer(Protocol):
    async def finish(self, etcd: Client) -> None:
        """Reads back, through `etcd`, everything that this workload wrote."""


async def final_reads(
    workloads: Sequence[Writer], clients: Mapping[str, Client], attempts: int = READ_ATTEMPTS
) -> None:
    """Reads everything that the workloads wrote, at all members concurrently."""

    async def ask(workload: Writer, client: Client) -> None:
        for _ in range(attempts):
            with contextlib.suppress(RpcError, TimeoutError, Avoided), exits_as_errors():
                await workload.finish(client)
                return

    for workload in workloads:
        await asyncio.gather(*(ask(workload, client) for client in clients.values()))


async def until_leases_end(etcd: Client, leases: Set[int], seconds: float) -> None:
    """Waits until the member lists none of `leases`, for at most `seconds`."""
    deadline = asyncio.get_running_loop().time() + seconds
    while asyncio.get_running_loop().time() < deadline:
        with contextlib.suppress(RpcError):
            listed = (await etcd.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())).leases
            if leases.isdisjoint(each.ID for each in listed):
                return
        await asyncio.sleep(4 * _ASK_AGAIN)

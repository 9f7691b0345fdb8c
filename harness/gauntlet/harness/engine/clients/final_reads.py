"""After the faults: every member is asked for every key.

The final reads are ordinary operations of the history, so the checkers hold them against all the rest: a
write that a member lost shows even if nobody asked it again before.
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
        """Reads everything that it wrote."""


async def final_reads(
    workloads: Sequence[Writer], clients: Mapping[str, Client], attempts: int = READ_ATTEMPTS
) -> None:
    """Every member at once is asked for everything that the workloads wrote."""

    async def ask(workload: Writer, client: Client) -> None:
        for _ in range(attempts):
            with contextlib.suppress(RpcError, TimeoutError, Avoided), exits_as_errors():
                await workload.finish(client)
                return

    for workload in workloads:
        await asyncio.gather(*(ask(workload, client) for client in clients.values()))


async def until_leases_end(etcd: Client, leases: Set[int], seconds: float) -> None:
    """Until the member lists none of them, for so many seconds at the most."""
    deadline = asyncio.get_running_loop().time() + seconds
    while asyncio.get_running_loop().time() < deadline:
        with contextlib.suppress(RpcError):
            listed = (await etcd.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())).leases
            if leases.isdisjoint(each.ID for each in listed):
                return
        await asyncio.sleep(4 * _ASK_AGAIN)

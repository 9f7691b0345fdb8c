"""What a scripted run hands to the scenario that directs it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.engine.connecting.application import Application
from gauntlet.harness.engine.connecting.clients import ClientPool
from gauntlet.harness.engine.final_checks.audit import Audit
from gauntlet.harness.engine.load.workloads import Load
from gauntlet.harness.engine.prepare import PreparedRun
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.harness.faults.blocks import Blocks
from gauntlet.harness.faults.leader import LeaderObserver
from gauntlet.workloads.client import Avoided, Client, compare, put
from gauntlet.workloads.workload import has_begun

BEGIN_SECONDS: Final = 10.0  # for the workloads to set up their keys
_LOOK_AGAIN: Final = 0.05


@dataclass(frozen=True, slots=True)
class Controls:
    run: PreparedRun
    blocks: Blocks
    clients: ClientPool
    load: Load
    leader: LeaderObserver
    relay: Application | None
    """Records other client libraries, where they can connect."""
    follow_members: Callable[[], Awaitable[None]]
    """Has to be called after a member was added or removed."""
    audit: Audit
    clock: RunClock
    """The clock by which the history records its times."""

    def connect(self, member: str) -> Client:
        """Returns a new client whose calls count as the load's."""
        client = self.clients.connect(member)
        self.load.adopt(client)
        return client

    async def wait_for_load(self) -> None:
        """Waits until the workloads take their steps, so that the first fault meets them."""
        await _wait_until(lambda: all(map(has_begun, self.load.workloads)), BEGIN_SECONDS)

    async def complete_evidence(self, seconds: float) -> None:
        """Gives the workloads so long for the calls that they need and that have not succeeded yet.

        Without a workload, a scenario may have made no write at all, or only some that were meant to fail.
        One write then shows that the cluster serves after it. A scenario that did nothing gets none.
        """
        if self.load.workloads:
            await _wait_until(lambda: not self.load.evidence.missing, seconds)
        elif self.blocks.has_begun_any or self.load.usage.calls:
            key = f"{self.run.prefix}/end-of-scenario"
            client = self.connect(next(iter(self.run.target.members)))
            with suppress(RpcError, Avoided):
                request = pb.TxnRequest(compare=[compare(key, "mod", "=", 0)], success=[put(key, "1")])
                await client.insist("KV/Txn", request)


Script = Callable[[Controls], Awaitable[None]]
"""Takes the place of the schedule in a scripted run. The load lasts until it returns."""


async def _wait_until(condition: Callable[[], bool], seconds: float) -> None:
    now = asyncio.get_running_loop().time
    deadline = now() + seconds
    while not condition() and now() < deadline:  # noqa: ASYNC110 - the load has no event to wait for
        await asyncio.sleep(_LOOK_AGAIN)

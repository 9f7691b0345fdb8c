"""The nemesis that leaves the faults to a script: a test's scenario, or a sequence of conformance."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import replace
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.engine.nemesis.base import OVERTIME, Nemesis
from gauntlet.harness.faults.fault import ROOT
from gauntlet.harness.faults.injection.scenario_controlled_faults import Blocks
from gauntlet.harness.targets.current_members import death_in, follow_membership
from gauntlet.harness.tools.cancel_safe_asyncio import wait_until
from gauntlet.workloads.client import Avoided, compare, put
from gauntlet.workloads.workload import has_begun

BEGIN_SECONDS: Final = 10.0  # for the workloads to set up their keys

Script = Callable[[LiveRun, Blocks], Awaitable[None]]
"""A function that injects a run's faults in place of a schedule. The load lasts until it returns."""


class Scripted(Nemesis):
    outlasts_a_crash = True

    def __init__(self, live: LiveRun, script: Script) -> None:
        super().__init__(live)
        self._script = script

    async def run(self) -> None:
        live, journal = self._live, self._live.journal
        over = live.schedule.over = live.schedule.over or asyncio.Event()
        context = replace(live.context, scripted=True)
        try:
            async with Blocks(live.schedule, context, live.clock, journal.note_broken_faults) as blocks:
                # The first fault has to meet the workloads.
                await wait_until(lambda: all(map(has_begun, live.load.workloads)), BEGIN_SECONDS)
                await self._script(live, blocks)
            await self._follow_changes_by_clients()
            if not (journal.note_deaths() or journal.members.faults_broke_off):
                await self._complete_evidence(blocks)
        finally:
            over.set()

    async def notice_removals(self) -> None:
        if not self._live.journal.members.died and death_in(self._live.run.target):
            await self._follow_changes_by_clients()

    async def _follow_changes_by_clients(self) -> None:
        """Updates the run's list of members, which a scenario may have changed through a client."""
        run = self._live.run
        before = list(run.target.members)
        await follow_membership(run.target, (ROOT, ROOT) if run.plan.auth else None)
        if list(run.target.members) != before:
            await self._live.follow_members()

    async def _complete_evidence(self, blocks: Blocks) -> None:
        """Waits briefly, after the script, until each RPC that the workloads need has succeeded once.

        Without a workload it sends one write instead, to show that the cluster still serves: the scenario may
        have made no writes, or only some that were meant to fail. It sends none if the scenario did nothing.
        """
        run, load = self._live.run, self._live.load
        if load.workloads:
            await wait_until(lambda: not load.evidence.missing, OVERTIME)
        elif blocks.has_begun_any or load.usage.calls:
            key = f"{run.prefix}/end-of-scenario"
            client = self._live.connect(next(iter(run.target.members)))
            if scenario := self._live.journal.members.scenario:
                scenario.background.append(client.number)
            with suppress(RpcError, Avoided):
                request = pb.TxnRequest(compare=[compare(key, "mod", "=", 0)], success=[put(key, "1")])
                await client.insist("KV/Txn", request)

"""A run that is connected to its cluster: what the load, the nemesis and the final checks work with."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import Any

from gauntlet.checkers.facts import Facts
from gauntlet.harness.confinement.claim import Claim
from gauntlet.harness.engine.audit.audit import Audit
from gauntlet.harness.engine.clients.direct_connections import Connections
from gauntlet.harness.engine.clients.pool import ClientPool
from gauntlet.harness.engine.liveness.trial_runner import Trials
from gauntlet.harness.engine.load.application import Application
from gauntlet.harness.engine.load.run_clients import Load
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.engine.progress import Stop
from gauntlet.harness.engine.recorder import Recorder, RunClock
from gauntlet.harness.engine.recording.cluster_journal import Journal
from gauntlet.harness.engine.recording.epoch_carryover import Carry
from gauntlet.harness.faults.fault import FaultContext
from gauntlet.harness.faults.injection.execute_schedule import Schedule
from gauntlet.harness.faults.observers.status_poller import MemberObserver
from gauntlet.workloads.client import Client


@dataclass(frozen=True, slots=True)
class LiveRun:
    run: PreparedRun
    facts: Facts
    journal: Journal
    stop: Stop
    stack: AsyncExitStack
    """The exit stack that is closed when the run is done with this cluster."""
    until_recovery: AsyncExitStack
    """The exit stack that is closed when the members have recovered from the load."""
    claim: Claim | None
    """The run's claim on its key prefix on an external cluster. A disposable cluster needs none."""
    clock: RunClock
    """The clock by which the history records its times."""
    recorder: Recorder
    carry: Carry | None
    """Collects the records that the next part (epoch) of a long run needs from this part's history. None if
    no part can follow.
    """
    clients: ClientPool
    connections: Connections
    load: Load
    members: MemberObserver
    observing: asyncio.Task[None]
    """The task that runs the member observer `members`. It ends only with an error."""
    trials: Trials
    audit: Audit
    application: Application | None
    """Relays and records the traffic of other client libraries. None if they cannot connect to this run."""
    context: FaultContext
    schedule: Schedule
    """The injector of all faults, with the run's timetable if it has one."""
    end_compaction_probe: Callable[[], Coroutine[Any, Any, None]]

    async def follow_members(self) -> None:
        """Makes the observers and the load use the members that the cluster has now."""
        await self.connections.follow_members()
        self.members.observe(self.connections.witnesses())
        await self.load.follow_members()

    def connect(self, member: str) -> Client:
        """Returns a new client of `member`, whose calls count as test traffic and not as the harness's
        own.
        """
        client = self.clients.connect(member)
        self.load.adopt(client)
        return client

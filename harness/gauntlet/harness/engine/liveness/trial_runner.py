"""Connects the clients that test whether each member still serves requests (liveness trials) and has
undamaged data (the audit), and runs those tests.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from gauntlet.checkers.facts import Facts
from gauntlet.harness.engine.clients.direct_connections import Connections
from gauntlet.harness.engine.clients.pool import ClientPool
from gauntlet.harness.engine.liveness.clear_induced_errors import Remedies
from gauntlet.harness.engine.liveness.history_summary_for_audit import Observed
from gauntlet.harness.engine.liveness.post_fault_trials import Liveness
from gauntlet.harness.engine.liveness.service_probes import Service, Services
from gauntlet.harness.engine.load.run_clients import Load
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.harness.engine.recording.cluster_journal import Journal
from gauntlet.harness.faults.observers.status_poller import MemberObserver
from gauntlet.harness.records.schema import Trial
from gauntlet.workloads.client import Client

TRIAL_SECONDS: Final = 600.0  # a trial ends its calls itself


@dataclass(frozen=True, slots=True)
class Trials:
    run: PreparedRun
    facts: Facts
    journal: Journal
    clients: ClientPool
    connections: Connections
    load: Load
    observed: Observed
    members: MemberObserver
    clock: RunClock

    def client_of(self, member: str, timeout: float | None = None) -> Client:
        """Returns a client that bypasses the links that faults break. Its calls do not count as load."""
        client = self.clients.of(
            self.connections.open(self.run.target.tested_endpoints[member]), member, timeout
        )
        self.load.hidden.append(client.number)
        return client

    def connect(self, area: str) -> Services:
        """Connects to the current members, and returns the helper that tests whether they serve each kind of
        request. It writes its keys below `area`, within the run's key prefix.
        """
        pairs = {
            member: (self.client_of(member, TRIAL_SECONDS), self.client_of(member, TRIAL_SECONDS))
            for member in self.run.target.tested_endpoints
        }
        store = self.connections.store
        return Services(self.run, self.facts, self.load.usage, self.observed, pairs, store, area)

    async def make(self, services: Services, wanted: Iterable[Service]) -> list[Trial]:
        """Tests that the members still serve each `wanted` kind of request, and returns a record of each
        test.

        `services` has the clients that send the requests. Returns an empty list if a member has died
        meanwhile, because that crash is then the finding.
        """
        # A loss of power can leave a login without a response, and a trial would wait for it to end.
        await self.clients.wait_for_logins()
        remedies = Remedies(self.run.plan, self.facts, services, self.observed)
        liveness = Liveness(
            self.run, services, remedies, self.connections.direct, lambda: self.members.term, self.clock
        )
        trials = await liveness.trials(wanted)
        return [] if self.journal.note_deaths() else trials

"""The load of a run: a workload for each client, and what runs beside them."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Any

from gauntlet.harness.confinement.guard import Guard
from gauntlet.harness.engine.clients import ClientPool
from gauntlet.harness.engine.prepare import PreparedRun
from gauntlet.harness.engine.recorder import Pace
from gauntlet.harness.engine.usage import Usage
from gauntlet.harness.faults.fault import MEMBERS, USERS
from gauntlet.harness.records.schema import Clients
from gauntlet.harness.targets import PROCESS
from gauntlet.workloads.client import Client
from gauntlet.workloads.maintenance import Maintenance
from gauntlet.workloads.probe import Probe
from gauntlet.workloads.registry import BUILT_IN, checks
from gauntlet.workloads.workload import Place, Settings, Workload


class Load:
    """Client i has its home at member i modulo their number."""

    def __init__(self, run: PreparedRun, clients: ClientPool, guard: Guard | None) -> None:
        plan, target = run.plan, run.target
        self.workloads: list[Workload] = []
        self.probes: list[Client] = []
        self.hidden: list[Client] = []  # the harness's own, whose calls users' checks do not see
        self.usage = Usage()
        self._prompt: list[int] = []
        self._own: list[Client] = []  # not the harness's, nor the administrator's
        kinds, members = [*run.workloads, *_beside(run)], list(target.members)
        settings = Settings(seed=plan.seed, clients=plan.clients, keys=plan.keys, prefix=run.prefix)
        shared: dict[type[Workload], dict[str, Any]] = {kind: {} for kind in kinds}
        pace = Pace(plan.rate)
        for number, kind in enumerate(kinds):
            connect = partial(self._noted, clients.connect, kind)
            etcd = connect(members[number % len(members)])
            etcd.only = frozenset(filter(None, plan.calls.split(",")))
            place = Place(
                *(etcd.number, members, connect, shared[kind], list(target.spares.values())),
                gateway=None if target.gateway is None else partial(self._noted, clients.by_gateway, kind),
                ours=target.can(PROCESS),
                whole=target.whole,
                new_lease=None if guard is None else guard.new_lease,
                addresses=target.reserved_addresses,
                connect_probe=partial(self._noted, clients.connect, Probe),
                connect_lanes=partial(self._lanes, clients, kind),
                pace=None if kind in (Probe, Maintenance) else pace.wait,
            )
            self.workloads.append(kind(etcd, settings, place))

    def _noted(self, connect: Callable[[str], Client], kind: type[Workload], member: str) -> Client:
        return self._note(connect(member), kind)

    def _lanes(self, clients: ClientPool, kind: type[Workload], member: str, count: int) -> list[Client]:
        return [self._note(client, kind) for client in clients.lanes(member, count)]

    def _note(self, client: Client, kind: type[Workload]) -> Client:
        if kind is Probe:
            self.probes.append(client)
        elif kind is not Maintenance:
            self._own.append(client)
            self.usage.clients.add(client.number)
            self._prompt += [client.number] * (kind in BUILT_IN)
        return client

    def reserved(self) -> dict[str, str]:
        """What faults have to leave to the workloads."""
        changed = [MEMBERS for each in self.workloads if each.spares]
        return dict.fromkeys(changed + [USERS for each in self.workloads if each.makes_users], "the workload")

    def record(self) -> Clients:
        own, probes, hidden = (
            [client.number for client in each] for each in (self._own, self.probes, self.hidden)
        )
        answered = any(client.answered for client in self._own)
        return Clients(own, answered, probes + hidden, self._prompt, hidden)


def _beside(run: PreparedRun) -> list[type[Workload]]:
    """Somebody administers the cluster, unless it is somebody else's or `unattended`. Under faults each
    member is probed, if a check looks at that; but not in simulated time, where calls are what costs. An
    application that runs without a workload has the store to itself."""
    if not (run.workloads and run.target.can(PROCESS) and run.target.whole):
        return []
    judged = {*Probe.checks} <= {*checks(run.workloads), *run.plan.checks}
    probed = judged and run.faults.faults and not run.plan.spec.simulated
    return [*[Maintenance] * (not run.plan.unattended), *(Probe for _ in run.target.members if probed)]

"""The load of a run: a workload for each client, and what runs beside them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from gauntlet.harness.confinement.guard import Guard
from gauntlet.harness.engine.clients import ClientPool
from gauntlet.harness.engine.evidence import Evidence
from gauntlet.harness.engine.prepare import PreparedRun
from gauntlet.harness.engine.recorder import Pace
from gauntlet.harness.engine.usage import Usage
from gauntlet.harness.faults.fault import MEMBERS, USERS
from gauntlet.harness.records.schema import Clients
from gauntlet.harness.targets import PROCESS
from gauntlet.workloads.client import Client
from gauntlet.workloads.maintenance import Maintenance
from gauntlet.workloads.probe import Probe
from gauntlet.workloads.registry import BUILT_IN, MIXED, checks
from gauntlet.workloads.workload import Place, Settings, Workload


class Load:
    """Client i has its home at member i modulo their number."""

    def __init__(self, run: PreparedRun, clients: ClientPool, guard: Guard | None) -> None:
        plan, target = run.plan, run.target
        self.workloads: list[Workload] = []
        self.probes: list[Client] = []
        self.hidden: list[Client] = []  # the harness's own, whose calls users' checks do not see
        self.usage = Usage()
        only = frozenset(filter(None, plan.calls.split(",")))
        self.evidence = Evidence(only)
        self._mixed = plan.workload == MIXED  # which is one workload, whose clients need not all get a turn
        self._prompt: list[int] = []
        self._own: list[Client] = []  # not the harness's, nor the administrator's
        kinds, members = [*run.workloads, *_beside(run)], list(target.members)
        settings = Settings(seed=plan.seed, clients=plan.clients, keys=plan.keys, prefix=run.prefix)
        shared: dict[type[Workload], dict[str, Any]] = {kind: {} for kind in kinds}
        pace = Pace(plan.rate)
        for kind in dict.fromkeys(run.workloads):
            self.evidence.require(self._name(kind), _needs(kind))
        for number, kind in enumerate(kinds):
            connect = partial(self._noted, clients.connect, kind)
            etcd = connect(members[number % len(members)])
            etcd.only = only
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
            self.evidence.expect(client.number, self._name(kind))
            self._prompt += [client.number] * (kind in BUILT_IN)
        return client

    def _name(self, kind: type[Workload]) -> str:
        return MIXED if self._mixed else kind.name()

    def note(self, line: Mapping[str, Any]) -> None:
        self.usage.note(line)
        self.evidence.note(line)

    @property
    def is_administered(self) -> bool:
        return any(isinstance(each, Maintenance) for each in self.workloads)

    def reserved(self) -> dict[str, str]:
        """What faults have to leave to the workloads."""
        changed = [MEMBERS for each in self.workloads if each.spares]
        return dict.fromkeys(changed + [USERS for each in self.workloads if each.makes_users], "the workload")

    def record(self) -> Clients:
        own, probes, hidden = (
            [client.number for client in each] for each in (self._own, self.probes, self.hidden)
        )
        answered = any(client.answered for client in self._own)
        return Clients(own, answered, probes + hidden, self._prompt, hidden, self.evidence.missing)


def _needs(kind: type[Workload]) -> tuple[str, ...]:
    """A user's subclass of a built-in workload may take other steps."""
    declaring = next(each for each in kind.__mro__ if "needs" in vars(each))
    return () if declaring in BUILT_IN and kind not in BUILT_IN else kind.needs


def _beside(run: PreparedRun) -> list[type[Workload]]:
    """Somebody administers the cluster, unless it is somebody else's or `unattended`. Under faults each
    member is probed, if a check looks at that; but not in simulated time, where calls are what costs. An
    application that runs without a workload has the store to itself."""
    if not (run.workloads and run.target.can(PROCESS) and run.target.whole):
        return []
    judged = {*Probe.checks} <= {*checks(run.workloads), *run.plan.checks}
    probed = judged and run.faults.faults and not run.plan.spec.simulated
    return [*[Maintenance] * (not run.plan.unattended), *(Probe for _ in run.target.members if probed)]

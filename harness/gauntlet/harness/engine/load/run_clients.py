"""The load of a run: a workload for each client, and background clients such as probes and maintenance."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from contextlib import contextmanager
from functools import cached_property, partial
from typing import Any, Final

from gauntlet.checkers.facts import Facts
from gauntlet.harness.confinement.request_allow_list import Guard
from gauntlet.harness.engine.clients.pool import ClientPool
from gauntlet.harness.engine.load.epoch_keys import epoch_prefix
from gauntlet.harness.engine.load.request_kinds_sent import Usage
from gauntlet.harness.engine.load.required_rpc_tracker import Evidence
from gauntlet.harness.engine.planning.cluster_needs import ignored_needs
from gauntlet.harness.engine.planning.episode_validation import helpers
from gauntlet.harness.engine.planning.epochs import starts_again
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.engine.planning.probe_choice import probe_kind, probing_of
from gauntlet.harness.engine.recorder import Pace
from gauntlet.harness.faults.fault import MEMBERS, USERS
from gauntlet.harness.records.schema import Clients
from gauntlet.harness.targets import PROCESS
from gauntlet.harness.targets.external.is_etcd import is_another_store
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.harness.tools.cancel_safe_asyncio import ended, raise_errors
from gauntlet.workloads.chase import PROBING, Chaser, Probing
from gauntlet.workloads.client import Client
from gauntlet.workloads.long_lived import LongLived
from gauntlet.workloads.maintenance import Maintenance
from gauntlet.workloads.plain_chase import PlainChaser
from gauntlet.workloads.registry import BUILT_IN, MIXED
from gauntlet.workloads.sizes import Sizes
from gauntlet.workloads.workload import (
    Place,
    Settings,
    Swarm,
    Workload,
    declared_needs,
    has_begun,
    survive_wrong_responses,
)

_PROBES: Final = (Chaser, PlainChaser)

Turn = Callable[[Callable[[], Awaitable[None]] | None], Awaitable[bool]]
"""A function that waits until a client may take a step, using the client's rate limiter if one is passed.

It returns False if the load is over.
"""


class Load:
    """Creates and runs the clients of a run, each with its workload.

    Client i connects to member i modulo the number of members. `tasks` holds the clients' tasks once they are
    started.

    Most workloads continue from one epoch to the next. The others get a new *generation* of clients in each.
    """

    def __init__(
        self,
        run: PreparedRun,
        facts: Facts,
        clients: ClientPool,
        guard: Guard | None,
        note_error: Callable[[Exception], None],
    ) -> None:
        """Creates the clients. `note_error` is called with the exceptions that built-in workloads survive."""
        plan, self._note_error = run.plan, note_error
        self._run, self._clients, self._guard = run, clients, guard
        self._uses_gateway = run.target.gateway is not None and all(
            member.gateway is not False for member in facts.members.values()
        )
        self.probes: list[int] = []  # the numbers of clients, which must not outlive their use
        self.hidden: list[int] = []  # the harness's own, whose calls users' checks do not see
        self.tasks: list[asyncio.Task[None]] = []
        self.usage = Usage()
        self.end_ns: int | None = None  # when the members had recovered from it
        self._only = frozenset(filter(None, plan.calls.split(",")))
        self.evidence = Evidence(self._only)
        self._mixed = plan.workload == MIXED  # which is one workload, whose clients need not all get a turn
        self._prompt: list[int] = []
        self._own: list[int] = []  # not the harness's, nor the administrator's
        self._unanswered: list[Client] | None = []  # those, until one of them has had a response
        self._members = list(run.target.members)  # all workloads share this list
        self._kinds = [*run.workloads, *_beside(run)]
        self._again = {kind for kind in dict.fromkeys(self._kinds) if starts_again(kind, plan)}
        self._places = [number for number, kind in enumerate(self._kinds) if kind in self._again]
        self._generation: list[Client] = []
        self._resting = False  # between two generations
        self._shared: dict[type[Workload], dict[str, Any]] = {kind: {} for kind in self._kinds}
        self._pace, self._step_pace = Pace(plan.rate), Pace(plan.rate)  # the former for `beside` methods
        self._unpaused = asyncio.Event()  # is clear during a sharp phase
        self._unpaused.set()
        self._may_step, self._may_restart = (
            asyncio.Event(),
            asyncio.Event(),
        )  # the latter for `beside` methods
        self.rest(False)
        self.goes_on = True
        """Whether the workloads may take further steps. Once it is False, it stays so."""
        for kind in dict.fromkeys(run.workloads):
            self.evidence.require(
                self._name(kind), (rpc for rpc in _needs(kind) if rpc not in run.profile.lacks)
            )
        self.workloads = [self._new(number, run.epoch) for number in range(len(self._kinds))]

    def _new(self, number: int, epoch: int) -> Workload:
        plan, target, clients, kind = self._run.plan, self._run.target, self._clients, self._kinds[number]
        members, connect = self._members, partial(self._noted, clients.connect, kind)
        if kind in _PROBES:
            connect = partial(self._noted, partial(clients.probe, is_patient=kind is PlainChaser), kind)
            self._shared[kind][PROBING] = self._probing
        etcd = connect(members[number % len(members)])
        etcd.only = self._only
        place = Place(
            *(etcd.number, members, connect, self._shared[kind], list(target.spares.values())),
            gateway=partial(self._noted, clients.by_gateway, kind) if self._uses_gateway else None,
            ours=target.can(PROCESS),
            whole=target.whole,
            traits=self._run.profile.all_traits,
            new_lease=None if self._guard is None else self._guard.new_lease,
            addresses=target.reserved_addresses,
            connect_probe=partial(self._noted, clients.connect, kind, probe=True),
            connect_lanes=partial(self._lanes, clients, kind),
            pace=None if kind in (*_PROBES, Maintenance, LongLived) else self._paced,
        )
        prefix = epoch_prefix(plan.prefix, epoch if kind in self._again else 0)
        workload = kind(etcd, Settings(plan.seed, plan.clients, plan.keys, prefix), place)
        if kind in (*BUILT_IN, *_PROBES, Maintenance, LongLived):
            survive_wrong_responses(workload, self._note_error)
        return workload

    async def follow_members(self) -> None:
        """Moves the clients of members that have left the cluster to the others."""
        target = self._run.target
        self._members[:] = (name for name in target.members if name not in state_of(target).departed)
        await self._clients.move({*self._own, *self.probes}, self._members)

    def rest(self, resting: bool, but_beside: bool = False) -> None:
        """Suspends or resumes the clients. Suspended clients take only the steps that are assigned to them.

        With `but_beside`, the workloads' background (`beside`) methods keep running.
        """
        for allowed, now in ((self._may_step, not resting), (self._may_restart, but_beside or not resting)):
            allowed.set() if now else allowed.clear()

    @property
    def has_probes(self) -> bool:
        return any(kind in _PROBES for kind in self._kinds)

    @cached_property
    def _probing(self) -> Probing:
        """The state shared by all of the run's probe clients, across the parts (epochs) of a long run.

        Probes run beside the workloads, mostly to see whether a member knows what another has just
        acknowledged.
        """
        run = self._run
        return probing_of(run.plan, run.target, run.profile, self._step_pace, Maintenance in self._kinds)

    @contextmanager
    def paused(self) -> Iterator[None]:
        """Keeps the workloads from starting new steps during the block. The probes continue."""
        self._unpaused.clear()
        try:
            yield
        finally:
            self._unpaused.set()

    @contextmanager
    def probing_fast(self, slow_member: str) -> Iterator[None]:
        self._probing.slow_member = slow_member
        self._probing.sharp.set()
        try:
            yield
        finally:
            self._probing.sharp.clear()

    async def _paced(self) -> None:
        await self._may_restart.wait()
        await self._keep(self._pace)

    async def _keep(self, pace: Pace) -> None:
        """Waits until the rate limiter allows a step and the load is not paused.

        After a pause it waits for the rate limiter again, so that the clients do not all resume at once.
        """
        await pace.wait()
        while not self._unpaused.is_set():
            await self._unpaused.wait()
            await pace.wait()

    def start(self, turn: Turn) -> None:
        self._turn = turn
        self.tasks += map(self._start, self.workloads)

    def _start(self, workload: Workload) -> asyncio.Task[None]:
        pace = None if isinstance(workload, Chaser) else partial(self._keep, self._step_pace)
        next_turn = partial(self._turn, pace)

        async def unless_resting() -> bool:
            return await next_turn() and not self._resting

        async def in_episodes() -> bool:
            if not has_begun(workload):
                return await next_turn()
            if isinstance(workload, Maintenance):
                return False
            while await self._may_step.wait() and await next_turn():
                if self._may_step.is_set():
                    return True
            return False

        turn = unless_resting if type(workload) in self._again else next_turn
        turn = in_episodes if self._run.nemesis.gives_steps else turn
        return asyncio.create_task(workload.live(turn), name=f"client {workload.etcd.number}")

    async def end_generation(self, seconds: float) -> None:
        """Stops the clients whose workloads start afresh in each epoch (separately checked part) of a long
        run.

        Their current steps get `seconds` to finish.
        """
        self._resting = True
        if tasks := [self.tasks[number] for number in self._places]:
            await asyncio.wait(tasks, timeout=seconds)
            await ended(*tasks)
            raise_errors(tasks)

    async def release_generation(self) -> None:
        generation, self._generation = self._generation, []
        await self._clients.release(generation)

    def begin_generation(self, epoch: int) -> None:
        self._resting = False
        for kind in self._again:
            self._shared[kind] = {
                name: held for name, held in self._shared[kind].items() if isinstance(held, Swarm)
            }
        for number in self._places:
            self.workloads[number] = self._new(number, epoch)
            self.tasks[number] = self._start(self.workloads[number])

    @property
    def writers(self) -> list[Workload]:
        """One instance of each workload class, used at the end of the run to read back what the workloads
        wrote.
        """
        return list({type(workload): workload for workload in self.workloads}.values())

    def _noted(
        self, connect: Callable[[str], Client], kind: type[Workload], member: str, probe: bool = False
    ) -> Client:
        return self._note(connect(member), kind, probe)

    def _lanes(self, clients: ClientPool, kind: type[Workload], member: str, count: int) -> list[Client]:
        return [self._note(client, kind) for client in clients.lanes(member, count)]

    def _note(self, client: Client, kind: type[Workload], probe: bool = False) -> Client:
        if self._run.nemesis.keeps_revisions and kind in BUILT_IN and kind is not Maintenance:
            client.lacks = {*self._run.profile.lacks, "KV/Compact"}
        if kind in self._again:
            self._generation.append(client)
        if probe or kind in _PROBES:
            self.probes.append(client.number)
        elif kind is LongLived:
            self.probes.append(client.number)
            self._prompt.append(client.number)
        elif kind is Sizes and kind not in self._run.workloads:
            self.hidden.append(client.number)
        elif kind is not Maintenance:
            self.adopt(client)
            self.evidence.expect(client.number, self._name(kind))
            if kind in BUILT_IN:
                self._prompt.append(client.number)
        return client

    def adopt(self, client: Client) -> None:
        """Counts this client's calls as part of the load."""
        self._own.append(client.number)
        if self._unanswered is not None:
            self._unanswered.append(client)
        self.usage.clients.add(client.number)

    def new_lease(self) -> int:
        """Returns an ID that the run may use for a lease, or 0 where the store may choose any."""
        return 0 if self._guard is None else self._guard.new_lease()

    def _name(self, kind: type[Workload]) -> str:
        return MIXED if self._mixed else kind.name()

    def note(self, line: Mapping[str, Any]) -> None:
        self.usage.note(line)
        self.evidence.note(line)

    @property
    def is_administered(self) -> bool:
        return any(isinstance(each, Maintenance) for each in self.workloads)

    def reserved(self) -> dict[str, str]:
        """Returns what the workloads change themselves (members, users), which faults must therefore not
        change.

        Each is mapped to the name of its owner, "the workload".
        """
        changed = [MEMBERS for each in self.workloads if each.spares]
        return dict.fromkeys(changed + [USERS for each in self.workloads if each.makes_users], "the workload")

    def record(self) -> Clients:
        if any(client.answered for client in self._unanswered or ()):
            self._unanswered = None
        answered, hidden = self._unanswered is None, [*self.hidden]
        # A step may set `needs` on its instance at any time.
        ignored = list(dict.fromkeys(filter(None, map(ignored_needs, self.workloads))))
        return Clients(
            [*self._own],
            answered,
            self.probes + hidden,
            self._prompt,
            hidden,
            self.evidence.missing,
            ignored,
            self.end_ns,
        )


def _needs(kind: type[Workload]) -> tuple[str, ...]:
    """Returns the RPCs that must succeed for this workload class.

    A user's subclass does not inherit them from a built-in workload, because it may take other steps.
    """
    declaring = next(each for each in kind.__mro__ if "needs" in vars(each))
    return () if declaring in BUILT_IN and kind not in BUILT_IN else declared_needs(kind)


def _beside(run: PreparedRun) -> list[type[Workload]]:
    """Returns the classes of the background clients that run beside the workloads, one per client.

    They include a maintenance client, unless the cluster is external, the run is `unattended`, or the target
    is another store that is tested only for Kubernetes. An application that runs without a workload has the
    store to itself.
    """
    if run.nemesis.gives_steps:
        kinds = (kind for kind in helpers(run.plan, run.target) if kind not in run.workloads)
        return [kind for kind in kinds for _ in range(len(run.target.members) if kind is Sizes else 1)]
    lasting: list[type[Workload]] = [LongLived] if run.has_long_lived else []
    probe = probe_kind(run.plan, run.target, run.profile, run.has_faults)
    probes = [probe for _ in run.target.members] if probe else []
    is_only_for_kubernetes = run.profile.api == "kubernetes" and is_another_store(run.target)
    is_administered = run.target.can(PROCESS) and run.target.whole and not is_only_for_kubernetes
    if run.workloads and is_administered and not run.plan.unattended:
        return [Maintenance, *probes, *lasting]
    return [*probes, *lasting]

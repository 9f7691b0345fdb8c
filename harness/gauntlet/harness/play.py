"""One run on a cluster that stands: load, faults, recovery, final reads, hashes.

In order, as far as nobody asks to stop:
1. every client connects to its home member, client i to member i modulo their number, and every member is
   asked to tell of all changes;
2. load for `plan.duration` seconds, and until the schedule of faults is through: it waits for the cluster;
3. whatever was broken is healed, and every member must serve again;
4. final reads and hashes (aftermath.py).
On an external cluster all of it happens within a claim (confinement/claim.py), unless that is disposable.
A request to stop ends the step it meets: clients are cut off, with their operations recorded as what they
are, and faults are healed. A member that ends by itself is a finding: load and faults end early, the rest is
done with the members there are.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import asdict, dataclass
from functools import partial
from typing import Any

from gauntlet.api.errors import PERMISSION_DENIED, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.aftermath import HASH_SECONDS, READ_ATTEMPTS, compare_hashes, count_members, final_reads
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.client_pool import CONNECT_SECONDS, ClientPool
from gauntlet.harness.compaction_probe import CompactionProbe
from gauntlet.harness.confinement import verdict as guard_verdict
from gauntlet.harness.confinement.claim import Claim
from gauntlet.harness.confinement.guard import Guard
from gauntlet.harness.confinement.terms import probe_key
from gauntlet.harness.faults import FaultContext, FaultPlan, LeaderObserver, Schedule
from gauntlet.harness.faults.fault import MEMBERS, USERS
from gauntlet.harness.machine import machine
from gauntlet.harness.observer import LOAD, Observer, Stop, Stopped, View
from gauntlet.harness.plan import SIMULATED, Plan
from gauntlet.harness.recorder import Pace, Recorder, RunClock
from gauntlet.harness.rundir import LineWriter, RunDirectory
from gauntlet.harness.store_watch import StoreWatch
from gauntlet.harness.targets import PROCESS, MemberDied, Target, TargetError
from gauntlet.harness.targets.base import NotServing
from gauntlet.harness.tasks import ended
from gauntlet.workloads.client import ALL, OLD_TOKEN, Client
from gauntlet.workloads.maintenance import Maintenance
from gauntlet.workloads.probe import Probe
from gauntlet.workloads.registry import checks, find, taken
from gauntlet.workloads.workload import Place, Settings, Workload

HEALTHY_SECONDS = 30.0  # until every member serves after faults
FOR_EACH_MEMBER = 10.0  # the same in a larger cluster: one that starts may wait for each other in turn
SECOND_CHANCE = 5.0  # the same where the schedule has waited in vain
WATCH_SECONDS = 3.0  # until a member lets the store be read, so that it can be watched
DRAIN_SECONDS = 5.0  # until every member has told of the last change
LOST_SECONDS = 1.0  # the same where a member ended by itself: the others may have no quorum
EXPIRY_SECONDS = 14.0  # a short TTL, and the delays that the lease check allows
_LOOK_AGAIN = 0.2


class Play:
    """Use once. `members` is what goes into members.json."""

    def __init__(
        self,
        plan: Plan,
        faults: FaultPlan,
        target: Target,
        directory: RunDirectory,
        view: View,
        observer: Observer,
        stop: Stop,
    ) -> None:
        self.plan = plan
        self.faults = faults
        self.target = target
        self.directory = directory
        self.view = view
        self.observer = observer
        self.stop = stop
        self.clock = RunClock()
        self.members: dict[str, Any] = {
            "versions": dict(target.versions),
            "died": [],
            "unhealthy": None,
            "faults_broke_off": None,
            "broke_off_unserved": False,  # because of the members, not of the harness
            "hashes": None,
        }
        self._loading = True
        self._patience = max(HEALTHY_SECONDS, FOR_EACH_MEMBER * plan.nodes)
        self._of_workload: list[Client] = []  # not the harness's own, nor the administrator's
        self._probes: list[Client] = []
        self._claim: Claim | None = None

    async def run(self) -> None:
        """Stopped when it was asked to stop, with everything healed and written down so far."""
        plan = self.plan
        load = f"{plan.clients} clients run {plan.workload} for {plan.duration:g} s"
        load += f", at up to {plan.rate:g} steps a second"
        if not plan.confined:
            if plan.foreign:
                self.observer.announce(f"disposable cluster: {load}; any of its data may be destroyed")
            await self._run(None)
            return
        claim = self._claim = Claim(self.target, plan.prefix, plan.write_budget, load, self.observer.announce)
        try:
            async with claim:
                await self._run(claim.guard)
        finally:
            self.directory.write_members({**self.members, guard_verdict.NAME: asdict(claim.account)})

    async def _run(self, guard: Guard | None) -> None:
        async with AsyncExitStack() as stack:
            history = self._writer(stack, LineWriter(self.directory.history_file))
            leaders = self._writer(stack, LineWriter(self.directory.leaders_file))
            direct = {
                name: await self._connection(stack, endpoint)
                for name, endpoint in self.target.direct_endpoints.items()
            }
            self.clock = RunClock(asyncio.get_running_loop().time)
            # At second 0 of every file of the run.
            self.members["machine"] = {"begin": machine(self.target.now())}
            recorder = Recorder(history, self.clock)
            clients = ClientPool(self.plan, self.target, recorder, guard)
            stack.push_async_callback(clients.close)
            workloads = self._workloads(clients)
            await self.stop.unless(clients.ready(CONNECT_SECONDS))
            # What it reads is evidence: however soon the load gives its calls up, this waits.
            watching = {
                name: clients.of(connection, name, WATCH_SECONDS) for name, connection in direct.items()
            }
            store = clients.store = StoreWatch(watching, *self._scope())
            stack.push_async_callback(store.close)
            if self.plan.auth or any(workload.needs_auth for workload in workloads):
                await self.stop.unless(clients.turn_auth_on())
            await self.stop.unless(store.start(WATCH_SECONDS))
            last_look = await self._probe_compactions(stack, clients)
            self.view.counts = recorder.counts
            witnesses = {name: _Witness(direct[name], watching[name]) for name in direct}
            leader = LeaderObserver(self.target.witnesses(witnesses), self.clock, leaders)
            watch = asyncio.create_task(leader.run(), name="leader")
            stack.push_async_callback(ended, watch)
            self.view.leader = leader.current
            context = FaultContext(
                self.target,
                leader.current,
                clients.connect,
                reserved=_changed_by(workloads),
                as_root=clients.as_root,
            )
            try:
                await self._load(workloads, context, watch)
                self.members["workload"] = {
                    "clients": [client.number for client in self._of_workload],
                    "probes": [client.number for client in self._probes],
                    "answered": any(client.answered for client in self._of_workload),
                }
                await self._recover()
                await self._let_leases_expire(workloads)
                self._phase("reading every key on every member")
                there = [name for name, member in self.target.members.items() if member.running]
                through = {name: clients.connect(name) for name in there}
                kinds = {type(workload): workload for workload in workloads}
                attempts, seconds = (1, LOST_SECONDS) if self._found_down else (READ_ATTEMPTS, DRAIN_SECONDS)
                await self.stop.unless(final_reads(list(kinds.values()), through, attempts))
                if self.plan.others_write and self._scope()[1] != ALL:
                    await self.stop.unless(store.mark_end(f"{self.plan.prefix}/end"))
                await self.stop.unless(store.drain(seconds, there))
                await store.close()  # what comes now is not the workload's
                await self.stop.unless(last_look())
                self._phase("comparing the members")
                for client in watching.values():
                    # A member that has started again knows no token of before.
                    with contextlib.suppress(RpcError):
                        await self.stop.unless(client.log_in_again())
                seconds = 0.0 if self._found_down else HASH_SECONDS
                await self.stop.unless(self._compare(direct, seconds))
                if guard is None and not self.target.can(PROCESS):
                    await self._tidy(direct)
            finally:
                self._note_deaths()
                self.members["machine"]["end"] = machine(self.target.now())
                self.directory.write_members(self.members)

    async def _probe_compactions(
        self, stack: AsyncExitStack, clients: ClientPool
    ) -> Callable[[], Coroutine[Any, Any, None]]:
        """Where others may compact. Returns what ends that with a last look."""
        if not self.plan.others_compact:
            return ended
        readers = [
            clients.of(await self._connection(stack, endpoint), name)
            for name, endpoint in self.target.direct_endpoints.items()
        ]
        self._probes += readers
        probe = CompactionProbe(readers, probe_key(self.plan.prefix))
        await self.stop.unless(probe.look())
        looking = asyncio.create_task(probe.run(), name="compaction probe")
        stack.push_async_callback(ended, looking)

        async def last_look() -> None:
            await ended(looking)
            await probe.look()

        return last_look

    async def _compare(self, direct: Mapping[str, EtcdClient], seconds: float) -> None:
        """By their keys where members have no hashes, deny them, or are compacted faster than they agree."""
        hashes = await compare_hashes(direct, seconds) if self.target.whole else None
        if (
            hashes is None
            or hashes.denied
            or (hashes.equal is None and not hashes.differed and self.plan.others_compact)
        ):
            hashes = await compare_hashes(direct, seconds, self._scope())
        self.members["hashes"] = hashes.to_json()
        if self.plan.foreign:
            self.members["examined"] = await count_members(direct, probe_key(self.plan.prefix))

    def _scope(self) -> tuple[bytes, bytes]:
        """The keys that the run may touch: on somebody's cluster only ours. What is no whole etcd may have
        nothing to say of all keys."""
        all_over = self.plan.disposable and not all(kind.mixes for kind in find(self.plan.workload))
        if (self.target.can(PROCESS) or all_over) and self.target.whole:
            return b"\0", ALL
        return f"{self.plan.prefix}/".encode(), f"{self.plan.prefix}0".encode()

    def _workloads(self, clients: ClientPool) -> list[Workload]:
        """One for each client. A mixed run gives them different kinds in turn."""
        kinds = taken(self.plan.workload, self.plan.clients, self.plan.seed)
        kinds += self._beside(kinds)
        members = list(self.target.members)
        settings = settings_of(self.plan)
        shared: dict[type[Workload], dict[str, Any]] = {kind: {} for kind in kinds}
        found = []

        def noted(connect: Callable[[str], Client], kind: type[Workload], member: str) -> Client:
            client = connect(member)
            if kind is Probe:
                self._probes.append(client)
            elif kind is not Maintenance:
                self._of_workload.append(client)
            return client

        for number, kind in enumerate(kinds):
            connect, by_gateway = (
                partial(noted, each, kind) for each in (clients.connect, clients.by_gateway)
            )
            etcd = connect(members[number % len(members)])
            etcd.only = frozenset(filter(None, self.plan.calls.split(",")))
            place = Place(
                *(etcd.number, members, connect, shared[kind], list(self.target.spares.values())),
                gateway=None if self.target.gateway is None else by_gateway,
                ours=self.target.can(PROCESS),
                whole=self.target.whole,
                new_lease=None if self._claim is None else self._claim.guard.new_lease,
                addresses=self.target.reserved_addresses,
            )
            found.append(kind(etcd, settings, place))
        return found

    def _beside(self, kinds: Sequence[type[Workload]]) -> list[type[Workload]]:
        """Somebody administers the cluster, unless it is somebody else's. Under faults each member is probed,
        if a check looks at that; but not in simulated time, where calls are what costs."""
        if not (self.target.can(PROCESS) and self.target.whole):
            return []
        judged = {*Probe.checks} <= {*checks(kinds), *self.plan.checks}
        probed = judged and self.faults.faults and self.plan.target != SIMULATED.target
        return [Maintenance, *(Probe for _ in self.target.members if probed)]

    async def _load(
        self, workloads: Sequence[Workload], context: FaultContext, watch: asyncio.Task[None]
    ) -> None:
        self.view.clock = RunClock(asyncio.get_running_loop().time)
        self._phase(LOAD)
        pace = Pace(self.plan.rate)

        async def turn() -> bool:
            if self._loading:
                await context.load.wait()
                await pace.wait()
            while self._loading and self._claim is not None:
                if not self._claim.is_ahead(self.view.elapsed / self.plan.duration):
                    break
                await asyncio.sleep(_LOOK_AGAIN)
            return self._loading

        clients = [
            asyncio.create_task(workload.live(turn), name=f"client {workload.etcd.number}")
            for workload in workloads
        ]
        faults = asyncio.create_task(self._break(context), name="faults")
        over = asyncio.create_task(self._until_over(faults), name="end of load")
        asked = asyncio.create_task(self.stop.wait(), name="stop")
        try:
            # A client, an observer or a schedule that raises has failed, and so has the harness.
            waiting: set[asyncio.Task[None]] = {*clients, faults, watch, over, asked}
            while not over.done() and not asked.done():
                done, waiting = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
                for task in done:
                    task.result()
            self._loading = False
            self._phase("stopping" if self.stop.asked else "healing")
            if not self.stop.asked:
                await _first(asked, clients, self.plan.timeout + 1.0)
        finally:
            self._loading = False
            await ended(*clients, faults, over, asked)
        for task in (*clients, faults):
            if not task.cancelled():
                task.result()
        if self.stop.asked:
            raise Stopped

    async def _break(self, context: FaultContext) -> None:
        """A schedule that breaks off leaves everything healed and takes something from the run's worth; a
        Toxiproxy that does not obey is a failed run."""
        writer = LineWriter(self.directory.faults_file)
        schedule = Schedule(self.faults, context, writer, self._patience)
        self.view.active = lambda: schedule.active
        try:
            await schedule.run(self.clock)
        except TargetError as error:
            if not self._note_deaths():
                self.members["faults_broke_off"] = str(error)
                if isinstance(error, NotServing):
                    self.members["broke_off_unserved"] = True
                    self._patience = SECOND_CHANCE
                self.observer.say(f"the schedule of faults broke off: {error}")
        finally:
            writer.close()

    async def _until_over(self, faults: asyncio.Task[None]) -> None:
        """Until the planned end, and that of the faults unless the load is to be cut short; or until a member
        ended by itself."""
        while not self._note_deaths():
            if not self.view.left and (faults.done() or self.plan.until):
                return
            await asyncio.sleep(min(_LOOK_AGAIN, self.view.left or _LOOK_AGAIN))

    def _note_deaths(self) -> bool:
        """Has a member ended by itself? The first one to do so is written down, with the end of its log."""
        try:
            self.target.check()
        except MemberDied as error:
            if not self.members["died"]:
                died = {"error": str(error), "log": error.detail, "at_ns": self.clock.ns()}
                self.members["died"].append(died)
                self.observer.say(str(error))
        return bool(self.members["died"])

    @property
    def _found_down(self) -> bool:
        return bool(self.members["died"] or self.members["unhealthy"])

    async def _recover(self) -> None:
        self._phase("waiting until every member serves")
        begin = self.clock.seconds()
        try:
            await self.stop.unless(self.target.wait_healthy(self._patience))
        except TargetError as error:
            if not self._note_deaths():
                unhealthy = {"error": str(error), "log": error.detail, "at_ns": self.clock.ns()}
                self.members["unhealthy"] = unhealthy
                self.observer.say(str(error))
        self.members["recovery_seconds"] = round(self.clock.seconds() - begin, 3)

    async def _let_leases_expire(self, workloads: Sequence[Workload]) -> None:
        """Every fault may extend a lease, so only a quiet time shows one that never ends. A simulated run is
        too short to have any, and waiting costs it little. A real one waits only if it is about leases, and
        had faults."""
        of_leases = any(workload.checks[:1] == ("lease",) for workload in workloads)
        worth_it = self.plan.target == SIMULATED.target or (
            self.plan.workload == "lease" and self.faults.faults
        )
        if of_leases and worth_it and not self._found_down:
            self._phase("letting leases run out")
            await self.stop.unless(asyncio.sleep(EXPIRY_SECONDS))

    async def _tidy(self, direct: Mapping[str, EtcdClient]) -> None:
        """Takes our keys out of a disposable cluster, if one member lets us."""
        begin, end = f"{self.plan.prefix}/", f"{self.plan.prefix}0"
        for client in direct.values():
            with contextlib.suppress(RpcError):
                await client.delete(begin.encode(), end.encode(), timeout=5.0)
                return

    async def _connection(self, stack: AsyncExitStack, endpoint: str) -> EtcdClient:
        client = (self._claim or self.target).connect(endpoint, self.plan.timeout)
        return await stack.enter_async_context(client)

    def _writer(self, stack: AsyncExitStack, writer: LineWriter) -> LineWriter:
        stack.callback(writer.close)
        return writer

    def _phase(self, phase: str) -> None:
        self.view.phase = phase
        self.observer.phase(self.view)


@dataclass(frozen=True, slots=True)
class _Witness:
    """Asks a member who leads, unrecorded, with the token of a client. A watch outlives its token, so that
    client would not notice when it is lost."""

    connection: EtcdClient
    client: Client

    async def status(self, *, timeout: float | None = None) -> pb.StatusResponse:
        try:
            return await self.connection.status(timeout=timeout)
        except RpcError as error:
            # Some releases deny it to all but root. A login each time would cost the member a password check.
            if error.message not in OLD_TOKEN and (error != PERMISSION_DENIED or self.connection.token):
                raise
        await self.client.log_in_again()
        return await self.connection.status(timeout=timeout)


def _changed_by(workloads: Sequence[Workload]) -> dict[str, str]:
    """What faults have to leave to them."""
    changed = {
        MEMBERS: any(each.spares for each in workloads),
        USERS: any(each.makes_users for each in workloads),
    }
    return {what: "the workload" for what, so in changed.items() if so}


def settings_of(plan: Plan) -> Settings:
    return Settings(seed=plan.seed, clients=plan.clients, keys=plan.keys, prefix=plan.prefix)


async def _first(asked: asyncio.Task[Any], work: Sequence[asyncio.Task[Any]], seconds: float) -> None:
    """Waits for all of the work, but no longer than the seconds, and not once somebody asked to stop."""
    loop = asyncio.get_running_loop()
    deadline, waiting = loop.time() + seconds, set(work)
    while waiting and not asked.done() and (left := deadline - loop.time()) > 0:
        _, pending = await asyncio.wait({asked, *waiting}, timeout=left, return_when=asyncio.FIRST_COMPLETED)
        waiting &= pending

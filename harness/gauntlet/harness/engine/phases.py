"""What lasts as long as a cluster does, through all its epochs: load, faults, recovery, final reads, hashes.

On an external cluster all of it happens within a claim (confinement/claim.py), unless that is disposable.
A request to stop ends the step it meets: clients are cut off, with their operations recorded as what they
are, and faults are healed. A member that ends by itself is a finding: load and faults end early, the rest is
done with the members there are.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import shutil
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.traits import Trait
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.confinement.channel import guarded
from gauntlet.harness.confinement.claim import Claim, claimed
from gauntlet.harness.engine.connecting.application import Application
from gauntlet.harness.engine.connecting.clients import CONNECT_SECONDS, ClientPool
from gauntlet.harness.engine.connecting.compaction_probe import CompactionProbe
from gauntlet.harness.engine.connecting.facts import gather_facts, member_flags
from gauntlet.harness.engine.connecting.resources import leftovers, levels
from gauntlet.harness.engine.connecting.store_watch import StoreWatch
from gauntlet.harness.engine.fault_choice import extensions, is_punctual, owed_faults
from gauntlet.harness.engine.final_checks.aftermath import (
    HASH_SECONDS,
    READ_ATTEMPTS,
    Writer,
    compare_hashes,
    final_reads,
    until_leases_end,
)
from gauntlet.harness.engine.final_checks.audit import Audit
from gauntlet.harness.engine.final_checks.audit_steps import Steps
from gauntlet.harness.engine.final_checks.external_members import one_for_each_member
from gauntlet.harness.engine.final_checks.liveness import Liveness
from gauntlet.harness.engine.final_checks.observed import Observed
from gauntlet.harness.engine.final_checks.remedies import Remedies
from gauntlet.harness.engine.final_checks.services import Service, Services
from gauntlet.harness.engine.final_checks.space import Space
from gauntlet.harness.engine.load.workloads import Load
from gauntlet.harness.engine.long_runs.borders import BACKLOG, Borders, Stage
from gauntlet.harness.engine.long_runs.carry import Carry
from gauntlet.harness.engine.long_runs.epoch_files import Epochs, Notes
from gauntlet.harness.engine.nemesis.episodes import EpisodePlayer, Scene
from gauntlet.harness.engine.nemesis.scripted import Controls, Script
from gauntlet.harness.engine.observer import LOAD, Observer, Stop, Stopped, View
from gauntlet.harness.engine.prepare import PreparedRun
from gauntlet.harness.engine.recorder import Pace, Recorder, RunClock
from gauntlet.harness.faults import FaultContext, LeaderObserver, Schedule
from gauntlet.harness.faults.blocks import Blocks
from gauntlet.harness.faults.fault import ROOT
from gauntlet.harness.faults.outside import OutsideFaults
from gauntlet.harness.known_bugs.matching import avoided_by_disks
from gauntlet.harness.records.rundir import COMPLETE, INTERRUPTED
from gauntlet.harness.records.schema import Border, Examined, Incident, Machine, Members, Trial
from gauntlet.harness.records.versions import versions
from gauntlet.harness.settings.terms import probe_key
from gauntlet.harness.targets import PROCESS, MemberDied, TargetError
from gauntlet.harness.targets.base import NotServing, StatusClient, examination_of
from gauntlet.harness.targets.examination.start import examine_again
from gauntlet.harness.targets.member import avoid_bugs
from gauntlet.harness.targets.roster import death_in, follow_membership
from gauntlet.harness.text.redaction import redact_json
from gauntlet.harness.tools.machine import machine
from gauntlet.harness.tools.tasks import ended, raise_errors
from gauntlet.workloads.client import ALL, Client
from msgspec import to_builtins
from msgspec.structs import replace as replace_fields

HEALTHY_SECONDS = 30.0  # until every member serves after faults
FOR_EACH_MEMBER = 10.0  # the same in a larger cluster: one that starts may wait for each other in turn
ELECTIONS = 6  # the same in election timeouts: one round takes up to two, and votes may split
SECOND_CHANCE = 5.0  # the same where the schedule has waited in vain
STATUS_SECONDS = 0.5  # for a member to say who leads, beside its latency
WATCH_SECONDS = 3.0  # until a member lets the store be read, so that it can be watched
DRAIN_SECONDS = 5.0  # until every member has told of the last change
LOST_SECONDS = 1.0  # the same where a member ended by itself: the others may have no quorum
EXPIRY_SECONDS = 14.0  # a short TTL, and the delays that the lease check allows
QUIET_END = 15.0  # seconds of a run that is long enough for one
BRIEF_ENDS = 0.8
KEEP_ALIVE_SECONDS = (
    35.0  # more for simulated etcd: only its probe tells it of a peer that has lost its power
)
OVERTIME = 8.0  # seconds of load after the faults; etcd adds no member for five after one has reconnected
UNDO_SECONDS = 5.0  # at the very end, for an `undo` of the user's that still fails
TRIAL_SECONDS = 600.0  # a trial ends its calls itself
ROOM = 64 << 20  # bytes; with fewer free, etcd cannot begin a segment of its log
_LOOK_AGAIN = 0.2


class Play:
    """Use once. `members` is what goes into members.json. enough: ends the load of a long run early.
    script: directs a scripted run."""

    def __init__(
        self,
        prepared: PreparedRun,
        epochs: Epochs,
        view: View,
        observer: Observer,
        stop: Stop,
        enough: asyncio.Event,
        script: Script | None = None,
    ) -> None:
        self.prepared, self.plan, self.target = prepared, prepared.plan, prepared.target
        self.view, self.observer, self.stop = view, observer, stop
        self.members = Members(absent=list(prepared.absent))
        self.load_seconds = 0.0
        self.after_load: Callable[[], None] | None = None  # of a run without epochs, at a checkpoint
        self._epochs, self._script = epochs, script
        self._features = self.plan.spec.features
        self._stack = AsyncExitStack()
        self._loading = True
        self._observed = Observed()
        self._hash_seconds = HASH_SECONDS
        self._patience = max(HEALTHY_SECONDS, FOR_EACH_MEMBER * self.plan.nodes)
        if self._features.controls_goroutines:
            self._patience += KEEP_ALIVE_SECONDS
        self._application = (
            Application(prepared, epochs.root, self.members, observer.say) if self.plan.relayed else None
        )
        self._over = enough if prepared.epoch else None  # ends the load and the faults before their time
        if self._application:
            self._over = self._application.over
        elif self.plan.scripted:
            self._over = asyncio.Event()
        self._claim: Claim | None = None
        self._schedule: Schedule | None = None
        self._outside: OutsideFaults | None = None  # on an external cluster
        self._faults = Notes(lambda: [epoch.faults for epoch in epochs.open])
        self._leaders = Notes(lambda: [epoch.leaders for epoch in epochs.open])
        self._carry: Carry | None = None  # where the run may get borders

    async def run(self) -> None:
        """The life of a cluster. Stopped when it was asked to stop, with everything healed and written
        down."""
        with contextlib.closing(self._epochs):
            try:
                await self._phases()
            except (Stopped, asyncio.CancelledError):
                self._epochs.seal_all(INTERRUPTED)
                raise
            self._epochs.seal_all(COMPLETE)

    async def _phases(self) -> None:
        async with self._stack:
            self._stack.callback(self._write_members)
            if not self._features.managed:
                await self.stop.unless(self._examine())
            claiming = claimed(self.plan, self.target, self.observer.announce)
            self._claim = await self._stack.enter_async_context(claiming)
            await self._stack.enter_async_context(self._counting_resources())
            await self._connect()
            await self._watch_store()
            if self.plan.scripted:  # what earlier tests have left is unknown to the checks until it is listed
                await self.stop.unless(self._audit.glance(next(iter(self.target.tested_endpoints))))
            last_look = await self._probe_compactions()
            await self._start_application()
            await self._load_under_faults()
            if self.after_load and not self._epochs.count:
                self._checkpoint()
                self.after_load()
            await self._recover()
            await self._stop_application()
            await self.stop.unless(self._try_services())
            await self._let_leases_expire()
            await self._read_everything()
            await self.stop.unless(last_look())
            await self.stop.unless(self._compare())
            await self.stop.unless(self._try_to_free_space())
            await self._tidy()

    def phase(self, phase: str) -> None:
        self.view.phase = phase
        self.observer.phase(self.view)

    def _write_members(self) -> None:
        if self.members.machine:
            self._note_deaths()
            self.members.machine["end"] = Machine(**machine(self.target.now()))
        self.members.guard = self._claim.account if self._claim else None
        if self._epochs.open:
            self._epochs.end(self.members, self.view.earlier + self.load_seconds)
        else:
            self._epochs.root.write_members(self.members.to_json())

    def _members_at_border(self, border: Border) -> Members:
        """What the workloads still lack, they may get later."""
        clients = replace_fields(self._load.record(), missing=[])
        seen = {**self.members.machine, "end": Machine(**machine(self.target.now()))}
        return replace_fields(self.members, workload=clients, machine=seen, died=[], border=border)

    def _checkpoint(self) -> None:
        in_force = redact_json(self._schedule.unwritten(self.clock.ns())) if self._schedule else []
        members = replace_fields(self.members, workload=self._load.record())
        self._epochs.current.checkpoint(members, self._recorder.cut_off(), in_force)

    @contextlib.asynccontextmanager
    async def _counting_resources(self) -> AsyncIterator[None]:
        """Only where the run's clients are the only ones."""
        other_clients = self._features.behind_proxy or self.plan.shared or self.plan.relayed
        alone = self._features.local_processes and self.target.whole and not other_clients
        before = await levels(self.target) if alone else None
        yield
        if before and not (self._found_down or any(each.running for each in self.target.spares.values())):
            self.members.leftovers = await leftovers(self.target, before)

    async def _examine(self) -> None:
        found = self.members.examination = await examine_again(self.target)
        self.members.examined = Examined(len(found.given) or 1, len(found.voters))

    async def _connect(self) -> None:
        target, guard = self.target, self._claim.guard if self._claim else None
        self.members.versions = dict(target.versions)
        programs = {**versions(), "members": target.versions}
        if built := [
            f"etcd {each.version} ({each.go}, binary {each.digest})" for each in target.instrumented
        ]:
            programs["instrumented"] = ", ".join(built)
        facts = self._facts = await gather_facts(self.plan, target)
        self._epochs.root.update_plan(
            versions=programs,
            facts=to_builtins(facts),
            # Programs that were written for earlier releases read these four.
            etcd_versions=facts.etcd_versions,
            member_flags=member_flags(target),
            election_ms=facts.election_ms,
            others_compact=facts.others_compact,
        )
        for member in (*target.members.values(), *target.spares.values()):
            avoid_bugs(member, avoided_by_disks(self.plan, [*facts.etcd_versions, self.plan.bugs_of]))
        self._patience = max(self._patience, ELECTIONS * (facts.election_ms or 0) / 1000)
        if not facts.virtual_time:
            self.view.tls = next(iter(target.members.values())).tls
            self.view.endpoints = list(target.direct_endpoints.values())
        if self._application:
            await self._stack.enter_async_context(self._application.addresses())
        self._direct = await self._direct_connections()
        self.clock = RunClock(asyncio.get_running_loop().time)
        for seconds in self.observer.dump_at:
            target.dump_goroutines_after(seconds)
        self.members.machine["begin"] = Machine(**machine(target.now()))
        history = self._epochs.begin(self.view.earlier, continued=False).history
        recorder = self._recorder = Recorder(
            history, self.clock, relayed=self.plan.relayed, digests=self.plan.digests
        )
        if self.prepared.epochs > 1 or (self.plan.relayed and not self.plan.scripted):
            self._carry = Carry(recorder.number)
            recorder.taps.append(self._carry.note)
        recorder.counts = self.view.counts
        self._clients = ClientPool(self.plan, target, recorder, guard, self.prepared.profile.lacks)
        self._stack.push_async_callback(self._clients.close)
        self._load = Load(self.prepared, facts, self._clients, guard)
        steps = Steps(
            self.prepared, self._load, self._clients, self._observed, self._scope(), recorder.reveal
        )
        self._audit = Audit(
            self.prepared, steps, self._connect_services, self._make_trials, self.members.trials
        )
        recorder.taps.append(self._observed.note)
        recorder.listener = self._load.note
        recorder.now_and_then = self._checkpoint
        self._stack.callback(setattr, recorder, "now_and_then", lambda: None)
        await self.stop.unless(self._clients.ready(CONNECT_SECONDS))

    async def _direct_connections(self, endpoints: Mapping[str, str] | None = None) -> dict[str, EtcdClient]:
        dial = guarded(self.target.wire, self._claim.guard if self._claim else None)
        connect = partial(EtcdClient, timeout=self.plan.timeout, dial=dial)
        return {
            name: await self._stack.enter_async_context(connect(endpoint))
            for name, endpoint in (endpoints or self.target.direct_endpoints).items()
        }

    async def _watch_store(self) -> None:
        """What it reads is evidence: however soon the load gives its calls up, this waits."""
        clients = self._clients
        self._watching = {name: clients.of(each, name, WATCH_SECONDS) for name, each in self._direct.items()}
        self._store = clients.store = StoreWatch(self._watching, *self._scope())
        self._stack.push_async_callback(self._store.close)
        if self.plan.auth or any(workload.needs_auth for workload in self._load.workloads):
            await self.stop.unless(clients.turn_auth_on(next(iter(self._watching.values()))))
        await self.stop.unless(self._log_in())
        await self.stop.unless(self._store.start(WATCH_SECONDS))

    async def _log_in(self) -> None:
        """Leaves a token that counts at each member, past the links that faults break. A member that has
        started again knows none of before, and a read shows that at less cost than a login."""

        async def at(client: Client, connection: EtcdClient) -> None:
            for _ in range(READ_ATTEMPTS if client.user else 0):
                try:
                    await client.keep_logged_in()
                except RpcError:
                    return
                try:
                    await connection.get(probe_key(self.plan.prefix), serializable=True)
                    return
                except RpcError as error:
                    client.refused(error.message)

        await asyncio.gather(*(at(client, self._direct[name]) for name, client in self._watching.items()))

    async def _probe_compactions(self) -> Callable[[], Coroutine[Any, Any, None]]:
        """Where others may compact. Returns what ends that with a last look."""
        if not self._facts.others_compact:
            return ended
        readers = [self._clients.of(each, name) for name, each in (await self._direct_connections()).items()]
        self._load.probes += (reader.number for reader in readers)
        probe = CompactionProbe(readers, probe_key(self.plan.prefix))
        await self.stop.unless(probe.look())
        looking = asyncio.create_task(probe.run(), name="compaction probe")
        self._stack.push_async_callback(ended, looking)

        async def last_look() -> None:
            await ended(looking)
            await probe.look()

        return last_look

    def _scope(self) -> tuple[bytes, bytes]:
        """The keys that the run may touch: on somebody's cluster only ours. What is no whole etcd may have
        nothing to say of all keys."""
        all_over = self.plan.relayed or (
            self.plan.disposable and not all(kind.mixes for kind in self.plan.workloads())
        )
        if (self.target.can(PROCESS) or all_over) and self.target.whole:
            return b"\0", ALL
        return f"{self.plan.prefix}/".encode(), f"{self.plan.prefix}0".encode()

    async def _start_application(self) -> None:
        if (application := self._application) is None:
            return
        self._stack.push_async_callback(application.close)
        await application.listen(self._recorder, self._clients.numbers, self._load.usage, self._store)
        if self.plan.scripted:
            return
        if self.plan.standing:
            self.stop.instead = application.over
            self.observer.standing(application.variables)
        else:
            self.phase(f"waiting until the command is ready ({self.plan.ready})")
            await self.stop.unless(application.start())

    async def _stop_application(self) -> None:
        """After the recovery, so that it can shut down on a healthy cluster."""
        if self._application and self.plan.application and not self._found_down:
            self.phase("waiting for the command to recover")
            await self.stop.unless(self._application.finish_checks())
        if self._application:
            self.phase("stopping the command" if self.plan.application else "disconnecting the clients")
            await self._application.stop()

    async def _load_under_faults(self) -> None:
        """For `plan.duration` seconds, and until the schedule is through: that waits for the cluster."""
        patience = STATUS_SECONDS + max(self._facts.latency_ms.values(), default=0) / 1000
        leader = self._leader = LeaderObserver(self._witnesses(), self.clock, self._leaders, timeout=patience)
        if not self._facts.managed:
            self._outside = OutsideFaults(self.target, self.clock, self._faults, self._own_faults)
            await self._outside.begin()
            self._stack.callback(self._outside.close)
            self._stack.push_async_callback(ended, asyncio.create_task(self._outside.hold_streams()))
            leader.listener = self._outside.note
        watch = asyncio.create_task(leader.run(), name="leader")
        self._stack.push_async_callback(ended, watch)
        self.view.leader, pool = leader.current, self._clients
        context = FaultContext(
            self.target,
            leader.current,
            pool.lend,
            down=set(self.prepared.absent),
            reserved=self._load.reserved(),
            as_root=pool.as_root,
            scripted=self.plan.scripted,
            may_lose_quorum=self.plan.allow_quorum_loss,
            look_at=self._audit.glance,
        )
        self.target.delay_locks(self.plan.delays_locks)
        try:
            await self._drive(self._application.added_to(context) if self._application else context, watch)
        finally:
            self.target.delay_locks(False)
        self.members.workload = self._load.record()

    def _own_faults(self) -> list[dict[str, Any]]:
        if self._schedule is None:
            return []
        return [*self._schedule.records, *self._schedule.in_force(self.clock.ns())]

    def _witnesses(self) -> Mapping[str, StatusClient]:
        clients = {name: _Witness(self._direct[name], self._watching[name]) for name in self._direct}
        return self.target.witnesses(clients)

    async def _follow_members(self) -> None:
        """Makes the observers and the load use the members that the cluster has now."""
        members = self.target.members
        for name in [name for name in self._direct if name not in members]:
            await self._store.remove(name)
            del self._direct[name], self._watching[name]
        for name in [name for name in members if name not in self._direct]:
            self._direct |= await self._direct_connections({name: members[name].direct})
            self._watching[name] = self._clients.of(self._direct[name], name, WATCH_SECONDS)
            self._store.add(name, self._watching[name])
        self._leader.follow(self._witnesses())
        await self._load.follow_members()

    async def _follow_changes_by_clients(self) -> None:
        """A scenario may change the members with a client. One that it removes ends, which is no crash."""
        before = list(self.target.members)
        await follow_membership(self.target, (ROOT, ROOT) if self.plan.auth else None)
        if list(self.target.members) != before:
            await self._follow_members()

    async def _drive(self, context: FaultContext, watch: asyncio.Task[None]) -> None:
        self.view.clock = self._load_clock = RunClock(asyncio.get_running_loop().time)
        self.phase(LOAD)
        pace = Pace(self.plan.rate)

        async def turn() -> bool:
            if self._loading:
                await context.load.wait()
                await pace.wait()
            while self._loading and self._is_ahead():  # noqa: ASYNC110 - nothing announces that
                await asyncio.sleep(_LOOK_AGAIN)
            return self._loading

        self._load.start(turn)
        clients = self._load.tasks
        schedule = self._schedule = Schedule(self.prepared.faults, context, self._faults, self._patience)
        if self._outside is not None:
            schedule.from_outside = self._outside.in_force
        faults = asyncio.create_task(self._break(schedule, context), name="faults")
        borders = await self._start_borders(schedule)
        over = asyncio.create_task(self._until_over(faults), name="end of load")
        asked = asyncio.create_task(self.stop.wait(), name="stop")
        try:
            # A client, an observer or a schedule that raises has failed, and so has the harness.
            waiting: set[asyncio.Task[None]] = {*clients, *borders, faults, watch, over, asked}
            while not over.done() and not asked.done():
                done, waiting = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
                raise_errors(done)
            self._loading, self.load_seconds = False, self._load_clock.seconds()
            await ended(*borders)
            self.phase("stopping" if self.stop.asked else "healing")
            if not self.stop.asked:
                await _first(asked, clients, self.plan.timeout + _LOOK_AGAIN)
        finally:
            self._loading = False
            await ended(*borders, *clients, faults, over, asked)
            await self._audit.stop()
        raise_errors((*clients, faults))
        if self.stop.asked:
            raise Stopped

    def _is_ahead(self) -> bool:
        """Of the checks of its epochs, or of its budget of writes."""
        if self._epochs.sealed.qsize() >= BACKLOG:
            return True
        return self._claim is not None and self._claim.is_ahead(self.view.elapsed / self.view.plan.duration)

    async def _start_borders(self, schedule: Schedule) -> list[asyncio.Task[None]]:
        if self._carry is None:
            return []
        readers = {
            name: self._clients.of(each, name) for name, each in (await self._direct_connections()).items()
        }
        self._load.hidden += (reader.number for reader in readers.values())
        examined = self.members.examined
        stage = Stage(
            *(self.prepared, self.view, self._recorder, self._clients, self._load, self._store, readers),
            *(schedule, self._faults, self._leaders, self._members_at_border),
            knows_elections=lambda: bool(self._leader.term) and not (examined and examined.partly),
        )
        borders = Borders(stage, self._epochs, self._carry)

        async def divide() -> None:
            await borders.run(self._patience)
            assert self._over is not None
            self._over.set()

        return [
            asyncio.create_task(divide(), name="borders"),
            asyncio.create_task(borders.seal(), name="seal"),
        ]

    async def _break(self, schedule: Schedule, context: FaultContext) -> None:
        """A schedule that breaks off leaves everything healed and takes something from the run's worth; a
        Toxiproxy that does not obey is a failed run."""
        if self._ends_quietly():
            schedule.before_last_heal, schedule.ends_with_a_fault = self._end_load_early, True
        schedule.punctual = is_punctual(self.plan)
        schedule.owed = owed_faults(self.plan, self.prepared.faults)
        schedule.after_phase = self._after_phase
        schedule.over = self._over
        schedule.load_goes_on = lambda: self._loading and self.view.left > 0
        if self._application and self._application.recovery:
            schedule.around_phase = self._application.recovery.around
        self.view.active = lambda: schedule.active
        try:
            if self._script is not None:
                await self._follow(self._script, schedule, context)
                return
            if self.plan.episodes:
                await self._play_episodes(schedule, context)
                return
            planned = len(self.prepared.faults.faults)
            await schedule.run(self.clock, extensions(self.plan, self.target, planned), self.plan.unlimited)
            self.members.ended_before_faults = planned > 0 and not schedule.records
            if self._application:
                await self._application.after_faults()
        except TargetError as error:
            self._note_broken_schedule(error)
            if self.members.faults_broke_off and self._over and not self._application:
                self._over.set()
        finally:
            if schedule.not_undone():
                undoing = asyncio.create_task(schedule.keep_undoing(), name="undo")
                self._stack.push_async_callback(self._stop_undoing, schedule, undoing)

    def _note_broken_schedule(self, error: TargetError) -> None:
        if self._note_deaths():
            return
        self.members.faults_broke_off = str(error)
        if isinstance(error, NotServing):
            self.members.broke_off_unserved, self.members.unserved_member = True, error.member
            self._patience = SECOND_CHANCE
        self.observer.say(f"the schedule of faults broke off: {error}")

    async def _follow(self, script: Script, schedule: Schedule, context: FaultContext) -> None:
        assert self._over is not None
        try:
            async with Blocks(schedule, context, self.clock, self._note_broken_schedule) as blocks:
                controls = Controls(
                    self.prepared,
                    blocks,
                    self._clients,
                    self._load,
                    self._leader,
                    self._application,
                    self._follow_members,
                    self._audit,
                    self.clock,
                )
                await controls.wait_for_load()
                await script(controls)
            await self._follow_changes_by_clients()
            if not (self._note_deaths() or self.members.faults_broke_off):
                await controls.complete_evidence(OVERTIME)
        finally:
            self._over.set()

    async def _stop_undoing(self, schedule: Schedule, undoing: asyncio.Task[None]) -> None:
        """What is not undone by now is left to the watchdog, and to whoever reads the verdict."""
        try:
            await asyncio.wait([undoing], timeout=UNDO_SECONDS)
        finally:
            await ended(undoing)
            self.members.not_undone = schedule.not_undone()

    async def _play_episodes(self, schedule: Schedule, context: FaultContext) -> None:
        audit = self._audit
        scene = Scene(
            self.prepared, self._load, audit, schedule, context, self.clock, self._recorder, self._clients
        )
        try:
            await EpisodePlayer(scene, self.members.episodes).run()
        finally:
            self._loading = False
            self._load.rest(False)
        if audit.found_damage and self._facts.virtual_time:  # they have caught up for it already
            self._hash_seconds = LOST_SECONDS

    def _after_phase(self, faults: Sequence[Mapping[str, Any]]) -> None:
        self._clients.end_phase()
        # An application or a test that has the store to itself may count on every revision being its own.
        is_alone = (self.plan.scripted or self.plan.relayed) and not self.prepared.workloads
        if self._loading and not (self.plan.episodes or is_alone):
            self._audit.after_phase(faults)

    def _end_load_early(self) -> None:
        if not self._load.evidence.missing:
            self._loading = False

    def _ends_quietly(self) -> bool:
        """Does the load end before the last fault heals, so that no traffic helps members to recover? In a
        third of the longer runs, where earlier faults have healed under load."""
        longer = self.prepared.faults.duration >= QUIET_END and len(self.prepared.faults.phases) > 2
        return longer and not self.plan.relayed and Random(f"{self.plan.seed}:quiet end").random() < 1 / 3

    async def _until_over(self, faults: asyncio.Task[None]) -> None:
        """Until the planned end, and that of the faults unless the load is to be cut short; or until a member
        ended by itself. A scenario goes on until its test has left it."""
        overtime, seconds = 0.0, self.plan.until or self.plan.duration
        while not self._note_deaths() or (self.plan.scripted and not faults.done()):
            raise_errors(self._load.tasks)
            if self._over and self._over.is_set():
                self._loading = False
            left = max(0.0, seconds - self._load_clock.seconds())
            if not (left and self._loading) and (faults.done() or self.plan.until):
                if (
                    self._application
                    and self._loading
                    and (more := self._application.extend(seconds)) > seconds
                ):
                    self.phase("waiting for the command to end")
                    seconds = more
                    continue
                overtime += _LOOK_AGAIN
                if overtime > OVERTIME or not self._waits_for_evidence():
                    return
            await asyncio.sleep(min(_LOOK_AGAIN, left or _LOOK_AGAIN))
            if self.plan.scripted and not self.members.died and death_in(self.target):
                await self._follow_changes_by_clients()

    def _waits_for_evidence(self) -> bool:
        """Drawn faults may have left the workload no time for what it needs."""
        drawn = self.prepared.faults.faults and not (self.plan.phases or self.plan.until or self.plan.relayed)
        return bool(
            drawn and self._loading and self._load.evidence.missing and not self.members.faults_broke_off
        )

    def _note_deaths(self) -> bool:
        """Has a member ended by itself? The first one to do so is written down, with the end of its log."""
        try:
            self.target.check()
        except MemberDied as error:
            if (
                self._features.local_processes
                and shutil.disk_usage(self.target.options.directory).free < ROOM
            ):
                raise OSError(errno.ENOSPC, f"the disk is full, and {error}") from error
            if not self.members.died:
                self.members.died.append(Incident(str(error), error.detail, self.clock.ns()))
                self.observer.say(str(error))
        return bool(self.members.died)

    @property
    def _found_down(self) -> bool:
        return bool(self.members.died or self.members.unhealthy)

    @property
    def _ends_briefly(self) -> bool:
        """Most runs of episodes wait for no lease and check no space, which costs several episodes."""
        return bool(self.plan.episodes) and Random(f"{self.plan.seed}:brief end").random() < BRIEF_ENDS

    async def _recover(self) -> None:
        self.phase("waiting until every member serves")
        begin = self.clock.seconds()
        try:
            await self.stop.unless(self.target.wait_healthy(self._patience))
        except TargetError as error:
            if not self._note_deaths():
                self.members.unhealthy = Incident(str(error), error.detail, self.clock.ns())
                self.members.unserved_member = error.member if isinstance(error, NotServing) else ""
                self.observer.say(str(error))
        self.members.recovery_seconds = round(self.clock.seconds() - begin, 3)

    @property
    def _may_make_trials(self) -> bool:
        has_failed = any(trial.has_failed for trial in self.members.trials)
        return not (self._found_down or self.members.workload is None or has_failed)

    async def _try_services(self) -> None:
        if not self._may_make_trials:
            return
        self.phase("trying every service at every member")
        await self._log_in()
        await self._store.drain(DRAIN_SECONDS)
        services = await self._connect_services("liveness")
        self.members.trials.extend(await self._make_trials(services, services.owed()))

    async def _connect_services(self, area: str) -> Services:
        one, other = [await self._direct_connections(self.target.tested_endpoints) for _ in range(2)]
        new = partial(self._clients.of, timeout=TRIAL_SECONDS)
        clients = {name: (new(one[name], name), new(other[name], name)) for name in one}
        self._load.hidden += (client.number for pair in clients.values() for client in pair)
        self._note_clients()
        return Services(self.prepared, self._facts, self._load.usage, clients, self._store, area)

    def _note_clients(self) -> None:
        """Writes down again which clients are the harness's own, once the load is over."""
        if self.members.workload is not None:
            self.members.workload = self._load.record()

    async def _make_trials(self, services: Services, wanted: Iterable[Service]) -> list[Trial]:
        """Returns none if a member has ended meanwhile: that is the finding."""
        remedies = Remedies(self.plan, self._facts, services, self._observed)
        liveness = Liveness(
            self.prepared, services, remedies, self._direct, lambda: self._leader.term, self.clock
        )
        trials = await liveness.trials(wanted)
        return [] if self._note_deaths() else trials

    async def _try_to_free_space(self) -> None:
        """Only where the administrator has compacted, and nobody will need the history of the store."""
        plan, hashes = self.plan, self.members.hashes
        is_ours = self._load.is_administered and not (
            plan.scripted or plan.relayed or self._facts.any_program
        )
        is_intact = self._may_make_trials and hashes is not None and hashes.equal
        if is_ours and is_intact and self._observed.compacted and not self._ends_briefly:
            self.phase("compacting the store")
            self._recorder.end_calls()
            services, space = await self._connect_services("space"), Space(self._direct, self.prepared.prefix)
            self.members.trials.extend(await self._make_trials(services, [space.service()]))

    async def _let_leases_expire(self) -> None:
        """Every election extends a lease, so only a quiet time shows one that never ends. A simulated run
        waits it out, which costs little. A real one that had faults waits while a short lease is left; where
        it may not list them, only if it is about leases."""
        of_leases = any(workload.checks[:1] == ("lease",) for workload in self._load.workloads)
        simulated, listable = self._facts.virtual_time, self.target.whole and not self.plan.confined
        if (
            self._ends_briefly
            or self._found_down
            or not of_leases
            or not (simulated or self.prepared.has_faults)
        ):
            return
        self.phase("letting leases run out")
        if listable and not simulated:
            member, connection = next(iter((await self._direct_connections()).items()))
            client = self._clients.of(connection, member)
            self._load.hidden.append(client.number)
            self.members.workload = self._load.record()
            await self.stop.unless(until_leases_end(client, self._load.usage.short_leases, EXPIRY_SECONDS))
        elif simulated or self.plan.workload == "lease":
            await self.stop.unless(asyncio.sleep(EXPIRY_SECONDS))

    async def _read_everything(self) -> None:
        self.phase("reading every key on every member")
        if not self._found_down:
            await self.stop.unless(self._audit.finish())
            self._note_clients()
        there = [name for name, member in self.target.members.items() if member.running]
        through = {name: self._clients.connect(name) for name in there}
        writers: list[Writer] = [*self._load.writers, *filter(None, [self._application])]
        if self.plan.scripted and not self._application:
            writers.append(self._store)  # the test's keys may be anywhere
        attempts, seconds = (1, LOST_SECONDS) if self._found_down else (READ_ATTEMPTS, DRAIN_SECONDS)
        await self.stop.unless(final_reads(writers, through, attempts))
        if self._epochs.count > 1 and not self._found_down:  # the keys of earlier epochs too
            readers = {name: self._clients.connect(name) for name in there}
            self._load.hidden += (reader.number for reader in readers.values())
            self.members.workload = self._load.record()
            await self.stop.unless(final_reads([self._store], readers))
        if not self._found_down:
            await self.stop.unless(self._audit.end_leases())
        may_skip = Trait.SKIPPED_REVISIONS in self.prepared.profile.all_traits
        if may_skip or (self.plan.others_write and self._scope()[1] != ALL):
            await self.stop.unless(self._store.mark_end(f"{self.prepared.prefix}/end"))
        await self.stop.unless(self._store.drain(seconds, there))
        await self._store.close()  # what comes now is not the workload's

    async def _compare(self) -> None:
        self.phase("comparing the members")
        await self._log_in()
        seconds, scope = 0.0 if self._found_down else self._hash_seconds, self._scope()
        members = await one_for_each_member(
            self._direct, examination_of(self.target), self._connect_again, probe_key(self.plan.prefix)
        )
        self.members.hashes = await compare_hashes(
            members, seconds, None if self.target.whole else scope, scope, self._facts.others_compact
        )

    async def _connect_again(self, name: str) -> EtcdClient:
        return (await self._direct_connections({name: self.target.members[name].direct}))[name]

    async def _tidy(self) -> None:
        """Takes our keys out of a disposable cluster, if one member lets us."""
        begin, end = f"{self.plan.prefix}/", f"{self.plan.prefix}0"
        stay = self._claim or self.target.can(PROCESS)
        for client in () if stay else self._direct.values():
            with contextlib.suppress(RpcError):
                await client.delete(begin.encode(), end.encode(), timeout=5.0)
                return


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
            self.client.refused(error.message)
            if not self.client.needs_token:
                raise
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(timeout):  # the other members are asked meanwhile
                await self.client.keep_logged_in()
        return await self.connection.status(timeout=timeout)


async def _first(asked: asyncio.Task[Any], work: Sequence[asyncio.Task[Any]], seconds: float) -> None:
    """Waits for all of the work, but no longer than the seconds, and not once somebody asked to stop."""
    loop = asyncio.get_running_loop()
    deadline, waiting = loop.time() + seconds, set(work)
    while waiting and not asked.done() and (left := deadline - loop.time()) > 0:
        _, pending = await asyncio.wait({asked, *waiting}, timeout=left, return_when=asyncio.FIRST_COMPLETED)
        waiting &= pending

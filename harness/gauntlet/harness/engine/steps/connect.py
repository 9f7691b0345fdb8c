"""Connects a prepared run's clients and observers to its started cluster.

On a cluster that Gauntlet did not start, the run first reserves a key prefix and then stays within it
(confinement/claim.py), unless the user has declared that the cluster's data may be destroyed.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import AsyncExitStack, ExitStack, asynccontextmanager
from typing import Any

from gauntlet.checkers.facts import Facts
from gauntlet.harness.confinement.claim import Claim, claimed
from gauntlet.harness.engine.audit.audit import Audit
from gauntlet.harness.engine.audit.member_state_queries import Steps
from gauntlet.harness.engine.clients.compacted_revision_tracker import CompactionProbe
from gauntlet.harness.engine.clients.direct_connections import WATCH_SECONDS, Connections
from gauntlet.harness.engine.clients.election_timeout import add_to_facts, election_timeout
from gauntlet.harness.engine.clients.member_leak_check import leftovers, levels
from gauntlet.harness.engine.clients.pool import CONNECT_SECONDS, ClientPool
from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.engine.liveness.failover_check import FailoverWatch
from gauntlet.harness.engine.liveness.history_summary_for_audit import Observed
from gauntlet.harness.engine.liveness.outage_probe import QuorumProbe, measures_outages
from gauntlet.harness.engine.liveness.probe_writes import ServiceWrites
from gauntlet.harness.engine.liveness.trial_runner import Trials
from gauntlet.harness.engine.load.application import Application
from gauntlet.harness.engine.load.removed_members import follow_departures
from gauntlet.harness.engine.load.run_clients import Load
from gauntlet.harness.engine.planning.fault_choice import possible
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.engine.progress import Stop
from gauntlet.harness.engine.recorder import Recorder, RunClock
from gauntlet.harness.engine.recording.cluster_journal import Journal
from gauntlet.harness.engine.recording.epoch_carryover import Carry
from gauntlet.harness.engine.recording.facts_before_load import gather_facts, save_facts
from gauntlet.harness.faults.fault import FaultContext, RunContext
from gauntlet.harness.faults.injection.execute_schedule import Schedule
from gauntlet.harness.faults.link_traffic_check import LinkUse
from gauntlet.harness.faults.observers.outside_faults import OutsideFaults
from gauntlet.harness.faults.observers.status_poller import MemberObserver
from gauntlet.harness.faults.observers.unresponsive_members import Stalls
from gauntlet.harness.known_bugs.matching import avoided_by_disks
from gauntlet.harness.records.harness_versions import versions
from gauntlet.harness.records.schema import Examined
from gauntlet.harness.settings.external_limits import probe_key
from gauntlet.harness.targets.capabilities import PEER_NETWORK, PEER_PACKETS
from gauntlet.harness.targets.deadlines import RECOVERY_SECONDS, deadlines_of
from gauntlet.harness.targets.errors import TargetError
from gauntlet.harness.targets.external.examination.wait_until_usable import examine_again
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.harness.targets.links import peer_links_of
from gauntlet.harness.targets.member import avoid_bugs
from gauntlet.harness.text.redaction import redact_json
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from msgspec.structs import replace


class MembersDiffer(Exception):
    """Raised if an external cluster's members already disagree before the load.

    The run has sent nothing, and its directory is ready for the verdict.
    """


async def connect(run: PreparedRun, journal: Journal, stop: Stop, stack: AsyncExitStack) -> LiveRun:
    """Connects the run's clients and observers to the cluster, and returns the run, ready for its load.

    Closing `stack` undoes all of it. Raises Stopped, MembersDiffer and TargetError.
    """
    plan, target = run.plan, run.target
    claim = await _claim(run, journal, stop, stack)
    guard = claim.guard if claim else None
    await stack.enter_async_context(_counting_resources(run, journal))
    facts = await _learn_facts(run, journal)
    await stop.unless(_warn_of_unused_links(run, journal))
    application = None
    if plan.relayed:
        application = Application(run, journal.epochs.root, journal.members, journal.observer.say)
        await stack.enter_async_context(application.addresses())

    clock = journal.begin()
    recorder, carry = _begin_history(run, journal, clock)
    outlasting_clients = await stack.enter_async_context(AsyncExitStack())
    clients = ClientPool(plan, target, recorder, guard, run.profile.lacks)
    stack.push_async_callback(clients.close)
    load, observed = Load(run, facts, clients, guard, journal.note_error), Observed()
    recorder.taps.append(observed.note)
    recorder.listener = load.note
    recorder.now_and_then = lambda: _checkpoint(journal, recorder, load, [])
    stack.callback(setattr, recorder, "now_and_then", lambda: None)
    await stop.unless(clients.ready(CONNECT_SECONDS))

    connections = Connections(run, clients, guard, outlasting_clients)
    stack.push_async_callback(connections.store.close)
    if plan.auth or any(workload.needs_auth for workload in load.workloads):
        await stop.unless(clients.turn_auth_on(next(iter(connections.watchers.values()))))
    await stop.unless(connections.log_in())
    await stop.unless(connections.store.start(WATCH_SECONDS))

    state_of(target).election_timeout = await stop.unless(election_timeout(run, facts, connections.direct))
    if add_to_facts(facts, target):
        save_facts(journal.epochs.root, facts, target)
    members = MemberObserver(target, connections.witnesses(), run.prefix, clock, journal.leaders)
    stack.enter_context(members.lending_logins())
    trials = Trials(run, facts, journal, clients, connections, load, observed, members, clock)
    audit = Audit(Steps(run, load, clients, observed, connections.scope, recorder.reveal), trials)
    if run.nemesis.follows_other_runs:  # what they have left is unknown to the checks until it is listed
        await stop.unless(audit.glance(next(iter(target.tested_endpoints))))
    end_probe = (
        await _probe_compactions(run, connections, load, stop, stack) if facts.others_compact else ended
    )

    load_runs = asyncio.Event()
    load_runs.set()
    failover_writes = ServiceWrites(trials, "failover", lambda: target.direct_endpoints, load_runs, claim)
    context: FaultContext = RunContext(
        target,
        members.current,
        clients.lend,
        load_runs,
        down=set(run.absent),
        reserved=load.reserved(),
        as_root=clients.as_root,
        may_lose_quorum=plan.allow_quorum_loss,
        look_at=audit.glance,
        observer=members,
        await_quorum=FailoverWatch(trials, failover_writes).await_quorum,
        may_put=not run.profile.leaves_out("KV/Put"),
    )
    if application:
        stack.push_async_callback(application.close)
        await application.listen(recorder, clients.numbers, load.usage, connections.store)
        await _start_application(application, run, journal, stop)
        context = application.added_to(context)
    recovery = deadlines_of(target).recovery
    if plan.shell:  # a supervisor may back off: the kubelet soon waits 40 s
        recovery = max(recovery, 2 * RECOVERY_SECONDS)
    schedule = Schedule(run.faults, context, journal.faults, recovery)
    recorder.now_and_then = lambda: _checkpoint(journal, recorder, load, schedule.unwritten(clock.ns()))
    observing = await _observe(run, members, schedule, journal, clock, stack)
    beside = await stack.enter_async_context(AsyncExitStack())
    beside.push_async_callback(failover_writes.close)
    if measures_outages(run):
        writes = ServiceWrites(trials, "outage", lambda: target.tested_endpoints, load_runs, claim)
        probe = QuorumProbe(run, trials.client_of, writes, recorder, clock)
        recorder.taps.append(probe.note)
        beside.push_async_callback(ended, asyncio.create_task(probe.run(), name="quorum probe"))
    if not facts.managed:
        beside.push_async_callback(ended, asyncio.create_task(follow_departures(target, members, load)))
    return LiveRun(
        until_recovery=beside,
        run=run,
        facts=facts,
        journal=journal,
        stop=stop,
        stack=stack,
        claim=claim,
        clock=clock,
        recorder=recorder,
        carry=carry,
        clients=clients,
        connections=connections,
        load=load,
        members=members,
        observing=observing,
        trials=trials,
        audit=audit,
        application=application,
        context=context,
        schedule=schedule,
        end_compaction_probe=end_probe,
    )


async def _claim(run: PreparedRun, journal: Journal, stop: Stop, stack: AsyncExitStack) -> Claim | None:
    """Examines an external cluster and reserves a key prefix on it. Returns the claim, if one is needed."""
    members = journal.members
    if not run.plan.spec.features.managed:
        found = members.examination = await stop.unless(examine_again(run.target))
        members.examined = Examined(len(found.given) or 1, len(found.voters))
        if found.comparison and found.differences:
            if run.plan.standing or not run.nemesis.has_command_line:  # whose user is waiting to make calls
                raise TargetError(
                    f"the members disagree: {found.comparison.causes}; {found.comparison.remedy}"
                )
            await _learn_facts(run, journal)
            _begin_history(run, journal, journal.begin())
            raise MembersDiffer
    after_the_claim = stack.enter_context(ExitStack())
    claim = await stack.enter_async_context(claimed(run.plan, run.target, journal.observer.announce))
    if claim is not None:
        after_the_claim.callback(lambda: setattr(members, "guard", claim.account))
    return claim


@asynccontextmanager
async def _counting_resources(run: PreparedRun, journal: Journal) -> AsyncIterator[None]:
    """Records the resources that the members still hold after the block, if the run's clients are the only
    ones.
    """
    plan, target, features = run.plan, run.target, run.plan.spec.features
    other_clients = features.behind_proxy or plan.shared or plan.relayed
    alone = features.local_processes and target.whole and not other_clients
    before = await levels(target) if alone else None
    yield
    if before and not (journal.found_down or any(spare.running for spare in target.spares.values())):
        journal.members.leftovers = await leftovers(target, before)


async def _learn_facts(run: PreparedRun, journal: Journal) -> Facts:
    """Gathers the cluster's facts and versions, and saves them with the plan."""
    plan, target = run.plan, run.target
    journal.members.versions = dict(target.versions)
    programs = {**versions(), "members": target.versions}
    if target.instrumented:
        programs["instrumented"] = ", ".join(
            f"etcd {built.version} ({built.go}, binary {built.digest})" for built in target.instrumented
        )
    facts = await gather_facts(plan, target)
    save_facts(journal.epochs.root, facts, target, versions=programs)
    for member in (*target.members.values(), *target.spares.values()):
        avoid_bugs(member, avoided_by_disks(plan, [*facts.etcd_versions, plan.bugs_of]))
    if not facts.virtual_time:
        journal.view.tls = next(iter(target.members.values())).tls
        journal.view.endpoints = list(target.direct_endpoints.values())
    return facts


async def _warn_of_unused_links(run: PreparedRun, journal: Journal) -> None:
    """Warns if the run has network faults between members, but members do not use the proxied links."""
    target, needs = run.target, {fault.needs for fault in possible(run.plan, run.faults)}
    if needs.isdisjoint((PEER_NETWORK, PEER_PACKETS)) or not target.has_links:
        return
    use = await LinkUse.before_a_fault(target, "", peer_links_of(target.links, target.members))
    if use.is_counted and not await use.is_shown():
        journal.observer.say(
            "no member has used the links between members since the cluster began to serve, so faults on"
            " them may have no effect: members must reach each other at the addresses in {cluster}, and a"
            " backend at {link:HOST:PORT}"
        )


def _begin_history(run: PreparedRun, journal: Journal, clock: RunClock) -> tuple[Recorder, Carry | None]:
    plan = run.plan
    for seconds in journal.observer.dump_at:
        run.target.dump_goroutines_after(seconds)
    history = journal.epochs.begin(journal.view.earlier, continued=False).history
    recorder = Recorder(history, clock, relayed=plan.relayed, digests=plan.digests)
    recorder.counts = journal.view.counts
    carry = None
    if run.epochs > 1 or (plan.relayed and run.nemesis.has_schedule):
        carry = Carry(recorder.number)
        recorder.taps.append(carry.note)
    return recorder, carry


def _checkpoint(journal: Journal, recorder: Recorder, load: Load, faults: list[dict[str, Any]]) -> None:
    """Writes a checkpoint with what the checks would need if the run were killed now.

    `faults` has the fault records that have not been written to their file yet.
    """
    members = replace(journal.members, workload=load.record())
    journal.epochs.current.checkpoint(members, recorder.cut_off(), redact_json(faults))


async def _probe_compactions(
    run: PreparedRun, connections: Connections, load: Load, stop: Stop, stack: AsyncExitStack
) -> Callable[[], Coroutine[Any, Any, None]]:
    """Starts the probe that detects other clients' compactions.

    Returns a function that stops the probe and probes one last time.
    """
    readers = list(connections.new_clients().values())
    load.probes += (reader.number for reader in readers)
    probe = CompactionProbe(readers, probe_key(run.prefix))
    await stop.unless(probe.look())
    looking = asyncio.create_task(probe.run(), name="compaction probe")
    stack.push_async_callback(ended, looking)

    async def last_look() -> None:
        await ended(looking)
        await probe.look()

    return last_look


async def _start_application(
    application: Application, run: PreparedRun, journal: Journal, stop: Stop
) -> None:
    """Starts the user's command. If there is none, as with `gauntlet up`, it announces that the cluster is
    ready for clients that the user starts.

    It does neither for a test, which asks for the addresses itself.
    """
    if run.plan.application:
        journal.phase(f"waiting until the command is ready ({run.plan.ready})")
        await stop.unless(application.start())
    elif run.nemesis.has_schedule:
        stop.instead = application.over
        journal.observer.standing(application.variables)


async def _observe(
    run: PreparedRun,
    members: MemberObserver,
    schedule: Schedule,
    journal: Journal,
    clock: RunClock,
    stack: AsyncExitStack,
) -> asyncio.Task[None]:
    """Starts and returns the task that polls the members' status, and records disturbances that the run's own
    faults do not explain, such as a restart by another tool.
    """

    def own_faults() -> list[dict[str, Any]]:
        return [*schedule.records, *schedule.in_force(clock.ns())]

    if not run.plan.spec.features.managed:
        outside = OutsideFaults(run.target, clock, journal.faults, own_faults)
        await outside.begin()
        stack.callback(outside.close)
        stack.push_async_callback(ended, asyncio.create_task(outside.hold_streams()))
        members.on_statuses = outside.note
        schedule.from_outside = outside.in_force
    elif not run.plan.spec.features.virtual_time:
        stalls = Stalls(run.target, clock, journal.leaders)
        stack.callback(stalls.close)
        members.on_statuses = stalls.note
    observing = asyncio.create_task(members.run(), name="leader")
    stack.push_async_callback(ended, observing)
    journal.view.leader = members.current
    return observing

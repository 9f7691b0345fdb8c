"""The steps that follow the load, in order. If a member is down, they continue with the other members."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import replace
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.checkers.traits import Trait
from gauntlet.harness.engine.clients.final_reads import (
    READ_ATTEMPTS,
    Writer,
    final_reads,
    until_leases_end,
)
from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.engine.liveness.reclaimed_space import Space, batch_limit
from gauntlet.harness.engine.nemesis.base import Nemesis
from gauntlet.harness.engine.recording.facts_before_load import save_facts
from gauntlet.harness.records.external_cluster_status import VoterState
from gauntlet.harness.records.schema import Examined
from gauntlet.harness.targets.capabilities import PROCESS
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.errors import NotServing, TargetError
from gauntlet.harness.targets.external.examination.examine_cluster import Survey, surveyed
from gauntlet.harness.targets.external.examination.hashes import HASH_SECONDS, compare_hashes
from gauntlet.harness.targets.external.examination.voter_states import missing_voters
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.workloads.client import ALL

SECOND_CHANCE: Final = 5.0  # seconds for the members to serve, where the nemesis has waited in vain
DRAIN_SECONDS: Final = 5.0  # until every member has told of the last change
LOST_SECONDS: Final = 1.0  # the same where a member ended by itself: the others may have no quorum
_LOOK_AGAIN: Final = 1.0  # seconds between two examinations, while a voter is missing
EXPIRY_SECONDS: Final = 14.0  # a short TTL, and the delays that the lease check allows


class FinalChecks:
    """The steps after the load: recovery, liveness trials, final reads and comparing members. Single use."""

    def __init__(self, live: LiveRun, nemesis: Nemesis) -> None:
        self._live, self._nemesis = live, nemesis
        self._plan, self._target, self._load = live.run.plan, live.run.target, live.load
        self._journal, self._members = live.journal, live.journal.members
        self._connections, self._unless_stopped = live.connections, live.stop.unless

    async def run(self) -> None:
        """Runs all steps that follow the load, in order. Raises Stopped if the run is asked to stop."""
        try:
            await self._recover()
            await self._stop_application()
            await self._unless_stopped(self._try_services())
            await self._let_leases_expire()
            await self._read_everything()
            await self._unless_stopped(self._live.end_compaction_probe())
            await self._unless_stopped(self._compare())
            await self._unless_stopped(self._try_to_free_space())
            await self._tidy()
        finally:
            self._members.workload = self._load.record()  # with the clients that these steps have added

    async def _recover(self) -> None:
        self._journal.phase("waiting until every member serves")
        began = self._live.clock.seconds()
        problems = (problem for status in self._live.members.statuses.values() for problem in status.errors)
        is_corrupt = self._live.run.nemesis.has_outside_calls and any(
            "CORRUPT" in problem for problem in problems
        )
        is_hopeless = self._members.broke_off_unserved or is_corrupt  # nobody disarms a test's alarm
        seconds = SECOND_CHANCE if is_hopeless else deadlines_of(self._target).recovery
        try:
            await self._unless_stopped(self._target.wait_healthy(seconds))
        except TargetError as error:
            self._journal.note_no_recovery(error)
        is_external = not self._live.facts.managed
        rejoined = await self._unless_stopped(self._recover_voters(seconds)) if is_external else set()
        self._members.recovery_seconds = round(self._live.clock.seconds() - began, 3)
        await self._live.until_recovery.aclose()
        if rejoined:
            state_of(self._target).departed -= rejoined
        self._load.end_ns = self._live.recorder.present()
        if departed := state_of(self._target).departed.intersection(self._target.members):
            for name in departed:
                del self._target.members[name]
            await self._live.follow_members()

    async def _recover_voters(self, seconds: float) -> set[str]:
        """Waits up to `seconds` for all voters of an external cluster to recover.

        It does nothing if the earlier wait for the endpoints covered every voter. Returns the endpoints whose
        member had been removed, and at which a voter serves again.
        """
        before, departed = self._members.examination, state_of(self._target).departed
        if before is None or not before.voters or (before.has_an_endpoint_for_each_voter and not departed):
            return set()
        await self._connections.log_in()
        async with self._survey_with_all_voters(seconds) as survey:
            found = survey.found
        serving = {voter.id for voter in found.voters_that(VoterState.SERVES)}
        return {name for name in departed if found.endpoint(name).member_id in serving}

    @asynccontextmanager
    async def _survey_with_all_voters(self, seconds: float) -> AsyncIterator[Survey]:
        """Examines an external cluster repeatedly until no voter is missing, and yields the last survey.

        After `seconds` it gives up and records that a voter has not recovered. It does not wait if a member
        is already known to be down.
        """
        clock, before = self._live.clock, self._members.examination
        deadline = clock.seconds() + seconds
        while True:
            tokens = {name: connection.token for name, connection in self._connections.direct.items()}
            async with surveyed(self._target, tokens) as survey:
                missing = {} if self._journal.found_down else missing_voters(survey.found, before)
                if not missing or clock.seconds() >= deadline:
                    if missing:
                        cause = f"after a wait of {seconds:.0f} s, {', and '.join(missing.values())}"
                        self._journal.note_no_recovery(NotServing(cause, member=next(iter(missing))))
                    yield survey
                    return
            await asyncio.sleep(_LOOK_AGAIN)

    async def _stop_application(self) -> None:
        """Runs the application's final checks and stops it.

        This follows the recovery, so that the application can shut down on a healthy cluster.
        """
        if (application := self._live.application) is None:
            return
        if self._plan.application and not self._journal.found_down:
            self._journal.phase("waiting for the command to recover")
            await self._unless_stopped(application.finish_checks())
        self._journal.phase("stopping the command" if self._plan.application else "disconnecting the clients")
        await application.stop()

    @property
    def _may_make_trials(self) -> bool:
        return not (self._journal.found_down or any(trial.has_failed for trial in self._members.trials))

    async def _try_services(self) -> None:
        if not self._may_make_trials:
            return
        self._journal.phase("trying every service at every member")
        await self._connections.log_in()
        await self._connections.store.drain(DRAIN_SECONDS)
        services = self._live.trials.connect("liveness")
        self._members.trials.extend(await self._live.trials.make(services, services.owed()))

    async def _let_leases_expire(self) -> None:
        """Waits for short leases to expire, so that the history shows any lease that never does.

        Every election extends a lease, so only a quiet period shows that. A simulated run waits the full
        time, which costs little. A real run that had faults waits while a short lease is left; if it may not
        list leases, it waits only with the workload `lease`.
        """
        if self._nemesis.ends_briefly or self._journal.found_down:
            return
        of_leases = any(workload.checks[:1] == ("lease",) for workload in self._load.workloads)
        simulated = self._live.facts.virtual_time
        if not (of_leases and (simulated or self._live.run.has_faults)):
            return
        self._journal.phase("letting leases run out")
        if self._target.whole and not (self._plan.confined or simulated):
            member, endpoint = next(iter(self._target.direct_endpoints.items()))
            client = self._live.clients.of(self._connections.open(endpoint), member)
            self._load.hidden.append(client.number)
            await self._unless_stopped(
                until_leases_end(client, self._load.usage.short_leases, EXPIRY_SECONDS)
            )
        elif simulated or self._plan.workload == "lease":
            await self._unless_stopped(asyncio.sleep(EXPIRY_SECONDS))

    async def _read_everything(self) -> None:
        live, journal, store = self._live, self._journal, self._connections.store
        journal.phase("reading every key on every member")
        if not journal.found_down:
            await self._unless_stopped(live.audit.finish())
        running = [name for name, member in self._target.members.items() if member.running]
        through = {name: live.clients.connect(name) for name in running}
        writers: list[Writer] = [*self._load.writers]
        if live.run.nemesis.has_outside_calls:  # without a relay, only the store knows which keys they wrote
            writers.append(live.application or store)
        attempts, seconds = (1, LOST_SECONDS) if journal.found_down else (READ_ATTEMPTS, DRAIN_SECONDS)
        await self._unless_stopped(final_reads(writers, through, attempts))
        if journal.epochs.count > 1 and not journal.found_down:  # the keys of earlier epochs too
            readers = {name: live.clients.connect(name) for name in running}
            self._load.hidden += (reader.number for reader in readers.values())
            await self._unless_stopped(final_reads([store], readers))
        if not journal.found_down:
            await self._unless_stopped(live.audit.end_leases())
        may_skip = Trait.SKIPPED_REVISIONS in live.run.profile.all_traits
        if may_skip or (self._plan.others_write and self._connections.scope[1] != ALL):
            await self._unless_stopped(store.mark_end(f"{live.run.prefix}/end"))
        await self._unless_stopped(store.drain(seconds, running))
        await store.close()  # what comes now is not the workload's

    async def _compare(self) -> None:
        target, connections = self._target, self._connections
        self._journal.phase("comparing the members")
        await connections.log_in()
        seconds = LOST_SECONDS if self._nemesis.members_have_caught_up else HASH_SECONDS
        if self._journal.found_down:
            seconds = 0.0
        scope, others_compact = connections.scope, self._live.facts.others_compact
        async with AsyncExitStack() as stack:
            members = connections.direct
            if not self._live.facts.managed:
                patience = deadlines_of(target).recovery
                survey = await stack.enter_async_context(self._survey_with_all_voters(patience))
                await self._examine_again(survey)
                members = survey.one_for_each_member(members)
            self._members.hashes = await compare_hashes(
                members, seconds, None if target.whole else scope, scope, others_compact
            )

    async def _examine_again(self, survey: Survey) -> None:
        """Updates the record of an external cluster's members and releases, which its owner may have
        changed.
        """
        found, facts, examined = survey.found, self._live.facts, self._members.examined
        await survey.compare(with_keys=False)
        self._members.last_examination = found
        if examined and not examined.partly and found.voters and not self._journal.found_down:
            self._members.examined = Examined(len(found.given) or 1, len(found.voters))
        told = {responder.version for endpoint in found.endpoints for responder in endpoint.responders}
        if facts.etcd_versions and (new := told.difference(facts.etcd_versions, [""])):
            versions = (*facts.etcd_versions, *sorted(new))
            save_facts(self._journal.epochs.root, replace(facts, etcd_versions=versions), self._target)

    async def _try_to_free_space(self) -> None:
        """Runs the trial that checks that a compaction frees space.

        It runs only if the maintenance client has compacted before, and nobody will need the store's old
        revisions.
        """
        live, hashes = self._live, self._members.hashes
        if live.run.nemesis.has_outside_calls or live.facts.any_program or self._nemesis.ends_briefly:
            return
        is_intact = self._may_make_trials and hashes is not None and hashes.equal
        if is_intact and self._load.is_administered and live.trials.observed.compacted:
            self._journal.phase("compacting the store")
            live.recorder.end_calls()
            batch = batch_limit(map(self._target.options.flags_of, self._target.members))
            services = live.trials.connect("space")
            space = Space(self._connections.direct, live.run.prefix, batch)
            self._members.trials.extend(await live.trials.make(services, [space.service()]))

    async def _tidy(self) -> None:
        """Deletes the run's keys from a disposable external cluster, through the first member that accepts
        it.
        """
        if self._live.claim or self._target.can(PROCESS):
            return
        begin, end = f"{self._plan.prefix}/", f"{self._plan.prefix}0"
        for connection in self._connections.direct.values():
            with suppress(RpcError):
                await connection.delete(begin.encode(), end.encode(), timeout=5.0)
                return

"""The audit of a cluster's replicated state: after each episode, after restarts, and at the end of a run.

Rules:
1. Every member is asked the same. The checks judge the responses, errors included.
2. It looks before it uses: a write could hide what a member has lost.
3. Each request is one that a correct member serves, or refuses in one particular way. On a healed, quiet
   cluster each is a trial (`liveness`), so one that keeps failing is a finding. Under load the next fault may
   be the reason, and nothing follows from a failure.
4. An RPC whose latest call at a member failed is tried there again.
5. It asks only what the run may: on a confined cluster no list of leases, alarms or users, and no hash.
6. It notices by itself only that members are plainly out of step, so that the run can end with the episode
   that did the damage.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.environment.effects import Effect, causes_of
from gauntlet.harness.engine.clients import ClientPool
from gauntlet.harness.engine.epochs import has_own_classes
from gauntlet.harness.engine.harmless import HARMLESS, expect
from gauntlet.harness.engine.load import Load
from gauntlet.harness.engine.observed import Observed
from gauntlet.harness.engine.prepare import PreparedRun
from gauntlet.harness.engine.rights_audit import Guest, list_rights
from gauntlet.harness.engine.services import Service, Services
from gauntlet.harness.faults.recovery import SnapshotRecovery
from gauntlet.harness.records.schema import Trial
from gauntlet.harness.targets.foreign import not_offered
from gauntlet.harness.tools.tasks import ended
from gauntlet.workloads.client import OLD_TOKEN, Avoided, Client
from gauntlet.workloads.registry import checks
from gauntlet.workloads.watch_group import watching

MOST_KEYS: Final = 200  # that are read
MOST_REPLAYED: Final = 300  # revisions
ASKED_LEASES: Final = 4  # for their keys
REVOKED_LEASES: Final = 16
ATTEMPTS: Final = 3  # under load: the connection to a restarted member takes a moment
_PAUSE: Final = 0.2


@dataclass(frozen=True, slots=True)
class Means:
    """What the audit gets from its run.

    scope: the keys that the run may touch. connect: gives clients of the present members, whose keys are
    below the given name. judge: makes trials of services. reveal: as in `Guest`.
    """

    run: PreparedRun
    load: Load
    clients: ClientPool
    observed: Observed
    scope: tuple[bytes, bytes]
    connect: Callable[[str], Awaitable[Services]]
    judge: Callable[[Services, Iterable[Service]], Awaitable[list[Trial]]]
    reveal: Callable[[str], str]


class Audit:
    """`trials` gets those that failed, and all of the last audit."""

    def __init__(self, means: Means, trials: list[Trial]) -> None:
        run, plan = means.run, means.run.plan
        self._means, self._trials, self._observed = means, trials, means.observed
        self._key = f"{run.prefix}/audit"
        self._is_whole = run.target.whole and not plan.profile
        self._may_administer = self._is_whole and not (plan.confined or plan.calls)
        self._has_other_clients = plan.scripted or plan.relayed
        self._judges_leases = "lease" in (*checks(run.workloads), *plan.checks) or bool(plan.episodes)
        self._services: Services | None = None
        self._connections = 0
        self._guests: dict[str, Guest] = {}
        self._under_load: asyncio.Task[None] | None = None
        self._oldest = 1  # revision that can be watched
        self.found_damage = False

    # ---- the occasions ----

    async def look(self) -> None:
        """Reads at every member of a healed, quiet cluster, and writes nothing."""
        await self._judged(self._reads)

    async def use(self, member: str) -> None:
        """Follows `look`. `member` is the one that was under test, whose history is watched again."""
        await self._compare()
        await self._judged(partial(self._uses, replayed=[member]))
        await self._judged(self._repeats)
        await self._compare()

    def after_phase(self, faults: Collection[Mapping[str, Any]]) -> None:
        """Begins an audit beside the load, if these faults restarted a member or sent it a snapshot."""
        is_running = self._under_load is not None and not self._under_load.done()
        if is_running or (self._has_other_clients and not self._means.load.is_administered):
            return
        restarts = [cause for fault in faults for cause in causes_of(fault) if cause.effect is Effect.RESTART]
        members = self._means.run.target.members
        restarted = [member for member in members if any(cause.hits(member) for cause in restarts)]
        if restarted or any(fault["kind"] == SnapshotRecovery.kind for fault in faults):
            if self._under_load is not None:
                self._under_load.result()
            self._under_load = asyncio.create_task(self._beside_the_load(restarted), name="audit")

    async def stop(self) -> None:
        """Ends an audit beside the load."""
        if self._under_load is not None:
            await ended(self._under_load)

    async def glance(self, member: str) -> None:
        """Reads once at a member that still runs, before the healing of a fault restarts it."""
        await self._unjudged(self._reads(await self._connected()), [member], attempts=1)

    async def finish(self) -> None:
        """The audit at the end of a run. After a trial that has failed, it makes no further ones."""
        self._services = None  # a fault may have broken the connections without a word
        for steps in (self._reads, self._uses, self._repeats):
            if any(trial.has_failed for trial in self._trials):
                await self._unjudged(steps(services := await self._connected()), services.at, attempts=1)
            else:
                await self._judged(steps, keep_all=True)

    async def end_leases(self) -> None:
        """Revokes leases that the load has left, and reads what remains at every member.

        Only that shows which keys a follower has attached to a lease: the leader responds to all questions.
        """
        plan, leases = self._means.run.plan, self._observed.leases.last(REVOKED_LEASES)
        if not (leases and self._is_whole) or self._has_other_clients or has_own_classes(plan):
            return
        services = await self._connected()
        with suppress(RpcError, TimeoutError, Avoided):
            async with asyncio.timeout(REVOKED_LEASES * plan.timeout):
                for lease in leases:
                    request = pb.LeaseRevokeRequest(ID=lease)
                    etcd = next(iter(services.at.values()))
                    await expect(etcd, "Lease/LeaseRevoke", request, errors.LEASE_NOT_FOUND)
        await self._unjudged([_step(services, "read of all keys", self._read_keys)], services.at)

    async def _beside_the_load(self, restarted: Collection[str]) -> None:
        services = await self._connected()
        await self._unjudged([*self._reads(services), *self._uses(services, restarted)], services.at)

    # ---- how requests are made ----

    async def _connected(self) -> Services:
        members = self._means.run.target.tested_endpoints
        if self._services is None or self._services.at.keys() != members.keys():
            self._connections += 1
            self._services = await self._means.connect(f"audit/{self._connections}")
        return self._services

    async def _judged(self, steps: Callable[[Services], Iterable[Service]], keep_all: bool = False) -> None:
        if self.found_damage and not keep_all:  # it is worth seeing, but not worth waiting for
            await self._unjudged(steps(services := await self._connected()), services.at, attempts=1)
            return
        services = await self._connected()
        trials = await self._means.judge(services, list(steps(services)))
        self._trials += [trial for trial in trials if trial.has_failed or (keep_all and trial.served)]
        self.found_damage |= any(trial.has_failed for trial in trials)

    async def _unjudged(
        self, steps: Iterable[Service], members: Iterable[str], attempts: int = ATTEMPTS
    ) -> None:
        """A member that does not respond is asked nothing more."""
        all_steps, seconds = list(steps), 2 * self._means.run.plan.timeout

        async def take(step: Service, member: str) -> bool:
            for attempt in range(attempts):
                await asyncio.sleep(_PAUSE if attempt else 0)
                try:
                    async with asyncio.timeout(seconds):
                        await step.ask(member)
                except TimeoutError:
                    return False
                except Avoided:
                    pass
                except RpcError as error:
                    if error.code is errors.Code.UNAVAILABLE or error.message in OLD_TOKEN:
                        continue
                return True
            return False

        async def take_all(member: str) -> None:
            for step in all_steps:
                if step.member in ("", member) and not await take(step, member):
                    return

        await asyncio.gather(*map(take_all, members))

    # ---- what is asked ----

    def _reads(self, services: Services) -> Iterator[Service]:
        yield _step(services, "read of all keys", self._read_keys)
        if not self._is_whole:
            return
        if self._observed.compacted > 1:
            yield _step(services, "read at the last compaction", self._read_the_edge)
        if self._means.run.plan.calls:
            return
        yield self._optional(services, "list of members", _list_members)
        yield self._optional(services, "status", _ask_for_the_status)
        if not self._may_administer:
            return
        yield self._optional(services, "list of alarms", _list_alarms)
        if self._has_users:
            yield self._optional(services, "status of authentication", _ask_for_authentication)
            yield self._optional(services, "list of users and roles", list_rights)

    def _uses(self, services: Services, replayed: Collection[str] = ()) -> Iterator[Service]:
        if not self._is_whole:
            return
        if self._has_users:  # before any other change, which may clear a member's cache of permissions
            yield Service("request of a user", self._try_rights, calls=60)
        yield _step(services, "write that a watch receives", partial(self._write, replayed))
        if self._may_administer and self._judges_leases:  # after its write, a member's list has to be exact
            yield self._optional(services, "list of leases", self._list_leases)

    def _repeats(self, services: Services) -> Iterator[Service]:
        """Rule 4, for the RPCs that the audit has not just used."""
        for member in services.at if self._is_whole else ():
            failing = list(self._observed.failing[member])
            tried = {service.name: service for rpc in failing for service in services.of_rpc(rpc)}
            for rpc in failing if self._may_administer else ():
                if known := HARMLESS.get(rpc):
                    ask = partial(_with_rpc, known.ask, rpc)
                    tried[rpc] = self._optional(services, f"{rpc} request", ask, known.takes)
            yield from (service._replace(member=member) for service in tried.values())

    @property
    def _has_users(self) -> bool:
        """Whether the run has changed users or roles that it may read."""
        may_read = self._means.clients.is_root or not self._means.run.target.user
        return self._observed.has_auth_changes and may_read

    def _optional(
        self, services: Services, name: str, ask: Callable[[Client], Awaitable[None]], takes: float = 0.0
    ) -> Service:
        """Returns a step that an older release may lack, and that somebody else's cluster may deny."""
        is_managed = self._means.run.plan.spec.features.managed

        async def unless_lacking(etcd: Client) -> None:
            try:
                await ask(etcd)
            except RpcError as error:
                if not_offered(error) or (error.code is errors.Code.PERMISSION_DENIED and not is_managed):
                    raise Avoided(error.message) from error
                raise

        return _step(services, name, unless_lacking)._replace(takes=takes)

    async def _read_keys(self, etcd: Client) -> None:
        acknowledged = self._observed.revision
        response = await etcd.range(*self._means.scope, limit=MOST_KEYS)
        self.found_damage |= self._is_whole and response.header.revision < acknowledged

    async def _read_the_edge(self, etcd: Client) -> None:
        """The revision before it has to be refused."""
        compacted, (begin, end) = self._observed.compacted, self._means.scope
        for revision in (compacted - 1, compacted):
            request = pb.RangeRequest(key=begin, range_end=end, revision=revision, limit=1)
            await expect(etcd, "KV/Range", request, errors.COMPACTED)

    async def _try_rights(self, member: str) -> None:
        if member not in self._guests:
            etcd = self._means.clients.connect(member)
            self._means.load.hidden.append(etcd.number)
            self._guests[member] = Guest(etcd, self._observed, self._means.reveal, self._key)
        await self._guests[member].try_rights()

    async def _write(self, replayed: Collection[str], etcd: Client) -> None:
        newest = start = self._observed.revision
        if etcd.member in replayed and self._may_administer:
            start = max(self._oldest, self._observed.compacted, newest - MOST_REPLAYED)
        async with watching(etcd) as group:
            await group.add(*self._means.scope, start_revision=start)
            await group.reach((await etcd.put(self._key, str(newest))).header.revision)

    async def _list_leases(self, etcd: Client) -> None:
        listed = {
            lease.ID for lease in (await etcd.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())).leases
        }
        for lease in [lease for lease in self._observed.leases if lease in listed][-ASKED_LEASES:]:
            await etcd.time_to_live(lease, keys=True)

    async def _compare(self) -> None:
        async def state(etcd: Client, revision: int) -> tuple[int, int]:
            response = await etcd.call(
                "Maintenance/HashKV", pb.HashKVRequest(revision=revision), timeout=seconds
            )
            return response.compact_revision, response.hash

        if not self._is_whole or self._means.run.plan.confined:
            return
        acknowledged, seconds = self._observed.revision, self._means.run.plan.timeout
        clients = (await self._connected()).at.values()
        request = pb.RangeRequest(key=self._key.encode())
        reads = await asyncio.gather(
            *(etcd.call("KV/Range", request, timeout=seconds) for etcd in clients), return_exceptions=True
        )
        seen = [read for read in reads if isinstance(read, pb.RangeResponse)]
        self.found_damage |= any(read.header.revision < acknowledged for read in seen)
        self.found_damage |= len({kv.mod_revision for read in seen for kv in read.kvs}) > 1
        revision = min((read.header.revision for read in seen), default=0)
        states = await asyncio.gather(*(state(etcd, revision) for etcd in clients), return_exceptions=True)
        hashes = {found for found in states if isinstance(found, tuple)}
        self.found_damage |= len(hashes) > len(dict(hashes))
        self._oldest = max([self._oldest, *dict(hashes)])


def _step(services: Services, name: str, ask: Callable[[Client], Awaitable[None]]) -> Service:
    return Service(name, lambda member: ask(services.at[member]), calls=30)


async def _with_rpc(ask: Callable[[Client, str], Awaitable[None]], rpc: str, etcd: Client) -> None:
    await ask(etcd, rpc)


async def _list_members(etcd: Client) -> None:
    await etcd.call("Cluster/MemberList", pb.MemberListRequest(linearizable=True))


async def _ask_for_the_status(etcd: Client) -> None:
    await etcd.call("Maintenance/Status", pb.StatusRequest())


async def _list_alarms(etcd: Client) -> None:
    await etcd.call("Maintenance/Alarm", pb.AlarmRequest())


async def _ask_for_authentication(etcd: Client) -> None:
    await etcd.log_in_again()
    await etcd.call("Auth/AuthStatus", pb.AuthStatusRequest())

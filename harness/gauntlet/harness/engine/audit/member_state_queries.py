"""The requests that the audit of a cluster's state sends to each member.

Each step is a service that a correct member provides: its requests are served, or refused in one particular
way. The audit sends only what the run is allowed to: a run that is confined to a key prefix lists no leases,
alarms or users, and asks for no hash.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Iterator
from functools import partial
from itertools import islice
from typing import Final

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.engine.audit.probe_users_and_roles import LISTED, Guest, list_rights
from gauntlet.harness.engine.clients.pool import ClientPool
from gauntlet.harness.engine.liveness.admin_rpc_probes import HARMLESS, NO_MEMBER, SCAN_SECONDS, expect
from gauntlet.harness.engine.liveness.history_summary_for_audit import Observed
from gauntlet.harness.engine.liveness.service_probes import Service, Services
from gauntlet.harness.engine.load.run_clients import Load
from gauntlet.harness.engine.planning.epochs import has_own_classes
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.targets.grpc_only_member import not_offered
from gauntlet.workloads.client import Avoided, Client
from gauntlet.workloads.registry import checks
from gauntlet.workloads.watch_group import watching

MOST_KEYS: Final = 200  # that are read
MOST_REPLAYED: Final = 300  # revisions
ASKED_LEASES: Final = 4  # for their keys
REVOKED_LEASES: Final = 16


class Steps:
    """Produces the requests of the audit, which reads and uses each member's state to expose damage that the
    workload would not touch.

    `scope` is the range of keys that the run may touch. `reveal` returns the real password for its
    placeholder in the history.
    """

    def __init__(
        self,
        run: PreparedRun,
        load: Load,
        clients: ClientPool,
        observed: Observed,
        scope: tuple[bytes, bytes],
        reveal: Callable[[str], str],
    ) -> None:
        plan = run.plan
        self._run, self._load, self._clients, self._observed = run, load, clients, observed
        self._scope, self._reveal = scope, reveal
        self._key = f"{run.prefix}/audit"
        self._is_whole = run.target.whole and not plan.profile
        self._may_administer = self._is_whole and not (plan.confined or plan.calls)
        self._judges_leases = (
            "lease" in (*checks(run.workloads), *plan.checks)
            or run.nemesis.gives_steps
            or run.nemesis.has_outside_calls
        )
        self._guests: dict[str, Guest] = {}
        self._listers: dict[str, list[int]] = {}  # by member, the numbers of clients for `list_rights`
        self._oldest = 1  # revision that can be watched
        self.are_out_of_step = False
        """Whether a member has returned a revision or a hash that is plainly wrong."""

    def read_of_keys(self, services: Services) -> Service:
        return _step(services, "read of all keys", self._read_keys)

    def revocations(self, services: Services) -> Iterator[Service]:
        """Yields a test request for each lease that built-in workloads have left behind, which revokes the
        lease.

        It yields none if the run has a user's code, which may still need its leases.
        """
        plan = self._run.plan
        if self._is_whole and not (self._run.nemesis.has_outside_calls or has_own_classes(plan)):
            for lease in self._observed.leases.last(REVOKED_LEASES):
                yield _step(services, "revocation of a lease", partial(_revoke, lease))

    def reads(self, services: Services) -> Iterator[Service]:
        yield self.read_of_keys(services)
        if not self._is_whole:
            return
        if self._observed.compacted > 1:
            yield _step(services, "read at the last compaction", self._read_the_edge)
        if self._run.plan.calls:
            return
        yield self._optional(services, "list of members", _list_members)
        yield self._optional(services, "status", _ask_for_the_status)
        if not self._may_administer:
            return
        yield self._optional(services, "list of alarms", _list_alarms)
        if self._has_users:
            yield self._optional(services, "status of authentication", _ask_for_authentication)
            yield self._optional(services, "list of users and roles", self._list_rights)

    def uses(self, services: Services, replayed: Collection[str] = ()) -> Iterator[Service]:
        if not self._is_whole:
            return
        if self._has_users:  # before any other change, which may clear a member's cache of permissions
            yield Service("request of a user", self._try_rights, calls=60)
        yield _step(services, "write that a watch receives", partial(self._write, replayed))
        if self._may_administer and self._observed.raised_alarms:
            yield self._optional(services, "disarming of an alarm", _disarm_no_alarm)
        if self._may_administer and self._judges_leases:  # after its write, a member's list has to be exact
            yield self._optional(services, "list of leases", self._list_leases)

    def scans(self, services: Services) -> Iterator[Service]:
        """Yields the audit steps that scan the whole database, and so would disturb a running load."""
        if self._may_administer and self._observed.compacted > 1:
            yield self._optional(services, "hash at the last compaction", self._hash_the_edge, SCAN_SECONDS)

    def repeats(self, services: Services) -> Iterator[Service]:
        """Yields test requests that show whether a member has recovered: one for each RPC whose latest call
        at that member failed, unless other requests of the audit (the inspection of each member's state) use
        that RPC.
        """
        for member in services.at if self._is_whole else ():
            failing = list(self._observed.failing[member])
            tried = {service.name: service for rpc in failing for service in services.of_rpc(rpc)}
            for rpc in failing if self._may_administer else ():
                if known := HARMLESS.get(rpc):
                    ask = partial(known.ask, rpc)
                    tried[rpc] = self._optional(services, f"{rpc} request", ask, known.takes)
            yield from (service._replace(member=member) for service in tried.values())

    @property
    def _has_users(self) -> bool:
        """Whether the run or an earlier test may have changed users or roles that the run may read."""
        may_read = self._clients.is_root or not self._run.target.user
        return may_read and (self._observed.has_auth_changes or self._run.nemesis.follows_other_runs)

    def _optional(
        self, services: Services, name: str, ask: Callable[[Client], Awaitable[None]], takes: float = 0.0
    ) -> Service:
        """Wraps the request `ask` as a named test of a member, which is skipped instead of failed if the
        release lacks the RPC or an external cluster denies it. `takes` is how many seconds the request may
        need.
        """
        is_managed = self._run.plan.spec.features.managed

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
        response = await etcd.range(*self._scope, limit=MOST_KEYS)
        self.are_out_of_step |= self._is_whole and response.header.revision < acknowledged

    async def _read_the_edge(self, etcd: Client) -> None:
        """Reads at the last compacted revision, and at the revision before it, which must be refused."""
        compacted, (begin, end) = self._observed.compacted, self._scope
        for revision in (compacted - 1, compacted):
            request = pb.RangeRequest(key=begin, range_end=end, revision=revision, limit=1)
            await expect(etcd, "KV/Range", request, errors.COMPACTED)

    async def _hash_the_edge(self, etcd: Client) -> None:
        """Requests the hash at the last compacted revision.

        The check `responses` allows a refusal only if another compaction may have come since.
        """
        request = pb.HashKVRequest(revision=self._observed.compacted)
        await expect(etcd, "Maintenance/HashKV", request, errors.COMPACTED)

    async def _list_rights(self, etcd: Client) -> None:
        if etcd.member not in self._listers:
            self._listers[etcd.member] = list(islice(self._clients.numbers, LISTED))
            self._load.hidden += self._listers[etcd.member]
        await list_rights(etcd, self._listers[etcd.member])

    async def _try_rights(self, member: str) -> None:
        if member not in self._guests:
            etcd = self._clients.connect(member)
            self._load.hidden.append(etcd.number)
            self._guests[member] = Guest(etcd, self._observed, self._reveal, self._key)
        await self._guests[member].try_rights()

    async def _write(self, replayed: Collection[str], etcd: Client) -> None:
        observed, start = self._observed, 0  # which is the present
        newest = observed.revision
        if etcd.member in replayed and self._may_administer and newest > observed.first_revision:
            # What came before the run is in no history that the events could be checked against.
            start = max(observed.first_revision + 1, self._oldest, observed.compacted, newest - MOST_REPLAYED)
        async with watching(etcd) as group:
            await group.add(*self._scope, start_revision=start)
            await group.reach((await etcd.put(self._key, str(newest))).header.revision)

    async def _list_leases(self, etcd: Client) -> None:
        listed = {
            lease.ID for lease in (await etcd.call("Lease/LeaseLeases", pb.LeaseLeasesRequest())).leases
        }
        for lease in [lease for lease in self._observed.leases if lease in listed][-ASKED_LEASES:]:
            await etcd.time_to_live(lease, keys=True)

    async def compare(self, services: Services) -> list[Service]:
        """Reads each member's revision and KV hash, and notes in `self.are_out_of_step` if the members
        disagree.

        `services` has a client for each member. Returns a retry of the hash request for each member that gave
        no hash.
        """
        if not self._is_whole or self._run.plan.confined:
            return []
        acknowledged, seconds = self._observed.revision, self._run.plan.timeout
        clients = services.at.values()
        request = pb.RangeRequest(key=self._key.encode())
        reads = await asyncio.gather(
            *(etcd.call("KV/Range", request, timeout=seconds) for etcd in clients), return_exceptions=True
        )
        seen = [read for read in reads if isinstance(read, pb.RangeResponse)]
        self.are_out_of_step |= any(read.header.revision < acknowledged for read in seen)
        self.are_out_of_step |= len({kv.mod_revision for read in seen for kv in read.kvs}) > 1
        revision = min((read.header.revision for read in seen), default=0)
        hashes: dict[tuple[int, int], int] = {}  # by the revision and the compacted revision

        async def ask_for_the_hash(etcd: Client, timeout: float | None = None) -> None:
            hashed, response = await _hash_at(etcd, revision, timeout)
            first = hashes.setdefault((hashed, response.compact_revision), response.hash)
            self.are_out_of_step |= response.hash != first
            self._oldest = max(self._oldest, response.compact_revision)

        failures = await asyncio.gather(
            *(ask_for_the_hash(etcd, seconds) for etcd in clients), return_exceptions=True
        )
        again = self._optional(services, "hash of the store", ask_for_the_hash, SCAN_SECONDS)
        return [
            again._replace(member=member)
            for member, failure in zip(services.at, failures, strict=True)
            if failure is not None
        ]


async def _hash_at(etcd: Client, revision: int, timeout: float | None) -> tuple[int, pb.HashKVResponse]:
    """Returns a revision and the member's HashKV response for it.

    That is `revision`, or the member's newest if it refuses `revision`. The check `responses` judges whether
    the refusal was right.
    """
    ask = partial(etcd.call, "Maintenance/HashKV", timeout=timeout)
    try:
        response = await ask(pb.HashKVRequest(revision=revision))
    except RpcError as error:
        if error not in (errors.COMPACTED, errors.FUTURE_REV):
            raise
        revision, response = 0, await ask(pb.HashKVRequest())
    return revision or response.hash_revision or response.header.revision, response


def _step(services: Services, name: str, ask: Callable[[Client], Awaitable[None]]) -> Service:
    return Service(name, lambda member: ask(services.at[member]), calls=30)


async def _list_members(etcd: Client) -> None:
    await etcd.call("Cluster/MemberList", pb.MemberListRequest(linearizable=True))


async def _ask_for_the_status(etcd: Client) -> None:
    await etcd.call("Maintenance/Status", pb.StatusRequest())


async def _list_alarms(etcd: Client) -> None:
    await etcd.call("Maintenance/Alarm", pb.AlarmRequest())


async def _disarm_no_alarm(etcd: Client) -> None:
    request = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, memberID=NO_MEMBER, alarm=pb.NOSPACE)
    await etcd.call("Maintenance/Alarm", request)


async def _ask_for_authentication(etcd: Client) -> None:
    await etcd.log_in_again()
    await etcd.call("Auth/AuthStatus", pb.AuthStatusRequest())


async def _revoke(lease: int, etcd: Client) -> None:
    await expect(etcd, "Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease), errors.LEASE_NOT_FOUND)

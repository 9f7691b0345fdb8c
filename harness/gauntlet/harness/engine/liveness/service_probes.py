"""The kinds of requests that a member must serve, each with the shortest exchange that tests it."""

from __future__ import annotations

import asyncio
import itertools
import math
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Any, Final, NamedTuple

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import v3electionpb
from gauntlet.checkers.facts import Facts
from gauntlet.harness.engine.clients.store_watch import StoreWatch
from gauntlet.harness.engine.liveness.history_summary_for_audit import Observed
from gauntlet.harness.engine.load.request_kinds_sent import CANCEL, NOTIFY, PROGRESS, Usage, is_no_verdict
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.known_bugs.entry import KnownBug
from gauntlet.harness.known_bugs.symptoms import (
    ABANDONED,
    NEXT_CANDIDATE,
    NEXT_WAITER,
    OBSERVED,
    STREAM_ENDED,
)
from gauntlet.harness.known_bugs.table import HANGS_AFTER_A_DENIAL, KEEPS_ABANDONED_KEY, KEEPS_OLD_TOKEN
from gauntlet.harness.records.schema import EARLIER_SPEED, LEASE_EXPIRY
from gauntlet.harness.settings.etcd_settings_parser import read_settings
from gauntlet.harness.targets.base import examination_of
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.workloads.client import Avoided, Client, Stream, compare, put
from gauntlet.workloads.recipes import ByService
from gauntlet.workloads.workload import together

MOST_TIMES: Final = 40
SLOWER: Final = 10  # times its fastest write under load: a member that takes longer is far slower
SLOW_SECONDS: Final = 0.25  # and longer than this
VALUES: Final = 10  # that a leader proclaims in a row
LONG_TTL: Final = 120
_SETTLE_SECONDS: Final = 0.05  # in which a member begins to wait for a lock on a waiter's behalf
_FIRST_POLL: Final = 0.005  # seconds, which double with each poll
_LONGEST_POLL: Final = 0.2
_REVOKE: Final = "Lease/LeaseRevoke"
IN_A_ROW: Final = 3  # exchanges on one stream, which may work only at first


class Service(NamedTuple):
    """A kind of request that a member must serve, such as a put or a watch, with a function that tests it.

    `ask` takes a member's name and returns once that member has served the request. `takes` is the seconds
    that it needs even on a fast machine.
    """

    name: str
    ask: Callable[[str], Awaitable[object]]
    unary: bool = False
    times: int = 1
    takes: float = 0.0
    once: bool = False  # the cluster as a whole provides it
    member: str = ""  # only this one is asked
    calls: int = 12  # that `ask` makes one after the other, at the most


class Services:
    """The short exchanges with which liveness trials test that a member serves each kind of request.

    `clients` has two clients per member, whose calls wait as long as the caller does; `at` holds the first of
    each pair. The keys are written below `area`, within the run's prefix.
    """

    def __init__(
        self,
        run: PreparedRun,
        facts: Facts,
        usage: Usage,
        observed: Observed,
        clients: Mapping[str, tuple[Client, Client]],
        store: StoreWatch,
        area: str,
    ) -> None:
        self.usage = usage
        self._facts, self._observed = facts, observed
        self._run, self._pairs, self._store = run, clients, store
        self.at = {member: pair[0] for member, pair in clients.items()}
        self._keys = (f"{run.prefix}/{area}/{number}" for number in itertools.count())
        self._expiring = ""  # the key of a short lease

    def owed(self) -> Iterator[Service]:
        calls, plan = self.usage.calls, self._run.plan
        expires = calls["Lease/LeaseGrant"] and self._run.has_faults
        writes = any(calls[rpc] for rpc in ("KV/Put", "KV/Txn", "Lock/Lock", "Election/Campaign"))
        unary: dict[str, tuple[str, Callable[[str], Awaitable[object]]]] = {
            "KV/Range": ("read", self._read),
            "KV/Put": ("put", self.write),
            "KV/Txn": ("transaction", self._create),
            "KV/DeleteRange": ("delete", self._delete),
        }
        for rpc, (name, ask) in unary.items():
            if calls[rpc]:  # failures under faults may hide a member that fails some requests
                more = calls[rpc] // (5 * len(self.at)) if rpc in self.usage.failed else 0
                yield Service(name, ask, True, min(MOST_TIMES, 1 + more), calls=1)
        # On an external cluster, other clients' load may be the reason.
        for member in self.at if self._run.has_faults and self._facts.managed else ():
            if member in self.usage.fastest_at:
                yield Service(EARLIER_SPEED, self._keep_up, takes=2 * SLOW_SECONDS, member=member)
        if expires and writes:
            yield Service("short lease", self._short_lease, once=True)
        for member in self.at:
            for rpc, request in self.usage.last_failures(member):
                yield Service(f"repeat of a failed {rpc}", partial(self._repeat, rpc, request), member=member)
        if calls["Lease/LeaseGrant"]:
            yield Service("lease", partial(self._lease, calls=calls))
        if calls["Watch/Watch"] and writes:
            if self._store.watching:
                yield Service("event on an old watch", self._old_watch)
            yield Service("event on a new watch", self._new_watch)
            yield Service("event from the past", partial(self._new_watch, past=True))
        if calls[PROGRESS] and writes and plan.spec.features.forwards_progress:
            yield Service("progress request", partial(self._new_watch, progress=True))
        if calls[CANCEL]:
            yield Service("creation and cancellation of watches", self._cancellations)
        if calls["Election/Observe"] and calls["Election/Campaign"]:
            yield self._observation
        if calls["Lock/Lock"]:
            yield from self.of_rpc("Lock/Lock")
        if calls["Election/Campaign"]:
            yield from self.of_rpc("Election/Campaign")
        if calls["Lock/Lock"]:
            yield Service(ABANDONED, self._abandon)
        # These two mostly wait. Coming last, they share that time, and no other trial's write helps them.
        if calls[NOTIFY] and writes and (interval := self._notify_interval()):
            yield Service(
                "periodic progress notification", self._notifications, takes=4 * interval, once=True
            )
        if self._expiring:  # a lease lasts at least one and a half election time-outs
            yield Service(
                LEASE_EXPIRY,
                self._expiry,
                takes=(self._facts.election_ms or 5000) / 1000,
                once=True,
            )

    def of_rpc(self, rpc: str) -> Iterator[Service]:
        """Yields the `Service` that tests this KV, lease, lock or election RPC, if there is one."""
        match rpc.partition("/"):
            case "KV", _, "Txn":
                yield Service("transaction", self._create)
            case "KV", _, "DeleteRange":
                yield Service("delete", self._delete)
            case "Lease", _, call if call != "LeaseLeases":
                yield Service(f"lease with {call}", partial(self._lease, calls=Counter([rpc, _REVOKE])))
            case "Lock", _, _:
                yield Service(NEXT_WAITER, partial(self._hand_over, ByService.lock, ByService.unlock))
            case "Election", _, "Campaign" | "Resign":
                yield Service(NEXT_CANDIDATE, partial(self._hand_over, self._campaign, ByService.resign))
            case "Election", _, "Proclaim" | "Observe":
                yield self._observation
            case "Election", _, "Leader":
                yield Service("question for an election's leader", self._ask_for_the_leader)

    @property
    def _observation(self) -> Service:
        return Service(OBSERVED, self._observe, takes=VALUES * SLOW_SECONDS / 2, calls=VALUES + 12)

    @property
    def logged_in(self) -> bool:
        """Whether requests are sent as an authenticated user, by a login or by a client certificate."""
        comparison = examination_of(self._run.target).comparison
        return any(etcd.user for etcd in self.at.values()) or bool(comparison and comparison.has_auth)

    def _avoid(self, *bugs: KnownBug) -> None:
        """Skips the current probe, by raising Avoided, if the cluster's etcd release has one of these known
        bugs.

        A run with `--strict` skips nothing.
        """
        plan = self._run.plan
        versions = (*self._run.target.etcd_versions, plan.bugs_of)
        met = [bug.reference for bug in bugs if any(map(bug.affects, versions))]
        if met and not plan.strict:
            raise Avoided(f"known bug {' or '.join(met)}")

    def _avoid_the_members_own_watch(self) -> None:
        """Raises Avoided if authentication is in use and a known bug may break the member's internal watch.

        Lock waiters and election observers share that watch.
        """
        if self.logged_in or self._observed.was_auth_enabled:
            self._avoid(KEEPS_OLD_TOKEN, HANGS_AFTER_A_DENIAL)

    def _notify_interval(self) -> float:
        """Returns the seconds between progress notifications, or 0 if the interval is unknown or too long.

        Only the flag counts. The environment variable's name depends on the release, and etcd ignores the
        wrong one.
        """
        target = self._run.target
        features = target.spec.features
        if features.behind_proxy or not (features.local_processes or features.virtual_time):
            return 0
        intervals = [
            read_settings(target.options.flags_of(member)).seconds("watch-progress-notify-interval") or 0
            for member in self.at
        ]
        return max(intervals) if all(0 < interval <= 1 for interval in intervals) else 0

    async def write(self, member: str, key: str = "", lease: int = 0) -> int:
        """Writes a key through the member and returns the revision.

        It uses a transaction if the workload sent no puts, since some stores accept only Kubernetes'
        transactions.
        """
        if not self.usage.calls["KV/Put"]:
            return await self._create(member, key, lease)
        return (await self.at[member].put(key or next(self._keys), "1", lease=lease)).header.revision

    async def _keep_up(self, member: str) -> None:
        """Raises RpcError if the member is far slower than its fastest write under load.

        It times reads, puts and transactions several times each, as far as the workload used them.
        """
        now, fastest = asyncio.get_running_loop().time, self.usage.fastest_at.get(member, math.inf)
        kinds: dict[str, Callable[[str], Awaitable[object]]] = {
            "KV/Range": self._read,
            "KV/Put": self.write,
            "KV/Txn": self._create,
        }
        for rpc in [rpc for rpc in kinds if self.usage.calls[rpc]] * IN_A_ROW:
            began = now()
            await kinds[rpc](member)
            if (took := now() - began) > max(SLOW_SECONDS, SLOWER * fastest):
                raise RpcError(
                    Code.ABORTED, f"{rpc} took {took:.2f} s, and a write under load {fastest:.3f} s"
                )

    async def _read(self, member: str) -> None:
        await self.at[member].range(next(self._keys))

    async def _delete(self, member: str) -> None:
        await self.at[member].delete(next(self._keys))

    async def _create(self, member: str, key: str = "", lease: int = 0) -> int:
        key = key or next(self._keys)
        done = await self.at[member].txn([compare(key, "mod", "=", 0)], [put(key, "1", lease=lease)])
        return done.header.revision

    async def _repeat(self, rpc: str, request: Any, member: str) -> None:
        """Sends a previously failed request again. An error about the request itself counts as being
        served.
        """
        etcd = self.at[member]
        try:
            if rpc == "KV/Put":
                lease = await etcd.grant(LONG_TTL) if request.lease else 0
                await etcd.put(next(self._keys), request.value, prev_kv=request.prev_kv, lease=lease)
                if lease:
                    await etcd.revoke(lease)
            elif rpc == "KV/Compact":
                await etcd.compact(request.revision)
            else:
                await etcd.call(rpc, request)
        except RpcError as error:
            if is_no_verdict(error.code.name, error.message):
                raise

    async def _lease(self, member: str, calls: Counter[str]) -> None:
        """Grants a lease, then renews, queries and revokes it, as far as `calls` contains those RPCs."""
        etcd = self.at[member]
        lease = await etcd.grant(LONG_TTL)
        for _ in range(min(IN_A_ROW, calls["Lease/LeaseKeepAlive"])):
            if not await etcd.renew(lease):
                raise RpcError(Code.NOT_FOUND, "a new lease was not renewed")
        if calls["Lease/LeaseTimeToLive"]:
            await etcd.time_to_live(lease)
        if calls[_REVOKE]:
            await etcd.revoke(lease)

    async def _short_lease(self, member: str) -> None:
        await self.write(member, key := next(self._keys), await self.at[member].grant(1))
        self._expiring = key

    async def _expiry(self, member: str) -> None:
        await _until(self.at[member], self._expiring, exists=False)

    async def _old_watch(self, member: str) -> None:
        await self._store.reaches(member, await self.write(member))

    async def _new_watch(
        self, member: str, past: bool = False, progress: bool = False, notify: bool = False
    ) -> None:
        """Opens a watch and waits for an event, then for progress responses or notifications if requested.

        With `past`, the event is written before the watch opens. The event comes first because etcd ignores a
        progress request until the watch has had its first revision.
        """
        key = next(self._keys)
        start = await self.write(member, key) if past else 0
        create = pb.WatchCreateRequest(key=key.encode(), start_revision=start, progress_notify=notify)
        async with _opened(self.at[member], "Watch/Watch", pb.WatchRequest(create_request=create)) as stream:
            await _next(stream)
            if not past:
                await self.write(member, key)
            while not (await _next(stream)).events:
                pass
            if progress:
                for _ in range(IN_A_ROW):
                    await stream.send(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))
                    await _next(stream)
            if notify:
                for _ in range(2):
                    await _next(stream)

    async def _cancellations(self, member: str) -> None:
        create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=next(self._keys).encode()))
        async with _opened(self.at[member], "Watch/Watch", *[create] * IN_A_ROW) as stream:
            for watch in [(await _next(stream)).watch_id for _ in range(IN_A_ROW)]:
                await stream.send(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=watch)))
                await stream.receive()

    async def _notifications(self, _member: str) -> None:
        await together(self._new_watch(member, notify=True) for member in self.at)

    async def _contender(self, etcd: Client, name: str) -> ByService:
        return ByService(etcd, name, await etcd.grant(LONG_TTL))

    async def _campaign(self, candidate: ByService) -> None:
        await candidate.campaign(candidate.key)

    async def _ask_for_the_leader(self, member: str) -> None:
        etcd = self.at[member]
        leader = await self._contender(etcd, next(self._keys))
        await self._campaign(leader)
        await etcd.call("Election/Leader", v3electionpb.LeaderRequest(name=leader.name.encode()))
        await etcd.revoke(leader.lease)

    async def _observe(self, member: str) -> None:
        """Observes an election, and waits for the leader, a value that it proclaims, and its successor."""
        self._avoid_the_members_own_watch()
        name = next(self._keys)
        first, second = [await self._contender(etcd, name) for etcd in self._pairs[member]]
        if second.etcd.user:  # A read says if the token is outdated, where Observe would only end.
            await second.etcd.range(name)
        await self._campaign(first)
        request = v3electionpb.LeaderRequest(name=name.encode())
        async with _opened(second.etcd, "Election/Observe", request) as stream:
            await _next(stream)
            await first.proclaim(name)
            await _next(stream)
            for number in range(VALUES):  # the check `election` finds those that are missed
                await first.proclaim(str(number))
            await first.etcd.revoke(first.lease)
            await self._campaign(second)
            while (await _next(stream)).kv.key != second.key.encode():
                pass
        await second.etcd.revoke(second.lease)

    async def _abandon(self, member: str) -> None:
        """Checks that a cancelled lock waiter leaves the queue, where it would block all later waiters."""
        if self.logged_in:
            self._avoid(KEEPS_ABANDONED_KEY)
        await self._hand_over(ByService.lock, None, member)

    async def _hand_over(
        self,
        acquire: Callable[[ByService], Coroutine[Any, Any, object]],
        release: Callable[[ByService], Awaitable[None]] | None,
        member: str,
    ) -> None:
        if release is not None:
            self._avoid_the_members_own_watch()
        name = next(self._keys)
        holder, waiter = [await self._contender(etcd, name) for etcd in self._pairs[member]]
        await acquire(holder)
        waiting = asyncio.create_task(acquire(waiter))
        try:
            if release is None:
                await _until(holder.etcd, waiter.key, exists=True)
                await asyncio.sleep(_SETTLE_SECONDS)  # the member has to know that it has created the key
                await ended(waiting)
                await _until(holder.etcd, waiter.key, exists=False)
            else:
                await asyncio.sleep(_SETTLE_SECONDS)  # or the waiter may get the lock without being woken
                await _until(holder.etcd, waiter.key, exists=True)
                await release(holder)
                await waiting
        finally:
            await ended(waiting)
        for each in (holder, waiter):
            await each.etcd.revoke(each.lease)


async def _until(etcd: Client, key: str, exists: bool) -> None:
    pause = _FIRST_POLL
    while bool((await etcd.range(key)).kvs) != exists:
        await asyncio.sleep(pause)
        pause = min(2 * pause, _LONGEST_POLL)


@asynccontextmanager
async def _opened(etcd: Client, rpc: str, *requests: Any) -> AsyncIterator[Stream]:
    stream = await etcd.open(rpc, *requests)
    try:
        yield stream
    finally:
        await stream.close()


async def _next(stream: Stream) -> Any:
    response = await stream.receive()
    if response is None or getattr(response, "canceled", False):
        raise RpcError(Code.ABORTED, getattr(response, "cancel_reason", "") or STREAM_ENDED)
    return response

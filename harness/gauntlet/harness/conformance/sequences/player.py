"""Executes a generated conformance test (a sequence of requests and faults) against a cluster, step by step.

The usual checks judge the recorded history afterwards.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import count
from random import Random
from typing import Any, Final

from gauntlet.api.errors import UNHEALTHY, Code, RpcError
from gauntlet.api.messages import services, v3electionpb
from gauntlet.checkers.cluster.reconfiguration import HEALTH_INTERVAL
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.facts import DEFAULT_QUOTA
from gauntlet.harness.conformance.sequences import steps
from gauntlet.harness.conformance.sequences.clients import Callers
from gauntlet.harness.conformance.sequences.health_alarm_check import wrong_health_page
from gauntlet.harness.conformance.sequences.random_values import SHORT_TTL
from gauntlet.harness.conformance.sequences.round_faults import takes_away
from gauntlet.harness.conformance.sequences.steps import LEARNER, VACANT, Script, Step, Values, resolve
from gauntlet.harness.conformance.sequences.storage_version_check import wrong_storage_version
from gauntlet.harness.conformance.sequences.target_abilities import changes_state
from gauntlet.harness.engine.change_member_flags import give_flags, note_change, takes_other_flags
from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.engine.liveness.reclaimed_space import COMPACTION_SECONDS
from gauntlet.harness.engine.recording.facts_before_load import facts_of_member
from gauntlet.harness.engine.steps.final_checks import EXPIRY_SECONDS
from gauntlet.harness.errors import is_of_this_machine
from gauntlet.harness.faults.fault import Fault, Refused
from gauntlet.harness.faults.injection.scenario_controlled_faults import Blocks
from gauntlet.harness.faults.kinds.disaster_recovery import NotRebuilt
from gauntlet.harness.faults.kinds.process import AGREED_SECONDS, DowngradeStuck
from gauntlet.harness.faults.member_roles import wait_for_leader
from gauntlet.harness.faults.planning.resolve_requested_fault import FaultRequest, allowed_kind
from gauntlet.harness.faults.registry import FaultSpecError
from gauntlet.harness.targets.base import TargetError
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.harness.transport import http as http1
from gauntlet.workloads.client import ALL, PATHS, Avoided, Client, put
from gauntlet.workloads.recipes import ByService
from gauntlet.workloads.requests import NOWHERE
from gauntlet.workloads.workload import together

MOST_MISSED: Final = 1000  # entries that are written so that a member needs a snapshot
_WRITERS: Final = 10  # of those
_EMPTY_STORE_BYTES: Final = 200 << 10  # at the most; a new one has 16 KiB
_LOAD_BYTES: Final = 3000  # of a value: several sectors, so that a write can be torn
_QUICK_WRITES: Final = 100  # of the load under a fault; later ones pause, or the history would be huge
_USUAL_BYTES: Final = 1536 << 10  # of a request, where the limit is unknown
_USUAL_OPERATIONS: Final = 128  # of a txn, where the limit is unknown
_SHARE_OF_THE_QUOTA: Final = 8  # a `Fill` takes one part in so many at most
_RENEWAL_SECONDS: Final = 1.0
_HINDERED_SECONDS: Final = 5.0  # that requests may spend under a fault, beyond a tenth of a second each
_LOOK_AGAIN: Final = 0.05
_INDEFINITE: Final = (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.CANCELLED)


@dataclass(slots=True)
class _InForce:
    """A fault that has begun and not yet ended.

    `position` is the index of the step that began it. `snapshots` is how many snapshots its member had
    received before.
    """

    name: str
    fault: Fault
    position: int
    writers: Sequence[asyncio.Task[None]]
    snapshots: int


class Player:
    """Executes the steps of one sequence against a cluster. Use an instance only once.

    After `play`:

    `outcomes` has an item for each executed step: its response, its error, or None if it has neither.
    `began_ns` has the time at which each step began, by the history's clock.
    `exact` is the number of steps before the first whose effect is uncertain.
    `complaint` describes a violation that a step found and that no check of a history could find.
    `omissions` says in words what the target did not allow, or what did not happen as planned.
    `effective` has the positions of the steps whose fault took effect.
    """

    def __init__(self, script: Script) -> None:
        self._script, self._steps, self._random = script, script.steps, Random(script.seed)
        self.outcomes: list[object] = []
        self.began_ns: list[int] = []
        self.exact = len(self._steps)
        self.complaint = ""
        self.omissions = dict.fromkeys(script.omissions)
        self.effective: list[int] = []
        self._in_force: list[_InForce] = []
        self._hindered = 0.0  # seconds, since the last fault began
        self._revision: int | None = None  # None: others may have written since the last response
        self._compacted = 1
        self._learner = LEARNER
        self._added_at: dict[str, float] = {}  # by peer URL
        self._contenders: dict[tuple[str, int], ByService] = {}
        self._waiting: dict[tuple[str, int], asyncio.Task[None]] = {}
        self._tasks: list[asyncio.Task[None]] = []
        self._round = 0
        self._observers: dict[asyncio.Task[None], Client] = {}  # of this round

    @property
    def has_acquired(self) -> set[str]:
        """The names of the locks and elections that some contender has got."""
        return {contender.name for contender in self._contenders.values() if contender.token}

    async def play(self, live: LiveRun, blocks: Blocks) -> None:
        """Executes the sequence's steps in order. Stops early on damage to the cluster, which the checks
        report.
        """
        self._live, self._blocks, self._target = live, blocks, live.run.target
        self._callers = Callers(live, self._script.transport)
        self._pids = self._current_pids()
        self._broken: set[str] = set()  # members to which a fault may have broken the clients' connections
        addresses = self._target.reserved_addresses(len(VACANT)) or NOWHERE
        self._addresses = dict(zip(VACANT, addresses, strict=True))
        try:
            with suppress(TargetError):
                for entry in self._script.entries:
                    step = entry.step
                    if entry.round != self._round:
                        await self._begin_round(entry.round)
                    self.began_ns.append(live.clock.ns())
                    self.outcomes.append(await self._outcome_of(step))
                    self._target.check()
                    if isinstance(step, steps.Call | steps.Fill | steps.CheckHealth | steps.Contend):
                        await self._end_what_hinders((live.clock.ns() - self.began_ns[-1]) / 1e9)
                    if live.audit.found_damage or self.complaint:
                        break
                await self._end_all()
            if len(self.outcomes) < len(self._steps):
                self._omit(f"the steps after the first {len(self.outcomes)} were not taken")
        finally:
            await ended(*self._tasks)
            await self._callers.close()

    async def _begin_round(self, number: int) -> None:
        """Starts round `number`, and closes the last round's election observers.

        While an observer stays, etcd uses its token for all waiters at that member (etcd#17502), so later
        rounds could test no lock there.
        """
        await ended(*self._observers)
        self._round, self._observers = number, {}

    async def _outcome_of(self, step: Step) -> object:
        try:
            return await self._take(step)
        except Avoided:
            return None
        except DowngradeStuck as error:
            if not self._in_force:  # which could have kept the members from agreeing
                self.complaint = f"a downgrade does not finish in {AGREED_SECONDS:.0f} s: {error}"
            raise
        except NotRebuilt as error:
            self.complaint = "\n".join([str(error), *error.detail.splitlines()[-3:]])
            raise
        except Refused as refusal:
            self._omit(f"{step}: {refusal}")
            return None
        except RpcError as error:
            if error.code in _INDEFINITE:
                self._lose_track()
            return error
        except OSError as error:  # which includes TimeoutError
            if is_of_this_machine(error):
                raise
            self._lose_track()
            return f"no response: {error}"
        finally:
            if not isinstance(step, steps.Call | steps.Send):
                self._revision = None

    def _lose_track(self) -> None:
        self.exact, self._revision = min(self.exact, len(self.outcomes)), None

    def _omit(self, what: str) -> None:
        self.omissions[what] = None

    async def _take(self, step: Step) -> object:
        match step:
            case steps.Call():
                return await self._call(step)
            case steps.Send():
                await self._send(step.call)
            case steps.Fill():
                return await self._call(step.sized(self._limit_for(step)))
            case steps.CheckHealth():
                await self._check_health(self._reachable(step.member))
            case steps.ChangeFlags():
                self._change_flags(step)
            case steps.Http():
                member = self._target.members[self._reachable(step.member)]
                return await http1.request(member.direct, step.method, step.path, step.body, tls=member.tls)
            case steps.Follow():
                client = await self._callers.connect(self._reachable(step.member), "Watch/Watch")
                self._start(client.watch(step.key, step.range_end, start_revision=await self._newest() + 1))
            case steps.Renew():
                client = await self._callers.connect(self._reachable(step.member), "Lease/LeaseKeepAlive")
                self._start(_keep_renewing(client, step.lease))
            case steps.Observe():
                client = await self._callers.connect(self._reachable(step.member), "Election/Observe")
                self._observers[self._start(_observe(client, step.name))] = client
            case steps.Contend():
                await self._contend(step)
            case steps.AwaitExpiry():
                await self._await_expiry(step)
            case steps.AwaitSpace():
                await self._await_space()
            case steps.AwaitVersion():
                self.complaint = await wrong_storage_version(self._target, self._ask)
            case steps.SwitchAuth():
                await self._callers.switch_auth(step.on, self._reachable(steps.FIRST))
            case steps.Wait():
                await asyncio.sleep(step.seconds)
            case steps.Lead():
                await self._lead(self._reachable(step.member))
            case steps.Begin():
                await self._begin(step)
            case steps.End():
                if held := next((held for held in self._in_force if held.name == step.fault), None):
                    await self._end(held, step.by_snapshot)
            case steps.Audit():
                await self._end_all()
                # The checks do not see an observer that got nothing, so they could not recognize etcd#17502.
                await ended(*(task for task, client in self._observers.items() if not client.answered))
                await self._live.audit.look()
                await self._live.audit.use(self._reachable(step.member), repeats=step.repeats)
        return None

    def _reachable(self, member: str) -> str:
        """Returns `member`, or another member if a fault currently keeps `member` from serving."""
        faults = [held.fault for held in self._in_force if takes_away(type(held.fault))]
        present = [
            name for name in self._target.members if not any(name in fault.members for fault in faults)
        ]
        return member if member in present or not present else present[0]

    def _start(self, work: Coroutine[Any, Any, object]) -> asyncio.Task[None]:
        """Runs `work` as a background task. Its RPC errors are ignored, because the history records them."""

        async def run() -> None:
            with suppress(RpcError, Avoided):
                await work

        self._tasks.append(task := asyncio.create_task(run(), name="beside a sequence"))
        return task

    # Requests.

    async def _ask(self, rpc: str, member: str = steps.FIRST, **fields: Any) -> Any:
        return await self._callers.call(rpc, services[PATHS[rpc]].request(**fields), self._reachable(member))

    async def _newest(self) -> int:
        if self._revision is None:
            self._revision = int((await self._ask("KV/Range", key=b"absent")).header.revision)
        return self._revision

    async def _resolved(self, step: steps.Call) -> Any:
        values = Values(await self._newest(), self._compacted, self._learner, self._addresses)
        return resolve(step.request, values)

    async def _send(self, step: steps.Call) -> None:
        self.exact = min(self.exact, len(self.outcomes))
        self._start(self._callers.call_apart(step.rpc, await self._resolved(step), step.member))

    async def _call(self, step: steps.Call) -> object:
        member, request = self._reachable(step.member), await self._resolved(step)
        if step.rpc == "Cluster/MemberAdd":
            await self._wait_for_a_new_id(request.peerURLs)
        send = partial(self._callers.call, step.rpc, request, member, step.user, step.by_gateway)
        try:
            response = await send()
        except RpcError as error:
            if (step.rpc, error) != ("Cluster/MemberAdd", UNHEALTHY) or self._in_force:
                raise
            await asyncio.sleep(HEALTH_INTERVAL / 1e9)  # or the changes after a restart would all be refused
            await self._wait_for_a_new_id(request.peerURLs)
            response = await send()
        if step.rpc == "KV/Compact":
            self._compacted = max(self._compacted, request.revision)
        elif step.rpc == "Cluster/MemberAdd":
            self._learner = response.member.ID
        if self._revision is not None and hasattr(response, "header"):
            self._revision = max(self._revision, response.header.revision)
        return response

    def _limit_for(self, step: steps.Fill) -> int:
        facts = facts_of_member(self._target, self._reachable(step.member))
        if step.limit == "operations":
            return facts.max_txn_ops or _USUAL_OPERATIONS
        room = (facts.quota_backend_bytes or DEFAULT_QUOTA) // _SHARE_OF_THE_QUOTA
        return min(facts.max_request_bytes or _USUAL_BYTES, room)

    async def _check_health(self, member: str) -> None:
        if not self._target.spec.features.any_program:
            list_alarms = partial(self._ask, "Maintenance/Alarm", member)
            self.complaint = await wrong_health_page(self._target.members[member], list_alarms)

    async def _wait_for_a_new_id(self, urls: Sequence[str]) -> None:
        """Waits until adding a member with these peer URLs would give it an ID that has not been used.

        etcd derives the ID from the URLs and the current second, and permanently refuses a removed member's
        ID.
        """
        now = asyncio.get_running_loop().time
        for url in urls:
            if url in self._added_at:
                await asyncio.sleep(self._added_at[url] + 1.1 - now())
        self._added_at |= dict.fromkeys(urls, now())

    async def _contend(self, step: steps.Contend) -> None:
        """Executes a lock or election step: lock, campaign, proclaim, unlock or resign.

        Each call has a client of its own, because an earlier call may still be blocked.
        """
        identity = step.name, step.lease
        client = await self._callers.connect(self._reachable(step.member), "Lock/Lock")
        if step.action in ("lock", "campaign"):
            contender = self._contenders[identity] = ByService(client, step.name, step.lease)
            work = contender.lock() if step.action == "lock" else contender.campaign(str(len(self.outcomes)))
            waiting = self._waiting[identity] = self._start(work)
            queue: dict[str, Any] = {"key": f"{step.name}/".encode(), "range_end": f"{step.name}0".encode()}
            while not (await asyncio.wait([waiting], timeout=_LOOK_AGAIN))[0]:
                keys = [kv.key.decode() for kv in (await self._ask("KV/Range", **queue)).kvs]
                if contender.key in keys and len(keys) > 1:
                    return
        elif identity in self._contenders:
            await asyncio.wait([self._waiting[identity]], timeout=1.0)
            holder = ByService(client, step.name, step.lease, self._contenders[identity].token)
            if step.action == "proclaim":
                await holder.proclaim(str(len(self.outcomes)))
            else:
                await (holder.unlock() if step.action == "unlock" else holder.resign())

    async def _await_expiry(self, step: steps.AwaitExpiry) -> None:
        """Waits a limited time for the step's lease to expire. The check `lease` treats a later expiry as
        overdue.
        """
        now = asyncio.get_running_loop().time
        deadline = now() + SHORT_TTL + EXPIRY_SECONDS
        while now() < deadline:
            listed = await self._ask("Lease/LeaseLeases", step.member)
            if step.lease not in [lease.ID for lease in listed.leases]:
                return
            await self._ask("Lease/LeaseTimeToLive", step.member, ID=step.lease)
            await asyncio.sleep(4 * _LOOK_AGAIN)

    async def _await_space(self) -> None:
        """Waits for an emptied and compacted store to free its space, and sets `complaint` if it does not.

        Unlike the final liveness test of a run, it sends no compaction itself: that would finish work that a
        member has dropped in a crash.
        """
        left = await self._ask("KV/Range", key=ALL, range_end=ALL, limit=1)
        # A compaction keeps the deletions of its own revision, so that one has to be a put.
        is_empty = left.count == 1 and left.kvs[0].mod_revision == left.header.revision == self._compacted
        if not is_empty or self._target.spec.features.any_program:
            return
        now = asyncio.get_running_loop().time
        deadline = now() + COMPACTION_SECONDS
        while (in_use := (await self._ask("Maintenance/Status")).dbSizeInUse) > _EMPTY_STORE_BYTES:
            if now() >= deadline:
                self.complaint = (
                    f"a compaction frees no space: {COMPACTION_SECONDS:.0f} s after it, a store of one key"
                    f" still uses {in_use >> 10} KiB"
                )
                return
            await self._ask("KV/Put", key=b"last")  # etcd counts pages as free only from a later commit on
            await asyncio.sleep(10 * _LOOK_AGAIN)
            self._lose_track()

    # Faults.

    def _change_flags(self, step: steps.ChangeFlags) -> None:
        member = self._target.members[step.member]
        if not takes_other_flags(self._target, member):
            raise Refused("its flags cannot be changed")
        give_flags(self._target, member, step.flags)
        note_change(self._live, member)

    async def _lead(self, member: str) -> None:
        async def takes_over() -> str | None:
            with suppress(RpcError):
                status = await self._ask("Maintenance/Status", member)
                own = status.header.member_id
                if status.leader != own and (leader := (await self._live.members.sample()).member):
                    await self._ask("Maintenance/MoveLeader", leader, targetID=own)
                    status = await self._ask("Maintenance/Status", member)
                if status.leader == own:
                    return member
            return None

        if not await wait_for_leader(takes_over, deadlines_of(self._target).restart):
            raise Refused("it did not take over")

    async def _begin(self, step: steps.Begin) -> None:
        members = self._target.members
        try:
            kind = allowed_kind(step.fault, {}, list(members), self._target.capabilities)
        except FaultSpecError as error:
            raise Refused(str(error)) from error
        first = self._reachable(step.params.get("members", [steps.FIRST])[0])
        snapshots = 0 if self._in_force else await members[first].received_snapshots()
        if step.under_load or changes_state(kind):
            self._lose_track()
        writers = []
        if step.under_load:
            writers.append(self._start(_keep_writing(await self._callers.connect(first, "KV/Txn"))))
            await asyncio.sleep(self._random.uniform(0.02, 0.15))
        try:
            fault = await self._blocks.begin(FaultRequest(kind, dict(step.params)))
        except Refused:
            await ended(*writers)
            raise
        self._hindered = 0.0
        self._in_force.append(_InForce(step.fault, fault, len(self.outcomes), writers, snapshots))

    async def _end(self, held: _InForce, by_snapshot: bool = False) -> None:
        fault = held.fault
        await ended(*held.writers)
        member = self._target.members[fault.members[0]] if by_snapshot else None
        if member and member.log_entries and member.log_entries <= MOST_MISSED:
            await together(self._fill_the_log(member.log_entries // _WRITERS + 2) for _ in range(_WRITERS))
        self._in_force.remove(held)
        await self._blocks.end(fault)
        record = next(record for record in self._live.schedule.records if record["id"] == fault.id)
        if record["evidence"]["took_effect"]:
            self.effective.append(held.position)
        else:
            self._omit(f"the fault {held.name} took no effect")
        if Effect.CLIENTS in (fault.causes or ()):
            self._broken.update(self._target.members)
        if not self._in_force:
            restarted = await self._reconnect()
            if member and await member.received_snapshots() <= (
                0 if member.name in restarted else held.snapshots
            ):
                self._omit("a member caught up without a snapshot")

    async def _end_all(self) -> None:
        for held in reversed(list(self._in_force)):
            await self._end(held)

    async def _end_what_hinders(self, seconds: float) -> None:
        """Ends the active faults once they have delayed requests too long. `seconds` is the last request's
        duration.
        """
        self._hindered += max(0.0, seconds - 2 * _LOOK_AGAIN)
        if self._in_force and self._hindered > _HINDERED_SECONDS:
            self._omit(f"{self._in_force[0].name} was ended early, because it kept requests waiting")
            await self._end_all()

    async def _reconnect(self) -> set[str]:
        """Replaces broken connections and leaves other streams open. Returns the names of restarted
        members.
        """
        before, self._pids = self._pids, self._current_pids()
        restarted = {name for name, pid in self._pids.items() if pid != before[name]}
        broken, self._broken = self._broken, set()
        await self._callers.reconnect(restarted | broken)
        return restarted

    def _current_pids(self) -> dict[str, int | None]:
        return {name: member.pid for name, member in self._target.members.items()}

    async def _fill_the_log(self, entries: int) -> None:
        """Appends `entries` Raft log entries that create no revision and that no alarm refuses."""
        client = await self._callers.connect(self._reachable(steps.FIRST), "KV/DeleteRange")
        for _ in range(entries):
            with suppress(RpcError):
                await client.delete(b"absent")


async def _keep_writing(client: Client) -> None:
    """Sends txns in an endless loop. Each changes two keys, so one that is applied in part or twice shows."""
    for number in count():
        value = (b"%d" % number).ljust(_LOAD_BYTES, b".")
        try:
            await client.txn(success=[put(b"load/1", value), put(b"load/2", value[:8])])
        except RpcError as error:
            if error.code in _INDEFINITE:  # many writes of unknown outcome would excuse any state
                raise
        if number >= _QUICK_WRITES:
            await asyncio.sleep(2 * _LOOK_AGAIN)


async def _keep_renewing(client: Client, lease: int) -> None:
    """Renews the lease every second until it is gone."""
    while True:
        with suppress(RpcError, TimeoutError):
            if await client.renew(lease) <= 0:
                return
        await asyncio.sleep(_RENEWAL_SECONDS)


async def _observe(client: Client, name: str) -> None:
    request = v3electionpb.LeaderRequest(name=name.encode())
    stream = await client.open("Election/Observe", request)
    try:
        while await stream.receive() is not None:
            pass
    finally:
        await stream.close()

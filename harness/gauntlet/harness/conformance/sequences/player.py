"""Takes the steps of a sequence in a scripted run, whose history the usual checks judge afterwards."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from itertools import count
from random import Random
from typing import Any, Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import services
from gauntlet.harness.conformance.sequences import steps
from gauntlet.harness.conformance.sequences.callers import Callers
from gauntlet.harness.conformance.sequences.changes import SHORT_TTL
from gauntlet.harness.conformance.sequences.steps import LEARNER, VACANT, Step, Values, resolve
from gauntlet.harness.engine.connecting.live_run import LiveRun
from gauntlet.harness.engine.final_checks.space import COMPACTION_SECONDS
from gauntlet.harness.engine.final_checks.steps import EXPIRY_SECONDS
from gauntlet.harness.faults.blocks import Blocks
from gauntlet.harness.faults.fault import Fault, Refused
from gauntlet.harness.faults.machine import Power
from gauntlet.harness.faults.network import Isolate
from gauntlet.harness.faults.process import Kill, Restart
from gauntlet.harness.faults.registry import FaultSpecError
from gauntlet.harness.faults.request import request as request_fault
from gauntlet.harness.faults.roles import wait_for_leader
from gauntlet.harness.targets.base import TargetError
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.tools.tasks import ended
from gauntlet.harness.transport import http as http1
from gauntlet.workloads.client import ALL, PATHS, Avoided, Client, put
from gauntlet.workloads.recipes import ByService
from gauntlet.workloads.requests import NOWHERE
from gauntlet.workloads.workload import together

FAULTS: Final[dict[str, type[Fault]]] = {"kill": Kill, "power": Power, "restart": Restart, "isolate": Isolate}
MOST_MISSED: Final = 1000  # entries that are written so that a member needs a snapshot
_WRITERS: Final = 10  # of those
_EMPTY_STORE_BYTES: Final = 200 << 10  # at the most; a new one has 16 KiB
_LOAD_BYTES: Final = 3000  # of a value: several sectors, so that a write can be torn
_LOOK_AGAIN: Final = 0.05
_INDEFINITE: Final = (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED, Code.CANCELLED)


class Player:
    """Use once. After `play`:

    `outcomes` has an item for each step that was taken: its response, its error, or None if it has neither.
    `began_ns` has when each began, by the history's clock.
    `exact` is the number of steps before the first whose effect is uncertain.
    `complaint` says what a step has found that no check of a history can.
    `omissions` says in words what the target did not allow, or what did not happen as planned.
    """

    def __init__(self, sequence: Sequence[Step], seed: int) -> None:
        self._steps, self._random = sequence, Random(seed)
        self.outcomes: list[object] = []
        self.began_ns: list[int] = []
        self.exact = len(sequence)
        self.complaint = ""
        self.omissions: dict[str, None] = {}
        self._away: Fault | None = None
        self._snapshots_before = 0  # that the member which is away had received
        self._revision: int | None = None  # None: others may have written since the last response
        self._compacted = 1
        self._learner = LEARNER
        self._added_at: dict[str, float] = {}  # by peer URL
        self._contenders: dict[tuple[str, int], ByService] = {}
        self._waiting: dict[tuple[str, int], asyncio.Task[None]] = {}
        self._tasks: list[asyncio.Task[None]] = []

    async def play(self, live: LiveRun, blocks: Blocks) -> None:
        """Ends early if the cluster is found damaged, which the checks then report."""
        self._live, self._blocks, self._target = live, blocks, live.run.target
        self._callers = Callers(live)
        addresses = self._target.reserved_addresses(len(VACANT)) or NOWHERE
        self._addresses = dict(zip(VACANT, addresses, strict=True))
        try:
            with suppress(TargetError):
                for step in self._steps:
                    self.began_ns.append(live.clock.ns())
                    self.outcomes.append(await self._outcome_of(step))
                    self._target.check()
                    if live.audit.found_damage or self.complaint:
                        break
                await self._return(by_snapshot=False)
            if len(self.outcomes) < len(self._steps):
                self._omit(f"the steps after the first {len(self.outcomes)} were not taken")
        finally:
            await ended(*self._tasks)
            await self._callers.close()

    async def _outcome_of(self, step: Step) -> object:
        try:
            return await self._take(step)
        except Avoided:
            return None
        except Refused as refusal:
            self._omit(f"{step}: {refusal}")
            return None
        except RpcError as error:
            if error.code in _INDEFINITE:
                self._lose_track()
            return error
        except OSError as error:  # which includes TimeoutError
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
            case steps.Http():
                member = self._target.members[self._reachable(step.member)]
                return await http1.request(member.direct, step.method, step.path, step.body)
            case steps.Follow():
                client = await self._callers.connect(self._reachable(step.member))
                self._start(client.watch(step.key, step.range_end, start_revision=await self._newest() + 1))
            case steps.Contend():
                await self._contend(step)
            case steps.AwaitExpiry():
                await self._await_expiry(step)
            case steps.AwaitSpace():
                await self._await_space()
            case steps.SwitchAuth():
                await self._callers.switch_auth(step.on, self._reachable(steps.FIRST))
            case steps.Wait():
                await asyncio.sleep(step.seconds)
            case steps.Lead():
                await self._lead(self._reachable(step.member))
            case steps.Restart():
                await self._restart(step)
            case steps.Leave():
                await self._leave(step)
            case steps.Return():
                await self._return(step.by_snapshot)
            case steps.Audit():
                await self._return(by_snapshot=False)
                await self._live.audit.look()
                await self._live.audit.use(self._reachable(step.member))
        return None

    def _reachable(self, member: str) -> str:
        """Returns this member, or another if it is away."""
        present = [name for name in self._target.members if not (self._away and name in self._away.members)]
        return member if member in present else present[0]

    def _start(self, work: Coroutine[Any, Any, object]) -> asyncio.Task[None]:
        """Runs the calls beside the steps. The history has their errors."""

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
        response = await self._callers.call(step.rpc, request, member, step.user, step.by_gateway)
        if step.rpc == "KV/Compact":
            self._compacted = max(self._compacted, request.revision)
        elif step.rpc == "Cluster/MemberAdd":
            self._learner = response.member.ID
        if self._revision is not None and hasattr(response, "header"):
            self._revision = max(self._revision, response.header.revision)
        return response

    async def _wait_for_a_new_id(self, urls: Sequence[str]) -> None:
        """A member's ID is made of its URLs and the second, and one that was removed is refused for good."""
        now = asyncio.get_running_loop().time
        for url in urls:
            if url in self._added_at:
                await asyncio.sleep(self._added_at[url] + 1.1 - now())
        self._added_at |= dict.fromkeys(urls, now())

    async def _contend(self, step: steps.Contend) -> None:
        """Each call has a client of its own, because an earlier one may still wait."""
        identity = step.name, step.lease
        client = await self._callers.connect(self._reachable(step.member))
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
        """A lease that outlasts this wait is overdue for the check `lease`."""
        now = asyncio.get_running_loop().time
        deadline = now() + SHORT_TTL + EXPIRY_SECONDS
        while now() < deadline:
            listed = await self._ask("Lease/LeaseLeases", step.member)
            if step.lease not in [lease.ID for lease in listed.leases]:
                return
            await self._ask("Lease/LeaseTimeToLive", step.member, ID=step.lease)
            await asyncio.sleep(4 * _LOOK_AGAIN)

    async def _await_space(self) -> None:
        """Unlike the last trial of a run, it compacts nothing itself: that would finish what a member has
        dropped at a crash."""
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

    async def _begin(self, kind: type[Fault], members: Sequence[str]) -> Fault:
        given: dict[str, Any] = {"members": list(members)}
        if kind is Power and not self._target.spec.features.virtual_time:
            given["again"] = -1  # no client writes during the second loss
        try:
            asked = request_fault(
                kind, given, list(self._target.members), self._target.capabilities, self._random
            )
        except FaultSpecError as error:
            raise Refused(str(error)) from error
        return await self._blocks.begin(asked)

    async def _end(self, fault: Fault) -> None:
        await self._blocks.end(fault)
        if fault.takes_down:
            await self._callers.reconnect(fault.members)

    async def _restart(self, step: steps.Restart) -> None:
        await self._return(by_snapshot=False)
        kind, members = FAULTS[step.fault], list(dict.fromkeys(map(self._reachable, step.members)))
        if kind is Power and (refusal := kind.refusal(self._target.capabilities, members)):
            self._omit(f"members were only killed, because {refusal}")
            kind = Kill
        # Of a real process only the writes during the fault can be lost, and tracing those takes seconds.
        is_worth_tracing = step.under_load and len(self._target.members) == 1
        if kind is Power and not (is_worth_tracing or self._target.spec.features.virtual_time):
            if step.under_load:
                self._omit("members were only killed; a simulated target also cuts their power")
            kind = Kill
        writers = []
        if step.under_load:
            self._lose_track()
            writers.append(self._start(_keep_writing(await self._callers.connect(members[0]))))
            await asyncio.sleep(self._random.uniform(0.02, 0.15))
        try:
            fault = await self._begin(kind, members)
        finally:
            await ended(*writers)
        await self._end(fault)

    async def _leave(self, step: steps.Leave) -> None:
        await self._return(by_snapshot=False)
        if not step.as_leader and (await self._live.members.sample()).member == step.member:
            await self._lead(next(name for name in self._target.members if name != step.member))
        member = self._target.members[step.member]
        self._snapshots_before = 0 if step.fault == "kill" else await member.received_snapshots()
        self._away = await self._begin(FAULTS[step.fault], [step.member])

    async def _return(self, by_snapshot: bool) -> None:
        if self._away is None:
            return
        member = self._target.members[self._away.members[0]]
        if by_snapshot and member.log_entries and member.log_entries <= MOST_MISSED:
            await together(self._fill_the_log(member.log_entries // _WRITERS + 2) for _ in range(_WRITERS))
        fault, self._away = self._away, None
        await self._end(fault)
        if by_snapshot and await member.received_snapshots() <= self._snapshots_before:
            self._omit("a member caught up without a snapshot")

    async def _fill_the_log(self, entries: int) -> None:
        """With entries that take no revision, and that no alarm refuses."""
        client = await self._callers.connect(self._reachable(steps.FIRST))
        for _ in range(entries):
            with suppress(RpcError):
                await client.delete(b"absent")


async def _keep_writing(client: Client) -> None:
    """Each txn changes two keys, so one that is applied in part or twice shows."""
    for number in count():
        value = (b"%d" % number).ljust(_LOAD_BYTES, b".")
        await client.txn(success=[put(b"load/1", value), put(b"load/2", value[:8])])

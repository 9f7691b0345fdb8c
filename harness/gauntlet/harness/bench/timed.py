"""What happens once, and how long it takes."""

from __future__ import annotations

import asyncio
import os
import shutil
import time
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from random import Random
from typing import ClassVar, Final, cast

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.harness.bench.channel import channel
from gauntlet.harness.bench.generator import send_all
from gauntlet.harness.bench.histogram import supports
from gauntlet.harness.bench.loads import PUT, RANGE, Described, Sizes
from gauntlet.harness.bench.meter import process_cost
from gauntlet.harness.confinement.guard import Guard
from gauntlet.harness.targets import PROCESS, Member, Target, TargetError
from gauntlet.harness.targets.base import LOCAL_FILES
from gauntlet.harness.targets.local_member import LocalMember
from gauntlet.harness.tools.spawn import spawn, tail
from gauntlet.harness.tools.tasks import ended
from gauntlet.workloads.membership import cluster
from google.protobuf.message import Message

SNAPSHOT: Final = "/etcdserverpb.Maintenance/Snapshot"
HASH_KV: Final = "/etcdserverpb.Maintenance/HashKV"
MEMBER_ADD: Final = "/etcdserverpb.Cluster/MemberAdd"
MEMBER_PROMOTE: Final = "/etcdserverpb.Cluster/MemberPromote"
MEMBER_REMOVE: Final = "/etcdserverpb.Cluster/MemberRemove"
LONGEST: Final = 120.0  # seconds
PUTS: Final = 12_000
BYSTANDER_PAUSE: Final = 0.002  # seconds
LOOK: Final = 0.02  # seconds between two looks, and two writes
LOOK_SECONDS: Final = 0.5  # that one look may take: a member that begins may let the first ones wait for ever


class Timed(Described, ABC):
    sizes: ClassVar[tuple[str, ...]] = ("keys", "value_size")
    members: ClassVar[int] = 1  # that it takes
    spares: ClassVar[int] = 0
    processes: ClassVar[bool] = True  # does it start and end members?
    whole_store: ClassVar[bool] = False  # does it read other keys than its own?

    def __init__(self, guard: Guard | None = None) -> None:
        self._guard = guard

    @classmethod
    def possible(cls, target: Target) -> bool:
        return not cls.processes or target.can(PROCESS)

    @abstractmethod
    async def measure(self, target: Target, leader: Member, sizes: Sizes) -> dict[str, float]:
        """Figures by their names in results.py, `seconds` among them; `cpu` only of others than the
        members. Leaves the cluster whole."""


class Restart(Timed):
    """The leader is told to end; from its next start until it completes a linearizable read."""

    async def measure(self, target: Target, leader: Member, sizes: Sizes) -> dict[str, float]:
        await leader.terminate()
        begin = time.monotonic()
        await leader.restart()
        await _until(leader.is_healthy)
        return {"seconds": time.monotonic() - begin}


def _local_members(target: Target) -> list[LocalMember]:
    """Returns the members of a target that has the capability LOCAL_FILES."""
    return cast("list[LocalMember]", list(target.members.values()))


class Restore(Timed):
    """All members lose their disks; from then until their own tool has restored a snapshot for each, and they
    complete linearizable reads."""

    @classmethod
    def possible(cls, target: Target) -> bool:
        return target.can(LOCAL_FILES) and all(member.runs.etcdutl for member in _local_members(target))

    async def measure(self, target: Target, leader: Member, sizes: Sizes) -> dict[str, float]:
        members = _local_members(target)
        saved = members[0].plan.data.with_name("snapshot")
        async with AsyncExitStack() as stack:
            file = stack.enter_context(saved.open("wb"))
            async for message in _snapshot(await _to(stack, leader)):
                file.write(pb.SnapshotResponse.FromString(message).blob)
        for member in members:
            await member.kill()
            shutil.rmtree(member.plan.data)
        begin, cpu, log = time.monotonic(), _children_cpu(), saved.with_name("restore.log")
        for member in members:
            flags = member.plan.restore_flags()
            if await spawn([*member.runs.etcdutl, "snapshot", "restore", str(saved), *flags], log).ended:
                raise TargetError(f"the snapshot cannot be restored: {' '.join(tail(log, 2))}")
            await member.restart()
        for member in members:
            await _until(member.is_healthy)
        return {"seconds": time.monotonic() - begin, "cpu": _children_cpu() - cpu}


class Failover(Timed):
    """The leader is killed; from then until another member has acknowledged a write."""

    members = 3

    async def measure(self, target: Target, leader: Member, sizes: Sizes) -> dict[str, float]:
        others = [member for member in target.members.values() if member is not leader]
        async with AsyncExitStack() as stack:
            channels = [await _to(stack, member) for member in others]
            begin = time.monotonic()
            await leader.kill()
            await _first_write(channels, pb.PutRequest(key=sizes.key(0), value=b"after").SerializeToString())
            found = time.monotonic() - begin
        await leader.restart()
        await target.wait_healthy(LONGEST)
        return {"seconds": found}


class Disturbing(Timed):
    """Work that may hold others up. The latencies are those of a bystander, who reads one key from the
    member's memory every 2 ms meanwhile."""

    processes = False

    @abstractmethod
    async def work(self, to: Http2Channel, sizes: Sizes) -> int:
        """Returns how many requests it made."""

    async def measure(self, target: Target, leader: Member, sizes: Sizes) -> dict[str, float]:
        read = pb.RangeRequest(key=sizes.key(0), serializable=True).SerializeToString()
        waits = []
        async with AsyncExitStack() as stack:
            to, bystander = [await _to(stack, leader, self._guard) for _ in range(2)]
            before, begin = process_cost(leader.host_pid), time.monotonic()
            work = asyncio.create_task(self.work(to, sizes))
            stack.push_async_callback(ended, work)
            while not work.done():
                asked = time.monotonic()
                await bystander.unary(RANGE, read, LONGEST)
                waits.append((time.monotonic() - asked) * 1000)
                await asyncio.wait([work], timeout=BYSTANDER_PAUSE)
            requests, seconds, after = work.result(), time.monotonic() - begin, process_cost(leader.host_pid)
        found = {"seconds": seconds, "max": max(waits)}
        if supports(len(waits), 99):
            found["p99"] = sorted(waits)[int(0.99 * len(waits))]
        if before and after and before.written is not None and after.written is not None:
            found["written"] = (after.written - before.written) / requests
        return found


class Snapshot(Disturbing):
    """A client fetches the whole store, as `etcdctl snapshot save` does. Latencies are a bystander's."""

    whole_store = True

    async def work(self, to: Http2Channel, sizes: Sizes) -> int:
        async for _ in _snapshot(to):
            pass
        return 1


class Hash(Disturbing):
    """A client asks for the hash of the whole store, as members do to compare. Latencies are a
    bystander's."""

    async def work(self, to: Http2Channel, sizes: Sizes) -> int:
        await to.unary(HASH_KV, b"", LONGEST)
        return 1


class Commit(Disturbing):
    """12,000 puts, eight at a time: many commits of the database, and a snapshot that cuts the log.
    Latencies are a bystander's."""

    async def work(self, to: Http2Channel, sizes: Sizes) -> int:
        random, value = Random(sizes.seed), bytes(sizes.value_size)
        puts = (pb.PutRequest(key=sizes.key(random.randrange(sizes.keys)), value=value) for _ in range(PUTS))
        await send_all(to, PUT, puts)
        return PUTS


class Join(Timed):
    """A member with an empty disk is added as a learner; from its start until it has the store, is promoted,
    and completes a linearizable read."""

    spares = 1

    async def measure(self, target: Target, leader: Member, sizes: Sizes) -> dict[str, float]:
        (spare,) = target.spares.values()
        async with AsyncExitStack() as stack:
            to = await _to(stack, leader)
            add = pb.MemberAddRequest(peerURLs=[spare.peer_url], isLearner=True)
            added = pb.MemberAddResponse.FromString(await _when_allowed(to, MEMBER_ADD, add))
            begin = time.monotonic()
            await spare.join(cluster(added.members, spare))
            await _when_allowed(to, MEMBER_PROMOTE, pb.MemberPromoteRequest(ID=added.member.ID))
            await _until(spare.is_healthy)
            found = time.monotonic() - begin
            await _when_allowed(to, MEMBER_REMOVE, pb.MemberRemoveRequest(ID=added.member.ID))
            await spare.leave()
            await target.wait_healthy(LONGEST)
        return {"seconds": found}


TIMED: Final[dict[str, type[Timed]]] = {
    each.name(): each for each in (Restart, Failover, Snapshot, Restore, Hash, Commit, Join)
}


def _children_cpu() -> float:
    """Microseconds, of those that have ended."""
    times = os.times()
    return (times.children_user + times.children_system) * 1e6


async def _snapshot(to: Http2Channel) -> AsyncIterator[bytes]:
    stream = await to.stream(SNAPSHOT, LONGEST)
    await stream.send(b"")
    await stream.half_close()
    while (message := await stream.receive()) is not None:
        yield message


async def _to(stack: AsyncExitStack, member: Member, guard: Guard | None = None) -> Http2Channel:
    """A connection that stands."""
    found = channel(member.direct, member.tls, guard)
    stack.push_async_callback(found.close)
    async with asyncio.timeout(LONGEST):
        await found.ready()
    return found


async def _when_allowed(to: Http2Channel, path: str, request: Message) -> bytes:
    """Members that have just begun refuse that others come and go; a learner that lags is not promoted."""
    end = time.monotonic() + LONGEST
    while True:
        try:
            return await to.unary(path, request.SerializeToString(), LONGEST)
        except RpcError:
            if time.monotonic() > end:
                raise
        await asyncio.sleep(5 * LOOK)


async def _until(healthy: Callable[[float], Awaitable[bool]]) -> None:
    try:
        async with asyncio.timeout(LONGEST):
            while not await healthy(LOOK_SECONDS):  # noqa: ASYNC110 - a process tells nobody when it serves
                await asyncio.sleep(LOOK)
    except TimeoutError:
        raise TargetError(f"a member does not serve after {LONGEST:.0f} s") from None


async def _first_write(channels: list[Http2Channel], request: bytes) -> None:
    """Asks everybody again and again: a write that met no leader may wait, or be refused."""
    end, under_way = time.monotonic() + LONGEST, set[asyncio.Task[bytes]]()
    try:
        while time.monotonic() < end:
            under_way |= {asyncio.create_task(each.unary(PUT, request, LONGEST)) for each in channels}
            done, under_way = await asyncio.wait(under_way, timeout=LOOK, return_when=asyncio.FIRST_COMPLETED)
            if any(task.exception() is None for task in done):
                return
            if done:
                await asyncio.sleep(LOOK)
    finally:
        for task in under_way:
            task.cancel()
        await asyncio.gather(*under_way, return_exceptions=True)
    raise TargetError(f"no member accepts a write {LONGEST:.0f} s after the leader was killed")

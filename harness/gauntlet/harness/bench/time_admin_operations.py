"""Benchmarks of one-time operations, such as a restart or a failover, which measure their duration."""

from __future__ import annotations

import asyncio
import os
import shutil
import time
from abc import ABC, abstractmethod
from random import Random
from typing import ClassVar, Final, cast

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.harness.bench import background_activities
from gauntlet.harness.bench.background_activities import Activity, Scene
from gauntlet.harness.bench.loads import PUT, Described
from gauntlet.harness.bench.resource_meter import Cost, forget_peak, process_cost
from gauntlet.harness.bench.unmeasured_requests import LONGEST, send_all, snapshot
from gauntlet.harness.targets import PROCESS, Target, TargetError
from gauntlet.harness.targets.base import LOCAL_FILES
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.local.member import LocalMember
from gauntlet.harness.targets.member import Member, last_failure
from gauntlet.harness.tools.spawn import spawn, tail
from gauntlet.workloads.membership import cluster
from google.protobuf.message import Message

MEMBER_ADD: Final = "/etcdserverpb.Cluster/MemberAdd"
MEMBER_PROMOTE: Final = "/etcdserverpb.Cluster/MemberPromote"
MEMBER_REMOVE: Final = "/etcdserverpb.Cluster/MemberRemove"
LOOK: Final = 0.02  # seconds between two looks, and two writes
LOOK_SECONDS: Final = 0.5  # that one look may take: a member that begins may let the first ones wait for ever


class Timed(Described, ABC):
    sizes: ClassVar[tuple[str, ...]] = ("keys", "value_size")
    members: ClassVar[int] = 1  # that it takes
    spares: ClassVar[int] = 0
    processes: ClassVar[bool] = True  # does it start and end members?
    whole_store: ClassVar[bool] = False  # does it read other keys than its own?
    has_bystander: ClassVar[bool] = False  # does a light load run beside it?
    requests: ClassVar[int] = 0  # among which the written bytes are divided; 0: they are no figure

    @classmethod
    def possible(cls, target: Target) -> bool:
        return not cls.processes or target.can(PROCESS)

    @abstractmethod
    async def measure(self, scene: Scene) -> dict[str, float]:
        """Performs the operation, and returns its figures by their names in results.py, including `seconds`.

        A `cpu` figure covers only processes other than the members. The cluster is left intact.
        """

    async def measure_with_cost(self, scene: Scene) -> dict[str, float]:
        """Returns the figures of `measure`, plus the resources that the members on this machine used for
        it.
        """
        before = _costs(scene.target)
        for pid in before:
            forget_peak(pid)
        figures = await self.measure(scene)
        after = _costs(scene.target)
        if not after:
            return figures
        seconds = sum(cost.cpu or 0.0 for cost in after.values())
        seconds -= sum(cost.cpu or 0.0 for pid, cost in before.items() if pid in after)
        figures["cpu"] = figures.get("cpu", 0.0) + seconds * 1e6
        figures["memory"] = sum(cost.memory or 0 for cost in after.values()) / 1e6
        first, last = before.get(scene.leader.host_pid), after.get(scene.leader.host_pid)
        if self.requests and first and last and first.written is not None and last.written is not None:
            figures["written"] = (last.written - first.written) / self.requests
        return figures


def _costs(target: Target) -> dict[int | None, Cost]:
    """Returns the resources that each member on this machine has used so far, by process ID."""
    pids = [member.host_pid for member in target.members.values()]
    return {pid: cost for pid in pids if (cost := process_cost(pid))}


class Restart(Timed):
    """Stops the leader, and measures the time from its next start until it completes a linearizable read."""

    async def measure(self, scene: Scene) -> dict[str, float]:
        leader = scene.leader
        await leader.terminate()
        begin = time.monotonic()
        await leader.restart()
        await _until_it_serves(leader, _patience(scene.target))
        return {"seconds": time.monotonic() - begin}


def _local_members(target: Target) -> list[LocalMember]:
    """Returns the members of a target that has the capability LOCAL_FILES."""
    return cast("list[LocalMember]", list(target.members.values()))


class Restore(Timed):
    """Wipes all members' disks, and measures the time until their etcdutl has restored each from a snapshot
    and they complete linearizable reads.
    """

    @classmethod
    def possible(cls, target: Target) -> bool:
        return target.can(LOCAL_FILES) and all(member.runs.etcdutl for member in _local_members(target))

    async def measure(self, scene: Scene) -> dict[str, float]:
        members = _local_members(scene.target)
        saved = members[0].plan.data.with_name("snapshot")
        with saved.open("wb") as file:
            async for message in snapshot(await scene.connect()):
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
            await _until_it_serves(member, _patience(scene.target))
        return {"seconds": time.monotonic() - begin, "cpu": _children_cpu() - cpu}


class Failover(Timed):
    """Kills the leader, and measures the time until another member has acknowledged a write."""

    members = 3

    async def measure(self, scene: Scene) -> dict[str, float]:
        target, leader = scene.target, scene.leader
        others = [member for member in target.members.values() if member is not leader]
        channels = [await scene.connect(member) for member in others]
        begin = time.monotonic()
        await leader.kill()
        await _first_write(
            channels, pb.PutRequest(key=scene.sizes.key(0), value=b"after").SerializeToString()
        )
        found = time.monotonic() - begin
        await leader.restart()
        await target.wait_healthy(_patience(target))
        return {"seconds": found}


class _OneActivity(Timed):
    """Base class for benchmarks that time one execution of a task, such as fetching a snapshot or hashing the
    store, while a light background load reads from the member's memory.
    """

    activity: ClassVar[type[Activity]]
    processes = False
    has_bystander = True
    requests = 1

    async def measure(self, scene: Scene) -> dict[str, float]:
        activity = self.activity(scene)
        await activity.prepare()
        begin = time.monotonic()
        await activity.run()
        return {"seconds": time.monotonic() - begin}


class Snapshot(_OneActivity):
    """A client fetches the whole store, as `etcdctl snapshot save` does. Latencies are those of a concurrent
    reader.
    """

    activity = background_activities.Backup
    whole_store = True


class Hash(_OneActivity):
    """A client asks for the hash of the whole store, as members do to compare their data. Latencies are those
    of a concurrent reader.
    """

    activity = background_activities.Hash


class _Puts(Activity):
    async def run(self) -> None:
        sizes = self.scene.sizes
        random, value = Random(sizes.seed), bytes(sizes.value_size)
        keys = (sizes.key(random.randrange(sizes.keys)) for _ in range(Commit.requests))
        await send_all(self.channel, PUT, (pb.PutRequest(key=key, value=value) for key in keys))


class Commit(_OneActivity):
    """12,000 puts, eight at a time, cause many commits of the database and a snapshot that truncates the log.
    Latencies are those of a concurrent reader.
    """

    activity = _Puts
    requests = 12_000


class Join(Timed):
    """Adds a learner with an empty disk, and measures the time from its start until it has the store, is
    promoted, and completes a linearizable read.
    """

    spares = 1

    async def measure(self, scene: Scene) -> dict[str, float]:
        target = scene.target
        (spare,) = target.spares.values()
        to = await scene.connect()
        add = pb.MemberAddRequest(peerURLs=[spare.peer_url], isLearner=True)
        added = pb.MemberAddResponse.FromString(await _when_allowed(to, MEMBER_ADD, add))
        begin = time.monotonic()
        await spare.join(cluster(added.members, spare))
        await _when_allowed(to, MEMBER_PROMOTE, pb.MemberPromoteRequest(ID=added.member.ID))
        await _until_it_serves(spare, _patience(scene.target))
        found = time.monotonic() - begin
        await _when_allowed(to, MEMBER_REMOVE, pb.MemberRemoveRequest(ID=added.member.ID))
        await spare.leave()
        await target.wait_healthy(_patience(target))
        return {"seconds": found}


TIMED: Final[dict[str, type[Timed]]] = {
    each.name(): each for each in (Restart, Failover, Snapshot, Restore, Hash, Commit, Join)
}


def _children_cpu() -> float:
    """Returns the CPU time, in microseconds, of the child processes that have ended."""
    times = os.times()
    return (times.children_user + times.children_system) * 1e6


async def _when_allowed(to: Http2Channel, path: str, request: Message) -> bytes:
    """Retries a membership request until it succeeds, for up to LONGEST seconds, and returns the response.

    Members that have just started refuse membership changes, and a learner that lags cannot be promoted.
    """
    end = time.monotonic() + LONGEST
    while True:
        try:
            return await to.unary(path, request.SerializeToString(), LONGEST)
        except RpcError:
            if time.monotonic() > end:
                raise
        await asyncio.sleep(5 * LOOK)


def _patience(target: Target) -> float:
    """Returns how many seconds to wait for a member to serve requests.

    A benchmark's large store takes longer to load than any store that a run creates.
    """
    return max(LONGEST, deadlines_of(target).recovery)


async def _until_it_serves(member: Member, seconds: float) -> None:
    try:
        async with asyncio.timeout(seconds):
            while not await member.is_healthy(LOOK_SECONDS):  # noqa: ASYNC110 - a process tells nobody when it serves
                await asyncio.sleep(LOOK)
    except TimeoutError:
        raise TargetError(
            f"{member.name} does not serve after {seconds:.0f} s{last_failure(member)}"
        ) from None


async def _first_write(channels: list[Http2Channel], request: bytes) -> None:
    """Sends the put on every channel again and again, and returns when one has succeeded.

    A single attempt is not enough, because a write that arrives while there is no leader may hang or be
    refused.
    """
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

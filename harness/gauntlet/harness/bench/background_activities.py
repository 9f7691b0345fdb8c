"""Background activities, such as a compaction, that run while a benchmark load is measured. The docstring of
each activity is shown to users.

An activity starts when the load has warmed up. The load goes on until the activity has ended, and for at
least the planned time. Activities run in the harness's process, so they do not hold up the load generators.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import ClassVar, Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.client_connection import ClientStream
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.harness.bench.etcd_connections import Dialer
from gauntlet.harness.bench.loads import GRANT, PUT, RANGE, Described, Sizes, open_watches
from gauntlet.harness.bench.unmeasured_requests import (
    LONGEST,
    concurrently,
    current_revision,
    snapshot,
    write_keys,
)
from gauntlet.harness.targets import Member, Target
from gauntlet.harness.targets.needs import Needs
from gauntlet.harness.tools.cancel_safe_asyncio import ended

COMPACT: Final = "/etcdserverpb.KV/Compact"
DEFRAGMENT: Final = "/etcdserverpb.Maintenance/Defragment"
HASH_KV: Final = "/etcdserverpb.Maintenance/HashKV"
OLD_VERSIONS: Final = 10  # of each key
WATCHERS_PER_CONNECTION: Final = 100
EXPIRY_POLL_SECONDS: Final = 0.05


@dataclass(frozen=True)
class Scene:
    """The running cluster and the settings that a background activity uses during one benchmark
    measurement.
    """

    target: Target
    leader: Member
    dialer: Dialer
    sizes: Sizes
    load_prefix: bytes  # The load's keys lie below it.
    seconds: float  # the planned length of the measurement
    stack: AsyncExitStack  # It is closed when the members' cost has been read.

    async def connect(self, member: Member | None = None) -> Http2Channel:
        """Returns a new connection to `member`, or to the leader if no member is given."""
        member = member or self.leader
        return await self.dialer.connect(self.stack, member.direct, member.tls)


class Activity(Described, ABC):
    """The base class of background activities, such as a compaction, that run beside a benchmark load.

    An instance is used for one measurement. Its methods may raise RpcError, TimeoutError or HarnessError.
    """

    sizes: ClassVar[tuple[str, ...]] = ("keys", "value_size")
    """The names of the benchmark's size parameters, such as the number of keys, that affect this background
    activity.
    """
    repeats: ClassVar[bool] = False
    """Whether the activity is repeated until the planned time is over."""
    is_timed: ClassVar[bool] = True
    """Whether the activity's duration depends on the store, and is therefore reported as a result."""
    is_confinable: ClassVar[bool] = False
    """Whether the activity may run on an external cluster that holds other people's data."""
    needs: ClassVar[Needs] = Needs()
    needs_failpoints: ClassVar[bool] = False
    switches_auth: ClassVar[bool] = False

    def __init__(self, scene: Scene) -> None:
        self.scene = scene
        self.label = self.name()
        """A short description of what the activity did, for the chart."""
        self.remark = ""
        """A note about this execution of the activity, such as an early end, that is shown with the
        results.
        """

    @classmethod
    def refusal(cls, target: Target) -> str | None:
        """Returns why the activity cannot run on the target, or None if it can. The target has not started
        yet.
        """
        return None

    async def prepare(self) -> None:
        """Sets up the activity before the load starts. This is not measured."""
        self.channel = await self.scene.connect()

    @abstractmethod
    async def run(self) -> None:
        """Performs the activity once."""


class Watchers(Activity):
    """Watchers, as many as --watchers says, get every change that the load makes."""

    sizes = ("watchers",)
    is_timed = False
    is_confinable = True

    async def prepare(self) -> None:
        scene = self.scene
        create = pb.WatchCreateRequest(key=scene.load_prefix, range_end=prefix_end(scene.load_prefix))
        for first in range(0, scene.sizes.watchers, WATCHERS_PER_CONNECTION):
            count = min(WATCHERS_PER_CONNECTION, scene.sizes.watchers - first)
            stream = await open_watches(await scene.connect(), [create] * count)
            scene.stack.push_async_callback(ended, asyncio.create_task(self._read(stream)))

    async def run(self) -> None:
        await asyncio.sleep(self.scene.seconds)

    async def _read(self, stream: ClientStream) -> None:
        try:
            while True:
                await _next_events(stream)
        except RpcError as error:
            self.remark = f"watchers ended early ({error.message})"


class _AfterHistory(Activity):
    """The base class of activities that need old revisions. It writes every key several times before the load
    starts.
    """

    async def prepare(self) -> None:
        await super().prepare()
        self.first_revision = await current_revision(self.channel, self.scene.sizes) + 1
        for _ in range(OLD_VERSIONS):
            await write_keys(self.channel, self.scene.sizes)
        self.last_revision = await current_revision(self.channel, self.scene.sizes)


class CatchUp(_AfterHistory):
    """The watcher of one key resumes from an old revision, since which every key was written ten times."""

    @classmethod
    def name(cls) -> str:
        return "catch-up"

    async def run(self) -> None:
        create = pb.WatchCreateRequest(key=self.scene.sizes.key(0), start_revision=self.first_revision)
        channel = await self.scene.connect()
        stream = await open_watches(channel, [create])
        events = 0
        async with asyncio.timeout(LONGEST):
            while events < OLD_VERSIONS:
                events += await _next_events(stream)
        await channel.close()


class Compaction(_AfterHistory):
    """Ten old versions of every key are compacted, until they have left the database."""

    async def run(self) -> None:
        request = pb.CompactionRequest(revision=self.last_revision, physical=True)
        await self.channel.unary(COMPACT, request.SerializeToString(), LONGEST)


class Defragmentation(Activity):
    """The members are defragmented, one after the other."""

    async def prepare(self) -> None:
        self._channels = [await self.scene.connect(member) for member in self.scene.target.members.values()]

    async def run(self) -> None:
        for channel in self._channels:
            await channel.unary(DEFRAGMENT, b"", LONGEST)


class Backup(Activity):
    """A client fetches the whole store again and again, as `etcdctl snapshot save` does."""

    repeats = True

    async def run(self) -> None:
        async for _ in snapshot(self.channel):
            pass


class Hash(Activity):
    """A client asks for the hash of the whole store again and again."""

    repeats = True
    is_confinable = True

    async def run(self) -> None:
        await self.channel.unary(HASH_KV, b"", LONGEST)


class Expiry(Activity):
    """Leases, as many as --leases says, are granted for two seconds with one key each, and expire."""

    sizes = ("leases",)

    async def run(self) -> None:
        sizes = self.scene.sizes
        prefix = sizes.prefix + b"expiring/"
        numbers = iter(range(sizes.leases))
        grant = pb.LeaseGrantRequest(TTL=2).SerializeToString()

        async def attach_keys() -> None:
            for number in numbers:
                lease = pb.LeaseGrantResponse.FromString(await self.channel.unary(GRANT, grant, LONGEST)).ID
                put = pb.PutRequest(key=b"%s%d" % (prefix, number), lease=lease)
                await self.channel.unary(PUT, put.SerializeToString(), LONGEST)

        await concurrently(attach_keys() for _ in range(100))
        count = pb.RangeRequest(key=prefix, range_end=prefix_end(prefix), count_only=True).SerializeToString()
        async with asyncio.timeout(LONGEST):
            while True:
                if not pb.RangeResponse.FromString(await self.channel.unary(RANGE, count)).count:
                    return
                await asyncio.sleep(EXPIRY_POLL_SECONDS)


ACTIVITIES: Final[dict[str, type[Activity]]] = {
    activity.name(): activity
    for activity in (Watchers, CatchUp, Compaction, Defragmentation, Backup, Hash, Expiry)
}


async def _next_events(stream: ClientStream) -> int:
    """Returns the number of events in the next response. Raises RpcError if a watch has ended."""
    message = await stream.receive()
    if message is None:
        raise RpcError(Code.CANCELLED, "the watch has ended")
    response = pb.WatchResponse.FromString(message)
    if response.canceled:
        raise RpcError(Code.CANCELLED, response.cancel_reason or "the watch was compacted")
    return len(response.events)

"""The `watchers` workload: watch streams that have many watchers, go unread, are half-closed or need a
leader.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from typing import Final

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import Client, put
from gauntlet.workloads.stress import Stress, limited, small_requests
from gauntlet.workloads.watch_group import WatchGroup, watching
from gauntlet.workloads.workload import Place, Settings, Swarm, beside, step, together

CROWD: Final = 2100
SMALL_CROWD: Final = 300
STREAMS: Final = 15  # of a crowd
# Together 19 MB in 640 responses: more than the flow control windows and a member's queues hold.
SLOW_WATCHERS, SLOW_WRITES, VALUE_BYTES = 40, 16, 30_000
BACKLOG: Final = 1100  # revisions; etcd sends 1,000 in a batch


class Watchers(Stress):
    """Thousands of watchers of one key, watchers that stop reading or start far behind, half-closed streams,
    and streams that require a leader."""

    checks = ("watch", "etcd", "lease")
    needs = ("KV/Put", "Watch/Watch")

    def __init__(self, etcd: Client, settings: Settings, place: Place) -> None:
        super().__init__(etcd, settings, place)
        name = f"slow reader of {etcd.member}"  # made now: the run lists its probes before `finish`
        if name not in place.shared:
            place.shared[name] = self.probe()
        self.slow_reader: Client = place.shared[name]

    @classmethod
    def flags(cls, swarm: Swarm) -> Sequence[str]:
        return small_requests(swarm)

    async def write(self, key: str, size: int = 0) -> int:
        request = put(key, self.fresh().ljust(size, "v")).request_put
        return int((await self.etcd.insist("KV/Put", request)).header.revision)

    async def catch_up(self, groups: Sequence[WatchGroup], key: str, revision: int) -> None:
        """Waits for the watchers to reach `revision`, then requests progress, writes `key` and waits for that
        event.

        A lost event is proven only by a later event or progress notification, so this causes both.
        """
        with suppress(TimeoutError):
            await together(group.reach(revision) for group in groups)
        await together(group.request_progress() for group in groups)
        later = await self.write(key)
        await together(group.reach(later) for group in groups)

    async def crowd(self, name: str, count: int) -> None:
        """Creates about `count` watchers of one key on several streams, writes the key and waits for their
        events.

        The streams are filled in parallel, because each sends one request at a time.
        """
        key, end = self.span(name)
        half = self.scaled(count // STREAMS // 2)
        async with AsyncExitStack() as stack:
            groups = [await stack.enter_async_context(watching(self.etcd)) for _ in range(STREAMS)]
            await together(group.add(key, count=half) for group in groups)
            await together(group.add(key, end, count=half, prev_kv=True) for group in groups)
            await self.catch_up(groups, key, await self.write(key))

    @step(20)
    @limited(1)
    async def large_crowd(self) -> None:
        await self.crowd("large", CROWD)

    @step(20)
    @limited(3)
    async def small_crowd(self) -> None:
        """Delivers a write to a few hundred watchers, which is quick enough to fit between two faults."""
        await self.crowd("small", SMALL_CROWD)

    @step(40)
    @limited(1)
    async def stop_reading(self) -> None:
        key = f"{self.prefix}/slow"
        async with watching(self.slow_reader) as group:
            await group.add(key, count=self.scaled(SLOW_WATCHERS))
            group.reading.clear()
            revisions = [await self.write(key, self.scaled(VALUE_BYTES)) for _ in range(SLOW_WRITES)]
            group.reading.set()
            await self.catch_up([group], key, revisions[-1])
            # With previous values, the replay is larger than a fragment under the small request limit.
            await group.add(key, start_revision=revisions[0], prev_kv=True, fragment=True)
            with suppress(TimeoutError):
                await group.reach(revisions[-1])

    @step(5)
    async def start_far_behind(self) -> None:
        """Adds one revision to a long backlog of writes to one key, which all clients build together.

        The client that makes the last write then watches the key from the backlog's first revision.
        """
        key, revisions = f"{self.prefix}/backlog", self.place.shared.setdefault("backlog", [])
        if len(revisions) >= self.scaled(BACKLOG):
            self.pick()
        await asyncio.sleep(0.003 * self.settings.clients)
        revisions.append(await self.write(key))
        if len(revisions) == self.scaled(BACKLOG):
            async with watching(self.etcd) as group:
                await group.add(key, start_revision=min(revisions))
                await self.catch_up([group], key, max(revisions))

    @step(0.2)
    async def half_close_a_watch(self) -> None:
        """Half-closes a watch stream, then writes the watched key. The events must still arrive."""
        key = self.a_key()
        async with watching(self.etcd) as group:
            await group.add(key)
            await group.stream.half_close()
            for _ in range(2):
                await group.reach(await self.write(key))

    @step(0.1)
    async def half_close_renewals(self) -> None:
        """Sends two keep-alives and half-closes the stream.

        The server must answer both, and then end the stream.
        """
        request = pb.LeaseKeepAliveRequest(ID=await self.etcd.grant(5))
        stream = await self.etcd.open("Lease/LeaseKeepAlive", request, request)
        try:
            await stream.half_close()
            while await stream.receive(self.etcd.timeout) is not None:
                pass
        finally:
            await stream.close()

    @beside
    async def require_a_leader(self, etcd: Client) -> None:
        """Keeps open a watch that requires a leader. Only one client for each member does so."""
        if self.place.shared.setdefault(f"streams of {etcd.member}", self) is not self:
            await asyncio.Event().wait()
        etcd.require_leader()
        await etcd.watch(self.a_key(), prev_kv=True, progress_notify=True)

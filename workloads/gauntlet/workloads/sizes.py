"""The `sizes` workload, which draws every size, count and offset across orders of magnitude, to combine
them.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import Client, put
from gauntlet.workloads.watch_group import WatchGroup, watching
from gauntlet.workloads.workload import Workload, beside, step, together

MOST_REVISIONS: Final = 100  # between a request's revision and the newest or the oldest
MOST_REPLAYED: Final = 2000  # events that the watchers of a stream begin with, about
CONFINED: Final = 10  # the most of anything, where others use the cluster
CATCH_UP_SECONDS: Final = 0.12  # members serve watchers that are behind ten times a second


class Sizes(Workload):
    """Writes, leases, reads, watches and compactions, with sizes, counts and revisions of every order of
    magnitude."""

    checks = ("etcd", "watch", "lease")
    needs = ("KV/Put",)
    stress = True

    async def begin(self) -> None:
        self.known: dict[str, int] = self.place.shared.setdefault("revisions", {})
        first = 1 if self.place.ours else (await self.etcd.range(self.keys[0])).header.revision
        self.known.setdefault("newest", first)
        self.known.setdefault("oldest", first)

    def up_to(self, most: float) -> int:
        """Returns a random integer from 1 to `most`, with every order of magnitude equally likely."""
        return int(((min(most, CONFINED) if self.place.confined else most) + 1) ** self.random.random())

    def near(self, most: int = MOST_REVISIONS) -> int:
        """Returns a random revision at, or up to `most` away from, the newest or the oldest known
        revision.
        """
        offset = self.pick(-1, 0, 1) * self.up_to(most)
        return max(1, self.known[self.pick("newest", "oldest")] + offset)

    def some_keys(self) -> tuple[str, str]:
        """Returns a random key and range end that select one key, that key and those below it, or all
        keys.
        """
        key = self.a_key()
        return self.pick((key, ""), (key, f"{key}0"), (f"{self.prefix}/", f"{self.prefix}0"))

    def note(self, response: Any) -> int:
        self.known["newest"] = max(self.known["newest"], response.header.revision)
        return int(response.header.revision)

    async def write(self, key: str, **fields: Any) -> int:
        """Writes `key` and possibly some keys below it in one revision, and returns that revision.

        The limits on their number and size are drawn once per run.
        """
        count = self.up_to(self.swarm.share("most keys", (1, 1, 1, 1, 10, 10, 100)))
        size = self.up_to(self.swarm.share("most bytes", (10, 10, 10, 1000, 1000, 100_000)) / count + 1)
        keys = [key, *(f"{key}/{number}" for number in range(1, count))]
        puts = [put(name, self.fresh().ljust(size, "v"), **fields) for name in keys]
        if count == 1:
            return self.note(await self.etcd.call("KV/Put", puts[0].request_put))
        return self.note(await self.etcd.txn(success=puts))

    @step(6)
    async def put(self) -> None:
        await self.write(self.a_key())

    @step(5)
    async def delete(self) -> None:
        self.note(await self.etcd.delete(*self.some_keys()))

    @step(0.7)
    async def lease(self) -> None:
        """Grants a lease and attaches keys, some of which may be detached again.

        Then revokes it or lets it expire.
        """
        lease = await self.etcd.grant(self.up_to(100))
        await self.write(key := self.a_key(), lease=lease)
        if self.one_in(3):
            await self.write(key)
        if self.one_in(2):
            await self.etcd.revoke(lease)

    @step(1.5)
    async def read(self) -> None:
        limit, revision = self.pick(0, self.up_to(100)), self.pick(0, self.near())
        self.note(await self.etcd.range(*self.some_keys(), limit=limit, revision=revision))

    @step(1)
    async def write_and_read_everywhere(self) -> None:
        await self.write(key := self.a_key())
        await together(etcd.range(key) for etcd in self.everywhere)

    @step(1)
    async def compact(self) -> None:
        self.pick(*([] if self.place.confined else [True]))
        newest = self.note(await self.etcd.range(self.keys[0]))
        if newest <= self.known["oldest"]:
            newest = await self.write(self.a_key())
        revision = max(newest - self.pick(0, 0, self.up_to(MOST_REVISIONS)), self.known["oldest"] + 1)
        await self.etcd.compact(revision, physical=self.one_in(2))
        self.known["oldest"] = revision

    @step(0.2)
    async def defragment(self) -> None:
        self.pick(*([True] if self.place.ours else []))
        await self.etcd.call("Maintenance/Defragment", pb.DefragmentRequest())

    @step(0.5)
    async def watch(self) -> None:
        """Creates a number of identical watchers on one stream, then writes a key that they watch.

        The write is needed because only a later event proves that an earlier one was lost.
        """
        count = self.up_to(self.swarm.share("most watchers", (3, 3, 30, 700)))
        key, end = self.some_keys() if count < CONFINED else (self.a_key(), "")
        async with watching(self.etcd) as group:
            await self.add(group, key, end, count)
            await self.follow(group, (0.0, CATCH_UP_SECONDS))
            await self.write(self.keys[0] if end else key)
            await self.follow(group, (0.01,))

    @beside
    async def keep_watching(self, etcd: Client) -> None:
        """Keeps one watch open for a few seconds, or until the member ends it."""
        async with watching(etcd) as group:
            await self.add(group, *self.some_keys(), 1)
            for _ in range(3 + self.up_to(10)):
                await self.follow(group, (0.5,))
                if not group.revisions:
                    return

    async def add(self, group: WatchGroup, key: str, end: str, count: int) -> None:
        start = 0 if self.one_in(5) else self.near(min(MOST_REVISIONS, MOST_REPLAYED // count))
        options = {name: self.often(name) for name in ("prev_kv", "progress_notify", "fragment")}
        await group.add(key, end, count, start_revision=start, **options)

    async def follow(self, group: WatchGroup, pauses: Sequence[float]) -> None:
        for seconds in pauses:
            if self.one_in(3):
                await group.request_progress()
            await group.follow(seconds)

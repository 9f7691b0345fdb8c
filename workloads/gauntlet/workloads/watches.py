"""The `watch` workload, in which clients watch keys while those keys are written and deleted."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Any

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import Client, Stream
from gauntlet.workloads.workload import Swarm, Workload, beside, step

PAST = 100  # revisions that a watch from the oldest one goes through, on average at most


class Watch(Workload):
    """Watches of changing keys: with every option, many on one stream, from old revisions, and resumed after
    a disconnect."""

    checks = ("watch", "etcd")
    needs = ("KV/Put", "Watch/Watch")

    @classmethod
    def flags(cls, swarm: Swarm) -> Sequence[str]:
        """Returns member flags that shorten the progress notification interval from ten minutes, in half of
        the runs.
        """
        return ["--watch-progress-notify-interval=500ms"] if swarm.share("progress", (0.0, 1.0)) else []

    async def begin(self) -> None:
        """Sets the oldest revision to watch from: 1, or the current revision on an external cluster.

        A watch from revision 1 would make an external cluster's members read its whole history.
        """
        self.revision = 1 if self.place.ours else (await self.etcd.range(self.keys[0])).header.revision
        self.place.shared.setdefault("oldest", self.revision)

    @step(8)
    async def put(self) -> None:
        self.revision = (await self.etcd.put(self.a_key(), self.fresh())).header.revision

    @step(3)
    async def delete(self) -> None:
        end = f"{self.prefix}0" if self.one_in(10) else ""
        self.revision = (await self.etcd.delete(self.a_key(), end)).header.revision

    @step(0.1)
    async def compact(self) -> None:
        """Compacts at or near the latest revision that this client has seen.

        Some runs do so rarely, because a watch from the oldest revision takes time to begin.
        """
        if not self.often("compact"):
            self.pick()
        revision = self.revision - self.pick(0, 0, 1, 30)
        await self.etcd.compact(revision)
        self.place.shared["oldest"] = revision

    def a_watch(self) -> dict[str, Any]:
        """Returns random fields for a WatchCreateRequest.

        The watch starts now, at a past revision as far back as the oldest retained one, or at a future
        revision.
        """
        key = self.a_key()
        oldest = self.place.shared["oldest"]
        if (behind := self.revision - oldest) > PAST and not self.one_in(behind / PAST):
            oldest = self.revision  # a long past is asked for seldom, so that its cost stays level
        starts = self.revision, max(1, self.revision - 20), self.revision + 5, oldest
        return {
            "key": key.encode(),
            "range_end": self.pick("", f"{self.prefix}0", f"{key}0").encode(),
            "start_revision": self.pick(0, *starts),
            "prev_kv": self.often("prev_kv"),
            "progress_notify": self.often("progress_notify"),
            "fragment": self.often("fragment"),
            "filters": [
                each for each in pb.WatchCreateRequest.FilterType.values() if self.often(f"filter {each}")
            ],
        }

    @beside
    async def one_for_long(self, etcd: Client) -> None:
        """Keeps one random watch open, and resumes it after the last revision received, as client libraries
        do.
        """
        wanted = self.a_watch()
        key, end, start = (wanted.pop(name) for name in ("key", "range_end", "start_revision"))
        await etcd.watch(key, end, start_revision=start, **wanted)

    @beside
    async def many_on_a_stream(self, etcd: Client) -> None:
        """Creates and cancels watches and requests progress at random on one stream, while its other watches
        continue.
        """
        stream = await etcd.open("Watch/Watch")
        made: list[int] = []
        reading = asyncio.create_task(self.read(stream, made))
        try:
            for _ in range(self.random.randint(3, 20)):
                request = pb.WatchRequest()
                if made and self.one_in(4):
                    request.cancel_request.watch_id = made.pop(self.random.randrange(len(made)))
                elif self.one_in(4):
                    request.progress_request.SetInParent()
                else:
                    request.create_request.CopyFrom(pb.WatchCreateRequest(**self.a_watch()))
                    if self.often("chosen id"):  # it may be taken
                        request.create_request.watch_id = self.random.randrange(1, 30)
                await stream.send(request)
                await asyncio.sleep(self.pick(0.0, 0.02, 0.2))
        finally:
            if reading.cancel():
                await asyncio.gather(reading, return_exceptions=True)
            await stream.close()

    async def read(self, stream: Stream, made: list[int]) -> None:
        try:
            while (answer := await stream.receive()) is not None:
                if answer.created and not answer.canceled:
                    made.append(answer.watch_id)
        except RpcError:
            return

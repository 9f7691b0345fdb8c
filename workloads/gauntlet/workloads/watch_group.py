"""Watchers on one stream, read in the background, for steps that wait until an event has arrived."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import Client, Data, Stream, data

ALL_WATCHERS: Final = -1  # the watch ID of the response to a progress request


class WatchGroup:
    """A group of watchers on one stream, which tracks the revision that each has received.

    Every wait raises TimeoutError when the stream has ended, or is silent for `timeout` seconds.
    """

    def __init__(self, stream: Stream, timeout: float) -> None:
        self.stream = stream
        self.revisions: dict[int, int] = {}
        """The last revision that each active watcher has received in full, by watch ID."""
        self.reading = asyncio.Event()
        """An event that is set while the stream is being read. Clear it to leave responses unread.

        Do that only with clients from `Place.probe`, which may be slow on purpose.
        """
        self.reading.set()
        self._timeout = timeout
        self._unanswered = 0
        self._ended = False
        self._changed = asyncio.Event()

    async def add(self, key: Data, end: Data = b"", count: int = 1, **fields: Any) -> None:
        """Creates `count` identical watchers and waits for the responses.

        `fields` are those of WatchCreateRequest.
        """
        request = pb.WatchCreateRequest(key=data(key), range_end=data(end), **fields)
        self._unanswered += count
        for _ in range(count):
            await self.stream.send(pb.WatchRequest(create_request=request))
        await self._until(lambda: self._unanswered <= 0)

    async def request_progress(self) -> None:
        await self.stream.send(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))

    async def cancel(self) -> None:
        """Cancels every active watcher and waits for the responses."""
        for number in list(self.revisions):
            await self.stream.send(pb.WatchRequest(cancel_request=pb.WatchCancelRequest(watch_id=number)))
        await self._until(lambda: not self.revisions)

    async def reach(self, revision: int) -> None:
        """Waits until every active watcher has received the revision."""
        await self._until(lambda: min(self.revisions.values(), default=revision) >= revision)

    async def follow(self, seconds: float) -> None:
        """Lets the watchers run for `seconds`, whatever arrives.

        Raises TimeoutError if the stream has ended by then.
        """
        await asyncio.sleep(seconds)
        if self._ended:
            raise TimeoutError

    async def _until(self, done: Callable[[], bool]) -> None:
        while not done():
            if self._ended:
                raise TimeoutError
            self._changed.clear()
            async with asyncio.timeout(self._timeout):
                await self._changed.wait()

    async def read(self) -> None:
        """Reads the stream's responses and tracks each watcher's revision, until the stream ends."""
        with suppress(RpcError):
            while await self.reading.wait() and (response := await self.stream.receive()) is not None:
                self._note(response)
                self._changed.set()
        self._ended = True
        self._changed.set()

    def _note(self, response: pb.WatchResponse) -> None:
        self._unanswered -= response.created
        if response.canceled:
            self.revisions.pop(response.watch_id, None)
        elif response.created:
            self.revisions[response.watch_id] = 0
        elif response.watch_id == ALL_WATCHERS:
            self.revisions = dict.fromkeys(self.revisions, response.header.revision)
        elif response.events and not response.fragment:
            self.revisions[response.watch_id] = response.events[-1].kv.mod_revision


@asynccontextmanager
async def watching(etcd: Client) -> AsyncIterator[WatchGroup]:
    """Opens a watch stream and yields a `WatchGroup` that reads it in the background.

    Closes it after the block.
    """
    group = WatchGroup(await etcd.open("Watch/Watch"), etcd.timeout)
    reader = asyncio.create_task(group.read())
    try:
        yield group
    finally:
        reader.cancel()
        try:
            await asyncio.wait([reader])
        finally:
            await group.stream.close()
        if not reader.cancelled():
            reader.result()

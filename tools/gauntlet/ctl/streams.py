"""Watches and lease keep-alives that resume after their connection is lost."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable
from contextlib import suppress

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.ctl.client import RETRY_SECONDS, Client, Stream
from gauntlet.ctl.deferred import asyncio
from gauntlet.ctl.failure import describe


class Watch:
    """A watch that reconnects after transient errors and delivers every event exactly once.

    Each new stream starts after the last revision that is known to be complete.
    """

    def __init__(self, client: Client, request: pb.WatchCreateRequest, *, needs_leader: bool = False) -> None:
        """Prepares a watch that switches to another endpoint when its member has no leader.

        With `needs_leader`, the watch ends when no endpoint has a leader.
        """
        self.answered = asyncio.Event()  # it was created, or refused
        self._client = client
        self._request = request
        self._needs_leader = needs_leader
        self._stream: Stream | None = None

    def request_progress(self) -> None:
        if self._stream is not None:
            with suppress(RpcError):
                self._stream.send(pb.WatchRequest(progress_request=pb.WatchProgressRequest()))

    async def responses(self) -> AsyncGenerator[pb.WatchResponse]:
        """Yields responses with events or progress notifications.

        If the watch ends, the last has `canceled` set.
        """
        request, leaderless = self._request, 0
        while True:
            create = pb.WatchRequest(create_request=request)
            try:
                async with self._client.stream("Watch", create, (("hasleader", "true"),)) as self._stream:
                    async for response in self._stream:
                        self.answered.set()
                        leaderless = 0
                        if response.canceled:
                            yield response
                            return
                        if response.events:
                            request.start_revision = response.events[-1].kv.mod_revision + 1
                        elif not (response.created and request.start_revision):
                            request.start_revision = max(request.start_revision, response.header.revision + 1)
                        if not response.created:
                            yield response
            except RpcError as error:
                leaderless += self._needs_leader and error.message == errors.NO_LEADER.message
                if leaderless >= len(self._client.endpoints) or not self._client.is_transient(error):
                    self.answered.set()
                    yield pb.WatchResponse(canceled=True, cancel_reason=describe(error))
                    return
            await asyncio.sleep(RETRY_SECONDS)


def cancel_reason(response: pb.WatchResponse) -> str:
    return errors.COMPACTED.message if response.compact_revision else response.cancel_reason


async def keep_alive(
    client: Client, lease: int, seconds: float, renewed: Callable[[pb.LeaseKeepAliveResponse], bool]
) -> None:
    """Renews a lease three times in each TTL, as long as it exists and `renewed` returns true.

    Raises TimeoutError if no renewal succeeds for a whole TTL, or if the first takes longer than `seconds`.
    """
    request, loop = pb.LeaseKeepAliveRequest(ID=lease), asyncio.get_running_loop()
    async with asyncio.timeout(seconds) as expiry:
        while True:
            try:
                async with client.stream("LeaseKeepAlive", request, (("hasleader", "true"),)) as stream:
                    async for response in stream:
                        if response.TTL <= 0 or not renewed(response):
                            return
                        expiry.reschedule(loop.time() + response.TTL)
                        await asyncio.sleep(response.TTL / 3)
                        stream.send(request)
            except RpcError as error:
                if not client.is_transient(error):
                    raise
            await asyncio.sleep(RETRY_SECONDS)

"""The gRPC proxy's connection to the cluster.

Rules:
1. All calls go to one member, chosen at random, until it fails.
2. A call that never reached a member goes to the next. One that may have reached a member is never repeated.
3. If the member cannot complete a linearizable read and another can, the proxy switches to the other. Calls
   in flight at the first member end as Unavailable.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from gauntlet.api.errors import KNOWN, Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.api.wire.client_connection import ClientStream, Metadata
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.reference.server.log import Logger
from google.protobuf.message import Message

RANGE = "/etcdserverpb.KV/Range"
WATCH = "/etcdserverpb.Watch/Watch"
MEMBER_LIST = "/etcdserverpb.Cluster/MemberList"
CHECK_SECONDS = 2.0  # between two health checks, and for each

_LEFT = RpcError(Code.UNAVAILABLE, "the proxy has moved to another member")
_PROBE = pb.RangeRequest(key=b"health", count_only=True).SerializeToString()
# A member looks at permissions after it has heard from the leader, so these refusals show health.
_NOT_LOGGED_IN = (Code.INVALID_ARGUMENT, Code.PERMISSION_DENIED)


class Cluster:
    def __init__(self, urls: Sequence[str], dial: Callable[[str], Http2Channel], log: Logger) -> None:
        self._dial = dial
        self._log = log
        self._channels = {url: dial(url) for url in random.sample(urls, len(urls))}
        self.url = next(iter(self._channels))  # of the member in use

    async def call(self, path: str, request: Message, metadata: Metadata = ()) -> Any:
        """Sends a unary call to a member and returns the response, or raises RpcError.

        There is no deadline, so the caller must cancel the call to stop waiting.
        """
        data = request.SerializeToString()
        answer = await self._at_a_member(lambda channel: channel.unary(path, data, None, metadata))
        return services[path].response.FromString(answer)

    async def stream(self, path: str, metadata: Metadata) -> ClientStream:
        """Opens a stream to a member, or raises RpcError. The caller must cancel the stream when done."""
        return await self._at_a_member(lambda channel: channel.stream(path, None, metadata))

    async def _at_a_member[T](self, attempt: Callable[[Http2Channel], Awaitable[T]]) -> T:
        tried: set[str] = set()
        while True:
            url = self.url
            tried.add(url)
            try:
                return await attempt(self._channels[url])
            except RpcError as error:
                unsent = error.definite and error.code in (Code.UNAVAILABLE, Code.CANCELLED)
                if not unsent or error in KNOWN:
                    raise
                other = next((each for each in self._channels if each not in tried), None)
                if other is None:
                    raise
                if self.url in tried:
                    self.url = other

    async def problem(self, url: str) -> str:
        """Probes the member at `url` with a linearizable read.

        Returns why it is unhealthy, or "" if it is healthy.
        """
        if url not in self._channels:
            return "it is no longer an endpoint"
        try:
            await self._channels[url].unary(RANGE, _PROBE, CHECK_SECONDS)
        except RpcError as error:
            return "" if error.code in _NOT_LOGGED_IN else error.message
        return ""

    async def check_health(self) -> None:
        while True:
            await asyncio.sleep(CHECK_SECONDS)
            if len(self._channels) > 1:
                await self.leave_if_unhealthy()

    async def leave_if_unhealthy(self) -> None:
        url = self.url
        if problem := await self.problem(url):
            for other in [each for each in self._channels if each != url]:
                if not await self.problem(other) and self.url == url and other in self._channels:
                    self._log.warn("moved to another member", left=url, endpoint=other, error=problem)
                    self.url = other
                    left, self._channels[url] = self._channels[url], self._dial(url)
                    await left.close(_LEFT)
                    return

    async def follow_members(self, seconds: float) -> None:
        """Replaces the endpoints with the voting members' client URLs every `seconds`, until cancelled."""
        while True:
            await asyncio.sleep(seconds)
            try:
                listed = await self.call(MEMBER_LIST, pb.MemberListRequest(linearizable=True))
                urls = [url for member in listed.members if not member.isLearner for url in member.clientURLs]
                channels = {url: self._channels.get(url) or self._dial(url) for url in urls}
            except (RpcError, ValueError) as error:
                self._log.warn("cannot update the endpoints", error=str(error))
                continue
            if channels and channels.keys() != self._channels.keys():
                self._log.info("updated the endpoints", endpoints=urls)
                old, self._channels = self._channels, channels
                if self.url not in channels:
                    self.url = random.choice(urls)
                for url in old.keys() - channels.keys():
                    await old[url].close(_LEFT)

    async def close(self) -> None:
        for channel in self._channels.values():
            await channel.close()

"""Calls to a cluster on behalf of a browser.

1. A call goes to the endpoint that answered last, and to the next one when that is unavailable.
2. A write goes to the next one only if it certainly did not happen.
3. A read-only cluster is sent nothing but READS and watches.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from ssl import SSLContext
from typing import Any, TypeVar

from gauntlet.api import errors
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.api.wire.client_connection import ClientStream, Metadata
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.ui.keys import ALL_KEYS, KeyRange
from google.protobuf.message import Message

T = TypeVar("T")
Json = dict[str, Any]

CALL_SECONDS = 5.0
READS = {
    *("KV/Range", "Lease/LeaseLeases", "Lease/LeaseTimeToLive", "Cluster/MemberList", "Maintenance/Status"),
    *("Auth/Authenticate", "Auth/UserGet", "Auth/RoleGet"),
}
READ_ONLY = RpcError(Code.PERMISSION_DENIED, "this page is read-only", definite=True)
NOT_RUNNING = RpcError(Code.UNAVAILABLE, "the cluster is not running", definite=True)


def unavailable(error: RpcError) -> bool:
    """Whether another member might answer."""
    return (
        error.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)
        or error.message == errors.NOT_SUPPORTED_FOR_LEARNER.message
    )


class Cluster:
    """The connections, which all browsers share."""

    def __init__(self, *, read_only: bool, discover: bool) -> None:
        """`discover`: whether members that are not among the endpoints are asked for their status."""
        self.read_only = read_only
        self.discover = discover
        self.endpoints: list[str] = []
        self._tls: SSLContext | None = None
        self._channels: dict[str, Http2Channel] = {}
        self._preferred = ""

    def connect(self, endpoints: Sequence[str], tls: SSLContext | None) -> None:
        """Endpoints are URLs or HOST:PORT; with `tls` all are encrypted. ValueError for anything else."""
        self._tls = tls
        for endpoint in endpoints:
            self.channel(endpoint)
        self.endpoints = list(endpoints)

    def channel(self, endpoint: str) -> Http2Channel:
        if endpoint not in self._channels:
            scheme, _, address = endpoint.rpartition("://")
            scheme = scheme or "http"
            if self._tls is not None and not scheme.endswith("s"):
                scheme += "s"
            try:
                self._channels[endpoint] = Http2Channel(f"{scheme}://{address}", tls=self._tls)
            except ValueError:
                raise ValueError(f"{endpoint!r} is not an endpoint: give HOST:PORT or a URL") from None
        return self._channels[endpoint]

    async def at_any(self, attempt: Callable[[str], Awaitable[T]], *, repeatable: bool) -> T:
        """What `attempt` gives for the first endpoint that is available. Else the last RpcError."""
        failure = NOT_RUNNING
        for endpoint in sorted(self.endpoints, key=lambda each: each != self._preferred):
            try:
                answer = await attempt(endpoint)
            except RpcError as error:
                if not (unavailable(error) and (repeatable or error.definite)):
                    raise
                failure = error
            else:
                self._preferred = endpoint
                return answer
        raise failure.fresh()

    async def close(self) -> None:
        for channel in self._channels.values():
            await channel.close()


@dataclass(frozen=True, slots=True)
class Client:
    """One browser's user. `readable` only says where to look: etcd decides by the token what is allowed."""

    cluster: Cluster
    token: str = ""
    readable: Sequence[KeyRange] = (ALL_KEYS,)

    async def call(self, method: str, request: Message, *, needs_leader: bool = True) -> Any:
        """The response to a method such as `KV/Range`, or RpcError."""
        return await self.cluster.at_any(
            lambda endpoint: self.call_at(endpoint, method, request, needs_leader=needs_leader),
            repeatable=method in READS,
        )

    async def call_at(self, endpoint: str, method: str, request: Message, *, needs_leader: bool) -> Any:
        if self.cluster.read_only and method not in READS:
            raise READ_ONLY.fresh()
        rpc = services[f"/etcdserverpb.{method}"]
        answer = await self.cluster.channel(endpoint).unary(
            rpc.path, request.SerializeToString(), CALL_SECONDS, self._metadata(needs_leader)
        )
        return rpc.response.FromString(answer)

    @asynccontextmanager
    async def watch(self, request: pb.WatchCreateRequest) -> AsyncIterator[Watch]:
        """A watch that has been created. It fails when its member loses the leader."""

        async def create(endpoint: str) -> Watch:
            channel = self.cluster.channel(endpoint)
            watch = Watch(await channel.stream("/etcdserverpb.Watch/Watch", None, self._metadata(True)))
            try:
                watch.stream.post(pb.WatchRequest(create_request=request).SerializeToString())
                watch.created_at = (await asyncio.wait_for(watch.receive(), CALL_SECONDS)).header.revision
            except BaseException as error:  # cancellation too: the member must not keep the stream
                watch.stream.cancel()
                if isinstance(error, TimeoutError):
                    raise RpcError(Code.DEADLINE_EXCEEDED, f"{endpoint} does not respond") from None
                raise
            return watch

        watch = await self.cluster.at_any(create, repeatable=True)
        try:
            yield watch
        finally:
            watch.stream.cancel()

    def _metadata(self, needs_leader: bool) -> Metadata:
        metadata = [("token", self.token)] if self.token else []
        return [*metadata, ("hasleader", "true")] if needs_leader else metadata


@dataclass(slots=True)
class Watch:
    stream: ClientStream
    created_at: int = 0  # the member's revision at the time

    async def receive(self) -> pb.WatchResponse:
        """RpcError when the watch has ended for any reason but a compaction."""
        message = await self.stream.receive()
        if message is None:
            raise RpcError(Code.UNAVAILABLE, "the member ended the watch")
        response = pb.WatchResponse.FromString(message)
        if response.canceled and not response.compact_revision:
            raise RpcError(Code.CANCELLED, response.cancel_reason.rpartition("desc = ")[2])
        return response

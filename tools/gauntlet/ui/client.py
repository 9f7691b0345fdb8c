"""Calls to a cluster on behalf of a browser.

1. A call goes to the endpoint that answered last, and to the next one when that is unavailable.
2. A write is retried at the next endpoint only if it certainly did not take effect.
3. A read-only cluster is sent nothing but READS and watches.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from ssl import SSLContext
from typing import Any

from gauntlet.api import errors
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.api.wire.client_connection import ClientStream, Metadata
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.ui.keys import ALL_KEYS, KeyRange
from google.protobuf.message import Message

Json = dict[str, Any]

CALL_SECONDS = 5.0
READS = {
    *("KV/Range", "Lease/LeaseLeases", "Lease/LeaseTimeToLive", "Cluster/MemberList", "Maintenance/Status"),
    *("Auth/Authenticate", "Auth/UserGet", "Auth/RoleGet"),
}
READ_ONLY = RpcError(Code.PERMISSION_DENIED, "this page is read-only", definite=True)
NOT_RUNNING = RpcError(Code.UNAVAILABLE, "the cluster is not running", definite=True)


def unavailable(error: RpcError) -> bool:
    """Returns whether `error` means that this member cannot serve the call, although another member might."""
    return (
        error.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED)
        or error.message == errors.NOT_SUPPORTED_FOR_LEARNER.message
    )


class Cluster:
    """The web UI's connections to the cluster's members, which all browsers share."""

    def __init__(self, *, read_only: bool, discover: bool) -> None:
        """Starts without endpoints.

        With `discover`, members beyond the endpoints are also asked for their status.
        """
        self.read_only = read_only
        self.discover = discover
        self.endpoints: list[str] = []
        self._tls: SSLContext | None = None
        self._channels: dict[str, Http2Channel] = {}
        self._preferred = ""

    def connect(self, endpoints: Sequence[str], tls: SSLContext | None) -> None:
        """Sets the endpoints, which are URLs or HOST:PORT, and raises ValueError for any other form.

        With `tls`, all connections are encrypted.
        """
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

    async def at_any[T](self, attempt: Callable[[str], Awaitable[T]], *, repeatable: bool) -> T:
        """Calls `attempt` with each endpoint in turn, and returns the result from the first that is
        available.

        Unless it is `repeatable`, a call that may have taken effect is not tried at another endpoint. Raises
        the last RpcError if none is available.
        """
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
    """Makes calls to the cluster as the user who is logged in at one browser.

    `readable` only selects the key ranges to query. etcd enforces permissions by the token.
    """

    cluster: Cluster
    token: str = ""
    readable: Sequence[KeyRange] = (ALL_KEYS,)

    async def call(self, method: str, request: Message, *, needs_leader: bool = True) -> Any:
        """Calls a method such as `KV/Range` at any available endpoint.

        Returns the response, or raises RpcError.
        """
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
        """Creates a watch and yields it once the member has confirmed it.

        The watch fails when its member loses the leader.
        """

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
        """Returns the next response.

        Raises RpcError if the watch has ended for any reason but a compaction.
        """
        message = await self.stream.receive()
        if message is None:
            raise RpcError(Code.UNAVAILABLE, "the member ended the watch")
        response = pb.WatchResponse.FromString(message)
        if response.canceled and not response.compact_revision:
            raise RpcError(Code.CANCELLED, response.cancel_reason.rpartition("desc = ")[2])
        return response

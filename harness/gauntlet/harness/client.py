"""A client of a single etcd member that never retries, so that its calls can be recorded in a history.

Rules:
1. One attempt per operation. Nothing below retries: not the channel, not a service config, not this file.
   A retry that the recorder does not see turns one operation into two.
2. One endpoint per client, on a connection of its own, so that a fault on this link affects only this client,
   and a response comes from the member that was asked.
3. Every unary call has a deadline. Nothing waits for a connection to come up, except `ready`.
4. Every failure is a `gauntlet.api.errors.RpcError`, classified definite or indefinite there. Cancelling the
   calling task is the one exception: that raises asyncio.CancelledError, and the operation is indefinite.

The calls travel by grpcio, which is what users' programs use, unless another channel is given
(transport/channel.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterable, Sequence
from types import TracebackType
from typing import Self, cast

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.api.wire.client_connection import ClientStream
from gauntlet.harness.transport.channel import ChannelStream, Dial, grpc_channel
from gauntlet.harness.transport.tls import Tls
from google.protobuf.message import DecodeError, Message

CLOSED = RpcError(Code.CANCELLED, "the client is closed", definite=True)  # said before anything is sent


def _parse[Response: Message](kind: type[Response], data: bytes) -> Response:
    try:
        return kind.FromString(data)
    except DecodeError as error:
        # An answer came, so the operation may well have happened.
        raise RpcError(Code.INTERNAL, f"the response is not a {kind.__name__}: {error}") from error


def _look_at(reading: asyncio.Future[bytes | None]) -> None:
    """Retrieves a finished read's exception, so that asyncio does not log it as never retrieved.

    The code that closes a stream may not wait for the read to end.
    """
    if not reading.cancelled():
        reading.exception()


class Stream[Request: Message, Response: Message]:
    """A streaming call. Iterate over it for the answers; it ends when the server ends it with OK.

    One task may send while another receives; two must not receive at once.
    """

    def __init__(self, call: ChannelStream, path: str, response: type[Response]) -> None:
        self._call = call
        self._path = path
        self._response = response
        self._reading: asyncio.Task[bytes | None] | None = None

    async def send(self, request: Request) -> None:
        """Sends a request on the stream, and returns once the transport has it. Raises RpcError if the call
        has ended.
        """
        await self._call.send(request.SerializeToString())

    async def half_close(self) -> None:
        """Tell the server that nothing more will be sent."""
        await self._call.half_close()

    async def receive(self, timeout: float | None = None) -> Response | None:
        """Returns the next response, or None when the server has ended the call with OK.

        Raises TimeoutError after `timeout` seconds. No response is lost then: the next call continues the
        read.
        """
        if timeout is None and self._reading is None and isinstance(self._call, ClientStream):
            data = await self._call.receive()  # unlike grpcio's, it survives a cancellation without a task
        else:
            data = await self._receive_in_task(timeout)
        return None if data is None else _parse(self._response, data)

    async def _receive_in_task(self, timeout: float | None) -> bytes | None:
        if self._reading is None:
            self._reading = asyncio.ensure_future(self._call.receive())
            self._reading.add_done_callback(_look_at)
        done, _ = await asyncio.wait({self._reading}, timeout=timeout)
        if not done:
            raise TimeoutError(f"no response on {self._path} within {timeout} s")
        reading, self._reading = self._reading, None
        return reading.result()

    async def close(self) -> None:
        """Cancel the call, if it is still going on. Safe to call twice."""
        self._call.cancel()
        reading, self._reading = self._reading, None
        if reading is not None:
            await asyncio.wait({reading})

    def __aiter__(self) -> AsyncIterator[Response]:
        return self

    async def __anext__(self) -> Response:
        response = await self.receive()
        if response is None:
            raise StopAsyncIteration
        return response

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()


class Connection:
    """A gRPC connection to one endpoint, which makes calls by their method path."""

    def __init__(
        self,
        endpoint: str,
        *,
        tls: Tls | None = None,
        metadata: Sequence[tuple[str, str]] = (),
        timeout: float = 5.0,
        dial: Dial = grpc_channel,
    ) -> None:
        """Creates the connection, which dials at the first call. An event loop must be running.

        tls: if it is given, or the endpoint is https, the connection is encrypted.
        metadata: sent with every call.
        timeout: the default timeout of a unary call, in seconds.
        dial: makes the channel.
        """
        self.endpoint = endpoint
        self.timeout = timeout
        self.metadata = tuple(metadata)
        self.token: str | None = None  # set by authenticate
        self.requires_leader = False  # then a member without a leader refuses calls and ends streams
        self._channel = dial(endpoint, tls)
        self._closed = False

    async def ready(self, timeout: float) -> None:
        """Waits until the connection is established. Raises TimeoutError after `timeout` seconds."""
        if self._closed:
            raise CLOSED.fresh()
        async with asyncio.timeout(timeout):
            await self._channel.ready()

    async def call(self, path: str, request: Message, *, timeout: float | None = None) -> Message:
        """Makes one attempt at a unary call, and returns the response. Raises RpcError if it fails.

        `path` names the method, as in "/etcdserverpb.KV/Put".
        """
        method = services.get(path)
        if method is None or not method.unary:
            raise ValueError(f"{path!r} is not a unary method")
        if not isinstance(request, method.request):
            raise TypeError(f"{path} takes a {method.request.__name__}, not a {type(request).__name__}")
        if self._closed:
            raise CLOSED.fresh()
        data = await self._channel.unary(
            path, request.SerializeToString(), self.timeout if timeout is None else timeout, self._headers()
        )
        return _parse(method.response, data)

    async def stream(
        self, path: str, *requests: Message, timeout: float | None = None
    ) -> Stream[Message, Message]:
        """Open a streaming call and send the first requests.

        Where the server takes a single request, give exactly that one; the sending side is then closed.
        timeout: seconds for the whole of the stream; None: no limit.
        """
        method = services.get(path)
        if method is None or method.unary:
            raise ValueError(f"{path!r} is not a streaming method")
        for request in requests:
            if not isinstance(request, method.request):
                raise TypeError(f"{path} takes a {method.request.__name__}, not a {type(request).__name__}")
        if not method.client_streaming and len(requests) != 1:
            raise TypeError(f"{path} takes exactly one request")
        if self._closed:
            raise CLOSED.fresh()
        # On the wire one request followed by a half-close is what a server-streaming call is.
        call = await self._channel.stream(path, timeout, self._headers())
        stream: Stream[Message, Message] = Stream(call, path, method.response)
        try:
            for request in requests:
                await stream.send(request)
            if not method.client_streaming:
                await stream.half_close()
        except BaseException:
            await stream.close()
            raise
        return stream

    async def close(self) -> None:
        """Cancels the calls in flight and closes the connection. Safe to call twice."""
        if not self._closed:
            self._closed = True
            await self._channel.close()

    def _headers(self) -> tuple[tuple[str, str], ...]:
        headers = (*self.metadata, ("hasleader", "true")) if self.requires_leader else self.metadata
        return headers if self.token is None else (*headers, ("token", self.token))

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.close()


class EtcdClient(Connection):
    """A client with a method for each common etcd call. What is not here is reached through `call` and
    `stream`.

    Every method makes one attempt; `timeout` is in seconds, None for the client's own.
    """

    async def _do[Response: Message](
        self, path: str, request: Message, kind: type[Response], timeout: float | None
    ) -> Response:
        response = await self.call(path, request, timeout=timeout)
        assert isinstance(response, kind), f"{path} answers with {type(response).__name__}"
        return response

    # ---- KV ----

    async def get(
        self,
        key: bytes,
        range_end: bytes = b"",
        *,
        revision: int = 0,
        limit: int = 0,
        serializable: bool = False,
        timeout: float | None = None,
    ) -> pb.RangeResponse:
        """Reads `key`, or the keys from it up to but excluding `range_end`. Revision 0 is the newest."""
        request = pb.RangeRequest(
            key=key, range_end=range_end, revision=revision, limit=limit, serializable=serializable
        )
        return await self.range(request, timeout=timeout)

    async def range(self, request: pb.RangeRequest, *, timeout: float | None = None) -> pb.RangeResponse:
        """Reads with a complete request, for the fields that `get` does not offer."""
        return await self._do("/etcdserverpb.KV/Range", request, pb.RangeResponse, timeout)

    async def put(
        self, key: bytes, value: bytes, *, lease: int = 0, prev_kv: bool = False, timeout: float | None = None
    ) -> pb.PutResponse:
        """Writes a key. With `prev_kv`, the answer includes what it replaced."""
        request = pb.PutRequest(key=key, value=value, lease=lease, prev_kv=prev_kv)
        return await self._do("/etcdserverpb.KV/Put", request, pb.PutResponse, timeout)

    async def delete(
        self, key: bytes, range_end: bytes = b"", *, prev_kv: bool = False, timeout: float | None = None
    ) -> pb.DeleteRangeResponse:
        """Deletes `key`, or the keys from it up to but excluding `range_end`."""
        request = pb.DeleteRangeRequest(key=key, range_end=range_end, prev_kv=prev_kv)
        return await self._do("/etcdserverpb.KV/DeleteRange", request, pb.DeleteRangeResponse, timeout)

    async def txn(
        self,
        compare: Iterable[pb.Compare] = (),
        success: Iterable[pb.RequestOp] = (),
        failure: Iterable[pb.RequestOp] = (),
        *,
        timeout: float | None = None,
    ) -> pb.TxnResponse:
        """Atomically runs `success` if every comparison holds, otherwise `failure`."""
        request = pb.TxnRequest(compare=compare, success=success, failure=failure)
        return await self._do("/etcdserverpb.KV/Txn", request, pb.TxnResponse, timeout)

    async def compact(
        self, revision: int, *, physical: bool = False, timeout: float | None = None
    ) -> pb.CompactionResponse:
        """Discards the history before `revision`. With `physical`, waits until it is removed."""
        request = pb.CompactionRequest(revision=revision, physical=physical)
        return await self._do("/etcdserverpb.KV/Compact", request, pb.CompactionResponse, timeout)

    # ---- Watch ----

    async def watch(self, *requests: pb.WatchRequest) -> Stream[pb.WatchRequest, pb.WatchResponse]:
        """Opens a watch stream with these requests. Its `send` can create and cancel further watchers."""
        stream = await self.stream("/etcdserverpb.Watch/Watch", *requests)
        return cast("Stream[pb.WatchRequest, pb.WatchResponse]", stream)

    # ---- Lease ----

    async def lease_grant(
        self, ttl: int, lease: int = 0, *, timeout: float | None = None
    ) -> pb.LeaseGrantResponse:
        """Creates a lease of `ttl` seconds. The server chooses its ID if `lease` is 0."""
        request = pb.LeaseGrantRequest(TTL=ttl, ID=lease)
        return await self._do("/etcdserverpb.Lease/LeaseGrant", request, pb.LeaseGrantResponse, timeout)

    async def lease_revoke(self, lease: int, *, timeout: float | None = None) -> pb.LeaseRevokeResponse:
        """Ends a lease and deletes its keys."""
        request = pb.LeaseRevokeRequest(ID=lease)
        return await self._do("/etcdserverpb.Lease/LeaseRevoke", request, pb.LeaseRevokeResponse, timeout)

    async def lease_keep_alive(
        self, *leases: int
    ) -> Stream[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]:
        """Opens a keep-alive stream, and sends a request for each of `leases`. Every request renews one lease
        once, and gets one response.
        """
        requests = [pb.LeaseKeepAliveRequest(ID=lease) for lease in leases]
        stream = await self.stream("/etcdserverpb.Lease/LeaseKeepAlive", *requests)
        return cast("Stream[pb.LeaseKeepAliveRequest, pb.LeaseKeepAliveResponse]", stream)

    async def lease_time_to_live(
        self, lease: int, *, keys: bool = False, timeout: float | None = None
    ) -> pb.LeaseTimeToLiveResponse:
        """The lease's remaining seconds in `TTL` (-1 if it is gone) and, with `keys`, its keys."""
        request = pb.LeaseTimeToLiveRequest(ID=lease, keys=keys)
        return await self._do(
            "/etcdserverpb.Lease/LeaseTimeToLive", request, pb.LeaseTimeToLiveResponse, timeout
        )

    async def leases(self, *, timeout: float | None = None) -> pb.LeaseLeasesResponse:
        """Lists the IDs of all leases."""
        request = pb.LeaseLeasesRequest()
        return await self._do("/etcdserverpb.Lease/LeaseLeases", request, pb.LeaseLeasesResponse, timeout)

    # ---- Cluster ----

    async def member_list(
        self, *, linearizable: bool = True, timeout: float | None = None
    ) -> pb.MemberListResponse:
        """Lists the members. Without `linearizable`, the list may be stale."""
        request = pb.MemberListRequest(linearizable=linearizable)
        return await self._do("/etcdserverpb.Cluster/MemberList", request, pb.MemberListResponse, timeout)

    async def member_add(
        self, peer_urls: Iterable[str], *, learner: bool = False, timeout: float | None = None
    ) -> pb.MemberAddResponse:
        """Adds a member to the configuration, without starting it. A learner does not vote."""
        request = pb.MemberAddRequest(peerURLs=peer_urls, isLearner=learner)
        return await self._do("/etcdserverpb.Cluster/MemberAdd", request, pb.MemberAddResponse, timeout)

    async def member_remove(self, member: int, *, timeout: float | None = None) -> pb.MemberRemoveResponse:
        """Removes the member with this ID from the cluster."""
        request = pb.MemberRemoveRequest(ID=member)
        return await self._do("/etcdserverpb.Cluster/MemberRemove", request, pb.MemberRemoveResponse, timeout)

    async def member_update(
        self, member: int, peer_urls: Iterable[str], *, timeout: float | None = None
    ) -> pb.MemberUpdateResponse:
        """Replaces the peer URLs of the member with this ID."""
        request = pb.MemberUpdateRequest(ID=member, peerURLs=peer_urls)
        return await self._do("/etcdserverpb.Cluster/MemberUpdate", request, pb.MemberUpdateResponse, timeout)

    async def member_promote(self, member: int, *, timeout: float | None = None) -> pb.MemberPromoteResponse:
        """Makes a learner a voting member. RpcError if it has not caught up."""
        request = pb.MemberPromoteRequest(ID=member)
        return await self._do(
            "/etcdserverpb.Cluster/MemberPromote", request, pb.MemberPromoteResponse, timeout
        )

    # ---- Maintenance ----

    async def status(self, *, timeout: float | None = None) -> pb.StatusResponse:
        """This member's version, database size, Raft position and view of who leads."""
        return await self._do(
            "/etcdserverpb.Maintenance/Status", pb.StatusRequest(), pb.StatusResponse, timeout
        )

    async def hash_kv(self, revision: int = 0, *, timeout: float | None = None) -> pb.HashKVResponse:
        """A hash of this member's key history up to `revision`; 0 is the newest."""
        request = pb.HashKVRequest(revision=revision)
        return await self._do("/etcdserverpb.Maintenance/HashKV", request, pb.HashKVResponse, timeout)

    async def alarm(
        self,
        action: int = pb.AlarmRequest.GET,
        alarm: int = pb.NONE,
        member: int = 0,
        *,
        timeout: float | None = None,
    ) -> pb.AlarmResponse:
        """Lists the alarms, or raises or clears one, depending on `action`."""
        request = pb.AlarmRequest(action=action, memberID=member, alarm=alarm)
        return await self._do("/etcdserverpb.Maintenance/Alarm", request, pb.AlarmResponse, timeout)

    async def move_leader(self, member: int, *, timeout: float | None = None) -> pb.MoveLeaderResponse:
        """Transfers the leadership to the member with this ID. This client's member must be the leader."""
        request = pb.MoveLeaderRequest(targetID=member)
        return await self._do("/etcdserverpb.Maintenance/MoveLeader", request, pb.MoveLeaderResponse, timeout)

    async def defragment(self, *, timeout: float | None = None) -> pb.DefragmentResponse:
        """Makes this member release the unused space in its database."""
        request = pb.DefragmentRequest()
        return await self._do("/etcdserverpb.Maintenance/Defragment", request, pb.DefragmentResponse, timeout)

    async def snapshot(self, *, timeout: float | None = None) -> Stream[Message, pb.SnapshotResponse]:
        """Opens a stream of the member's database in chunks, followed by its SHA-256."""
        stream = await self.stream(
            "/etcdserverpb.Maintenance/Snapshot", pb.SnapshotRequest(), timeout=timeout
        )
        return cast("Stream[Message, pb.SnapshotResponse]", stream)

    # ---- Auth ----

    async def authenticate(
        self, name: str, password: str, *, timeout: float | None = None
    ) -> pb.AuthenticateResponse:
        """Log in; later calls of this client carry the token."""
        request = pb.AuthenticateRequest(name=name, password=password)
        response = await self._do(
            "/etcdserverpb.Auth/Authenticate", request, pb.AuthenticateResponse, timeout
        )
        self.token = response.token
        return response

"""gRPC channels from a client to one endpoint, implemented by grpcio or by our own HTTP/2 client.

grpcio is the default, because it is what users' programs use. It has threads and clocks of its own; where
those are in the way (simulated time, a benchmark that must not measure its client), `wire_channel` replaces
it. Both make one attempt per call, dial a lost connection again within `RECONNECT_MS`, so that recovery
measures the cluster and not our back-off, and raise nothing but classified RpcErrors.

Importing this module sets GRPC_VERBOSITY=NONE in the environment unless it is set already: grpcio writes to
stderr about every lost connection, and the harness causes those constantly. To see it, set
GRPC_VERBOSITY=ERROR (or INFO, DEBUG) before starting.
"""

from __future__ import annotations

import asyncio
import ipaddress
import os
from collections.abc import Callable, Sequence
from typing import Protocol, cast
from urllib.parse import urlsplit

os.environ.setdefault("GRPC_VERBOSITY", "NONE")  # grpcio reads it when imported, below

import grpc
import grpc.aio
from gauntlet.api.errors import Code, RpcError, classify
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.api.wire.stamps import STAMPS
from gauntlet.harness.transport.tls import Tls

RECONNECT_MS = 200
CONNECT_MS = 2000  # a dial that has not become a connection by then is given up; room for slow links
PING_MS = 10_000  # etcd closes connections that ping more often than every 5 s
PONG_MS = 5000

Metadata = Sequence[tuple[str, str]]

_OPTIONS: tuple[tuple[str, int | str], ...] = (
    ("grpc.enable_retries", 0),
    ("grpc.service_config_disable_resolution", 1),
    ("grpc.use_local_subchannel_pool", 1),
    ("grpc.enable_http_proxy", 0),  # the environment's proxies are not part of the cluster
    ("grpc.initial_reconnect_backoff_ms", RECONNECT_MS // 2),
    ("grpc.max_reconnect_backoff_ms", RECONNECT_MS),
    ("grpc.dns_min_time_between_resolutions_ms", RECONNECT_MS),
    ("grpc.keepalive_time_ms", PING_MS),
    ("grpc.keepalive_timeout_ms", PONG_MS),
    ("grpc.http2.max_pings_without_data", 0),
    ("grpc.max_receive_message_length", -1),
    ("grpc.max_send_message_length", -1),
    ("grpc.primary_user_agent", "etcd-gauntlet"),
)


class ChannelStream(Protocol):
    """One streaming gRPC call that sends and receives serialized messages. Failures are RpcErrors, classified
    by whether the request may have taken effect.
    """

    async def send(self, message: bytes) -> None:
        """Sends a message, and returns once the transport has it. Raises RpcError if the call has ended."""

    async def half_close(self) -> None:
        """Tells the server that no more messages will be sent. Does nothing if the call has ended."""

    async def receive(self) -> bytes | None:
        """Returns the next message, or None if the server has ended the call with OK. Raises RpcError if it
        failed.
        """

    def cancel(self) -> None:
        """Cancels the call if it is still active. A pending `receive` fails with CANCELLED."""


class Channel(Protocol):
    """Makes gRPC calls to one endpoint, by method path and with serialized messages. Failures are RpcErrors,
    classified by whether the request may have taken effect.
    """

    async def ready(self) -> None:
        """Waits, without a timeout, until a connection is established."""

    async def unary(self, path: str, request: bytes, timeout: float | None, metadata: Metadata) -> bytes: ...

    async def stream(self, path: str, timeout: float | None, metadata: Metadata) -> ChannelStream: ...

    async def close(self) -> None:
        """Closes the channel. Pending calls fail with CANCELLED."""


Dial = Callable[[str, Tls | None], Channel]
"""A function that creates a channel to an endpoint, without sending anything yet."""


def target(endpoint: str) -> tuple[str, bool]:
    """Returns grpcio's target string for the endpoint, and whether the endpoint's scheme requires TLS.

    Accepts `host:port`, `http://host:port`, `https://host:port`, `unix:///path`, `unixs:///path`.
    """
    url = urlsplit(endpoint if "://" in endpoint else f"http://{endpoint}")
    if url.scheme in ("unix", "unixs"):
        if not (url.netloc or url.path):
            raise ValueError(f"not an endpoint: {endpoint!r} names no socket")
        return f"unix:{url.netloc}{url.path}", url.scheme == "unixs"
    if url.scheme not in ("http", "https"):
        raise ValueError(f"not an endpoint: {endpoint!r} (scheme {url.scheme!r} is not http, https or unix)")
    if not url.hostname or url.port is None or url.path not in ("", "/") or url.query or url.username:
        raise ValueError(f"not an endpoint: {endpoint!r} is not host:port")
    try:
        address = ipaddress.ip_address(url.hostname)
    except ValueError:
        return f"dns:///{url.hostname}:{url.port}", url.scheme == "https"
    host = f"[{address}]" if address.version == 6 else str(address)
    return f"ipv{address.version}:{host}:{url.port}", url.scheme == "https"


def wire_channel(endpoint: str, tls: Tls | None = None, dial_seconds: float = CONNECT_MS / 1000) -> Channel:
    """Returns a channel that uses Gauntlet's own HTTP/2 client (gauntlet.api.wire.http2_client), not
    grpcio.
    """
    _, encrypted = target(endpoint)
    url = endpoint if "://" in endpoint else f"http://{endpoint}"
    if tls is None:
        return Http2Channel(url, connect_seconds=dial_seconds)
    if not encrypted:
        scheme, _, rest = url.partition("://")
        url = f"{scheme}s://{rest}"
    return Http2Channel(url, tls=tls.context(), server_name=tls.server_name, connect_seconds=dial_seconds)


def grpc_channel(endpoint: str, tls: Tls | None = None, dial_seconds: float = CONNECT_MS / 1000) -> Channel:
    """Returns a grpcio channel, or one on our own HTTP/2 client if the server's certificate is not to be
    verified, because grpcio always verifies it.
    """
    if tls is not None and not tls.verify:
        return wire_channel(endpoint, tls, dial_seconds)
    return GrpcChannel(endpoint, tls, dial_seconds)


class GrpcChannel:
    """A `Channel` that is implemented with grpcio."""

    def __init__(
        self, endpoint: str, tls: Tls | None = None, dial_seconds: float = CONNECT_MS / 1000
    ) -> None:
        """Creates the channel, which must be done inside a running event loop."""
        name, encrypted = target(endpoint)
        # Despite its name, this option says how long one dial may take.
        options = [*_OPTIONS, ("grpc.min_reconnect_backoff_ms", round(1000 * dial_seconds))]
        if tls is not None or encrypted:
            tls = tls or Tls()
            if tls.server_name:
                options.append(("grpc.ssl_target_name_override", tls.server_name))
            credentials = grpc.ssl_channel_credentials(tls.ca, tls.key, tls.certificate)
            self._channel = grpc.aio.secure_channel(name, credentials, options)
        else:
            self._channel = grpc.aio.insecure_channel(name, options)
        self._unary: dict[str, grpc.aio.UnaryUnaryMultiCallable] = {}
        self._closed = False

    async def ready(self) -> None:
        await self._channel.channel_ready()

    async def unary(self, path: str, request: bytes, timeout: float | None, metadata: Metadata) -> bytes:
        stub = self._unary.get(path)
        if stub is None:
            stub = self._unary[path] = self._channel.unary_unary(path, _stamp_request, _stamp_response)
        try:
            answer = await stub(request, timeout=timeout, metadata=tuple(metadata), wait_for_ready=False)
        except grpc.aio.AioRpcError as error:
            raise _translate(error, path) from error
        except asyncio.CancelledError as error:
            if not self._closed or _being_cancelled():
                raise
            raise RpcError(Code.CANCELLED, "the client was closed during the call") from error
        return cast(bytes, answer)

    async def stream(self, path: str, timeout: float | None, metadata: Metadata) -> ChannelStream:
        call = self._channel.stream_stream(path)(
            timeout=timeout, metadata=tuple(metadata), wait_for_ready=False
        )
        return _GrpcStream(call, path)

    async def close(self) -> None:
        self._closed = True
        await self._channel.close()


def _stamp_request(request: bytes) -> bytes:
    """Records the time at which a request is sent, and returns the request unchanged.

    grpcio calls this as the serializer, in the task in which it then sends the request.
    """
    if stamps := STAMPS.get():
        stamps.note_sending()
    return request


def _stamp_response(response: bytes) -> bytes:
    """Records the time at which a response arrived, and returns the response unchanged.

    grpcio calls this as the deserializer, one event loop iteration before the caller resumes.
    """
    if stamps := STAMPS.get():
        stamps.note_response()
    return response


class _GrpcStream:
    def __init__(self, call: grpc.aio.StreamStreamCall, path: str) -> None:
        self._call = call
        self._path = path

    async def send(self, message: bytes) -> None:
        try:
            await self._call.write(message)
        except grpc.aio.AioRpcError as error:
            raise _translate(error, self._path) from error
        except asyncio.InvalidStateError as error:
            raise await self._ending() from error
        except asyncio.CancelledError as error:
            if _being_cancelled():
                raise
            raise RpcError(Code.CANCELLED, "the stream is closed") from error

    async def half_close(self) -> None:
        try:
            await self._call.done_writing()
        except asyncio.InvalidStateError, grpc.aio.InternalError:  # the second where it ends just now
            return  # receive tells how

    async def receive(self) -> bytes | None:
        try:
            data = await self._call.read()
        except grpc.aio.AioRpcError as error:
            raise _translate(error, self._path) from error
        except asyncio.CancelledError as error:
            if _being_cancelled():
                raise
            raise RpcError(Code.CANCELLED, "the stream is closed") from error
        return None if data is grpc.aio.EOF else cast(bytes, data)

    def cancel(self) -> None:
        self._call.cancel()

    async def _ending(self) -> RpcError:
        code = (await self._call.code()).value[0]
        if code == Code.OK:
            return RpcError(Code.CANCELLED, "the server has ended the stream")
        return classify(code, await self._call.details() or "", self._path)


def _translate(error: grpc.aio.AioRpcError, path: str) -> RpcError:
    return classify(error.code().value[0], error.details() or "", path)


def _being_cancelled() -> bool:
    """Returns whether the current task itself is being cancelled, rather than only the gRPC call it
    awaits.
    """
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0

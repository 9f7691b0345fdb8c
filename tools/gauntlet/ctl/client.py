"""The gRPC client of `gauntlet ctl`, which calls a cluster through any of several endpoints.

Rules:
1. One endpoint is used until it fails. Then all are dialed, the next one first and each other one
   STAGGER_SECONDS later, and the first connection wins.
2. A request is sent again only if it is a read or certainly had no effect.
3. A user logs in before the first call, when the token is rejected, and before each stream, where a rejection
   would come too late.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any, NamedTuple

from gauntlet.api import errors
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import MethodInfo, services
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.client_connection import ClientStream, Metadata
from gauntlet.ctl.failure import TIMED_OUT, Exit, describe, failing
from gauntlet.ctl.runtime import Channel, Dialing, Runtime
from google.protobuf.message import Message

if TYPE_CHECKING:
    import ssl

RETRY_SECONDS = 0.05

_METHODS = {method.name: method for method in services.values() if not method.service.startswith("grpc.")}
_READS = {
    *("Range", "LeaseTimeToLive", "LeaseLeases", "MemberList", "Status", "HashKV"),
    *("Authenticate", "AuthStatus", "UserGet", "UserList", "RoleGet", "RoleList"),
}
_STALE_TOKEN = {e.message for e in (errors.INVALID_AUTH_TOKEN, errors.AUTH_OLD_REVISION, errors.USER_EMPTY)}


class Access(NamedTuple):
    """A client's credentials and TLS settings, with which it authenticates itself and verifies the server."""

    tls: ssl.SSLContext | None
    user: str
    password: str
    token: str = ""
    server_name: str | None = None

    def url(self, endpoint: str) -> str:
        """Returns the URL to dial for `endpoint`.

        An endpoint without a scheme, or a Unix socket, gets TLS if that is configured.
        """
        if endpoint.startswith("unix:") and self.tls:
            return endpoint.replace("unix", "unixs", 1)
        if "://" in endpoint or endpoint.startswith(("unix:", "unixs:")):
            return endpoint
        host = "localhost" if endpoint.startswith(":") else ""
        return f"{'https' if self.tls else 'http'}://{host}{endpoint}"


class Limits(NamedTuple):
    dial_seconds: float
    call_seconds: float
    keepalive_seconds: tuple[float, float]  # until a ping, and for its answer
    request_bytes: int
    response_bytes: int


def _within(message: bytes, limit: int, verb: str) -> bytes:
    if len(message) > limit:
        raise RpcError(
            Code.RESOURCE_EXHAUSTED, f"{verb} message larger than max ({len(message)} vs. {limit})"
        )
    return message


class Stream:
    """An open streaming call. Iterate over it for the responses, and use `send` for further requests."""

    def __init__(self, wire: ClientStream, method: MethodInfo, limits: Limits) -> None:
        self._wire = wire
        self._method = method
        self._limits = limits

    def send(self, request: Message) -> None:
        self._wire.post(_within(request.SerializeToString(), self._limits.request_bytes, "trying to send"))

    def __aiter__(self) -> Stream:
        return self

    async def __anext__(self) -> Any:
        message = await self._wire.receive()
        if message is None:
            raise StopAsyncIteration
        return self._method.response.FromString(
            _within(message, self._limits.response_bytes, "grpc: received")
        )


class Client:
    """An etcd client that fails over between endpoints, retries where that is safe, and logs in as needed.

    RPC methods are named without their service, such as "Put". A failed call raises RpcError, and a failed
    login raises Failure.
    """

    def __init__(
        self,
        runtime: Runtime[Any],
        endpoints: Sequence[str],
        access: Access,
        limits: Limits,
        log: Callable[[str], None],
        debug: bool,
    ) -> None:
        """Creates the client without connecting. Raises ValueError if an endpoint is not a valid address."""
        self.endpoints = endpoints
        self._access = access
        self._limits = limits
        self._log = log
        self._debug = debug
        self._runtime = runtime
        dialing = Dialing(access.tls, access.server_name, limits.dial_seconds, limits.keepalive_seconds)
        self._channels: list[Channel] = [runtime.channel(access.url(each), dialing) for each in endpoints]
        self._current: Channel | None = None
        self._logs_in = bool(access.user and access.password)
        self._token = None if self._logs_in else access.token
        self._warned: set[str] = set()

    async def close(self) -> None:
        for channel in self._channels:
            await channel.close()

    async def call(self, name: str, request: Message, seconds: float | None = None) -> Any:
        """Calls the unary RPC `name` and returns its response. `seconds` overrides the default timeout."""
        if self._token is None:
            with failing(Exit.BAD_CONNECTION):
                async with self._runtime.timeout(self._limits.dial_seconds):
                    await self._log_in()
        try:
            async with self._runtime.timeout(seconds or self._limits.call_seconds):
                while True:
                    try:
                        return await self._ask(name, request, self._credentials())
                    except RpcError as error:
                        if not (self._logs_in and error.message in _STALE_TOKEN):
                            raise
                        # An empty name in the request itself is refused in the same words.
                        if error.message == errors.USER_EMPTY.message and (self._token or "User" in name):
                            raise
                    await self._log_in()
        except TimeoutError:
            raise TIMED_OUT.fresh() from None

    @asynccontextmanager
    async def stream(self, name: str, request: Message, metadata: Metadata = ()) -> AsyncIterator[Stream]:
        """Opens the streaming RPC `name`, sends `request`, and yields the stream.

        It waits for a connection without a time limit.
        """
        if self._logs_in:
            with failing(Exit.BAD_CONNECTION):
                await self._log_in()
        method, channel = _METHODS[name], await self._connected()
        self._trace(method.path)
        try:
            wire = await channel.stream(method.path, metadata=(*metadata, *self._credentials()))
            try:
                stream = Stream(wire, method, self._limits)
                stream.send(request)
                if not method.client_streaming:
                    await wire.half_close()
                yield stream
            finally:
                wire.cancel()
        except RpcError as error:
            await self._failed(channel, error)
            raise

    def is_transient(self, error: RpcError) -> bool:
        """Returns whether a retry, later or at another endpoint, might succeed after `error`.

        CANCELLED counts as transient, because a member that shuts down cancels its calls.
        """
        if error.message == errors.NOT_SUPPORTED_FOR_LEARNER.message:
            return len(self._channels) > 1
        return error.code in (Code.UNAVAILABLE, Code.CANCELLED)

    async def _log_in(self) -> None:
        request = pb.AuthenticateRequest(name=self._access.user, password=self._access.password)
        try:
            self._token = (await self._ask("Authenticate", request, ())).token
        except RpcError as error:
            if error.message != errors.AUTH_NOT_ENABLED.message:
                raise
            self._token = ""

    def _credentials(self) -> Metadata:
        return (("token", self._token),) if self._token else ()

    async def _ask(self, name: str, request: Message, metadata: Metadata) -> Any:
        method = _METHODS[name]
        sent = _within(request.SerializeToString(), self._limits.request_bytes, "trying to send")
        while True:
            channel = await self._connected()
            self._trace(method.path)
            try:
                answer = await channel.unary(method.path, sent, metadata=metadata)
                return method.response.FromString(
                    _within(answer, self._limits.response_bytes, "grpc: received")
                )
            except RpcError as error:
                await self._failed(channel, error)
                repeatable = name in _READS or (error.definite and error.message != errors.UNHEALTHY.message)
                if not (repeatable and self.is_transient(error)):
                    raise

    async def _failed(self, channel: Channel, error: RpcError) -> None:
        self._trace(describe(error))
        if self.is_transient(error):
            if channel is self._current:
                self._current = None
                self._channels.remove(channel)
                self._channels.append(channel)
            await self._runtime.sleep(RETRY_SECONDS)

    async def _connected(self) -> Channel:
        if self._current is None:
            self._current = await self._runtime.first_ready(
                self._channels, self._limits.dial_seconds, self._say_why_unconnected
            )
        return self._current

    def _say_why_unconnected(self) -> None:
        reasons = {channel.refusal.message for channel in self._channels if channel.refusal}
        for reason in sorted(reasons - self._warned):
            self._log(f"warning: {reason}")
        self._warned |= reasons

    def _trace(self, event: str) -> None:
        if self._debug:
            self._log(f"debug: {event}")

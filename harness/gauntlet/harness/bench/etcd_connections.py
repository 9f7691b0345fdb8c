"""The benchmark's connections, built on Gauntlet's own HTTP/2 client. They log in where necessary, and on an
external cluster their requests pass through the guard that limits them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from gauntlet.api.errors import AUTH_NOT_ENABLED, PERMISSION_DENIED, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.client_connection import ClientStream, Metadata
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.harness.bench.loads import RANGE, SETUP_SECONDS
from gauntlet.harness.bench.request_loops import Answer
from gauntlet.harness.confinement.request_allow_list import Guard
from gauntlet.harness.settings.external_limits import PREFIX, probe_key
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.harness.transport.tls import Tls
from gauntlet.workloads.client import OLD_TOKEN

AUTHENTICATE: Final = "/etcdserverpb.Auth/Authenticate"


@dataclass(frozen=True, slots=True)
class User:
    name: str
    password: str = field(repr=False)


@dataclass
class Dialer:
    """Opens connections to one cluster. They share an auth token, because etcd makes logins slow on
    purpose.
    """

    guard: Guard | None = None
    user: User | None = None
    token: str = field(default="", repr=False)
    logging_in: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def connect(self, stack: AsyncExitStack, endpoint: str, tls: Tls | None) -> Http2Channel:
        """Returns a connection that is ready for calls, and that `stack` will close.

        Raises TimeoutError if it cannot connect in time, and RpcError if the user cannot log in.
        """
        channel = _Channel(endpoint, tls, self)
        stack.push_async_callback(channel.close)
        async with asyncio.timeout(SETUP_SECONDS):
            await channel.ready()
        if self.user is not None:  # A read shows whether the cluster wants a token.
            key = probe_key(self.guard.prefix if self.guard else PREFIX)
            await channel.unary(RANGE, pb.RangeRequest(key=key).SerializeToString(), SETUP_SECONDS)
        return channel


class _Channel(Http2Channel):
    """A benchmark's gRPC channel. If its connection or auth token is lost, the load's current call fails, and
    the channel then reconnects or logs in again.
    """

    def __init__(self, endpoint: str, tls: Tls | None, dialer: Dialer) -> None:
        if tls is None:
            super().__init__(f"http://{endpoint}")
        else:
            super().__init__(f"https://{endpoint}", tls=tls.context(), server_name=tls.server_name)
        self._dialer = dialer
        self._guard = dialer.guard
        self._repair: asyncio.Task[None] | None = None

    async def unary(
        self, path: str, request: bytes, timeout: float | None = None, metadata: Metadata = ()
    ) -> bytes:
        admitted = request if self._guard is None else self._guard.admit(path, request)
        token = self.token
        try:
            response = await super().unary(path, admitted, timeout, metadata)
        except RpcError as error:
            if not self._needs_login(error, token):
                raise
            await self._log_in(token)
            response = await super().unary(path, admitted, timeout, metadata)
        if self._guard is not None:
            self._guard.answered(path, request, response)
        return response

    def call(self, path: str, request: bytes, done: Callable[[Answer], None]) -> None:
        if self._guard is not None:
            request = self._guard.admit(path, request)
        if self._dialer.user is not None:
            done = partial(self._check_token, self.token, done)
        try:
            super().call(path, request, done)
        except RpcError:
            self._start_repair(self.ready)
            raise

    async def stream(self, path: str, timeout: float | None = None, metadata: Metadata = ()) -> ClientStream:
        if self._guard is None:
            return await super().stream(path, timeout, metadata)
        self._guard.admit_stream(path)
        connection, timeout = await self._room(timeout)
        stream = _GuardedStream(connection, path, timeout)
        stream.guard = self._guard
        connection.begin(stream, self._head(path, timeout, metadata))
        return stream

    async def close(self, failure: RpcError | None = None) -> None:
        await super().close(failure)
        if self._repair is not None:
            await ended(self._repair)

    def _check_token(self, token: str, done: Callable[[Answer], None], response: Answer) -> None:
        if isinstance(response, RpcError) and self._needs_login(response, token):
            self._start_repair(partial(self._log_in, token))
        done(response)

    def _needs_login(self, error: RpcError, token: str) -> bool:
        """Returns whether the error calls for a login: the token is stale, or permission was denied without a
        token.

        Without a token, a client acts as the user named in its certificate, who may have no permissions.
        """
        if self._dialer.user is None:
            return False
        return error.message in OLD_TOKEN or (error == PERMISSION_DENIED and not token)

    async def _log_in(self, refused_token: str) -> None:
        dialer = self._dialer
        assert dialer.user is not None
        request = pb.AuthenticateRequest(name=dialer.user.name, password=dialer.user.password)
        async with dialer.logging_in:
            if dialer.token == refused_token:
                self.token = dialer.token = ""  # Some releases refuse a login that shows an old token.
                try:
                    response = await super().unary(AUTHENTICATE, request.SerializeToString(), SETUP_SECONDS)
                    dialer.token = pb.AuthenticateResponse.FromString(response).token
                except RpcError as error:
                    if error != AUTH_NOT_ENABLED:
                        raise
            self.token = dialer.token

    def _start_repair(self, repair: Callable[[], Awaitable[None]]) -> None:
        async def attempt() -> None:
            with suppress(RpcError):  # The next call that fails starts another attempt.
                await repair()

        if self._repair is None or self._repair.done():
            self._repair = asyncio.create_task(attempt())


class _GuardedStream(ClientStream):
    guard: Guard

    def post(self, message: bytes) -> None:
        super().post(self.guard.admit(self._path, message))

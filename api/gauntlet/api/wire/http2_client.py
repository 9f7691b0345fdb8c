"""gRPC calls over HTTP/2, the client's half, on asyncio transports (RFC 9113; "gRPC over HTTP2").

Rules:

1. A channel has one connection at a time and sends each call once. What fails is not repeated.
2. A call leaves only on a connection whose server has sent its SETTINGS. A call that finds none is refused as
   never sent, which is a definite error (see errors.py). After a failed dial the next one waits
   RECONNECT_SECONDS; calls made meanwhile fail at once.

What happens on a connection is in client_connection.py.
"""

from __future__ import annotations

import asyncio
import ssl

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.wire.client_connection import (
    CACHED_BLOCKS,
    NO_CONNECTION,
    RECONNECT_SECONDS,
    Answered,
    ClientConnection,
    ClientStream,
    Metadata,
    UnaryCall,
    dial_failure,
    request_fields,
    request_head,
)
from gauntlet.api.wire.origin import Origin

CONNECT_SECONDS = 2.0
READ_BYTES = 64 << 10
PING_SECONDS, PONG_SECONDS = 10.0, 5.0

CLOSED = RpcError(Code.CANCELLED, "the client is closed", definite=True)


class Http2Channel:
    """A gRPC client channel to one endpoint.

    The endpoint is `http://host:port`, `https://host:port`, `unix://path` or `unixs://path`.
    """

    def __init__(
        self,
        endpoint: str,
        *,
        tls: ssl.SSLContext | None = None,
        server_name: str | None = None,
        connect_seconds: float = CONNECT_SECONDS,
        keepalive_seconds: tuple[float, float] = (PING_SECONDS, PONG_SECONDS),
        ping_idle: bool = False,
    ) -> None:
        """Creates the channel without connecting.

        `tls` is used for https and unixs; `server_name` is expected in the certificate instead of the
        endpoint's host. `keepalive_seconds` are the silence before a ping, and the wait for its
        acknowledgement. `ping_idle` says whether to ping between calls too.
        """
        self._connect_seconds = connect_seconds
        self._keepalive_seconds = keepalive_seconds
        self._ping_idle = ping_idle
        self._origin = Origin.parse(endpoint)
        self._tls = (tls or ssl.create_default_context()) if self._origin.scheme.endswith("s") else None
        if self._tls is not None:
            self._tls.set_alpn_protocols(["h2"])
        self._server_name = server_name
        self._connection: _Connection | None = None
        self._dialing: asyncio.Task[None] | None = None
        self._dialed: asyncio.Future[_Connection | RpcError] | None = None
        self.refusal: RpcError | None = None  # of the last dial that failed
        self._next_dial = 0.0
        self._heads: dict[tuple[str, float | None, Metadata], bytes] = {}
        self._closed = False
        self.token = ""  # If it is set, every call shows it.

    async def ready(self) -> None:
        """Waits until the channel is connected, retrying failed connection attempts."""
        while True:
            try:
                await self._connected()
                return
            except RpcError:
                if self._closed:
                    raise
                await asyncio.sleep(RECONNECT_SECONDS)

    async def unary(
        self, path: str, request: bytes, timeout: float | None = None, metadata: Metadata = ()
    ) -> bytes:
        """Makes a unary call without retries, and returns the serialized response or raises RpcError.

        `timeout` is in seconds.
        """
        connection, timeout = await self._room(timeout)
        return await connection.unary(path, self._head(path, timeout, metadata), request, timeout)

    def call(self, path: str, request: bytes, done: Answered) -> None:
        """Starts a unary call on the existing connection, and later passes the response or error to `done`.

        This is meant for high request rates: there is no task and no timeout. Raises RpcError if the request
        cannot be sent.
        """
        connection = self._connection
        if connection is None or not connection.takes_calls:
            raise NO_CONNECTION.fresh()
        if connection.full:
            raise RpcError(Code.RESOURCE_EXHAUSTED, "too many calls for one connection", definite=True)
        table = connection.table
        head = table.blocks.get(path + self.token)
        if head is None:
            fields = request_fields(self._origin, path)
            if self.token:
                fields.append((b"token", self.token.encode()))
            head = table.encode(path + self.token, fields)
        connection.begin(UnaryCall(connection, path, None, done), head, request)

    async def stream(self, path: str, timeout: float | None = None, metadata: Metadata = ()) -> ClientStream:
        """Opens a streaming call and returns its stream. `timeout` is for the whole call, in seconds."""
        connection, timeout = await self._room(timeout)
        stream = ClientStream(connection, path, timeout)
        connection.begin(stream, self._head(path, timeout, metadata))
        return stream

    async def _room(self, timeout: float | None) -> tuple[_Connection, float | None]:
        """Waits for a connection that can take another call, and returns it with the rest of `timeout`."""
        connection = self._connection
        if connection is None or not connection.takes_calls or connection.full:
            begin = asyncio.get_running_loop().time()
            try:
                async with asyncio.timeout(timeout):
                    connection = await self._connected()
                    while connection.full:
                        await connection.wait_for_end()
                        connection = await self._connected()
            except TimeoutError:
                raise RpcError(Code.DEADLINE_EXCEEDED, "Deadline Exceeded") from None
            if timeout is not None:
                timeout -= asyncio.get_running_loop().time() - begin
        return connection, timeout

    async def close(self, failure: RpcError | None = None) -> None:
        """Closes the channel and ends its open calls with `failure`, or CANCELLED. Safe to call twice."""
        self._closed = True
        if self._dialing is not None:
            self._dialing.cancel()
        if self._dialed is not None and not self._dialed.done():
            self._dialed.set_result(CLOSED)
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close(failure or RpcError(Code.CANCELLED, "the client was closed during the call"))

    def _head(self, path: str, timeout: float | None, metadata: Metadata) -> bytes:
        if self.token:
            metadata = (*metadata, ("token", self.token))
        key = (path, timeout, tuple(metadata))
        head = self._heads.get(key)
        if head is None:
            if len(self._heads) >= CACHED_BLOCKS:
                self._heads.clear()
            head = self._heads[key] = request_head(self._origin, path, timeout, metadata)
        return head

    # Dialing.

    async def _connected(self) -> _Connection:
        """Returns a connection that accepts calls, connecting first if needed. Raises RpcError on failure."""
        if self._closed:
            raise CLOSED.fresh()
        if self._connection is not None and self._connection.takes_calls:
            return self._connection
        if self._dialed is None or self._dialed.done():
            loop = asyncio.get_running_loop()
            if self.refusal is not None and loop.time() < self._next_dial:
                raise self.refusal.fresh()
            self._dialed = loop.create_future()
            self._dialing = loop.create_task(self._dial(self._dialed), name=f"dial {self._origin.authority}")
        dialed = await asyncio.shield(self._dialed)
        if isinstance(dialed, RpcError):
            raise dialed.fresh()
        return dialed

    async def _dial(self, dialed: asyncio.Future[_Connection | RpcError]) -> None:
        """Makes one connection attempt, and sets the connection or the RpcError as the result of `dialed`.

        An error is a result and not an exception, because the future may have no waiter left.
        """
        connection = _Connection(*self._keepalive_seconds, self._ping_idle)
        try:
            async with asyncio.timeout(self._connect_seconds):
                await self._open(connection)
                await connection.settled
        except (OSError, UnicodeError, RpcError) as error:
            connection.close()
            self.refusal = dial_failure(self._origin, error, self._connect_seconds)
            self._next_dial = asyncio.get_running_loop().time() + RECONNECT_SECONDS
            dialed.set_result(self.refusal)
        except BaseException:
            connection.close()
            raise
        else:
            self._connection = connection
            dialed.set_result(connection)

    async def _open(self, connection: _Connection) -> None:
        loop, origin = asyncio.get_running_loop(), self._origin
        name = self._server_name
        if origin.scheme.startswith("unix"):
            if self._tls is not None and name is None:
                name = origin.authority.partition(":")[0]
            await loop.create_unix_connection(
                lambda: connection, origin.host, ssl=self._tls, server_hostname=name
            )
        else:
            await loop.create_connection(
                lambda: connection, origin.host, origin.port, ssl=self._tls, server_hostname=name
            )


class _Connection(ClientConnection, asyncio.BufferedProtocol):
    """A gRPC client connection as an asyncio protocol, on which several tasks may wait for a free stream."""

    def __init__(self, ping_seconds: float, pong_seconds: float, ping_idle: bool) -> None:
        super().__init__(asyncio.get_running_loop(), ping_seconds, pong_seconds, ping_idle)
        # Without one asyncio takes 256 KiB for each read, which may cost three more system calls.
        self._received = memoryview(bytearray(READ_BYTES))

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._received

    def buffer_updated(self, nbytes: int) -> None:
        self.data_received(self._received[:nbytes].tobytes())

    async def wait_for_end(self) -> None:
        """Waits until any call on this connection ends, or the connection is lost."""
        if self._ended is None or self._ended.done():
            self._ended = self.loop.create_future()
        await asyncio.shield(self._ended)

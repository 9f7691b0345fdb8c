"""The harness's HTTP client: one request per connection, on api.wire. Every network failure is an OSError."""

from __future__ import annotations

import asyncio
import contextlib
import functools
import json
import ssl
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Self

from gauntlet.api.wire.http1_client import HttpClientConnection, HttpClientError
from gauntlet.api.wire.origin import Origin
from gauntlet.harness.transport.tls import Tls, accept_any_server


@dataclass(frozen=True, slots=True)
class HttpAnswer:
    status: int
    headers: Mapping[str, str]  # names in lower case; repeated values are joined by ", "
    body: bytes = b""

    def json(self) -> Any:
        """Returns the body parsed as JSON. Raises ValueError if it is not JSON."""
        return json.loads(self.body)

    @property
    def text(self) -> str:
        return self.body.decode("utf-8", "replace")


class _VerbatimHost(Origin):
    @property
    def authority(self) -> str:
        return self.host


@functools.cache
def _context(tls: Tls, verify: bool) -> ssl.SSLContext:
    context = tls.context()
    if not verify:
        accept_any_server(context)
    return context


class HttpCall:
    """A request in flight, closed by `async with`. The on_* methods make it a ResponseSink."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, origin: Origin) -> None:
        self._reader, self._writer = reader, writer
        # Fed by `_more`, so that it reads and closes only when the caller asks for something.
        self._connection = HttpClientConnection(origin)
        self._connection.connection_made(writer.transport)
        self._head: HttpAnswer | None = None
        self._body = bytearray()
        self._ended = False
        self._error: HttpClientError | None = None

    @classmethod
    async def send(
        cls,
        address: str,
        method: str,
        path: str,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        tls: Tls | None = None,
        close: bool = True,
        *,
        verify: bool = False,
    ) -> Self:
        """Connects to `address` (HOST:PORT), sends a request, and returns the call to read the response from.

        close: ask the server to close the connection after its response.
        verify: under TLS, send nothing unless the server's certificate is trusted, and is for
        `tls.server_name` or else the host. Set it for every request that carries a secret. Without it any
        certificate is accepted, because a proxy changes the host name.
        """
        host, _, port = address.rpartition(":")
        fields = ({"Connection": "close"} if close else {}) | dict(headers or {})
        origin = _VerbatimHost("https" if tls else "http", fields.pop("Host", address), int(port))
        reader, writer = await asyncio.open_connection(
            host.strip("[]"),
            int(port),
            ssl=tls and _context(tls, verify),
            server_hostname=tls.server_name if tls and verify else None,
        )
        call = cls(reader, writer, origin)
        call._connection.begin(method, path, fields, body, call)
        return call

    async def head(self) -> HttpAnswer:
        while self._head is None:
            await self._more()
        return self._head

    async def line(self) -> bytes:
        """Returns the next line of the response body without its newline, or b"" at the end of the body."""
        while b"\n" not in self._body and not self._ended:
            await self._more()
        line, _, self._body = self._body.partition(b"\n")
        return bytes(line)

    async def whole(self) -> HttpAnswer:
        head = await self.head()
        while not self._ended:
            await self._more()
        return HttpAnswer(head.status, head.headers, bytes(self._body))

    async def _more(self) -> None:
        if self._error is not None:
            raise ConnectionError(f"no complete response: {self._error}") from self._error
        if data := await self._reader.read(1 << 20):
            self._connection.data_received(data)
        else:
            self._connection.eof_received()
            self._connection.connection_lost(None)

    def on_head(self, status: int, headers: dict[str, str]) -> None:
        self._head = HttpAnswer(status, headers)

    def on_data(self, data: bytes) -> None:
        self._body += data

    def on_end(self) -> None:
        self._ended = True

    def on_error(self, error: HttpClientError) -> None:
        self._error = error

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._connection.origin.scheme == "https":
            self._writer.transport.abort()  # a TLS shutdown would wait for a stalled peer
        else:
            self._writer.close()
        with contextlib.suppress(OSError):
            await self._writer.wait_closed()


async def request(
    address: str,
    method: str,
    path: str,
    body: bytes | None = None,
    headers: Mapping[str, str] | None = None,
    timeout: float | None = 10.0,
    *,
    tls: Tls | None = None,
    close: bool = True,
    verify: bool = False,
) -> HttpAnswer:
    """Sends one HTTP request and returns the whole response.

    Raises TimeoutError after `timeout` seconds, and ConnectionRefusedError only if nothing was sent.
    """
    async with asyncio.timeout(timeout):
        call = await HttpCall.send(address, method, path, body, headers, tls, close, verify=verify)
        async with call:
            return await call.whole()

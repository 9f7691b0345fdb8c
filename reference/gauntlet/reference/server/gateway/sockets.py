"""The gateway over WebSockets: what browsers use for streams.

Rules (grpc-websocket-proxy, as etcd 3.7 sets it up): a request below /v3/ that asks for a WebSocket gets one,
whatever it calls. Each message is a piece of a POST's body, with a line break behind it; each line of the
answer is a text message. When the answer ends the connection closes. Of the headers only Origin and Referer
are passed on; a token comes as the subprotocol `Bearer, TOKEN`, or in the cookie `token`.
"""

from __future__ import annotations

import asyncio
import base64
import binascii
import hashlib
from collections.abc import Callable, Mapping
from http.cookies import CookieError, SimpleCookie
from typing import TYPE_CHECKING, Any, Protocol, runtime_checkable

from gauntlet.api.wire.http_types import (
    TEXT_PLAIN,
    HeaderItems,
    HttpHandler,
    HttpRequest,
    HttpResponder,
    Successor,
)
from gauntlet.api.wire.json_values import JsonValues
from gauntlet.api.wire.turns import Turns

if TYPE_CHECKING:
    from gauntlet.api.wire.websocket import WebSocket

_GUID = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11"
SUBPROTOCOL = "sec-websocket-protocol"
VERSION = [("Sec-Websocket-Version", "13"), ("X-Content-Type-Options", "nosniff")]


@runtime_checkable
class Upgradable(Protocol):
    """An HTTP/1.1 responder, whose connection can be handed over to another protocol such as WebSocket."""

    def take_over(self, head: bytes, begin: Callable[[asyncio.Transport], Successor]) -> None: ...


def accept(key: str) -> str | None:
    """Returns the Sec-WebSocket-Accept value for a client's key, or None if that is not 16 bytes in
    base64.
    """
    try:
        if len(base64.b64decode(key, validate=True)) != 16:
            return None
    except binascii.Error, ValueError:
        return None
    return base64.b64encode(hashlib.sha1(key.encode() + _GUID, usedforsecurity=False).digest()).decode()


def wants_websocket(headers: Mapping[str, str]) -> bool:
    """Whether a request asks for its connection to become a WebSocket."""
    return _has(headers.get("connection", ""), "upgrade") and _has(headers.get("upgrade", ""), "websocket")


def _has(header: str, token: str) -> bool:
    return token in (part.strip().lower() for part in header.split(","))


def upgrade(
    request: HttpRequest, responder: HttpResponder, handler: HttpHandler, max_message: int, turns: Turns
) -> None:
    """Makes a WebSocket of the request's connection and gives its messages to `handler` as a request."""
    headers = request.headers
    answer = accept(headers.get("sec-websocket-key", ""))
    status, words = 0, b""
    if request.method != "GET":
        status, words = 405, b"Method Not Allowed\n"
    elif headers.get("sec-websocket-version") != "13" or answer is None:
        status, words = 400, b"Bad Request\n"
    elif not isinstance(responder, Upgradable):
        status, words = 500, b"Internal Server Error\n"
    if status or not isinstance(responder, Upgradable):
        responder.send(status, words, TEXT_PLAIN, VERSION)
        return
    lines = [
        "HTTP/1.1 101 Switching Protocols",
        "Upgrade: websocket",
        "Connection: Upgrade",
        f"Sec-WebSocket-Accept: {answer}",
    ]
    if headers.get(SUBPROTOCOL, "").startswith("Bearer"):
        lines.append("Sec-WebSocket-Protocol: Bearer")
    call = SocketCall(request)
    from gauntlet.api.wire.websocket import WebSocket

    def begin(transport: asyncio.Transport) -> WebSocket:
        call.socket = WebSocket(transport, _Owner(call), max_message, turns)
        return call.socket

    responder.take_over("".join(f"{line}\r\n" for line in [*lines, ""]).encode(), begin)
    handler(call, call)


class SocketCall:
    """Adapts a WebSocket to the HTTP request and responder interfaces that the gateway uses."""

    socket: WebSocket

    def __init__(self, request: HttpRequest) -> None:
        self._request = request
        self.method = "POST"
        self.target = request.target
        self.path = request.path
        self.query = request.query
        self.peer = request.peer
        self.headers = _passed_on(request.headers)
        self.started = False
        self.closed = False
        self._line = bytearray()
        self._on_data: Callable[[bytes], None] | None = None
        self._first: Callable[[bytes], None] | None = None
        self._limit = 0
        self._too_large: Callable[[], None] | None = None
        self._values = JsonValues()
        self._on_end: Callable[[], None] | None = None
        self._on_close: list[Callable[[], None]] = []
        self._on_drain: list[Callable[[], None]] = []

    # The request.

    def transport_info(self, name: str) -> Any:
        return self._request.transport_info(name)

    def read_body(
        self, callback: Callable[[bytes], None], limit: int, too_large: Callable[[], None] | None = None
    ) -> None:
        """Arranges for `callback` to get the first complete JSON value as the whole request body.

        The body must end there, because clients do not half-close a WebSocket.
        """
        self._first, self._limit, self._too_large = callback, limit, too_large

    def on_data(self, callback: Callable[[bytes], None]) -> None:
        self._on_data = callback

    def on_end(self, callback: Callable[[], None]) -> None:
        self._on_end = callback

    def pause(self) -> None:
        self.socket.pause()

    def resume(self) -> None:
        self.socket.resume()

    def in_line(self, work: Callable[[], None]) -> None:
        work()

    # The responder.

    @property
    def backlog(self) -> int:
        return 0 if self.closed else self.socket.backlog

    def start(self, status: int, headers: HeaderItems = (), content_length: int | None = None) -> None:
        """Marks the response as started.

        A WebSocket carries no HTTP status; the messages convey any error.
        """
        self.started = True

    def write(self, data: bytes) -> None:
        if self.closed:
            return
        self._line += data
        *lines, rest = self._line.split(b"\n")
        self._line = bytearray(rest)
        for line in lines:
            self._send(bytes(line))

    def end(self) -> None:
        if not self.closed:
            self._send(bytes(self._line))
            self.abort()

    def send(
        self, status: int, body: bytes = b"", content_type: str = TEXT_PLAIN, headers: HeaderItems = ()
    ) -> None:
        self.start(status)
        self.write(body)
        self.end()

    def on_close(self, callback: Callable[[], None]) -> None:
        self._on_close.append(callback)

    def abort(self) -> None:
        self.closed = True
        self._on_close.clear()
        self.socket.close()

    def on_drain(self, callback: Callable[[], None]) -> None:
        self._on_drain.append(callback)

    # What the socket tells.

    def message(self, payload: bytes) -> None:
        if self._on_data is not None:
            self._on_data(payload + b"\n")
        elif self._first is not None:
            self._values.feed(payload + b"\n")
            if not self._values.busy:
                self._look()

    def _look(self) -> None:
        """Passes the first JSON value to the `read_body` callback once it is complete, or reports it too
        large.
        """
        if self._first is None or self.closed:
            return
        value = self._values.take()
        if value is not None:
            callback, self._first = self._first, None
            callback(value)
        elif self._values.size > self._limit and self._too_large is not None:
            self._first = None
            self._too_large()
        elif self._values.busy:
            asyncio.get_running_loop().call_soon(self._look)

    def drained(self) -> None:
        for waiting in list(self._on_drain):
            waiting()

    def _send(self, line: bytes) -> None:
        line = line.removesuffix(b"\r")
        if line:
            self.socket.send(line)

    def lost(self) -> None:
        self.closed = True
        callbacks, self._on_close = self._on_close, []
        for callback in callbacks:
            callback()


class _Owner:
    """Forwards a WebSocket's events to a SocketCall.

    It is a separate object because the events' names clash with the call's responder methods.
    """

    def __init__(self, call: SocketCall) -> None:
        self.on_message = call.message
        self.on_drain = call.drained
        self.on_close = call.lost


def _passed_on(headers: Mapping[str, str]) -> dict[str, str]:
    passed = {name: headers[name] for name in ("origin", "referer") if name in headers}
    protocol = headers.get(SUBPROTOCOL)
    if protocol:
        _, bearer, token = protocol.partition("Bearer,")
        passed["authorization"] = f"Bearer {token.strip(' ')}" if bearer else ""
    try:
        cookie = SimpleCookie(headers.get("cookie", "")).get("token")
    except CookieError:
        cookie = None
    if cookie is not None:
        passed["authorization"] = f"Bearer {cookie.value}"
    return passed

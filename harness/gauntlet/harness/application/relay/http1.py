"""Parses both directions of a relayed HTTP/1 connection, including an upgrade to a WebSocket.

httptools is not suitable: it drops the body of a request that offers an upgrade, as `curl --http2` and Java's
client do, and cannot be told that a response is to HEAD.
"""

from __future__ import annotations

import re
import sys
from collections import deque
from typing import Final

from gauntlet.api.errors import RpcError
from gauntlet.api.wire.client_connection import HEADER_LIST_BYTES
from gauntlet.api.wire.http1_content import Chunks, Length
from gauntlet.harness.application.relay.decode_http_exchanges import Exchange, Headers, open_exchange
from gauntlet.harness.application.relay.record_calls import Caller, Undecodable
from wsproto.frame_protocol import FrameProtocol

_REQUEST: Final = re.compile(r"(?P<method>[A-Z]+) (?P<path>\S+) HTTP/1\.[01]\s*$")
_RESPONSE: Final = re.compile(r"HTTP/1\.[01] (?P<status>\d{3})")
_BEGINNING: Final = re.compile(rb"\s*[A-Z]*(\Z|/| (\Z|[/*h]))")  # of either
_BLANK_LINE: Final = re.compile(rb"\n\r?\n")
_NOT_HTTP: Final = "bytes that are neither gRPC nor HTTP"


class Http1:
    def __init__(self, caller: Caller) -> None:
        self._caller = caller
        self._sent, self._received = bytearray(), bytearray()
        self._waiting: deque[tuple[Exchange, str]] = deque()  # with the method, in the order of the responses
        self._request: tuple[Exchange, Length | Chunks] | None = None
        self._response: Length | Chunks | None = None
        self._upgrading = False
        self._websocket: dict[bool, FrameProtocol] = {}  # by `from_client`

    def feed(self, data: bytes, from_client: bool) -> None:
        if self._websocket:
            self._frames(data, from_client)
        elif from_client:
            self._sent += data
            self._requests()
        else:
            self._received += data
            self._responses()

    def piece(self, data: bytes) -> int:
        """Returns how many bytes of a member's response `data` the relay should forward next, so that it can
        withhold what follows.

        The piece ends after the first CRLF, which ends a line or a chunk. Without a CRLF, it is all of
        `data`.
        """
        return data.find(b"\r\n") + 2 if b"\r\n" in data else len(data)

    def close(self, error: RpcError | None) -> None:
        if self._upgrading and self._sent:
            self._caller.undecoded("data before the end of a WebSocket handshake")
        for exchange, _ in self._waiting:
            exchange.abort(error)

    def _requests(self) -> None:
        while not self._upgrading:
            if self._request is None:
                if (headers := _head(self._sent, _REQUEST)) is None:
                    return
                exchange = open_exchange(self._caller, headers)
                self._waiting.append((exchange, headers[":method"]))
                if headers.get("upgrade", "").lower() == "websocket":
                    self._upgrading = True
                    return
                self._request = exchange, _body(headers) or Length(0)
            exchange, body = self._request
            exchange.request_data(body.take(self._sent), body.done)
            if body.done:
                self._request = None
            elif not body.busy:
                return

    def _responses(self) -> None:
        while self._waiting:
            exchange, method = self._waiting[0]
            if self._response is None:
                if (headers := _head(self._received, _RESPONSE)) is None:
                    return
                exchange.response_headers, status = headers, int(headers[":status"])
                if status == 101:
                    self._upgrade(headers)
                    return
                if status < 200:
                    continue
                body = Length(0) if method == "HEAD" or status in (204, 304) else _body(headers)
                self._response = body or Length(sys.maxsize)  # until the connection closes
            exchange.response_data(self._response.take(self._received), self._response.done)
            if self._response.done:
                self._response = None
                self._waiting.popleft()
            elif not self._response.busy:
                return
        if self._upgrading:  # and refused
            self._upgrading = False
            self._requests()

    def _upgrade(self, headers: Headers) -> None:
        if not self._upgrading or "sec-websocket-extensions" in headers:
            raise Undecodable("an upgrade to an unknown protocol")
        self._upgrading = False
        for from_client, early in ((True, self._sent), (False, self._received)):
            self._websocket[from_client] = FrameProtocol(client=not from_client, extensions=[])
            self._frames(bytes(early), from_client)

    def _frames(self, data: bytes, from_client: bool) -> None:
        exchange, protocol = self._waiting[0][0], self._websocket[from_client]
        take = exchange.request_data if from_client else exchange.response_data
        protocol.receive_bytes(data)
        for frame in protocol.received_frames():
            if isinstance(frame.payload, tuple):  # a close frame
                if from_client:
                    exchange.abort(None)
            elif not frame.opcode.iscontrol():
                take(frame.payload.encode() if isinstance(frame.payload, str) else frame.payload, False)


def _head(buffer: bytearray, start: re.Pattern[str]) -> dict[str, str] | None:
    """Removes an HTTP start line and its headers from the buffer and returns them parsed, or returns None if
    they are still incomplete.
    """
    if (end := _BLANK_LINE.search(buffer)) is None:
        if len(buffer) > HEADER_LIST_BYTES or not _BEGINNING.match(buffer):
            raise Undecodable(_NOT_HTTP)
        return None
    first, *lines = buffer[: end.start()].decode("latin-1").lstrip().split("\n")
    del buffer[: end.end()]
    if (found := start.match(first)) is None:
        raise Undecodable(_NOT_HTTP)
    fields = (line.partition(":") for line in reversed(lines))  # the first of a name counts
    pseudo = {f":{name}": value for name, value in found.groupdict().items()}
    return {name.lower(): value.strip() for name, _, value in fields} | pseudo


def _body(headers: Headers) -> Length | Chunks | None:
    if "transfer-encoding" in headers:
        return Chunks(HEADER_LIST_BYTES)
    if (length := headers.get("content-length")) is None:
        return None
    if not length.isdecimal():
        raise Undecodable(_NOT_HTTP)
    return Length(int(length))

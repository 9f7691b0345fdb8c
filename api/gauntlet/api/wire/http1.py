"""The server side of HTTP/1.1, as one asyncio protocol per connection and no task per request.

Rules (RFC 9112, and Go's net/http where etcd's users see its choices):

- One request is served at a time. Later input is buffered unparsed, and reading pauses when too much is
  buffered. While the client does not read its responses, no further request is parsed.
- A handler runs after the body at hand is parsed, so a small one is complete before the handler asks.
- `Expect: 100-continue` is honoured at the moment the handler asks for the body.
- A response that leaves its request's body unread closes the connection, unless little is left to discard.
- A request that cannot be parsed is answered with 400 and the connection closes; before closing, our half is
  shut and the rest of the input thrown away for a moment, since a reset could destroy the answer on its way.
- When the client half-closes, a streaming response ends, since nobody reads it. A response that has not begun
  is still sent, but only if it is ready soon: a client that has gone altogether looks the same.
- If a handler raises, its connection is aborted; the event loop's exception handler gets the error.

The states of a connection, and what ends each:

    HEAD    between requests, or in the head of one     the head is whole: the handler is called
    BODY    some of the body is still to come           its last byte
    ANSWER  the request is whole, its answer is not     the answer's last byte: HEAD again
    SOCKET  a WebSocket has the connection              its end
    CLOSED  nothing is read or answered any more
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable
from enum import Enum, auto
from typing import Any, cast

import httptools
from gauntlet.api.wire.body import Body
from gauntlet.api.wire.closing import close_once
from gauntlet.api.wire.http1_content import Chunks, ContentError, Length
from gauntlet.api.wire.http1_response import Date, Responder, plain_error
from gauntlet.api.wire.http_types import (
    HttpHandler,
    HttpLimits,
    Successor,
    parse_query,
    peer_name,
    split_target,
)
from gauntlet.api.wire.turns import Turns

LINGER_SECONDS = 0.5
HEAD_BYTES_A_STEP = 16 << 10
_END_OF_HEAD = re.compile(rb"\n\r?\n")
# A percent sign in a path that is not followed by two hexadecimal digits.
_BAD_ESCAPE = re.compile(rb"%(?![0-9a-fA-F]{2})")
_ABSOLUTE = re.compile(r"[a-zA-Z][a-zA-Z0-9+.-]*://([^/?#]*)")
_TOKEN = re.compile(rb"[!#$%&'*+\-.^_`|~0-9A-Za-z]+")
_METHODS = frozenset(b"GET HEAD POST PUT DELETE OPTIONS PATCH TRACE CONNECT".split())
_HIGH = re.compile(rb"[\x80-\xff]")
TOO_LONG = "431 Request Header Fields Too Large"
_LINE_BREAKS = re.compile(rb"[\r\n]*")
NO_LOOP: Any = None
NO_PARSER: Any = None


class State(Enum):
    HEAD = auto()
    BODY = auto()
    ANSWER = auto()
    SOCKET = auto()
    CLOSED = auto()


class Request:
    """An HTTP/1.1 request as its handler sees it. Implements `HttpRequest`."""

    def __init__(
        self,
        connection: HttpServerProtocol,
        method: str,
        target: str,
        headers: dict[str, str],
        length: int | None,
    ) -> None:
        self.method = method
        self.target = target
        self.headers = headers
        self.peer = connection.peer
        self.path, self._raw_query = split_target(target)
        self._query: dict[str, list[str]] | None = None
        self.transport_info = connection.transport.get_extra_info
        self.body = body = Body(connection, length)
        self.read_body, self.on_data, self.on_end = body.read, body.on_data, body.on_end
        self.pause, self.resume = body.pause, body.resume

    def in_line(self, work: Callable[[], None]) -> None:
        """Runs `work` at once: an HTTP/1.1 connection has one request at a time, so nothing needs to
        queue.
        """
        work()

    @property
    def query(self) -> dict[str, list[str]]:
        if self._query is None:
            self._query = parse_query(self._raw_query)
        return self._query


class HttpServerProtocol(asyncio.Protocol):
    """The asyncio protocol for the server side of one HTTP/1.1 connection.

    Give it to `loop.create_server`, or hand it a connection that another protocol began:

        transport.set_protocol(p); p.connection_made(transport); p.data_received(the bytes read so far)
    """

    transport: asyncio.Transport

    def __init__(
        self,
        handler: HttpHandler,
        limits: HttpLimits | None = None,
        date: Callable[[], bytes] | None = None,
        turns: Turns | None = None,
    ) -> None:
        self.limits = limits or HttpLimits()
        self._turns = turns or Turns()
        self.date = date or Date()
        self.peer = ""
        self._handler = handler
        self._loop: asyncio.AbstractEventLoop = NO_LOOP
        self._timer: asyncio.TimerHandle | None = None
        self._patience: asyncio.TimerHandle | None = None
        self._state = State.HEAD
        self._buffer = bytearray()  # that nobody has looked at
        self._head = Head()
        self._content: Length | Chunks = Length(0)
        self._request: Request | None = None
        self._responder: Responder | None = None  # until its answer is complete
        self._socket: Successor | None = None
        self._keep_alive = self._expects_continue = self._answered = False  # of the request under way
        self._advancing = self._queued = False
        self._reading = True
        self._choked = False
        self._close_after = False
        self._eof = False

    # What asyncio calls.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast(asyncio.Transport, transport)  # other loops have classes of their own
        self.transport = transport
        self._loop = asyncio.get_running_loop()
        self.peer = peer_name(transport.get_extra_info("peername"))
        self._arm(self.limits.header_timeout)

    def data_received(self, data: bytes) -> None:
        if self._socket is not None:
            self._socket.data_received(data)
        elif self._state is not State.CLOSED:
            self._buffer += data
            self._advance()

    def eof_received(self) -> bool:
        self._eof = True
        responder = self._responder
        unread = self._state is State.BODY and bool(self._buffer)  # the rest of a paused body may be here
        if not (self._state is State.ANSWER or unread) or responder is None or responder.started:
            return False
        # TLS transports close whatever is said here; plain ones stay open for the answer.
        if self.transport.get_extra_info("ssl_object") is not None:
            return False
        self._await_answer()
        return True

    def connection_lost(self, exc: Exception | None) -> None:
        self._state = State.CLOSED
        self._disarm()
        if self._patience is not None:
            self._patience.cancel()
        socket, self._socket = self._socket, None
        if socket is not None:
            socket.connection_lost()
        responder, self._responder = self._responder, None
        # Connection, requests and their handlers hold each other: without this what was read would wait for
        # the collector.
        self._buffer.clear()
        self._head.forget()
        request, self._request = self._request, None
        if request is not None:
            request.body.forget()
        if responder is not None:
            responder.lost()

    def pause_writing(self) -> None:
        self._choked = True
        if self._responder is not None:
            self._responder.choked = True

    def resume_writing(self) -> None:
        self._choked = False
        if self._socket is not None:
            self._socket.resume_writing()
        elif self._responder is not None:
            self._responder.drained()
        else:
            self._advance()

    # What the owner of the listener calls.

    @property
    def idle(self) -> bool:
        return self._state is State.HEAD and not (self._head.size or self._buffer)

    def shut_down(self) -> None:
        """Closes the connection when the current response is complete, or at once if the connection is
        idle.
        """
        self._close_after = True
        if self.idle:
            self._close()

    # What the body of the request under way calls.

    def body_wanted(self) -> None:
        if self._expects_continue and self._request is not None and not self._request.body.received:
            self._expects_continue = False
            self.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")

    def body_paused(self, paused: bool) -> None:
        if paused:
            self._update_reading()
        else:
            self._advance()

    def body_held(self, change: int) -> None:
        """Does nothing: HTTP/1.1 buffers one request at a time, and its handler limits the body's size."""

    def body_too_large(self) -> None:
        if self._responder is not None and not self._responder.started:
            self._close_after = True
            self._responder.send(413, b"413 Request Entity Too Large")

    # What the responder calls.

    def taken_over(self, socket: Successor) -> None:
        """Hands the connection over to `socket` after a protocol upgrade. No more HTTP is parsed."""
        self._state, self._socket = State.SOCKET, socket
        self._disarm()

    def keeps_alive(self) -> bool:
        """Returns whether the connection can stay open after the response whose headers are being written."""
        if self._request is None or self._close_after or self._eof or not self._keep_alive:
            return False
        body = self._request.body
        if body.complete:
            return True
        if self._expects_continue:
            return False
        return body.length is None or body.length - body.received <= self.limits.discard_bytes

    def answered(self, keep_alive: bool) -> None:
        """Closes the connection or starts on the next request, once a response is completely written."""
        self._responder, self._answered = None, True
        if self._state is State.CLOSED:
            return
        if not keep_alive or self._close_after or self._eof:
            self._close()
            return
        if self._state is State.ANSWER:
            self._next_request()
        elif self._request is not None:
            self._request.body.discard()
        if not self._advancing:
            # Not from here: the next handler's errors are not this one's.
            self._loop.call_soon(self._advance)

    # Inside.

    def _advance(self) -> None:
        """Parses and serves the buffered input as far as possible within the current turn's time budget."""
        if self._advancing:
            return
        turns = self._turns
        if not turns.begin():
            self._advance_later(begun=False)
            self._update_reading()
            return
        self._advancing = True
        try:
            while self._step():
                if turns.spent():
                    self._advance_later(begun=True)
                    break
        finally:
            self._advancing = False
        if self._socket is not None and self._buffer:
            rest, self._buffer = bytes(self._buffer), bytearray()
            self._socket.data_received(rest)
        self._update_reading()

    def _advance_later(self, begun: bool) -> None:
        """Schedules parsing and serving the buffered input for a later turn of the event loop, unless it is
        already scheduled. `begun` means that this work has already had a time slice, and so waits in a
        separate queue.
        """
        if not self._queued:
            self._queued = True
            self._turns.later(self._advance_queued, begun=begun)

    def _advance_queued(self) -> None:
        self._queued = False
        self._advance()

    def _step(self) -> bool:
        """Parses the next piece of a request's headers or body. Returns whether more may be ready."""
        if self._state is State.HEAD:
            return not self._choked and self._read_head()
        return self._state is State.BODY and self._read_body()

    def _read_head(self) -> bool:
        head, buffer = self._head, self._buffer
        if not head.size:
            del buffer[: _LINE_BREAKS.match(buffer).end()]  # type: ignore[union-attr]  # the pattern matches everywhere
            self._arm(self.limits.header_timeout if buffer else self.limits.idle_timeout)
        if not buffer:
            return False
        try:
            head.take(buffer)
        except httptools.HttpParserError as error:
            self._refuse(plain_error(_status_of(error)))
            return False
        if head.size > self.limits.header_bytes:
            self._refuse(plain_error(TOO_LONG))
        elif head.refusal is not None:
            self._refuse(head.refusal)
        elif head.whole:
            self._disarm()
            self._serve(head)
        return self._state is not State.CLOSED

    def _serve(self, head: Head) -> None:
        """Calls the handler with the request for `head`, after parsing as much of the body as has arrived."""
        headers = head.headers
        length: int | None = int(headers.get("content-length", "0"))
        if "transfer-encoding" in headers:
            self._content, length = Chunks(self.limits.header_bytes), None
        else:
            self._content = Length(length or 0)
        self._request = request = Request(self, head.method, head.target, headers, length)
        self._keep_alive = head.keep_alive
        self._expects_continue = head.http_1_1 and headers.get("expect", "").lower() == "100-continue"
        self._answered = False
        self._state = State.BODY
        self._read_body()
        if self._state is State.CLOSED:
            return
        self._responder = responder = Responder(self, self.transport, request.method, head.http_1_1)
        try:
            self._handler(request, responder)
        except BaseException:
            self.transport.abort()
            raise
        request.body.settle()

    def _read_body(self) -> bool:
        """Feeds buffered input to the current request's body, and returns whether parsing should continue.

        That is the case when the request has become complete, or when more of the body may be parsed right
        away.
        """
        request, content = self._request, self._content
        assert request is not None
        body = request.body
        if body.paused:
            return False
        if body.unwanted and body.received > self.limits.discard_bytes:
            self._close_after = True
            if self._answered:
                self._close()
            return False
        try:
            data = content.take(self._buffer)
        except ContentError as error:
            self._break_off(error.status)
            return False
        if data:
            body.feed(data)
        if not content.done or self._state is not State.BODY:
            return content.busy or (bool(data) and body.unwanted)
        if self._answered:
            self._next_request()
        else:
            self._state = State.ANSWER
            body.end()
        return True

    def _next_request(self) -> None:
        self._state, self._request, self._head = State.HEAD, None, Head()

    def _refuse(self, answer: bytes) -> None:
        self.transport.write(answer)
        self._close(at_rest=False)

    def _break_off(self, status: str) -> None:
        """Ends the connection after a malformed request body, responding with `status` if that is still
        possible.
        """
        responder, self._responder = self._responder, None
        if responder is not None and responder.started:
            self.transport.abort()
            return
        if self._answered:
            self._close(at_rest=False)
        else:
            self._refuse(plain_error(status))
        if responder is not None:
            responder.lost()

    def _update_reading(self) -> None:
        if self._state in (State.CLOSED, State.SOCKET) or self.transport.is_closing():
            return
        paused = self._request is not None and self._request.body.paused
        # Also behind a paused body: else work for clients that have gone would pile up.
        wanted = len(self._buffer) <= self.limits.ahead_bytes
        if wanted == self._reading:
            return
        self._reading = wanted
        if wanted:
            self.transport.resume_reading()
            return
        self.transport.pause_reading()
        if not paused:
            # Who does not read does not hear that the client has gone, and the answer may never end.
            self._await_answer()

    def _close(self, at_rest: bool = True) -> None:
        """Half-closes the connection, discards input for a moment, and then closes it.

        `at_rest` means that the client may have sent everything. If no input is outstanding, it then closes
        at once.
        """
        at_rest = at_rest and not self._buffer and (self._request is None or self._request.body.complete)
        self._state = State.CLOSED
        self._buffer.clear()
        self._disarm()
        transport = self.transport
        if transport.is_closing():
            return
        if self._eof or at_rest or not transport.can_write_eof():
            transport.close()
            return
        try:
            transport.write_eof()
        except OSError:  # The peer has gone meanwhile: nobody is left to read the answer.
            transport.abort()
            return
        if not self._reading:
            self._reading = True
            transport.resume_reading()
        self._timer = self._loop.call_later(LINGER_SECONDS, transport.close)

    def _arm(self, seconds: float) -> None:
        self._disarm()
        if seconds:
            self._timer = self._loop.call_later(seconds, self._too_slow)

    def _disarm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _too_slow(self) -> None:
        self._timer = None
        if self._state is State.HEAD:
            self._state = State.CLOSED
            close_once(self.transport)

    def _await_answer(self) -> None:
        """Starts the timeout for a response to a client whose disconnection would go unnoticed.

        That is a client that has half-closed, or whose connection is not being read.
        """
        if self._patience is not None:
            self._patience.cancel()
        seconds = self.limits.half_closed_timeout if self._eof else self.limits.stall_timeout
        self._patience = self._loop.call_later(seconds, self._stalled, self._request)

    def _stalled(self, request: Request | None) -> None:
        self._patience = None
        if not self._eof and self._reading:
            return
        if request is self._request:
            self.transport.abort()
        else:
            self._await_answer()


class Head:
    """An incremental parser of the request line and headers of one HTTP/1.1 request.

    `refusal` is the error response to send if the request cannot be served.
    """

    def __init__(self) -> None:
        self.size = 0
        self.whole = False
        self.method = self.target = ""
        self.headers: dict[str, str] = {}
        self.keep_alive = self.http_1_1 = False
        self.refusal: bytes | None = None
        self._parser = httptools.HttpRequestParser(self)
        self._url = b""
        self._fields: dict[str, list[str]] = {}  # a name may come a hundred thousand times
        self._last = b""  # two bytes, since the end may be cut in two

    def take(self, buffer: bytearray) -> None:
        """Removes header bytes from the front of `buffer` and parses them. Raises HttpParserError if
        invalid.
        """
        end = min(len(buffer), HEAD_BYTES_A_STEP)
        straddling = _END_OF_HEAD.search(self._last + buffer[:2]) if self._last else None
        if straddling is not None:
            end = straddling.end() - len(self._last)
        elif (found := _END_OF_HEAD.search(buffer, 0, end)) is not None:
            end = found.end()
        piece = bytes(buffer[:end])
        del buffer[:end]
        self._last = (self._last + piece[-2:])[-2:]
        if not self.size:
            self.method, piece = readable(piece)
        self.size += end
        try:
            self._parser.feed_data(piece)
        except httptools.HttpParserUpgrade:
            return  # offers to change the protocol are declined by going on in this one
        except httptools.HttpParserCallbackError as error:
            raise error.__context__ or error from None

    def forget(self) -> None:
        """Drops the parser, since no more input will arrive."""
        self._parser = NO_PARSER

    # What the parser calls.

    def on_url(self, url: bytes) -> None:
        self._url += url

    def on_header(self, name: bytes, value: bytes) -> None:
        self._fields.setdefault(name.decode("latin-1").lower(), []).append(value.decode("latin-1"))

    def on_headers_complete(self) -> None:
        parser, self._parser = self._parser, NO_PARSER  # they hold each other
        self.whole = True
        self.headers = {name: ", ".join(values) for name, values in self._fields.items()}
        self.method = self.method or parser.get_method().decode("latin-1")
        self.target = self._url.decode("latin-1")
        version = parser.get_http_version()
        self.keep_alive = parser.should_keep_alive()
        self.http_1_1 = version != "1.0"
        if version not in ("1.0", "1.1"):
            self.refusal = plain_error("505 HTTP Version Not Supported: unsupported protocol version")
        elif version == "1.1" and "host" not in self.headers:
            self.refusal = plain_error("400 Bad Request: missing required Host header")
        elif _BAD_ESCAPE.search(self._url.partition(b"?")[0]):
            self.refusal = plain_error("400 Bad Request")
        elif (absolute := _ABSOLUTE.match(self.target)) is not None:
            self.headers["host"] = absolute[1]  # the header does not count then (RFC 9112, 3.2.2)


def readable(data: bytes) -> tuple[str, bytes]:
    """Rewrites the start of a request so that httptools accepts the request lines that Go accepts.

    Go allows any token as a method, and bytes above 127 in a path. Returns the method if httptools would not
    know it (otherwise ""), and the rewritten data.
    """
    line, newline, rest = data.partition(b"\n")
    method, space, target = line.partition(b" ")
    known = method in _METHODS
    if (known and line.isascii()) or not space or not _TOKEN.fullmatch(method):
        return "", data
    target = _HIGH.sub(lambda found: b"%%%02X" % found[0][0], target)
    name = "" if known else method.decode("ascii")
    return name, (method if known else b"GET") + space + target + newline + rest


def _status_of(error: httptools.HttpParserError) -> str:
    if "HTTP version" in str(error):
        return "505 HTTP Version Not Supported: unsupported protocol version"
    return "400 Bad Request"

"""Plain HTTP over an HTTP/2 stream: one request and its response, for the handlers that also serve HTTP/1.1.

The exchange is both the HttpRequest and the HttpResponder of `http_types`. Rules:

- The handler is called at the first piece of the body, or at the end of a request that has none, so that a
  request which turns out malformed in between is refused and not answered.
- If the handler does not read the body, its response is held back until the body has ended, or for
  CORK_SECONDS at most, for the same reason.
- A paused body is bounded by the stream's window, which is opened again only after `resume`. All bodies that
  handlers read whole share one size limit with the connection's incomplete messages.
- When a response is complete before its request is, the rest of the body is ignored: the stream lingers, as
  connection.py describes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from gauntlet.api.wire.body import Body
from gauntlet.api.wire.connection import Connection
from gauntlet.api.wire.frames import ErrorCode
from gauntlet.api.wire.hpack_cache import Head, encode_headers
from gauntlet.api.wire.http_types import TEXT_PLAIN, HeaderItems, HttpHandler, parse_query, split_target
from gauntlet.api.wire.stream import Stream

_FORBIDDEN = frozenset(("connection", "keep-alive", "proxy-connection", "transfer-encoding", "upgrade"))
CORK_SECONDS = 0.5
_BODILESS = frozenset((204, 304))

Callback = Callable[[], None]
Later = Callable[[float, Callback], object]


class Exchange(Stream):
    """One plain HTTP request and its response on an HTTP/2 stream: both HttpRequest and HttpResponder."""

    __slots__ = (
        "_corked",
        "_date",
        "_handler",
        "_head",
        "_head_only",
        "_headers",
        "_later",
        "_left",
        "_on_close",
        "_on_drain",
        "_query",
        "_raw_query",
        "_under_way",
        "body",
        "method",
        "on_data",
        "on_end",
        "path",
        "pause",
        "peer",
        "read_body",
        "resume",
        "started",
        "target",
        "transport_info",
    )

    def __init__(
        self,
        connection: Connection,
        stream_id: int,
        head: Head,
        ended: bool,
        handler: HttpHandler,
        date: Callable[[], bytes],
        later: Later,
    ) -> None:
        Stream.__init__(self, connection, stream_id, head, ended)
        self._handler: HttpHandler | None = handler
        self._head = head
        self._date = date
        self._later = later
        self._corked: list[Callback] | None = None
        self.transport_info = connection.transport_info
        self.peer = connection.peer
        self.method = head.method
        self.target = head.path
        self.path, self._raw_query = split_target(head.path)
        self._query: dict[str, list[str]] | None = None
        self._headers: dict[str, str] | None = None
        self.body = body = Body(self, head.content_length)
        self.read_body, self.on_data, self.on_end = body.read, body.on_data, body.on_end
        self.pause, self.resume = body.pause, body.resume
        self.started = False
        self._head_only = head.method == "HEAD"
        self._left: int | None = None
        self._under_way = 0  # bytes of the request, while it waits for its answer
        self._on_close: list[Callback] = []
        self._on_drain: list[Callback] = []

    def _begin(self) -> None:
        handler, self._handler = self._handler, None
        if handler is None:
            return
        self._corked = None if self.ended else []
        handler(self, self)
        self.body.settle()
        if not self.body.unwanted:
            self._uncork()
        elif self._corked is not None:
            self._later(CORK_SECONDS, self._uncork)

    def _uncork(self) -> None:
        corked, self._corked = self._corked, None
        for send in corked or ():
            send()

    def _emit(self, send: Callback) -> None:
        if self._corked is None:
            send()
        else:
            self._corked.append(send)

    # HttpRequest.

    @property
    def query(self) -> Mapping[str, list[str]]:
        if self._query is None:
            self._query = parse_query(self._raw_query)
        return self._query

    @property
    def headers(self) -> Mapping[str, str]:
        if self._headers is None:
            headers: dict[str, str] = {}
            for raw_name, raw_value in self._head.fields:
                name, value = raw_name.decode("latin-1"), raw_value.decode("latin-1")
                if name[:1] != ":":
                    join = "; " if name == "cookie" else ", "
                    headers[name] = f"{headers[name]}{join}{value}" if name in headers else value
            if self._head.authority:
                headers["host"] = self._head.authority
            self._headers = headers
        return self._headers

    def in_line(self, work: Callback) -> None:
        self.connection.in_line(self, work)

    @property
    def answered(self) -> bool:
        return self.closed

    # What the body calls.

    def body_wanted(self) -> None:
        """Does nothing, since HTTP/2 clients send the body without waiting for 100 Continue."""

    def body_paused(self, paused: bool) -> None:
        if paused:
            self.held = True
        else:
            self.connection.release(self)

    def body_held(self, change: int) -> None:
        self.connection.partial_bytes += change

    def body_too_large(self) -> None:
        if not self.started:
            self.send(413, b"413 Request Entity Too Large")

    # HttpResponder.

    @property
    def closed(self) -> bool:
        return self.over or self.finishing

    @property
    def backlog(self) -> int:
        return self.pending_bytes

    def start(self, status: int, headers: HeaderItems = (), content_length: int | None = None) -> None:
        if not self.closed:
            self._send_head(status, headers, content_length, end=False)

    def write(self, data: bytes) -> None:
        if self.closed or not data:
            return
        if not self.started:
            raise RuntimeError("an answer's body before its status")
        if self._left is not None:
            if len(data) > self._left:
                self.abort()
                raise RuntimeError(f"an answer longer than announced, by {len(data) - self._left} bytes")
            self._left -= len(data)
        if not self._head_only:
            self._emit(partial(self.connection.send_data, self, data))

    def end(self) -> None:
        if self.closed:
            return
        if not self.started:
            raise RuntimeError("the end of an answer that has not begun")
        if self._left and not self._head_only:
            left = self._left
            self.abort()
            raise RuntimeError(f"an answer ended {left} bytes before its announced length")
        self._emit(partial(self.connection.end_data, self))
        self._finish()

    def send(
        self, status: int, body: bytes = b"", content_type: str = TEXT_PLAIN, headers: HeaderItems = ()
    ) -> None:
        if self.closed:
            return
        items = list(headers.items() if isinstance(headers, Mapping) else headers)
        if body:
            items.append(("content-type", content_type))
        if not body or self._head_only:
            self._send_head(status, items, len(body), end=True)
            self._finish()
        else:
            self._send_head(status, items, len(body), end=False)
            self.write(body)
            self.end()

    def on_close(self, callback: Callback) -> None:
        self._on_close.append(callback)

    def on_drain(self, callback: Callback) -> None:
        self._on_drain.append(callback)

    def abort(self) -> None:
        self.connection.reset(self, ErrorCode.INTERNAL_ERROR)
        self.lost()

    # Stream.

    def data_received(self, data: bytes) -> None:
        body, connection = self.body, self.connection
        body.feed(data)
        self._begin()
        if body.wanted_whole and connection.partial_bytes > connection.limits.partial_bytes:
            body.overflow()
        if self.ended:
            self._end_input()

    def end_received(self) -> None:
        self._begin()
        self._end_input()

    def _end_input(self) -> None:
        self._uncork()
        self.body.end()
        if not self.closed:
            self._under_way = self.body.received
            self.connection.begun(self._under_way)

    def lost(self) -> None:
        self._done()
        callbacks, self._on_close = self._on_close, []
        self.body.forget()
        self._on_drain = []
        self._corked = None
        for callback in callbacks:
            callback()

    def drained(self) -> None:
        for callback in list(self._on_drain):
            callback()

    # Inside.

    def _done(self) -> None:
        if size := self._under_way:
            self._under_way = 0
            self.connection.done(size)

    def _send_head(self, status: int, headers: HeaderItems, length: int | None, end: bool) -> None:
        if self.started:
            raise RuntimeError("a second status for one answer")
        self.started = True
        fields = [(b":status", b"%d" % status)]
        for name, value in headers.items() if isinstance(headers, Mapping) else headers:
            if "\r" in value or "\n" in value or "\0" in value:
                raise ValueError(f"header {name} has a line break in its value")
            if name.lower() not in _FORBIDDEN:
                fields.append((name.lower().encode("latin-1"), value.encode("latin-1")))
        fields.append((b"date", self._date()))
        if status in _BODILESS:
            self._head_only = True
        elif length is not None:
            self._left = length
            fields.append((b"content-length", b"%d" % length))
        self._emit(partial(self.connection.send_headers, self, encode_headers(fields), end))

    def _finish(self) -> None:
        """Marks the response as complete, though perhaps not yet sent, and discards the request's body."""
        self.finishing = True
        self._done()
        self._on_close = []
        self._on_drain = []
        self.body.discard()

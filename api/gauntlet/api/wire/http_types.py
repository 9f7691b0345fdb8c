"""What an HTTP handler sees, whatever version of HTTP carried the request.

A handler is a plain function that is called once per request as soon as the headers are complete. It must
not block. It answers at once, or keeps the responder and answers later from a callback; it never needs a
task. The body, if it wants one, comes in one of two ways, and it asks for it before it returns:

- `request.read_body(callback, limit)`: the whole body, once, when it is complete;
- `request.on_data(callback)` and `request.on_end(callback)`: piece by piece, with `pause` and `resume`.

A handler that asks for neither lets the body be discarded, unless it pauses the request: then it has until
`resume` to ask. All callbacks come from the event loop's thread.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Protocol
from urllib.parse import parse_qs, unquote

HeaderItems = Mapping[str, str] | Iterable[tuple[str, str]]

TEXT_PLAIN = "text/plain; charset=utf-8"


class HttpRequest(Protocol):
    """An HTTP request as a handler sees it, whatever the HTTP version.

    Header names are lower case; values of a repeated name are joined by `, `.
    """

    @property
    def method(self) -> str: ...

    @property
    def target(self) -> str:
        """The request target as it was sent, query included (`/health?serializable=true`)."""

    @property
    def path(self) -> str:
        """The decoded path of the target, without the query."""

    @property
    def query(self) -> Mapping[str, list[str]]:
        """The decoded query; blank values are kept. Parsed when first asked for."""

    @property
    def headers(self) -> Mapping[str, str]: ...

    @property
    def peer(self) -> str:
        """The remote address as `host:port`; empty when unknown (a Unix socket)."""

    def transport_info(self, name: str) -> Any:
        """Returns the transport's `get_extra_info(name)`, such as `ssl_object`, `peercert` or `sockname`."""

    def read_body(
        self, callback: Callable[[bytes], None], limit: int, too_large: Callable[[], None] | None = None
    ) -> None:
        """Call `callback` once with the whole body.

        A body of more than `limit` bytes calls `too_large` instead (default: answer 413 and close). Neither
        is called when the connection is lost first; `HttpResponder.on_close` tells that.
        """

    def on_data(self, callback: Callable[[bytes], None]) -> None:
        """Call `callback` with each piece of the body as it arrives."""

    def on_end(self, callback: Callable[[], None]) -> None:
        """Call `callback` once after the last piece; not when the connection is lost first."""

    def pause(self) -> None:
        """Stop reading the body (and everything behind it on the connection)."""

    def resume(self) -> None: ...

    def in_line(self, work: Callable[[], None]) -> None:
        """Runs `work` now, or queues it if the connection is busy. See `Context.in_line`.

        Use this for work that takes much time or memory.
        """


class HttpResponder(Protocol):
    """Writes the response to one HTTP request: `send`, or `start`, then any number of `write`, then `end`.

    Calls after the connection is lost are ignored, since the handler cannot know it in time.
    """

    @property
    def started(self) -> bool:
        """Whether the status line is out (or queued behind an earlier answer on the connection)."""

    @property
    def closed(self) -> bool:
        """Whether the answer is over: ended, aborted, or its connection lost."""

    @property
    def backlog(self) -> int:
        """The number of response bytes that were written but not yet accepted by the kernel."""

    def start(self, status: int, headers: HeaderItems = (), content_length: int | None = None) -> None:
        """Sends the response's status and headers.

        With `content_length` None the body's length is open (chunked, or HTTP/2 DATA). The headers are sent
        at once even if no body follows soon: peer streams stay silent for seconds.
        """

    def write(self, data: bytes) -> None:
        """Send a piece of the body. One call is one write on the connection."""

    def end(self) -> None: ...

    def send(
        self, status: int, body: bytes = b"", content_type: str = TEXT_PLAIN, headers: HeaderItems = ()
    ) -> None:
        """Sends a complete response: status, headers and body."""

    def on_close(self, callback: Callable[[], None]) -> None:
        """Call `callback` once if the connection (or h2 stream) is lost before the answer has ended."""

    def on_drain(self, callback: Callable[[], None]) -> None:
        """Call `callback` each time the backlog has fallen low again after it had been too high."""

    def abort(self) -> None:
        """Aborts the response so that the client sees it as incomplete. On HTTP/1.1 this closes the
        connection.
        """


HttpHandler = Callable[[HttpRequest, HttpResponder], None]


class Successor(Protocol):
    """A protocol, such as WebSocket, that takes over an upgraded HTTP connection and gets its asyncio
    events.
    """

    def data_received(self, data: bytes) -> None: ...

    def connection_lost(self) -> None: ...

    def resume_writing(self) -> None: ...


@dataclass(frozen=True, slots=True)
class HttpLimits:
    """Size limits and timeouts of an HTTP connection. Sizes are bytes, times seconds; 0 means no limit."""

    header_bytes: int = 1 << 20
    header_timeout: float = 0.0
    """The time allowed for a request's headers, from their first byte.

    For a connection's first request, it counts from the accept.
    """
    idle_timeout: float = 0.0
    """How long a kept-alive connection may wait for its next request."""
    discard_bytes: int = 256 << 10
    """The most bytes of an unread request body that are discarded to keep the connection open."""
    ahead_bytes: int = 64 << 10
    """The most input bytes that are buffered behind the current request before reading pauses."""
    stall_timeout: float = 20.0
    """The time allowed for a response while reading is paused because too much input is buffered.

    A disconnection of the client would go unnoticed in that state.
    """
    half_closed_timeout: float = 1.0
    """The time allowed for a response after the client has half-closed; then the connection is aborted.

    A half-close mostly means that the client has gone. Go cancels the request at once.
    """


NO_SNIFF = ("X-Content-Type-Options", "nosniff")


def send_error(
    responder: HttpResponder, status: int, text: str, headers: Iterable[tuple[str, str]] = ()
) -> None:
    """Sends an error response as Go's http.Error does: `text` as one line of plain text."""
    responder.send(status, f"{text}\n".encode(), headers=[NO_SNIFF, *headers])


def peer_name(address: Any) -> str:
    """A transport's `peername` as `host:port`; empty for a Unix socket."""
    if not isinstance(address, tuple) or len(address) < 2:
        return ""
    host, port = address[0], address[1]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def split_target(target: str) -> tuple[str, str]:
    """The decoded path and the raw query of a request target (origin, absolute or asterisk form)."""
    if "://" in target and not target.startswith("/"):
        rest = target.split("://", 1)[1]
        slash = rest.find("/")
        target = rest[slash:] if slash >= 0 else "/"
    path, _, query = target.partition("?")
    return unquote(path), query


def parse_query(raw: str) -> dict[str, list[str]]:
    return parse_qs(raw, keep_blank_values=True) if raw else {}

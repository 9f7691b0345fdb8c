"""Size limits and timeouts of the gRPC and HTTP server. Sizes are bytes, times seconds."""

from __future__ import annotations

from dataclasses import dataclass, field

from gauntlet.api.wire.frames import DEFAULT_WINDOW
from gauntlet.api.wire.http_types import HttpLimits


@dataclass(frozen=True, slots=True)
class Limits:
    """The size limits and timeouts that the server imposes on clients.

    The defaults are etcd's where etcd has the option.
    """

    max_message_bytes: int = (1536 << 10) + (512 << 10)
    """The largest request message: etcd's --max-request-bytes plus 512 KiB for gRPC's own needs."""
    max_concurrent_streams: int = (1 << 32) - 1
    """The most open streams per connection (--max-concurrent-streams), capped by `stream_ceiling`."""
    stream_ceiling: int = 100_000
    header_list_bytes: int = 64 << 10
    """The maximum size of a request's headers, counted as in HTTP/2 (32 bytes extra per field)."""
    open_header_bytes: int = 32 << 20
    """The limit on the total size of the large header lists of one connection's open calls.

    The connection may be closed once half of it is reached.
    """
    connection_window: int = 16 << 20
    stream_window: int = 1 << 20
    partial_bytes: int = 64 << 20
    """The most bytes of incomplete request messages per connection. Beyond that they are refused."""
    under_way_bytes: int = 16 << 20
    """The most bytes of unanswered requests per connection. Beyond that flow control stops the client."""
    backlog_bytes: int = 64 << 20
    """The most response bytes that may wait for a connection's flow control before new calls are refused."""
    keepalive_min_time: float = 5.0
    """The minimum interval between a client's pings (--grpc-keepalive-min-time).

    Each earlier ping counts as a strike towards disconnecting the client.
    """
    keepalive_without_stream: bool = False
    """Whether a client may ping while it has no stream."""
    keepalive_interval: float = 7200.0
    """The server pings a connection that was silent this long, --grpc-keepalive-interval; 0 never."""
    keepalive_timeout: float = 20.0
    """How long the server's keepalive ping may stay unanswered (--grpc-keepalive-timeout)."""
    preface_timeout: float = 120.0
    """How long a new connection may take to send the bytes that identify its protocol; 0 means no limit."""
    gzip: bool = True
    """Whether gzip-compressed requests are accepted, and get compressed responses."""
    http: HttpLimits = field(default_factory=HttpLimits)

    def __post_init__(self) -> None:
        if min(self.connection_window, self.stream_window) < DEFAULT_WINDOW:
            # A client may send that much before it hears of a smaller window.
            raise ValueError(f"windows cannot be smaller than {DEFAULT_WINDOW} bytes")

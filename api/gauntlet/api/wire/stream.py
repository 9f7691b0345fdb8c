"""The base class of a server's HTTP/2 streams, and the interface they need of their connection. PURE."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any, Protocol

from gauntlet.api.wire import frames
from gauntlet.api.wire.frames import ErrorCode
from gauntlet.api.wire.hpack_cache import Head
from gauntlet.api.wire.limits import Limits
from gauntlet.api.wire.turns import Turns
from gauntlet.api.wire.types import Output


class Block:
    """A frequently sent header block, with its HEADERS frame prebuilt except for the stream ID.

    `block` may not exceed the smallest frame size (16,384 bytes); other blocks go through `send_headers`.
    """

    __slots__ = ("block", "end_stream", "prefix")

    def __init__(self, block: bytes, end_stream: bool) -> None:
        if len(block) > frames.DEFAULT_FRAME_SIZE:
            raise ValueError("a constant block must fit into one frame")
        flags = frames.END_HEADERS | (frames.END_STREAM if end_stream else 0)
        self.block = block
        self.end_stream = end_stream
        self.prefix = frames.HEAD.pack(len(block) << 8 | frames.HEADERS, flags, 0)[:5]


class Answered(Protocol):
    """The interface of an RPC in progress whose `answered` says whether it has got its response, so that the
    work queued behind it can start.
    """

    @property
    def answered(self) -> bool: ...


class Sending(Output, Protocol):
    peer_window: int
    """The initial flow-control window, in bytes, that the client grants each new stream."""


class Link(Protocol):
    """The interface that a `Stream` needs of its HTTP/2 connection."""

    streams: dict[int, Stream]
    limits: Limits
    turns: Turns
    peer: str
    transport_info: Callable[[str], Any]
    stream_window: int
    partial_bytes: int
    """The total bytes of incomplete requests on all streams. Each stream adds what it buffers."""

    def begun(self, size: int, /) -> None:
        """Records that a request of `size` bytes is waiting for its response."""

    def done(self, size: int, /) -> None:
        """Records that a request of `size` bytes, registered with `begun`, no longer waits for its
        response.
        """

    @property
    def sender(self) -> Sending: ...

    # The sending, see sender.py.

    def put_off(self, work: Callable[[], None], /) -> None: ...

    def in_line(self, call: Answered, work: Callable[[], None], /) -> None: ...

    def send_block(self, stream: Stream, block: Block, /) -> None: ...

    def send_headers(self, stream: Stream, block: bytes, end_stream: bool, /) -> None: ...

    def send_data(self, stream: Stream, data: bytes, /) -> None: ...

    def end_data(self, stream: Stream, /) -> None: ...

    def send_unary(
        self, stream: Stream, opening: Block, flag: int, body: bytes, closing: Block, /
    ) -> None: ...

    # How a stream ends, and is read from.

    def reset(self, stream: Stream, code: ErrorCode) -> None: ...

    def release(self, stream: Stream) -> None: ...


class Stream:
    """The server side of one HTTP/2 stream. Subclasses override the callbacks at the end of the class.

    `ended`: the client has sent its last byte. `over`: the server has finished, or the stream was reset or
    lost; then nothing is sent or received any more. `held`: the client's window is not opened again until
    `release`.
    """

    __slots__ = (
        "connection",
        "content_left",
        "ended",
        "finishing",
        "held",
        "id",
        "over",
        "pending",
        "pending_bytes",
        "pending_end",
        "recv_left",
        "recv_unread",
        "send_window",
    )

    def __init__(self, connection: Link, stream_id: int, head: Head, ended: bool) -> None:
        self.connection = connection
        self.id = stream_id
        self.ended = ended
        self.over = False
        self.held = False
        self.finishing = False
        self.content_left = head.content_length
        self.send_window = connection.sender.peer_window
        self.recv_left = connection.stream_window
        self.pending: deque[bytes | memoryview] | None = None
        self.pending_bytes = 0
        self.pending_end: bytes | None = None
        connection.streams[stream_id] = self

    # What a subclass answers to. None of them is called once the stream is over.

    def data_received(self, data: bytes) -> None:
        """Called with each piece of the request body. For the last piece, `ended` is already True."""

    def end_received(self) -> None:
        """Called when the client ends the stream, unless the end arrives together with data."""

    def lost(self) -> None:
        """Called when either side resets the stream or its connection is lost. `over` is already True."""

    def drained(self) -> None:
        """Called when the stream's unsent data falls from above LOW_WATER bytes to that level or less."""

"""One stream of an HTTP/2 connection, and what a stream asks of its connection. PURE."""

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
    """A header block that is sent often: its HEADERS frame around the stream id, ready made.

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
    """A call, as far as it matters to those behind it."""

    @property
    def answered(self) -> bool: ...


class Sending(Output, Protocol):
    peer_window: int
    """What the client lets a new stream send."""


class Link(Protocol):
    """A connection, as its streams know it."""

    streams: dict[int, Stream]
    limits: Limits
    turns: Turns
    peer: str
    transport_info: Callable[[str], Any]
    stream_window: int
    partial_bytes: int
    """Of requests that are not whole, on all streams: whoever holds some adds them."""

    def begun(self, size: int, /) -> None:
        """A request of so many bytes is under way."""

    def done(self, size: int, /) -> None:
        """It has its answer."""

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
    """One stream of a connection. Subclasses give it meaning through the five methods at the end.

    `ended`: the client has sent its last byte. `over`: our end is done, or the stream was reset or lost; then
    nothing is sent or received any more. `held`: the client's window is not opened again until `release`.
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
        """Some of the body. `ended` is True already if it is the last of it."""

    def end_received(self) -> None:
        """The client's last byte was before this; not called when it came along with data."""

    def lost(self) -> None:
        """The stream was reset by either side, or its connection lost. `over` is True already."""

    def drained(self) -> None:
        """The backlog has fallen to LOW_WATER or less after having been above it."""

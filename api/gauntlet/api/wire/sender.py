"""The sending half of an HTTP/2 connection: flow control, fair sharing, and one gathered output (RFC 9113,
5.2).

Rules:

- Everything to be sent is appended to one list, which the owner takes and writes once per loop turn. The
  first append of a turn calls `wake`.
- DATA leaves only within three bounds: the stream's window, the connection's window, and `budget`, the number
  of DATA bytes the owner is willing to hold for the socket until it says `refill`. What does not fit waits in
  its stream's queue; HEADERS, resets and acknowledgements never wait.
- Streams with waiting data take turns, one frame each. A stream whose own window is used up loses its turn
  until the window opens; it never holds up another.
- What ends a stream (trailers, or an empty last DATA frame) goes out right behind its last byte.
- Senders are told that their backlog is low only in `refill`, never from within their own or another's
  `send`.
- A small answer may pass streams that wait for budget, since it fits into what is left of it.
- Work that produces responses can be deferred (`put_off`) while more than ANSWERS bytes of complete responses
  wait for a client that does not read them. Large responses are also built one at a time (`in_line`), so
  that a hundred nearly complete ones are not in memory at once.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable
from struct import Struct

from gauntlet.api.wire import frames
from gauntlet.api.wire.hpack_cache import FORGET_TABLE
from gauntlet.api.wire.stream import Answered, Block, Stream
from gauntlet.api.wire.turns import Turns
from gauntlet.api.wire.types import LOW_WATER

BUDGET = 256 << 10
"""The most DATA bytes output between two `refill` calls, so that one connection cannot fill the memory."""

FRAME_COST = 4096
"""The minimum charge to the output budget, in bytes, for a DATA frame that had to wait.

This bounds the work when thousands of flow-control windows open by one byte each.
"""

ANSWERS = 4 << 20
"""The bytes of unsent complete responses above which a connection defers new work (`put_off`)."""

_UNARY = Struct(">BI")
_HEAD = frames.HEAD
_FRAME = frames.HEADER_SIZE


def _nobody(*_: object) -> None:
    """Does nothing. This replaces a `Sender`'s callbacks once its connection is closed."""


class Sender:
    """The sending half of a server's HTTP/2 connection: queues frames and applies flow control.

    `streams` are the open streams. The callback `wake` asks the owner to fetch the output with `take`; it is
    not called again while the flag `scheduled` is set. The callback `ended` is called when the last frame of
    a stream has been written.
    """

    __slots__ = (
        "_drained",
        "_ended",
        "_forget_table",
        "_large",
        "_making",
        "_put_off",
        "_wake",
        "answers",
        "backlog",
        "budget",
        "out",
        "peer_frame_size",
        "peer_window",
        "scheduled",
        "send_window",
        "sent_since_ping",
        "streams",
        "turns",
        "waiting",
    )

    def __init__(
        self,
        streams: dict[int, Stream],
        turns: Turns,
        wake: Callable[[], None],
        ended: Callable[[Stream], None],
    ) -> None:
        self._wake = wake
        self._ended = ended
        self.turns = turns
        self._drained: list[Stream] = []
        self._forget_table = False
        self._put_off: deque[Callable[[], None]] = deque()
        self._large: deque[tuple[Answered, Callable[[], None]]] = deque()
        self._making: Answered | None = None
        self.answers = 0
        self.out: list[bytes | memoryview] = []
        self.scheduled = False
        self.streams = streams
        self.waiting: OrderedDict[Stream, None] = OrderedDict()
        self.budget = BUDGET
        self.backlog = 0
        self.send_window = frames.DEFAULT_WINDOW
        self.peer_window = frames.DEFAULT_WINDOW
        self.peer_frame_size = frames.DEFAULT_FRAME_SIZE
        self.sent_since_ping = False

    # For the owner.

    def take(self) -> bytes:
        """Removes and returns the bytes that are ready to be written to the socket."""
        if not self.out:
            return b""
        data = b"".join(self.out)
        self.out.clear()
        return data

    def refill(self) -> None:
        """Allows the next batch of output, now that the socket has accepted the previous one from `take`.

        It resets the limit on bytes per batch, and resumes waiting data and deferred work.
        """
        self.budget = BUDGET
        if self.waiting:
            self.pump()
        if self._drained:
            drained, self._drained = self._drained, []
            for stream in drained:
                if not stream.over:
                    stream.drained()
        if self._put_off:
            self._catch_up()
        if self._large:
            self._make_large()

    def throttle(self) -> None:
        """Keeps further DATA queued in its streams until `refill`. Called when the socket is full."""
        self.budget = 0

    def let_go(self) -> None:
        """Drops the queued output, deferred work and callbacks once nothing can be sent any more.

        The sender, its owner and the connection form a reference cycle, which would otherwise keep the output
        in memory until garbage collection.
        """
        self.out.clear()
        self._put_off.clear()
        self._large.clear()
        self._making = None
        self._wake = self._ended = _nobody

    # For streams.

    def put_off(self, work: Callable[[], None]) -> None:
        """Defers `work` until the client has caught up with its responses. It never runs if the client
        leaves.
        """
        self._put_off.append(work)

    def in_line(self, call: Answered, work: Callable[[], None]) -> None:
        """Queues `work`, which builds a large response to `call`, so that only one is built at a time.

        It runs once the client has read most of the earlier responses, and is skipped if the call is over by
        then.
        """
        self._large.append((call, work))
        self._make_large()

    def _make_large(self) -> None:
        while self._large and self.answers <= ANSWERS and (self._making is None or self._making.answered):
            self._making, work = self._large.popleft()
            if not self._making.answered:
                work()

    @property
    def behind(self) -> bool:
        """Whether new work must be deferred with `put_off`, because the client is behind in reading
        responses.
        """
        return self.answers > ANSWERS or bool(self._put_off)

    def _catch_up(self) -> None:
        if self.turns.begin():
            while self._put_off and self.answers <= ANSWERS and not self.turns.spent():
                self._put_off.popleft()()
        if self._put_off and self.answers <= ANSWERS and not self.scheduled:
            self.scheduled = True
            self._wake()

    def write(self, data: bytes) -> None:
        self.out.append(data)
        if not self.scheduled:
            self.scheduled = True
            self._wake()

    def send_block(self, stream: Stream, block: Block) -> None:
        """Send a constant header block; one with END_STREAM goes behind what the stream has pending."""
        if stream.over:
            return
        if self._forget_table:
            self.send_headers(stream, block.block, block.end_stream)
            return
        data = block.prefix + stream.id.to_bytes(4) + block.block
        self._send_header_frames(stream, data, block.end_stream)

    def send_headers(self, stream: Stream, block: bytes, end_stream: bool) -> None:
        if stream.over:
            return
        if self._forget_table:
            self._forget_table = False
            block = FORGET_TABLE + block
        data = frames.header_frames(stream.id, block, end_stream, self.peer_frame_size)
        self._send_header_frames(stream, data, end_stream)

    def _send_header_frames(self, stream: Stream, data: bytes, end_stream: bool) -> None:
        self.sent_since_ping = True
        if not end_stream:
            self.write(data)
        elif stream.pending_bytes:
            stream.pending_end = data
            stream.finishing = True
            self.answers += stream.pending_bytes
        else:
            self.write(data)
            self._ended(stream)

    def send_data(self, stream: Stream, data: bytes) -> None:
        size = len(data)
        if stream.over or not size:
            return
        if (
            size <= self.budget
            and size <= stream.send_window
            and size <= self.send_window
            and size <= self.peer_frame_size
            and not stream.pending_bytes
        ):
            self.sent_since_ping = True
            self.budget -= size
            self.send_window -= size
            stream.send_window -= size
            self.write(_HEAD.pack(size << 8, 0, stream.id) + data)
            return
        if stream.pending is None:
            stream.pending = deque()
        stream.pending.append(data)
        stream.pending_bytes += size
        self.backlog += size
        self.waiting[stream] = None
        self.pump()

    def end_data(self, stream: Stream) -> None:
        """End the stream with an empty DATA frame (a response without trailers)."""
        if stream.over:
            return
        data = frames.frame(frames.DATA, frames.END_STREAM, stream.id)
        self._send_header_frames(stream, data, True)

    def send_unary(self, stream: Stream, opening: Block, flag: int, body: bytes, closing: Block) -> None:
        """Sends a whole unary response (headers, one gRPC message and trailers), in one piece if it fits."""
        if stream.over:
            return
        size = len(body) + 5
        if (
            size <= self.budget
            and size <= self.send_window
            and size <= stream.send_window
            and size <= self.peer_frame_size
            and not self._forget_table
            and not stream.pending_bytes
        ):
            self.sent_since_ping = True
            self.budget -= size
            self.send_window -= size
            stream_id = stream.id
            name = stream_id.to_bytes(4)
            self.out.append(
                b"".join(
                    (
                        opening.prefix,
                        name,
                        opening.block,
                        _HEAD.pack(size << 8, 0, stream_id),
                        _UNARY.pack(flag, size - 5),
                        body,
                        closing.prefix,
                        name,
                        closing.block,
                    )
                )
            )
            if not self.scheduled:
                self.scheduled = True
                self._wake()
            self._ended(stream)
            return
        self.send_block(stream, opening)
        self.send_data(stream, _UNARY.pack(flag, size - 5) + body)
        self.send_block(stream, closing)

    # Waiting data.

    def pump(self) -> None:
        """Sends the streams' queued data, one frame each in turn, until the HTTP/2 flow-control windows or
        the limit on buffered output stop it.
        """
        waiting = self.waiting
        while waiting and self.budget > 0 and self.send_window > 0:
            stream, _ = waiting.popitem(last=False)
            if stream.send_window <= 0 or stream.over:
                continue
            before = stream.pending_bytes
            self._send_piece(stream)
            if stream.pending_bytes:
                waiting[stream] = None
            elif stream.pending_end is not None:
                data, stream.pending_end = stream.pending_end, None
                self.write(data)
                self._ended(stream)
            if stream.pending_bytes <= LOW_WATER < before:
                self._drained.append(stream)

    def _send_piece(self, stream: Stream) -> None:
        """Put out one DATA frame of what the stream has pending."""
        size = min(stream.pending_bytes, stream.send_window, self.send_window, self.peer_frame_size)
        pending = stream.pending
        assert pending is not None
        pieces = self.out
        pieces.append(_HEAD.pack(size << 8, 0, stream.id))
        left = size
        while left:
            piece = pending[0]
            if len(piece) <= left:
                pieces.append(pending.popleft())
                left -= len(piece)
            else:
                view = memoryview(piece)
                pieces.append(view[:left])
                pending[0] = view[left:]
                left = 0
        stream.pending_bytes -= size
        stream.send_window -= size
        self.send_window -= size
        self.backlog -= size
        if stream.pending_end is not None:
            self.answers -= size
        self.budget -= max(size, FRAME_COST)
        self.sent_since_ping = True
        if not self.scheduled:
            self.scheduled = True
            self._wake()

    def drop_pending(self, stream: Stream) -> None:
        """Forget what a stream that is over still had to send."""
        self.waiting.pop(stream, None)
        self.backlog -= stream.pending_bytes
        if stream.pending_end is not None:
            self.answers -= stream.pending_bytes
        stream.pending = None
        stream.pending_bytes = 0
        stream.pending_end = None

    def open_window(self, stream: Stream | None, increment: int) -> bool:
        """Applies a WINDOW_UPDATE to `stream`, or to the connection if it is None, and sends waiting data.

        Returns False if the window would exceed 2^31 - 1.
        """
        if stream is None:
            self.send_window += increment
            if self.send_window > frames.LARGEST_WINDOW:
                return False
        else:
            stream.send_window += increment
            if stream.send_window > frames.LARGEST_WINDOW:
                return False
            if stream.pending_bytes:
                self.waiting[stream] = None
        if self.waiting:
            self.pump()
        return True

    def change_peer_window(self, window: int) -> bool:
        """Applies the peer's new INITIAL_WINDOW_SIZE by shifting every open stream's window, even below 0.

        Returns False if a window exceeds 2^31 - 1. The caller must call `pump` after acknowledging the
        change.
        """
        change = window - self.peer_window
        self.peer_window = window
        for stream in self.streams.values():
            stream.send_window += change
            if stream.send_window > frames.LARGEST_WINDOW:
                return False
            if change > 0 and stream.pending_bytes:
                self.waiting[stream] = None
        return True

    def forget_table(self) -> None:
        """Makes the next header block announce an HPACK dynamic table of size 0.

        Called when the peer changes the limit on that table's size.
        """
        self._forget_table = True

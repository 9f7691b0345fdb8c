"""One HTTP/2 connection, the server's side, as a state machine: bytes in, calls on streams, bytes out.

PURE: no clock, no socket. The owner calls `receive(data, now)` with whatever arrived, `take()` for what is to
be written, `refill()` when it was. How the input is cut into pieces makes no difference.

Rules (RFC 9113):

- The client begins with the preface and a SETTINGS frame (3.4). We begin with SETTINGS and a WINDOW_UPDATE.
- A header block is one HEADERS and its CONTINUATION frames with nothing between (6.10).
- Streams of the client have odd, rising numbers. A number above the highest seen is idle, and idle streams
  take only HEADERS and PRIORITY. A number that was passed over is closed for ever; using it is a
  PROTOCOL_ERROR, using one that was open before is STREAM_CLOSED (5.1).
- When we are done with a stream before the client is, it lingers: what the client still sends is ignored. At
  most LINGERING streams do so; the oldest is then reset. A stream we reset ourselves lingers the same way.
- A client's window is opened again by what has arrived, once half of it is used up; not while the stream is
  held, and that of the connection not while too many bytes of requests wait for responses: a cluster
  without a quorum answers none for seconds.
- A graceful end (6.8) is a GOAWAY that names no stream, a ping to learn when the client has read it, and a
  GOAWAY with the last stream that is served.
- A protocol violation resets the stream where the RFC says so. Otherwise it ends the connection: we send
  GOAWAY, and the owner closes the socket. Nothing is read after that.

Against hostile clients: a header block has a bounded number of frames and bytes. Frames that cause useless
work (resets, SETTINGS, empty DATA, small CONTINUATION, PRIORITY, unknown types) are rate-limited, and so are
pings (allowance.py). SETTINGS that move the windows of all open streams count more the more streams there
are. While responses pile up, input waits (SATURATED), and new streams are refused (Limits.backlog_bytes). A
burst of input is parsed only while the event loop's current turn has time left (turns.py).
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from gauntlet.api.wire import frames
from gauntlet.api.wire.allowance import PING_WITHOUT_STREAM, Allowance
from gauntlet.api.wire.frames import ConnectionFault, ErrorCode, Setting, StreamFault
from gauntlet.api.wire.hpack_cache import Head, HeaderDecoder
from gauntlet.api.wire.limits import Limits
from gauntlet.api.wire.sender import Sender
from gauntlet.api.wire.stream import Stream
from gauntlet.api.wire.turns import Turns
from gauntlet.api.wire.types import nothing_known

CONTINUATIONS = 64
SMALL_CONTINUATION = 1024
SKIPPED_RANGES = 64
LINGERING = 256
DRAIN_PING = b"gauntlet"
NOT_DRAINING, ABOUT_TO_DRAIN, DRAINING = range(3)
SATURATED = 4 << 20
WINDOWS_A_FRAME = 1000
"""How many stream windows a SETTINGS frame may adjust for the rate-limit cost of one frame."""
FRAMES_A_LOOK = 4
"""The number of frames that are parsed between two checks of the event loop's time budget."""
LITTLE, FEW_FRAMES = 1000, 12
"""Input of fewer than LITTLE bytes is parsed for FEW_FRAMES frames without checking the time budget.

Deferring so little would take as long as parsing it.
"""
LARGE_HEAD = 1024
FEW_STREAMS, BUSY_SECONDS = 8, 0.25
"""The thresholds for a lightly loaded client, whose single new call is favored (`Turns.favor`).

Such a client has had at most FEW_STREAMS open streams for the last BUSY_SECONDS.
"""

Accept = Callable[["Connection", int, Head, bool], object]

_unpack = frames.HEAD.unpack_from


class Connection:
    """The server side of one HTTP/2 connection, as a state machine without I/O.

    `accept(connection, stream id, head, ended)` is called for each request and creates its Stream. `wake()`
    is called when there is output to `take` and `scheduled` was not set. `pong(payload)` is called for each
    acknowledgement of a `ping`.
    """

    __slots__ = (
        "_accept",
        "_allowance",
        "_block",
        "_block_flags",
        "_block_frames",
        "_block_stream",
        "_buffer",
        "_busy_until",
        "_decoder",
        "_drain_state",
        "_head_bytes",
        "_large_heads",
        "_pong",
        "_preface_left",
        "_recv_left",
        "_settings_seen",
        "_skipped",
        "_under_way",
        "closing",
        "end_data",
        "in_line",
        "last_stream_id",
        "limits",
        "lingering",
        "max_streams",
        "now",
        "partial_bytes",
        "peer",
        "put_off",
        "send_block",
        "send_data",
        "send_headers",
        "send_unary",
        "sender",
        "stream_window",
        "streams",
        "transport_info",
        "turns",
        "write",
    )

    def __init__(
        self,
        accept: Accept,
        wake: Callable[[], None],
        limits: Limits,
        pong: Callable[[bytes], None] | None = None,
        turns: Turns | None = None,
    ) -> None:
        self.limits = limits
        self.turns = turns or Turns()
        self.streams: dict[int, Stream] = {}
        self.sender = sender = Sender(self.streams, self.turns, wake, self._sent)
        # As their own, so that a stream reaches them in one step.
        self.write, self.put_off, self.in_line = sender.write, sender.put_off, sender.in_line
        self.send_block, self.send_headers = sender.send_block, sender.send_headers
        self.send_data, self.end_data, self.send_unary = sender.send_data, sender.end_data, sender.send_unary
        self.now = 0.0
        self.closing = False
        self.last_stream_id = 0
        self.lingering: dict[int, bool] = {}
        self.stream_window = limits.stream_window
        self.max_streams = min(limits.max_concurrent_streams, limits.stream_ceiling)
        self._allowance = Allowance()
        self._drain_state = NOT_DRAINING
        self.partial_bytes = 0
        self.peer = ""  # where it comes from: host:port, and what its transport says
        self.transport_info: Callable[[str], Any] = nothing_known
        self._accept = accept
        self._pong = pong
        self._decoder = HeaderDecoder(limits.header_list_bytes)
        self._buffer = b""
        self._busy_until = 0.0
        self._preface_left = frames.PREFACE
        self._settings_seen = False
        self._recv_left = limits.connection_window
        self._under_way = 0  # bytes of requests
        self._block: list[bytes] | None = None
        self._block_stream = self._block_flags = self._block_frames = 0
        self._large_heads: dict[int, int] = {}  # bytes by stream, also of some that are over
        self._head_bytes = 0
        self._skipped: list[tuple[int, int]] = []

    # For the owner.

    def start(self, now: float) -> None:
        """Sends the server's preface: SETTINGS, and a WINDOW_UPDATE if the window exceeds the default."""
        self.now = now
        values: list[tuple[int, int]] = [
            (Setting.MAX_CONCURRENT_STREAMS, self.max_streams),
            (Setting.INITIAL_WINDOW_SIZE, self.stream_window),
            (Setting.MAX_HEADER_LIST_SIZE, self.limits.header_list_bytes),
        ]
        extra = self.limits.connection_window - frames.DEFAULT_WINDOW
        self.write(frames.settings(values) + (frames.window_update(0, extra) if extra > 0 else b""))

    @property
    def unparsed(self) -> bool:
        """Whether `receive` left complete frames unparsed. If so, call it again later with empty data."""
        buffer = self._buffer
        if len(buffer) < frames.HEADER_SIZE or self.closing:
            return False
        return len(buffer) >= frames.HEADER_SIZE + int.from_bytes(buffer[:3])

    def receive(self, data: bytes, now: float, stop_saturated: bool = True) -> None:
        """Parses and handles bytes from the client. Invalid input never raises an exception.

        Parsing stops early when the event loop's current turn has used its time, and with `stop_saturated`
        also when too much output is waiting. See `unparsed`.
        """
        if self.closing:
            return
        self.now = now
        if self._preface_left:
            data = self._match_preface(data)
        if self._buffer:
            data = self._buffer + data
            self._buffer = b""
        if not data:
            return
        known = self.last_stream_id
        try:
            position = self._parse(data, stop_saturated)
        except ConnectionFault as fault:
            self.fail(fault.code, fault.reason.encode())
            return
        if len(self.streams) > FEW_STREAMS:
            self._busy_until = now + BUSY_SECONDS
        if position < len(data) and not self.closing:
            self._buffer = data[position:] if position else data
        elif 0 < self.last_stream_id - known <= 2 and now >= self._busy_until:
            self.turns.favor()

    def fail(self, code: ErrorCode, debug: bytes = b"") -> None:
        """Sends GOAWAY, aborts all streams and sets `closing`.

        The owner must close the socket once the output is written.
        """
        if self.closing:
            return
        self.write(frames.goaway(self.last_stream_id, code, debug))
        self.closing = True
        self.lose_all()

    def lose_all(self) -> None:
        """Marks the connection as closing, drops all its streams and notifies them that they are lost."""
        self.closing = True
        self._buffer = b""
        streams = [stream for stream in self.streams.values() if not stream.over]
        self.streams.clear()
        self.lingering.clear()
        for stream in streams:
            stream.over = True
            self.sender.drop_pending(stream)
        self.turns.run(self._tell_lost(streams))

    def _tell_lost(self, streams: list[Stream]) -> Iterator[None]:
        """Calls `lost` on each stream, yielding after each because there may be very many.

        An exception from one stream is reported and does not stop the others from being notified.
        """
        for stream in streams:
            try:
                stream.lost()
            except Exception as error:
                self.turns.report(error)
            yield

    def drain(self) -> None:
        """Begins a graceful shutdown (RFC 9113, 6.8).

        Open streams continue. New streams are refused once the client has acknowledged the shutdown.
        """
        if self._drain_state or self.closing:
            return
        self._drain_state = ABOUT_TO_DRAIN
        self.write(frames.goaway(frames.LARGEST_WINDOW, ErrorCode.NO_ERROR) + frames.ping(DRAIN_PING))

    def _drain_heard(self) -> None:
        """Sends the final GOAWAY once the client has acknowledged the shutdown. Later streams are refused."""
        if self._drain_state == ABOUT_TO_DRAIN:
            self._drain_state = DRAINING
            self.write(frames.goaway(self.last_stream_id, ErrorCode.NO_ERROR))

    @property
    def takes_no_more(self) -> bool:
        """Whether the client has acknowledged a graceful shutdown, so that new streams are refused."""
        return self._drain_state == DRAINING

    @property
    def drained_out(self) -> bool:
        """Whether a graceful shutdown is complete: no streams are open and all output is sent."""
        return self.takes_no_more and not self.streams and not self.sender.backlog

    def ping(self, payload: bytes) -> None:
        self.write(frames.ping(payload))

    def let_go(self) -> None:
        """Drops the callbacks to the connection's owner, after the owner has closed."""
        self.sender.let_go()
        self._pong = None

    # For streams.

    def _sent(self, stream: Stream) -> None:
        """Marks `stream` as over and removes it, after the server's last frame on it has been written."""
        stream.over = True
        self.streams.pop(stream.id, None)
        if not stream.ended:
            self._linger(stream.id, False)

    def reset(self, stream: Stream, code: ErrorCode) -> None:
        """Ends a stream at once with RST_STREAM. The stream's `lost` is not called, since the caller
        knows.
        """
        if stream.over:
            return
        stream.over = True
        self.streams.pop(stream.id, None)
        self.sender.drop_pending(stream)
        self.write(frames.rst_stream(stream.id, code))
        self._linger(stream.id, True)

    def begun(self, size: int) -> None:
        self._under_way += size

    def done(self, size: int) -> None:
        self._under_way -= size
        if 2 * self._recv_left < self.limits.connection_window and not self.closing:
            self._open_window()

    def _open_window(self) -> None:
        if self._under_way <= self.limits.under_way_bytes:
            window = self.limits.connection_window
            self.write(frames.window_update(0, window - self._recv_left))
            self._recv_left = window

    def consume(self, stream: Stream) -> None:
        """Sends a WINDOW_UPDATE for `stream` once half of its window is used, unless it is held or ending."""
        if stream.held or stream.ended or stream.over:
            return
        missing = self.stream_window - stream.recv_left
        if missing * 2 >= self.stream_window:
            stream.recv_left = self.stream_window
            self.write(frames.window_update(stream.id, missing))

    def release(self, stream: Stream) -> None:
        """Clears `stream.held`, so that the client gets flow-control window for the stream again."""
        stream.held = False
        self.consume(stream)

    def _linger(self, stream_id: int, was_reset: bool) -> None:
        lingering = self.lingering
        lingering[stream_id] = was_reset
        if len(lingering) > LINGERING:
            oldest = next(iter(lingering))
            if not lingering.pop(oldest):
                self.write(frames.rst_stream(oldest, ErrorCode.NO_ERROR))

    def _lose(self, stream: Stream) -> None:
        if not stream.over:
            stream.over = True
            self.sender.drop_pending(stream)
            stream.lost()

    def _reset_for(self, stream_id: int, fault: StreamFault) -> None:
        """Resets a stream for a client's protocol error, and charges the reset to the client's rate limit."""
        self._pay(1.0)
        stream = self.streams.pop(stream_id, None)
        self.write(frames.rst_stream(stream_id, fault.code))
        self._linger(stream_id, True)
        if stream is not None:
            self._lose(stream)

    # Receiving.

    def _match_preface(self, data: bytes) -> bytes:
        left = self._preface_left
        size = min(len(left), len(data))
        if data[:size] != left[:size]:
            self.fail(ErrorCode.PROTOCOL_ERROR, b"invalid preface")
            return b""
        self._preface_left = left[size:]
        return data[size:]

    def _parse(self, data: bytes, stop_saturated: bool) -> int:
        """Handle the whole frames in `data`; returns where the rest begins."""
        position = 0
        last = len(data) - frames.HEADER_SIZE
        turns = self.turns
        if last >= LITTLE and not turns.begin():
            return 0
        look = FRAMES_A_LOOK if last >= LITTLE else FEW_FRAMES
        while position <= last:
            if look == 0:
                if turns.spent():
                    break
                look = FRAMES_A_LOOK
            look -= 1
            word, flags, stream_id = _unpack(data, position)
            size = word >> 8
            if size > frames.DEFAULT_FRAME_SIZE:
                raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "frame larger than allowed")
            start = position + 9
            stop = start + size
            if stop - 9 > last:
                break
            payload = data[start:stop]
            kind = word & 0xFF
            stream_id &= 0x7FFFFFFF
            try:
                if self._block is not None and kind != frames.CONTINUATION:
                    raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "header block interrupted")
                if kind == 0:
                    self._data(stream_id, flags, payload)
                elif kind == 1:
                    if flags & 0x2C == 4:
                        self._header_block(stream_id, flags, payload)
                    else:
                        self._headers(stream_id, flags, payload)
                elif kind < 10:
                    if not self._settings_seen and kind != frames.SETTINGS:
                        raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "the first frame is not SETTINGS")
                    _HANDLERS[kind](self, stream_id, flags, payload)
                    if kind == frames.SETTINGS and self.streams:  # may have moved all their windows
                        look = 0
                else:
                    self._pay(1.0)
            except StreamFault as fault:
                self._reset_for(stream_id, fault)
            position = stop
            if self.closing or (stop_saturated and self.sender.backlog > SATURATED):
                break
        return position

    def _data(self, stream_id: int, flags: int, payload: bytes) -> None:
        size = len(payload)
        left = self._recv_left - size
        if left < 0:
            raise ConnectionFault(ErrorCode.FLOW_CONTROL_ERROR, "more DATA than the connection's window")
        self._recv_left = left
        if left + left < self.limits.connection_window:
            self._open_window()
        stream = self.streams.get(stream_id)
        if stream is None:
            self._data_for_none(stream_id, flags)
            return
        if flags & frames.PADDED:
            payload = frames.unpad(payload, flags)
        if stream.ended:
            raise StreamFault(ErrorCode.STREAM_CLOSED, "DATA after the end of the stream")
        stream.recv_left -= size
        if stream.recv_left < 0:
            raise StreamFault(ErrorCode.FLOW_CONTROL_ERROR, "more DATA than the stream's window")
        ended = flags & 1
        if stream.content_left is not None:
            stream.content_left -= len(payload)
            if stream.content_left < 0 or (ended and stream.content_left):
                raise StreamFault(ErrorCode.PROTOCOL_ERROR, "content-length is not kept")
        if ended:
            stream.ended = True
            if payload:
                stream.data_received(payload)
            else:
                stream.end_received()
        elif payload:
            stream.data_received(payload)
            self.consume(stream)
        else:
            self._pay(1.0)
            self.consume(stream)

    def _data_for_none(self, stream_id: int, flags: int) -> None:
        """Handles an HTTP/2 DATA frame for a stream that is not open.

        The frame is ignored if the server was done with the stream before the client was (the stream
        "lingers"). Otherwise it raises a protocol error.
        """
        was_reset = self.lingering.get(stream_id)
        if was_reset is not None:
            if flags & 1 and not was_reset:
                del self.lingering[stream_id]
            return
        self._refuse_idle(stream_id)
        raise StreamFault(ErrorCode.STREAM_CLOSED, "DATA for a closed stream")

    def _headers(self, stream_id: int, flags: int, payload: bytes) -> None:
        """Handles a HEADERS frame that has padding or a priority, or is only the start of a header block."""
        if stream_id == 0:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "HEADERS on stream 0")
        fragment = frames.unpad(payload, flags)
        if flags & frames.PRIORITY_FLAG:
            if len(fragment) < 5:
                raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "HEADERS too short for its priority")
            if frames.depends_on(fragment) == stream_id:
                # The block cannot be left out: the table's state would be lost. So the connection goes.
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "stream depends on itself")
            fragment = fragment[5:]
        if flags & frames.END_HEADERS:
            self._header_block(stream_id, flags, fragment)
            return
        self._block = [fragment]
        self._block_stream = stream_id
        self._block_flags = flags
        self._block_frames = 0

    def _continuation(self, stream_id: int, flags: int, payload: bytes) -> None:
        if self._block is None or stream_id != self._block_stream:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "CONTINUATION out of place")
        self._block.append(payload)
        self._block_frames += 1
        if len(payload) < SMALL_CONTINUATION and not flags & frames.END_HEADERS:
            self._pay(1.0)
        whole = sum(map(len, self._block))
        if self._block_frames > CONTINUATIONS or whole > self.limits.header_list_bytes:
            raise ConnectionFault(ErrorCode.ENHANCE_YOUR_CALM, "header block too large")
        if flags & frames.END_HEADERS:
            block = b"".join(self._block)
            self._block = None
            self._header_block(stream_id, self._block_flags, block)

    def _header_block(self, stream_id: int, flags: int, block: bytes) -> None:
        """Handles a complete header block, which either starts a request or holds a request's trailers."""
        decoder = self._decoder
        head = decoder.blocks.get(block)
        if head is None:
            head = decoder.decode(block)
        ended = flags & 1
        if stream_id > self.last_stream_id:
            if not stream_id & 1:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "a client's stream has an even number")
            if not self._settings_seen:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "the first frame is not SETTINGS")
            if stream_id - self.last_stream_id > 2:
                self._skip(stream_id)
            self.last_stream_id = stream_id
            if head.malformed is not None:
                raise StreamFault(ErrorCode.PROTOCOL_ERROR, head.malformed)
            if ended and head.content_length:
                raise StreamFault(ErrorCode.PROTOCOL_ERROR, "content-length is not kept")
            if len(self.streams) >= self.max_streams or self._drain_state == DRAINING:
                raise StreamFault(ErrorCode.REFUSED_STREAM, "too many streams")
            if self.sender.backlog > self.limits.backlog_bytes:
                raise StreamFault(ErrorCode.ENHANCE_YOUR_CALM, "take your answers first")
            if head.size > LARGE_HEAD:
                self._count_head(stream_id, head.size)
            self._accept(self, stream_id, head, bool(ended))
            return
        stream = self.streams.get(stream_id)
        if stream is None:
            self._trailers_for_none(stream_id, ended)
            return
        if stream.ended:
            raise StreamFault(ErrorCode.STREAM_CLOSED, "HEADERS after the end of the stream")
        if not ended or head.bad_trailers is not None or stream.content_left:
            raise StreamFault(ErrorCode.PROTOCOL_ERROR, head.bad_trailers or "malformed trailers")
        stream.ended = True
        stream.end_received()

    def _count_head(self, stream_id: int, size: int) -> None:
        """Counts a new stream's large headers against the limit for all open streams.

        A call keeps its headers in memory while it is open. Raises ConnectionFault if they are too large in
        sum.
        """
        most, heads = self.limits.open_header_bytes, self._large_heads
        if self._head_bytes > most or len(heads) > 2 * len(self.streams):
            heads = self._large_heads = {each: heads[each] for each in heads if each in self.streams}
            self._head_bytes = sum(heads.values())
            if 2 * self._head_bytes > most:
                raise ConnectionFault(ErrorCode.ENHANCE_YOUR_CALM, "the headers of open calls are too large")
        heads[stream_id] = size
        self._head_bytes += size

    def _trailers_for_none(self, stream_id: int, ended: int) -> None:
        was_reset = self.lingering.get(stream_id)
        if was_reset is not None:
            if ended and not was_reset:
                del self.lingering[stream_id]
            return
        if stream_id & 1 and not any(low <= stream_id <= high for low, high in self._skipped):
            raise ConnectionFault(ErrorCode.STREAM_CLOSED, "HEADERS for a closed stream")
        raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "stream numbers must rise")

    def _skip(self, stream_id: int) -> None:
        """Records the stream IDs that the client skipped before `stream_id`."""
        self._skipped.append((self.last_stream_id + 1, stream_id - 1))
        if len(self._skipped) > SKIPPED_RANGES:
            del self._skipped[0]

    def _priority(self, stream_id: int, flags: int, payload: bytes) -> None:
        if stream_id == 0:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "PRIORITY on stream 0")
        self._pay(1.0)
        if len(payload) != 5:
            raise StreamFault(ErrorCode.FRAME_SIZE_ERROR, "PRIORITY is not 5 bytes long")
        if frames.depends_on(payload) == stream_id:
            raise StreamFault(ErrorCode.PROTOCOL_ERROR, "stream depends on itself")

    def _rst_stream(self, stream_id: int, flags: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "RST_STREAM is not 4 bytes long")
        self._refuse_idle(stream_id)
        stream = self.streams.pop(stream_id, None)
        if stream is not None:
            self._lose(stream)
        if stream is not None or self.lingering.pop(stream_id, None) is None:
            self._pay(1.0)

    def _settings(self, stream_id: int, flags: int, payload: bytes) -> None:
        if stream_id != 0:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "SETTINGS on a stream")
        if flags & frames.ACK:
            if payload:
                raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "SETTINGS ACK with a payload")
            if not self._settings_seen:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "the first frame is not SETTINGS")
            self._pay(1.0)
            return
        values = frames.parse_settings(payload)
        self._settings_seen = True
        self._pay(1.0 + len(payload) / 100)
        for name, value in values.items():
            if name == Setting.INITIAL_WINDOW_SIZE:
                self._pay(len(self.streams) / WINDOWS_A_FRAME)
                if not self.sender.change_peer_window(value):
                    raise ConnectionFault(ErrorCode.FLOW_CONTROL_ERROR, "a stream's window passes 2^31-1")
            elif name == Setting.MAX_FRAME_SIZE:
                self.sender.peer_frame_size = value
            elif name == Setting.HEADER_TABLE_SIZE:
                self.sender.forget_table()
        self.write(frames.SETTINGS_ACK)
        self.sender.pump()

    def _push_promise(self, stream_id: int, flags: int, payload: bytes) -> None:
        raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "a client cannot promise")

    def _ping(self, stream_id: int, flags: int, payload: bytes) -> None:
        if stream_id != 0:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "PING on a stream")
        if len(payload) != 8:
            raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "PING is not 8 bytes long")
        if flags & frames.ACK:
            self._pay(1.0)
            if payload == DRAIN_PING:
                self._drain_heard()
            elif self._pong is not None:
                self._pong(payload)
            return
        self.write(frames.ping(payload, ack=True))
        earned, self.sender.sent_since_ping = self.sender.sent_since_ping, False
        lawful = self.streams or self.limits.keepalive_without_stream
        agreed = self.limits.keepalive_min_time if lawful else PING_WITHOUT_STREAM
        self._allowance.ping(self.now, agreed, earned)

    def _goaway(self, stream_id: int, flags: int, payload: bytes) -> None:
        if stream_id != 0:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "GOAWAY on a stream")
        if len(payload) < 8:
            raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "GOAWAY is too short")
        self._pay(1.0)

    def _window_update(self, stream_id: int, flags: int, payload: bytes) -> None:
        if len(payload) != 4:
            raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "WINDOW_UPDATE is not 4 bytes long")
        increment = frames.u32(payload) & frames.STREAM_MASK
        if stream_id == 0:
            if increment == 0:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "WINDOW_UPDATE of 0")
            if not self.sender.open_window(None, increment):
                raise ConnectionFault(ErrorCode.FLOW_CONTROL_ERROR, "the window passes 2^31-1")
            return
        stream = self.streams.get(stream_id)
        if stream is None:
            self._refuse_idle(stream_id)
            return
        if increment == 0:
            raise StreamFault(ErrorCode.PROTOCOL_ERROR, "WINDOW_UPDATE of 0")
        if not self.sender.open_window(stream, increment):
            raise StreamFault(ErrorCode.FLOW_CONTROL_ERROR, "the stream's window passes 2^31-1")

    def _pay(self, price: float) -> None:
        self._allowance.pay(price, self.now)

    def _refuse_idle(self, stream_id: int) -> None:
        if stream_id > self.last_stream_id or not stream_id & 1:
            raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "frame for an idle stream")


_HANDLERS: dict[int, Callable[[Connection, int, int, bytes], None]] = {
    frames.PRIORITY: Connection._priority,
    frames.RST_STREAM: Connection._rst_stream,
    frames.SETTINGS: Connection._settings,
    frames.PUSH_PROMISE: Connection._push_promise,
    frames.PING: Connection._ping,
    frames.GOAWAY: Connection._goaway,
    frames.WINDOW_UPDATE: Connection._window_update,
    frames.CONTINUATION: Connection._continuation,
}

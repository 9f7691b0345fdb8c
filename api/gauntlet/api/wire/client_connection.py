"""A client's HTTP/2 connection and the gRPC calls on it (RFC 9113; "gRPC over HTTP2").

It has no socket or clock of its own: a `Loop` and a `Transport` drive it as asyncio drives a protocol.

Rules:
1. DATA is sent within three bounds: the stream's window, the connection's, and what the socket accepts.
   Streams that wait take turns, one frame each.
2. A stream's window is opened again as its messages arrive, unless WINDOW bytes of them wait for a reader.
3. While calls are open, a connection that was silent for `ping_seconds` is pinged, and given up when it stays
   silent for `pong_seconds` more. With `ping_idle`, this goes on after the last call.
4. What a connection sends in one turn of the event loop is one write, except for long messages. Output that
   is triggered by responses is written as soon as all of those responses are read.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Callable, Generator, Sequence
from struct import Struct
from typing import Any, Protocol
from urllib.parse import unquote_to_bytes

from gauntlet.api.errors import Code, RpcError, classify
from gauntlet.api.wire import frames
from gauntlet.api.wire.frames import (
    DATA,
    END_HEADERS,
    END_STREAM,
    HEAD,
    HEADER_SIZE,
    HEADERS,
    ConnectionFault,
    ErrorCode,
    Setting,
)
from gauntlet.api.wire.hpack_cache import FORGET_TABLE, HeaderTable, encode_headers
from gauntlet.api.wire.hpack_decoder import TABLE_BYTES, Field, HpackDecoder, HpackFault, ListTooLarge
from gauntlet.api.wire.origin import Origin

RECONNECT_SECONDS = 0.2  # after a dial that failed
WINDOW = 1 << 20
CONNECTION_WINDOW = 16 << 20
HEADER_LIST_BYTES = 1 << 20
CACHED_BLOCKS = 256

Metadata = Sequence[tuple[str, str]]

_PREFIX = Struct(">BI")
_DATA_HEAD = Struct(">IBIBI")  # of a frame, and of the one message in it
_TRAILERS = END_HEADERS | END_STREAM  # their usual flags
_LAST_STREAM = frames.STREAM_MASK - 1
# "gRPC over HTTP2", the table of HTTP/2 error codes; what is not in it is INTERNAL.
RESET_CODES: dict[int, Code] = {
    ErrorCode.REFUSED_STREAM: Code.UNAVAILABLE,
    ErrorCode.CANCEL: Code.CANCELLED,
    ErrorCode.ENHANCE_YOUR_CALM: Code.RESOURCE_EXHAUSTED,
    ErrorCode.INADEQUATE_SECURITY: Code.PERMISSION_DENIED,
}
# "HTTP to gRPC Status Code Mapping"; what is not in it is UNKNOWN.
HTTP_CODES = {
    b"400": Code.INTERNAL,
    b"401": Code.UNAUTHENTICATED,
    b"403": Code.PERMISSION_DENIED,
    b"404": Code.UNIMPLEMENTED,
    b"429": Code.UNAVAILABLE,
    b"502": Code.UNAVAILABLE,
    b"503": Code.UNAVAILABLE,
    b"504": Code.UNAVAILABLE,
}

NO_CONNECTION = RpcError(Code.UNAVAILABLE, "there is no connection", definite=True)
COMPRESSED = RpcError(Code.INTERNAL, "an unrequested compressed response")

Answered = Callable[[bytes | RpcError], None]


class Future[T](Protocol):
    def done(self) -> bool: ...
    def set_result(self, result: T, /) -> None: ...
    def set_exception(self, error: BaseException, /) -> None: ...
    def exception(self) -> BaseException | None: ...
    def __await__(self) -> Generator[Any, None, T]: ...


class Timer(Protocol):
    def cancel(self) -> None: ...


class Loop(Protocol):
    """What a connection uses of an event loop. Names and meanings are asyncio's."""

    def time(self) -> float: ...
    def call_soon(self, callback: Callable[[], None], /) -> object: ...
    def call_later(self, seconds: float, callback: Callable[[], None], /) -> Timer: ...
    def create_future(self) -> Future[Any]: ...


class Transport(Protocol):
    def write(self, data: bytes, /) -> None: ...
    def is_closing(self) -> bool: ...
    def close(self) -> None: ...
    def abort(self) -> None: ...
    def get_extra_info(self, name: str, /) -> object: ...


def request_fields(origin: Origin, path: str) -> list[Field]:
    """Returns the header fields that every gRPC call of the method `path` sends."""
    return [
        (b":method", b"POST"),
        (b":scheme", b"https" if origin.scheme.endswith("s") else b"http"),
        (b":path", path.encode()),
        (b":authority", origin.authority.encode()),
        (b"te", b"trailers"),
        (b"content-type", b"application/grpc"),
        (b"user-agent", b"etcd-gauntlet"),
    ]


def _timeout_text(seconds: float) -> bytes:
    """Formats `seconds` as the value of a `grpc-timeout` header, which has at most eight digits."""
    if seconds < 0.001:
        return b"%du" % max(1, math.ceil(seconds * 1e6))
    ms = math.ceil(seconds * 1000)
    return b"%dm" % ms if ms < 10**8 else b"%dS" % (ms // 1000)


def request_head(origin: Origin, path: str, timeout: float | None, metadata: Metadata) -> bytes:
    """The header block that begins a call; `timeout` in seconds."""
    fields = request_fields(origin, path)
    if timeout is not None:
        fields.append((b"grpc-timeout", _timeout_text(timeout)))
    fields += [(name.lower().encode(), value.encode(errors="surrogateescape")) for name, value in metadata]
    return encode_headers(fields)


def dial_failure(origin: Origin, error: Exception, seconds: float) -> RpcError:
    """Returns the RpcError that calls get when a connection attempt fails with `error`.

    `seconds` is the timeout that the attempt had.
    """
    reason = f"no connection within {seconds:g} s" if isinstance(error, TimeoutError) else error
    text = f"failed to connect to all addresses; last error: {origin.authority}: {reason}"
    return classify(Code.UNAVAILABLE, text)


class _Call:
    """The client-side state of one gRPC call, shared by unary and streaming calls."""

    __slots__ = (
        "_connection",
        "_ended",
        "_missing",
        "_partial",
        "_path",
        "_timer",
        "_unreported",
        "half_closed",
        "id",
        "pending",
        "pending_end",
        "send_window",
    )

    def __init__(self, connection: ClientConnection, path: str, timeout: float | None) -> None:
        self.id = self.send_window = 0  # until it begins
        self.pending = b""
        self.pending_end = False
        self.half_closed = False
        self._connection = connection
        self._path = path
        self._partial: list[bytes] = []  # of a message; joined once, however long it is
        self._missing = 0  # bytes until it is whole, once that is known
        self._unreported = 0  # bytes that the server may not send again yet
        self._ended = False
        self._timer = None if timeout is None else connection.loop.call_later(timeout, self._expire)

    @property
    def all_sent(self) -> bool:
        return self.half_closed and not self.pending

    def cancel(self) -> None:
        """End the call, if it is still going on."""
        self.reset(RpcError(Code.CANCELLED, "the stream is closed"))

    def reset(self, failure: RpcError) -> None:
        """Aborts the call from the client side: sends RST_STREAM and ends the call with `failure`."""
        if not self._ended:
            self._connection.forget(self, ErrorCode.CANCEL)
            self.end(failure)

    def _expire(self) -> None:
        self.reset(RpcError(Code.DEADLINE_EXCEEDED, "Deadline Exceeded"))

    def _joined(self, data: bytes) -> bytes:
        """Appends `data` to a partial message and returns all its bytes, or b"" if some are missing."""
        self._partial.append(data)
        self._missing -= len(data)
        if self._missing > 0:
            return b""
        pieces, self._partial = self._partial, []
        return b"".join(pieces)

    # What the connection calls.

    def data_received(self, data: bytes) -> None:
        """Handles the payload of a DATA frame. Each subclass assembles messages in its own way."""
        raise NotImplementedError

    def written(self) -> None:
        """Called when all of the call's pending data has been written."""

    def headers_received(self, fields: dict[bytes, bytes], ended: bool) -> None:
        status = fields.get(b":status", b"200")
        if status != b"200" and b"grpc-status" not in fields:
            code = HTTP_CODES.get(status, Code.UNKNOWN)
            text = f"unexpected HTTP status {status.decode('latin-1')}"
            if not ended:
                self._connection.forget(self, ErrorCode.CANCEL)
            self.end(classify(code, text, self._path))
        elif ended:
            self._end_with(fields)

    def _end_with(self, trailers: dict[bytes, bytes]) -> None:
        given = trailers.get(b"grpc-status", b"")
        if given == b"0":
            self.end(RpcError(Code.INTERNAL, "a truncated response") if self._partial else None)
            return
        text = unquote_to_bytes(trailers.get(b"grpc-message", b"")).decode("utf-8", "replace")
        if not given.isdigit():
            self.end(RpcError(Code.UNKNOWN, "the server ended the call without a status"))
        else:
            self.end(classify(int(given), text, self._path))

    def end(self, failure: RpcError | None) -> None:
        """Marks the call as ended and cancels its timeout. `failure` is None if the call succeeded."""
        self._ended = True
        if self._timer is not None:
            self._timer.cancel()


class UnaryCall(_Call):
    """A client's gRPC call with one request. The callback `done` gets the response or the RpcError."""

    __slots__ = ("_answer", "_done", "heard")

    def __init__(
        self, connection: ClientConnection, path: str, timeout: float | None, done: Answered
    ) -> None:
        _Call.__init__(self, connection, path, timeout)
        self._answer: bytes | None = None
        self._done = done
        self.heard = False  # any DATA

    def succeed(self, answer: bytes) -> None:
        """Completes the call with the response `answer`.

        This replaces `data_received` and `end` when the response and the trailers arrive together.
        """
        _Call.end(self, None)
        self._done(answer)

    def data_received(self, data: bytes) -> None:
        self.heard = True
        size = len(data)
        if self._partial:
            data = self._joined(data)
        if len(data) >= 5:
            compressed, length = _PREFIX.unpack_from(data)
            if compressed:
                self.reset(COMPRESSED)
                return
            if len(data) >= 5 + length:
                if self._answer is not None or len(data) > 5 + length:
                    self.reset(RpcError(Code.INTERNAL, "the server responded to a unary call twice"))
                    return
                self._answer = data[5:]
                return
            self._missing = 5 + length - len(data)
        if data:
            self._partial.append(data)
        self._unreported += size
        if self._unreported >= WINDOW // 2:
            self._connection.write(frames.window_update(self.id, self._unreported))
            self._unreported = 0

    def end(self, failure: RpcError | None) -> None:
        if self._ended:
            return
        super().end(failure)
        if failure is None and self._answer is None:
            failure = RpcError(Code.INTERNAL, "the server ended the call without a response")
        self._done(failure or self._answer or b"")


class ClientStream(_Call):
    """A client's streaming gRPC call. At most one task may send, and one receive, at the same time."""

    __slots__ = ("_failure", "_messages", "_reader", "_unread", "_writer")

    def __init__(self, connection: ClientConnection, path: str, timeout: float | None) -> None:
        super().__init__(connection, path, timeout)
        self._messages: deque[bytes] = deque()
        self._unread = 0  # bytes of messages that wait
        self._failure: RpcError | None = None
        self._reader: Future[None] | None = None
        self._writer: Future[None] | None = None

    async def send(self, message: bytes) -> None:
        """Sends a message and waits until the transport has it. Raises RpcError if the call has ended."""
        self.post(message)
        while self.pending:
            if self._ended:
                raise self._ending()
            self._writer = self._connection.loop.create_future()
            await self._writer

    def post(self, message: bytes) -> None:
        """Send a message without waiting for the transport."""
        if self._ended or self.half_closed:
            raise self._ending()
        self._connection.send(self, _PREFIX.pack(0, len(message)) + message, False)

    async def half_close(self) -> None:
        """Tell the server that nothing more will be sent."""
        if not (self._ended or self.half_closed):
            self.half_closed = True
            self._connection.send(self, b"", True)

    async def receive(self) -> bytes | None:
        """Returns the next message, or None if the call ended with OK. Raises RpcError if it failed."""
        while not self._messages:
            if self._ended:
                if self._failure is not None:
                    raise self._failure.fresh()
                return None
            self._reader = self._connection.loop.create_future()
            await self._reader
        message = self._messages.popleft()
        self._unread -= len(message)
        if self._unreported and not self._ended:
            self._open_window(0)
        return message

    def cancel(self) -> None:
        super().cancel()
        self._messages.clear()

    # What the connection calls.

    def data_received(self, data: bytes) -> None:
        size = len(data)
        if self._partial:
            data = self._joined(data)
        position = 0
        while len(data) - position >= 5:
            compressed, length = _PREFIX.unpack_from(data, position)
            if compressed:
                self.reset(COMPRESSED)
                return
            stop = position + 5 + length
            if stop > len(data):
                self._missing = stop - len(data)
                break
            self._messages.append(data[position + 5 : stop])
            self._unread += length
            position = stop
        if position < len(data):
            self._partial.append(data[position:])
        self._open_window(size)
        if self._messages:
            self._wake(self._reader)

    def end(self, failure: RpcError | None) -> None:
        if self._ended:
            return
        super().end(failure)
        self._failure = failure
        self._wake(self._reader)
        self.written()

    def written(self) -> None:
        self._wake(self._writer)

    # Inside.

    def _ending(self) -> RpcError:
        return self._failure.fresh() if self._failure else RpcError(Code.CANCELLED, "the stream has ended")

    def _open_window(self, received: int) -> None:
        self._unreported += received
        if self._unreported >= WINDOW // 2 and self._unread < WINDOW:
            self._connection.write(frames.window_update(self.id, self._unreported))
            self._unreported = 0

    @staticmethod
    def _wake(waiter: Future[None] | None) -> None:
        if waiter is not None and not waiter.done():
            waiter.set_result(None)


class ClientConnection:
    """A gRPC client's HTTP/2 connection.

    `takes_calls` is true from the server's SETTINGS until the connection is lost or receives GOAWAY.
    """

    def __init__(self, loop: Loop, ping_seconds: float, pong_seconds: float, ping_idle: bool = False) -> None:
        self._ping_seconds = ping_seconds
        self._pong_seconds = pong_seconds
        self._ping_idle = ping_idle
        self.loop = loop
        self.settled: Future[None] = self.loop.create_future()
        self.takes_calls = False
        self._transport: Transport | None = None
        self._out: list[bytes] = []
        self._streams: dict[int, _Call] = {}
        self._waiting: dict[_Call, None] = {}
        self._next_id = 1
        self._most_streams = math.inf
        self._ended: Future[None] | None = None
        self._blocked = False
        self._send_window = self._first_window = frames.DEFAULT_WINDOW
        self._frame_size = frames.DEFAULT_FRAME_SIZE
        self._unreported = 0
        self._buffer = b""
        self._block: tuple[int, int, bytes] | None = None
        self._decoder = HpackDecoder(HEADER_LIST_BYTES)
        self._blocks: dict[bytes, dict[bytes, bytes]] = {}
        self._openings: set[bytes] = set()  # those of them that only say that an answer begins
        self._success = b""  # the last of them with the status OK
        self.table = HeaderTable()  # the server's, of what we send
        self._forget_table = False
        self._reading = False
        self._heard = 0.0
        self._timer: Timer | None = None

    # For the channel.

    @property
    def full(self) -> bool:
        return len(self._streams) >= self._most_streams

    async def unary(self, path: str, head: bytes, request: bytes, timeout: float | None = None) -> bytes:
        """Makes a unary call and returns the serialized response. Raises RpcError if the call fails."""
        answered: Future[bytes] = self.loop.create_future()

        def done(answer: bytes | RpcError) -> None:
            if answered.done():
                return
            if isinstance(answer, RpcError):
                answered.set_exception(answer.fresh())
            else:
                answered.set_result(answer)

        call = UnaryCall(self, path, timeout, done)
        self.begin(call, head, request)
        try:
            return await answered
        finally:
            call.cancel()

    def begin(self, call: _Call, head: bytes, request: bytes | None = None) -> None:
        """Opens a stream for `call` and sends the header block `head`.

        If `request` is given, it is sent as the call's only message, which half-closes the stream.
        """
        stream_id = call.id = self._next_id
        call.send_window = self._first_window
        call.half_closed = request is not None
        self._streams[stream_id] = call
        self._next_id += 2
        if self._next_id > _LAST_STREAM:
            self.takes_calls = False
        if self._forget_table:
            self._forget_table = False
            head = FORGET_TABLE + head
        if (
            request is not None
            and (size := len(request) + 5) + len(head) <= self._frame_size
            and size <= self._send_window
            and size <= self._first_window
            and not self._blocked
        ):  # as most: two frames that leave at once
            self._send_window -= size
            self.write(
                HEAD.pack(len(head) << 8 | HEADERS, END_HEADERS, stream_id)
                + head
                + _DATA_HEAD.pack(size << 8 | DATA, END_STREAM, stream_id, 0, size - 5)
                + request
            )
        else:
            self.write(frames.header_frames(stream_id, head, False, self._frame_size))
            if request is not None:
                self.send(call, _PREFIX.pack(0, len(request)) + request, True)
        if self._timer is None:
            self._heard = self.loop.time()
            self._timer = self.loop.call_later(self._ping_seconds, self._check_silence)

    def close(self, failure: RpcError | None = None) -> None:
        self.takes_calls = False
        self._lose(failure or RpcError(Code.UNAVAILABLE, "the connection was closed"))
        self._hang_up()

    def _hang_up(self) -> None:
        self._flush()
        if self._transport is None or self._transport.is_closing():
            return
        if self._transport.get_extra_info("ssl_object") is None:
            self._transport.close()
        else:
            self._transport.abort()  # close() would wait for the server's goodbye, perhaps beyond the loop

    # For calls.

    def write(self, data: bytes) -> None:
        """Queues `data` to be sent in one write with the other output of this turn of the event loop."""
        if not (self._out or self._reading):
            self.loop.call_soon(self._flush)
        self._out.append(data)

    def _flush(self) -> None:
        out, self._out = self._out, []
        if out and self._transport is not None and not self._transport.is_closing():
            self._transport.write(b"".join(out))

    def send(self, stream: _Call, data: bytes, end: bool) -> None:
        size = len(data)
        if (
            size <= self._send_window
            and size <= stream.send_window
            and size <= self._frame_size
            and not (self._blocked or stream.pending)
        ):
            self._send_window -= size
            stream.send_window -= size
            self.write(frames.frame(DATA, END_STREAM if end else 0, stream.id, data))
            return
        stream.pending += data
        stream.pending_end = end
        self._waiting[stream] = None
        self._pump()

    def forget(self, stream: _Call, code: ErrorCode) -> None:
        """Drops a stream that the server has not ended, and sends RST_STREAM with `code`."""
        self._drop(stream)
        self.write(frames.rst_stream(stream.id, code))

    def _drop(self, stream: _Call) -> None:
        self._streams.pop(stream.id, None)
        if self._waiting:
            self._waiting.pop(stream, None)
        if self._ended is not None and not self._ended.done():
            self._ended.set_result(None)
        if not self._streams and not self.takes_calls:
            self._hang_up()

    def _pump(self) -> None:
        """Sends waiting data, one frame per stream in turn, while flow control and the socket allow."""
        waiting = self._waiting
        while waiting and not self._blocked:
            stream = next(iter(waiting))
            del waiting[stream]
            room = min(stream.send_window, self._send_window, self._frame_size)
            size = max(0, min(len(stream.pending), room))
            if stream.pending and not size:
                if self._send_window <= 0:
                    waiting[stream] = None
                    return
                continue  # until its own window opens
            piece, stream.pending = stream.pending[:size], stream.pending[size:]
            self._send_window -= size
            stream.send_window -= size
            last = stream.pending_end and not stream.pending
            self.write(frames.frame(DATA, END_STREAM if last else 0, stream.id, piece))
            self._flush()  # so that the transport can say stop
            if stream.pending:
                waiting[stream] = None
            else:
                stream.written()

    # What the transport calls.

    def connection_made(self, transport: Any) -> None:
        self._transport = transport
        values = (
            (Setting.ENABLE_PUSH, 0),
            (Setting.INITIAL_WINDOW_SIZE, WINDOW),
            (Setting.MAX_HEADER_LIST_SIZE, HEADER_LIST_BYTES),
        )
        opening = frames.window_update(0, CONNECTION_WINDOW - frames.DEFAULT_WINDOW)
        transport.write(frames.PREFACE + frames.settings(values) + opening)

    def connection_lost(self, exc: Exception | None) -> None:
        self.takes_calls = False
        if self._timer is not None:
            self._timer.cancel()
        reason = f": {exc}" if exc else ""
        self._lose(RpcError(Code.UNAVAILABLE, f"the connection was lost{reason}"))

    def pause_writing(self) -> None:
        self._blocked = True

    def resume_writing(self) -> None:
        self._blocked = False
        self._pump()

    def data_received(self, data: bytes) -> None:
        self._heard = self.loop.time()
        if self._buffer:
            data = self._buffer + data
        self._reading = True
        try:
            self._buffer = data[self._frames(data) :]
        except ConnectionFault as fault:
            self.write(frames.goaway(0, fault.code))
            self.close(RpcError(Code.INTERNAL, f"the server broke HTTP/2: {fault}"))
        finally:
            self._reading = False
            self._flush()

    # Receiving.

    def _frames(self, data: bytes) -> int:
        """Acts on the whole frames in `data`, and returns where they end."""
        position, size, unpack = 0, len(data), HEAD.unpack_from
        while (start := position + HEADER_SIZE) <= size:
            word, flags, stream_id = unpack(data, position)
            length, kind = word >> 8, word & 0xFF
            if length > frames.DEFAULT_FRAME_SIZE:
                raise ConnectionFault(ErrorCode.FRAME_SIZE_ERROR, "frame larger than allowed")
            if (stop := start + length) > size:
                break
            position = stop
            if self._block is not None and kind != frames.CONTINUATION:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "header block interrupted")
            if kind == DATA:
                self._unreported += length
                if flags or (position := self._whole_answer(stream_id, data, start, stop)) == stop:
                    self._data(stream_id & frames.STREAM_MASK, flags, data[start:stop])
            elif kind != HEADERS or flags != END_HEADERS or data[start:stop] not in self._openings:
                self._frame(kind, flags, stream_id & frames.STREAM_MASK, data[start:stop])
        if self._unreported >= CONNECTION_WINDOW // 2:
            self.write(frames.window_update(0, self._unreported))
            self._unreported = 0
        return position

    def _whole_answer(self, stream_id: int, data: bytes, start: int, stop: int) -> int:
        """Completes a unary call on the fast path, and returns the offset after its trailers.

        This applies if the call's only message is `data[start:stop]` and OK trailers follow directly.
        Otherwise it does nothing and returns `stop`.
        """
        call, success = self._streams.get(stream_id), self._success
        if type(call) is not UnaryCall or call.heard or call.pending or not success or stop - start < 5:
            return stop
        trailers = HEAD.pack(len(success) << 8 | HEADERS, _TRAILERS, stream_id) + success
        end = stop + len(trailers)
        if data[stop:end] != trailers or _PREFIX.unpack_from(data, start) != (0, stop - start - 5):
            return stop
        self._drop(call)
        call.succeed(data[start + 5 : stop])
        return end

    def _frame(self, kind: int, flags: int, stream_id: int, payload: bytes) -> None:
        if kind == HEADERS:
            fragment = frames.unpad(payload, flags)
            if flags & frames.PRIORITY_FLAG:
                fragment = fragment[5:]
            self._headers(stream_id, flags, fragment)
        elif kind == frames.CONTINUATION:
            if self._block is None or self._block[0] != stream_id:
                raise ConnectionFault(ErrorCode.PROTOCOL_ERROR, "CONTINUATION out of place")
            _, first_flags, begun = self._block
            self._headers(stream_id, first_flags | flags & END_HEADERS, begun + payload)
        elif kind == frames.SETTINGS:
            if not flags & frames.ACK:
                self._settings(payload)
        elif kind == frames.WINDOW_UPDATE:
            self._window_update(stream_id, frames.u32(payload))
        elif kind == frames.PING:
            if not flags & frames.ACK:
                self.write(frames.ping(payload, ack=True))
        elif kind == frames.RST_STREAM:
            self._rst_stream(stream_id, frames.u32(payload))
        elif kind == frames.GOAWAY:
            self._goaway(payload)

    def _data(self, stream_id: int, flags: int, payload: bytes) -> None:
        stream = self._streams.get(stream_id)
        if stream is not None:
            stream.data_received(frames.unpad(payload, flags) if flags else payload)
            if flags & END_STREAM:
                self._drop(stream)
                stream.end(RpcError(Code.INTERNAL, "the server ended the call without a status"))

    def _headers(self, stream_id: int, flags: int, block: bytes) -> None:
        if not flags & END_HEADERS:
            if len(block) > HEADER_LIST_BYTES:
                raise ConnectionFault(ErrorCode.ENHANCE_YOUR_CALM, "header block too large")
            self._block = (stream_id, flags, block)
            return
        self._block = None
        fields = self._blocks.get(block)
        if fields is None:
            fields = self._decode(block)
        stream = self._streams.get(stream_id)
        if stream is None:
            return
        ended = bool(flags & END_STREAM)
        if ended:
            if stream.all_sent:
                self._drop(stream)
            else:
                self.forget(stream, ErrorCode.CANCEL)
        stream.headers_received(fields, ended)

    def _decode(self, block: bytes) -> dict[bytes, bytes]:
        try:
            fields = dict(self._decoder.decode(block))
        except (HpackFault, ListTooLarge) as error:
            raise ConnectionFault(ErrorCode.COMPRESSION_ERROR, f"header block: {error}") from None
        if self._decoder.changed or len(self._blocks) >= CACHED_BLOCKS:
            self._blocks.clear()  # what a block means depends on the table
            self._openings.clear()
            self._success = b""
        if not self._decoder.changed:
            self._blocks[block] = fields
            if fields.get(b":status") == b"200":
                self._openings.add(block)
            elif fields.get(b"grpc-status") == b"0":
                self._success = block
        return fields

    def _settings(self, payload: bytes) -> None:
        for name, value in frames.parse_settings(payload).items():
            if name == Setting.INITIAL_WINDOW_SIZE:
                change, self._first_window = value - self._first_window, value
                for stream in self._streams.values():
                    stream.send_window += change
                    self._wait_again(stream)
            elif name == Setting.MAX_FRAME_SIZE:
                self._frame_size = value
            elif name == Setting.MAX_CONCURRENT_STREAMS:
                self._most_streams = value
            elif name == Setting.HEADER_TABLE_SIZE and value < TABLE_BYTES:
                self._forget_table = True
                self.table = HeaderTable(0)
        self.write(frames.SETTINGS_ACK)
        if not self.settled.done():
            self.takes_calls = True
            self.settled.set_result(None)
        self._pump()

    def _window_update(self, stream_id: int, increment: int) -> None:
        if stream_id == 0:
            self._send_window += increment
        else:
            stream = self._streams.get(stream_id)
            if stream is None:
                return
            stream.send_window += increment
            self._wait_again(stream)
        self._pump()

    def _wait_again(self, stream: _Call) -> None:
        if stream.pending:
            self._waiting[stream] = None

    def _rst_stream(self, stream_id: int, code: int) -> None:
        stream = self._streams.get(stream_id)
        if stream is not None:
            self._drop(stream)
            status = RESET_CODES.get(code, Code.INTERNAL)
            # A refused stream was not looked at (RFC 9113, 8.7).
            untouched = code == ErrorCode.REFUSED_STREAM
            stream.end(RpcError(status, f"the server reset the call with HTTP/2's code {code}", untouched))

    def _goaway(self, payload: bytes) -> None:
        """Handles GOAWAY: stops taking calls, and fails only those that the server will not process."""
        self.takes_calls = False
        last = frames.u32(payload) & frames.STREAM_MASK
        for stream in [stream for stream in self._streams.values() if stream.id > last]:
            self._drop(stream)
            stream.end(RpcError(Code.UNAVAILABLE, "the server took no more calls", definite=True))
        if not self._streams:
            self._hang_up()

    # The end.

    def _lose(self, failure: RpcError) -> None:
        streams, self._streams = self._streams, {}
        self._waiting.clear()
        for stream in streams.values():
            stream.end(failure)
        if self._ended is not None and not self._ended.done():
            self._ended.set_result(None)
        if not self.settled.done():
            self.settled.set_exception(failure)
            self.settled.exception()  # looked at: whoever dialed may have given up

    def _check_silence(self) -> None:
        """Pings the server if it has been silent too long. A timer calls this while calls are open."""
        self._timer = None
        if not self._streams and not (self._ping_idle and self.takes_calls):
            return
        silent = self.loop.time() - self._heard
        if silent < self._ping_seconds:
            self._timer = self.loop.call_later(self._ping_seconds - silent, self._check_silence)
            return
        self.write(frames.ping(b"gauntlet"))
        heard = self._heard
        self._timer = self.loop.call_later(self._pong_seconds, lambda: self._give_up(heard))

    def _give_up(self, heard: float) -> None:
        self._timer = None
        if self._heard > heard:
            self._check_silence()
        elif self._transport is not None:
            self._lose(RpcError(Code.UNAVAILABLE, f"the server has been silent for {self._pong_seconds:g} s"))
            self._transport.abort()

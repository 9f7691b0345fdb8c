"""The server side of gRPC calls: splits a stream's bytes into messages, and sends responses and status.

PURE. A call is *answered* once its status is passed to the connection, and *over* once the status is sent or
the call was cancelled. It is *deaf* when it ignores further input. Its deadline is watched only until it is
answered.

Messages are delivered as long as the event loop's current turn has time left; the rest stay in the buffer,
and the client's flow-control window stays closed meanwhile. If a service raises anything but an RpcError,
that is a defect: it is reported, and only the affected call fails, with INTERNAL.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from struct import Struct
from types import MappingProxyType
from typing import Any, NamedTuple

from gauntlet.api.errors import RpcError
from gauntlet.api.wire import status
from gauntlet.api.wire.connection import Connection
from gauntlet.api.wire.deadlines import Deadlines
from gauntlet.api.wire.frames import DEFAULT_FRAME_SIZE
from gauntlet.api.wire.hpack_cache import Head
from gauntlet.api.wire.limits import Limits
from gauntlet.api.wire.stream import Block, Stream
from gauntlet.api.wire.types import DEFECT, Answer, Context, Method, Rest, ServerStream, StreamReceiver
from google.protobuf.message import DecodeError, Message

_PREFIX = Struct(">BI")
_prefix_of = _PREFIX.unpack_from
_OK = status.trailers(0, "")

HOLD_BACKLOG = 1 << 20
"""Unsent bytes of a streaming call above which its input is paused until the client catches up."""

WAITING_CALL = 1024
"""The bytes that a deferred unary call counts against the buffer limit, in addition to its message."""

MESSAGES_A_LOOK = 4
"""The number of messages that are handled between two checks of the event loop's time budget."""


class Terms(NamedTuple):
    """The limits and the deadline tracker that all gRPC calls of a server share."""

    limits: Limits
    deadlines: Deadlines


class Route:
    """How to handle a request with given headers.

    Either the gRPC `method` is called, or `refusal` is sent, or (if both are None) the request is plain HTTP.
    """

    __slots__ = ("gzip", "metadata", "method", "opening", "refusal", "subtype")

    def __init__(self) -> None:
        self.method: Method | None = None
        self.refusal: Block | None = None
        self.metadata: Mapping[str, str] = MappingProxyType({})
        self.subtype = ""
        self.gzip = False
        self.opening: Block = status.opening("", False)


def _never(work: Callable[[], None]) -> None:
    """Discards `work`. Once a gRPC call has ended, this replaces the function that queues work for it on its
    connection (`Context.in_line`).
    """


class Call(Stream):
    """The base of the server's unary and streaming gRPC calls: parses messages and sends the final status."""

    __slots__ = ("answered", "buffer", "context", "deaf", "opened", "route", "terms", "waits")

    torn = status.TORN_REQUEST

    def __init__(
        self,
        connection: Connection,
        stream_id: int,
        head: Head,
        ended: bool,
        terms: Terms,
        route: Route,
        context: Context,
    ) -> None:
        Stream.__init__(self, connection, stream_id, head, ended)
        self.terms = terms
        self.route = route
        self.context = context
        self.buffer: bytearray | None = None
        self.answered = False
        self.deaf = False
        self.opened = False
        self.waits = False  # for another turn, with messages in the buffer

    def message(self, data: bytes) -> None:
        """Handles one complete, decompressed request message."""
        raise NotImplementedError

    def input_ended(self) -> None:
        """Called when the client has sent its last message."""
        raise NotImplementedError

    def data_received(self, data: bytes) -> None:
        if self.deaf:
            return
        if self.buffer is None and len(data) >= 5:
            flag, size = _prefix_of(data)
            if flag == 0 and len(data) == size + 5 and size <= self.connection.limits.max_message_bytes:
                self.message(data[5:])
                if self.ended and not self.deaf:
                    self.input_ended()
                return
        if self.buffer is None:
            self.buffer = bytearray()
        self.buffer += data
        connection = self.connection
        connection.partial_bytes += len(data)
        if not self.waits:
            self._read_messages()
        if connection.partial_bytes > self.terms.limits.partial_bytes and not self.answered:
            self.fail(status.TOO_MUCH_UNFINISHED)

    def end_received(self) -> None:
        if not (self.deaf or self.waits):
            self._finish_input()

    def _finish_input(self) -> None:
        if self.buffer:
            self.fail(self.torn)
        else:
            self.input_ended()

    def _go_on(self) -> None:
        """Resumes delivering the buffered messages in a later turn of the event loop."""
        if self.deaf:
            return
        self.waits = False
        self._read_messages()
        if not self.waits:
            self.connection.release(self)

    def _read_messages(self) -> None:
        """Passes the complete messages in the buffer to `message`, as far as the current turn has time."""
        buffer = self.buffer
        assert buffer is not None
        limit = self.terms.limits.max_message_bytes
        turns = self.connection.turns
        position = count = 0
        while len(buffer) - position >= 5 and not self.deaf:
            flag, size = _prefix_of(buffer, position)
            if size > limit:
                self.fail(status.too_large(size, limit))
                return
            stop = position + 5 + size
            if stop > len(buffer):
                break
            if count == MESSAGES_A_LOOK:
                count = 0
                if turns.spent():
                    self.waits = self.held = True
                    turns.later(self._go_on, begun=True)
                    break
            count += 1
            payload = bytes(memoryview(buffer)[position + 5 : stop])
            position = stop
            if flag:
                try:
                    payload = self._plain(flag, payload)
                except RpcError as error:
                    self.fail(error)
                    return
            self.message(payload)
        if self.deaf:
            self._drop_buffer()
            return
        del buffer[:position]
        self.connection.partial_bytes -= position
        if self.ended and not self.waits:
            self._finish_input()

    def _plain(self, flag: int, payload: bytes) -> bytes:
        if flag != 1:
            raise status.unknown_format(flag)
        if not self.route.gzip:
            raise status.COMPRESSED_IDENTITY.fresh()
        return status.decompress(payload, self.terms.limits.max_message_bytes)

    def _drop_buffer(self) -> None:
        if self.buffer is not None:
            self.connection.partial_bytes -= len(self.buffer)
            self.buffer = None

    def decode(self, data: bytes) -> Any:
        """Parses `data` as the method's request message. Raises RpcError if it is malformed."""
        method = self.route.method
        assert method is not None
        try:
            return method.request.FromString(data)
        except DecodeError:
            pass
        raise status.undecodable("cannot parse invalid wire-format data")

    def close(self, error: RpcError | None) -> None:
        """Ends the call by sending its gRPC status (OK if `error` is None). Further input is ignored."""
        self.answered = self.deaf = True
        self._done()
        self._drop_buffer()
        if error is None:
            code, text = 0, ""
        else:
            code, text = int(error.code), error.message
        if self.opened:
            block = status.trailers(code, text)
        else:
            block = status.trailers_only(code, text, self.route.subtype)
        self.connection.send_block(self, block)

    def _done(self) -> None:
        # Call and context hold each other: without this every call would wait for the collector.
        self.context.in_line = _never
        if size := self.context.request_bytes:
            self.connection.done(size)

    def fail(self, error: RpcError) -> None:
        """Ends the call with `error` and cancels its handler, unless the call is already answered.

        This is for errors that do not come from the handler, such as a passed deadline or an oversized
        message.
        """
        if not self.answered:
            self.close(error)
            self._cancelled()

    def defect(self, error: Exception) -> None:
        """Fails the call with INTERNAL and reports `error`, an unexpected exception from the service."""
        self.fail(DEFECT)
        self.connection.turns.report(error)

    def deadline_passed(self) -> None:
        self.fail(status.DEADLINE_EXCEEDED)

    def lost(self) -> None:
        self._drop_buffer()
        self.deaf = True
        if not self.answered:
            self.answered = True
            self._done()
            self._cancelled()

    def _cancelled(self) -> None:
        try:
            self.tell_cancelled()
        except Exception as error:
            self.connection.turns.report(error)

    def tell_cancelled(self) -> None:
        self.context.cancel()


class UnaryCall(Call):
    """The server side of a gRPC call with one request and one response.

    Bytes after the first message are ignored, as in grpc-go. While a client is behind in reading its
    responses, its new calls wait before their handlers run (`Sender.put_off`).
    """

    __slots__ = ()

    def message(self, data: bytes) -> None:
        self.deaf = True
        if self.connection.sender.behind:
            self._wait(data)
        else:
            self._call(data)

    def _wait(self, data: bytes) -> None:
        connection = self.connection
        size = len(data) + WAITING_CALL
        if connection.partial_bytes + size > self.terms.limits.partial_bytes:
            self.fail(status.TOO_MUCH_UNFINISHED)
            return
        connection.partial_bytes += size
        connection.put_off(partial(self._call_late, data))
        if self.context.deadline is not None:
            self.terms.deadlines.add(self.context.deadline, self)

    def _call_late(self, data: bytes) -> None:
        self.connection.partial_bytes -= len(data) + WAITING_CALL
        if not self.answered:
            self._call(data)

    def _call(self, data: bytes) -> None:
        method = self.route.method
        assert method is not None
        assert method.unary is not None
        context = self.context
        context.request_bytes = len(data)
        self.connection.begun(len(data))
        context.in_line = self._in_line
        context.output = self.connection.sender
        try:
            method.unary(context, self.decode(data), self.reply)
        except RpcError as error:
            self.reply(error)
            return
        except Exception as error:
            self.defect(error)
            return
        if context.deadline is not None and not self.answered:
            self.terms.deadlines.add(context.deadline, self)

    def _in_line(self, work: Callable[[], None]) -> None:
        def attempt() -> None:
            try:
                work()
            except RpcError as error:
                self.reply(error)
            except Exception as error:
                self.defect(error)

        self.connection.in_line(self, attempt)

    def input_ended(self) -> None:
        self.fail(status.NO_REQUEST)

    def reply(self, answer: Answer) -> None:
        """Sends the response or error that ends the call. The handler gets this as its `reply` callback."""
        if self.answered:
            if self.context.cancelled or self.over:
                return
            raise RuntimeError("a unary call was answered twice")
        if isinstance(answer, bytes):
            body = answer
        elif isinstance(answer, RpcError):
            self.close(answer)
            return
        else:
            body = answer.SerializeToString()
        self.answered = True
        self._done()
        route = self.route
        if route.gzip:
            self.connection.send_unary(self, route.opening, 1, status.compress(body), _OK)
        else:
            self.connection.send_unary(self, route.opening, 0, body, _OK)


class StreamCall(Call):
    """The server side of a streaming gRPC call. The service uses it as its `ServerStream`."""

    __slots__ = ("_drain", "_first", "receiver")

    torn = status.TORN_STREAM_REQUEST

    def begin(self) -> None:
        """Starts the call by invoking the service's stream handler, and starts watching the deadline."""
        self._drain: Callable[[], None] | None = None
        self._first: Any = None
        self.receiver: StreamReceiver | None = None
        method = self.route.method
        assert method is not None
        assert method.stream is not None
        stream: ServerStream = self
        try:
            self.receiver = method.stream(stream)
        except RpcError as error:
            self.finish(error)
            return
        except Exception as error:
            self.defect(error)
            return
        deadline = self.context.deadline
        if deadline is not None and not self.answered:
            self.terms.deadlines.add(deadline, self)

    def message(self, data: bytes) -> None:
        method = self.route.method
        assert method is not None
        try:
            request = self.decode(data)
            if not method.single_request:
                self._receiver.on_message(request)
            elif self._first is not None:
                self.fail(status.SECOND_REQUEST)
            else:
                self._first = request
        except RpcError as error:
            self.finish(error)
        except Exception as error:
            self.defect(error)

    def input_ended(self) -> None:
        method = self.route.method
        assert method is not None
        receiver = self._receiver
        try:
            if method.single_request:
                if self._first is None:
                    self.fail(status.NO_SINGLE_REQUEST)
                    return
                receiver.on_message(self._first)
            if not self.answered:
                receiver.on_half_close()
        except RpcError as error:
            self.finish(error)
        except Exception as error:
            self.defect(error)

    @property
    def _receiver(self) -> StreamReceiver:
        assert self.receiver is not None
        return self.receiver

    def tell_cancelled(self) -> None:
        self.context.cancel()
        receiver = self._let_go()
        if receiver is not None:
            receiver.on_cancel()

    def _let_go(self) -> StreamReceiver | None:
        """Detaches and returns the receiver, which breaks the reference cycle between call and receiver."""
        receiver, self.receiver, self._drain = self.receiver, None, None
        return receiver

    # ServerStream.

    @property
    def backlog(self) -> int:
        return self.pending_bytes

    def send(self, message: Message | bytes, rest: Rest | None = None) -> None:
        if self.answered:
            return
        connection = self.connection
        if not self.opened:
            self.opened = True
            connection.send_block(self, self.route.opening)
        body = message if isinstance(message, bytes) else message.SerializeToString()
        more = b"" if rest is None else rest.encoded
        if self.route.gzip:
            body, more = status.compress(body + more), b""
        data = _PREFIX.pack(1 if self.route.gzip else 0, len(body) + len(more)) + body
        if len(more) <= DEFAULT_FRAME_SIZE and not self.pending_bytes:
            connection.send_data(self, data + more)
        else:
            connection.send_data(self, data)
            connection.send_data(self, more)
        if self.pending_bytes > HOLD_BACKLOG:
            self.held = True

    def finish(self, error: RpcError | None = None) -> None:
        if not self.answered:
            self.close(error)
            self._let_go()

    def on_drain(self, callback: Callable[[], None]) -> None:
        self._drain = callback

    def drained(self) -> None:
        if self.held and not self.waits:
            self.connection.release(self)
        if self._drain is not None and not self.answered:
            try:
                self._drain()
            except Exception as error:
                self.defect(error)

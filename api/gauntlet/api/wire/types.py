"""The types that a gRPC service works with: contexts, methods, replies and streams. No HTTP/2 or asyncio.

A service offers `Method` values. The wire decodes a request, calls the method's handler from the event loop's
thread, and encodes what the handler answers. Nothing here creates a task or a coroutine:

- A *unary* handler gets the call's context, the request and a `reply`. It calls `reply` exactly once, at once
  or from a later callback, with the response or an `RpcError`. It may also raise an `RpcError` before it
  returns, which counts as the reply. A reply may thus come before the handler has returned, or long after.
  Code that makes calls in sequence must not start the next from within the last reply, see KeepAliveStream.
- A *stream* handler gets a `ServerStream` and returns the `StreamReceiver` that will be told what the client
  sends, or raises the `RpcError` that ends the call. Server-streaming methods are streams whose receiver gets
  one message and a half-close.

A call is over when it is answered, when its deadline passes, when the client cancels it, or when its
connection is lost. Answers to a call that is over are dropped silently, because a service cannot know in
time. Any other exception out of a handler is a defect: it is reported, and the call it came from is answered
with INTERNAL.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any, Protocol

from gauntlet.api.errors import Code, RpcError
from google.protobuf.message import Message

EMPTY_METADATA: Mapping[str, str] = MappingProxyType({})

LOW_WATER = 64 << 10
"""A stream's backlog is low at or below this many bytes; see `ServerStream.on_drain`."""


def nothing_known(name: str) -> Any:
    """Returns None for any `name`. This is the default `transport_info`, for calls without a transport."""


def _at_once(work: Callable[[], None]) -> None:
    work()


class Output(Protocol):
    """A connection's queue of responses that the client has not read yet, for applying backpressure."""

    @property
    def behind(self) -> bool:
        """Whether so many responses are waiting for the client that no more should be produced."""

    def put_off(self, work: Callable[[], None], /) -> None:
        """Defers `work` until the client has read the waiting responses. It never runs if the client
        leaves.
        """


class Context:
    """One incoming gRPC call, as its handler sees it.

    `metadata` is the request's custom metadata: lower-case names, without HTTP/2's pseudo headers and without
    what gRPC itself uses; of a repeated name the first value counts, as it does for etcd. `:authority` is
    there under that name. Values of `-bin` names are base64 text. It is shared between calls: do not change
    it. `peer` is the remote `host:port`, empty for a Unix socket. `deadline` is in the event loop's time,
    None when the client set none. `cancelled` is True once the call is over without having been answered.
    `request_bytes` is the size of a unary call's request. `output` is the connection's queue of unread
    responses, if the connection carries several calls at once.

    `in_line(work)` queues work that takes much time or memory, so that a connection does one such job at a
    time. The work runs once the previous response is built and the client has read most of what it was sent,
    or never if the call is over by then.
    """

    __slots__ = (
        "_callbacks",
        "_transport_info",
        "cancelled",
        "deadline",
        "in_line",
        "metadata",
        "output",
        "peer",
        "request_bytes",
    )

    def __init__(
        self,
        metadata: Mapping[str, str] = EMPTY_METADATA,
        peer: str = "",
        deadline: float | None = None,
        transport_info: Callable[[str], Any] = nothing_known,
    ) -> None:
        self.metadata = metadata
        self.peer = peer
        self.deadline = deadline
        self.cancelled = False
        self.request_bytes = 0
        self.output: Output | None = None
        self.in_line: Callable[[Callable[[], None]], None] = _at_once
        self._transport_info = transport_info
        self._callbacks: list[Callable[[], None]] | None = None

    def transport_info(self, name: str) -> Any:
        """Returns the transport's `get_extra_info(name)`, such as `ssl_object`, `peercert` or `sockname`."""
        return self._transport_info(name)

    def on_cancel(self, callback: Callable[[], None]) -> None:
        """Call `callback` once if the call ends unanswered: cancelled, past its deadline, connection lost.

        At once when that has already happened. Never after the call was answered.
        """
        if self.cancelled:
            callback()
        elif self._callbacks is None:
            self._callbacks = [callback]
        else:
            self._callbacks.append(callback)

    def cancel(self) -> None:
        """Marks the call as cancelled and runs its `on_cancel` callbacks. The server and tests call this."""
        if self.cancelled:
            return
        self.cancelled = True
        callbacks, self._callbacks = self._callbacks, None
        for callback in callbacks or ():
            callback()


DEFECT = RpcError(Code.INTERNAL, "the server failed to handle the request")
"""The error that a client gets when its call's handler raises an unexpected exception."""

Answer = Message | bytes | RpcError
"""A response message, the bytes of one already encoded, or an error."""

Reply = Callable[[Answer], None]
"""The callback that sends the response or error of a unary call. It must be called exactly once."""

UnaryHandler = Callable[[Context, Any, Reply], None]
"""The handler of a unary gRPC method, called with the context, the decoded request and the `Reply`."""


class Rest(Protocol):
    """A message's last, repeated field, encoded once and shared by all streams that send it.

    It is not copied for slow receivers.
    """

    @property
    def encoded(self) -> bytes: ...

    @property
    def texts(self) -> dict[str, bytes]:
        """A cache of the shared message field in other encodings, by a name such as "json".

        The first stream that needs an encoding stores it here for the other streams.
        """

    def __len__(self) -> int: ...


class ServerStream(Protocol):
    """The server's end of a streaming call. Calls after the stream is over are ignored."""

    @property
    def context(self) -> Context: ...

    @property
    def backlog(self) -> int:
        """The number of bytes given to `send` that still wait for the peer's flow control or socket."""

    def send(self, message: Message | bytes, rest: Rest | None = None) -> None:
        """Sends one message, followed by the encoded field `rest` if given. `bytes` are an encoded message.

        Nothing is dropped and nothing blocks, so a sender that ignores `backlog` uses more and more memory.
        """

    def finish(self, error: RpcError | None = None) -> None:
        """End the call, after everything sent so far. Nothing more is received from then on."""

    def on_drain(self, callback: Callable[[], None]) -> None:
        """Call `callback` each time the backlog falls to LOW_WATER or less after having been above it.

        So a sender stops at any backlog above LOW_WATER of its choice and goes on when called.
        """


class StreamReceiver(Protocol):
    """The callbacks through which a streaming service gets the client's messages, half-close and
    cancellation.

    No callback is called after `on_cancel`, or after the service itself has finished the call.
    """

    def on_message(self, message: Any) -> None: ...

    def on_half_close(self) -> None:
        """Called when the client has sent its last message. The client can still receive."""

    def on_cancel(self) -> None:
        """Called if the call ends before the service finishes it: cancelled, timed out or disconnected."""


StreamHandler = Callable[[ServerStream], StreamReceiver]


@dataclass(frozen=True, slots=True)
class Method:
    """One RPC: either `unary` or `stream` is set. `path` is as on the wire, `/etcdserverpb.KV/Put`.

    `single_request` marks a stream method that takes exactly one request (server streaming): a client that
    half-closes without a request, or sends a second one, is refused as grpc-go refuses it.
    """

    path: str
    request: type[Any]
    response: type[Any]
    unary: UnaryHandler | None = None
    stream: StreamHandler | None = None
    single_request: bool = False

    def __post_init__(self) -> None:
        if (self.unary is None) == (self.stream is None):
            raise ValueError(f"{self.path}: exactly one of unary and stream must be given")

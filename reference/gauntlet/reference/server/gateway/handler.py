"""The JSON gateway's HTTP handler: finds the RPC, reads its JSON, calls the handler that gRPC calls, writes
the JSON.

Rules (grpc-gateway 2.29 as etcd 3.7 sets it up):

- A unary call takes the first JSON value of the body; an empty body is an empty message. Its answer is a
  status and a message, or the error as `{"code":..,"message":..}` with the HTTP status of its code.
- A streaming call answers line by line, `{"result":..}`, and an error as a last line `{"error":..}`; the HTTP
  status is decided by the first line. A stream of requests takes one JSON value after the other, as they
  arrive; the end of the body, or a value that cannot be read, only ends the requests. A client is not read
  from while the values that it has sent are still being parsed.
- A client that hangs up cancels the call. The identity in a client's certificate is not passed on to the
  call.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator, Mapping

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.wire.http_types import HttpRequest, HttpResponder
from gauntlet.api.wire.json_values import JsonValues
from gauntlet.api.wire.protojson import JsonError, read_message
from gauntlet.api.wire.turns import Turns
from gauntlet.api.wire.types import DEFECT, Answer, Context, Method, Rest, StreamReceiver
from gauntlet.reference.server.gateway.encode import (
    error_body,
    error_line,
    message_text,
    result_line,
    to_json,
)
from gauntlet.reference.server.gateway.metadata import call_metadata, timeout
from gauntlet.reference.server.gateway.paths import PATHS
from gauntlet.reference.server.gateway.sockets import upgrade, wants_websocket
from gauntlet.reference.steps import Steps
from google.protobuf.message import Message

JSON = "application/json"
CALL_HEADERS = (("Grpc-Metadata-Content-Type", "application/grpc"),)
"""The response headers of the underlying gRPC call, as the gateway adds them to its HTTP response."""
STREAM_HEADERS = (*CALL_HEADERS, ("Content-Type", JSON))
# JSON is longer than the message in it: base64 by a third, and fields by their names.
BODY_FACTOR = 2

HTTP_STATUS = {
    Code.OK: 200,
    Code.CANCELLED: 499,
    Code.UNKNOWN: 500,
    Code.INVALID_ARGUMENT: 400,
    Code.DEADLINE_EXCEEDED: 504,
    Code.NOT_FOUND: 404,
    Code.ALREADY_EXISTS: 409,
    Code.PERMISSION_DENIED: 403,
    Code.RESOURCE_EXHAUSTED: 429,
    Code.FAILED_PRECONDITION: 400,
    Code.ABORTED: 409,
    Code.OUT_OF_RANGE: 400,
    Code.UNIMPLEMENTED: 501,
    Code.INTERNAL: 500,
    Code.UNAVAILABLE: 503,
    Code.DATA_LOSS: 500,
    Code.UNAUTHENTICATED: 401,
}

NOT_FOUND = RpcError(Code.NOT_FOUND, "Not Found", definite=True)
METHOD_NOT_ALLOWED = RpcError(Code.UNIMPLEMENTED, "Method Not Allowed", definite=True)
DEADLINE = RpcError(Code.DEADLINE_EXCEEDED, "context deadline exceeded", definite=False)


class Gateway:
    """The HTTP handler for everything below /v3/, which serves the RPCs as JSON.

    `max_message` is the size limit of a request message, in bytes. `turns` shares the event loop's time among
    the requests.
    """

    def __init__(self, methods: Mapping[str, Method], max_message: int, turns: Turns) -> None:
        self._methods = methods
        self.max_message = max_message
        self.turns = turns

    def __call__(self, request: HttpRequest, responder: HttpResponder) -> None:
        if wants_websocket(request.headers):
            upgrade(request, responder, self._serve, BODY_FACTOR * self.max_message, self.turns)
        else:
            self._serve(request, responder)

    def _serve(self, request: HttpRequest, responder: HttpResponder) -> None:
        path = request.path
        if path.startswith("/v3beta/"):
            path = "/v3/" + path.removeprefix("/v3beta/")
        rpc = PATHS.get(path)
        if rpc is None:
            refuse(responder, NOT_FOUND)
            return
        if request.method != "POST":
            refuse(responder, METHOD_NOT_ALLOWED)
            return
        method = self._methods.get(rpc)
        if method is None:
            service, _, name = rpc.removeprefix("/").partition("/")
            text = f"unknown method {name} for service {service}"
            refuse(responder, RpcError(Code.UNIMPLEMENTED, text, definite=True))
            return
        try:
            call = Call(self, request, responder, method)
        except RpcError as error:
            refuse(responder, error)
            return
        call.begin()


class Call:
    """One gateway request in progress: it parses the JSON, calls the RPC's handler and writes the
    responses.
    """

    def __init__(
        self, gateway: Gateway, request: HttpRequest, responder: HttpResponder, method: Method
    ) -> None:
        """Builds the call's context from the HTTP headers. Raises RpcError if a header is invalid."""
        self._max_message = gateway.max_message
        self._turns = gateway.turns
        self._request = request
        self._responder = responder
        self._method = method
        self._timer: asyncio.TimerHandle | None = None
        self._over = False
        self._gone = False  # the client
        self._receiver: StreamReceiver | None = None
        self._values = JsonValues()
        self._reading = False  # values that have arrived
        self._all_here = False
        self._half_closed = False
        loop = asyncio.get_running_loop()
        seconds = timeout(request.headers)
        deadline = None if seconds is None else loop.time() + seconds
        self.context = Context(call_metadata(request.headers, request.peer), request.peer, deadline)
        self.context.in_line = request.in_line
        if deadline is not None:
            self._timer = loop.call_at(deadline, self._expired)

    def begin(self) -> None:
        self._responder.on_close(self._lost)
        if self._method.stream is not None and not self._method.single_request:
            # The call begins with its headers; requests follow as they are read.
            self._open_stream()
            if not self._over:
                self._request.on_data(self._more)
                self._request.on_end(self._all_sent)
            return
        limit = BODY_FACTOR * self._max_message
        self._request.read_body(
            lambda body: self._run(self._whole(body)),
            limit,
            lambda: self._fail(self._too_large(limit + 1)),
        )

    def _run(self, steps: Steps[None]) -> None:
        self._turns.run(self._while_heard(steps))

    def _while_heard(self, steps: Steps[None]) -> Iterator[None]:
        """Runs `steps`, but abandons them once the client has disconnected."""
        for _ in steps:
            if self._gone:
                return
            yield

    # One request message.

    def _whole(self, body: bytes) -> Steps[None]:
        try:
            message = yield from self._message(body, first=True)
        except RpcError as error:
            self._fail_early(error)
            return
        if self._over:
            return
        if self._method.stream is not None:
            self._open_stream()
            self._hand_on(message)
            self._half_close()
            return
        assert self._method.unary is not None
        self.context.request_bytes = message.ByteSize()
        try:
            self._method.unary(self.context, message, self._answer)
        except RpcError as error:
            self._answer(error)
        except Exception:
            self._answer(DEFECT)
            raise

    def _message(self, value: bytes, *, first: bool = False) -> Steps[Message]:
        message: Message = self._method.request()
        if value and not value.isspace():
            try:
                yield from read_message(value, message, first=first)
            except JsonError as error:
                raise RpcError(Code.INVALID_ARGUMENT, str(error), definite=True) from None
            size = message.ByteSize()
            if size > self._max_message:
                raise self._too_large(size)
        return message

    def _too_large(self, size: int) -> RpcError:
        text = f"grpc: received message larger than max ({size} vs. {self._max_message})"
        return RpcError(Code.RESOURCE_EXHAUSTED, text, definite=True)

    def _answer(self, answer: Answer) -> None:
        if self._over:
            return
        if isinstance(answer, RpcError):
            self._fail(answer)
            return
        self._end()
        message = self._method.response.FromString(answer) if isinstance(answer, bytes) else answer
        self._run(self._send(message))

    def _send(self, message: Message) -> Steps[None]:
        text = yield from to_json(message)
        self._responder.send(200, text, JSON, CALL_HEADERS)

    # A stream. Call is the ServerStream that the service writes to.

    @property
    def backlog(self) -> int:
        return self._responder.backlog

    def on_drain(self, callback: Callable[[], None]) -> None:
        self._responder.on_drain(callback)

    def send(self, message: Message | bytes, rest: Rest | None = None) -> None:
        if self._over:
            return
        if not self._responder.started:
            self._responder.start(200, STREAM_HEADERS)
        response = self._method.response
        own: Message = response.FromString(message) if isinstance(message, bytes) else message
        if rest is None:
            self._responder.write(result_line(own))
            return
        if "json" not in rest.texts:
            rest.texts["json"] = message_text(response.FromString(rest.encoded))
        self._responder.write(result_line(own, rest.texts["json"]))

    def finish(self, error: RpcError | None = None) -> None:
        if self._over:
            return
        if error is not None:
            self._fail(error)
            return
        self._end()
        if not self._responder.started:
            self._responder.start(200)
        self._responder.end()

    def _open_stream(self) -> None:
        assert self._method.stream is not None
        try:
            self._receiver = self._method.stream(self)
        except RpcError as error:
            self._fail(error)

    def _more(self, data: bytes) -> None:
        self._values.feed(data)
        if not self._reading:
            self._reading = True
            self._run(self._read())
            if self._reading:
                self._request.pause()

    def _all_sent(self) -> None:
        self._all_here = True
        if not self._reading:
            self._run(self._read())

    def _read(self) -> Steps[None]:
        """Parses the JSON values received so far and passes them to the stream's handler, in order."""
        while not (self._over or self._half_closed):
            value = self._values.take()
            if value is not None:
                yield from self._receive(value)
            elif not self._values.busy:
                break
            yield
        if self._values.size > BODY_FACTOR * self._max_message and not self._over:
            self._cancel_receiver()
            self._fail(self._too_large(self._values.size))
        if self._all_here:
            if (rest := self._values.rest()) and not self._half_closed:
                yield from self._receive(rest)
            self._half_close()
        self._reading = False
        self._request.resume()

    def _receive(self, value: bytes) -> Steps[None]:
        try:
            message = yield from self._message(value)
        except RpcError as error:
            if error.code is Code.RESOURCE_EXHAUSTED:
                self._cancel_receiver()
                self._fail(error)
            else:
                self._half_close()
            return
        self._hand_on(message)

    def _hand_on(self, message: Message) -> None:
        """Passes a request to the stream's handler. An exception from the handler fails only this call."""
        if self._receiver is None or self._over:
            return
        try:
            self._receiver.on_message(message)
        except RpcError as error:
            self._fail(error)
        except Exception:
            self._cancel_receiver()
            self._fail(DEFECT)
            raise

    def _half_close(self) -> None:
        if self._receiver is not None and not self._half_closed and not self._over:
            self._half_closed = True
            self._receiver.on_half_close()

    # The end.

    def _fail(self, error: RpcError) -> None:
        if self._over:
            return
        if self._method.stream is None:
            self._fail_early(error)
            return
        self._end()
        line = error_line(error)
        if self._responder.started:
            self._responder.write(line)
            self._responder.end()
            return
        self._responder.start(HTTP_STATUS[error.code], [("Content-Type", JSON)])
        self._responder.write(line)
        self._responder.end()

    def _fail_early(self, error: RpcError) -> None:
        """Ends the call with `error` as the whole HTTP response: for a unary call, or before a stream
        began.
        """
        if not self._over:
            self._end()
            refuse(self._responder, error)

    def _expired(self) -> None:
        self._timer = None
        if not self._over:
            self._cancel_receiver()
            self.context.cancel()
            self._fail(DEADLINE)

    def _lost(self) -> None:
        self._gone = True
        if not self._over:
            self._end()
            self._cancel_receiver()
            self.context.cancel()

    def _cancel_receiver(self) -> None:
        receiver, self._receiver = self._receiver, None
        if receiver is not None:
            receiver.on_cancel()

    def _end(self) -> None:
        self._over = True
        self._values = JsonValues()  # megabytes, which would wait for the collector with the call
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None


def refuse(responder: HttpResponder, error: RpcError) -> None:
    """Sends `error` as the whole HTTP response, in JSON, with the HTTP status of its gRPC code."""
    names_scheme = error.code is Code.UNAUTHENTICATED
    headers = [("WWW-Authenticate", error.message)] if names_scheme else []
    responder.send(HTTP_STATUS[error.code], error_body(error), JSON, headers)

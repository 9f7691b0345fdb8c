"""Runs each client call in a task that is cancelled with the call, and limits the memory that calls use.

Rules:
1. The member gets the caller's credentials with each call. The proxy has none of its own.
2. A connection has at most MAX_READS ranges and txns in flight, whose responses may be of any size. No new
   one starts while the client is behind in reading earlier responses.
3. A stream is `slow` when its client has more than MAX_BACKLOG bytes left to read. The stream is ended when
   more than MAX_UNREAD bytes of its requests are queued.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any
from weakref import WeakValueDictionary

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import MethodInfo
from gauntlet.api.wire.client_connection import Metadata
from gauntlet.api.wire.types import DEFECT, Context, Method, Output, Reply, ServerStream
from gauntlet.proxy.metrics import Metrics
from gauntlet.proxy.tasks import Tasks
from gauntlet.reference.server.log import Logger
from google.protobuf.message import Message

MAX_READS = 64
MAX_BACKLOG = 2 << 20
MAX_UNREAD = 64 << 20
REQUEST_OVERHEAD = 512  # bytes that a parsed request takes beyond its encoding
REQUIRE_LEADER = ("hasleader", "true")

_FORWARDED = ("token", "authorization", "hasleader", "client-api-version")
_FLOODED = RpcError(Code.RESOURCE_EXHAUSTED, "too many requests of this stream wait in the proxy")

Unary = Callable[[Any, Metadata], Awaitable[Message]]
Streaming = Callable[["Client"], Awaitable[None]]


def _forwarded(context: Context) -> Metadata:
    return tuple((name, context.metadata[name]) for name in _FORWARDED if name in context.metadata)


class Client:
    """One client's streaming call, as seen by the task that serves it. Implements StreamReceiver."""

    task: asyncio.Task[None]

    def __init__(self, stream: ServerStream) -> None:
        self.stream = stream
        self.metadata = _forwarded(stream.context)
        self.failure: RpcError | None = None
        self._requests: asyncio.Queue[Message | None] = asyncio.Queue()
        self._unread = 0
        self._drained = asyncio.Event()
        stream.on_drain(self._drained.set)

    @property
    def slow(self) -> bool:
        return self.stream.backlog > MAX_BACKLOG

    async def drained(self) -> None:
        while self.slow:
            self._drained.clear()
            await self._drained.wait()

    async def receive(self) -> Any:
        """Waits until the client has room for a response, then returns its next request, or None after the
        last.
        """
        await self.drained()
        request = await self._requests.get()
        if request is not None:
            self._unread -= request.ByteSize() + REQUEST_OVERHEAD
        return request

    def fail(self, error: RpcError) -> None:
        """Ends the call with `error` and cancels the task that serves it. For use from outside that task."""
        if self.failure is None:
            self.failure = error
            self.stream.finish(error)
            self.task.cancel()

    def on_message(self, message: Any) -> None:
        self._requests.put_nowait(message)
        self._unread += message.ByteSize() + REQUEST_OVERHEAD
        if self._unread > MAX_UNREAD:
            self.fail(_FLOODED)

    def on_half_close(self) -> None:
        self._requests.put_nowait(None)

    def on_cancel(self) -> None:
        self.task.cancel()


class Calls:
    """Wraps coroutines that return a response or raise RpcError as `Method` handlers for the gRPC server."""

    def __init__(self, tasks: Tasks, metrics: Metrics, log: Logger, log_all: bool) -> None:
        self._tasks = tasks
        self._metrics = metrics
        self._log = log
        self._log_all = log_all
        self._reads: WeakValueDictionary[Output, asyncio.Semaphore] = WeakValueDictionary()

    def unary(self, method: MethodInfo, serve: Unary) -> Method:
        async def answer(context: Context, request: Message) -> Message:
            output = context.output
            if output is None or method.name not in ("Range", "Txn"):
                return await serve(request, _forwarded(context))
            async with self._reads.setdefault(output, asyncio.Semaphore(MAX_READS)):
                if output.behind:
                    taken = asyncio.Event()
                    output.put_off(taken.set)
                    await taken.wait()
                return await serve(request, _forwarded(context))

        def handle(context: Context, request: Message, reply: Reply) -> None:
            task = self._tasks.start(self._run(method, context, partial(answer, context, request), reply))

            def cancel() -> None:
                task.cancel()

            context.on_cancel(cancel)

        return Method(method.path, method.request, method.response, unary=handle)

    def streaming(self, method: MethodInfo, serve: Streaming) -> Method:
        async def answer(client: Client) -> None:
            try:
                await serve(client)
            except asyncio.CancelledError:
                if client.failure is None:
                    raise
                raise client.failure.fresh() from None

        def handle(stream: ServerStream) -> Client:
            client = Client(stream)
            run = self._run(method, stream.context, partial(answer, client), stream.finish)
            client.task = self._tasks.start(run)
            return client

        single = not method.client_streaming
        return Method(method.path, method.request, method.response, stream=handle, single_request=single)

    async def _run(
        self,
        method: MethodInfo,
        context: Context,
        work: Callable[[], Awaitable[Any]],
        end: Callable[[Any], None],
    ) -> None:
        self._metrics.started(method)
        code = Code.CANCELLED
        try:
            end(await work())
            code = Code.OK
        except RpcError as error:
            code = error.code
            end(error)
        except Exception:  # a defect: the client gets an answer, and the loop logs it
            code = DEFECT.code
            end(DEFECT)
            raise
        finally:
            self._metrics.handled(method, code)
            if self._log_all or code is not Code.OK:
                level = "info" if self._log_all else "debug"
                self._log.log(level, "finished call", method=method.path, remote=context.peer, code=code.name)

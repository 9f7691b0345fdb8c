"""The `Runtime` without an event loop, for commands that do one thing at a time. Every `await` blocks."""

from __future__ import annotations

import math
import threading
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager

from gauntlet.api.errors import RpcError
from gauntlet.api.wire.client_connection import (
    NO_CONNECTION,
    RECONNECT_SECONDS,
    ClientConnection,
    ClientStream,
    Metadata,
    dial_failure,
    request_head,
)
from gauntlet.api.wire.origin import Origin
from gauntlet.ctl import PROGRAM
from gauntlet.ctl.blocking_socket import BlockingSocket
from gauntlet.ctl.console import Console
from gauntlet.ctl.execute import execute
from gauntlet.ctl.runtime import STAGGER_SECONDS, Dialing, Runtime


def execute_blocking(arguments: Sequence[str], console: Console, program: str = PROGRAM) -> int:
    """Runs a command without an event loop, and returns its exit code. `commands.can_block` must be true for
    it.
    """
    try:
        execute(arguments, console, program, Blocking()).send(None)
    except StopIteration as end:
        return int(end.value)
    raise AssertionError("the command needs an event loop")


class _Channel:
    def __init__(self, origin: Origin, dialing: Dialing) -> None:
        self.origin = origin
        self.dialing = dialing
        self.refusal: RpcError | None = None
        self.connection: ClientConnection | None = None

    async def unary(self, path: str, request: bytes, *, metadata: Metadata) -> bytes:
        return await self._connected().unary(path, request_head(self.origin, path, None, metadata), request)

    async def stream(self, path: str, *, metadata: Metadata) -> ClientStream:
        connection = self._connected()
        stream = ClientStream(connection, path, None)
        connection.begin(stream, request_head(self.origin, path, None, metadata))
        return stream

    async def close(self) -> None:
        if self.connection:
            self.connection.close()

    def _connected(self) -> ClientConnection:
        if not (self.connection and self.connection.takes_calls):
            raise NO_CONNECTION.fresh()
        return self.connection


class Blocking(Runtime[_Channel]):
    def __init__(self) -> None:
        self._deadline = math.inf

    def channel(self, url: str, dialing: Dialing) -> _Channel:
        origin, tls = Origin.parse(url), None
        if origin.scheme.endswith("s"):
            import ssl  # slow to load

            tls = dialing.tls or ssl.create_default_context()
            tls.set_alpn_protocols(["h2"])
        return _Channel(origin, dialing._replace(tls=tls))

    async def first_ready(
        self, channels: Sequence[_Channel], seconds: float, unconnected: Callable[[], None]
    ) -> _Channel:
        """Dials all channels, and returns the first that connects.

        Each dials in its own thread, so that an unresponsive member or name server does not delay the others.
        """
        over, first = threading.Event(), threading.Lock()
        winner = channels[0]

        def dial(rank: int, channel: _Channel) -> None:
            nonlocal winner
            pause = rank * STAGGER_SECONDS
            while not over.wait(pause):
                pause = RECONNECT_SECONDS
                try:
                    dialed = BlockingSocket(channel.origin, channel.dialing)
                except (OSError, ValueError, RpcError) as error:
                    channel.refusal = dial_failure(channel.origin, error, channel.dialing.connect_seconds)
                    continue
                if first.acquire(blocking=False):
                    dialed.seconds_left = self._seconds_left
                    winner, channel.connection = channel, dialed.connection
                    over.set()
                else:
                    dialed.close()

        for rank, channel in enumerate(channels):
            await channel.close()
            threading.Thread(target=dial, args=(rank, channel), daemon=True).start()
        while not over.wait(min(seconds, self._seconds_left())):
            unconnected()
            if self._seconds_left() <= 0 and first.acquire(blocking=False):
                over.set()
                raise TimeoutError
        return winner

    @asynccontextmanager
    async def timeout(self, seconds: float) -> AsyncIterator[None]:
        outer = self._deadline
        self._deadline = min(outer, time.monotonic() + seconds)
        try:
            yield
        finally:
            self._deadline = outer

    async def sleep(self, seconds: float) -> None:
        time.sleep(max(0, min(seconds, self._seconds_left())))  # noqa: ASYNC251 - there is no loop to hold up
        if self._seconds_left() <= 0:
            raise TimeoutError

    def _seconds_left(self) -> float:
        return self._deadline - time.monotonic()

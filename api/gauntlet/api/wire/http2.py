"""The server side of HTTP/2 on asyncio: a protocol object that links a transport to a `Connection`.

A connection makes one write per turn of the event loop, with all responses of that turn. While the socket
does not accept what was written, nothing more is read and DATA stays queued in its streams. To end a
connection, the server sends GOAWAY, half-closes, and discards input for a moment, because closing with unread
input would reset the connection and might destroy the GOAWAY on its way.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, cast

from gauntlet.api.wire.closing import close_once
from gauntlet.api.wire.connection import Connection
from gauntlet.api.wire.frames import ErrorCode
from gauntlet.api.wire.http_types import peer_name
from gauntlet.api.wire.limits import Limits
from gauntlet.api.wire.turns import Turns

LINGER_SECONDS = 0.5
KEEPALIVE_PING = b"keepaliv"
WRITE_HIGH = 256 << 10
WRITE_LOW = 64 << 10


class Http2Protocol(asyncio.Protocol):
    """The asyncio protocol for the server side of one HTTP/2 connection.

    Give it the transport with `connection_made`, then all bytes that were already read.
    """

    transport: asyncio.Transport

    def __init__(
        self,
        accept: Callable[[Connection, int, Any, bool], object],
        limits: Limits,
        loop: asyncio.AbstractEventLoop,
        gone: Callable[[Http2Protocol], None],
        turns: Turns,
    ) -> None:
        self.connection = Connection(accept, self._wake, limits, self._pong, turns)
        self._turns = turns
        self._limits = limits
        self._loop = loop
        self._gone = gone
        self._paused = False
        self._queued = False
        self._lingering = False
        self._timer: asyncio.TimerHandle | None = None
        self._pinged_at = 0.0
        self.lost = False

    # What asyncio calls.

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        transport = cast(asyncio.Transport, transport)  # other loops have classes of their own
        self.transport = transport
        transport.set_write_buffer_limits(WRITE_HIGH, WRITE_LOW)
        self.connection.peer = peer_name(transport.get_extra_info("peername"))
        self.connection.transport_info = transport.get_extra_info
        self.connection.start(self._loop.time())
        if self._limits.keepalive_interval:
            self._timer = self._loop.call_later(self._limits.keepalive_interval, self._keep_alive)

    def data_received(self, data: bytes) -> None:
        connection = self.connection
        if connection.closing:
            return
        connection.sender.scheduled = True
        connection.receive(data, self._loop.time())
        self.flush()
        if connection.unparsed and not self._paused:
            self.transport.pause_reading()
            self._go_on_later(begun=False)

    def eof_received(self) -> bool:
        return False

    def connection_lost(self, exc: Exception | None) -> None:
        self.lost = True
        self._disarm()
        self.connection.lose_all()
        self.connection.let_go()
        self._gone(self)

    def pause_writing(self) -> None:
        self._paused = True
        self.connection.sender.throttle()
        self.transport.pause_reading()

    def resume_writing(self) -> None:
        self._paused = False
        if self.transport.is_closing() or self._lingering:
            return
        self._go_on()

    # What the owner of the listener calls.

    def shut_down(self) -> None:
        """Let the open streams finish, take no new ones."""
        self.connection.drain()

    def close(self) -> None:
        """Closes the connection now. Output that is already written is still sent; open streams are
        aborted.
        """
        if not self.lost:
            self.connection.fail(ErrorCode.NO_ERROR)
            self.flush()
            close_once(self.transport)

    @property
    def idle(self) -> bool:
        return self.lost or self.connection.drained_out

    # Inside.

    def _wake(self) -> None:
        self._loop.call_soon(self.flush)

    def flush(self) -> None:
        """Writes the connection's output to the transport, then refills it from waiting data for the next
        turn.
        """
        connection = self.connection
        connection.sender.scheduled = False
        if self.lost:
            return
        data = connection.sender.take()
        if data:
            self.transport.write(data)
        if connection.closing:
            self._say_goodbye()
        elif not self._paused:
            try:
                connection.sender.refill()
            except BaseException:
                self.transport.abort()  # a service's defect costs its connection
                raise
            if connection.drained_out and not connection.sender.out:
                connection.closing = True
                self._say_goodbye()

    def _go_on(self) -> None:
        """Parses more of the buffered input, and resumes reading from the socket once all of it is parsed.

        Waiting output does not stop this: that output is held back by the client's flow control, not by its
        socket, and the WINDOW_UPDATE that releases it must be read.
        """
        if self._paused or self._lingering or self.transport.is_closing():
            return
        connection = self.connection
        if connection.unparsed:
            connection.sender.scheduled = True
            connection.receive(b"", self._loop.time(), stop_saturated=False)
        self.flush()
        if self._paused or self._lingering or self.transport.is_closing():
            return
        if connection.unparsed:
            self._go_on_later(begun=True)
        else:
            self.transport.resume_reading()

    def _go_on_later(self, begun: bool) -> None:
        """Schedules more parsing for a later turn of the event loop, unless it is already scheduled.

        `begun` means that this work has already had a time slice, and so waits in a separate queue.
        """
        if not self._queued:
            self._queued = True
            self._turns.later(self._go_on_queued, begun=begun)

    def _go_on_queued(self) -> None:
        self._queued = False
        self._go_on()

    def _say_goodbye(self) -> None:
        """Half-closes the connection, discards input for a moment, and then closes it."""
        transport = self.transport
        if self._lingering or transport.is_closing():
            return
        self._lingering = True
        self._disarm()
        if not transport.can_write_eof() or transport.get_write_buffer_size():
            self._timer = self._loop.call_later(LINGER_SECONDS, transport.abort)
            transport.close()
            return
        try:
            transport.write_eof()
            transport.resume_reading()
        except OSError:
            transport.abort()  # The client was faster.
            return
        self._timer = self._loop.call_later(LINGER_SECONDS, transport.close)

    def _disarm(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _keep_alive(self) -> None:
        """Ping a connection that has been silent, and wait for any sign of life."""
        now = self._loop.time()
        silent = now - self.connection.now
        interval = self._limits.keepalive_interval
        if silent < interval:
            self._timer = self._loop.call_later(interval - silent, self._keep_alive)
            return
        self.connection.ping(KEEPALIVE_PING)
        self._pinged_at = now
        self._timer = self._loop.call_later(self._limits.keepalive_timeout, self._judge_silence)

    def _judge_silence(self) -> None:
        pinged_at, self._pinged_at = self._pinged_at, 0.0
        if self.connection.now < pinged_at:
            self.transport.abort()
        else:
            self._keep_alive()

    def _pong(self, payload: bytes) -> None:
        """Handles the acknowledgement of a keepalive ping by restarting the keepalive timer."""
        if payload == KEEPALIVE_PING and self._pinged_at and not self._lingering:
            self._disarm()
            self._pinged_at = 0.0
            self._timer = self._loop.call_later(self._limits.keepalive_interval, self._keep_alive)

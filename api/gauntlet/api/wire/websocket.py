"""The server's end of a WebSocket (RFC 6455): wsproto's frames, and the limits that it leaves to its users.

Rules:

- A client that breaks the protocol is told with 1002 and the connection closes. A message longer than the
  limit ends it with 1009.
- A ping is answered by a pong; a client that pings and does not take the pongs is cut off. A close frame is
  answered by one with the same code. Whatever the kind of a message, its bytes are what counts.
- Frames are looked at as far as the turn has time for them (turns.py). Meanwhile nothing more is read.

Imported for the first socket: few members ever have one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from typing import Protocol

from gauntlet.api.wire.closing import close_once
from gauntlet.api.wire.turns import Turns
from wsproto.connection import Connection, ConnectionType
from wsproto.events import BytesMessage, CloseConnection, Event, Ping, TextMessage
from wsproto.frame_protocol import CloseReason

MOST_PONGS = 4 << 20
"""Bytes that may wait for a client which still pings; as many as a watch may have."""


class Owner(Protocol):
    """Who uses a WebSocket."""

    def on_message(self, payload: bytes) -> None: ...

    def on_close(self) -> None:
        """The client closes, or has gone. Not called after `close`."""

    def on_drain(self) -> None:
        """What was sent has been taken, after it had not been."""


class WebSocket:
    """Takes over a connection of HTTP/1.1 (`http_types.Successor`)."""

    def __init__(self, transport: asyncio.Transport, owner: Owner, max_message: int, turns: Turns) -> None:
        self._transport = transport
        self._turns = turns
        self._owner = owner
        self._limit = max_message
        self._connection = Connection(ConnectionType.SERVER)
        self._message = bytearray()
        self._busy = False  # with frames that have arrived
        self._paused = False  # by the owner
        self._over = False

    @property
    def backlog(self) -> int:
        return self._transport.get_write_buffer_size()

    def send(self, text: bytes) -> None:
        """One text message."""
        if not self._over:
            self._write(TextMessage(text.decode()))

    def close(self) -> None:
        """Closes the connection; the client is not asked."""
        if not self._over:
            self._over = True
            close_once(self._transport)

    def pause(self) -> None:
        """Nothing more is read until `resume`."""
        self._paused = True
        self._update_reading()

    def resume(self) -> None:
        self._paused = False
        self._update_reading()

    # What the connection calls.

    def data_received(self, data: bytes) -> None:
        if self._over:
            return
        self._connection.receive_data(data)
        if not self._busy:
            self._busy = True
            self._turns.run(self._frames())
            self._update_reading()

    def connection_lost(self) -> None:
        self._end()

    def resume_writing(self) -> None:
        if not self._over:
            self._owner.on_drain()

    # Inside.

    def _frames(self) -> Iterator[None]:
        try:
            for event in self._connection.events():
                self._handle(event)
                yield
                if self._over:
                    return
        except Exception:
            self._transport.abort()
            raise
        self._busy = False
        self._update_reading()

    def _update_reading(self) -> None:
        """Both calls may come twice: transports take that."""
        if self._over:
            return
        if self._busy or self._paused:
            self._transport.pause_reading()
        else:
            self._transport.resume_reading()

    def _handle(self, event: Event) -> None:
        if isinstance(event, TextMessage | BytesMessage):
            data = event.data
            self._message += data.encode() if isinstance(data, str) else data
            if len(self._message) > self._limit:
                self._say_goodbye(CloseReason.MESSAGE_TOO_BIG)
            elif event.message_finished:
                message, self._message = bytes(self._message), bytearray()
                self._owner.on_message(message)
        elif isinstance(event, Ping):
            if self.backlog > MOST_PONGS:
                self._transport.abort()
                self._end()
            else:
                self._write(event.response())
        elif isinstance(event, CloseConnection):
            self._say_goodbye(event.code)

    def _say_goodbye(self, code: int) -> None:
        self._write(CloseConnection(code))
        close_once(self._transport)
        self._end()

    def _write(self, event: Event) -> None:
        self._transport.write(self._connection.send(event))

    def _end(self) -> None:
        if not self._over:
            self._over = True
            self._owner.on_close()

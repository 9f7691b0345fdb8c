"""The server side of a WebSocket (RFC 6455), on top of wsproto, with the limits that wsproto lacks.

Rules:
- A protocol violation closes the connection with code 1002, and a message longer than the limit with 1009.
- A ping is answered by a pong; a client that pings and does not read the pongs is disconnected. A close frame
  is answered by one with the same code. Text and binary messages are both delivered as bytes.
- Frames are parsed as long as the event loop's current turn has time (turns.py). Meanwhile nothing more is
  read.

The module is imported when the first WebSocket opens, since few members ever have one.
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
"""The unsent bytes above which a client that still pings is disconnected. A watch has the same limit."""


class Owner(Protocol):
    """The callbacks through which a `WebSocket` delivers messages and events to its user."""

    def on_message(self, payload: bytes) -> None: ...

    def on_close(self) -> None:
        """Called when the client closes the WebSocket or disconnects. Not called after `WebSocket.close`."""

    def on_drain(self) -> None:
        """Called when the write buffer, having been full, has drained."""


class WebSocket:
    """The server side of a WebSocket, which takes over an HTTP/1.1 connection (`http_types.Successor`)."""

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
        """Sends `text` as one text message, unless the WebSocket is closed."""
        if not self._over:
            self._write(TextMessage(text.decode()))

    def close(self) -> None:
        """Closes the connection without WebSocket's closing handshake."""
        if not self._over:
            self._over = True
            close_once(self._transport)

    def pause(self) -> None:
        """Stops reading from the connection until `resume`."""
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
        """Pauses reading while frames are being parsed or the owner has paused, and resumes it otherwise.

        Transports tolerate repeated calls of either kind.
        """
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

"""TLS and plain text on one address.

Rules: a connection that begins with the byte 22 (a TLS record of the type handshake) is TLS, every other is
plain; nothing that begins so is HTTP. The byte is looked at and left in the socket, so that whoever reads the
connection finds it whole. asyncio decides for TLS before it reads, so the connections are accepted here.

So are those of a socket with a reserve of descriptors, where the loop would not ask the socket for them.
"""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable
from ssl import SSLContext

HANDSHAKE = b"\x16"
# Accepting fails while the process has no descriptor left; asyncio's own servers wait as long.
PAUSE = 1.0
ACCEPTS = 100
"""What asyncio calls the backlog: so many connections it accepts, or tries to, in one turn of the loop."""


class EitherListener:
    """Hands each connection of `listener` to a new protocol, with TLS or without. Owns the socket."""

    def __init__(
        self,
        listener: socket.socket,
        tls: SSLContext | None,
        protocol: Callable[[], asyncio.Protocol],
        patience: float,
        either: bool = True,
    ) -> None:
        """`patience` is how many seconds a client may take for its first byte; 0 means for ever. Without
        `either`, all connections have `tls`."""
        self._either = either
        listener.setblocking(False)
        self.sockets = (listener,)
        self._tls = tls
        self._protocol = protocol
        self._patience = patience or None
        self._loop = asyncio.get_running_loop()
        self._tasks: set[asyncio.Task[None]] = set()
        self._listen()

    def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        if self.sockets[0].fileno() >= 0:
            self._loop.remove_reader(self.sockets[0])
            self.sockets[0].close()

    def _listen(self) -> None:
        if self.sockets[0].fileno() >= 0:
            self._loop.add_reader(self.sockets[0], self._accept)

    def _accept(self) -> None:
        for _ in range(ACCEPTS):
            try:
                connection, _ = self.sockets[0].accept()
            except (BlockingIOError, ConnectionAbortedError):
                return
            except OSError:
                self._loop.remove_reader(self.sockets[0])
                self._loop.call_later(PAUSE, self._listen)
                return
            task = self._loop.create_task(self._greet(connection))
            self._tasks.add(task)
            task.add_done_callback(self._tasks.discard)

    async def _greet(self, connection: socket.socket) -> None:
        try:
            tls = self._tls
            if self._either:
                async with asyncio.timeout(self._patience):
                    await self._something_to_read(connection)
                tls = tls if connection.recv(1, socket.MSG_PEEK) == HANDSHAKE else None
            await self._loop.connect_accepted_socket(self._protocol, connection, ssl=tls)
        except OSError:  # Broken, too slow (TimeoutError is one), or its handshake failed.
            connection.close()
        except asyncio.CancelledError:
            connection.close()
            raise

    async def _something_to_read(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        ready = asyncio.Event()
        self._loop.add_reader(connection, ready.set)
        try:
            await ready.wait()
        finally:
            self._loop.remove_reader(connection)

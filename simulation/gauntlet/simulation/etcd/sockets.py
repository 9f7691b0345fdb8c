"""The sockets of one etcd process, on the simulated network.

Two events are frequent and not urgent, so they wait for etcd's next step: the response to the ping with which
gRPC measures a connection after most requests, and a refused connection to an address that keeps refusing.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import Counter
from collections.abc import Callable
from typing import Final, cast

from gauntlet.api.wire.frames import ping
from gauntlet.simulation.loop import Loop
from gauntlet.simulation.net import Listener, Machine, Transport

Send = Callable[[bytes, int, int, bytes], None]  # a frame, to etcd
PROMPT_REFUSALS: Final = 20  # in a row, of one address
_MEASURED: Final = ping(bytes((2, 4, 16, 16, 9, 14, 7, 7)), ack=True)  # `bdpPing` of grpc-go


class Sockets:
    """Carries out one etcd process's socket operations on the simulated network.

    `send` delivers a protocol frame to etcd at once, and `queue` delivers it with etcd's next step.
    """

    def __init__(self, loop: Loop, machine: Machine, send: Send, queue: Send) -> None:
        self.send, self.queue = send, queue
        self.connected: dict[int, Transport] = {}
        self.handlers = {
            b"L": self._listen,
            b"D": self._dial,
            b"W": self._write,
            b"C": self._close,
            b"K": self._set_option,
        }
        self._loop, self._machine = loop, machine
        self._listeners: dict[int, Listener] = {}
        self._dialing: dict[int, asyncio.Task[None]] = {}
        self._refusals: Counter[str] = Counter()  # in a row, by address
        self._ids = itertools.count(1 << 31)  # the lower ones are etcd's

    def _listen(self, id: int, _number: int, address: bytes) -> None:
        machine = self._machine
        bound = machine.host, int(address.rpartition(b":")[2])
        machine.bound.add(bound)
        self._listeners[id] = machine.network.listen(
            self._loop, machine, bound, lambda: _End(self, next(self._ids), id)
        )

    def _dial(self, id: int, _number: int, address: bytes) -> None:
        self._dialing[id] = self._loop.create_task(self._connect(id, address.decode(errors="replace")))

    async def _connect(self, id: int, address: str) -> None:
        host, _, port = address.rpartition(":")
        try:
            await self._loop.create_connection(
                lambda: _End(self, id), host, int(port) if port.isdecimal() else 0
            )
        except OSError:
            self._refusals[address] += 1
            tell = self.queue if self._refusals[address] > PROMPT_REFUSALS else self.send
            tell(b"C", id, 0, b"")
        else:
            del self._refusals[address]
        del self._dialing[id]

    def _write(self, id: int, _number: int, data: bytes) -> None:
        if transport := self.connected.get(id):
            transport.write(data)

    def _set_option(self, id: int, value: int, name: bytes) -> None:
        if transport := self.connected.get(id):
            setattr(transport.keep_alive, name.decode(), value)

    def _close(self, id: int, _number: int, _data: bytes) -> None:
        if socket := self.connected.pop(id, None) or self._listeners.pop(id, None):
            socket.close()
        elif dial := self._dialing.pop(id, None):
            dial.cancel()


class _End(asyncio.Protocol):
    def __init__(self, sockets: Sockets, id: int, listener: int = 0) -> None:
        self._connected, self._id, self._listener = sockets.connected, id, listener
        self._send, self._queue = sockets.send, sockets.queue

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._connected[self._id] = cast(Transport, transport)
        kind, name = (b"A", "peername") if self._listener else (b"D", "sockname")
        self._send(kind, self._id, self._listener, "{}:{}".format(*transport.get_extra_info(name)).encode())

    def data_received(self, data: bytes) -> None:
        tell = self._queue if data == _MEASURED else self._send
        tell(b"W", self._id, 0, data)

    def eof_received(self) -> bool:
        self._send(b"E", self._id, 0, b"")
        return True

    def connection_lost(self, error: Exception | None) -> None:
        if self._connected.pop(self._id, None):
            self._send(b"C", self._id, getattr(error, "errno", 0), b"")

    def pause_writing(self) -> None:
        self._send(b"F", self._id, 1, b"")

    def resume_writing(self) -> None:
        self._send(b"F", self._id, 0, b"")

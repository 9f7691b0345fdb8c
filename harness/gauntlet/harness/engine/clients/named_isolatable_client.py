"""Makes one of Gauntlet's own clients look like a process of the service under test.

Such a client has a name in the history, and faults can cut it off.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.harness.application.connection_faults import Gate
from gauntlet.workloads.client import Connection, History, RawStream, pending_of

_CUT_OFF: Final = "the client is cut off"


class NamedHistory:
    """A wrapper of the history writer that tags each record with the process name `name`.

    The requests of one of Gauntlet's clients then look like those recorded from a process of the user's
    service.
    """

    def __init__(self, history: History, name: str) -> None:
        self._history, self._name = history, name
        self.pending = pending_of(history)

    def now(self) -> int:
        return self._history.now()

    def number(self) -> int:
        return self._history.number()

    def write(self, line: Mapping[str, Any]) -> None:
        self._history.write({**line, "process": self._name, "life": 0})


class GatedConnection:
    """A wrapper of a connection that a fault can cut off through `gate`.

    Pending calls and streams fail when the gate is cut, and new ones fail while the gate refuses connections.
    """

    def __init__(self, connection: Connection, gate: Gate) -> None:
        self._connection, self._gate = connection, gate
        self.token: str | None = None
        self.requires_leader = False

    async def call(self, path: str, request: Any, *, timeout: float | None = None) -> Any:
        return await _through(self._gate, lambda: self._updated().call(path, request, timeout=timeout))

    async def stream(self, path: str, *requests: Any, timeout: float | None = None) -> RawStream:
        stream = await _through(self._gate, lambda: self._updated().stream(path, *requests, timeout=timeout))
        return _GatedStream(stream, self._gate)

    def _updated(self) -> Connection:
        self._connection.token, self._connection.requires_leader = self.token, self.requires_leader
        return self._connection


class _GatedStream:
    def __init__(self, stream: RawStream, gate: Gate) -> None:
        self._stream, self._gate = stream, gate

    async def send(self, request: Any) -> None:
        await _through(self._gate, lambda: self._stream.send(request))

    async def receive(self, timeout: float | None = None) -> Any:
        return await _through(self._gate, lambda: self._stream.receive(timeout))

    async def half_close(self) -> None:
        await self._stream.half_close()

    async def close(self) -> None:
        await self._stream.close()


async def _through[T](gate: Gate, work: Callable[[], Awaitable[T]]) -> T:
    gate.was_used = True
    if gate.refuses:
        gate.refused += 1
        raise RpcError(Code.UNAVAILABLE, _CUT_OFF, True)
    patience = asyncio.timeout(None)

    def cut() -> None:
        patience.reschedule(0)

    try:
        async with patience:
            gate.connections.add(cut)
            return await work()
    except TimeoutError:
        if not patience.expired():
            raise
        raise RpcError(Code.UNAVAILABLE, _CUT_OFF) from None
    finally:
        gate.connections.discard(cut)

"""The connections of a benchmark: our own HTTP/2, behind the guard on an external cluster."""

from __future__ import annotations

from collections.abc import Callable

from gauntlet.api.wire.client_connection import ClientStream, Metadata
from gauntlet.api.wire.http2_client import Http2Channel
from gauntlet.harness.bench.loops import Answer
from gauntlet.harness.confinement.guard import Guard
from gauntlet.harness.transport.tls import Tls


def channel(endpoint: str, tls: Tls | None, guard: Guard | None = None) -> Http2Channel:
    kind = Http2Channel if guard is None else _Guarded
    if tls is None:
        found = kind(f"http://{endpoint}")
    else:
        found = kind(f"https://{endpoint}", tls=tls.context(), server_name=tls.server_name)
    if guard is not None and isinstance(found, _Guarded):
        found.guard = guard
    return found


class _Guarded(Http2Channel):
    """Loads also send without waiting, by `call` and `post`, which other channels do not have."""

    guard: Guard

    async def unary(
        self, path: str, request: bytes, timeout: float | None = None, metadata: Metadata = ()
    ) -> bytes:
        response = await super().unary(path, self.guard.admit(path, request), timeout, metadata)
        self.guard.answered(path, request, response)
        return response

    def call(self, path: str, request: bytes, done: Callable[[Answer], None]) -> None:
        super().call(path, self.guard.admit(path, request), done)

    async def stream(self, path: str, timeout: float | None = None, metadata: Metadata = ()) -> ClientStream:
        self.guard.admit_stream(path)
        connection, timeout = await self._room(timeout)
        stream = _GuardedStream(connection, path, timeout)
        stream.guard = self.guard
        connection.begin(stream, self._head(path, timeout, metadata))
        return stream


class _GuardedStream(ClientStream):
    guard: Guard

    def post(self, message: bytes) -> None:
        super().post(self.guard.admit(self._path, message))

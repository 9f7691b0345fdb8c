"""The interface through which a command connects, waits for responses and sleeps, with or without asyncio.

Importing asyncio would make a `get` take 50% longer. So a command that does one thing at a time uses blocking
I/O (blocking.py), and only the others get an event loop (event_loop.py). Both use the same client.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, NamedTuple, Protocol

from gauntlet.api.errors import RpcError
from gauntlet.api.wire.client_connection import ClientStream, Metadata

if TYPE_CHECKING:
    import ssl

STAGGER_SECONDS = 0.1


class Dialing(NamedTuple):
    """The TLS, timeout and keepalive settings of a connection. They match the options of Http2Channel."""

    tls: ssl.SSLContext | None
    server_name: str | None
    connect_seconds: float
    keepalive_seconds: tuple[float, float]


class Channel(Protocol):
    """The interface for gRPC calls to one endpoint. Http2Channel documents the methods."""

    refusal: RpcError | None

    async def unary(self, path: str, request: bytes, *, metadata: Metadata) -> bytes: ...
    async def stream(self, path: str, *, metadata: Metadata) -> ClientStream: ...
    async def close(self) -> None: ...


class Runtime[C: Channel](Protocol):
    def channel(self, url: str, dialing: Dialing) -> C:
        """Returns a channel to `url` that is not connected yet.

        Raises ValueError if the URL is not an address.
        """

    async def first_ready(self, channels: Sequence[C], seconds: float, unconnected: Callable[[], None]) -> C:
        """Dials the channels, each STAGGER_SECONDS after the previous one, and returns the first that
        connects.

        Calls `unconnected` every `seconds` while waiting, and when the wait ends without a connection.
        """

    def timeout(self, seconds: float) -> AbstractAsyncContextManager[object]:
        """Returns a context manager that raises TimeoutError if its block takes too long.

        The limit is `seconds`, and it applies while the block sleeps or waits for a member.
        """

    async def sleep(self, seconds: float) -> None: ...

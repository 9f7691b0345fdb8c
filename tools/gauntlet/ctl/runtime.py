"""How a command waits: for a member, or for time to pass.

Loading asyncio would add half to the time of a `get`. So a command that does one thing at a time blocks
(blocking.py), and only the others get an event loop (event_loop.py). The client is the same on both.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeVar

from gauntlet.api.errors import RpcError
from gauntlet.api.wire.client_connection import ClientStream, Metadata

if TYPE_CHECKING:
    import ssl

STAGGER_SECONDS = 0.1


class Dialing(NamedTuple):
    """As the options of Http2Channel."""

    tls: ssl.SSLContext | None
    server_name: str | None
    connect_seconds: float
    keepalive_seconds: tuple[float, float]


class Channel(Protocol):
    """Calls to one endpoint, as Http2Channel describes them."""

    refusal: RpcError | None

    async def unary(self, path: str, request: bytes, *, metadata: Metadata) -> bytes: ...
    async def stream(self, path: str, *, metadata: Metadata) -> ClientStream: ...
    async def close(self) -> None: ...


C = TypeVar("C", bound=Channel)


class Runtime(Protocol[C]):
    def channel(self, url: str, dialing: Dialing) -> C:
        """Not connected yet. ValueError for a URL that is not an address."""

    async def first_ready(self, channels: Sequence[C], seconds: float, unconnected: Callable[[], None]) -> C:
        """Dials until one connects, beginning with each STAGGER_SECONDS after the one before.

        Calls `unconnected` every `seconds` meanwhile, and when the wait ends without a connection.
        """

    def timeout(self, seconds: float) -> AbstractAsyncContextManager[object]:
        """TimeoutError when the block still sleeps or waits for a member after `seconds`."""

    async def sleep(self, seconds: float) -> None: ...

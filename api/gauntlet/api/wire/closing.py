"""Closing asyncio's transports and servers without leaving a socket open."""

from __future__ import annotations

from asyncio import BaseTransport, Server, sleep
from collections.abc import Sequence
from typing import Protocol


class Closable(Protocol):
    def close(self) -> None: ...


def close_once(transport: BaseTransport) -> None:
    """Closes `transport` unless it is already closing.

    A second `close` detaches asyncio's TLS transport from its connection. `abort` then does nothing.
    """
    if not transport.is_closing():
        transport.close()


async def close_listeners(listeners: Sequence[Closable]) -> None:
    """Stops accepting connections, waits for one turn of the event loop, and closes the listeners.

    asyncio leaks a connection if its server is closed in the turn after accepting it. Here such a connection
    reaches its protocol in the next turn, and the caller has to close it.
    """
    servers = [each for each in listeners if isinstance(each, Server)]
    try:
        for server in servers:
            for each in server.sockets:
                server.get_loop().remove_reader(each)
        if servers:
            await sleep(0)
    finally:
        for listener in listeners:
            listener.close()

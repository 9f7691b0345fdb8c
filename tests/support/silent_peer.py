"""An HTTP/2 peer that sends its settings and then nothing, to see what keep-alive options do."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress

SETTINGS = bytes.fromhex("000000 04 00 00000000")
HELLO = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + SETTINGS
PING = bytes.fromhex("000008 06 00 00000000")  # eight bytes follow


@asynccontextmanager
async def silent_peer() -> AsyncIterator[tuple[str, asyncio.Queue[float]]]:
    """A server's address, and for each connection that pinged and then hung up, its lifetime in seconds."""
    lifetimes: asyncio.Queue[float] = asyncio.Queue()
    now = asyncio.get_running_loop().time

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(asyncio.IncompleteReadError, ConnectionError):
            began = now()
            writer.write(SETTINGS)
            await reader.readuntil(PING)
            with suppress(ConnectionError):
                await reader.read()
            lifetimes.put_nowait(now() - began)

    with closing(await asyncio.start_server(serve, "127.0.0.1", 0)) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}", lifetimes

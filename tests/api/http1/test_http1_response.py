"""An answer on asyncio's own transport, which differs between versions of Python."""

from __future__ import annotations

import asyncio
import socket
from unittest.mock import Mock

from gauntlet.api.wire.http1_response import Responder


def test_a_chunk_for_a_closing_connection_is_dropped() -> None:
    """The responder hears of the end one turn of the loop later. On Python 3.12 this ended a leader."""

    async def main(ours: socket.socket) -> None:
        transport, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, sock=ours)
        responder = Responder(Mock(date=lambda: b"today"), transport, "GET", http_1_1=True)
        responder.start(200)
        responder.write(b"early")
        transport.close()
        responder.write(b"late")

    ours, theirs = socket.socketpair()
    with ours, theirs, theirs.makefile("rb") as received:
        asyncio.run(main(ours))
        assert received.read().endswith(b"\r\n\r\n5\r\nearly\r\n")

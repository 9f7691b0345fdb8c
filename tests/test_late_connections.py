"""A server that closes while a client connects leaves no connection open, in whichever turn of the loop."""

import asyncio
import itertools
import random
import socket
from contextlib import suppress

import pytest
import support
from gauntlet.api.wire.server import Server
from gauntlet.harness.application.relay.server import Relay, Route
from gauntlet.harness.toxiproxy.proxy import Proxy

HOST = "127.0.0.1"


async def node(port, _upstream):
    server = Server({})
    await server.listen(f"http://{HOST}:{port}")
    return server.close


async def relay(port, upstream):
    async def route(_peer):
        return Route("app1", 1, (HOST, upstream))

    server = Relay(None, itertools.count().__next__, None)
    await server.listen("m1", (HOST, port), route)
    return server.close


async def proxy(port, upstream):
    server = Proxy("p", f"{HOST}:{port}", f"{HOST}:{upstream}", random.Random(1))
    await server.start()

    async def close():
        server.stop()

    return close


@pytest.mark.parametrize("turns", range(6))
@pytest.mark.parametrize("start", [node, relay, proxy])
def test_the_client_is_disconnected(start, turns):
    async def go():
        port = support.free_port()
        with socket.create_server((HOST, 0)) as upstream:
            close = await start(port, upstream.getsockname()[1])
            with socket.create_connection((HOST, port)) as client:
                client.setblocking(False)
                for _ in range(turns):
                    await asyncio.sleep(0)
                await close()
                async with asyncio.timeout(5):
                    with suppress(ConnectionResetError):
                        assert await asyncio.get_running_loop().sock_recv(client, 1) == b""

    asyncio.run(go())

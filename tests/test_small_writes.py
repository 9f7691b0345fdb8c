"""No connection of ours holds a small write back until the one before it is acknowledged (Nagle's algorithm).

With a peer that delays its acknowledgements, as Linux does, that would cost 40 ms a request. So every
connected socket is asked for TCP_NODELAY: what each kind of listener accepted, and what was dialed.
"""

from __future__ import annotations

import asyncio
import os
import socket
import ssl
import stat
import sys
from collections.abc import Iterator
from pathlib import Path
from random import Random
from urllib.parse import urlsplit

import pytest
from gauntlet.api.wire.http1_client import HttpClientPool
from gauntlet.api.wire.http_types import HttpRequest, HttpResponder
from gauntlet.api.wire.server import Server
from gauntlet.harness.targets.network.peer_switchboard import Switchboard
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.toxiproxy.proxy import Proxy
from gauntlet.reference.server.certificates import make

DEADLINE = 20.0


def connected(ports: set[int]) -> Iterator[socket.socket]:
    """The TCP connections of this process that have one of the ports at either end."""
    for name in os.listdir("/dev/fd"):
        try:
            if not stat.S_ISSOCK(os.fstat(int(name)).st_mode):
                continue
            found = socket.socket(fileno=os.dup(int(name)))
        except OSError:  # the descriptor of the listing itself
            continue
        with found:
            if found.family in (socket.AF_INET, socket.AF_INET6):
                try:
                    ends = {found.getsockname()[1], found.getpeername()[1]}
                except OSError:  # a listener
                    continue
                if ends & ports:
                    yield found


def delayed(ports: set[int], count: int) -> list[str]:
    """Those that hold small writes back. There must be `count` connections' ends, or nothing is proven."""
    ends = [
        (
            f"{end.getsockname()} to {end.getpeername()}",
            end.getsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY),
        )
        for end in connected(ports)
    ]
    assert len(ends) == count, ends
    return [name for name, nodelay in ends if not nodelay]


def answer(request: HttpRequest, responder: HttpResponder) -> None:
    responder.send(200, b"here")


async def ask(pool: HttpClientPool) -> None:
    assert (await pool.fetch("GET", "/", timeout=DEADLINE)).body == b"here"


@pytest.mark.parametrize("host", ["127.0.0.1", "[::1]", ""], ids=["IPv4", "IPv6", "both"])
@pytest.mark.parametrize("kind", ["plain", "TLS", "TLS or plain"])
def test_of_a_server(host: str, kind: str, tmp_path: Path) -> None:
    if host == "[::1]" and not socket.has_dualstack_ipv6():
        pytest.skip("there is no IPv6")
    at_server = at_client = None
    if kind != "plain":
        cert, key = tmp_path / "cert", tmp_path / "key"
        make(cert, key, ["127.0.0.1", "::1"], 1)
        at_server = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        at_server.load_cert_chain(cert, key)
        at_client = ssl.create_default_context(cafile=str(cert))
    scheme = "http" if kind == "plain" else "https"

    async def go() -> None:
        server = Server({}, answer)
        url = await server.listen(f"{scheme}://{host}:0", at_server, plain_too=kind == "TLS or plain")
        port = urlsplit(url).port or 0
        schemes = {scheme, "http"} if kind == "TLS or plain" else {scheme}
        pools = [HttpClientPool(f"{each}://{host or '127.0.0.1'}:{port}", tls=at_client) for each in schemes]
        for pool in pools:
            await ask(pool)
        found = delayed({port}, 2 * len(pools))
        for pool in pools:
            pool.close()
        await server.close()
        assert found == []

    asyncio.run(go())


@pytest.mark.parametrize("listen", ["127.0.0.1:0", ":0"], ids=["one address", "all addresses"])
def test_of_a_proxy(listen: str) -> None:
    async def go() -> None:
        server = Server({}, answer)
        upstream = urlsplit(await server.listen("http://127.0.0.1:0")).port or 0
        proxy = Proxy("link", listen, f"127.0.0.1:{upstream}", Random(1))
        await proxy.start()
        port = int(proxy.listen.rpartition(":")[2])
        pool = HttpClientPool(f"http://127.0.0.1:{port}")
        await ask(pool)
        found = delayed({port, upstream}, 4)
        pool.close()
        proxy.stop()
        await server.close()
        assert found == []

    asyncio.run(go())


@pytest.mark.skipif(sys.platform != "linux", reason="dialers are looked up in Linux's /proc")
def test_of_the_switchboard() -> None:
    async def go() -> None:
        ports = PortPool()
        port = ports.take()
        server = Server({}, answer)
        link = urlsplit(await server.listen("http://127.0.0.1:0")).port or 0
        board = Switchboard(
            {"members": {"m1": {"listen": ["127.0.0.1", port], "links": {"m2": ["127.0.0.1", link]}}}}
        )
        await board.start()
        board.set_pids({"m2": os.getpid()})
        pool = HttpClientPool(f"http://127.0.0.1:{port}")
        await ask(pool)
        found = delayed({port, link}, 4)
        pool.close()
        await server.close()
        # Its process has no end but its own, so there is nothing to call.
        for listener in board._servers:
            listener.close()
        board._lookup.close()
        ports.close()
        assert found == []

    asyncio.run(go())

"""--proxy in front of members that do not answer."""

from __future__ import annotations

import json
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from http.server import BaseHTTPRequestHandler, HTTPServer

import pytest
from support import REFERENCE, wait_until
from support.v2_servers import Server, witness

pytestmark = pytest.mark.integration


@pytest.fixture
def members() -> Iterator[list[socket.socket]]:
    """Two listeners that never read."""
    with socket.create_server(("127.0.0.1", 0)) as one, socket.create_server(("127.0.0.1", 0)) as other:
        yield [one, other]


@pytest.fixture
def proxy(server: Callable[..., Server], members: list[socket.socket]) -> Iterator[Callable[..., Server]]:
    """Starts a proxy whose peer names those that are in `members` when it is asked."""

    class Peer(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            urls = [f"http://127.0.0.1:{each.getsockname()[1]}" for each in members]
            body = json.dumps([{"id": 1, "name": "m", "peerURLs": [url], "clientURLs": urls}]).encode()
            self.send_response(200)
            self.send_header("X-Etcd-Cluster-ID", "1")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

    def start(*flags: str, program: list[str] = REFERENCE) -> Server:
        never = "--proxy-refresh-interval=900000", "--proxy-failure-wait=900000"
        started = server(program).start("--proxy=on", f"--initial-cluster=m={url}", *never, *flags)
        wait_until(lambda: available(started) == len(members))
        return started

    with HTTPServer(("127.0.0.1", 0), Peer) as peer:
        url = f"http://127.0.0.1:{peer.server_port}"
        threading.Thread(target=peer.serve_forever, args=(0.05,)).start()
        yield start
        peer.shutdown()


def available(proxy: Server) -> int | None:
    with suppress(OSError):
        return len(proxy.ask("GET", "/v2/config/local/proxy").json()["endpoints"])
    return None


@pytest.mark.parametrize(("kind", "tried"), [("node", 1), ("etcd", 2)])
def test_a_write_without_an_answer(proxy: Callable[..., Server], kind: str, tried: int) -> None:
    flags = "--proxy-read-timeout=50", "--proxy-dial-timeout=0", "--proxy-failure-wait=100"
    if kind == "etcd":  # it applies the time-out to its peer too
        flags = "--proxy-read-timeout=1000", *flags[1:]
    started = proxy(*flags, program=REFERENCE if kind == "node" else witness())
    answer = started.put("/a")
    assert answer.status == 502
    assert f"from {tried} endpoint" in answer.text
    wait_until(lambda: available(started) == 2, "the failure to be forgotten")
    assert "from 2 endpoint" in started.get("/a").text


def test_a_request_that_is_not_taken(proxy: Callable[..., Server]) -> None:
    started = proxy("--proxy-write-timeout=70", "--proxy-dial-timeout=0")
    assert started.put("/a", value="x" * 10_000_000).status == 502
    assert available(started) == 1
    assert "0.07 s" in started.log.read_text()


def test_a_refresh_and_a_connection_that_is_not_accepted(
    proxy: Callable[..., Server], members: list[socket.socket]
) -> None:
    started = proxy("--proxy-dial-timeout=70", "--proxy-refresh-interval=100")
    members.pop()
    wait_until(lambda: available(started) == 1)
    members[0].listen(0)
    with socket.create_connection(members[0].getsockname()):  # fills its backlog
        assert started.put("/a").status == 502
    assert "0.07 s" in started.log.read_text()

"""The switchboard knows who dials, and lends each pair its own link."""

from __future__ import annotations

import asyncio
import math
import os
import socket
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from contextlib import asynccontextmanager, closing
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import psutil
import pytest
from gauntlet.harness.targets.network.peer_switchboard_client import SwitchboardClient, SwitchboardError
from gauntlet.harness.targets.network.socket_owner import DialerLookup
from gauntlet.harness.tools.ports import PortPool

Run = Callable[[Coroutine[Any, Any, None]], None]
HOSTS = ["127.0.0.1", "::ffff:127.0.0.1"] if socket.has_dualstack_ipv6() else ["127.0.0.1"]

# Dials a port whenever told to by a line, says a word, and prints what it hears.
DIALER = """
import socket, sys
for line in sys.stdin:
    try:  # a reset may come as early as the dial itself
        with socket.create_connection(("127.0.0.1", int(line)), timeout=10) as connection:
            connection.sendall(b"hello")
            print(connection.recv(100).decode() or "end", flush=True)
    except OSError as error:
        print(type(error).__name__, flush=True)
"""


class Dialer:
    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process
        self.pid = process.pid

    async def dial(self, port: int) -> str:
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(f"{port}\n".encode())
        return (await self._process.stdout.readline()).decode().strip()


@asynccontextmanager
async def dialer() -> AsyncIterator[Dialer]:
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", DIALER, stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    try:
        yield Dialer(process)
    finally:
        await process.communicate(b"")  # the end of its input ends it


@asynccontextmanager
async def named(name: str, port: int) -> AsyncIterator[None]:
    """A link that answers with its name."""

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        word = await reader.read(100)
        writer.write(f"{name} heard {word.decode()}".encode())
        writer.close()

    server = await asyncio.start_server(handle, "127.0.0.1", port)
    try:
        yield
    finally:
        server.close()


@pytest.mark.integration
def test_links_by_dialer(tmp_path: Path, run: Run) -> None:
    async def main() -> None:
        ports = PortPool()
        shared, to_m1_from_m2, to_m1_from_m3 = ports.take(), ports.take(), ports.take()
        board = SwitchboardClient(tmp_path / "log")
        await board.start(
            {"m1": ("127.0.0.1", shared)},
            {("m2", "m1"): ("127.0.0.1", to_m1_from_m2), ("m3", "m1"): ("127.0.0.1", to_m1_from_m3)},
        )
        async with dialer() as m2, dialer() as m3, dialer() as stranger:
            async with named("m2-m1", to_m1_from_m2), named("m3-m1", to_m1_from_m3):
                await board.set_pids({"m2": m2.pid, "m3": m3.pid})
                assert (await board.counts())["m2", "m1"].silent == math.inf
                began = time.monotonic()
                assert await m2.dial(shared) == "m2-m1 heard hello"
                assert await m3.dial(shared) == "m3-m1 heard hello"
                assert await m2.dial(shared) == "m2-m1 heard hello"
            assert await m3.dial(shared) == "ConnectionResetError"  # its link does not listen any more
            assert await stranger.dial(shared) == "ConnectionResetError"
            counts = await board.counts()
            answer = len("m2-m1 heard hello")
            assert (counts["m2", "m1"].opened, counts["m2", "m1"].up, counts["m2", "m1"].down) == (
                2,
                10,
                2 * answer,
            )
            assert (counts["m3", "m1"].opened, counts["m3", "m1"].refused) == (1, 1)
            assert 0 < counts["m2", "m1"].silent < counts["m3", "m1"].silent < time.monotonic() - began
            lookups = await board.lookups()
            assert lookups["strangers"] == 1
            assert 5 <= lookups["count"] <= 10  # the stranger is not polled for
        await board.stop()
        with pytest.raises(SwitchboardError):
            await board.counts()
        ports.close()

    run(main())


@pytest.mark.integration
def test_a_dialer_may_be_faster_than_the_news_of_its_pid(tmp_path: Path, run: Run) -> None:
    async def main() -> None:
        ports = PortPool()
        shared, link = ports.take(), ports.take()
        board = SwitchboardClient(tmp_path / "log")
        await board.start({"m1": ("127.0.0.1", shared)}, {("m2", "m1"): ("127.0.0.1", link)})
        async with dialer() as m2, named("m2-m1", link):
            dialing = asyncio.create_task(m2.dial(shared))
            while (await board.lookups())["count"] < 2:
                pass
            await board.set_pids({"m2": m2.pid})
            assert await dialing == "m2-m1 heard hello"
        await board.stop()
        ports.close()

    run(main())


@pytest.mark.integration
def test_a_port_that_is_taken_is_said(tmp_path: Path, run: Run) -> None:
    async def main() -> None:
        with socket.create_server(("127.0.0.1", 0)) as taken:
            board = SwitchboardClient(tmp_path / "log")
            with pytest.raises(SwitchboardError, match="address already in use"):
                await board.start({"m1": ("127.0.0.1", taken.getsockname()[1])}, {})
            await board.stop()

    run(main())


@pytest.fixture(params=["netlink", "psutil"])
def lookup(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> Iterator[DialerLookup]:
    if request.param == "psutil":
        monkeypatch.delattr(socket, "AF_NETLINK", raising=False)
    with closing(DialerLookup()) as lookup:
        yield lookup


@pytest.mark.parametrize("host", HOSTS)
def test_both_ways_to_look_up(lookup: DialerLookup, host: str) -> None:
    members = {"parent": os.getppid(), "me": os.getpid()}
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = listener.getsockname()
        ours = socket.create_connection((host, address[1]))
        accepted, peer = listener.accept()
        with ours, accepted:
            assert lookup.find(peer, address, members) == "me"
            assert lookup.holder(peer, address, [os.getppid()]) == 0
            assert lookup.find(("127.0.0.2", peer[1]), address, members) is None
            ours.close()
            assert lookup.find(peer, address, members) is None


@pytest.mark.parametrize("lookup", ["psutil"], indirect=True)
def test_a_list_serves_only_connections_that_are_older_than_it(lookup: DialerLookup) -> None:
    ours = ("127.0.0.1", 1)
    first, second = (Mock(laddr=("127.0.0.1", port), raddr=ours) for port in (2, 3))
    members, accepted = {"me": os.getpid()}, time.monotonic()
    with patch.object(psutil.Process, "net_connections", return_value=[first, second]) as listing:
        assert lookup.find(first.laddr, ours, members, accepted) == "me"
        assert lookup.find(second.laddr, ours, members, accepted) == "me"
        assert listing.call_count == 1
        listing.return_value = []
        assert lookup.find(first.laddr, ours, members, time.monotonic()) is None


@pytest.mark.integration
def test_a_child_of_the_member_counts_as_the_member(lookup: DialerLookup) -> None:
    """A member may be started by a wrapper; it leads the session in which its children are."""
    script = "import subprocess, sys; subprocess.run([sys.executable, '-c', sys.argv[1], sys.argv[2]])"
    inner = "import socket, sys; c = socket.create_connection(('127.0.0.1', int(sys.argv[1]))); c.recv(1)"
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = listener.getsockname()
        with subprocess.Popen(
            [sys.executable, "-c", script, inner, str(address[1])], start_new_session=True
        ) as wrapper:
            accepted, peer = listener.accept()
            with accepted:
                assert lookup.find(peer, address, {"m1": wrapper.pid}) == "m1"

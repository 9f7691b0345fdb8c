"""What fault tests share."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import grpc
import pytest
from gauntlet.api.errors import RpcError
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.harness.faults import FaultContext, FaultPlan, LeaderObserver, Schedule
from gauntlet.harness.faults.fault import ROOT
from gauntlet.harness.targets import Target
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from gauntlet.harness.tools.undo_commands import Undo, notes_folder
from gauntlet.workloads.client import Client


class MonotonicClock:
    def __init__(self) -> None:
        self._start = time.monotonic_ns()

    def ns(self) -> int:
        return time.monotonic_ns() - self._start


class Lines:
    """Keeps what would go into a file."""

    def __init__(self) -> None:
        self.lines: list[dict[str, Any]] = []

    def write(self, value: dict[str, Any]) -> None:
        self.lines.append(value)

    def flush(self) -> None:
        """There is nothing behind it."""


@pytest.fixture
def clock() -> MonotonicClock:
    return MonotonicClock()


@pytest.fixture
def lines() -> Lines:
    return Lines()


@pytest.fixture
def run[T]() -> Callable[[Coroutine[Any, Any, T]], T]:
    """Runs a coroutine with a deadline."""

    def runner(main: Coroutine[Any, Any, T]) -> T:
        async def bounded() -> T:
            async with asyncio.timeout(150):
                result = await main
            for _ in range(5):  # turns of the loop in which closed transports let go of their sockets
                await asyncio.sleep(0)
            return result

        return asyncio.run(bounded())

    return runner


@pytest.fixture
def notes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    """The folder of the test's notes of `undo` commands. No watchdog goes on with these after the test."""
    made: list[Undo] = []

    def remembered(*arguments: Any) -> Undo:
        made.append(Undo(*arguments))
        return made[-1]

    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    monkeypatch.setattr("gauntlet.harness.faults.command.Undo", remembered)
    yield (folder := notes_folder())
    for undo in made:
        undo.succeeded()
    for note in folder.glob("*.sh"):
        note.unlink(missing_ok=True)


class Unread:
    """A history that nobody reads."""

    def __init__(self) -> None:
        self._numbers = itertools.count()

    def now(self) -> int:
        return 0

    def number(self) -> int:
        return next(self._numbers)

    def write(self, line: Mapping[str, Any]) -> None: ...


async def _put(client: Client) -> None:
    while True:
        with suppress(RpcError, TimeoutError):  # a call that one fault has lost must not outlast the next
            async with asyncio.timeout(0.5):
                await client.put("key", bytes(1000))
        await asyncio.sleep(0.1)


async def carry_out(plan: FaultPlan, target: Target, lines: Lines) -> None:
    """Carries the plan out on a cluster that is written to all the time, and leaves it whole."""
    connections = {name: target.connect(address, 5.0) for name, address in target.direct_endpoints.items()}
    clock, history = RunClock(asyncio.get_running_loop().time), Unread()

    clients: dict[Client, EtcdClient] = {}

    def connect(member: str, linked: bool = False) -> Client:
        there = (target.members | target.spares)[member]
        connection = target.connect(there.endpoint if linked else there.direct, 5.0)
        client = Client(history.number(), member, connection, history, 5.0)
        clients[client] = connection
        return client

    def as_root(root: bool) -> None:
        for client in clients if root else ():
            client.be(ROOT, ROOT)

    observer = LeaderObserver(connections, clock, Lines())
    of_clients = any(each.fault.kind == "client" for each in plan.faults)
    writers = (_put(connect(member, of_clients)) for member in connections)
    beside = [asyncio.create_task(each) for each in (observer.run(), *writers)]
    try:
        schedule = Schedule(plan, FaultContext(target, observer.current, connect, as_root=as_root), lines)
        await schedule.run(clock)
        assert schedule.active == []
        assert await target.links.unclean() == []
        target.check()
    finally:
        await ended(*beside)
        for connection in (*connections.values(), *clients.values()):
            await connection.close()


@pytest.fixture
def carried_out() -> Callable[[FaultPlan, Target, Lines], Coroutine[Any, Any, None]]:
    return carry_out


class Reads(grpc.GenericRpcHandler):
    """Finds nothing, whatever is looked for; there is no other call."""

    def service(self, details: grpc.HandlerCallDetails) -> Any:
        async def answer(_request: bytes, _context: Any) -> bytes:
            return b""

        return grpc.unary_unary_rpc_method_handler(answer) if details.method.endswith("/Range") else None


@asynccontextmanager
async def healthy_servers(count: int) -> AsyncIterator[list[str]]:
    """Servers that answer reads, and every HTTP request as a healthy etcd answers /health and /version."""
    body = b'{"health":"true","etcdserver":"3.7.1"}' + b" " * 2000  # so that narrow links are felt
    page = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n" % len(body) + body
    reads = grpc.aio.server()
    reads.add_generic_rpc_handlers((Reads(),))
    port = reads.add_insecure_port("127.0.0.1:0")
    await reads.start()

    async def pass_on(source: asyncio.StreamReader, target: asyncio.StreamWriter) -> None:
        with suppress(ConnectionError):
            while data := await source.read(65536):
                target.write(data)
        target.close()

    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        try:
            begin = await reader.readexactly(3)
            if begin == b"PRI":  # HTTP/2
                back, forth = await asyncio.open_connection("127.0.0.1", port)
                forth.write(begin)
                await asyncio.gather(pass_on(reader, forth), pass_on(back, writer))
            while await reader.readuntil(b"\r\n\r\n"):
                writer.write(page)
        except asyncio.IncompleteReadError, ConnectionError:
            pass
        finally:
            writer.close()

    servers = [await asyncio.start_server(handle, "127.0.0.1", 0) for _ in range(count)]
    try:
        yield [f"127.0.0.1:{server.sockets[0].getsockname()[1]}" for server in servers]
    finally:
        for server in servers:
            server.close()
        await reads.stop(0)


@pytest.fixture
def healthy() -> Callable[[int], AbstractAsyncContextManager[list[str]]]:
    return healthy_servers

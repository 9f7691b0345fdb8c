"""What clients of a real cluster recorded, with every member telling of the whole store."""

from __future__ import annotations

import asyncio
import itertools
import json
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Any

import pytest
import support
from gauntlet.api.errors import Code, RpcError
from gauntlet.checkers.history import Run, read
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.engine.clients.store_watch import StoreWatch
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.workloads.client import ALL, Client
from google.protobuf.message import Message

PATIENCE = 60.0  # seconds for anything to come
TRIES = 5


class Log:
    """The lines of a history."""

    def __init__(self) -> None:
        self.lines: list[str] = []
        self._start = time.monotonic_ns()
        self._numbers = itertools.count()

    def now(self) -> int:
        return time.monotonic_ns() - self._start

    def number(self) -> int:
        return next(self._numbers)

    def write(self, line: Mapping[str, Any]) -> None:
        self.lines.append(json.dumps(line))


class Patient(Client):
    """Asks again when an answer was lost, as in an election, which a slow machine may hold at any time."""

    async def call(self, rpc: str, request: Message, *, timeout: float | None = None) -> Any:
        for _ in range(TRIES - 1):
            try:
                return await super().call(rpc, request, timeout=timeout)
            except RpcError as error:
                if error.definite and error.code is not Code.UNAVAILABLE:
                    raise
        return await super().call(rpc, request, timeout=timeout)


class Cluster:
    """`connect` gives a client of the next member."""

    def __init__(self, endpoints: Mapping[str, str], stack: AsyncExitStack) -> None:
        self.log = Log()
        self.endpoints = endpoints
        self._stack = stack
        self._numbers = itertools.count()

    async def connect(self, member: str | None = None) -> Client:
        number = next(self._numbers)
        member = member or list(self.endpoints)[number % len(self.endpoints)]
        connection = EtcdClient(self.endpoints[member], timeout=PATIENCE)
        client = Patient(number, member, connection, self.log, PATIENCE)
        self._stack.push_async_callback(connection.close)
        self._stack.push_async_callback(client.close)
        return client


Play = Callable[[Cluster], Awaitable[None]]


def _spec(kind: str) -> str:
    if kind == "reference":
        return kind
    return f"etcd:{support.etcd()}"


@pytest.fixture(params=["reference", pytest.param("etcd", marks=pytest.mark.nightly)])
def recorded(request: pytest.FixtureRequest, tmp_path: Path) -> Callable[[Play], Run]:
    """What a play on three fresh members left behind."""

    async def record(play: Play) -> Run:
        options = TargetOptions(tmp_path / "members", nodes=3)
        async with create_target(_spec(request.param), options) as target, AsyncExitStack() as stack:
            cluster = Cluster(target.direct_endpoints, stack)
            telling = {member: await cluster.connect(member) for member in cluster.endpoints}
            store = StoreWatch(telling, b"\0", ALL)
            stack.push_async_callback(store.close)
            await store.start(PATIENCE)
            await asyncio.wait_for(play(cluster), 3 * PATIENCE)
            await store.drain(PATIENCE)
        return read(cluster.log.lines)

    return lambda play: asyncio.run(record(play))

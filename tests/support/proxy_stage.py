"""What the proxies' cases start, and how they look at it."""

from __future__ import annotations

import asyncio
import functools
import re
import socket
import subprocess
import urllib.request
from collections.abc import Callable, Coroutine
from contextlib import AsyncExitStack
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from gauntlet.harness.client import EtcdClient
from gauntlet.proxy.flags import COMMANDS
from gauntlet.reference.server.flags import parse
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.settings import FlagValues

import support

Case = Callable[["Stage"], Coroutine[Any, Any, None]]
QUIET = Logger("fatal")


def flags(*arguments: str) -> FlagValues:
    return FlagValues(parse(arguments, {}, COMMANDS["grpc-proxy"]), COMMANDS["grpc-proxy"])


def case(etcd_fails: str = "") -> Callable[[Case], Callable[[Stage], None]]:
    """Makes a test of a coroutine. `etcd_fails`: why etcd 3.7.4's proxy does not pass it."""

    def decorate(body: Case) -> Callable[[Stage], None]:
        async def run(stage: Stage) -> None:
            seconds = 8.0 if etcd_fails and not stage.ours else 3 * support.DEADLINE
            async with asyncio.timeout(seconds), stage.clients:
                await body(stage)

        @functools.wraps(body)
        def test(stage: Stage) -> None:
            asyncio.run(run(stage))

        test.etcd_fails = etcd_fails
        return test

    return decorate


@dataclass
class Running:
    address: str
    process: subprocess.Popen[bytes]
    log: Path

    def listens(self) -> bool:
        assert self.process.poll() is None, self.log.read_text()
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", int(self.address.rpartition(":")[2]))) == 0

    def page(self, path: str, address: str = "") -> str:
        with urllib.request.urlopen(
            f"http://{address or self.address}{path}", timeout=support.DEADLINE
        ) as page:
            return page.read().decode()

    def metric(self, pattern: str, path: str = "/metrics") -> float:
        """The sum of the samples whose name and labels match."""
        return sum(map(float, re.findall(rf"^{pattern}\S* (\S+)$", self.page(path), re.MULTILINE)))

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


class Stage:
    """`member` and `proxy` are shared by the cases of a module."""

    def __init__(self, program: list[str], folder: Path) -> None:
        self.ours = program == support.REFERENCE
        self.folder = folder
        self.clients = AsyncExitStack()
        self._program = program
        self._running: list[Running] = []

    @functools.cached_property
    def member(self) -> Running:
        return self.start_member()

    @functools.cached_property
    def proxy(self) -> Running:
        return self.start_proxy(self.member.address)

    def start_member(self, *more: str, tls: bool = False) -> Running:
        address, flags = support.lone_member(self.folder / f"data-{len(self._running)}")
        if tls:
            flags = [flag.replace(f"http://{address}", f"https://{address}") for flag in flags]
        return self.start(address, *flags, "--unsafe-no-fsync", "--bcrypt-cost=4", *more)

    def start_proxy(
        self, endpoints: str, *more: str, command: str = "grpc-proxy", address: str = ""
    ) -> Running:
        address = address or f"127.0.0.1:{support.free_port()}"
        own = [f"--advertise-client-url={address}"] if command == "grpc-proxy" else []
        return self.start(
            address, command, "start", "--listen-addr", address, "--endpoints", endpoints, *own, *more
        )

    def start(self, address: str, *arguments: str) -> Running:
        log = self.folder / f"{len(self._running)}.log"
        with log.open("wb") as output:
            process = subprocess.Popen([*self._program, *arguments], stderr=output, cwd=self.folder)
        self._running.append(running := Running(address, process, log))
        support.wait_until(running.listens, f"a listener on {address}")
        return running

    async def connect(self, to: Running, **options: Any) -> EtcdClient:
        """A client that is closed after the case."""
        client = await self.clients.enter_async_context(
            EtcdClient(to.address, timeout=support.DEADLINE, **options)
        )
        await client.ready(support.DEADLINE)
        return client

    def close(self) -> None:
        for running in self._running:
            running.kill()
        for running in self._running:
            assert "Traceback" not in running.log.read_text(), running.log.read_text()

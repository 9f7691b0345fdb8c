"""Starts a Toxiproxy server for a run, or uses the one whose address was given.

auto       the real server when a recent one is on PATH or in the cache, else the embedded one
real       the real server; ToxiproxySpecError says how to get it when there is none
embedded   our own implementation (__main__.py), in a process of its own
URL        http://HOST:PORT of a server that runs already; it is used, never stopped
"""

from __future__ import annotations

import asyncio
import os
import secrets
from collections.abc import Sequence
from dataclasses import dataclass, field
from http import HTTPStatus
from pathlib import Path
from urllib.parse import urlsplit

from gauntlet.harness.errors import unknown
from gauntlet.harness.tools.cache import ToolError
from gauntlet.harness.tools.find import OLDEST_TOXIPROXY, find_toxiproxy
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.tools.safe_python_launch import python_command
from gauntlet.harness.tools.spawn import Child, spawn, tail
from gauntlet.harness.toxiproxy.client import (
    Toxiproxy,
    ToxiproxyError,
    ToxiproxyRefused,
    ToxiproxyTooOld,
    ToxiproxyUnreachable,
)

_LOOPBACK = ("127.0.0.1", "localhost", "::1")

OURS = ("auto", "real", "embedded")  # servers that we start
# Since 2.13, a server that has this variable refuses every request without its value.
TOKEN_VARIABLE = "TOXIPROXY_AUTH_TOKEN"  # noqa: S105 - the name of a variable


class ToxiproxySpecError(ToolError):
    """The value of --toxiproxy is invalid, or names a server that cannot be used. The message is one line."""


@dataclass(slots=True)
class ToxiproxyServer:
    """A running Toxiproxy server. `stop` ends it only if Gauntlet started it."""

    kind: str  # real, embedded, external
    host: str
    port: int
    version: str
    log: Path
    child: Child | None = None
    _ports: PortPool | None = field(default=None, repr=False)
    _command: Sequence[str] = field(default=(), init=False, repr=False)

    @property
    def url(self) -> str:
        return f"http://{self.host}:{self.port}"

    @property
    def is_local(self) -> bool:
        return self.host in _LOOPBACK

    def new_prefix(self) -> str:
        """Returns a prefix for one cluster's proxy names: unique on a shared server, and empty on our own."""
        return "" if self.child is not None else f"gauntlet-{secrets.token_hex(6)}-"

    def client(self, timeout: float = 10.0) -> Toxiproxy:
        return Toxiproxy(self.host, self.port, timeout)

    async def stop(self) -> None:
        if self.child is not None:
            await self.child.stop(grace=2.0)
        if self._ports is not None:
            self._ports.close()


def check_spec(spec: str) -> str:
    """Validates a value of --toxiproxy before anything starts, and returns it. Raises ToxiproxySpecError."""
    if spec in OURS:
        if spec == "real" and find_toxiproxy() is None:
            raise ToxiproxySpecError(
                f"there is no toxiproxy-server on PATH or in the cache that is {OLDEST_TOXIPROXY} or later;"
                " run `gauntlet tools install toxiproxy`"
            )
        return spec
    if spec.isalpha():
        raise ToxiproxySpecError(unknown("--toxiproxy", spec, (*OURS, "http://HOST:PORT")))
    _address(spec)
    return spec


async def start_toxiproxy(spec: str, log: Path, timeout: float = 60.0) -> ToxiproxyServer:
    """Starts or connects to the Toxiproxy server that `spec` names, and returns it once its API responds.

    `timeout` is in seconds.
    """
    check_spec(spec)
    if spec not in OURS:
        host, port = _address(spec)
        return ToxiproxyServer("external", host, port, await _version(host, port, timeout, None, log), log)
    program = None if spec == "embedded" else find_toxiproxy()
    ports = PortPool()
    port = ports.take()
    if program is not None:
        command = [str(program.path), "-host", "127.0.0.1", "-port", str(port)]
        kind = "real"
    else:
        command = python_command("-m", "gauntlet.harness.toxiproxy", "--listen", f"127.0.0.1:{port}")
        kind = "embedded"
    child = _spawn(command, log)
    server = ToxiproxyServer(kind, "127.0.0.1", port, "", log, child, ports)
    server._command = command
    try:
        server.version = await _version("127.0.0.1", port, timeout, child, log)
    except BaseException as error:
        await server.stop()
        if spec == "auto" and isinstance(error, ToxiproxyTooOld):
            return await start_toxiproxy("embedded", log, timeout)
        raise
    return server


async def restart_toxiproxy(server: ToxiproxyServer, timeout: float = 60.0) -> None:
    """Kills a server that we started, and starts another on its port, without any proxies.

    `timeout` is in seconds.
    """
    assert server.child is not None, "the server is ours"
    await server.child.stop(grace=0.0)
    server.child = _spawn(server._command, server.log)
    await _version(server.host, server.port, timeout, server.child, server.log)


def _spawn(command: Sequence[str], log: Path) -> Child:
    environment = {"LOG_LEVEL": "error", **os.environ}  # else megabytes a minute
    environment.pop(TOKEN_VARIABLE, None)
    return spawn(command, log, env=environment)


async def _version(host: str, port: int, timeout: float, child: Child | None, log: Path) -> str:
    """Returns the server's version. A starting `child` is polled for up to `timeout` seconds until it
    responds.
    """
    loop = asyncio.get_running_loop()
    deadline = loop.time() + timeout
    api = Toxiproxy(host, port, timeout=2.0)
    try:
        while True:
            if child is not None and child.returncode is not None:
                last = " | ".join(tail(log, 5)) or "no output"
                raise ToxiproxyError(f"the toxiproxy server ended at once ({child.returncode}): {last}")
            try:
                return await asyncio.to_thread(api.version)
            except ToxiproxyUnreachable:
                if child is None or loop.time() > deadline:
                    raise
            except ToxiproxyRefused as error:
                if error.status != HTTPStatus.UNAUTHORIZED:
                    raise
                raise ToxiproxySpecError(
                    f"the Toxiproxy at {host}:{port} asks for a token, and Gauntlet sends none:"
                    f" start it without {TOKEN_VARIABLE}, or leave --toxiproxy out"
                ) from error
            await asyncio.sleep(0.02)
    finally:
        api.close()


def _address(url: str) -> tuple[str, int]:
    try:
        parts = urlsplit(url)
        host, port = parts.hostname, parts.port
    except ValueError as error:
        raise ToxiproxySpecError(f"{url!r} is not a URL: {error}") from error
    if parts.scheme != "http" or not host or parts.path not in ("", "/") or parts.query:
        raise ToxiproxySpecError(f"--toxiproxy takes auto, real, embedded or http://HOST:PORT, not {url!r}")
    return host, port or 8474

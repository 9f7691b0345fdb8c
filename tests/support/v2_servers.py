"""Processes that serve the v2 API, the node and etcd 3.4, and plain requests to them."""

from __future__ import annotations

import base64
import http.client
import json
import subprocess
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import pytest
from gauntlet.harness.transport.http import HttpAnswer

import support
from support.needs import need


@cache
def witness(program: str = "etcd") -> list[str]:
    """etcd 3.4 on PATH, or the program beside it. The test is skipped without it."""
    etcd = need("etcd 3.4")
    if not etcd.with_name(program).exists():
        pytest.skip(f"needs {program} beside {etcd}: apt-get install etcd-client")
    return [str(etcd.with_name(program))]


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Server:
    """A member or a proxy on free ports, named after its data directory."""

    def __init__(self, folder: Path, command: list[str] = support.REFERENCE) -> None:
        self.folder = folder
        self.url, self.peer = (f"http://127.0.0.1:{port}" for port in support.free_ports(2))
        self.listed = f"{folder.name}={self.peer}"
        self.log = folder.with_suffix(".log")
        self.process: subprocess.Popen[bytes] | None = None
        self._command = command

    def start(self, *flags: str) -> Server:
        own = [
            *("--name", self.folder.name, "--data-dir", str(self.folder), "--enable-v2", "--bcrypt-cost=4"),
            *("--listen-client-urls", self.url, "--advertise-client-urls", self.url, "--unsafe-no-fsync"),
            *("--listen-peer-urls", self.peer, "--initial-advertise-peer-urls", self.peer),
        ]
        with self.log.open("ab") as log:
            self.process = subprocess.Popen([*self._command, *own, *flags], stdout=log, stderr=log)
        return self

    def ready(self) -> Server:
        def serves() -> bool:
            assert self.process.poll() is None, self.log.read_text()[-2000:]
            with suppress(OSError):
                return '"etcdcluster":"3' in self.ask("GET", "/version").text
            return False

        support.wait_until(serves, f"{self.folder.name} to serve")
        return self

    def alone(self, *flags: str) -> Server:
        return self.start("--initial-cluster", self.listed, *flags).ready()

    def stop(self, *, kill: bool = True) -> None:
        if self.process:
            (self.process.kill if kill else self.process.terminate)()
            self.process.wait()

    @contextmanager
    def open(
        self, method: str, target: str, body: str | dict[str, Any] = "", user: str = "", token: str = ""
    ) -> Iterator[http.client.HTTPResponse]:
        """A body that is a string goes as a form."""
        form = isinstance(body, str)
        headers = {"Content-Type": "application/x-www-form-urlencoded" if form else "application/json"}
        if user or token:
            headers["Authorization"] = token or f"Basic {encoded(user)}"
        address = self.url.removeprefix("http://")
        with closing(http.client.HTTPConnection(address, timeout=support.DEADLINE)) as connection:
            connection.request(method, target, body if form else json.dumps(body), headers)
            with connection.getresponse() as response:
                yield response

    def ask(self, method: str, target: str, body: str | dict[str, Any] = "", **caller: str) -> HttpAnswer:
        with self.open(method, target, body, **caller) as response:
            headers = {name.lower(): value for name, value in response.getheaders()}
            return HttpAnswer(response.status, headers, response.read())

    def put(self, key: str, user: str = "", **fields: object) -> HttpAnswer:
        return self.ask("PUT", f"/v2/keys{key}", urlencode(fields), user=user)

    def get(self, key: str, user: str = "", **fields: object) -> HttpAnswer:
        return self.ask("GET", f"/v2/keys{key}?{urlencode(fields)}", user=user)

    def v3(self, path: str, token: str = "", **body: object) -> Any:
        answer = self.ask("POST", f"/v3/{path}", body, token=token)
        assert answer.status == 200, answer.text
        return answer.json()

    @property
    def index(self) -> int:
        return int(self.get("/_none").headers["x-etcd-index"])


def level(*servers: Server) -> None:
    """Brings them to the same index, with the same keys."""
    goal = max(server.index for server in servers) + 1
    for server in servers:
        while server.index < goal:
            server.put("/_level")

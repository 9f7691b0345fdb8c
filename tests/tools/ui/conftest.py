"""Members and `gauntlet` as processes, and a client that has nothing in common with the page's."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any

import grpc
import pytest
import support
from gauntlet.api.messages import services
from gauntlet.ui.server import PageServer
from support.needs import need


class Member:
    def __init__(self, program: list[str], folder: Path, *flags: str) -> None:
        self.endpoint, own = support.lone_member(folder)
        self.token = ""
        options = [("grpc.enable_http_proxy", 0), ("grpc.initial_reconnect_backoff_ms", 100)]
        self._channel = grpc.insecure_channel(self.endpoint, options)
        self._process = subprocess.Popen(
            [*program, *own, "--bcrypt-cost=4", *flags], stderr=subprocess.DEVNULL
        )

    def close(self) -> None:
        self._channel.close()
        self._process.kill()
        self._process.wait()

    def call(self, method: str, **fields: Any) -> Any:
        rpc = services[f"/etcdserverpb.{method}"]
        stub = self._channel.unary_unary(rpc.path, rpc.request.SerializeToString, rpc.response.FromString)
        metadata = [("token", self.token)] if self.token else []
        return stub(rpc.request(**fields), support.DEADLINE, metadata, wait_for_ready=True)

    def put(self, key: bytes, value: bytes = b"", lease: int = 0) -> int:
        return self.call("KV/Put", key=key, value=value, lease=lease).header.revision

    def put_all(self, keys: Sequence[bytes]) -> None:
        for start in range(0, len(keys), 128):
            self.call(
                "KV/Txn",
                success=[{"request_put": {"key": key, "value": key}} for key in keys[start : start + 128]],
            )

    def delete(self, key: bytes, range_end: bytes) -> None:
        """On a busy machine a great many keys take longer than the member lets a request wait."""

        def answered() -> bool:
            try:
                self.call("KV/DeleteRange", key=key, range_end=range_end)
            except grpc.RpcError as error:
                if "request timed out" not in str(error):
                    raise
                return False
            return True

        support.wait_until(answered, "the delete")

    def get(self, key: bytes) -> Any:
        return next(iter(self.call("KV/Range", key=key).kvs), None)


@pytest.fixture(scope="module", params=["node", "etcd"])
def program(request: pytest.FixtureRequest) -> list[str]:
    if request.param == "node":
        return support.REFERENCE
    return [str(need("any etcd"))]


@pytest.fixture(scope="module")
def shared_member(program: list[str], tmp_path_factory: pytest.TempPathFactory) -> Iterator[Member]:
    with closing(Member(program, tmp_path_factory.mktemp("member"))) as member:
        yield member


@pytest.fixture
def etcd(shared_member: Member) -> Member:
    """A member without keys."""
    shared_member.delete(b"\0", b"\0")
    return shared_member


@pytest.fixture
def stack() -> Iterator[ExitStack]:
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def start_member(
    program: list[str], tmp_path_factory: pytest.TempPathFactory, stack: ExitStack
) -> Callable[..., Member]:
    return lambda *flags: stack.enter_context(
        closing(Member(program, tmp_path_factory.mktemp("member"), *flags))
    )


@pytest.fixture
def serve(stack: ExitStack) -> Callable[..., str]:
    """Serves the page for some members, and gives its URL."""

    def start(*members: Member, **options: Any) -> str:
        server = stack.enter_context(PageServer("127.0.0.1:0", **options))
        server.cluster.connect([member.endpoint for member in members], None)
        return server.url

    return start


@pytest.fixture
def gauntlet(stack: ExitStack, tmp_path: Path) -> Callable[..., tuple[subprocess.Popen[str], str]]:
    """Starts the command, and gives the URL that it prints."""

    def start(*arguments: str) -> tuple[subprocess.Popen[str], str]:
        command = [sys.executable, "-m", "gauntlet.harness", *arguments]
        process = stack.enter_context(
            subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.PIPE, text=True)
        )
        stack.callback(process.terminate)
        return process, process.stdout.readline().split()[0]

    return start

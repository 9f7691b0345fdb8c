"""Sessions of other people's clients: each runs against a fresh member of ours and one of real etcd."""

from __future__ import annotations

import difflib
import http.client
import json
import shutil
import socket
import subprocess
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import support
from support.needs import need

SESSION_SECONDS = 120.0


class Member:
    """A cluster of one. `address` is host:port; `certificate` is what it serves TLS with, if it does."""

    def __init__(self, command: list[str], folder: Path, tls: bool) -> None:
        folder.mkdir(parents=True)
        port, peer = support.free_ports(2)
        scheme = "https" if tls else "http"
        self.address = f"127.0.0.1:{port}"
        self.url = f"{scheme}://{self.address}"
        self.certificate = folder / "data" / "fixtures" / "client" / "cert.pem"
        self._tls = tls
        with (folder / "log").open("wb") as log:
            self.process = subprocess.Popen(
                [
                    *(*command, "--name", "m1", "--data-dir", str(folder / "data"), "--unsafe-no-fsync"),
                    *("--listen-client-urls", self.url, "--advertise-client-urls", self.url),
                    *("--listen-peer-urls", f"http://127.0.0.1:{peer}"),
                    *("--initial-advertise-peer-urls", f"http://127.0.0.1:{peer}"),
                    *("--initial-cluster", f"m1=http://127.0.0.1:{peer}"),
                    *(["--auto-tls"] if tls else []),
                ],
                stdout=log,
                stderr=log,
            )

    def wait_healthy(self) -> None:
        support.wait_until(self._healthy, f"{self.url} to be healthy")

    def _healthy(self) -> bool:
        if self._tls:  # its certificate signs itself: nobody can ask it for its health yet
            with socket.socket() as probe:
                port = int(self.address.rpartition(":")[2])
                return probe.connect_ex(("127.0.0.1", port)) == 0 and self.certificate.is_file()
        connection = http.client.HTTPConnection(self.address, timeout=5)
        try:
            connection.request("GET", "/health")
            return connection.getresponse().status == 200
        except OSError:
            return False
        finally:
            connection.close()

    def stop(self) -> None:
        self.process.terminate()
        try:
            self.process.wait(10)
        except subprocess.TimeoutExpired:
            self.process.kill()
            self.process.wait()


StartMember = Callable[..., Member]


@pytest.fixture
def start_member(tmp_path: Path) -> Iterator[StartMember]:
    """`start(kind, tls=False)`: a healthy member; kind is "reference" or "upstream"."""
    started: list[Member] = []

    def start(kind: str, tls: bool = False) -> Member:
        command = support.REFERENCE if kind == "reference" else [str(support.etcd())]
        member = Member(command, tmp_path / f"{kind}{len(started)}", tls)
        started.append(member)
        member.wait_healthy()
        return member

    yield start
    for member in started:
        member.stop()


def transcript(command: list[str], folder: Path | None = None) -> list[str]:
    """What the session prints. It ends with ["done"], or it has failed."""
    done = subprocess.run(
        command, capture_output=True, text=True, timeout=SESSION_SECONDS, cwd=folder, check=False
    )
    lines = done.stdout.splitlines()
    assert done.returncode == 0, f"{done.stdout}\n{done.stderr}"
    assert json.loads(lines[-1]) == ["done"]
    return lines


Compare = Callable[[Callable[[Member], list[str]]], list[str]]


@pytest.fixture
def compare(start_member: StartMember) -> Callable[..., list[str]]:
    """`compare(session, tls=False)` plays `session(member)` on both, and fails where the lines differ."""

    def run(session: Callable[[Member], list[str]], tls: bool = False) -> list[str]:
        theirs, ours = (session(start_member(kind, tls)) for kind in ("upstream", "reference"))
        difference = "\n".join(difflib.unified_diff(theirs, ours, "upstream", "reference", lineterm="", n=0))
        assert not difference, difference
        return ours

    return run


@pytest.fixture(name="transcript")
def transcript_fixture() -> Callable[..., list[str]]:
    return transcript


@pytest.fixture(scope="module")
def prepare(
    tmp_path_factory: pytest.TempPathFactory,
) -> Callable[[Path, list[str], float], tuple[Path, subprocess.CompletedProcess[str]]]:
    """A copy of a folder in which a command has run, and what came of it."""

    def run(
        sources: Path, command: list[str], seconds: float
    ) -> tuple[Path, subprocess.CompletedProcess[str]]:
        need(command[0])
        folder = tmp_path_factory.mktemp(sources.name)
        shutil.copytree(sources, folder, dirs_exist_ok=True)
        done = subprocess.run(
            command, cwd=folder, capture_output=True, text=True, timeout=seconds, check=False
        )
        return folder, done

    return run

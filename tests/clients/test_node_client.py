"""Node's clients (tests/clients/node): `etcd3`, and `@grpc/grpc-js` with our own .proto files. One session,
the same on our node and on real etcd."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import gauntlet.api
import pytest

pytestmark = pytest.mark.nightly

SOURCES = Path(__file__).with_name("node")
PROTOS = Path(gauntlet.api.__path__[0]) / "proto"
INSTALL_SECONDS = 300.0


@pytest.fixture(scope="module")
def folder(prepare: Callable[..., Any]) -> Path:
    command = ["npm", "install", "--no-audit", "--no-fund", "--ignore-scripts"]
    folder, done = prepare(SOURCES, command, INSTALL_SECONDS)
    if done.returncode:
        pytest.skip(f"npm install failed: {done.stderr[-300:]}")
    return Path(folder)


@pytest.mark.parametrize("script", ["etcd3.js", "grpc.js"])
def test_session(
    folder: Path, script: str, compare: Callable[..., list[str]], transcript: Callable[..., list[str]]
) -> None:
    lines = compare(lambda member: transcript(["node", script, member.address, str(PROTOS)], folder))
    assert len(lines) >= 15

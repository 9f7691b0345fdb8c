"""A member of real etcd, where there is a binary."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import Iterator

import pytest
import support
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.transport.channel import Dial, GrpcChannel, wire_channel


@pytest.fixture(params=[GrpcChannel, wire_channel], ids=["grpcio", "wire"])
def dial(request: pytest.FixtureRequest) -> Dial:
    """What carries the calls: the rules of the client hold over both."""
    made: Dial = request.param
    return made


@pytest.fixture(scope="module")
def etcd(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    """One member on free ports, its data in a temporary folder; gives its client endpoint."""
    folder = tmp_path_factory.mktemp("etcd")
    client, flags = support.lone_member(folder / "data")
    command = [str(support.etcd()), *flags, "--log-level", "warn"]

    async def up() -> None:
        async with EtcdClient(client, timeout=5) as probe:
            await probe.ready(20)
            await probe.get(b"k")

    with (folder / "log").open("wb") as log:
        process = subprocess.Popen(command, stdout=log, stderr=subprocess.STDOUT)
        try:
            asyncio.run(up())
            yield client
        finally:
            process.kill()
            process.wait(10)

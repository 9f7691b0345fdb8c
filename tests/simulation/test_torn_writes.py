"""A member loses its power again and again, in the middle of its writes, which are torn by sector.

It is alone, so nobody makes good what it loses. Each time its database is sound as it lies there, and it
comes back with every acknowledged write.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from itertools import count
from pathlib import Path
from random import Random

import pytest
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.targets.machine import unsynced_file
from gauntlet.simulation.files import ProcessFiles
from gauntlet.simulation.options import Options
from gauntlet.simulation.testing import simulated_cluster
from support.bolt_files import contents
from support.released_etcd import sound

DATABASE = "/var/lib/etcd/member/snap/db"
Possible = dict[bytes, set[bytes | None]]  # what each key may hold; None: it is not there


async def write(client: EtcdClient, possible: Possible, random: Random) -> None:
    """Until the member has gone: RpcError."""
    for number in count():
        key = b"%d" % random.randrange(40)
        value = random.randbytes(random.choice((10, 300, 6000))) if number % 5 else None
        possible.setdefault(key, {None}).add(value)
        answer = await (client.delete(key) if value is None else client.put(key, value))
        possible[key] = {value}
        if value is not None and random.random() < 0.03:
            await client.compact(answer.header.revision)
        if random.random() < 0.02:
            await client.call("/etcdserverpb.Maintenance/Defragment", pb.DefragmentRequest())


async def losses(seed: int, number: int, check: Callable[[bytes], object]) -> Counter[str]:
    """Returns what became of the writes that were not synced."""
    random = Random(seed)
    possible: Possible = {}
    options = Options(segment_bytes=64 << 10, kept_files=1, snapshot_count=20)
    async with simulated_cluster(1, seed, flags=["--backend-batch-interval=5ms"], options=options) as cluster:
        process = cluster._process("m1")
        for _ in range(number):
            process.lose_power_after(random.randrange(40))
            with pytest.raises(RpcError):
                await write(cluster.client(timeout=0.5), possible, random)
            assert not process.running
            check(dict(process.files.files())[DATABASE].read())
            await cluster.restart("m1")
            await cluster.healthy()
            found = {kv.key: kv.value for kv in (await cluster.client().get(b"\0", b"\0")).kvs}
            assert not [key for key, values in possible.items() if found.get(key) not in values]
            possible = {key: {found.get(key)} for key in possible}
        return process.files.fates


@pytest.fixture(params=["any sync", "the database"])
def torn(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> float:
    """Where the power fails, and the least share of losses that tear a write. Aimed at the database, every
    loss tears that."""
    if request.param == "any sync":
        return 0.01
    sync = ProcessFiles.fsync

    def aimed(files: ProcessFiles, fd: int) -> None:
        system = files._system
        database = dict(system.files()).get(DATABASE)
        if system.syncs_left == 0 and not (files._open.get(fd) is database and database.can_tear):
            system.syncs_left = 1
        sync(files, fd)

    monkeypatch.setattr(ProcessFiles, "fsync", aimed)
    monkeypatch.setattr(unsynced_file, "FATES", ("torn",))
    return 1.0


def test_twenty_losses(torn: float) -> None:
    fates = asyncio.run(losses(0, 20, contents))
    assert fates["torn"] >= 20 * torn, fates


@pytest.mark.nightly
@pytest.mark.parametrize("seed", range(1, 21))
def test_a_thousand_losses_with_bbolt_check(seed: int, torn: float, tmp_path: Path) -> None:
    def check(database: bytes) -> None:
        (tmp_path / "db").write_bytes(database)
        sound(tmp_path / "db")

    fates = asyncio.run(losses(seed, 50, check))
    assert fates["torn"] >= 50 * torn, fates

"""SIGKILLs over a loaded cluster: no acknowledged write is lost or done twice, and the members agree.

Members are killed whatever they do: while they serve, start, elect, catch up, compact, save a snapshot or
install one. Now and then two of them go at once, or all. Each begins anew as a fork of a process that has
loaded what a member needs: a kill costs what a member does, not what Python does.
"""

from __future__ import annotations

import asyncio
import os
import random
import signal
from contextlib import suppress
from dataclasses import dataclass, field
from multiprocessing import get_context
from multiprocessing.context import ForkServerProcess
from pathlib import Path

import pytest
import support
from gauntlet.api.errors import RpcError
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.transport.channel import wire_channel
from gauntlet.reference.server.main import main
from support import tiers

pytestmark = pytest.mark.integration

KILLS = int(os.environ.get("GAUNTLET_KILLS", tiers.count(100, 1000)))
SEED = int(os.environ.get("GAUNTLET_SEED", "1"))
NAMES = ("m1", "m2", "m3")
WRITERS = 6
KEYS = 40  # of each writer
PAUSE = 0.01  # of a writer whose put has failed, in seconds
KEPT = 500  # revisions that compactions leave
START = 60.0

processes = get_context("forkserver")
processes.set_forkserver_preload(
    ["pytest", "gauntlet.reference.server.life", "gauntlet.reference.server.announce"]
)


class Member:
    """A member that begins anew as often as one likes."""

    def __init__(self, flags: list[str], endpoint: str) -> None:
        self.endpoint = endpoint
        self._flags = flags
        self._process: ForkServerProcess | None = None

    def start(self) -> None:
        self._process = processes.Process(target=main, args=(self._flags,), daemon=True)
        self._process.start()

    def kill(self) -> None:
        """Also proves that it has not ended by itself."""
        assert self._process is not None
        self._process.kill()
        self._process.join()
        assert self._process.exitcode == -signal.SIGKILL


def members(folder: Path) -> list[Member]:
    ports = support.free_ports(2 * len(NAMES))
    clients, peers = ([f"http://127.0.0.1:{port}" for port in some] for some in (ports[::2], ports[1::2]))
    founders = ",".join(f"{name}={peer}" for name, peer in zip(NAMES, peers, strict=True))
    return [
        Member(
            [
                *("--name", name, "--data-dir", str(folder / name), "--initial-cluster", founders),
                *("--listen-client-urls", client, "--advertise-client-urls", client),
                *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
                *("--log-outputs", str(folder / f"{name}.log"), "--log-level", "warn"),
                # Who was away for a moment needs the state: snapshots are there to be met by kills.
                *("--snapshot-count", "50", "--snapshot-catchup-entries", "10"),
                *("--heartbeat-interval", "50", "--election-timeout", "400"),
            ],
            client,
        )
        for name, client, peer in zip(NAMES, clients, peers, strict=True)
    ]


@dataclass
class Key:
    """What one writer knows of a key that nobody else writes."""

    acknowledged: tuple[int, int] = (0, 0)  # value and revision
    unknown: set[int] = field(default_factory=set)  # values put since, without an answer


class Writers:
    """Clients that put one number after the other. Each answer shows the pair before it: the last one that
    was acknowledged, or a later one whose answer was lost."""

    def __init__(self, endpoints: list[str]) -> None:
        self._clients = [
            EtcdClient(endpoints[number % len(endpoints)], dial=wire_channel) for number in range(WRITERS)
        ]
        self.keys = [{b"%d/%d" % (number, key): Key() for key in range(KEYS)} for number in range(WRITERS)]
        self.acknowledged = 0
        self._compacted = 0
        self._stop = asyncio.Event()

    async def run(self) -> None:
        async with asyncio.TaskGroup() as group:
            for client, keys in zip(self._clients, self.keys, strict=True):
                group.create_task(self._write(client, keys))

    async def _write(self, client: EtcdClient, keys: dict[bytes, Key]) -> None:
        value = 0
        while True:
            for name, key in keys.items():
                if self._stop.is_set():
                    await client.close()
                    return
                value += 1
                try:
                    answer = await client.put(name, b"%d" % value, prev_kv=True, timeout=2.0)
                except RpcError as error:
                    if not error.definite:
                        key.unknown.add(value)
                    await asyncio.sleep(PAUSE)
                else:
                    check(key, int(answer.prev_kv.value or 0), answer.prev_kv.mod_revision)
                    key.acknowledged, key.unknown = (value, answer.header.revision), set()
                    self.acknowledged += 1
                    await self._compact(client, answer.header.revision - KEPT)

    async def _compact(self, client: EtcdClient, revision: int) -> None:
        if revision > self._compacted + KEPT:
            self._compacted = revision
            with suppress(RpcError):
                await client.compact(revision, timeout=2.0)

    async def progress(self, writes: int) -> None:
        """Returns when so many more writes are acknowledged."""
        enough = self.acknowledged + writes
        await support.until(lambda: self.acknowledged >= enough, f"{writes} acknowledged writes")

    def stop(self) -> None:
        self._stop.set()


def check(key: Key, value: int, revision: int) -> None:
    """Whether this can be the pair now."""
    if value in key.unknown:
        assert revision > key.acknowledged[1]
    else:
        assert (value, revision) == key.acknowledged, "an acknowledged write is lost, or done twice"


async def kill_some(cluster: list[Member], rng: random.Random) -> int:
    """Kills one member, or more, and lets them begin anew after a moment. How many it were."""
    draw = rng.random()
    victims = cluster if draw < 0.05 else rng.sample(cluster, 2 if draw < 0.15 else 1)
    for victim in victims:
        victim.kill()
    await asyncio.sleep(rng.choice((0.0, 0.0, 0.3)) * rng.random())
    for victim in victims:
        victim.start()
    return len(victims)


async def campaign(folder: Path, kills: int, seed: int) -> None:
    rng = random.Random(f"{seed}:kills")
    cluster = members(folder)
    endpoints = [member.endpoint for member in cluster]
    for member in cluster:
        member.start()
    clients = [EtcdClient(endpoint, dial=wire_channel, timeout=START) for endpoint in endpoints]
    writers = Writers(endpoints)
    killed = 0
    async with asyncio.TaskGroup() as group:
        group.create_task(writers.run())
        while killed < kills:
            # The instant of the next kill is drawn. Without progress it meets members that have just begun.
            await writers.progress(rng.choice((0, 0, 1, 20, 150)))
            await asyncio.sleep(0.2 * rng.random())
            killed += await kill_some(cluster, rng)
        await writers.progress(1)
        writers.stop()
    print(f"{killed} kills, {writers.acknowledged} acknowledged writes")
    assert writers.acknowledged > 10 * kills
    found, revision = set(), 0
    for client in clients:
        answer = None
        async with asyncio.timeout(START):
            while answer is None:
                await client.ready(START)
                with suppress(RpcError):  # an election may come between
                    answer = await client.get(b"0", b":")
        revision = revision or answer.header.revision  # a put that was given up may still come
        pairs = {pair.key: (int(pair.value), pair.mod_revision) for pair in answer.kvs}
        for keys in writers.keys:
            for name, key in keys.items():
                check(key, *pairs.get(name, (0, 0)))
        found.add((await client.hash_kv(revision)).hash)
    assert len(found) == 1, f"the members differ: {found}"
    async with asyncio.timeout(START):  # each question is a round trip, which is pause enough
        revisions: set[int] = set()
        while len(revisions) != 1:
            revisions = {(await client.hash_kv()).header.revision for client in clients}
    for client in clients:
        await client.close()
    for member in cluster:
        member.kill()


@pytest.mark.nightly
def test_no_acknowledged_write_is_lost(tmp_path: Path) -> None:
    print(f"seed {SEED}: GAUNTLET_SEED={SEED} GAUNTLET_KILLS={KILLS} pytest {__file__}")
    asyncio.run(campaign(tmp_path, KILLS, SEED))


def test_no_acknowledged_write_is_lost_in_ten_kills(tmp_path: Path) -> None:
    asyncio.run(campaign(tmp_path, 10, SEED))

"""Hostile and greedy clients of every kind (wire_fuzzers.py) on a leader that serves a hundred good ones.

One kind is at work after the other, and for the last quarter of the time all are together.

The good ones are not disturbed: no error, no wrong answer, no event lost or out of order, no long wait. The
leader stays leader, its memory stays bounded and does not grow, and when the hostile ones are gone so are
their connections.

Which wait is long depends on the machine, and on what else it does. So the good clients are also measured
alone, before and after: where they are slower than on two quiet cores, they may wait longer by that factor.
A stall of the whole machine is taken off the waits that it overlaps (support/stalls.py).
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import os
import statistics
import sys
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psutil
import pytest
import requests
import support
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient, Stream
from support import tiers
from support.stalls import Stalls

pytestmark = pytest.mark.nightly

# In 300 seconds a kind meets about 1,500 good operations, so that no single pause decides its p99.
SECONDS = float(os.environ.get("GAUNTLET_FUZZ_SECONDS", tiers.count(300, 600)))
SEED = os.environ.get("GAUNTLET_SEED", "1")
KINDS = os.environ.get("GAUNTLET_FUZZ_KINDS", "").split()
CLIENTS = 100
DEADLINE = 20.0  # of one operation, seconds
PAUSE = 1.0
# Of the good clients' operations, in seconds: beside one hostile kind, and alone on two quiet cores.
P99, P99_ALONE = float(os.environ.get("GAUNTLET_FUZZ_P99", "0.1")), 0.02
P99_TOGETHER = 1.0  # beside all kinds at once, which alone take more than two cores have
STALLED = 0.5  # of a phase; a machine that stalls for longer proves nothing
REQUESTS = 1_000_000  # in ten minutes
ALONE = 8  # rounds before the hostile clients, and behind them
# Bytes. What the greedy kinds ask for at once: two workers each of slow_reader and window_games, 200 and 100
# reads of 200,000 bytes; the same again of those that were just aborted, unheard; and what is between.
GROWTH = 2 * 2 * (200 + 100) * 200_000 + (128 << 20)
LEAK = 25 << 20  # bytes between the halves of the last quarter
COMPACT_EVERY = 5.0
START = 60.0
ENOUGH = 10  # measurements of memory that are worth comparing

Waits = list[tuple[float, float]]  # from when, and how long


@dataclass
class Node:
    """A member with a plain and a TLS port."""

    process: asyncio.subprocess.Process
    plain: int
    secure: int
    log: Path


@contextlib.asynccontextmanager
async def cluster(folder: Path) -> AsyncIterator[list[Node]]:
    """Three members."""
    ports = support.free_ports(9)
    peers = [f"http://127.0.0.1:{port}" for port in ports[6:]]
    founders = ",".join(f"m{number}={url}" for number, url in enumerate(peers))
    nodes: list[Node] = []
    for number, peer in enumerate(peers):
        plain, secure = ports[2 * number : 2 * number + 2]
        urls = f"http://127.0.0.1:{plain},https://127.0.0.1:{secure}"
        path = folder / f"m{number}.log"
        with path.open("wb") as log:
            process = await asyncio.create_subprocess_exec(
                *(*support.REFERENCE, "--name", f"m{number}", "--auto-tls"),
                *("--data-dir", str(folder / f"m{number}"), "--snapshot-count", "2000"),
                *("--listen-client-urls", urls, "--advertise-client-urls", urls),
                *("--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer),
                *("--initial-cluster", founders),
                stdout=log,
                stderr=log,
            )
        nodes.append(Node(process, plain, secure, path))
    try:
        yield nodes
    finally:
        for node in nodes:
            if node.process.returncode is None:
                node.process.terminate()
        for node in nodes:
            await node.process.wait()


async def leading(nodes: list[Node]) -> tuple[Node, int]:
    """The leader, and its term."""
    for node in nodes:
        async with EtcdClient(f"127.0.0.1:{node.plain}") as client:
            await client.ready(START)
            status = await client.status(timeout=DEADLINE)
            if status.leader == status.header.member_id:
                return node, status.raftTerm
    return await leading(nodes)


class Good:
    """One client: puts, reads what it put, and sees it on its watch."""

    def __init__(self, endpoint: str, number: int, stop: asyncio.Event) -> None:
        self.client = EtcdClient(endpoint)
        self.prefix = b"good/%03d/" % number
        self.waits: Waits = []
        self.stop = stop

    async def run(self, offset: float) -> None:
        await self.client.ready(START)
        create = pb.WatchCreateRequest(key=self.prefix, range_end=self.prefix[:-1] + b"0")
        watch = await self.client.watch(pb.WatchRequest(create_request=create))
        created = await watch.receive(timeout=START)
        assert created is not None
        assert created.created
        await self._rest_until(offset)
        number = 0
        while not self.stop.is_set():
            number += 1
            await self._round(watch, number)
            await self._rest_until(offset)
        await watch.close()
        await self.client.close()

    async def _rest_until(self, offset: float) -> None:
        """Each has its own moment in every PAUSE. Else those who once waited together would stay a crowd,
        which meets a stall as one or not at all."""
        seconds = (offset - asyncio.get_running_loop().time()) % PAUSE
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(self.stop.wait(), seconds)

    async def _round(self, watch: Stream[Any, pb.WatchResponse], number: int) -> None:
        key, value = self.prefix + b"%d" % (number % 5), b"%d" % number
        clock = asyncio.get_running_loop().time
        begun = clock()
        put = await self.client.put(key, value, timeout=DEADLINE)
        self.waits.append((begun, clock() - begun))
        begun = clock()
        event = await watch.receive(timeout=DEADLINE)
        self.waits.append((begun, clock() - begun))
        assert event is not None
        seen = [(item.kv.key, item.kv.value, item.kv.mod_revision) for item in event.events]
        assert seen == [(key, value, put.header.revision)]
        begun = clock()
        answer = await self.client.get(key, timeout=DEADLINE)
        self.waits.append((begun, clock() - begun))
        assert [(pair.value, pair.mod_revision) for pair in answer.kvs] == [(value, put.header.revision)]


class Gauge:
    """The node's memory, and one client that compacts the store so that it is not the history that grows."""

    def __init__(self, pid: int, client: EtcdClient, stop: asyncio.Event) -> None:
        self._process = psutil.Process(pid)
        self._client = client
        self._stop = stop
        self.memory = [self.rss()]

    def rss(self) -> int:
        return int(self._process.memory_info().rss)

    def sockets(self) -> set[tuple[int, int, str]]:
        """The client's port, ours, and the state of each connection."""
        open_ = self._process.net_connections("tcp")
        return {(one.raddr.port, one.laddr.port, one.status) for one in open_ if one.raddr}

    async def run(self) -> None:
        while not self._stop.is_set():
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._stop.wait(), COMPACT_EVERY)
            answer = await self._client.put(b"gauge", b"", timeout=DEADLINE)
            await self._client.compact(answer.header.revision, timeout=DEADLINE)
            self.memory.append(self.rss())

    def verdict(self) -> str:
        """What memory did. Compares the halves of the time in which all kinds were at work."""
        start, peak = self.memory[0], max(self.memory)
        print("MiB:", *(size >> 20 for size in self.memory))
        assert peak < start + GROWTH, f"memory went from {start:,} to {peak:,} bytes"
        together = self.memory[len(self.memory) * 3 // 4 :]
        middle = len(together) // 2
        if middle >= ENOUGH:
            earlier, later = statistics.median(together[:middle]), statistics.median(together[middle:])
            assert later < earlier + LEAK, f"memory still grows: median {earlier:,}, then {later:,} bytes"
        return (
            f"memory {start >> 20} MiB at the start, {peak >> 20} at most, {self.memory[-1] >> 20} at the end"
        )


def left_open(gauge: Gauge, shares: dict[str, Any]) -> list[tuple[str, str]]:
    """The hostile connections that are still open: kind and state. A port is used by one after the other."""
    used = sorted((when, far, near, kind) for kind in shares for far, near, when in shares[kind]["ends"])
    kinds = {(far, near): kind for _, far, near, kind in used}
    return [(kinds[far, near], state) for far, near, state in gauge.sockets() if (far, near) in kinds]


async def until(holds: Callable[[], bool], what: Callable[[], str], seconds: float = START) -> None:
    deadline = asyncio.get_running_loop().time() + seconds
    while not holds():
        assert asyncio.get_running_loop().time() < deadline, f"waited {seconds:g} s in vain for {what()}"
        await asyncio.sleep(0.1)


async def rounds(goods: list[Good], number: int) -> None:
    """Returns when every client has had so many more rounds."""
    wanted = [len(good.waits) + 3 * number for good in goods]
    await until(
        lambda: all(len(good.waits) >= enough for good, enough in zip(goods, wanted, strict=True)),
        lambda: f"{number} rounds of every client",
        number * START,
    )


async def fuzz(folder: Path, seconds: float, seed: str, kinds: list[str], p99: float, stalls: Stalls) -> None:
    async with cluster(folder) as nodes:
        node, term = await leading(nodes)
        endpoint = f"127.0.0.1:{node.plain}"
        stop = asyncio.Event()
        keeper = EtcdClient(endpoint)
        await keeper.ready(START)
        goods = [Good(endpoint, number, stop) for number in range(CLIENTS)]
        async with asyncio.TaskGroup() as group:
            for number, good in enumerate(goods):
                group.create_task(good.run(PAUSE * number / CLIENTS))
            await rounds(goods, 1)
            gauge = Gauge(node.process.pid, keeper, stop)
            begun = [len(good.waits) for good in goods]
            await rounds(goods, ALONE)
            group.create_task(gauge.run())
            before = [len(good.waits) for good in goods]
            hostile = await asyncio.create_subprocess_exec(
                *(sys.executable, str(Path(__file__).with_name("wire_fuzzers.py"))),
                *(str(node.plain), str(node.secure), str(seconds), seed, *kinds),
                stdout=asyncio.subprocess.PIPE,
            )
            printed, _ = await hostile.communicate()
            assert hostile.returncode == 0
            shares, phases = json.loads(printed).values()
            with contextlib.suppress(AssertionError):  # said below, behind the figures
                await until(lambda: not left_open(gauge, shares), str)
            lingering = left_open(gauge, shares)
            after = [len(good.waits) for good in goods]
            await rounds(goods, ALONE)
            stop.set()
        alone = []
        for good, *marks in zip(goods, begun, before, after, strict=True):
            alone += good.waits[marks[0] : marks[1]] + good.waits[marks[2] :]
        beside = {
            name: [
                (at, wait) for good in goods for at, wait in good.waits if began <= at + wait and at < ended
            ]
            for name, (began, ended) in phases.items()
        }
        served = await requests_served(node)
        print(f"{served:,} requests")
        report(shares, alone, beside, gauge, p99, stalls)
        for name, (began, ended) in phases.items():
            assert stalls.between(began, ended) < STALLED * (ended - began), f"the machine stalled in {name}"
        assert not lingering, "hostile connections outlived their clients by a minute"
        assert kinds or served >= REQUESTS * seconds / 600
        assert [each.process.returncode for each in nodes] == [None] * len(nodes)
        assert await leading(nodes) == (node, term), "the leader was deposed"
        assert (await keeper.get(b"gauge", timeout=DEADLINE)).count == 1
        await keeper.close()
    for each in nodes:
        assert b'"level":"error"' not in each.log.read_bytes()


async def requests_served(node: Node) -> int:
    """The messages that reached a service, by the member's own count."""
    page = await asyncio.to_thread(requests.get, f"http://127.0.0.1:{node.plain}/metrics", timeout=DEADLINE)
    counts = [line for line in page.text.splitlines() if line.startswith("grpc_server_msg_received_total")]
    return int(sum(float(line.split()[-1]) for line in counts))


def report(
    shares: dict[str, Any], alone: Waits, beside: dict[str, Waits], gauge: Gauge, p99: float, stalls: Stalls
) -> None:
    """What the good clients waited `alone`, and `beside` the hostile ones of each phase."""
    for kind, had in shares.items():
        connections, refused, megabytes = had["connections"], had["refused"], had["sent"] / 1e6
        print(f"{kind:22} {connections:7,} connections, {refused:7,} cut off, {megabytes:9,.1f} MB")
        assert connections, f"{kind} never had a connection"
    found = {}
    for name, timed in {"alone": alone, **beside}.items():
        waits = sorted(max(0.0, wait - stalls.between(at, at + wait)) for at, wait in timed)
        half, found[name] = (waits[int(len(waits) * share)] for share in (0.5, 0.99))
        whole = sorted(wait for _, wait in timed)[int(len(waits) * 0.99)]
        print(
            f"{name:22} {len(waits):7,} good operations: "
            f"p50 {1000 * half:.1f} ms, p99 {1000 * found[name]:.1f} ms, longest {1000 * waits[-1]:.1f} ms; "
            f"p99 with stalls {1000 * whole:.1f} ms"
        )
    print(gauge.verdict())
    allowed = p99 * max(1.0, found["alone"] / P99_ALONE)
    slow = [kind for kind in shares if found[kind] >= allowed]
    assert not slow, f"p99 may be {1000 * allowed:.1f} ms"
    assert found["all together"] < P99_TOGETHER


@pytest.mark.alone
def test_good_clients_are_not_disturbed(tmp_path: Path) -> None:
    print(f"seed {SEED}: GAUNTLET_SEED={SEED} GAUNTLET_FUZZ_SECONDS={SECONDS:g} pytest {__file__}")
    with Stalls(tmp_path) as stalls:
        asyncio.run(fuzz(tmp_path, SECONDS, SEED, KINDS, P99, stalls))

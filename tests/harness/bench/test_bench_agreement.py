"""The load generator beside others that people trust, in turns on one member.

It wants a machine that does nothing else; the tool `h2load` is in Debian's package nghttp2-client, and etcd's
own is built by Go. The members have one core and the tools another, since a tool that needs more CPU would
take it from the members. etcd's tool takes about as much as a single member, and would measure itself. So it
is compared behind a slow link, where nobody waits for a core, and against three members of etcd. There the
members' core is the limit, and what a put costs them depends on its client. So each rate is multiplied by the
members' CPU time for one put: both tools must report a rate that keeps them equally busy.
"""

from __future__ import annotations

import asyncio
import os
import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import AsyncExitStack
from pathlib import Path
from statistics import median

import psutil
import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.bench.generator_job import Job
from gauntlet.harness.bench.load_generator_pool import Generators
from gauntlet.harness.bench.loads import PUT, Sizes
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.targets.links import Toxic
from gauntlet.harness.tools.cache import ToolError
from gauntlet.harness.tools.find import find_benchmark
from gauntlet.harness.toxiproxy.toxic_schema import UPSTREAM
from support.needs import need

pytestmark = [pytest.mark.nightly, pytest.mark.alone]

TURNS = 21
SECONDS = 0.5  # of a turn
LONGER = 5  # times, where etcd's tool takes long to connect: behind a slow link, or beside three members
AGREEMENT = 0.1
CONNECTIONS = 10
SIZES = Sizes(keys=1)

Tool = Callable[[str, int, int], float]
"""Puts a second to HOST:PORT, by so many callers, of so many puts."""


def said(command: list[str], pattern: str) -> float:
    done = subprocess.run(command, capture_output=True, text=True, timeout=300, check=True)
    found = re.search(pattern, done.stdout)
    assert found is not None, done.stdout + done.stderr
    return float(found[1])


def h2load(folder: Path) -> Tool:
    need("h2load")
    message = pb.PutRequest(key=SIZES.key(0), value=bytes(SIZES.value_size)).SerializeToString()
    body = folder / "put"
    body.write_bytes(b"\0" + len(message).to_bytes(4, "big") + message)

    def load(address: str, callers: int, total: int) -> float:
        size = ["-n", str(total), "-c", str(CONNECTIONS), "-m", str(callers // CONNECTIONS), "-d", str(body)]
        headers = ["-H", "content-type: application/grpc", "-H", "te: trailers"]
        return said(["h2load", *size, *headers, f"http://{address}{PUT}"], r"([\d.]+) req/s")

    return load


def etcds(_folder: Path) -> Tool:
    try:
        tool = find_benchmark(print)
    except ToolError as error:
        pytest.skip(str(error))

    def load(address: str, callers: int, total: int) -> float:
        """The tool's clock runs while it connects, and ours does not. A run of one put for each caller
        measures that, and is taken off."""
        size = [f"--conns={CONNECTIONS}", f"--clients={callers}", f"--endpoints={address}"]
        puts = [str(tool), *size, "put", f"--val-size={SIZES.value_size}", "--key-space-size=1"]
        start, whole = (
            count / said([*puts, f"--total={count}"], r"Requests/sec:\s*([\d.]+)")
            for count in (callers, callers + total)
        )
        return total / (whole - start)

    return load


@pytest.fixture
def pin() -> Iterator[Callable[[int], None]]:
    """pin(n): what is started from now on stays on the n-th core."""
    cores = sorted(os.sched_getaffinity(0))
    yield lambda number: os.sched_setaffinity(0, {cores[number]})
    os.sched_setaffinity(0, cores)


@pytest.mark.parametrize(
    ("find", "callers", "delay_ms", "nodes", "store"),
    [
        *(
            (*case, 1, store)
            for case in ((h2load, 10, 0), (h2load, 1000, 0), (etcds, 10, 20))
            for store in ("reference", "etcd:3.7.4")
        ),
        (etcds, 100, 0, 3, "etcd:3.7.4"),
    ],
)
def test_it_agrees(
    find: Callable[[Path], Tool],
    callers: int,
    delay_ms: int,
    nodes: int,
    store: str,
    pin: Callable[[int], None],
    tmp_path: Path,
) -> None:
    if (busy := psutil.cpu_percent(interval=1.0)) > 20:  # the load average would remember the last case
        pytest.skip(f"this machine has other work to do: it is {busy:.0f} % busy")
    tool = find(tmp_path)
    theirs, ours = [], []

    async def spent(target):
        """The members' CPU seconds, and their puts."""
        member = target.members["m1"]
        async with member.connect(member.direct, 5.0) as client:
            revision = (await client.status()).header.revision
        return sum(
            sum(psutil.Process(each.pid).cpu_times()[:2]) for each in target.members.values()
        ), revision

    def cost(before, after):
        return (after[0] - before[0]) / (after[1] - before[1]) if nodes > 1 else 1

    async def run() -> None:
        options = TargetOptions(tmp_path / "members", nodes=nodes, proxied=bool(delay_ms))
        async with AsyncExitStack() as stack:
            pin(0)
            target = await stack.enter_async_context(create_target(store, options))
            pin(1)
            generators = await stack.enter_async_context(Generators(1, tmp_path))
            if delay_ms:
                slow = Toxic("latency", UPSTREAM, {"latency": delay_ms})
                await target.links.poison("delay", target.links.all(), [slow])
            address = target.members["m1"].endpoint
            job = Job("put", SIZES, (address,), None, CONNECTIONS, callers)
            turns, seconds = (TURNS // LONGER + 1, SECONDS * LONGER) if find is etcds else (TURNS, SECONDS)
            for _ in range(turns):
                before = await spent(target)
                await generators.connect(job)
                rate = (await generators.run(seconds))[0].rate
                between = await spent(target)
                other = tool(address, callers, int(rate * seconds))
                ours.append(rate * cost(before, between))
                theirs.append(other * cost(between, await spent(target)))

    asyncio.run(run())
    ratio = median(one / other for one, other in zip(ours, theirs, strict=True))
    print(f"{ratio:.2f}: {callers} in flight: ours {ours}, theirs {theirs}")
    assert ratio == pytest.approx(1, abs=AGREEMENT)

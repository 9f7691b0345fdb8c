"""Measures `gauntlet examine`, and the outages that a run reports, on three members of etcd.

    python benchmarks/examination.py busy|large|outages [--target etcd:3.7.4] [--rounds N]

busy     counts the examinations that pass while keys, leases and users change, with one distant member.
large    times examinations of a large store, and another client's writes during and between them.
outages  pauses a majority during a run, and sets the run's figure beside another client's.

The command runs in a process of its own, and sees the cluster as an external one.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager, suppress
from itertools import count, pairwise
from pathlib import Path
from statistics import median, quantiles
from tempfile import TemporaryDirectory
from typing import Any

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.client import EtcdClient
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults.kinds.network import both_ways
from gauntlet.harness.targets import Target, TargetOptions, create_target
from gauntlet.harness.targets.links import peer_links_of

ROUND_TRIP_MS = 200
AT_ONCE = 3  # examinations of the busy cluster, which mostly wait
KEYS, LEASES = 300_000, 10_000
OUTAGES = (1, 5, 20)  # seconds
ROUNDS = {"busy": 100, "large": 6, "outages": 1}
PAUSE = 0.01  # seconds between the other client's writes


async def gauntlet(cluster: Target, *words: str) -> tuple[str, float]:
    """Returns the standard output of the command, and its seconds."""
    target = "endpoints:" + ",".join(cluster.endpoints.values())
    command = [sys.executable, "-m", "gauntlet.harness", *words, "--target", target]
    began = time.monotonic()
    process = await asyncio.create_subprocess_exec(*command, stdout=asyncio.subprocess.PIPE)
    output, _ = await process.communicate()
    return output.decode(), time.monotonic() - began


async def examine(cluster: Target) -> tuple[bool, float]:
    """Returns whether all state was compared and found equal, and the seconds."""
    output, seconds = await gauntlet(cluster, "examine", "--json")
    found = json.loads(output)
    has_passed = found["exit_code"] == 0 and not found["comparison"].get("unread")
    if not has_passed:
        print(found["headline"], flush=True)
    return has_passed, seconds


@asynccontextmanager
async def meanwhile(work: Coroutine[Any, Any, None]) -> AsyncIterator[None]:
    async with asyncio.TaskGroup() as group:
        task = group.create_task(work)
        yield
        task.cancel()


async def churn(client: EtcdClient) -> None:
    """Creates and deletes a lease, a key and a user in each turn. Their names recur."""
    for turn in count():
        new, old = 1 + turn % 20, 1 + (turn + 10) % 20
        await client.lease_grant(600, new)
        await client.put(b"/app/%d" % new, b"%d" % turn, lease=new)
        user = pb.AuthUserAddRequest(name=f"user{new}")
        user.options.no_password = True
        await client.call("/etcdserverpb.Auth/UserAdd", user)
        if turn >= 10:
            await client.lease_revoke(old)
            await client.call("/etcdserverpb.Auth/UserDelete", pb.AuthUserDeleteRequest(name=f"user{old}"))
        await asyncio.sleep(PAUSE)


async def busy(cluster: Target, client: EtcdClient, follower: str, rounds: int) -> None:
    links = [*peer_links_of(cluster.links, [follower]), cluster.links.client(follower)]
    await cluster.links.poison("distance", links, both_ways("latency", latency=ROUND_TRIP_MS // 2))
    turns, began = asyncio.Semaphore(AT_ONCE), time.monotonic()

    async def in_its_turn() -> tuple[bool, float]:
        async with turns:
            return await examine(cluster)

    async with meanwhile(churn(client)):
        passed, seconds = zip(*await asyncio.gather(*(in_its_turn() for _ in range(rounds))), strict=True)
    revisions = (await client.status()).header.revision / (time.monotonic() - began)
    print(f"{sum(passed)} of {rounds} passed, beside {revisions:.0f} revisions a second")
    print(f"seconds: median {median(seconds):.1f}, longest {max(seconds):.1f}")


async def fill(client: EtcdClient) -> None:
    async def fill_lease(lease: int) -> None:
        await client.lease_grant(3600, lease)
        keys = (b"/app/%d/%d" % (lease, number) for number in range(KEYS // LEASES))
        puts = (pb.PutRequest(key=key, value=bytes(1024), lease=lease) for key in keys)
        await client.txn(success=[pb.RequestOp(request_put=put) for put in puts])

    for first in range(1, LEASES + 1, 10):
        await asyncio.gather(*map(fill_lease, range(first, first + 10)))


async def time_writes(client: EtcdClient, milliseconds: list[float]) -> None:
    while True:
        began = time.monotonic()
        await client.put(b"/other", b"value")
        milliseconds.append(1000 * (time.monotonic() - began))
        await asyncio.sleep(PAUSE)


async def large(cluster: Target, client: EtcdClient, rounds: int) -> None:
    await fill(client)
    await asyncio.sleep(10)  # so that no write waits for what the filling left to do
    print(f"{(await client.status()).dbSizeInUse >> 20} MiB in use")
    latencies: dict[str, list[float]] = {"during": [], "between": []}
    for _ in range(rounds):
        async with meanwhile(time_writes(client, latencies["during"])):
            has_passed, seconds = await examine(cluster)
        print(f"{'passed' if has_passed else 'did not pass'} in {seconds:.1f} s", flush=True)
        async with meanwhile(time_writes(client, latencies["between"])):
            await asyncio.sleep(seconds)
    for when, all_ms in latencies.items():
        p99 = quantiles(all_ms, n=100)[-1]
        print(f"writes {when}, ms: median {median(all_ms):.1f}, p99 {p99:.1f}, longest {max(all_ms):.0f}")


async def note_successes(client: EtcdClient, times: list[float]) -> None:
    while True:
        with suppress(RpcError):
            await client.put(b"/other", b"value", timeout=0.1)
            times.append(time.monotonic())
        await asyncio.sleep(PAUSE)


async def outage(cluster: Target, client: EtcdClient, majority: list[str], seconds: int, out: Path) -> None:
    options = ("--faults=none", "--rate=100", f"--duration={seconds + 10}", f"--out={out}")
    run = asyncio.create_task(gauntlet(cluster, "run", *options))
    async with asyncio.timeout(60):
        while True:  # until the load has begun
            if (await client.get(b"/gauntlet/", b"/gauntlet0")).count > 5:
                break
            await asyncio.sleep(0.1)
    successes: list[float] = []
    async with meanwhile(note_successes(client, successes)):
        await asyncio.sleep(1)
        await asyncio.gather(*(cluster.members[name].pause() for name in majority))
        await asyncio.sleep(seconds)
        await asyncio.gather(*(cluster.members[name].resume() for name in majority))
        await run
    gap = max(later - earlier for earlier, later in pairwise(successes))
    service = json.loads((out / "results.json").read_text())["stats"]["service"]
    reported, resolution = service["longest_outage_seconds"], service["longest_outage_resolution_seconds"]
    print(f"| {seconds} s | {gap:.2f} s | {reported:.2f} s | {resolution:.2f} s |", flush=True)


async def leader_first(cluster: Target) -> list[str]:
    leads = {}
    for name, address in cluster.direct_endpoints.items():
        async with cluster.connect(address, 10) as client:
            status = await client.status()
        leads[name] = status.leader == status.header.member_id
    return sorted(leads, key=lambda name: not leads[name])


async def measure(what: str, target: str, rounds: int, folder: Path) -> None:
    async with create_target(target, TargetOptions(folder, proxied=what == "busy")) as cluster:
        leader, *followers = await leader_first(cluster)
        async with cluster.connect(cluster.members[leader].direct, 60) as client:
            if what == "busy":
                await busy(cluster, client, followers[0], rounds)
            elif what == "large":
                await large(cluster, client, rounds)
            else:
                print("| paused for | the other client | the run | its resolution |\n|---:|---:|---:|---:|")
                for number, seconds in enumerate(OUTAGES * rounds):
                    await outage(cluster, client, followers, seconds, folder / f"run{number}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("what", choices=ROUNDS)
    parser.add_argument("--target", default="etcd:3.7.4")
    parser.add_argument("--rounds", type=int)
    given = parser.parse_args()
    rounds = ROUNDS[given.what] if given.rounds is None else given.rounds
    if rounds < 1:
        parser.error("it takes at least one round")
    try:
        with TemporaryDirectory() as folder:
            asyncio.run(measure(given.what, given.target, rounds, Path(folder)))
    except HarnessError as error:
        parser.error(str(error))


if __name__ == "__main__":
    main()

"""Measures one member of the node with a large store, side by side with other targets. It needs Linux.

    python benchmarks/large_store.py [--against TARGET ...] [--keys 300000] [--rounds 6]

Another checkout of the node is the target `etcd:/path/to/its/gauntlet-etcd`. etcd's `benchmark` tool fills
each store once with values of 1 KB. Then all members keep running and take turns. The client does not decode
responses while the clock runs, and the targets must return the same keys and counts.
"""

from __future__ import annotations

import argparse
import asyncio
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from statistics import geometric_mean
from tempfile import TemporaryDirectory
from typing import NamedTuple

import grpc
import psutil
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.bench.confidence_intervals import error_rate, paired
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.targets import Member, TargetOptions, create_target
from gauntlet.harness.tools.find import find_benchmark
from realistic import cpu_seconds

PAGE = 500  # keys
SAMPLED_PAGES = 10  # They are spread evenly over the store, because an early page can cost more.
CHANGED_KEYS = 1000  # They are deleted after the older revision, and as many others are created.
SETTLE = 1  # seconds for the members to commit those changes, so that no read pays for that
TIMEOUT = 600  # seconds

from_first_key = partial(pb.RangeRequest, key=b"\0", range_end=b"\0")


class Sample(NamedTuple):
    """The elapsed time and the member's CPU time, in milliseconds."""

    elapsed: float
    cpu: float


class Client:
    """Loads one member and measures it."""

    def __init__(self, member: Member, channel: grpc.Channel) -> None:
        self._member = member
        self._range = channel.unary_unary("/etcdserverpb.KV/Range", pb.RangeRequest.SerializeToString)
        self._txn = channel.unary_unary("/etcdserverpb.KV/Txn", pb.TxnRequest.SerializeToString)

    def fill(self, keys: int) -> Sample:
        command = [str(find_benchmark(print)), f"--endpoints={self._member.direct}"]
        command += ["--conns=10", "--clients=100", "put", "--key-size=40", "--val-size=1024"]
        command += ["--sequential-keys", f"--key-space-size={keys}", f"--total={keys}"]
        sample = self._timed(
            lambda: subprocess.run(command, capture_output=True, timeout=TIMEOUT, check=True)
        )
        if (stored := self.read(from_first_key(count_only=True)).count) != keys:
            raise SystemExit(f"the store took only {stored} of {keys} keys")
        return sample

    def megabytes(self) -> float:
        """Returns the member's resident memory without mapped files."""
        memory = psutil.Process(self._member.pid).memory_info()
        return float(memory.rss - memory.shared) / 1e6

    def rename(self, key: bytes) -> None:
        """Deletes a key, and creates the one that follows it."""
        request = pb.TxnRequest()
        request.success.add(request_delete_range=pb.DeleteRangeRequest(key=key))
        request.success.add(request_put=pb.PutRequest(key=key + b"\0", value=bytes(1024)))
        self._txn(request, timeout=TIMEOUT)

    def read(self, request: pb.RangeRequest) -> pb.RangeResponse:
        return pb.RangeResponse.FromString(self._range(request, timeout=TIMEOUT))

    def measure(self, requests: list[pb.RangeRequest]) -> tuple[Sample, int]:
        """Returns the mean cost of the requests, and a hash of the keys and counts that they returned."""
        bodies: list[bytes] = []
        total = self._timed(lambda: bodies.extend(self._range(request, TIMEOUT) for request in requests))
        contents = tuple(
            (response.count, response.more, *(pair.key for pair in response.kvs))
            for response in map(pb.RangeResponse.FromString, bodies)
        )
        return Sample(total.elapsed / len(requests), total.cpu / len(requests)), hash(contents)

    def _timed(self, work: Callable[[], object]) -> Sample:
        cpu = cpu_seconds(self._member)
        began = time.perf_counter()
        work()
        elapsed = time.perf_counter() - began
        return Sample(1000 * elapsed, 1000 * (cpu_seconds(self._member) - cpu))


def reads(keys: list[bytes], older: int) -> dict[str, list[pb.RangeRequest]]:
    """Returns the requests of each row. `older` is the revision at which the store had `keys`."""
    stride = len(keys) // SAMPLED_PAGES
    starts = keys[stride // 2 :: stride]
    page = partial(pb.RangeRequest, range_end=b"\0", limit=PAGE)
    return {
        f"the first page of {PAGE}, at an older revision": [from_first_key(limit=PAGE, revision=older)],
        "the average page, at an older revision": [page(key=key, revision=older) for key in starts],
        "the average page, at the current revision": [page(key=key) for key in starts],
        "all keys, without values": [from_first_key(keys_only=True)],
    }


def print_row(name: str, columns: list[list[float]], error: float) -> None:
    """Prints a figure of every target from its rounds. The node's column is the first."""
    ours, *others = columns
    cells = [name, f"{geometric_mean(ours):,.1f}"]
    for theirs in others:
        ratio = paired([one / other for one, other in zip(ours, theirs, strict=True)], error)
        cells += [f"{geometric_mean(theirs):,.1f}", str(ratio)]
    print(f"| {' | '.join(cells)} |", flush=True)


def compare(clients: list[Client], key_count: int, rounds: int) -> None:
    """Fills the stores, and prints the rows of the table."""
    fills = [(client.fill(key_count), client.megabytes()) for client in clients]
    listed = clients[0].read(from_first_key(keys_only=True))
    keys = [pair.key for pair in listed.kvs]
    for key in keys[:: key_count // CHANGED_KEYS]:
        for client in clients:
            client.rename(key)
    time.sleep(SETTLE)
    rows = reads(keys, listed.header.revision)
    error = error_rate(len(Sample._fields) * len(rows) * (len(clients) - 1))
    print_row("filling the store, s", [[sample.elapsed / 1000] for sample, _ in fills], error)
    print_row("memory without mapped files, MB", [[memory] for _, memory in fills], error)
    for name, requests in rows.items():
        samples: dict[Client, list[Sample]] = {client: [] for client in clients}
        contents = set()
        for number in range(rounds):
            for client in reversed(clients) if number % 2 else clients:
                sample, content = client.measure(requests)
                samples[client].append(sample)
                contents.add(content)
        if len(contents) > 1:
            raise SystemExit(f"the responses differ for {name}")
        print_row(f"{name}, ms", [[sample.elapsed for sample in own] for own in samples.values()], error)
        print_row("its CPU time, ms", [[sample.cpu for sample in own] for own in samples.values()], error)


async def run(others: list[str], key_count: int, rounds: int) -> None:
    async with AsyncExitStack() as stack:
        clients = []
        for target in ("reference", *others):
            options = TargetOptions(Path(stack.enter_context(TemporaryDirectory())), nodes=1, proxied=False)
            cluster = await stack.enter_async_context(create_target(target, options))
            member = cluster.members["m1"]
            channel = grpc.insecure_channel(member.direct, [("grpc.max_receive_message_length", -1)])
            clients.append(Client(member, stack.enter_context(channel)))
        print(f"| {key_count:,} keys | the node |", *(f"{target} | ratio |" for target in others))
        print("|---|---:|" + "---:|---:|" * len(others))
        await asyncio.to_thread(compare, clients, key_count, rounds)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--against", nargs="+", metavar="TARGET", default=["etcd:3.7.4"])
    parser.add_argument("--keys", type=int, default=300_000)
    parser.add_argument("--rounds", type=int, default=6)
    given = parser.parse_args()
    if given.keys < PAGE * SAMPLED_PAGES or given.rounds < 1:
        parser.error(f"it takes at least {PAGE * SAMPLED_PAGES} keys and one round")
    if sys.platform != "linux":
        parser.error("only Linux reports memory without mapped files")
    try:
        asyncio.run(run(given.against, given.keys, given.rounds))
    except HarnessError as error:
        parser.error(str(error))


if __name__ == "__main__":
    main()

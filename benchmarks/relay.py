"""What recording an application costs: latency for each call, and the size of the history.

    python benchmarks/relay.py [--target etcd:3.7.4] [--calls 3000]

Latency: a client in its own process alternates between a member and a recording relay before that member.
Size: a wrapped command writes and reads 300 random values of 100 KiB on three members, each of which is
watched. The exit code is 1 if a figure is over its limit.
"""

from __future__ import annotations

import argparse
import asyncio
import base64
import http.client
import itertools
import json
import random
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import grpc
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.application.relay.server import Relay, Route
from gauntlet.harness.engine.recorder import Recorder, RunClock
from gauntlet.harness.records.rundir import LineWriter
from gauntlet.harness.targets import TargetOptions, create_target
from gauntlet.harness.tools.ports import PortPool

HOST = "127.0.0.1"
MOST_ADDED_MS = 0.5
MOST_MB = {(): 40, ("--digests",): 1}


def calls_to(endpoint: str) -> dict[str, Callable[[bytes], object]]:
    channel, connection = grpc.insecure_channel(endpoint), http.client.HTTPConnection(endpoint)
    put, get = (channel.unary_unary(f"/etcdserverpb.KV/{name}") for name in ("Put", "Range"))

    def post(path: str, **fields: bytes) -> None:
        body = json.dumps({name: base64.b64encode(value).decode() for name, value in fields.items()})
        connection.request("POST", f"/v3/kv/{path}", body.encode())
        assert b"header" in connection.getresponse().read()

    return {
        "gRPC put": lambda value: put(pb.PutRequest(key=b"k", value=value).SerializeToString()),
        "gRPC range": lambda _: get(pb.RangeRequest(key=b"k").SerializeToString()),
        "JSON put": lambda value: post("put", key=b"k", value=value),
        "JSON range": lambda _: post("range", key=b"k"),
    }


def time_calls(endpoints: list[str], count: int) -> bool:
    sides, values, added = [calls_to(each) for each in endpoints], random.Random(1), []
    for name in sides[0]:
        times: list[list[float]] = [[], []]
        for _, side in itertools.product(range(count), (0, 1)):
            value, begun = values.randbytes(256), time.perf_counter()
            sides[side][name](value)
            times[side].append(1000 * (time.perf_counter() - begun))
        direct, relayed = map(statistics.median, times)
        added.append(relayed - direct)
        print(f"{name:<11} direct {direct:.2f} ms, relayed {relayed:.2f} ms, added {added[-1]:.2f} ms")
    return max(added) < MOST_ADDED_MS


def write_values(endpoints: str) -> bool:
    calls, values = calls_to(endpoints.split(",")[0].removeprefix("http://")), random.Random(1)
    for _ in range(300):
        calls["gRPC put"](values.randbytes(100 << 10))
        calls["gRPC range"](b"")
    return True


async def latency(spec: str, count: int, folder: Path) -> bool:
    async with create_target(spec, TargetOptions(directory=folder, nodes=1)) as target:
        await target.wait_healthy(30.0)
        [member] = target.members.values()
        host, _, port = member.direct.rpartition(":")

        async def route(_peer: object) -> Route:
            return Route("app1", 0, (host, int(port)))

        with closing(PortPool(HOST)) as ports, closing(LineWriter(folder / "history.jsonl")) as writer:
            recorder = Recorder(writer, RunClock(), relayed=True)
            relay, ours = (
                Relay(recorder, itertools.count().__next__, lambda _: asyncio.sleep(0)),
                ports.take(),
            )
            await relay.listen(member.name, (HOST, ours), route)
            arguments = f"--calls={count}", "--time", member.direct, f"{HOST}:{ours}"
            code = await (await asyncio.create_subprocess_exec(sys.executable, __file__, *arguments)).wait()
            await relay.close()
    assert recorder.counts.outcomes == {"ok": 4 * count}, recorder.counts
    return code == 0


def size(spec: str, options: tuple[str, ...], folder: Path) -> bool:
    run = ["-m", "gauntlet.harness", "run", f"--target={spec}", "--faults=none", f"--out={folder}", *options]
    command = [sys.executable, __file__, "--write", "{endpoints}"]
    subprocess.run([sys.executable, *run, "--", *command], check=True, stdout=subprocess.DEVNULL)
    megabytes = (folder / "history.jsonl").stat().st_size / 1e6
    print("history", *options, f"{megabytes:.2f} MB")
    return megabytes < MOST_MB[options]


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--target", default="etcd:3.7.4")
    parser.add_argument("--calls", type=int, default=3000)
    parser.add_argument("--time", nargs=2, help=argparse.SUPPRESS)
    parser.add_argument("--write", help=argparse.SUPPRESS)
    asked = parser.parse_args()
    if asked.calls < 1:
        parser.error("--calls must be at least 1")
    if asked.time:
        return time_calls(asked.time, asked.calls)
    if asked.write:
        return write_values(asked.write)
    with tempfile.TemporaryDirectory() as folder:
        held = [asyncio.run(latency(asked.target, asked.calls, Path(folder)))]
        held += [size(asked.target, each, Path(folder, f"run{len(each)}")) for each in MOST_MB]
    return all(held)


if __name__ == "__main__":
    sys.exit(not main())

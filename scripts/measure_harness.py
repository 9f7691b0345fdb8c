"""Prints what the harness itself costs: recording a call, the rate of a `mixed` run,
and judging 100,000 of its operations without the native kernel. It takes five minutes."""

from __future__ import annotations

import asyncio
import json
import os
import time
from collections import Counter
from contextlib import closing
from itertools import cycle, islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.harness.analysis.load_run_directory import read_run
from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.engine.recorder import Recorder, RunClock
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import LineWriter, RunDirectory, read_lines, write_lines
from gauntlet.harness.run import record
from gauntlet.workloads.client import Client, compare, get, put

CALLS = 60_000
OPERATIONS, EVENTS = 100_000, 50_000
TRIAL = 20.0  # seconds
KEY = b"/gauntlet/register/3"
HEADER = pb.ResponseHeader(cluster_id=2**63 + 5, member_id=2**62 + 7, revision=12345, raft_term=3)
PAIR = mvccpb.KeyValue(key=KEY, value=b"12.345", create_revision=17, mod_revision=12345, version=99)
EXCHANGES = {
    "KV/Range": (pb.RangeRequest(key=KEY), pb.RangeResponse(header=HEADER, kvs=[PAIR], count=1)),
    "KV/Put": (pb.PutRequest(key=KEY, value=b"12.346"), pb.PutResponse(header=HEADER)),
    "KV/Txn": (
        pb.TxnRequest(compare=[compare(KEY, "mod", "=", 7)], success=[put(KEY, "1")], failure=[get(KEY)]),
        pb.TxnResponse(header=HEADER, responses=[{"response_range": {"kvs": [PAIR], "count": 1}}]),
    ),
}


class AtOnce:
    """A connection that costs nothing."""

    async def call(self, path: str, request: Any, *, timeout: float | None = None) -> Any:
        return EXCHANGES[path.rpartition(".")[2]][1]


async def recording(folder: Path) -> float:
    """Seconds of CPU a call, for reads, writes and txns in turn."""
    with closing(LineWriter(folder / "calls.jsonl")) as writer:
        connection: Any = AtOnce()
        client = Client(1, "m1", connection, Recorder(writer, RunClock()), 1.0)
        began = time.process_time()
        for rpc, (request, _) in islice(cycle(EXCHANGES.items()), CALLS):
            await client.call(rpc, request)
    return (time.process_time() - began) / CALLS


def mixed(folder: Path, **plan: Any) -> tuple[RunDirectory, int]:
    """A run of `mixed` at the rate that the cluster bears, and the number of its calls."""
    directory = asyncio.run(
        record(Plan(faults="none", rate=100_000.0, clients=60, epoch=3600.0, **plan), folder)
    )
    return directory, len(read_run(directory).history)


def judged(directory: RunDirectory) -> None:
    began = time.process_time()
    results = judge(directory)
    took = time.process_time() - began
    assert results["verdict"] == "valid", results["explanation"] or results["undecided"]
    operations, events = results["stats"]["operations"], events_by_stream(directory).total()
    print(f"judging: {took:.1f} s of CPU for {operations:,} operations and {events:,} events")


def events_by_stream(directory: RunDirectory) -> Counter[int]:
    found: Counter[int] = Counter()
    for line in read_lines(directory.history_file):
        if line.get("rpc") == "Watch/Watch":
            found[line["stream"]] += len(line.get("response", {}).get("events", ()))
    return found


def thin_out(directory: RunDirectory) -> None:
    """`mixed` has more events than the goal: whole streams of watches go, as long as enough are left. The
    longest, that of the whole store, stays."""
    events = events_by_stream(directory)
    left, gone = events.total(), set()
    for stream, count in events.most_common()[1:]:
        if count and left - count >= EVENTS:
            left -= count
            gone.add(stream)
    kept = (line for line in read_lines(directory.history_file) if line.get("stream") not in gone)
    write_lines(directory.history_file, (f"{json.dumps(line, separators=(',', ':'))}\n" for line in kept))


def main() -> None:
    os.environ["PORCUPINE_KERNEL"] = "python"
    with TemporaryDirectory() as folder:
        print(f"recording: {1e6 * asyncio.run(recording(Path(folder))):.0f} us of CPU a call")
        _, calls = mixed(Path(folder, "rate"), duration=TRIAL)
        print(f"mixed: {calls / TRIAL:,.0f} calls a second")

        # One member of etcd leaves the cores to the clients.
        duration, calls = TRIAL, 0
        while calls < OPERATIONS:
            duration *= 1.15 * OPERATIONS / calls if calls else 1
            where = Path(folder, f"{duration:.0f}s")
            directory, calls = mixed(where, target="etcd:3.7.4", nodes=1, duration=duration)
        judged(directory)
        thin_out(directory)
        judged(directory)


if __name__ == "__main__":
    main()

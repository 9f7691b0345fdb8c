"""The node beside etcd on one member, under loads that are not Gauntlet's own.

    python benchmarks/realistic.py [--etcd 3.7.4 | --against TARGET] [--rounds 8] [LOAD ...]

etcd's `benchmark` tool makes the first four rows. The last needs kube-apiserver on PATH. Every measurement
has a new member, and the order alternates. Intervals and conclusions are those of `gauntlet bench`.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import re
import shutil
import subprocess
import sys
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from gauntlet.harness.bench.conclusion import word_for
from gauntlet.harness.bench.confidence_intervals import error_rate, paired
from gauntlet.harness.bench.resource_meter import process_cost
from gauntlet.harness.targets import Member, TargetOptions, create_target
from gauntlet.harness.tools.find import find_benchmark

API_SERVER = Path(__file__).resolve().parent.parent / "tests" / "applications" / "kubernetes_load.py"
OBJECTS = 1000
LOADS = {
    "put, one client": "put --total=2000",
    "put, 1,000 clients on 100 connections": "--conns=100 --clients=1000 put --total=20000",
    "`txn-put`, 2 KB values, 100 clients": "--conns=10 --clients=100 txn-put --val-size=2048 --total=10000",
    "range, 1,000 clients": "--conns=100 --clients=1000 range key --total=25000",
}


def requests_a_second(arguments: str, member: Member) -> float:
    keys = ["--key-space-size=10000"] * ("put" in arguments)
    command = [str(find_benchmark(print)), f"--endpoints={member.direct}", *arguments.split(), *keys]
    said = subprocess.run(command, capture_output=True, text=True, timeout=300, check=True).stdout
    found = re.search(r"Requests/sec:\s*([0-9.]+)", said)
    if found is None or "Error distribution" in said:
        raise SystemExit(f"{' '.join(command)} failed:\n{said}")
    return float(found[1])


def objects_a_second(member: Member) -> float:
    """From the start of an API server until its objects have been written."""
    began, environment = time.monotonic(), {**os.environ, "ETCDCTL_ENDPOINTS": member.direct}
    command = [sys.executable, str(API_SERVER), str(OBJECTS)]
    subprocess.run(command, env=environment, capture_output=True, timeout=600, check=True)
    return OBJECTS / (time.monotonic() - began)


def cpu_seconds(member: Member) -> float:
    if (cost := process_cost(member.pid)) is None or cost.cpu is None:
        raise SystemExit("this system does not tell the CPU time of a process")
    return cost.cpu


async def on_a_new_member(target: str, measure: Callable[[Member], float]) -> tuple[float, float]:
    """The speed, and the member's CPU time."""
    with TemporaryDirectory() as folder:
        async with create_target(target, TargetOptions(Path(folder), nodes=1, proxied=False)) as cluster:
            before = cpu_seconds(member := cluster.members["m1"])
            return await asyncio.to_thread(measure, member), cpu_seconds(member) - before


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--etcd", default="3.7.4", help="version, or path of a binary")
    parser.add_argument("--against", metavar="TARGET", help="another target in place of etcd")
    parser.add_argument("--rounds", type=int, default=8)
    parser.add_argument("loads", nargs="*", metavar="LOAD", help="only the rows with such a word")
    given = parser.parse_args()
    targets = ["reference", given.against or f"etcd:{given.etcd}"]
    rows: dict[str, Callable[[Member], float]] = {
        name: partial(requests_a_second, arguments) for name, arguments in LOADS.items()
    }
    if shutil.which("kube-apiserver"):
        rows["a real kube-apiserver"] = objects_a_second
    rows = {name: row for name, row in rows.items() if any(word in name for word in given.loads or [""])}
    if not rows or given.rounds < 1:
        parser.error("there is nothing to measure")
    print("| load | speed of the node | conclusion | its CPU time |\n|---|---:|---|---:|")
    for name, measure in rows.items():
        rounds = []
        for number in range(given.rounds):
            order = (1, 0) if number % 2 else (0, 1)
            found = {side: asyncio.run(on_a_new_member(targets[side], measure)) for side in order}
            rounds.append([ours / theirs for ours, theirs in zip(found[0], found[1], strict=True)])
        speed, cpu = (paired(ratios, error_rate(len(rows))) for ratios in zip(*rounds, strict=True))
        print(f"| {name} | {speed} | {word_for(speed)} | {cpu} |", flush=True)


if __name__ == "__main__":
    main()

"""The node beside etcd on one member, under loads that are not Gauntlet's own.

    python benchmarks/realistic.py [--etcd 3.7.4] [--rounds 3]

etcd's `benchmark` tool makes the first four rows. The last needs kube-apiserver on PATH. Every measurement
has a new member, the order alternates, and the ratio is the median of the rounds'.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from gauntlet.harness.bench.meter import process_cost
from gauntlet.harness.bench.results import Spread
from gauntlet.harness.targets import Member, TargetOptions, create_target
from gauntlet.harness.tools.find import find_benchmark

API_SERVER = Path(__file__).resolve().parent.parent / "tests" / "applications" / "kubernetes_load.py"
OBJECTS = 1000
LOADS = {
    "put, one client": "put --total=4000",
    "put, 1,000 clients on 100 connections": "--conns=100 --clients=1000 put --total=30000",
    "`txn-put`, 2 KB values, 100 clients": "--conns=10 --clients=100 txn-put --val-size=2048 --total=15000",
    "range, 1,000 clients": "--conns=100 --clients=1000 range key --total=40000",
}


def requests_a_second(arguments: str, member: Member) -> float:
    keys = ["--key-space-size=10000"] * ("put" in arguments)
    command = [str(find_benchmark(print)), f"--endpoints={member.direct}", *arguments.split(), *keys]
    said = subprocess.run(command, capture_output=True, text=True, timeout=300, check=True).stdout
    found = re.search(r"Requests/sec:\s*([0-9.]+)", said)
    if found is None or "Error distribution" in said:
        raise SystemExit(f"{' '.join(command)} failed:\n{said}")
    return float(found[1])


def cpu_seconds(member: Member) -> float:
    """Of the member, from the start of an API server until its objects have been written."""
    before, environment = process_cost(member.pid), {**os.environ, "ETCDCTL_ENDPOINTS": member.direct}
    command = [sys.executable, str(API_SERVER), str(OBJECTS)]
    subprocess.run(command, env=environment, capture_output=True, timeout=600, check=True)
    after = process_cost(member.pid)
    if before is None or after is None:
        raise SystemExit("this system does not tell the CPU time of a process")
    return (after.cpu or 0.0) - (before.cpu or 0.0)


async def on_a_new_member(target: str, measure: Callable[[Member], float]) -> float:
    with TemporaryDirectory() as folder:
        async with create_target(target, TargetOptions(Path(folder), nodes=1, proxied=False)) as cluster:
            return await asyncio.to_thread(measure, cluster.members["m1"])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--etcd", default="3.7.4", help="version, or path of a binary")
    parser.add_argument("--rounds", type=int, default=3)
    given = parser.parse_args()
    targets = ["reference", f"etcd:{given.etcd}"]
    rows: dict[str, Callable[[Member], float]] = {
        name: partial(requests_a_second, arguments) for name, arguments in LOADS.items()
    }
    if shutil.which("kube-apiserver"):
        rows["CPU under a real kube-apiserver (lower is better)"] = cpu_seconds
    print(f"| load | node / {targets[1]} |\n|---|---|")
    for name, measure in rows.items():
        ratios = []
        for number in range(given.rounds):
            order = targets[::-1] if number % 2 else targets
            found = {target: asyncio.run(on_a_new_member(target, measure)) for target in order}
            ratios.append(found[targets[0]] / found[targets[1]])
        print(f"| {name} | {Spread.of(ratios)} |", flush=True)


if __name__ == "__main__":
    main()

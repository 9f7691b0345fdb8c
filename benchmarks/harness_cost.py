"""Compares what default runs cost with several installations of Gauntlet, which take turns.

    python benchmarks/harness_cost.py --target etcd:3.7.4 --seeds 3 OLD/bin/gauntlet NEW/bin/gauntlet

It adds up the CPU time of Gauntlet's Python processes: the run, the switchboard and the checks. A recorded
call is a unary call in the history. Use a target that is not written in Python.
"""

from __future__ import annotations

import argparse
import json
import subprocess
import time
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

import psutil

LOOK_SECONDS = 0.1


class Cost(NamedTuple):
    seconds: float
    cpu_seconds: float
    calls: int
    workload_calls: int

    def __str__(self) -> str:
        return (
            f"{self.seconds:.1f} s, {self.cpu_seconds:.1f} s of CPU, {self.calls:,} calls;"
            f" {1000 * self.cpu_seconds / self.calls:.2f} ms for a call,"
            f" {1000 * self.cpu_seconds / self.workload_calls:.2f} ms for one of the workload"
        )


def python_cpu_of(run: subprocess.Popen[bytes]) -> float:
    """Waits for the process. Returns the CPU seconds that it and its Python descendants were last seen at."""
    root, seen = psutil.Process(run.pid), {}
    while run.poll() is None:
        with suppress(psutil.Error):
            for process in (root, *root.children(recursive=True)):
                with suppress(psutil.Error):
                    if "python" in Path(process.exe()).name:
                        seen[process.pid] = sum(process.cpu_times()[:2])
        time.sleep(LOOK_SECONDS)
    return sum(seen.values())


def cost_of(gauntlet: str, target: str, seed: int) -> Cost:
    with TemporaryDirectory() as folder:
        out, began = Path(folder, "run"), time.monotonic()
        command = [gauntlet, "run", "--target", target, "--seed", str(seed), "--out", str(out)]
        run = subprocess.Popen(command, stdout=subprocess.DEVNULL)
        cpu, seconds = python_cpu_of(run), time.monotonic() - began
        if run.returncode:
            raise SystemExit(f"{' '.join(command)} ended with exit code {run.returncode}")
        workload = set(json.loads((out / "members.json").read_text())["workload"]["clients"])
        with (out / "history.jsonl").open() as history:
            clients = [line["client"] for line in map(json.loads, history) if {"rpc", "outcome"} <= {*line}]
    return Cost(seconds, cpu, len(clients), sum(client in workload for client in clients))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("gauntlet", nargs="+")
    parser.add_argument("--target", default="etcd:3.7.4")
    parser.add_argument("--seeds", type=int, default=3)
    asked = parser.parse_args()
    costs: dict[str, list[Cost]] = {gauntlet: [] for gauntlet in asked.gauntlet}
    for seed in range(1, asked.seeds + 1):
        for gauntlet, its_costs in costs.items():
            its_costs.append(cost_of(gauntlet, asked.target, seed))
            print(f"{gauntlet}, seed {seed}: {its_costs[-1]}", flush=True)
    for gauntlet, its_costs in costs.items():
        print(f"{gauntlet}, in all: {Cost(*map(sum, zip(*its_costs, strict=True)))}")


if __name__ == "__main__":
    main()

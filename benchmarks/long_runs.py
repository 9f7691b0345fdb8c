"""What runs cost as they get longer, and how much load they can check.

    python benchmarks/long_runs.py growth [--seconds 6] [--seed 1] [WORKLOAD ...]
    python benchmarks/long_runs.py soak [--minutes 30]
    python benchmarks/long_runs.py heavy [--rounds 3]

growth  disk and CPU of each workload at one duration and at ten times that, in simulated time, where the rate
        does not depend on the machine. It fails if either grows more than 11 times.
soak    memory of the harness and size of the directory in one default run on etcd.
heavy   checked calls a second of `-w heavy` beside release 8aec900 at an unlimited rate, on three members of
        etcd. It needs the repository's history.
"""

from __future__ import annotations

import argparse
import json
import math
import os
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, NamedTuple

import psutil
from gauntlet.harness.bench.confidence_intervals import Spread
from gauntlet.harness.engine.checking import subprocess_check
from gauntlet.workloads.registry import BUILT_IN, MIXED

TOP = Path(__file__).resolve().parent.parent
RUN = [sys.executable, "-m", "gauntlet.harness", "run", "--no-config"]
ETCD, RELEASE = "etcd:3.7.4", "8aec900"
MOST_GROWTH = 11
EARLY = 300  # seconds
OWN, CHECKS = "the run's process", "the check of an epoch"


class Cost(NamedTuple):
    """`cpu`: seconds of the harness and all that it started. `children`: the latter's share of them."""

    disk: int
    cpu: float
    children: float
    seconds: float
    results: dict[str, Any]


def size_of(folder: Path) -> int:
    size = 0
    for path in folder.rglob("*"):
        with suppress(FileNotFoundError):  # members remove files
            size += path.stat().st_size * path.is_file()
    return size


def run(arguments: str, environment: Mapping[str, str] | None = None) -> Cost:
    with TemporaryDirectory() as scratch:
        out, began = Path(scratch, "run"), time.monotonic()
        command = [*RUN, *arguments.split(), "--out", str(out)]
        child = subprocess.Popen(command, stdout=subprocess.DEVNULL, env=environment, cwd=scratch)
        os.waitid(os.P_PID, child.pid, os.WEXITED | os.WNOWAIT)  # until it is reaped, its times can be read
        user, system, *of_children = psutil.Process(child.pid).cpu_times()[:4]
        cpu = user + system + sum(of_children)
        if child.wait():
            raise SystemExit(f"exit code {child.returncode}: gauntlet run {arguments}")
        results = json.loads((out / "results.json").read_text(encoding="utf-8"))
        return Cost(size_of(out), cpu, sum(of_children) / cpu, time.monotonic() - began, results)


def grown(seconds: float, seed: int, workload: str) -> tuple[Cost, Cost]:
    load = f"--rate {1 if workload == 'heavy' else 100} --clients {30 if workload == MIXED else 6}"
    same = f"--target simulated --faults none --seed {seed} --workload {workload} {load}"
    return run(f"{same} --duration {seconds}"), run(f"{same} --duration {10 * seconds}")


def growth(seconds: float, seed: int, workloads: list[str]) -> bool:
    print("| workload | disk | CPU | operations |\n|---|---:|---:|---:|")
    level = True
    with ThreadPoolExecutor(os.cpu_count()) as pool:
        for name, (short, long) in zip(
            workloads, pool.map(partial(grown, seconds, seed), workloads), strict=True
        ):
            disk, cpu = long.disk / short.disk, long.cpu / short.cpu
            operations = long.results["stats"]["operations"] / short.results["stats"]["operations"]
            print(f"| {name} | {disk:.1f} | {cpu:.1f} | {operations:.1f} |", flush=True)
            level &= max(disk, cpu) <= MOST_GROWTH
    return level


def peaks_of(harness: psutil.Process, out: Path) -> Counter[str]:
    """The most bytes that each process has held, but for the members. That of a check may end between two
    samples, so its figure comes from the epoch's results."""
    peaks = Counter[str]()
    with suppress(psutil.Error, OSError, IndexError):
        for process in (harness, *harness.children()):
            if (
                process.name() not in ("etcd", "strace")
                and subprocess_check.__name__ not in process.cmdline()
            ):
                status = Path(f"/proc/{process.pid}/status").read_text(encoding="utf-8")
                name = OWN if process is harness else " ".join(process.cmdline()[:3])
                peaks |= Counter({name: 1024 * int(status.split("VmHWM:")[1].split()[0])})
    for path in sorted(out.glob("epochs/*/results.json"))[-2:]:
        with suppress(ValueError):  # it is being written
            for check in json.loads(path.read_text(encoding="utf-8"))["checks"]:
                peaks |= Counter({CHECKS: check["details"]["cost"]["peak_memory_bytes"]})
    return peaks


def soak(minutes: float, out: Path) -> bool:
    """Memory is the sum of the peaks of the processes, though they do not come at the same time."""
    began, peaks, early, largest = time.monotonic(), Counter[str](), Counter[str](), 0
    with psutil.Popen(
        [*RUN, f"--target={ETCD}", "--seed=1", f"--duration={minutes}m", f"--out={out}"]
    ) as child:
        while child.poll() is None:
            time.sleep(5)  # between samples; Linux keeps the peak of memory meanwhile
            peaks |= peaks_of(child, out)
            early = peaks.copy() if time.monotonic() - began <= EARLY else early
            largest = max(largest, size_of(out) - sum(map(size_of, out.glob("members/*.data"))))
    print(f"| peak memory, MB | after {EARLY} s | at the end | ratio |\n|---|---:|---:|---:|")
    rows = {name: (early[name], peaks[name]) for name in (OWN, CHECKS)}
    for name, (first, last) in {**rows, "both, and the proxies": (early.total(), peaks.total())}.items():
        print(f"| {name} | {first / 1e6:.0f} | {last / 1e6:.0f} | {last / (first or math.nan):.2f} |")
    print(f"disk: {size_of(out) / 1e6:.0f} MB at the end, at most {largest / 1e6:.0f} MB without data")
    print(f"it took {(time.monotonic() - began) / 60:.1f} minutes")
    return child.returncode == 0


def heavy(rounds: int, seconds: float = 10.0) -> bool:
    with TemporaryDirectory() as old:
        archive = subprocess.run(["git", "archive", RELEASE], cwd=TOP, capture_output=True, check=True)
        subprocess.run(["tar", "x", "-C", old], input=archive.stdout, check=True)
        roots = os.pathsep.join(str(package.parent) for package in Path(old).glob("*/gauntlet"))
        loaded, whole = [], []
        for seed in range(1, rounds + 1):
            same = f"--target {ETCD} --faults none --seed {seed} --duration {seconds} --rate 1000000"
            before, now = run(same, {**os.environ, "PYTHONPATH": roots}), run(f"{same} --workload heavy")
            was, calls = (each.results["stats"]["operations"] for each in (before, now))
            print(
                f"seed {seed}: {calls / seconds:,.0f} calls a second, and {was / seconds:,.0f} at {RELEASE};"
                f" the members had {now.children:.0%} of the run's CPU time"
            )
            loaded.append(calls / was)
            whole.append(calls / now.seconds / (was / before.seconds))
    print(f"ratio: {Spread.of(loaded)} per second of load, {Spread.of(whole)} with start, checks and report")
    return True


def main() -> bool:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    commands = parser.add_subparsers(required=True)
    (each := commands.add_parser("growth")).set_defaults(measure=growth)
    each.add_argument("--seconds", type=float, default=6.0)
    each.add_argument("--seed", type=int, default=1)
    each.add_argument("workloads", nargs="*", default=[MIXED, *(kind.name() for kind in BUILT_IN)])
    (each := commands.add_parser("soak")).set_defaults(measure=soak)
    each.add_argument("--minutes", type=float, default=30.0)
    each.add_argument("--out", type=Path, default=Path("gauntlet-runs/soak"))
    (each := commands.add_parser("heavy")).set_defaults(measure=heavy)
    each.add_argument("--rounds", type=int, default=3)
    given = vars(parser.parse_args())
    return bool(given.pop("measure")(**given))


if __name__ == "__main__":
    sys.exit(not main())

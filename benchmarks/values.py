"""What the search by values costs.

    python benchmarks/values.py share [--runs 20] [--keep DIRECTORY]
    python benchmarks/values.py share --cpu SECONDS RUN ...
    python benchmarks/values.py growth [--seconds 20] [--keep DIRECTORY]
    python benchmarks/values.py growth SHORT_RUN LONG_RUN

share   records default runs on etcd, and sets the CPU of the search against that of the rest of the run, with
        its members and checks. It fails if the search adds more than a tenth, or leaves more than one run in
        twenty undecided. Saved runs do not say what they cost, so they need --cpu.
growth  records a default run, and one that is ten times as long and yet one epoch. It fails if the search
        needs over 1.5 times the time or the memory for an operation in the long one.

With --keep, the runs are recorded into that directory, and those that are there already are used again.
"""

from __future__ import annotations

import argparse
import os
import subprocess
import sys
import time
import tracemalloc
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from gauntlet.checkers.run import Run
from gauntlet.checkers.values.search import search
from gauntlet.harness.analysis.load_run_directory import read_run
from gauntlet.harness.records.rundir import RunDirectory

RUN = [sys.executable, "-m", "gauntlet.harness", "run", "--no-config"]
MOST_SHARE, MOST_UNDECIDED, MOST_GROWTH = 0.1, 0.05, 1.5
REPEATS = 3


class Recorded(NamedTuple):
    """`cpu`: the seconds of the harness and of all that it started."""

    path: Path
    cpu: float


def record(out: Path, *options: str) -> Recorded:
    """Makes the run unless it is there. Its verdict does not matter here."""
    note = out.with_name(f"{out.name}.cpu")
    if not note.exists():
        before = os.times()
        code = subprocess.run([*RUN, *options, "--out", str(out)], stdout=subprocess.DEVNULL).returncode
        after = os.times()
        if code not in (0, 1, 2):
            raise SystemExit(f"exit code {code}: gauntlet run {' '.join(options)}")
        cpu = after.children_user + after.children_system - before.children_user - before.children_system
        note.write_text(f"{cpu:.2f}\n", encoding="utf-8")
    return Recorded(out, float(note.read_text(encoding="utf-8")))


def seconds_of(run: Run) -> float:
    """Returns the median CPU time of the search."""
    times = []
    for _ in range(REPEATS):
        began = time.process_time()
        search(run)
        times.append(time.process_time() - began)
    return sorted(times)[REPEATS // 2]


def bytes_of(run: Run) -> int:
    """Returns the most memory that the search holds at once, beside the history."""
    tracemalloc.start()
    search(run)
    peak = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    return peak


def share(runs: Iterable[Recorded]) -> bool:
    print("| run | operations | CPU of the run | of the search | added | result |")
    print("|---|---:|---:|---:|---:|---|")
    shares, undecided = [], 0
    for path, cpu in runs:
        run = read_run(RunDirectory.open(path))
        searched, seconds = search(run), seconds_of(run)
        shares.append(seconds / (cpu - seconds))
        if searched.contradictions:
            result = searched.contradictions[0].label
        elif searched.undecided:
            result = "undecided"
            undecided += 1
        else:
            result = "linearizable"
        figures = f"{searched.operations:,} | {cpu:.1f} s | {seconds:.2f} s | {shares[-1]:.1%}"
        print(f"| {path.name} | {figures} | {result} |", flush=True)
    print(f"It decided {len(shares) - undecided} of {len(shares)} runs, and added at most {max(shares):.1%}.")
    return max(shares) <= MOST_SHARE and undecided <= MOST_UNDECIDED * len(shares)


def growth(paths: Sequence[Path]) -> bool:
    print("| run | operations | CPU | memory |\n|---|---:|---:|---:|")
    costs: list[tuple[float, float]] = []
    for path in paths:
        run = read_run(RunDirectory.open(path))
        operations, seconds, peak = search(run).operations, seconds_of(run), bytes_of(run)
        print(f"| {path.name} | {operations:,} | {seconds:.2f} s | {peak / 1e6:.1f} MB |", flush=True)
        costs.append((seconds / operations, peak / operations))
    cpu, memory = (long / short for short, long in zip(*costs, strict=True))
    print(f"An operation of the long run takes {cpu:.2f} times the CPU and {memory:.2f} times the memory.")
    return bool(max(cpu, memory) <= MOST_GROWTH)


def default_runs(folder: Path, target: str, count: int) -> Iterator[Recorded]:
    for seed in range(1, count + 1):
        yield record(folder / f"seed-{seed}", "--target", target, "--seed", str(seed))


def short_and_long(folder: Path, target: str, seconds: int) -> Iterator[Path]:
    for duration in (seconds, 10 * seconds):
        options = f"--seed 1 --duration {duration} --epoch {10 * duration}".split()
        yield record(folder / f"{duration}-seconds", "--target", target, *options).path


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("what", choices=("share", "growth"))
    parser.add_argument("saved", nargs="*", type=Path, metavar="RUN")
    parser.add_argument("--target", default="etcd:3.7.4")
    parser.add_argument("--runs", type=int, default=20)
    parser.add_argument("--seconds", type=int, default=20)
    parser.add_argument("--cpu", type=float, metavar="SECONDS")
    parser.add_argument("--keep", type=Path, metavar="DIRECTORY")
    asked = parser.parse_intermixed_args()
    if asked.what == "share" and asked.saved and asked.cpu is None:
        parser.error("saved runs need --cpu")
    if asked.what == "growth" and len(asked.saved) not in (0, 2):
        parser.error("growth takes a short and a long run")
    with TemporaryDirectory() as scratch:
        folder = asked.keep or Path(scratch)
        folder.mkdir(parents=True, exist_ok=True)
        if asked.what == "growth":
            passed = growth(asked.saved or list(short_and_long(folder, asked.target, asked.seconds)))
        else:
            saved = [Recorded(path, asked.cpu) for path in asked.saved]
            passed = share(saved or default_runs(folder, asked.target, asked.runs))
    sys.exit(0 if passed else 1)


if __name__ == "__main__":
    main()

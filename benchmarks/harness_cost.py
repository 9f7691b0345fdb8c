"""Compares how much two installations of Gauntlet test in a minute. They take turns, with the same seeds.

    python benchmarks/harness_cost.py OLD/bin NEW/bin [--parts init sequences run] [--robustness BINARY]

init       the time of the tests that `gauntlet init` writes, run as its job runs them
sequences  the drawn sequences that a CPU minute plays on simulated etcd
run        the time of default runs, and the calls that they check in a CPU second

OLD/bin and NEW/bin are the folders of two environments' programs, with pytest and pytest-xdist. BINARY is
made by `go test -c ./robustness` in the folder `tests` of etcd's source. With it, the part `run` also
measures etcd's robustness tests, on the same etcd. CPU time is that of all processes, with the members.

It needs an idle machine, Go, strace, and 25 to 35 minutes. The exit code is 1 if a goal is missed, or a test
fails.
"""

from __future__ import annotations

import argparse
import json
import os
import platform
import re
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from statistics import fmean, median
from tempfile import TemporaryDirectory
from typing import Final, NamedTuple

from gauntlet.harness.tools.find import find_etcd

PARTS: Final = ("init", "sequences", "run")
INIT_TIME: Final = 0.6  # of the old installation's, at most
MORE_SEQUENCES: Final = 1.15  # times the old installation's, at least
LONGEST_RUN: Final = 1.4  # times the median, at most
# Three members under etcd's highest load of puts, one of which is killed. It needs no failpoints.
ROBUSTNESS_TEST: Final = "^TestRobustnessRegression$/^Issue13766$"
_TRAFFIC: Final = re.compile(r'Reporting complete traffic\s+\{"successes": (\d+), "failures": (\d+)')


class Cost(NamedTuple):
    seconds: float
    cpu_seconds: float
    output: str


class Checked(NamedTuple):
    """`calls`: the unary calls in a checked history."""

    calls: int
    cost: Cost

    def __str__(self) -> str:
        return f"{self.cost.seconds:.1f} s, {self.cost.cpu_seconds:.1f} s of CPU, {self.calls:,} calls"


@dataclass
class Comparison:
    """`programs`: the folders of the old and the new installation. `problems`: what has failed so far."""

    programs: dict[str, Path]
    version: str
    scratch: Path
    problems: list[str] = field(default_factory=list)

    def turns(self, rounds: int) -> Iterator[tuple[str, int, Path]]:
        """Yields a side, a seed and an empty folder. The side that begins alternates."""
        for seed in range(1, rounds + 1):
            for side in sorted(self.programs, reverse=seed % 2 == 1):
                with TemporaryDirectory(dir=self.scratch) as folder:
                    Path(folder, "pyproject.toml").touch()  # or that of a folder above would apply
                    yield side, seed, Path(folder)

    def execute(self, program: Path, arguments: Sequence[object], folder: Path) -> Cost:
        """Both sides get bytecode, also where this shell forbids it or only one of them has some."""
        environment = os.environ | {
            "PYTHONDONTWRITEBYTECODE": "",
            "PYTHONPYCACHEPREFIX": str(self.scratch / "bytecode"),
            "RESULTS_DIR": str(folder),  # of the robustness tests
        }
        command = [str(program), *map(str, arguments)]
        began, used = time.monotonic(), sum(os.times()[2:4])
        done = subprocess.run(command, cwd=folder, env=environment, capture_output=True, text=True)
        cost = Cost(time.monotonic() - began, sum(os.times()[2:4]) - used, done.stdout)
        if done.returncode:
            self.problems.append(f"{' '.join(command)} ended with exit code {done.returncode}")
            print(self.problems[-1], done.stdout[-2000:], done.stderr[-2000:], sep="\n", flush=True)
        return cost

    def goal(self, figures: str, goal: str, is_met: bool) -> str:
        if not is_met:
            self.problems.append(f"missed: {figures}")
        return f"{figures} ({goal}: {'met' if is_met else 'MISSED'})"


def init_tests(comparison: Comparison, side: str, folder: Path, *options: object) -> Cost:
    programs, target = comparison.programs[side], f"etcd:{comparison.version}"
    comparison.execute(programs / "gauntlet", ["init", "--target", target, "--install-from", "."], folder)
    job = (folder / ".github/workflows/gauntlet.yml").read_text()
    side_by_side = re.findall(r"\./chaos (-n) (\d+)", job)
    arguments = ["-c", "chaos/pytest.ini", "./chaos", *(side_by_side[0] if side_by_side else ()), *options]
    cost = comparison.execute(programs / "pytest", arguments, folder)
    if "skipped" in cost.output:
        comparison.problems.append(f"{side}: one of init's tests was skipped")
    return cost


def compare_init(comparison: Comparison, rounds: int) -> Iterator[str]:
    for side, _, folder in comparison.turns(1):  # compiles the modules
        init_tests(comparison, side, folder, "-k", "minority")
    seconds: dict[str, list[float]] = {side: [] for side in comparison.programs}
    for side, seed, folder in comparison.turns(rounds):
        seconds[side].append(init_tests(comparison, side, folder, "--gauntlet-seed", seed).seconds)
        print(f"init, {side}, seed {seed}: {seconds[side][-1]:.1f} s", flush=True)
    old, new = median(seconds["old"]), median(seconds["new"])
    figures = f"init's tests: old {old:.1f} s, new {new:.1f} s, ratio {new / old:.2f}"
    yield comparison.goal(figures, f"at most {INIT_TIME}", new <= INIT_TIME * old)


def play_sequences(comparison: Comparison, side: str, drawn_by: str, batch: int, folder: Path) -> list[float]:
    """Returns the mean CPU seconds of a sequence in the batch, or nothing if it could not be played."""
    script = Path(__file__).absolute().with_name("drawn_sequences.py")
    arguments = [script, f"simulated:etcd:{comparison.version}", "sequences.pickle"]
    comparison.execute(comparison.programs[drawn_by] / "python", [*arguments, "--draw", batch], folder)
    output = comparison.execute(comparison.programs[side] / "python", arguments, folder).output
    if not output:
        return []
    result = json.loads(output.splitlines()[-1])
    name = f"{side}, batch {batch} as {drawn_by} draws it"
    comparison.problems += [f"{name}: {why}" for why in result["failed"]]
    print(f"sequences, {name}: {result['cpu_seconds']:.1f} s of CPU", flush=True)
    return [result["cpu_seconds"] / result["played"]]


def compare_sequences(comparison: Comparison, batches: int) -> Iterator[str]:
    """Both play what the old installation draws. The new one also plays its own, which may do more."""
    cpu_seconds: dict[str, list[float]] = {"old": [], "new": [], "own": []}
    for side, batch, folder in comparison.turns(batches):
        cpu_seconds[side] += play_sequences(comparison, side, "old", batch, folder)
        if side == "new":
            cpu_seconds["own"] += play_sequences(comparison, side, "new", batch, folder)
    if any(len(played) < batches for played in cpu_seconds.values()):
        return
    old, new, own = (60 / fmean(played) for played in cpu_seconds.values())
    figures = f"the same sequences in a CPU minute: old {old:.1f}, new {new:.1f}, ratio {new / old:.2f}"
    yield comparison.goal(figures, f"at least {MORE_SEQUENCES}", new >= MORE_SEQUENCES * old)
    yield f"sequences as the new installation draws them: {own:.1f} in a CPU minute, ratio {own / old:.2f}"


def default_run(comparison: Comparison, side: str, folder: Path, *options: object) -> Checked:
    arguments = ["run", "--target", f"etcd:{comparison.version}", "--out", "run", *options]
    cost = comparison.execute(comparison.programs[side] / "gauntlet", arguments, folder)
    with (folder / "run" / "history.jsonl").open() as history:
        return Checked(sum({"rpc", "outcome"} <= json.loads(line).keys() for line in history), cost)


def robustness_test(comparison: Comparison, binary: Path, folder: Path) -> Checked:
    programs = find_etcd(comparison.version, print).path.parent
    cost = comparison.execute(binary, ["-test.v", "-test.run", ROBUSTNESS_TEST, "-bin-dir", programs], folder)
    if not (traffic := _TRAFFIC.search(cost.output)):
        comparison.problems.append(f"{binary} reported no traffic")
    return Checked(sum(map(int, traffic.groups())) if traffic else 0, cost)


def compare_runs(comparison: Comparison, seeds: int, robustness: Path | None) -> Iterator[str]:
    for side, _, folder in comparison.turns(1):  # compiles the modules
        default_run(comparison, side, folder, "--duration", 2, "--faults", "none", "--seed", 1)
    runs: dict[str, list[Checked]] = {side: [] for side in comparison.programs}
    for side, seed, folder in comparison.turns(seeds):
        runs[side].append(default_run(comparison, side, folder, "--seed", seed))
        print(f"run, {side}, seed {seed}: {runs[side][-1]}", flush=True)
        if robustness and side == "new" and seed % 2:
            runs.setdefault("robustness", []).append(robustness_test(comparison, robustness, folder))
            print(f"robustness: {runs['robustness'][-1]}", flush=True)
    old, new = ([run.cost.seconds for run in runs[side]] for side in ("old", "new"))
    figures = f"median default run: old {median(old):.1f} s, new {median(new):.1f} s"
    yield comparison.goal(figures, "no longer", median(new) <= median(old))
    figures = (
        f"longest default run: old {max(old):.1f} s, new {max(new):.1f} s,"
        f" which is {max(new) / median(new):.2f} times its median"
    )
    yield comparison.goal(figures, f"at most {LONGEST_RUN}", max(new) <= LONGEST_RUN * median(new))
    rates = {
        name: sum(run.calls for run in its_runs) / sum(run.cost.cpu_seconds for run in its_runs)
        for name, its_runs in runs.items()
    }
    yield "checked calls in a CPU second: " + ", ".join(f"{name} {rate:.0f}" for name, rate in rates.items())
    if rates.get("robustness"):
        yield f"new checks {rates['new'] / rates['robustness']:.2f} times the calls of the robustness tests"


def existing(text: str) -> Path:
    if not Path(text).exists():
        raise argparse.ArgumentTypeError(f"{text} does not exist")
    return Path(text).absolute()


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("give a positive number")
    return int(text)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("old", type=existing, metavar="OLD/bin")
    parser.add_argument("new", type=existing, metavar="NEW/bin")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--robustness", type=existing, metavar="BINARY")
    parser.add_argument("--etcd", default="3.7.4", metavar="VERSION")
    parser.add_argument("--rounds", type=positive, default=2, help="of init's tests")
    parser.add_argument("--batches", type=positive, default=8, help="of eight sequences")
    parser.add_argument("--seeds", type=positive, default=10, help="of default runs")
    asked = parser.parse_args()
    lines = [f"{os.cpu_count()} processors, Python {platform.python_version()}, etcd {asked.etcd}"]
    with TemporaryDirectory() as scratch:
        comparison = Comparison({"old": asked.old, "new": asked.new}, asked.etcd, Path(scratch))
        if "init" in asked.parts:
            lines += compare_init(comparison, asked.rounds)
        if "sequences" in asked.parts:
            lines += compare_sequences(comparison, asked.batches)
        if "run" in asked.parts:
            lines += compare_runs(comparison, asked.seeds, asked.robustness)
    print("", *lines, *comparison.problems, sep="\n")
    return 1 if comparison.problems else 0


if __name__ == "__main__":
    sys.exit(main())

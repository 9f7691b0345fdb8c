"""Counts how often a healthy store does not pass.

    python scripts/false_alarms.py --real 100 --simulated 1000 --out false-alarms

Each sample is drawn from the seed: a test that `gauntlet init` writes, a test of a suite, an example
scenario, a default run, a hunt of one second, or a drawn sequence, on the node or on etcd. A default run has
one, three or five members, and one in three has authentication. A real sample runs beside a busy process,
and in three of four a member, Gauntlet or both are stopped now and then. Four of five simulated default runs
and suites have a light rate.
A test that is skipped is drawn again.

Results are appended to OUT/results.jsonl, and the same command continues an interrupted count. A sample that
did not pass leaves its files in OUT. The exit code is 1 if there is one. It needs Linux, pytest and Go. With
--dask, so does each worker, and the files stay on the worker.
"""

from __future__ import annotations

import argparse
import json
import math
import re
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor, as_completed
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from random import Random
from typing import Any, Final

import psutil

SCENARIOS: Final = Path(__file__).resolve().parents[1] / "examples" / "scenarios"
TARGETS: Final = {"real": ("reference", "etcd:3.7.4"), "simulated": ("simulated", "simulated:etcd:3.7.4")}
# Each with its weight.
SOURCES: Final = {
    "init": 3,
    "smoke": 2,
    "standard": 2,
    "long": 1,
    "scenarios": 4,
    "run": 6,
    "hunt": 3,
    "sequence": 3,
}
MEMBERS: Final = (1, 3, 3, 5)  # of a default run
AUTH_SHARE: Final = 1 / 3  # of the default runs
SEQUENCES: Final = 6  # of a seed's series, of which one is played
STALLED: Final = ("nothing", "member", "gauntlet", "both")
LIGHT_RATE: Final = 100  # steps a second; at the default, a simulated run spends most of its CPU on the load
LIGHT_SHARE: Final = 0.8  # of the simulated samples
STALL_SECONDS: Final = (1.0, 3.0)
SECONDS_BETWEEN_STALLS: Final = (2.0, 12.0)
LONGEST_SECONDS: Final = 1200.0  # of a sample; then it counts as hung
MOST_DRAWS: Final = 20  # of a test that is not skipped
ERROR_RATE: Final = 0.05
SUMMED_UP: Final = ("name", "kind", "passed", "stalls", "command")  # the fields of a result

# A pytest plugin that keeps one of the collected tests, chosen by the seed.
ONE_TEST: Final = """
import random

def pytest_collection_modifyitems(config, items):
    items[:] = [random.Random(int(config.getoption("--gauntlet-seed"))).choice(items)]
"""
# It ends with its parent, however that ends.
BUSY: Final = "import os\nparent = os.getppid()\nwhile os.getppid() == parent: sum(range(100_000))"


@dataclass(frozen=True)
class Sample:
    name: str
    kind: str
    target: str
    source: str
    stalled: str
    is_light: bool = False
    members: int = 3
    has_auth: bool = False
    sequence: int = 1


def draw(seed: int, kind: str, number: int) -> Sample:
    name = f"{kind}-{seed}-{number}"
    random = Random(name)
    [source] = random.choices(list(SOURCES), list(SOURCES.values()))
    stalled = random.choice(STALLED) if kind == "real" else "nothing"
    target = random.choice(TARGETS[kind])
    is_light = kind == "simulated" and random.random() < LIGHT_SHARE
    sample = Sample(name, kind, target, source, stalled, is_light)
    if source == "run":
        return replace(sample, members=random.choice(MEMBERS), has_auth=random.random() < AUTH_SHARE)
    if source == "sequence":
        return replace(sample, sequence=random.randint(1, SEQUENCES))
    return sample


def prepare(sample: Sample, folder: Path, scenarios: dict[str, str]) -> list[str]:
    """Writes the sample's files. Returns its command, to which a seed has to be appended."""
    gauntlet = [sys.executable, "-m", "gauntlet.harness"]
    (folder / "pyproject.toml").touch()  # or that of a folder above would apply
    if sample.source == "run":
        command = [*gauntlet, "run", "--target", sample.target, f"--nodes={sample.members}"]
        if sample.has_auth:
            command.append("--auth")
        if sample.is_light:
            command.append(f"--rate={LIGHT_RATE}")
        return [*command, "--seed"]
    if sample.source == "hunt":  # which finishes each run that it has begun
        return [
            *gauntlet,
            "hunt",
            "--target",
            sample.target,
            "--for=1s",
            "--jobs=1",
            "--no-shrink",
            "--first",
        ]
    if sample.source == "sequence":
        case = f"--case=sequences.drawn_{sample.sequence}"
        return [*gauntlet, "conformance", "--target", sample.target, case, "--seed"]
    (folder / "one_test.py").write_text(ONE_TEST)
    (folder / "pytest.ini").touch()
    if sample.source == "init":
        init = [*gauntlet, "init", "--target", sample.target]
        subprocess.run(init, cwd=folder, check=True, stdout=subprocess.DEVNULL)
        tests = ["chaos"]
    elif sample.source == "scenarios":
        for name, text in scenarios.items():
            (folder / name).write_text(text)
        tests = ["--ignore", "test_own_client.py"] if sample.kind == "simulated" else []
    else:
        tests = ["--pyargs", "gauntlet.workloads.suites", "--gauntlet-suite", sample.source]
        if sample.is_light:  # the other tests have light rates of their own
            tests.append(f"--gauntlet-rate={LIGHT_RATE}")
    options = ["-v", "-p", "one_test", "--junitxml=junit.xml", "--gauntlet-target", sample.target]
    return [sys.executable, "-m", "pytest", *tests, *options, "--gauntlet-seed"]


def processes_to_stall(gauntlet: psutil.Process, stalled: str, random: Random) -> list[psutil.Process]:
    if stalled == "nothing":
        return []
    if stalled == "gauntlet":
        return [gauntlet]
    children = gauntlet.children(recursive=True)
    if stalled == "both":
        return [gauntlet, *children]
    members = [child for child in children if any(word.startswith("--name=") for word in child.cmdline())]
    return [random.choice(members)] if members else []


def stall(processes: Sequence[psutil.Process], seconds: float) -> bool:
    """Stops the processes for so long, and returns whether there were any. It ends no fault's pause."""
    stopped = []
    try:
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                if process.status() not in (psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP):
                    process.suspend()
                    stopped.append(process)
        if stopped:
            time.sleep(seconds)
    finally:
        for process in reversed(stopped):
            with suppress(psutil.NoSuchProcess, FileNotFoundError, ProcessLookupError):
                if not was_stopped_again(process):
                    process.resume()
    return bool(stopped)


def was_stopped_again(process: psutil.Process) -> bool:
    """Returns whether a fault has paused the process during our stall. That second SIGSTOP stays pending."""
    [pending] = re.findall(r"ShdPnd:\s*(\w+)", Path(f"/proc/{process.pid}/status").read_text())
    is_pending = bool(int(pending, 16) & (1 << (signal.SIGSTOP - 1)))
    return is_pending and process.status() in (psutil.STATUS_STOPPED, psutil.STATUS_TRACING_STOP)


@contextmanager
def running(command: Sequence[str], **options: Any) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen(command, **options) as process:
        try:
            yield process
        finally:
            process.kill()  # Gauntlet's watchdog then ends the members


def run_with_stalls(
    command: Sequence[str], sample: Sample, folder: Path, random: Random
) -> tuple[int | None, int]:
    """Returns the exit code, or None if the command hung, and the number of stalls."""
    stalls, deadline = 0, time.monotonic() + LONGEST_SECONDS
    with ExitStack() as stack:
        if sample.kind == "real":
            stack.enter_context(running([sys.executable, "-c", BUSY]))
        output = stack.enter_context((folder / "output.txt").open("w"))
        process = stack.enter_context(running(command, cwd=folder, stdout=output, stderr=output))
        while time.monotonic() < deadline:
            with suppress(subprocess.TimeoutExpired):
                return process.wait(random.uniform(*SECONDS_BETWEEN_STALLS)), stalls
            with suppress(psutil.NoSuchProcess):
                chosen = processes_to_stall(psutil.Process(process.pid), sample.stalled, random)
                if stall(chosen, random.uniform(*STALL_SECONDS)):
                    stalls += 1
    return None, stalls


def take(sample: Sample, out: Path, scenarios: dict[str, str]) -> dict[str, Any]:
    """Runs the sample, and returns its line of results.jsonl."""
    folder, random, began = out / sample.name, Random(f"{sample.name}:run"), time.monotonic()
    shutil.rmtree(folder, ignore_errors=True)  # from a count that was interrupted
    folder.mkdir(parents=True)
    without_seed, junit = prepare(sample, folder, scenarios), folder / "junit.xml"
    for _ in range(MOST_DRAWS):
        junit.unlink(missing_ok=True)
        command = [*without_seed, str(random.randrange(2**31))]
        exit_code, stalls = run_with_stalls(command, sample, folder, random)
        is_skipped = junit.exists() and "<skipped" in junit.read_text()
        if not is_skipped:
            break
    passed = exit_code == 0 and not is_skipped
    if passed:
        shutil.rmtree(folder)
    return asdict(sample) | {
        "passed": passed,
        "exit_code": exit_code,
        "stalls": stalls,
        "seconds": round(time.monotonic() - began, 1),
        "command": shlex.join(command),
    }


def upper_bound(failures: int, samples: int) -> float:
    """Returns the one-sided Clopper-Pearson bound: the rate at which so few failures become unlikely."""
    low, high = failures / samples, 1.0
    while high - low > 1e-7:
        rate = (low + high) / 2
        logarithms = (
            math.log(math.comb(samples, count))
            + count * math.log(rate)
            + (samples - count) * math.log1p(-rate)
            for count in range(failures + 1)
        )
        if sum(map(math.exp, logarithms)) > ERROR_RATE:
            low = rate
        else:
            high = rate
    return high


def summary(results: Sequence[dict[str, Any]], out: Path) -> Iterator[str]:
    for result in results:
        if not result["passed"]:
            yield f"did not pass, in {out / result['name']}: {result['command']}"
    for kind in TARGETS:
        if of_kind := [result for result in results if result["kind"] == kind]:
            failures = [result["passed"] for result in of_kind].count(False)
            stalls = sum(result["stalls"] for result in of_kind)
            yield (
                f"{kind}: {failures} of {len(of_kind)} did not pass, with {stalls} stalls; the rate is at"
                f" most {upper_bound(failures, len(of_kind)):.2%}, with {1 - ERROR_RATE:.0%} confidence"
            )


def read_results(path: Path) -> dict[str, dict[str, Any]]:
    """Returns the saved results by name. Raises ValueError for a damaged line."""
    results = {}
    for number, line in enumerate(path.read_text().splitlines(), start=1):
        try:
            result = json.loads(line)
            results[result["name"]] = {field: result[field] for field in SUMMED_UP}
        except (ValueError, KeyError, TypeError) as error:
            raise ValueError(f"{path}:{number} is damaged; delete it to take that sample again") from error
    return results


@contextmanager
def executor_for(dask: str | None, jobs: int) -> Iterator[Executor]:
    if dask:
        from distributed import Client

        with Client(dask) as client:
            yield client.get_executor(pure=False)
        return
    executor = ThreadPoolExecutor(jobs)
    try:
        yield executor
    finally:
        executor.shutdown(cancel_futures=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawTextHelpFormatter)
    parser.add_argument("--real", type=int, default=0, metavar="N", help="samples on real processes")
    parser.add_argument("--simulated", type=int, default=0, metavar="N", help="samples in the simulators")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--out", type=Path, required=True, metavar="DIR")
    parser.add_argument("--jobs", type=int, default=2, metavar="N", help="samples at a time, without --dask")
    parser.add_argument("--dask", metavar="ADDRESS", help="a scheduler, whose workers take the samples")
    options = parser.parse_args()
    samples = [draw(options.seed, kind, number) for kind in TARGETS for number in range(vars(options)[kind])]
    if not samples or options.jobs < 1 or min(options.real, options.simulated) < 0:
        parser.error("give --real or --simulated, and only positive numbers")
    Random(options.seed).shuffle(samples)
    files = (*SCENARIOS.glob("test_*.py"), SCENARIOS / "pytest.ini")
    scenarios = {path.name: path.read_text() for path in files}
    path = options.out / "results.jsonl"
    options.out.mkdir(parents=True, exist_ok=True)
    path.touch()
    results = read_results(path)
    with executor_for(options.dask, options.jobs) as executor, path.open("a") as file:
        left = [sample for sample in samples if sample.name not in results]
        for future in as_completed([executor.submit(take, one, options.out, scenarios) for one in left]):
            result = future.result()
            results[result["name"]] = result
            print(json.dumps(result), file=file, flush=True)
            outcome = "passed" if result["passed"] else "DID NOT PASS"
            print(f"{result['name']}, {result['source']} on {result['target']}: {outcome}", flush=True)
    print(*summary(list(results.values()), options.out), sep="\n")
    return 0 if all(result["passed"] for result in results.values()) else 1


if __name__ == "__main__":
    try:
        sys.exit(main())
    except (OSError, ValueError, subprocess.CalledProcessError) as error:
        print(f"error: {error}", file=sys.stderr)
        sys.exit(2)
    except KeyboardInterrupt:
        print("interrupted; the same command continues", file=sys.stderr)
        sys.exit(130)

"""Plays short simulated runs of all kinds, and writes what happened in each, for scripts/compare_digests.py.

    python scripts/record_digests.py PATTERN FILE

digests     of each simulated cluster: a hash of every message and write, with its time
records     a hash of each history, and of each list of faults, that the run has saved
checks      each check's verdict, what it judged and excused, the codes of its findings, and its known bugs
exit code   of the command

It has to run on any commit from 0.5.0 on, so it uses commands where it can, and takes the names of workloads
and faults from that commit.
"""

from __future__ import annotations

import gzip
import hashlib
import json
import shlex
import shutil
import sys
import zlib
from collections.abc import Iterator
from contextlib import chdir, redirect_stderr, redirect_stdout
from fnmatch import fnmatchcase
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final
from unittest.mock import patch

import pytest
from gauntlet.harness.cli import call
from gauntlet.harness.settings.options import MUTANTS
from gauntlet.simulation.world import World

EXAMPLES: Final = Path(__file__).resolve().parents[1] / "examples"
ETCD: Final = "simulated:etcd:3.7.4"
LIGHT: Final = "--rate 10 --clients 3"
RUN: Final = f"gauntlet run --target simulated {LIGHT}"
SCHEDULE: Final = """
[[phase]]
fault = [{ name = "isolate", members = ["leader"] }, { name = "pause", members = ["follower"], start = 1 }]
"""
OTHER_RUNS: Final = {
    "all faults": f"{RUN} --duration 16",
    "all faults on registers": f"{RUN} -w register --duration 20",
    "all faults on leases": f"{RUN} -w lease --duration 20",
    "one member": f"{RUN} -w kv --nodes 1 --duration 6",
    "five members": f"{RUN} -w kv --nodes 5 --duration 6",
    "authentication": f"{RUN} -w kv --auth --faults kill,isolate --duration 4",
    "profile": f"{RUN} -w kubernetes --profile kubernetes --faults kill --duration 4",
    "epochs": f"{RUN} -w lease --faults kill,isolate --duration 12 --epoch 4",
    "schedule file": f"{RUN} -w register --plan schedule.toml --duration 6",
    "episodes": "gauntlet simulate --episode sizes.compact,do=kill --episode isolate,at=leader,then=power",
    **{f"drawn run {number}": f"gauntlet simulate {LIGHT} --duration 6" for number in range(1, 9)},
    "etcd under load": f"gauntlet simulate --target {ETCD} {LIGHT} -w kv --faults kill,isolate --duration 4",
    "etcd in an episode": f"gauntlet simulate --target {ETCD} --episode sizes.put,do=power",
    "sequence": "gauntlet conformance --target simulated --case sequences.a_member_without_a_quorum",
    "drawn sequence": "gauntlet conformance --target simulated --random 40",
    "scenario of crashes": "pytest scenarios/test_crashes.py --gauntlet-target simulated",
    "scenario of partitions": "pytest scenarios/test_partitions.py --gauntlet-target simulated",
    "scenario with a client": "pytest simulated/test_fencing.py",
}


def execute(command: str) -> tuple[int, str]:
    """Runs a command of gauntlet or pytest in this process. Returns its exit code and its output."""
    program, *arguments = shlex.split(command)
    with TemporaryDirectory() as folder:
        log = Path(folder, "log")
        with log.open("w") as output, redirect_stdout(output), redirect_stderr(output):
            code = call(arguments) if program == "gauntlet" else pytest.main(arguments)
        return int(code), log.read_text()


def names_of(kind: str) -> list[str]:
    return [entry["name"] for entry in json.loads(execute(f"gauntlet {kind} --json")[1])]


def commands() -> Iterator[tuple[str, str]]:
    """Yields the name of each run, and its command without a seed."""
    for workload in names_of("workloads"):
        yield f"workload {workload}", f"{RUN} -w {workload} --faults isolate --duration 2"
    for fault in names_of("faults"):
        yield f"fault {fault}", f"{RUN} -w register --unattended --faults {fault} --duration 2"
    for mutant in MUTANTS:
        yield f"mutant {mutant}", f"{RUN} -w register --mutant {mutant} --faults isolate,power --duration 4"
    yield from OTHER_RUNS.items()


def play(command: str) -> tuple[dict[str, Any], str]:
    """Runs the command in a new folder. Returns what is compared, and its output."""
    worlds: list[World] = []
    initialize = World.__init__

    def collect(world: World, *arguments: Any, **keywords: Any) -> None:
        initialize(world, *arguments, **keywords)
        worlds.append(world)

    with TemporaryDirectory() as folder, chdir(folder), patch.object(World, "__init__", collect):
        Path("schedule.toml").write_text(SCHEDULE)
        for suite in ("scenarios", "simulated"):
            shutil.copytree(EXAMPLES / suite, suite)
        code, output = execute(command)
        # Folders have the time in their names, so their order says nothing.
        files = [*Path().rglob("history.jsonl*"), *Path().rglob("faults.jsonl")]
        return {
            "command": command,
            "digests": [world.digest for world in worlds],
            "records": sorted(map(hash_of, files)),
            "checks": sorted(map(checks_in, Path().rglob("results.json"))),
            "exit code": code,
        }, output


def hash_of(path: Path) -> str:
    content = path.read_bytes()
    return hashlib.sha256(gzip.decompress(content) if path.suffix == ".gz" else content).hexdigest()


def checks_in(results_file: Path) -> str:
    """Returns what the checks have concluded, without their words and their cost."""
    conclusions = {}
    for check in json.loads(results_file.read_text())["checks"]:
        details = check["details"]
        conclusions[check["name"]] = {
            "verdict": check["verdict"],
            "guarantees": {
                name: [counts.get(field) for field in ("state", "judged", "excused", "violations")]
                for name, counts in details.get("guarantees", {}).items()
            },
            "findings": sorted(finding.get("code", "") for finding in details.get("findings", ())),
            "known bugs": {bug: met["times"] for bug, met in details.get("known_bugs", {}).items()},
        }
    return json.dumps(conclusions, sort_keys=True)


def main(pattern: str, file: str) -> None:
    records = {}
    for name, command in commands():
        if not fnmatchcase(name, pattern):
            continue
        seed = zlib.crc32(name.encode()) % 1000
        if command.startswith("pytest"):
            record, output = play(
                f"{command} --import-mode=append --gauntlet-out runs --gauntlet-seed {seed}"
            )
        else:
            record, output = play(f"{command} --seed {seed}")
        if record["digests"]:
            records[name] = record
        elif not name.startswith("fault "):  # some faults need real processes
            sys.exit(f"{name}: no cluster was simulated by {record['command']}\n{output}")
    Path(file).write_text(json.dumps(records, indent=1))


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])

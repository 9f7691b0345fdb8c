"""Records the files that a release's commands write, for tests/compat/test_saved_files.py and
test_old_commands.py.

    python scripts/record_saved_files.py CHECKOUT tests/compat/releases/COMMIT/files

CHECKOUT is the release, unpacked; its dependencies must be importable (00ec67c needs typer). `files.tar.xz`
gets a valid and an invalid run, small histories, and, where the release has them, certificates, a hunt, a
bench baseline and the record of a test. `expected.json` gets each command that checked them, with its exit
code and JSON fields, and the public names of porcupine. Paths and the name of the platform are removed from
every file.
"""

from __future__ import annotations

import json
import os
import platform
import shutil
import subprocess
import sys
import tarfile
from collections.abc import Iterator
from dataclasses import dataclass
from io import BytesIO
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

ROOTS = ("api", "checkers", "harness", "reference", "simulation", "tools", "workloads")
MODULES = {"gauntlet": "gauntlet.harness", "porcupine": "porcupine", "pytest": "pytest"}
LOAD = "--workload register --clients 3 --keys 2 --rate 20 --toxiproxy embedded"
FAILED = 3  # the exit code of a command that gave no verdict
# model -> a write and a read in Jepsen's words, then a right and a wrong value for the read
JEPSEN = {
    "register": ("write :value 1", "read", "1", "2"),
    "counter": ("add :value 2", "read", "2", "1"),
    "set": ("add :value 1", "read", "#{1}", "#{}"),
    "queue": ("enqueue :value 1", "dequeue", "1", "2"),
    "txn": ("txn :value [[:append 1 1]]", "txn", "[[:r 1 [1]]]", "[[:r 1 [1 1]]]"),
}
_FAILING_TEST = """
import pytest

@pytest.mark.gauntlet(target="simulated", workload="register", faults="none", duration=2, rate=20, clients=2)
def test_fails_after_a_valid_run(gauntlet_run):
    gauntlet_run.check()
    raise AssertionError("its own assertion")
"""
_LIST_NAMES = """
import importlib, json, pkgutil, porcupine
names = {}
for found in pkgutil.walk_packages(porcupine.__path__, "porcupine."):
    module = importlib.import_module(found.name)
    own = [n for n, v in vars(module).items() if n.isupper() or getattr(v, "__module__", "") == found.name]
    names[found.name] = " ".join(sorted({n for n in (*own, *getattr(module, "__all__", ())) if n[0] != "_"}))
print(json.dumps({"porcupine": " ".join(porcupine.__all__), **names}))
"""


@dataclass(frozen=True)
class _Release:
    checkout: Path
    folder: Path

    def python(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        paths = [*(str(self.checkout / root) for root in ROOTS), os.environ.get("PYTHONPATH", "")]
        env = {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, paths))}
        return subprocess.run(
            [sys.executable, *arguments],
            cwd=self.folder,
            env=env,
            capture_output=True,
            text=True,
            check=False,
        )

    def call(self, command: str, expect: int | None = None) -> subprocess.CompletedProcess[str]:
        program, *arguments = command.split()
        done = self.python("-m", MODULES[program], *arguments)
        if expect not in (None, done.returncode):
            raise RuntimeError(f"{command}: exit code {done.returncode}\n{done.stdout}{done.stderr}")
        return done


def fields(output: dict[str, Any]) -> set[str]:
    """The fields of a JSON result, and those of its checks."""
    return {*output, *(f"checks.{name}" for check in output.get("checks", ()) for name in check)}


def record(checkout: Path, into: Path) -> None:
    """Writes `files.tar.xz` and `expected.json`. RuntimeError if the release does not produce a sample."""
    with TemporaryDirectory() as folder:
        release = _Release(checkout.resolve(), Path(folder).resolve())
        _run_clusters(release)
        expected = {
            "commands": dict(_check_histories(release)),
            "porcupine": json.loads(release.python("-c", _LIST_NAMES).stdout),
        }
        into.mkdir(parents=True, exist_ok=True)
        _pack(release, into / "files.tar.xz")
    (into / "expected.json").write_text(json.dumps(expected, indent=1) + "\n", encoding="utf-8")


def _run_clusters(release: _Release) -> None:
    release.call(f"gauntlet run {LOAD} --faults isolate --duration 6 --seed 1 --out runs/valid", 0)
    script = release.checkout / "tests/mutants/stale_reads.py"
    mutant = f"--target etcd:{script}" if script.exists() else "--mutant stale-reads"
    for seed in range(1, 11):  # not every schedule shows the bug
        shutil.rmtree(release.folder / "runs/invalid", ignore_errors=True)
        command = (
            f"gauntlet run {LOAD} {mutant} --faults isolate --duration 8 --seed {seed} --out runs/invalid"
        )
        if release.call(command, 1 if seed == 10 else None).returncode == 1:
            break
    if release.call("gauntlet hunt --help").returncode == 0:
        hunt = "--target simulated --mutant stale-reads --nodes 3 --faults isolate --duration 8 --first 1"
        release.call(f"gauntlet hunt {LOAD} {hunt} --for 40s --fail-fast --jobs 1 --out hunt", 1)
    if release.call("gauntlet bench --help").returncode == 0:
        sizes = "--nodes 1 --in-flight 1 --rates none --rounds 1 --seconds 0.5"
        release.call(f"gauntlet bench --target reference --load put {sizes} --save baseline.json", 0)
    records = release.checkout / "harness/gauntlet/harness/records"
    if (records / "pytest_attempts.py").exists() or (records / "tests.py").exists():  # its name until 0.5.0
        (release.folder / "test_saved.py").write_text(_FAILING_TEST, encoding="utf-8")
        release.call("pytest test_saved.py -p no:cacheprovider --gauntlet-seed 1 --gauntlet-out tests", 1)


def _commands(folder: Path) -> Iterator[str]:
    """Writes the Jepsen histories that they check."""
    for verdict in ("valid", "invalid"):
        yield f"gauntlet check runs/{verdict}"
        for model in ("etcd", "linearizable", "revisions"):
            yield f"gauntlet check runs/{verdict}/history.jsonl --model {model}"
        for model, (write, read, right, wrong) in JEPSEN.items():
            name = f"{model}-{verdict}.edn"
            steps = (write, f"{read} :value {right if verdict == 'valid' else wrong}")
            events = (
                f"{{:process 0 :type :{kind} :f :{step}}}\n" for step in steps for kind in ("invoke", "ok")
            )
            (folder / name).write_text("".join(events), encoding="utf-8")
            yield f"porcupine {name} --model {model}"
            yield f"gauntlet check {name} --model {model}"
            yield f"gauntlet check {name} --model {model}s"


def _check_histories(release: _Release) -> Iterator[tuple[str, dict[str, Any]]]:
    """The commands that the release accepts, and what they gave."""
    certifies = "--certificate" in release.call("porcupine --help", 0).stdout
    for number, command in enumerate(_commands(release.folder)):
        certificate = f"certificate-{number}.jsonl" if certifies else None
        done = release.call(f"{command} --json" + (f" --certificate {certificate}" if certifies else ""))
        if done.returncode != FAILED:
            output = json.loads(done.stdout)
            told = {"exit": done.returncode, "operations": output["operations"], "certificate": certificate}
            yield command, {**told, "fields": " ".join(sorted(fields(output)))}


def _pack(release: _Release, target: Path) -> None:
    """Without pages and the members' data."""
    local = {release.folder: ".", release.checkout: ".", sys.prefix: ".", platform.platform(): "Linux"}
    with tarfile.open(target, "w:xz") as archive:
        for path in sorted(release.folder.rglob("*")):
            if path.is_file() and path.suffix in (".json", ".jsonl", ".edn", ".log", ".md"):
                content = path.read_bytes()
                for text, neutral in local.items():
                    content = content.replace(str(text).encode(), neutral.encode())
                entry = tarfile.TarInfo(str(path.relative_to(release.folder)))
                entry.size = len(content)
                archive.addfile(entry, BytesIO(content))


if __name__ == "__main__":
    record(Path(sys.argv[1]), Path(sys.argv[2]))

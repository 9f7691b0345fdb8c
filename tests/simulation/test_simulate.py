"""Runs in simulated time: they repeat to the last byte, and what they find is counted, shrunk and
repeated."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import pytest
from gauntlet.harness.analysis.log_lines_on_timeline import read_logs
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.attempt import Outcome, attempt
from gauntlet.harness.hunt.draw import with_seed
from gauntlet.harness.hunt.findings import Findings
from gauntlet.harness.plan import SIMULATED
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import members_of
from porcupine.search import Verdict
from support import tiers

BROKEN = """
from gauntlet.workloads.workload import Workload, step
class Broken(Workload):
    @step(1)
    async def divide(self):
        1 / 0
"""
DIGESTS = """
import sys, tempfile, zlib
from dataclasses import replace
from pathlib import Path
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.hunt.draw import with_seed
from gauntlet.harness.plan import SIMULATED
for seed in map(int, sys.argv[1:]):
    plan = replace(SIMULATED, faults="all") if seed % 2 == 0 else SIMULATED
    with tempfile.TemporaryDirectory() as parent:
        digest = attempt(with_seed(plan, seed), Path(parent) / "run").digest
        print(seed, digest, zlib.crc32(Path(parent, "run", "history.jsonl").read_bytes()))
"""


def digests(hash_seed: int, seeds: range, python: str = sys.executable) -> list[str]:
    """Of each seed, in a process of their own."""
    done = subprocess.run(
        [python, "-c", DIGESTS, *map(str, seeds)],
        env={**os.environ, "PYTHONHASHSEED": str(hash_seed)},
        capture_output=True,
        text=True,
        timeout=3600,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.splitlines()


@pytest.mark.integration
def test_a_seed_repeats_in_another_process() -> None:
    first, again = digests(0, range(1, 4)), digests(4711, range(1, 4))
    assert first == again
    assert len({line.split()[1] for line in first}) == 3


@pytest.mark.nightly
def test_many_seeds_repeat() -> None:
    """GAUNTLET_OTHER_PYTHON is another version of Python with this project installed, for the second run."""
    other = os.environ.get("GAUNTLET_OTHER_PYTHON", sys.executable)
    seeds = range(100, 100 + tiers.count(10, 50))
    assert digests(0, seeds) == digests(4711, seeds, other)


def test_a_run_leaves_the_directory_of_any_other(tmp_path: Path) -> None:
    plan = with_seed(replace(SIMULATED, workload="register", faults="all", duration=6.0, rate=5.0), 5)
    outcome = attempt(plan, tmp_path / "run")
    assert outcome.verdict is Verdict.VALID, outcome
    assert outcome.directory is not None
    names = {path.name for path in outcome.directory.iterdir()}
    assert {"plan.json", "history.jsonl", "faults.jsonl", "leaders.jsonl", "members.json"} <= names
    summary = json.loads((outcome.directory / "members" / "simulation.json").read_text())
    assert summary["digest"] == outcome.digest
    assert summary["seconds"] > 6.0
    logs = read_logs(outcome.directory, members_of(RunDirectory(outcome.directory)))
    assert logs.axis(6 * 10**9), "what members logged has its place on the time axis of the page"


def test_the_plan_repeats_itself_by_its_command() -> None:
    plan = with_seed(SIMULATED, 3)
    assert plan.command() == f"gauntlet simulate --workload {plan.workload} --faults {plan.faults} --seed 3"
    assert with_seed(plan, 3) == plan


@pytest.mark.nightly
def test_a_finding_is_made_small_and_repeats(tmp_path: Path) -> None:
    """On a mutant that answers reads without asking the leader."""
    command = [sys.executable, "-m", "gauntlet.harness", "simulate"]
    options = ["--mutant", "stale-reads", "--workload", "register", "--out", str(tmp_path)]
    many = [*command, "--seeds", "20", "--first", "1", "--jobs", "2", *options]
    done = subprocess.run(many, capture_output=True, text=True, timeout=900, check=False)
    assert done.returncode == 1, done.stdout + done.stderr
    repeating = next(line for line in done.stdout.splitlines() if "gauntlet simulate" in line)
    words = repeating.partition("gauntlet simulate")[2].split()
    assert "--only" in words or "none" in words or "--until" in words
    again = subprocess.run(
        [*command, *words, "--out", str(tmp_path)], capture_output=True, text=True, timeout=300, check=False
    )
    assert again.returncode == 1, again.stdout + again.stderr


@pytest.mark.integration
def test_seeds_that_cannot_be_run_are_no_pass(tmp_path: Path) -> None:
    (tmp_path / "broken.py").write_text(BROKEN)
    command = [sys.executable, "-m", "gauntlet.harness", "simulate", "--workload", "broken:Broken"]
    command += ["--first", "5", "--seeds", "1"]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 3, done.stdout + done.stderr
    assert "division by zero" in done.stdout
    assert "--seed 5" in done.stdout


@pytest.mark.parametrize(
    ("wrong", "said"),
    [({"flags": ["--nope"]}, "-nope"), ({"only": "f99"}, "are f1"), ({"calls": "KV/Putt"}, "mean.*KV/Put")],
)
def test_a_wrong_option_is_an_error_and_no_finding(
    wrong: dict[str, object], said: str, tmp_path: Path
) -> None:
    with pytest.raises(HarnessError, match=said):
        attempt(with_seed(SIMULATED.changed(wrong), 1), tmp_path / "run")


def test_a_failure_of_the_harness_fails_the_mark() -> None:
    findings = Findings()
    findings.add(Outcome(with_seed(SIMULATED, 5), failed="a run had not ended"))
    with pytest.raises(AssertionError, match="seed 5: a run had not ended"):
        findings.check()


def test_runs_that_prove_nothing_are_no_pass() -> None:
    found = Findings()
    found.add(Outcome(with_seed(SIMULATED, 7), reasons=("too few answers",)))
    with pytest.raises(AssertionError, match="1 of 1 runs are inconclusive\n  seed 7: too few answers"):
        found.check()


@pytest.mark.integration
@pytest.mark.gauntlet_seeds(3, first=7, workload="register", duration=4.0)
def test_a_mark_tries_seeds(gauntlet_campaign: Findings) -> None:
    gauntlet_campaign.check()
    assert gauntlet_campaign.runs == 3


@pytest.mark.parametrize(
    "seeds",
    [
        pytest.param(10, marks=[pytest.mark.integration, pytest.mark.gauntlet_seeds(10)]),
        pytest.param(100, marks=[pytest.mark.nightly, pytest.mark.gauntlet_seeds(100)]),
    ],
)
def test_many_seeds_find_nothing(seeds: int, gauntlet_campaign: Findings) -> None:
    gauntlet_campaign.check()
    assert gauntlet_campaign.runs == seeds
    assert len(gauntlet_campaign.undecided) < seeds / 10

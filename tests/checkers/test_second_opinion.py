"""Healthy histories are altered in small ways, and `gauntlet check` is compared with Go porcupine.

The Go program in tests/support/second_opinion has a model of the whole store, and uses nothing of Gauntlet.
The histories and the alterations are seeded. A case on which the two disagree is kept as a run directory, and
the failure names it. `pytest -s` shows the counts.
"""

from __future__ import annotations

import io
import json
import shutil
import subprocess
from collections import Counter
from collections.abc import Iterator
from contextlib import redirect_stdout
from dataclasses import dataclass, replace
from itertools import product
from pathlib import Path
from random import Random

import msgspec
import pytest
from gauntlet.checkers.properties import BY_VALUES
from gauntlet.harness.cli import call
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.plan import SIMULATED
from gauntlet.harness.records.property_results import PropertyResult
from porcupine.search import Verdict
from support import second_opinion
from support.needs import need
from support.second_opinion.alterations import ALTERATIONS, History, NotApplicable
from support.second_opinion.conversion import Message, convert
from support.second_opinion.recording import read_faults, read_history, write_copy
from support.tiers import count

pytestmark = pytest.mark.nightly

WORKLOADS = ("register", "kv", "txn", "kubernetes", "append", "lease")
ROUNDS = count(1, 5)
CLAIM = "the history is linearizable"


@dataclass
class Opinions:
    """What both sides say of one history. `go` is "linearizable", "rejected" or "undecided"."""

    go: str
    linearizability: PropertyResult
    values_contradict: bool
    is_claimed: bool  # The words of the verdict say that the history is linearizable.

    def disagreement(self) -> str:
        if self.go == "rejected" and (self.linearizability.held or self.is_claimed):
            return "Go porcupine rejects it, and Gauntlet calls it linearizable"
        if self.go == "linearizable" and self.values_contradict:
            return "Go porcupine finds an order, and the search by values a contradiction"
        return ""


def build_go_program(folder: Path) -> Path:
    sources, program = Path(second_opinion.__file__).with_name("go"), folder / "second-opinion"
    command = [need("go"), "build", "-buildvcs=false", "-o", program, "."]
    done = subprocess.run(command, cwd=sources, capture_output=True, text=True, check=False)
    if "dial tcp" in done.stderr or "no such host" in done.stderr:
        pytest.skip("the module of Go porcupine is not here, and cannot be fetched")
    assert done.returncode == 0, done.stderr
    return program


def healthy_run(folder: Path, workload: str, seed: int) -> Path:
    plan = replace(SIMULATED, workload=workload, faults="kill,isolate,pause", duration=10, rate=40, seed=seed)
    outcome = attempt(plan, folder / f"{workload}-{seed}")
    assert outcome.verdict is Verdict.VALID, outcome
    return outcome.directory


def without_watches(lines: list[Message]) -> list[Message]:
    return [line for line in lines if line.get("rpc") != "Watch/Watch"]


def gauntlet_check(*arguments: str) -> str:
    with redirect_stdout(io.StringIO()) as output:
        exit_code = call(["check", *arguments])
    assert exit_code in (0, 1, 2), f"gauntlet check could not read {arguments[0]}"
    return output.getvalue()


def opinions_on(run: Path, lines: list[Message], has_watches: bool, program: Path, case: Path) -> Opinions:
    """Writes the lines as the run directory `case`. The Go program always gets the watches, because they
    make it faster and are no reason for a rejection."""
    write_copy(run, lines if has_watches else without_watches(lines), case)
    go = subprocess.check_output([program], input=json.dumps(convert(lines)), text=True).strip()
    results = json.loads(gauntlet_check(str(case), "--json"))
    checks = {check["name"]: check for check in results["checks"]}
    assert not [check for check in checks.values() if check["summary"].startswith("the check failed")], case
    by_values = checks[BY_VALUES]
    return Opinions(
        go,
        msgspec.convert(results["properties"]["linearizability"], PropertyResult),
        values_contradict=by_values["verdict"] == "invalid" or bool(by_values["details"].get("known_bugs")),
        is_claimed=CLAIM in gauntlet_check(str(case)),
    )


def altered_histories(run: Path, lines: list[Message]) -> Iterator[tuple[str, str, bool, History]]:
    """Yields the name of a case, its kind of alteration, whether it keeps its watches, and its history.

    Each kind is made once in or just after a fault, and once anywhere. One of the two loses its watches.
    """
    faults = read_faults(run)
    for kind, place in product(ALTERATIONS, ("fault", "anywhere")):
        has_watches = place == Random(f"{run.name}-{kind}").choice(("fault", "anywhere"))
        name = f"{run.name}-{kind}-{place}-{'watched' if has_watches else 'unwatched'}"
        history = History(lines, faults if place == "fault" else [], Random(name))
        try:
            ALTERATIONS[kind](history)
        except NotApplicable:
            continue
        if history.lines != lines:
            yield name, kind, has_watches, history


def test_no_history_that_go_porcupine_rejects_is_called_linearizable(tmp_path):
    program = build_go_program(tmp_path)
    kinds, cases, disagreements = Counter(), [], []
    for seed, workload in enumerate(WORKLOADS * ROUNDS, 1):
        run = healthy_run(tmp_path, workload, seed)
        lines = read_history(run)
        for has_watches in (True, False):
            case = tmp_path / f"{run.name}-unaltered-{'watched' if has_watches else 'unwatched'}"
            healthy = opinions_on(run, lines, has_watches, program, case)
            assert healthy.go == "linearizable", case
            assert not healthy.values_contradict, case
            if has_watches:  # Without them the revisions may remain unproven.
                assert healthy.linearizability.held, case
                assert healthy.is_claimed, case
        for name, kind, has_watches, history in altered_histories(run, lines):
            opinions = opinions_on(run, history.lines, has_watches, program, tmp_path / name)
            kinds[kind] += 1
            cases.append(opinions)
            if disagreement := opinions.disagreement():
                changed = [line["id"] for line in history.altered]
                disagreements.append(f"{disagreement}: gauntlet check {tmp_path / name} (altered: {changed})")
            else:
                shutil.rmtree(tmp_path / name)

    verdicts = Counter(case.go for case in cases)
    caught = Counter(case.go for case in cases if case.values_contradict)
    print(f"{len(cases)} altered histories of {len(kinds)} kinds; Go porcupine: {dict(verdicts)}")
    print(f"the values alone catch {caught['rejected']} of the {verdicts['rejected']} that it rejects")
    assert not disagreements, "\n".join(disagreements)
    assert kinds.keys() == ALTERATIONS.keys()
    assert verdicts["undecided"] <= 0.1 * len(cases)
    assert verdicts["rejected"] >= 0.5 * len(cases)
    assert verdicts["linearizable"] >= 0.05 * len(cases)
    assert caught["rejected"] >= 0.25 * verdicts["rejected"]

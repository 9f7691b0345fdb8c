"""The terminal, pytest, `gauntlet check`, the page and a hunt's report tell the same story of one run."""

from __future__ import annotations

import json
import tarfile
from dataclasses import replace
from html import escape
from pathlib import Path

import pytest
from gauntlet.checkers.explain.damage import Harm
from gauntlet.harness.analysis import load_run_directory
from gauntlet.harness.cli import call
from gauntlet.harness.cli.terminal.result import body, headline
from gauntlet.harness.errors import RunFailed
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.bug_report import write_report
from gauntlet.harness.hunt.findings import Finding, Findings
from gauntlet.harness.hunt.symptoms import DAMAGE, Symptom
from gauntlet.harness.known_bugs.table import SPOILS_THE_RUN
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import members_of
from gauntlet.harness.run import conclude
from porcupine.search import Verdict

SAVED = Path(__file__).parents[2] / "mutants" / "saved"


def unpacked(name, folder):
    with tarfile.open(SAVED / f"{name}.tar.xz") as archive:
        archive.extractall(folder)
    return RunDirectory.open(folder)


@pytest.mark.parametrize(
    "mutant", ["values_differ.hashes", "keys_differ.hashes", "killed_by_a_signal.members"]
)
def test_the_one_member_that_is_a_mutant_is_blamed(mutant, tmp_path):
    result = conclude(unpacked(mutant, tmp_path))
    assert result.diagnosis.member == "m2"
    assert result.headline.removeprefix("members: ").startswith("m2 ")


def test_every_output_begins_with_the_same_damage(tmp_path, capsys):
    result = conclude(directory := unpacked("reused-revisions.etcd", tmp_path / "run"))
    diagnosis = result.diagnosis
    damage, fault = f"{diagnosis.member} loses revisions after a crash", str(diagnosis.last_fault)

    assert headline(result).startswith(f"INVALID: {damage}")
    assert f"last fault   {fault}" in body(result, None)
    with pytest.raises(RunFailed, match=f"^{damage}") as failure:
        result.check()
    assert f"last fault   {fault}" in failure.value.why
    page = result.report.read_text()
    assert f"<h1>{damage}" in page
    assert escape(fault) in page

    assert call(["check", str(directory.path), "--json"]) == 1
    assert json.loads(capsys.readouterr().out)["explanation"]["headline"] == result.headline

    symptom = Symptom.of_damage(diagnosis, members_of(directory))
    outcome = Outcome(Plan.from_json(directory.read_plan()), faults=("f1",), directory=directory.path)
    write_report(Finding(symptom, outcome), tmp_path)
    assert f"**The member:** {damage}" in (tmp_path / "report.md").read_text()


def test_a_run_that_a_known_bug_has_spoiled_still_names_the_damage(tmp_path, monkeypatch):
    monkeypatch.setattr(
        load_run_directory, "_known", lambda *_: lambda _finding, _operations: min(SPOILS_THE_RUN)
    )
    result = conclude(unpacked("reused-revisions.etcd", tmp_path))
    assert (result.verdict, result.diagnosis.harm) == (Verdict.UNKNOWN, Harm.LOST)
    assert result.headline.startswith(f"{result.diagnosis.member} loses revisions after a crash")
    assert min(SPOILS_THE_RUN) in result.headline


def test_a_hunt_keeps_the_same_harm_apart_by_what_the_member_was_doing():
    stored = Symptom(DAMAGE, "a member loses revisions after a crash")
    shown = [replace(stored, call=activity) for activity in ("defragmentation", "compaction", "compaction")]
    outcomes = [Outcome(Plan(), Verdict.INVALID, (symptom,)) for symptom in shown]
    findings = Findings()
    for outcome in outcomes:
        findings.add(outcome)
    assert [(found.symptom.call, found.times) for found in findings] == [
        ("defragmentation", 1),
        ("compaction", 2),
    ]
    assert not outcomes[0].shows(shown[1])
    assert all(outcome.shows(stored) for outcome in outcomes), "as a hunt of an earlier release has it"

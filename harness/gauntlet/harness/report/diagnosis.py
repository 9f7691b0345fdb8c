"""Checks a run directory, and adds the diagnosis of a failed run to its results."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from gauntlet.checkers.explain.diagnosis import Diagnosis, diagnose
from gauntlet.checkers.registry import applied, find
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.analysis import pipeline
from gauntlet.harness.analysis.parts import APPLICATION
from gauntlet.harness.analysis.pipeline import Tell, quietly, read_run
from gauntlet.harness.known_bugs.table import SPOILS_THE_RUN
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import Results, members_of
from gauntlet.harness.report.logs import read_logs
from gauntlet.harness.tools.signal_errors import interrupted_by_signal_errors
from msgspec import convert, to_builtins
from porcupine.gc_paused import gc_paused
from porcupine.search import Verdict

DIAGNOSIS = "diagnosis"  # the key in results.json
_INSTALLS_SNAPSHOT = b'"msg":"applying snapshot"'  # in etcd's log


@interrupted_by_signal_errors()
def judge(
    directory: RunDirectory,
    tell: Tell = quietly,
    strict: bool | None = None,
    keep_epochs: bool = False,
    lend: Callable[[Run], None] | None = None,
) -> dict[str, Any]:
    """Checks everything, writes results.json and gives its content. RunDirectoryError for a broken file.

    strict: whether known bugs count like others; None: as the plan of the run says. keep_epochs: those of a
    long run that were checked as they ended are not checked again. lend: gets the history, to save reading it
    twice.
    """
    read: list[Run] = []

    def keep(run: Run) -> None:
        read.append(run)
        if lend:
            lend(run)

    results = pipeline.judge(directory, tell, strict, keep_epochs, keep)
    if results["verdict"] == Verdict.VALID:
        return results
    if read:
        _add_diagnosis(directory, results, read.pop())
    elif results["verdict"] == Verdict.INVALID:  # a long run has the diagnosis of its deciding epoch
        epoch = directory.epoch(results["deciding"])
        if DIAGNOSIS not in (of_epoch := epoch.read_results()):
            _add_diagnosis(epoch, of_epoch, read_run(epoch))
        results |= {name: of_epoch[name] for name in ("explanation", DIAGNOSIS) if name in of_epoch}
        directory.write_results(results)
    return results


def diagnosis_in(results: Mapping[str, Any]) -> Diagnosis | None:
    """Returns None for a run without a finding, and for one that an earlier release has checked."""
    return convert(results[DIAGNOSIS], Diagnosis) if results.get(DIAGNOSIS) else None


def diagnose_run(directory: RunDirectory, run: Run, checks: Sequence[CheckResult]) -> Diagnosis | None:
    """Returns the diagnosis of these checks, with what the directory has of the members' hashes and logs."""
    members = members_of(directory)

    def snapshots(member: str) -> list[int]:
        lines = read_logs(directory.path, members).lines
        return [line.at_ns for line in lines if line.member == member and _INSTALLS_SNAPSHOT in line.raw]

    hashes = members.hashes.members if members.hashes else {member: {} for member in members.versions}
    return diagnose(run, checks, hashes, snapshots)


def _add_diagnosis(directory: RunDirectory, results: dict[str, Any], run: Run) -> None:
    record = convert(results, Results)
    if directory.missing_lines() or (record.parts and record.parts.blamed in ("application", "command")):
        return
    with gc_paused():
        of_store = [check for check in record.checks if check.name != APPLICATION]
        found = diagnose_run(directory, run, of_store)
        if record.undecided and (damage := _damage_by_known_bug(directory, record, run)):
            found = damage
            results["undecided"]["reason"] = f"{damage.damage}: {record.undecided.reason}"
    if found is None:
        return
    results[DIAGNOSIS] = to_builtins(found)
    if record.verdict is Verdict.INVALID and (record.explanation or found.harm):
        results["explanation"] = found.finding
    directory.write_results(results)


def _damage_by_known_bug(directory: RunDirectory, record: Results, run: Run) -> Diagnosis | None:
    """Of a known bug's findings only the first is stored, so the store is checked again without excuses."""
    spoiled = [check for check in record.checks if not SPOILS_THE_RUN.isdisjoint(check.known_bugs)]
    if not spoiled:
        return None
    run.known, run.derived = None, {}
    checks = [applied(find(name), run) for name in ("etcd", "cluster")]
    for check in spoiled:
        if check.name == "hashes":
            first = next(iter(check.known_bugs.values()))
            checks.append(replace(check, verdict=Verdict.INVALID, explanation=first))
    found = diagnose_run(directory, run, checks)
    return found if found and found.harm else None

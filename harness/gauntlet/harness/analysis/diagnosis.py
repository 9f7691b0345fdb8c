"""The diagnosis of a run that is not valid, from its history, hashes and logs."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import Any, NamedTuple

from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.effects import NEVER
from gauntlet.checkers.explain.accused import has_code, names
from gauntlet.checkers.explain.diagnosis import Diagnosis, diagnose
from gauntlet.checkers.explain.last_fault import LOOK_BACK
from gauntlet.checkers.registry import applied, find
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import CheckResult, Explanation
from gauntlet.harness.analysis.application_verdict import APPLICATION
from gauntlet.harness.analysis.log_lines_on_timeline import Logs, read_logs
from gauntlet.harness.analysis.member_logs import NAME as LOGS
from gauntlet.harness.analysis.member_logs import last_error
from gauntlet.harness.known_bugs.hints import Lookalikes
from gauntlet.harness.known_bugs.table import SPOILS_THE_RUN
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import Members, Results, members_of
from gauntlet.harness.text.member_log_parser import STARTED
from msgspec import convert, to_builtins
from porcupine.gc_paused import gc_paused
from porcupine.search import Verdict

DIAGNOSIS = "diagnosis"  # the key in results.json


def diagnosis_in(results: Mapping[str, Any]) -> Diagnosis | None:
    """Returns the diagnosis that is saved in a run's results.

    Returns None if the run has no finding, or was checked by an earlier release that saved no diagnosis.
    """
    return convert(results[DIAGNOSIS], Diagnosis) if results.get(DIAGNOSIS) else None


class Crash(NamedTuple):
    """The times of a crash found in a member's log: when the process started, and when it logged the crash.
    Both are in ns, and 0 if unknown.
    """

    started_ns: int
    at_ns: int


def crash_of(finding: Explanation, logs: Logs, members: Members) -> Crash:
    """Returns when a finding of the check `logs` was logged, and when the logging process started.

    Go's runtime prints no timestamps. For its output, the time is that of the member's death if this was the
    member's last process, and otherwise that of the previous log line.
    """
    member, record = finding.get("part"), next(iter(finding.get("records") or ()), {})
    lines = [line for line in logs.lines if line.member == member]
    stamp = f'"ts":"{record.get("logged_at") or record.get("logged_after")}"'
    logged_ns = next((line.at_ns for line in lines if stamp in line.raw), None)
    starts = [line.at_ns for line in lines if STARTED in line.raw]
    earlier = [start for start in starts if logged_ns is None or start <= logged_ns]
    if logged_ns is None or ("logged_after" in record and earlier == starts):
        logged_ns = next((death.at_ns for death in members.died if names(death.error, str(member))), 0)
    return Crash(max([0, *earlier]), max(0, logged_ns))


def lead_up(diagnosis: Diagnosis, members: Members, end_ns: int) -> tuple[int, int]:
    """Returns the start and end, in ns, of the period that led up to the first damage to the store.

    The period starts with the short experiment (episode) in which the last fault was injected, and ends when
    the damage showed. `end_ns` is the end of the run, and is used if the damage has no time of its own.
    """
    at_ns = diagnosis.at_ns or next((death.at_ns for death in members.died), end_ns)
    cause = diagnosis.last_fault.start_ns if diagnosis.harm and diagnosis.last_fault else at_ns
    begun = [played.start_ns for played in members.episodes if played.start_ns <= cause]
    return begun[-1] if begun else min(cause, at_ns - LOOK_BACK), at_ns


def diagnose_run(
    directory: RunDirectory, run: Run, checks: Sequence[CheckResult], logs: Callable[[], Logs] | None = None
) -> Diagnosis | None:
    """Returns the diagnosis for the results of the checks, using the members' hashes and logs in the run
    directory. `logs` returns those logs, if the caller may have parsed them already.
    """
    members = members_of(directory)
    logs = logs or cache(lambda: read_logs(directory.path, members))

    def dated(check: CheckResult) -> CheckResult:
        if check.name != LOGS or not check.findings:
            return check
        findings: list[Explanation] = [
            finding | {"at_ns": crash_of(finding, logs(), members).at_ns} for finding in check.findings
        ]
        first = min(findings, key=lambda finding: finding["at_ns"] or NEVER)
        return replace(check, details={"findings": findings}, explanation=first)

    hashes = members.hashes.members if members.hashes else {member: {} for member in members.versions}
    return diagnose(run, list(map(dated, checks)), hashes, lambda member: logs().snapshots(member))


def add_diagnosis(directory: RunDirectory, results: Results, run: Run, logs: Callable[[], Logs]) -> None:
    """Adds to a failed run's `results` what went wrong first, on which member, and after which fault.

    It does so only if the store is at fault. That first violation becomes the explanation of the verdict, and
    `results.grave_bugs` names the serious known etcd bugs that fit the violations.
    """
    if results.parts and results.parts.blamed in ("application", "command"):
        return
    with gc_paused():
        of_the_store = [check for check in results.deciding_checks if check.name != APPLICATION]
        found = diagnose_run(directory, run, of_the_store, logs)
        if results.undecided and (damage := _damage_by_known_bug(directory, results, run, logs)):
            found = damage
            results.undecided.reason = f"{damage.damage}: {results.undecided.reason}"
    if found is not None:
        if has_code(found.finding, [Code.MEMBER_NOT_RECOVERED.id]):
            _add_last_error(found, results, members_of(directory))
        results.diagnosis = to_builtins(found)
        if results.verdict is Verdict.INVALID and (results.explanation or found.harm):
            results.explanation = found.finding
            if isinstance(run.known, Lookalikes):
                failed = (check for check in results.checks if check.verdict is Verdict.INVALID)
                findings = (finding for check in failed for finding in check.findings)
                results.grave_bugs = run.known.fitting(findings, found)


def _add_last_error(found: Diagnosis, results: Results, members: Members) -> None:
    """If the diagnosed member did not recover, appends the last error in its log to the finding's headline.

    Only that log may explain why the member does not serve.
    """
    if members.unhealthy is None or members.unserved_member != found.member:
        return
    if error := last_error(members.unhealthy.log):
        words = f"; the last error in its log is {error!r}"
        found.finding["headline"] += words
        if results.undecided and results.undecided.reason.endswith(members.unhealthy.error):
            results.undecided.reason += words


def _damage_by_known_bug(
    directory: RunDirectory, record: Results, run: Run, logs: Callable[[], Logs]
) -> Diagnosis | None:
    """Returns the diagnosis of a store whose data a known bug has corrupted, or None if there is no such
    damage.

    The results keep only the first finding of each known bug. So the store is checked again, with no finding
    suppressed.
    """
    spoiled = [check for check in record.checks if not SPOILS_THE_RUN.isdisjoint(check.known_bugs)]
    if not spoiled:
        return None
    run.known, run.derived = None, {}
    checks = [applied(find(name), run) for name in ("etcd", "cluster")]
    for check in spoiled:
        if check.name == "hashes":
            first = next(iter(check.known_bugs.values()))
            checks.append(replace(check, verdict=Verdict.INVALID, explanation=first))
    found = diagnose_run(directory, run, checks, logs)
    return found if found and found.harm else None

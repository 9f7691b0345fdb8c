"""Builds the summary of a checked run, for the terminal, pytest, JUnit and the top of the HTML report.

It says what was tested, which faults the store survived, what was wrong, the result for each property, and
what to try. A row is among `rows` only if a reader can act on it. All other figures are `details`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, NamedTuple

from gauntlet.checkers.by_property import violations
from gauntlet.checkers.codes import Code
from gauntlet.checkers.explain.diagnosis import SYMPTOMS, Diagnosis
from gauntlet.checkers.explain.story import in_words
from gauntlet.checkers.properties import APPLICATION, BY_VALUES, Property
from gauntlet.checkers.verdict import first_explanation
from gauntlet.harness.analysis.member_logs import NAME as LOGS
from gauntlet.harness.analysis.member_logs import last_message
from gauntlet.harness.analysis.property_verdicts import properties_of
from gauntlet.harness.application.output import FOLDER, last_lines, log_of
from gauntlet.harness.errors import counted, printable
from gauntlet.harness.faults.command import Command
from gauntlet.harness.faults.declaration import NO_LINKS
from gauntlet.harness.faults.kinds.machine import NO_DATA
from gauntlet.harness.plan import NO_WORKLOAD, load_of, tested_of
from gauntlet.harness.records.property_results import State, unrequired_violations
from gauntlet.harness.records.rundir import INTERRUPTED, RunDirectory
from gauntlet.harness.records.schema import FaultOutcome, FaultRecord, Members, Results
from gauntlet.harness.report import fault_words, properties
from gauntlet.harness.report.verbose_figures import Row, details, downtime_words, epoch_words
from gauntlet.harness.targets.external.examination.table import margin
from gauntlet.harness.targets.instrumented_etcd.coverage import PROFILE, Profile
from gauntlet.harness.text.target_names import OWN_NODE, for_people
from porcupine.search import Verdict

LAST_OUTPUT: Final = 15  # lines of a command that failed
INCONCLUSIVE: Final = ", so this run is inconclusive"


class Checked(NamedTuple):
    """The records of a run from which its summary is built. `path` is how its directory is to be shown."""

    path: Path
    plan: Mapping[str, Any]
    results: Results
    members: Members
    faults: Sequence[FaultRecord]
    diagnosis: Diagnosis | None


@dataclass(frozen=True, slots=True)
class Summary:
    """The summary of a checked run: its verdict, the evidence for it, and rows of (label, text).

    A row with an empty label continues the row before it.
    """

    word: str
    """The verdict as it is printed: VALID, INVALID, UNKNOWN or FAILED."""
    sentence: str
    """The main reason for the verdict."""
    caveats: Sequence[str]
    setting: Sequence[Row]
    """The rows that describe what was tested, the faults that it had, and its downtime."""
    proof: Sequence[str]
    """The lines of evidence for the verdict: a violation, or how a member or the user's command exited."""
    rows: Sequence[Row]
    details: Sequence[Row]

    @property
    def verdict_line(self) -> str:
        return "; ".join([f"{self.word}: {self.sentence}", *self.caveats])


def summarize(run: Checked) -> Summary:
    results = run.results
    sentence, *proof = _why(results)
    caveats = results.caveats
    if results.verdict is Verdict.INVALID and (but := properties.failure_words(properties_of(results))):
        caveats.insert(0, but)
    rows = [*_causes(run), *properties.rows(properties_of(results)), *_limits(run), *_advice(results)]
    return Summary(
        word="FAILED" if results.failed_command else results.verdict.value.upper(),
        sentence=sentence,
        caveats=caveats,
        setting=_printable([("tested", _tested(run)), *_ordeal(run)]),
        proof=[*proof[1:], *_last_words(run), *last_output(run.path, results, run.members)],
        rows=_printable(rows),
        details=_printable(details(run.plan, results, run.members, run.faults, run.diagnosis)),
    )


def explanation_of(results: Results) -> list[str]:
    """Returns the lines of text that explain the run's first violation. The first line is the headline."""
    found, parts = results.explanation, results.parts
    if found is None and results.verdict is Verdict.INVALID and not results.failed_command:
        found = first_explanation(results.deciding_checks)
    lines = in_words(found) if found else []
    if found and parts and parts.blamed == "application" and found["text"] not in lines:
        lines += ["", found["text"]]  # it ends with the usual fix
    return [printable(line) for line in lines]


def reasons_of(results: Results) -> list[str]:
    """Returns a sentence for every check that did not pass, the gravest first."""
    failed = [check for check in results.deciding_checks if check.verdict != Verdict.VALID]
    failed = [check for check in failed if check.exercised or check.name != BY_VALUES]  # it decides nothing
    failed.sort(key=lambda check: check.verdict != Verdict.INVALID)
    command = [f"command: {how}"] if (how := results.failed_command) else []
    return command + [printable(f"{check.name}: {check.summary}") for check in failed]


def last_output(path: Path, results: Results, members: Members) -> list[str]:
    """Returns the last output lines of the first process of the user's command that failed, or [] if none
    did.
    """
    failed = [end for end in members.exits if end.failed] if results.parts else []
    return last_lines(log_of(path, failed[0].process), LAST_OUTPUT) if failed else []


def _printable(rows: Iterable[Row]) -> list[Row]:
    return [(label, printable(text)) for label, text in rows]


def _why(results: Results) -> list[str]:
    """Returns the sentence that gives the main reason for the verdict, followed by the lines of evidence."""
    if results.failed_command:
        return [results.failed_command]
    if results.undecided:
        reason = printable(results.undecided.reason)
        if results.error:
            return [reason]
        if results.epochs and not unrequired_violations(results.properties):
            return [f"{reason}; no violation was found"]
        return [reason + INCONCLUSIVE]
    if results.verdict is Verdict.VALID:
        return [properties.pass_words(properties_of(results))]
    return explanation_of(results) or reasons_of(results)[:1] or ["the run has not been checked"]


# ---- what was tested ----


def _tested(run: Checked) -> str:
    target = for_people(tested_of(run.plan))
    said = [f"{target} (a planted bug)" if run.plan.get("mutant") else target]
    if members := len((run.plan.get("versions") or {}).get("members") or ()):
        is_managed = (run.plan.get("facts") or {}).get("managed", True)
        said.append(counted(members, "member" if is_managed else "endpoint"))
    load = load_of(run.plan)
    if run.plan.get("scripted"):
        load = f"a {load}"
    elif load == run.plan.get("workload") != NO_WORKLOAD:
        load = f"the workload {load}"
    if operations := run.results.stats.get("operations"):
        said.append(f"{counted(operations, 'operation')} of {load}")
    if run.results.state == INTERRUPTED:
        said.append("until the run was interrupted")
    if target == OWN_NODE:
        return f"{', '.join(said)}. This is not etcd; for that, pass --target etcd:3.7.4"
    return ", ".join(said)


def _ordeal(run: Checked) -> Iterator[Row]:
    """Yields the summary's rows for the faults that took effect, and for the downtime and lost redundancy
    that they caused.
    """
    results = run.results
    in_vain = {fault["id"] for fault in results.faults.get("without_effect", ())}
    effective = (fault for fault in run.faults if fault.evidence.took_effect and fault.id not in in_vain)
    names = ["kill" if NO_DATA in fault.evidence.proof else fault.name for fault in effective]
    if results.epochs:  # each has its own records
        failed = [fault["name"] for fault in results.faults.get("without_effect", ())]
        names = [
            name for name, times in results.faults.get("by_name", {}).items() if times > failed.count(name)
        ]
        yield "epochs", epoch_words(results)
    if names:
        states = {result.state for result in properties_of(results).values()}
        has_survived = results.verdict is Verdict.VALID and State.VIOLATED not in states
        yield "survived" if has_survived else "faults", fault_words.in_words(names)
    elif results.faults:
        yield "faults", "none took effect" if results.faults.get("total") else "none"
    matters = results.verdict is not Verdict.INVALID or _has_code(results, Code.OUTAGE_TOO_LONG)
    before, after = run.members.examination, run.members.last_examination
    if matters and (downtime := downtime_words(results)):
        yield "downtime", downtime
        if before and before.may_hide_a_quorum and (results.stats.get("service") or {}).get("outage_seconds"):
            yield "", "as seen at the endpoints, which lead to too few voters to speak for the cluster"
    if before and after and margin(before):
        yield "margin", f"before, {margin(before)}"
        yield "", f"after, {margin(after) or 'the voters could not be listed'}"


def _has_code(results: Results, code: Code) -> bool:
    return any(code.id in violations(check) for check in results.checks)


# ---- what was wrong ----


def _last_words(run: Checked) -> Iterator[str]:
    """Yields the fatal line of a member that ended by itself, unless the explanation has quoted it."""
    if not run.members.died or (run.results.explanation or {}).get("check") == LOGS:
        return
    death = run.members.died[0]
    if run.results.verdict is Verdict.VALID:  # whose headline does not tell of the crash
        yield printable(death.error)
    logs = next((check for check in run.results.checks if check.name == LOGS), None)
    findings = [*logs.findings, *logs.known_bugs.values()] if logs else []
    if findings:
        yield printable(findings[0]["text"])
    elif message := last_message(death.log):
        yield printable(f"the last line of its log: {message}")


def _causes(run: Checked) -> Iterator[Row]:
    results, diagnosis = run.results, run.diagnosis
    by_property = properties_of(results)
    if diagnosis:
        linearizability = by_property[Property.LINEARIZABILITY]
        if diagnosis.harm and linearizability.state is State.VIOLATED:  # the headline has its cause
            yield "effect", linearizability.summary
        yield from ((label, text) for label, text in diagnosis.rows() if label != SYMPTOMS)
        log = RunDirectory(run.path).members / f"{diagnosis.member}.log"
        if (run.members.died or diagnosis.finding.get("check") == LOGS) and log.exists():
            yield "log", str(log)
    first = results.explanation or (diagnosis.finding if diagnosis else {})
    if results.verdict is Verdict.INVALID and (code := first.get("code")):
        others = {other for check in results.deciding_checks for other in violations(check)} - {code, ""}
        more = f", and {counted(len(others), 'other kind')} of violation in the report" if others else ""
        yield "code", code + more
    if parts := results.parts:
        application = by_property.get(APPLICATION)
        is_unrequired = application and application.state is State.VIOLATED and not application.decides
        for name, word, part in parts.listed():
            if name == APPLICATION and is_unrequired:
                yield name, f"invalid, but not required: {part.summary}"
            elif name != "store":
                yield name, f"{word}: {part.summary}"
        yield from (("note", note) for note in results.notes)
        if parts.command:
            yield "output", str(run.path / FOLDER)


# ---- what limits a pass, and what to do ----


def _limits(run: Checked) -> Iterator[Row]:
    """Yields the summary's rows on what the user can change to have more tested, and on what Gauntlet has
    left on their cluster.
    """
    results = run.results
    if results.verdict is not Verdict.INVALID:
        yield from _untested_faults(run)
        commands = (
            fault for fault in run.faults if fault.kind == Command.kind and not fault.evidence.refused
        )
        if undeclared := dict.fromkeys(fault.name for fault in commands if fault.effects is None):
            yield "undeclared", f"{', '.join(undeclared)}: with their `effects` declared, more is judged"
        if unknown := dict.fromkeys(f"--{rule.setting}" for rule in results.weakened if rule.mattered):
            yield "weakened", f"some rules allow more, because the members' {', '.join(unknown)} is not known"
    for check in results.checks:
        if check.name == "guard":
            yield "cleaned up" if check.verdict is Verdict.VALID else "guard", check.summary
        if check.name == "hashes" and run.members.examined and run.members.examined.partly:
            yield "members", check.summary
    if "instrumented" in results.versions and (profile := Profile.read(run.path)).reached:
        yield "coverage", f"{profile.summary()}; see {PROFILE}"


def _untested_faults(run: Checked) -> Iterator[Row]:
    """Yields the summary's rows for faults that were not injected or had no effect, with the reasons.

    A fault that was left out is listed only if this machine or the user ruled it out, if it was requested by
    name, or if a command only lacks the network links for it. The others that a group leaves out would need
    another target.
    """
    left_out: Mapping[str, str] = run.results.faults.get("left_out", {})
    named = {
        name.strip() for option in ("left_out", "faults") for name in run.plan.get(option, "").split(",")
    }
    by_reason: dict[str, list[str]] = {}
    for name, reason in left_out.items():
        if name in named or reason.endswith(NO_LINKS):
            by_reason.setdefault(reason.removeprefix(f"{name} "), []).append(name)
    for reason, names in by_reason.items():
        yield "left out", f"{', '.join(names)} ({reason})"
    is_untouched = run.members.examination is not None and not run.plan.get("shell")
    if is_untouched and left_out:
        yield "not tested", "crashes and partitions of the members, which need --shell"
    for request in run.results.requested_faults:
        if request.outcome is FaultOutcome.NO_EFFECT and run.results.verdict is Verdict.VALID:
            yield "no effect", f"{request.name} ({request.reason})" if request.reason else request.name
    if any(NO_DATA in fault.evidence.proof for fault in run.faults):
        yield "not tested", "a loss of power, because the members' folders hold no data: it only killed them"
    if never := run.results.faults.get("never_arose"):
        yield "never arose", ", ".join(never)


def _advice(results: Results) -> Iterator[Row]:
    if results.undecided:
        yield from (
            ("" if number else "try", advice) for number, advice in enumerate(results.undecided.advice)
        )
    yield from (("hint", hint) for hint in results.hints)

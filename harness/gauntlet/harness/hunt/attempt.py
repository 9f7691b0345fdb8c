"""Executes one run of a hunt, checks it, and returns its outcome.

To do that in a separate process and print the outcome as JSON:

    python -m gauntlet.harness.hunt.attempt PLAN DIRECTORY
"""

from __future__ import annotations

import asyncio
import json
import math
import os
import signal
import sys
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Self

import msgspec
from gauntlet.checkers.verdict import Explanation
from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.engine.exception_summary import TRACEBACK, in_a_line
from gauntlet.harness.engine.progress import Observer, Stop
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults import Command
from gauntlet.harness.faults.planning.plan_generator import SECOND_TURN
from gauntlet.harness.hunt.property_result_counts import guarantees_of, linearizability_bugs, states_of
from gauntlet.harness.hunt.symptoms import (
    COMMAND,
    DAMAGE,
    GRAVE,
    START,
    Symptom,
    alike,
    errors_in,
    evidence,
    findings_by_symptom,
)
from gauntlet.harness.known_bugs.likely_cause import kind_of
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.run_listing import RunSummary, summary
from gauntlet.harness.records.rundir import RunDirectory, read_lines
from gauntlet.harness.records.schema import Ending, Played, faults_of, members_of, results_of, sharp_phases_of
from gauntlet.harness.run import RunResult, record
from gauntlet.harness.targets.base import TargetError, TargetSpecError
from gauntlet.harness.targets.instrumented_etcd.coverage import PROFILE
from gauntlet.harness.tools.die_with_parent import end_with
from porcupine.search import Verdict


@dataclass(frozen=True, slots=True)
class Outcome:
    """The result of one run of a hunt: its plan, verdict, symptoms and statistics.

    `failed` is the reason if the harness could not carry out the run. Such an outcome says nothing about the
    cluster.
    """

    plan: Plan
    verdict: Verdict = Verdict.UNKNOWN
    symptoms: tuple[Symptom, ...] = ()
    reasons: tuple[str, ...] = ()  # the diagnosis, and a sentence for every check that did not pass
    failed: str = ""
    faults: tuple[str, ...] = ()  # the ids of those that began
    calls: tuple[str, ...] = ()  # the kinds of requests, where there are symptoms
    seconds: float = 0.0  # of virtual time
    digest: str = ""  # of a simulated run: the hash of everything that happened
    summary: RunSummary | None = None
    directory: Path | None = None  # where the run lies, if anything was kept of it
    written: int | None = None  # bytes of the write budget, where a confined run has accounted for them
    sites: tuple[str, ...] = ()  # at which locks were delayed, where there are symptoms
    coverage: str = ""  # the run's profile, until the hunt has merged it
    episodes: tuple[Played, ...] = ()  # those that began
    suspects: tuple[str, ...] = ()  # the names of the faults of a command's run, the likeliest cause first
    stopped_command: bool = False  # a copy still ran when the duration was over
    grave_bugs: tuple[tuple[Symptom, str], ...] = ()  # the symptoms that fit one, each with its reference
    notes: tuple[tuple[str, str], ...] = ()  # on the application: each code, with one text
    raised: bool = False  # `failed` is an exception in a workload or in Gauntlet, not the machine's mishap
    properties: tuple[tuple[str, str], ...] = ()  # the name and the state of each
    linearizability_bugs: tuple[str, ...] = ()  # the known bugs by which the history is not linearizable
    guarantees: tuple[tuple[str, bool], ...] | None = None  # the name of each, and whether it was judged
    caveats: tuple[str, ...] = ()  # as in the line of the run's verdict
    effective: tuple[str, ...] = field(default=(), compare=False)  # as from `effective_faults`; not stored

    def __str__(self) -> str:
        said = self.failed or "; ".join(self.reasons) or self.verdict.value
        return f"seed {self.plan.seed}: {said}"

    def gone(self) -> Self:
        """Returns the outcome without its run directory, for use after that directory was deleted."""
        return replace(self, directory=None)

    @property
    def operations(self) -> int:
        """The number of operations that the run recorded; 0 if that is not known."""
        return (self.summary and self.summary.operations) or 0

    def shows(self, symptom: Symptom) -> bool:
        """Returns whether this run showed the given kind of violation (`symptom`).

        A symptom of lasting damage to a member's data also says what the member was doing at its last fault.
        Those saved by earlier releases lack that detail, and match the same damage whatever the member was
        doing.
        """
        if symptom.check == DAMAGE and not symptom.call:
            return symptom in (replace(shown, call="") for shown in self.symptoms)
        return self.sign_of(symptom) in self.symptoms

    def sign_of(self, symptom: Symptom) -> Symptom:
        """Translates "this serious known bug occurred" into the first violation by which it showed in this
        run.

        A symptom is a kind of violation, or just the reference of such a bug. Any other symptom than a
        reference to a serious bug that this run hit is returned unchanged.
        """
        signs = (sign for sign, reference in self.grave_bugs if Symptom(GRAVE, reference) == symptom)
        return next(signs, symptom)

    def to_json(self) -> dict[str, Any]:
        value = dict(msgspec.to_builtins(self, enc_hook=str))
        del value["effective"]
        return value

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Self:
        return msgspec.convert(value, cls, dec_hook=lambda _kind, path: Path(path))


def tested_in(outcomes: Iterable[Outcome]) -> str:
    """Describes what the runs tested: each target with its version and any deliberate bug (mutant).

    Returns "" if no run recorded any operations.
    """
    ran = (each.summary.tested for each in outcomes if each.summary and each.summary.operations)
    return "; ".join(sorted(set(filter(None, ran))))


class _Aloud(Observer):
    def announce(self, message: str) -> None:
        """Prints nothing, because the hunt has already made the announcement once for all its runs."""

    def say(self, message: str) -> None:
        print(message, file=sys.stderr, flush=True)


async def _on_a_foreign_cluster(plan: Plan, path: Path, observer: Observer | None) -> RunDirectory:
    """Records a run on an external cluster, and returns the run directory.

    The cluster outlives the run, so SIGTERM stops the run gracefully. Raises HarnessError if it was stopped,
    or if one of the user's fault commands failed, which is no failure of the cluster.
    """
    stop = Stop()
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, stop.ask)
    directory = await record(plan, path, observer or _Aloud(), stop)
    if stop.asked:
        raise HarnessError("the run was stopped")
    for fault in faults_of(directory):
        if (fault.kind == Command.kind or plan.shell) and fault.evidence.error:
            raise HarnessError(fault.evidence.error)
    return directory


def attempt(plan: Plan, path: Path, observer: Observer | None = None) -> Outcome:
    """Runs the plan in the directory `path`, checks the run, and returns its outcome.

    Every known bug is identified by name, whether or not it counts against the verdict. A simulated cluster
    that fails to start is a finding. For a real cluster the machine is the likelier cause, so the error is
    raised.
    """
    simulated = plan.spec.features.virtual_time
    try:
        directory = asyncio.run(
            (record if plan.spec.features.managed else _on_a_foreign_cluster)(plan, path, observer)
        )
    except HarnessError as error:
        if simulated and isinstance(error, TargetError) and not isinstance(error, TargetSpecError):
            symptom = Symptom(START, alike(str(error)))
            return Outcome(plan, symptoms=(symptom,), reasons=(f"start: {error}",), guarantees=())
        raise
    result = RunResult(directory, judge(directory, strict=False))
    has_violation = result.verdict is Verdict.INVALID or (plan.strict and result.record.suppressed)
    if result.record.error and not has_violation:
        raise HarnessError(f"{result.record.error}{TRACEBACK}{directory.crash_file})")
    checks = result.record.deciding_checks
    shows = next(evidence(checks), None) is not None
    epoch = result.record.deciding_epoch
    played = directory.epoch(epoch.number if epoch else 1) if directory.is_long else directory
    lines = list(read_lines(played.history_file)) if shows else []
    rpcs = {each["id"]: each["rpc"] for each in lines if "rpc" in each}
    told = json.loads(directory.simulation_file.read_text(encoding="utf-8")) if simulated else {}
    diagnosis = result.diagnosis if result.verdict is Verdict.INVALID else None
    found = findings_by_symptom(checks, rpcs, errors_in(lines), diagnosis, members_of(played))
    shown = tuple(found)
    if result.record.failed_command:
        shown += (Symptom(COMMAND, alike(result.record.failed_command)),)
    stored, members = directory.read_plan(), members_of(directory)
    headline = [result.headline] if diagnosis and diagnosis.member and result.explanation else []
    undecided = result.record.undecided
    reasons = result.reasons or ([undecided.reason] if undecided else [])
    return Outcome(
        replace(plan, left_out=stored["left_out"]),
        result.verdict,
        shown,
        (*headline, *reasons),
        faults=_begun(played),
        calls=tuple(sorted(set(rpcs.values()))),
        seconds=told.get("seconds", 0.0),
        digest=told.get("digest", ""),
        summary=summary(directory.path),
        directory=directory.path,
        written=members.guard.written if members.guard else None,
        sites=tuple(stored.get("delayed_at", ())) if shows else (),
        coverage=(directory.path / PROFILE).read_text(encoding="utf-8") if plan.coverage else "",
        episodes=tuple(members.episodes),
        suspects=_suspects(played, result.record.explanation) if plan.application and shown else (),
        stopped_command=any(
            end.ending is Ending.STOPPED and end.process in plan.copy_names for end in members.exits
        ),
        grave_bugs=_grave_bugs(played, found) if diagnosis else (),
        notes=tuple(result.record.notes_by_code.items()),
        properties=states_of(result.properties),
        linearizability_bugs=linearizability_bugs(result.properties),
        guarantees=guarantees_of(result.record.checks),
        caveats=tuple(result.record.caveats),
        effective=effective_faults(played),
    )


def effective_faults(run: RunDirectory) -> tuple[str, ...]:
    """Returns the names of the planned faults that took effect, each once."""
    planned = (fault for fault in faults_of(run) if not fault.unplanned)
    return tuple(dict.fromkeys(fault.name for fault in planned if fault.evidence.took_effect))


def _grave_bugs(run: RunDirectory, found: Mapping[Symptom, Explanation]) -> tuple[tuple[Symptom, str], ...]:
    results = results_of(run)
    by_kind = results.grave_bugs if results else {}
    kinds = {
        symptom: kind_of(about.get("code", ""), about.get("label", "")) for symptom, about in found.items()
    }
    return tuple(
        (symptom, by_kind[kind]) for symptom, kind in kinds.items() if kind in by_kind and not symptom.known
    )


def _suspects(run: RunDirectory, explanation: Mapping[str, Any] | None) -> tuple[str, ...]:
    """Returns the names of the planned faults that began before the violation, the latest first."""
    at_ns = (explanation or {}).get("at_ns") or math.inf
    planned = (each for each in faults_of(run) if not each.unplanned)
    before = (each for each in planned if each.start_ns <= at_ns and not each.evidence.refused)
    return tuple(dict.fromkeys(each.name for each in sorted(before, key=lambda each: -each.start_ns)))


def outcome_of(plan: Plan, path: Path) -> Outcome:
    """Runs the plan like `attempt`, but returns any exception as a failed outcome instead of raising it."""
    try:
        return attempt(plan, path)
    except Exception as error:
        return Outcome(plan, failed=in_a_line(error), raised=_has_raised(RunDirectory(path)))


def _has_raised(run: RunDirectory) -> bool:
    with suppress(HarnessError):
        return bool(members_of(run).error)
    return False


def _begun(run: RunDirectory) -> tuple[str, ...]:
    """Returns the IDs of the planned disturbances that really began in the run, in the form that `--only`
    takes.

    These are the faults, and the pauses of the workloads for fast probing (sharp phases).
    """
    records = sorted([*faults_of(run), *sharp_phases_of(run)], key=lambda record: record.end_ns or 0)
    begun = (fault for fault in records if not (fault.evidence.refused or fault.unplanned))
    return tuple(dict.fromkeys(fault.id.removesuffix(SECOND_TURN) for fault in begun))


if __name__ == "__main__":
    end_with(os.getppid())
    print(json.dumps(outcome_of(Plan.from_json(json.loads(sys.argv[1])), Path(sys.argv[2])).to_json()))

"""The verdict on a long run: the worst of its epochs', with their counts added up."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from gauntlet.checkers.guarantees import KNOWN
from gauntlet.checkers.registry import UnknownCheck
from gauntlet.checkers.verdict import EXIT_CODES, CheckResult
from gauntlet.harness.errors import counted
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import (
    COMPLETE,
    EPOCH_OF,
    INTERRUPTED,
    RunDirectory,
    RunDirectoryError,
    RunFormatError,
)
from gauntlet.harness.records.schema import EpochSummary, Results, Undecided, members_of, results_of
from msgspec.structs import replace as replace_fields
from porcupine.checking import worst
from porcupine.search import Verdict

_STATES = ("invalid", KNOWN, "not proven", "valid", "not exercised")  # of a guarantee, the gravest first
_COUNTS = ("checked", "judged", "excused", "suppressed", "violations")


class Checked(NamedTuple):
    """An epoch. `whole`: it ran to its end, and its files have all their lines."""

    plan: Mapping[str, Any]
    results: Results
    whole: bool


def checked(run: RunDirectory, number: int, check: Callable[[], None]) -> Checked:
    """One that cannot be read is unknown, so that it does not hide a violation in another."""
    epoch = run.epoch(number)
    try:
        check()
        if (stored := epoch.read_plan()).get(EPOCH_OF) != [run.read_plan().get("started"), number]:
            raise RunDirectoryError(f"{epoch.path} is not epoch {number} of this run")
        results = results_of(epoch) or Results()
        complete = results.state == COMPLETE
        return Checked(
            stored, results, complete and (results.verdict is Verdict.VALID or not epoch.missing_lines())
        )
    except RunFormatError:
        raise
    except RunDirectoryError as error:
        if isinstance(error.__cause__, UnknownCheck):  # the epoch is whole, and its verdict must stay
            raise
        return Checked(
            {}, Results(undecided=Undecided(str(error), ["a whole copy of the run directory"])), False
        )


def summed_up(directory: RunDirectory, plan: Plan, epochs: Sequence[Checked]) -> Results:
    if not epochs:
        raise RunDirectoryError(f"{directory.path} has no epoch that can be checked")
    every = [each.results for each in epochs]
    settled = _settled(every)
    counting = [
        (number, each.results) for number, each in enumerate(epochs, 1) if not _is_idle(each, settled)
    ]
    verdict = worst([Verdict.VALID, *(each.verdict for _, each in counting)])
    number, deciding = next((each for each in counting if each[1].verdict is verdict), (0, Results()))
    stored = directory.read_plan()
    state = COMPLETE if stored.get("state") == COMPLETE else INTERRUPTED
    undecided = deciding.undecided and replace_fields(
        deciding.undecided, reason=f"in epoch {number}, {deciding.undecided.reason}"
    )
    if verdict is not Verdict.INVALID and (not undecided or deciding.state == INTERRUPTED):
        undecided = _unfinished(directory, [each for each in epochs if each.whole], state)
        verdict, number = (Verdict.UNKNOWN if undecided else verdict), 0
    return Results(
        verdict,
        EXIT_CODES[verdict],
        undecided,
        deciding.explanation,
        _checks(every, settled),
        stats=_stats([each.stats for each in every]),
        faults=_faults([each.faults for each in every]),
        state=state,
        command=plan.command(),
        run_dir=str(directory.path),
        versions=every[0].versions,
        judged_in_seconds=round(sum(each.judged_in_seconds for each in every), 3),
        epochs=[_summary(*each) for each in enumerate(epochs, 1)],
        deciding=number,
        saw_epochs=list(map(str, stored.get("saw_epochs", ()))),
    )


def _saw_nothing(check: CheckResult) -> bool:
    """For want of an occasion: no call to check, or no fault that took effect."""
    no_effect = (
        check.name == "faults" and check.verdict is Verdict.UNKNOWN and "not_serving" not in check.details
    )
    return no_effect or not check.exercised


def _settled(epochs: Sequence[Results]) -> set[str]:
    """The checks that some epoch passed, or did not need."""
    return {
        check.name
        for epoch in epochs
        for check in epoch.checks
        if (Verdict.VALID in (check.verdict, epoch.verdict))
        and (check.name != "faults" or check.details.get("took_effect"))
    }


def _is_idle(epoch: Checked, settled: Container[str]) -> bool:
    """Is it unknown only because checks saw nothing, which other epochs have settled? As one run, they would
    be valid together."""
    open_checks = [each for each in epoch.results.checks if each.verdict is not Verdict.VALID]
    excused = all(_saw_nothing(each) and each.name in settled for each in open_checks)
    return epoch.whole and epoch.results.verdict is Verdict.UNKNOWN and bool(open_checks) and excused


def _unfinished(directory: RunDirectory, whole: Sequence[Checked], state: str) -> Undecided | None:
    stored, guard = directory.read_plan(), members_of(directory).guard
    if state == INTERRUPTED or not stored.get("finished"):
        why = (
            "the run was interrupted" if state == INTERRUPTED else stored.get("ended_early", "the run ended")
        )
        done = sum(each.plan.get("load_seconds", 0) for each in whole)
        return Undecided(
            f"{why} after {counted(len(whole), 'epoch')}, {done:,.0f} of {stored['duration']:,.0f} s"
        )
    return Undecided(guard.trouble) if guard and guard.trouble else None


def _summary(number: int, epoch: Checked) -> EpochSummary:
    stored, results, why = epoch.plan, epoch.results, epoch.results.explanation or {}
    about = results.undecided.reason if results.undecided else why.get("headline") or why.get("label")
    return EpochSummary(
        number,
        results.verdict,
        about or results.suppressed,
        str(stored.get("started", "")),
        float(stored.get("load_seconds", 0)),
        results.stats.get("operations", 0),
        results.faults.get("took_effect", 0),
        results.stats.get("service") or {},
        number > 1 and stored.get("continued") is False,
    )


def _checks(epochs: Sequence[Results], settled: Container[str]) -> list[CheckResult]:
    by_name: dict[str, list[tuple[int, CheckResult]]] = {}
    for number, epoch in enumerate(epochs, 1):
        for check in epoch.checks:
            by_name.setdefault(check.name, []).append((number, check))
    return [_check(each, name in settled) for name, each in by_name.items()]


def _check(results: Sequence[tuple[int, CheckResult]], settled: bool) -> CheckResult:
    """The gravest result, with the known bugs of all."""
    counting = [each for each in results if not (settled and _saw_nothing(each[1]))] or results
    verdict = worst(check.verdict for _, check in counting)
    number, check = next(each for each in counting if each[1].verdict is verdict)
    bugs: dict[str, Any] = {}
    for _, each in results:
        for bug, met in each.details.get("known_bugs", {}).items():
            before = bugs.get(bug, {**met, "times": 0})
            bugs[bug] = {**before, "times": before["times"] + met["times"]}
    details: dict[str, Any] = {"known_bugs": bugs} if bugs else {}
    counted_in = [each.details["guarantees"] for _, each in results if "guarantees" in each.details]
    if names := dict.fromkeys(name for each in counted_in for name in each):
        details["guarantees"] = {
            name: _guarantee([each[name] for each in counted_in if name in each]) for name in names
        }
    if verdict is Verdict.VALID:
        return CheckResult(check.name, verdict, f"in {counted(len(counting), 'epoch')}", details)
    return replace(check, summary=f"epoch {number}: {check.summary}", details=check.details | details)


def _guarantee(epochs: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """The gravest state, with the counts of all."""
    gravest = min(epochs, key=lambda each: _STATES.index(each["state"]))
    counts = {name: sum(each.get(name, 0) for each in epochs) for name in _COUNTS}
    return {**gravest, **counts, "excuses": _added(each.get("excuses", {}) for each in epochs)}


def _added(counts: Iterable[Mapping[str, int]]) -> dict[str, int]:
    total: Counter[str] = Counter()
    for each in counts:
        total.update(each)
    return dict(total)


def _stats(epochs: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    """Throughput is the mean of the epochs, and the p99 latency that of the slowest."""
    totals = {
        name: sum(each.get(name) or 0 for each in epochs) for name in ("operations", "probes", "elections")
    }
    calls = sorted({call for each in epochs for call in each.get("counts", ())})
    counts = {call: _added(each.get("counts", {}).get(call, {}) for each in epochs) for call in calls}
    served = [each["service"] for each in epochs if each.get("service")]
    service = served and {
        "ok_per_second": round(sum(each["ok_per_second"] for each in served) / len(served), 1),
        "p99_ms": max(each["p99_ms"] for each in served),
        "outage_seconds": round(sum(each["outage_seconds"] for each in served), 3),
    }
    return {**totals, "counts": counts, "service": service or {}}


def _faults(epochs: Sequence[Mapping[str, Any]]) -> dict[str, Any]:
    return {
        **{name: sum(each.get(name, 0) for each in epochs) for name in ("total", "took_effect")},
        "by_name": _added(each.get("by_name", {}) for each in epochs),
        "refused": [fault for each in epochs for fault in each.get("refused", ())],
        "left_out": epochs[0].get("left_out", {}),
    }

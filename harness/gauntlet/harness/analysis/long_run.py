"""The verdict on a long run: the worst of its epochs', with their counts added up."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from gauntlet.checkers.verdict import EXIT_CODES, CheckResult
from gauntlet.harness.errors import counted
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import COMPLETE, INTERRUPTED, RunDirectory, RunDirectoryError
from gauntlet.harness.records.schema import EpochSummary, Results, Undecided, members_of, results_of
from porcupine.checking import worst
from porcupine.search import Verdict


def summed_up(directory: RunDirectory, plan: Plan) -> Results:
    """Of epochs that have been checked."""
    stored, epochs = directory.read_plan(), directory.epochs()
    if not epochs:
        raise RunDirectoryError(f"{directory.path} has no epoch that can be checked")
    checked = [results_of(each) or Results() for each in epochs]
    verdict = worst(each.verdict for each in checked)
    number, deciding = next(each for each in enumerate(checked, 1) if each[1].verdict is verdict)
    state = COMPLETE if stored.get("state") == COMPLETE else INTERRUPTED
    undecided = deciding.undecided
    if undecided and deciding.state != INTERRUPTED:
        undecided = Undecided(f"in epoch {number}, {undecided.reason}", undecided.advice)
    if verdict is Verdict.VALID and (undecided := _unfinished(directory, len(epochs), state)):
        verdict = Verdict.UNKNOWN
    return Results(
        verdict,
        EXIT_CODES[verdict],
        undecided,
        deciding.explanation,
        _checks(checked, deciding),
        stats=_stats([each.stats for each in checked]),
        faults=_faults([each.faults for each in checked]),
        state=state,
        command=plan.command(),
        run_dir=str(directory.path),
        versions=deciding.versions,
        judged_in_seconds=round(sum(each.judged_in_seconds for each in checked), 3),
        epochs=[_summary(number, *each) for number, each in enumerate(zip(epochs, checked, strict=True), 1)],
    )


def _unfinished(directory: RunDirectory, epochs: int, state: str) -> Undecided | None:
    stored, guard = directory.read_plan(), members_of(directory).guard
    if state == INTERRUPTED:
        return Undecided("the run was interrupted", ["let it run to its end"])
    if epochs != stored.get("planned_epochs"):
        return Undecided(f"after {counted(epochs, 'epoch')} {stored.get('ended_early', 'the run ended')}")
    return Undecided(guard.trouble) if guard and guard.trouble else None


def _summary(number: int, epoch: RunDirectory, results: Results) -> EpochSummary:
    stored, why = epoch.read_plan(), results.explanation or {}
    about = results.undecided.reason if results.undecided else why.get("headline") or why.get("label")
    return EpochSummary(
        number,
        results.verdict,
        about or results.suppressed,
        str(stored.get("started", "")),
        float(stored.get("duration", 0)),
        results.stats.get("operations", 0),
        results.faults.get("took_effect", 0),
        results.stats.get("service") or {},
        number > 1 and not stored.get("continued"),
    )


def _checks(epochs: Sequence[Results], deciding: Results) -> list[CheckResult]:
    by_name: dict[str, list[tuple[int, CheckResult]]] = {}
    for number, epoch in enumerate(epochs, 1):
        for check in epoch.checks:
            by_name.setdefault(check.name, []).append((number, check))
    return [_check(each, deciding) for each in by_name.values()]


def _check(results: Sequence[tuple[int, CheckResult]], deciding: Results) -> CheckResult:
    """The gravest result, with the known bugs of all. Where the check had nothing to look at counts only if
    that decided the run."""
    counting = [
        (number, check)
        for number, check in results
        if check.exercised or (deciding.verdict is Verdict.UNKNOWN and check in deciding.checks)
    ] or results
    verdict = worst(check.verdict for _, check in counting)
    number, check = next(each for each in counting if each[1].verdict is verdict)
    bugs: dict[str, Any] = {}
    for _, each in results:
        for bug, met in each.details.get("known_bugs", {}).items():
            before = bugs.get(bug, {**met, "times": 0})
            bugs[bug] = {**before, "times": before["times"] + met["times"]}
    details = {"known_bugs": bugs} if bugs else {}
    if verdict is Verdict.VALID:
        return CheckResult(check.name, verdict, f"in {counted(len(counting), 'epoch')}", details)
    return replace(check, summary=f"epoch {number}: {check.summary}", details=check.details | details)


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

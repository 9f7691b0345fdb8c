"""The verdict on a long run, which is the worst verdict of its epochs. Their counts are added up."""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from gauntlet.checkers.application.check import HOLDERS
from gauntlet.checkers.environment.outages import outage_words
from gauntlet.checkers.registry import UnknownCheck
from gauntlet.checkers.service.stats import LACKS_ONLY_CALLS
from gauntlet.checkers.verdict import EXIT_CODES, UNKNOWN_CAUSE, CheckResult
from gauntlet.harness.analysis.caveats import reservations
from gauntlet.harness.analysis.disruption_counts import in_total
from gauntlet.harness.analysis.epoch_totals import added_up
from gauntlet.harness.analysis.property_verdicts import Properties, derive
from gauntlet.harness.analysis.requested_faults import account
from gauntlet.harness.analysis.shortest_detectable_race import of_epochs
from gauntlet.harness.errors import counted
from gauntlet.harness.known_bugs.table import SPOILS_THE_RUN
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import (
    COMPLETE,
    EPOCH_OF,
    FAILED,
    INTERRUPTED,
    SPOILED_BY,
    RunDirectory,
    RunDirectoryError,
    RunFormatError,
)
from gauntlet.harness.records.schema import (
    EpochSummary,
    FaultRecord,
    Part,
    Parts,
    Results,
    Undecided,
    WeakenedRule,
    WentThrough,
    faults_of,
    members_of,
    requested_faults_of,
    results_of,
)
from msgspec import to_builtins
from msgspec.structs import replace as replace_fields
from porcupine.checking import worst
from porcupine.search import Verdict


class Checked(NamedTuple):
    """The plan, check results and faults of one epoch, a time slice of a long run that is checked by itself.

    `whole` means that the epoch ran to its end and its files lack no lines.
    """

    plan: Mapping[str, Any]
    results: Results
    whole: bool
    faults: Sequence[FaultRecord] = ()


def checked(run: RunDirectory, number: int, check: Callable[[], None]) -> Checked:
    """Runs `check` for the epoch with this number, and returns the epoch's saved plan, results and faults.

    An unreadable epoch gets the verdict unknown, so that it does not hide a violation in another epoch.
    """
    epoch = run.epoch(number)
    try:
        check()
        if (stored := epoch.read_plan()).get(EPOCH_OF) != [run.read_plan().get("started"), number]:
            raise RunDirectoryError(f"{epoch.path} is not epoch {number} of this run")
        results = results_of(epoch) or Results()
        complete = results.state == COMPLETE
        whole = complete and (results.verdict is Verdict.VALID or not epoch.missing_lines())
        return Checked(stored, results, whole, faults_of(epoch))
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
    sound = [(number, each) for number, each in enumerate(epochs, 1) if SPOILED_BY not in each.plan]
    settled = _settled([each.results for _, each in sound])
    counting = [(number, each.results) for number, each in sound if not _is_idle(each, settled)]
    checks = _checks([(number, each.results) for number, each in sound], settled)
    details = {check.name: check.details for check in checks}
    verdict = worst([Verdict.VALID, *(each.verdict for _, each in counting)])
    number, deciding = next((each for each in counting if each[1].verdict is verdict), (0, Results()))
    stored, members = directory.read_plan(), members_of(directory)
    state = COMPLETE if stored.get("state") == COMPLETE else INTERRUPTED
    if stored.get("state") == FAILED and members.error:
        state = FAILED
    undecided = deciding.undecided and replace_fields(
        deciding.undecided, reason=f"in epoch {number}, {deciding.undecided.reason}"
    )
    if verdict is not Verdict.INVALID and (not undecided or deciding.state == INTERRUPTED):
        undecided = _unfinished(directory, [each for each in epochs if "load_seconds" in each.plan], state)
        verdict, number = (Verdict.UNKNOWN if undecided else verdict), 0
    faults = [fault for epoch in epochs for fault in epoch.faults]
    requested = account(requested_faults_of(directory), faults)
    went_through = in_total([epoch.went_through for epoch in every if epoch.went_through])
    return Results(
        verdict,
        deciding.exit_code if verdict is Verdict.INVALID else EXIT_CODES[verdict],
        undecided,
        deciding.explanation,
        checks,
        stats=details.get("stats", {}),
        faults=details.get("faults", {}),
        state=state,
        command=plan.command(),
        run_dir=str(directory.path),
        versions=every[0].versions,
        judged_in_seconds=round(sum(each.judged_in_seconds for each in every), 3),
        parts=_parts([each.parts for _, each in counting if each.parts], faults),
        epochs=[_summary(number, each, number in dict(counting)) for number, each in enumerate(epochs, 1)],
        deciding=number,
        saw_epochs=list(map(str, stored.get("saw_epochs", ()))),
        stopped_after=members.stopped_after,
        not_undone=members.not_undone,
        weakened=_weakened(every),
        hints=deciding.hints,
        diagnosis=deciding.diagnosis,
        reservations=reservations(members, faults, requested),
        requested_faults=requested,
        went_through=went_through,
        resolution=of_epochs([epoch.resolution for epoch in every if epoch.resolution]),
        properties=_properties(checks, went_through, plan, epochs),
    )


def summed_checks(epochs: Sequence[Results]) -> list[CheckResult]:
    """Returns the result of each check over all of these epochs."""
    return _checks(list(enumerate(epochs, 1)), _settled(epochs))


def _properties(
    checks: Sequence[CheckResult], went_through: WentThrough, plan: Plan, epochs: Sequence[Checked]
) -> Properties:
    damaged = (
        f"epoch {number} is not whole"
        for number, epoch in enumerate(epochs, 1)
        if not epoch.whole and epoch.results.state in (COMPLETE, None)
    )
    properties = derive(checks, went_through, plan.require, next(damaged, ""))
    for epoch in epochs:
        for name, result in epoch.results.properties.items():
            if name in properties and not result.decides:
                properties[name].decides = False
    return properties


def _weakened(epochs: Sequence[Results]) -> list[WeakenedRule]:
    """Returns, once each, the rules that were checked less strictly in some epoch (time slice) of a long run,
    because a member's setting was unknown.

    A rule is marked `mattered` if, in any epoch, it had a response to decide on.
    """
    rules: dict[str, WeakenedRule] = {}
    for epoch in epochs:
        for rule in epoch.weakened:
            if rule.mattered or rule.setting not in rules:
                rules[rule.setting] = rule
    return list(rules.values())


def _saw_nothing(check: CheckResult) -> bool:
    """Returns whether the check had nothing to judge: no call to check, or no fault that took effect."""
    no_effect = (
        check.name == "faults" and check.verdict is Verdict.UNKNOWN and "not_serving" not in check.details
    )
    return no_effect or not check.exercised


def _settled(epochs: Sequence[Results]) -> set[str]:
    """Returns the names of the checks that passed in some epoch (time slice) of a long run, or that a valid
    epoch did not need. That such a check had nothing to judge in another epoch does not make the run
    inconclusive.
    """
    return {
        check.name
        for epoch in epochs
        for check in epoch.checks
        if (Verdict.VALID in (check.verdict, epoch.verdict))
        and (check.name != "faults" or check.details.get("took_effect"))
    }


def _is_idle(epoch: Checked, settled: Container[str]) -> bool:
    """Returns whether the epoch is unknown only because some checks had nothing to judge, and all of those
    checks passed in other epochs (`settled`). Checked as a single run, these epochs would be valid.
    """
    open_checks = [each for each in epoch.results.checks if each.verdict is not Verdict.VALID]
    excused = all(_saw_nothing(each) and each.name in settled for each in open_checks)
    excused &= all(SPOILS_THE_RUN.isdisjoint(each.known_bugs) for each in epoch.results.checks)
    return epoch.whole and epoch.results.verdict is Verdict.UNKNOWN and bool(open_checks) and excused


def _unfinished(directory: RunDirectory, whole: Sequence[Checked], state: str) -> Undecided | None:
    stored, guard = directory.read_plan(), members_of(directory).guard
    if state == INTERRUPTED or not stored.get("finished"):
        why = (
            "the run was interrupted" if state == INTERRUPTED else stored.get("ended_early", "the run ended")
        )
        done = sum(each.plan.get("load_seconds", 0) for each in whole)
        planned = f" of {stored['duration']:,.0f}" if done <= stored["duration"] else ""  # faults take longer
        return Undecided(f"{why} after {counted(len(whole), 'epoch')}, {done:,.0f}{planned} s")
    return Undecided(guard.trouble) if guard and guard.trouble else None


def _summary(number: int, epoch: Checked, counts: bool) -> EpochSummary:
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
        counts,
    )


def _parts(epochs: Sequence[Parts], faults: Sequence[FaultRecord]) -> Parts | None:
    """Combines the three verdicts of each epoch (time slice of a long run) into three for the run: on the
    store, on the user's application's use of it, and on its command's exit. Returns None without epochs.

    For the first two, the first of the worst verdicts is used. The third comes from the last epoch, in which
    the command exits.
    """

    def gravest(parts: Sequence[Part]) -> Part:
        verdict = worst(part.verdict for part in parts)
        return next(each for each in parts if each.verdict is verdict)

    if not epochs:
        return None
    store, use = gravest([each.store for each in epochs]), gravest([each.application for each in epochs])
    if use.verdict is Verdict.VALID:
        found = f"no mistake found in {counted(len(epochs), 'epoch')}"
        # A line of faults.jsonl has the key `refused` only if the fault was refused.
        lines = [
            to_builtins(fault) | {"evidence": {"took_effect": fault.evidence.took_effect}} for fault in faults
        ]
        use = Part(use.verdict, ", ".join([found, *outage_words(lines)]))
    return Parts(store, use, next((each.command for each in reversed(epochs) if each.command), None))


def _checks(epochs: Sequence[tuple[int, Results]], settled: Container[str]) -> list[CheckResult]:
    """Returns each check's combined result over all epochs (time slices) of a long run, in the order of the
    last epoch, which has all the checks.

    `settled` names the checks that passed, or were not needed, in some epoch. Their verdicts ignore the
    epochs in which they had nothing to judge.
    """
    by_name: dict[str, list[tuple[int, CheckResult]]] = {each.name: [] for each in epochs[-1][1].checks}
    for number, epoch in epochs:
        for check in epoch.checks:
            by_name.setdefault(check.name, []).append((number, check))
    return [_check(each, name in settled) for name, each in by_name.items()]


def _check(results: Sequence[tuple[int, CheckResult]], settled: bool) -> CheckResult:
    """Combines one check's results from the numbered epochs (time slices) of a long run: the worst verdict,
    with the details of all added up.

    `settled` means that the check passed, or was not needed, in some epoch. Epochs in which it had nothing to
    judge then do not affect the verdict.
    """
    counting = [each for each in results if not (settled and _saw_nothing(each[1]))] or results
    verdict = worst(check.verdict for _, check in counting)
    number, check = next(each for each in counting if each[1].verdict is verdict)
    details = added_up([each.details for _, each in results])
    details.pop(HOLDERS, None)
    if verdict is not Verdict.VALID:
        own = {name: check.details[name] for name in ("findings", "certificate") if name in check.details}
        return replace(check, summary=f"epoch {number}: {check.summary}", details=details | own)
    for name in (UNKNOWN_CAUSE, LACKS_ONLY_CALLS):  # of an epoch that does not count
        details.pop(name, None)
    summary = check.summary if len(results) == 1 else f"in {counted(len(counting), 'epoch')}"
    return CheckResult(check.name, verdict, summary, details)

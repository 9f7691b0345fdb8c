"""Decides the verdict and the exit code of a run, or of one epoch, from the results of its checks."""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from gauntlet.checkers.by_property import OF_THE_RUN, restricted
from gauntlet.checkers.service.stats import LACKS_ONLY_CALLS
from gauntlet.checkers.verdict import EXIT_CODES, CheckResult, overall
from gauntlet.harness.analysis.application_verdict import COMMAND_FAILED
from gauntlet.harness.known_bugs.table import SPOILS_THE_RUN
from gauntlet.harness.records.property_results import PropertyResult, State
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import Parts, Results, Undecided
from porcupine.search import Verdict

ERROR: Final = 3  # the exit code of a command that has failed


class Decision(NamedTuple):
    """The verdict and exit code of a run. `undecided` says why the verdict is unknown, unless the checks
    themselves are the reason.
    """

    verdict: Verdict
    exit_code: int
    undecided: Undecided | None = None


def decide(
    checks: Sequence[CheckResult],
    required: Container[str],
    missing_lines: str | None,
    parts: Parts | None,
    spoiled_by: str,
) -> Decision:
    """Returns the verdict and exit code of a run. Incomplete files, a failed user command and earlier damage
    by a known bug take precedence over the checks, in that order.

    `required` names the checks that must have had something to judge. `missing_lines` says what the run's
    files lack. `spoiled_by` names the known bugs that had damaged the cluster before this epoch.
    """
    if missing_lines:  # which can hide a violation, or look like one
        return _unknown(missing_lines, "a whole copy of the run directory")
    if parts is not None and parts.blamed == "command":
        return Decision(Verdict.INVALID, COMMAND_FAILED)
    if spoiled_by:
        return _unknown(f"a known bug ({spoiled_by}) had spoiled the cluster")
    verdict = overall(checks, required)
    spoiling = (bug for check in checks for bug in check.known_bugs if bug in SPOILS_THE_RUN)
    if verdict is Verdict.VALID and (bug := next(spoiling, None)):
        reason = f'the known bug "{bug}" left members with wrong data, so the rest of the run proves nothing'
        return _unknown(reason, "another seed", "--strict, to see its findings")
    return Decision(verdict, EXIT_CODES[verdict])


def as_required(checks: Sequence[CheckResult], require: Collection[str]) -> list[CheckResult]:
    """Returns the check results as they count for the verdict when only the properties in `require` decide
    it.

    Only violations of those properties remain, and an unknown result of a check of the store becomes valid.
    `untested` reports separately if that leaves a required property untested. If `require` is empty, the
    results are unchanged.
    """
    if not require:
        return list(checks)
    counting = []
    for check in checks:
        if check.name not in OF_THE_RUN or check.details.get(LACKS_ONLY_CALLS):
            check = restricted(check, require)
            if check.verdict is Verdict.UNKNOWN:
                check = replace(check, verdict=Verdict.VALID)
        counting.append(check)
    return counting


def untested(properties: Mapping[str, PropertyResult], require: Iterable[str]) -> Undecided | None:
    """Returns the reason for an unknown verdict if a required property was not tested, and otherwise None."""
    for name in require:
        result = properties.get(name) or PropertyResult(State.NOT_TESTED, "it had nothing to check")
        if result.state is State.NOT_TESTED:
            lacked = result.summary.removeprefix(f"{name} was not tested: ")
            return Undecided(f"{name} is required, but was not tested: {lacked}")
    return None


def add_error(results: Results, error: str) -> None:
    """Records a run's unexpected exception, if it had one. That makes the verdict unknown, unless a violation
    was found.
    """
    results.error = error
    if error and results.verdict is not Verdict.INVALID:
        results.verdict, results.exit_code = Verdict.UNKNOWN, ERROR
        results.undecided = Undecided(
            f"{error} (see {RunDirectory.crash_file.name}); the history has no violation up to there"
        )


def _unknown(reason: str, *advice: str) -> Decision:
    return Decision(Verdict.UNKNOWN, EXIT_CODES[Verdict.UNKNOWN], Undecided(reason, list(advice)))

"""The third step of judging a run: turns the results of its checks into the content of results.json."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from gauntlet.checkers.application.check import NOT_JUDGED
from gauntlet.checkers.history import Run
from gauntlet.checkers.properties import BY_VALUES, Property
from gauntlet.checkers.verdict import CheckResult, first_explanation
from gauntlet.harness.analysis.application_verdict import APPLICATION, exit_hints, parts
from gauntlet.harness.analysis.caveats import reservations
from gauntlet.harness.analysis.diagnosis import add_diagnosis
from gauntlet.harness.analysis.load_run_directory import SavedRun
from gauntlet.harness.analysis.planned_checks import of_an_application
from gauntlet.harness.analysis.property_verdicts import derive
from gauntlet.harness.analysis.requested_faults import account
from gauntlet.harness.analysis.run_checks import Checked
from gauntlet.harness.analysis.undecided import add_untested, why_undecided
from gauntlet.harness.analysis.verdict import add_error, as_required, decide
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.harness_versions import gauntlet_version
from gauntlet.harness.records.rundir import (
    EPOCH_OF,
    SPOILED_BY,
    TEST_COMMAND,
)
from gauntlet.harness.records.schema import (
    Results,
    requested_faults_of,
)
from porcupine.kernel import choose
from porcupine.search import Verdict


def sum_up(saved: SavedRun, checked: Checked, suspect: Run | None, seconds: float) -> Results:
    """Returns the run's verdict, with its reasons and its limits.

    `suspect` is the history, if a finding needs a diagnosis. `seconds` is how long reading and checking took.
    """
    directory, plan, members = saved.directory, saved.plan, saved.members
    missing, spoiled_by = directory.missing_lines(), saved.stored.get(SPOILED_BY, "")
    worthless = missing or (spoiled_by and f"a known bug ({spoiled_by}) had spoiled the cluster")
    reported = checked.reported
    properties = derive([] if missing else reported, checked.went_through, plan.require, worthless)
    deciding = as_required(reported, plan.require)
    if BY_VALUES not in checked.asked:  # a user's workload has chosen checks that omit linearizability
        deciding = [check for check in deciding if check.name != BY_VALUES]
        properties[Property.LINEARIZABILITY].decides = False

    required = {*saved.judged.subjects} | ({*plan.checks, *checked.always} - {"logs", "liveness"})
    counting = required | of_an_application(plan)
    by_part = parts(deciding, required, members.exits) if checked.has_parts and not missing else None
    verdict, exit_code, undecided = decide(deciding, counting, missing, by_part, spoiled_by)
    if verdict is Verdict.UNKNOWN and undecided is None:
        reasons = [check for check in deciding if check.exercised or check.name in counting]
        undecided = why_undecided(reasons, plan, saved.facts, checked.cluster, checked.application_is_unused)

    requested = account(requested_faults_of(directory), saved.faults)
    results = Results(
        verdict,
        exit_code,
        undecided,
        None if missing else first_explanation(deciding),
        [CheckResult.from_json(check.to_json()) for check in reported],  # without what subclasses add
        stats=checked.results["stats"].details,
        faults=checked.results["faults"].details,
        state=saved.state,
        command=_command_of(plan, saved.stored),
        run_dir=str(directory.path),
        certificate=directory.certificate_file.name,
        versions={**saved.stored.get("versions", {}), "judge": gauntlet_version(), "kernel": choose().name},
        judged_in_seconds=round(seconds, 3),
        stopped_after=members.stopped_after,
        not_undone=members.not_undone,
        parts=by_part,
        weakened=checked.weakened,
        hints=checked.hints if verdict is Verdict.INVALID else [],
        absent=members.absent,
        reservations=reservations(members, saved.faults, requested),
        requested_faults=requested,
        went_through=checked.went_through,
        resolution=checked.resolution,
        properties=properties,
    )
    if EPOCH_OF not in saved.stored:
        add_untested(results, plan, saved.facts, members)
    add_error(results, members.error)
    _add_application(results, saved, checked, deciding)
    if suspect is not None and results.verdict is not Verdict.VALID and not missing:
        add_diagnosis(directory, results, suspect, saved.logs)
    return results


def _add_application(
    results: Results, saved: SavedRun, checked: Checked, deciding: list[CheckResult]
) -> None:
    """Adds to `results` the caveats on what was not checked of the user's application, and hints on why its
    command failed. If the store is at fault, makes a finding against the store the main explanation.
    """
    if APPLICATION in checked.results:
        results.reservations += checked.results[APPLICATION].details.get(NOT_JUDGED, [])
    if results.parts and results.parts.blamed == "store":
        results.explanation = first_explanation(check for check in deciding if check.name != APPLICATION)
    if results.failed_command:
        results.hints = list(exit_hints(saved.plan, saved.members.exits, saved.faults))


def _command_of(plan: Plan, stored: Mapping[str, Any]) -> str:
    """Returns the command that repeats the run. For a scenario, that is the command that runs its test."""
    if plan.scripted:
        return str(stored.get(TEST_COMMAND, ""))
    return str(stored.get("command") or plan.command()) if EPOCH_OF in stored else plan.command()

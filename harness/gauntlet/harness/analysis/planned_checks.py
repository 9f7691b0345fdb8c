"""Says which checks of the history a saved run's plan and workloads call for."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from gauntlet.checkers.by_property import property_of
from gauntlet.checkers.properties import BY_VALUES, Property
from gauntlet.harness.analysis.application_verdict import APPLICATION
from gauntlet.harness.plan import Plan
from gauntlet.harness.records import earlier_releases
from gauntlet.harness.records.rundir import (
    RunDirectory,
    RunDirectoryError,
)
from gauntlet.harness.records.schema import (
    results_of,
)
from gauntlet.workloads.kubernetes import Kubernetes
from gauntlet.workloads.registry import Judged, UnknownWorkload, judged_by
from msgspec import ValidationError, convert

OF_APPLICATIONS = ("etcd", "watch", "lease", APPLICATION)
_OF_THE_ORDER = (Property.LINEARIZABILITY, Property.REVISIONS)


def planned(directory: RunDirectory, stored: Mapping[str, Any]) -> tuple[Plan, Judged]:
    """Returns the run's saved plan, and the checks that judge its workloads.

    If a workload's class cannot be imported, the checks that the run saved are used. Raises RunDirectoryError
    if the plan is invalid.
    """
    try:
        plan = Plan.from_json(stored)
        try:
            return plan, judged_by(plan.client_workloads())
        except UnknownWorkload:
            if "judged_by" not in stored:
                raise
            return plan, convert(stored["judged_by"], Judged)
    except (ValueError, ValidationError) as error:
        raise RunDirectoryError(f"{directory.plan_file}: {error}") from error


def planned_checks(directory: RunDirectory) -> tuple[str, ...]:
    """Returns the names of the history checks that the run's workloads and plan call for."""
    plan, judged = planned(directory, directory.read_plan())
    return _with_the_search(_with_the_plans_checks(judged.checks, plan, directory), plan, directory)


def _with_the_search(checks: tuple[str, ...], plan: Plan, directory: RunDirectory) -> tuple[str, ...]:
    """Returns `checks`, plus the check that decides linearizability from written and read values alone.

    It is added only if the plan requires linearizability, or one of `checks` concerns the order of
    operations.
    """
    is_of_the_order = any(property_of(name) in _OF_THE_ORDER for name in checks)
    if (is_of_the_order or Property.LINEARIZABILITY in plan.require) and not directory.is_format_1():
        return (*checks, BY_VALUES)
    return checks


def recorded_checks(directory: RunDirectory) -> tuple[str, ...]:
    """Returns the names of the history checks that the run called for when it was recorded.

    They can differ from `planned_checks`, because the run's workloads may have changed since.
    """
    plan, _ = planned(directory, stored := directory.read_plan())
    if "judged_by" in stored:
        try:
            checks = _with_the_plans_checks(convert(stored["judged_by"], Judged).checks, plan, directory)
        except ValidationError as error:
            raise RunDirectoryError(f"{directory.plan_file}: {error}") from error
        return _with_the_search(checks, plan, directory) if stored.get("searched_by_values") else checks
    # Earlier releases made no such note. Their results tell, until a recheck replaces them.
    names = [
        name
        for kind in plan.client_workloads()
        for name in (earlier_releases.KUBERNETES_CHECKS if _has_kubernetes_checks(kind) else kind.checks)
    ]
    if results := results_of(directory):
        names = [name for name in names if any(check.name == name for check in results.checks)]
    return _with_the_plans_checks(names, plan, directory)


def _has_kubernetes_checks(kind: type) -> bool:
    """Returns whether the workload is `kubernetes`, or inherits its checks from that."""
    return next(base for base in kind.__mro__ if "checks" in vars(base)) is Kubernetes


def _with_the_plans_checks(names: Sequence[str], plan: Plan, directory: RunDirectory) -> tuple[str, ...]:
    if directory.is_format_1():
        watched = directory.watches_file.exists() and directory.watches_file.stat().st_size
        return (*earlier_releases.CHECKS, "watch") if watched else earlier_releases.CHECKS
    also_checked = directory.read_plan().get("also_checked", ())
    of_other_clients = OF_APPLICATIONS if plan.relayed or plan.scripted else ()
    return (*names, *of_other_clients, *plan.checks, *also_checked)


def required_checks(directory: RunDirectory) -> set[str]:
    """Returns the names of the checks that must have had something to judge for the run to be valid."""
    plan, judged = planned(directory, directory.read_plan())
    return {*judged.subjects, *plan.checks, *of_an_application(plan), "stats"}


def of_an_application(plan: Plan) -> set[str]:
    """Returns a set with the name of the check that judges the user's own program (the application).

    That check needs the program's requests. So the set is empty for a hand-written scenario, which need not
    make such requests.
    """
    return set() if plan.scripted else {APPLICATION}

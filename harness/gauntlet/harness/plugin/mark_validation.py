"""Validates Gauntlet's pytest marks, and explains why a value of a mark had no effect on a test."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any, Final

import pytest
from gauntlet.checkers.registry import find as find_check
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults import parse_faults
from gauntlet.harness.plan import FOR_APPLICATIONS, Plan
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import faults_of
from gauntlet.harness.settings.project import STRICT_TESTS
from gauntlet.harness.targets.target_from_options import provide
from gauntlet.harness.testing import OF_THE_CLUSTER, plan_values
from porcupine.search import Verdict

_WITHOUT_A_RUN: Final = {*OF_THE_CLUSTER, "seed", "keep_data"} - {"auth", "lock_delays"}


def mistakes(mark: pytest.Mark) -> Iterator[str]:
    """Yields a sentence for everything that is wrong with a mark `gauntlet` or `gauntlet_expect`."""
    if mark.name == "gauntlet_expect":
        verdicts = [verdict.value for verdict in Verdict]
        if mark.kwargs or not mark.args or any(verdict not in verdicts for verdict in mark.args):
            yield f"the mark gauntlet_expect takes one or more of {', '.join(map(repr, verdicts))}"
        return
    if mark.args:
        yield "the mark gauntlet takes named arguments only"
    for name, value in mark.kwargs.items():
        try:
            _check(name, value)
        except (HarnessError, ValueError) as error:
            yield str(error)


def _check(name: str, value: Any) -> None:
    """Raises HarnessError or ValueError unless `value` is valid for the run option `name`."""
    value = Plan.check_value(name, plan_values({name: value})[name])
    if name == "faults":
        parse_faults(value)
    elif name == "target":
        provide(Plan(target=value))
    elif name == "workload":
        Plan(workload=value).workloads()
    elif name == "checks":
        for check in value:
            find_check(check)
    elif name == "scripted":
        raise ValueError("scripted is no setting: use `with gauntlet_cluster.scenario()`")


def why_unapplied(name: str, plan: Plan, runs: Sequence[RunDirectory], is_strict: bool) -> str:
    """Returns why a setting made no difference to a test with a running cluster, or an empty text.

    `plan` has the test's settings. A value that the test replaced by an argument
    of its own counts as applied.
    """
    value = getattr(plan, name)
    if name in _WITHOUT_A_RUN or value in ("none", "", (), False) or (name == "auth" and is_strict):
        return ""
    if not runs:
        if name == "auth":
            return (
                "authentication is off until a run or scenario begins, and the test began none;"
                f" `{STRICT_TESTS}` turns it on from the start"
            )
        return "the test called none of run(), up() and scenario()"
    reasons = [_why_not_in(run, name, value) for run in runs]
    return reasons[0] if all(reasons) else ""


def _why_not_in(run: RunDirectory, name: str, value: Any) -> str:
    used = Plan.from_json(run.read_plan())
    if used.scripted:
        if name == "faults":  # which the mark may name so that the cluster is started for them
            injected = {fault.name for fault in faults_of(run) if not fault.evidence.refused}
            if all(kind.name() in injected for kind in parse_faults(value)):
                return ""
        return used.why_unused(name)
    if used.standing and name in FOR_APPLICATIONS and getattr(used, name) == FOR_APPLICATIONS[name]:
        return "up() does not take that from the test's settings"
    return ""

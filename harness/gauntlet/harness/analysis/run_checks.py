"""The second step of judging a run: chooses the checks that apply to it, and runs them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import cache

from gauntlet.checkers.check import Checker
from gauntlet.checkers.facts import Facts
from gauntlet.checkers.history import Run
from gauntlet.checkers.properties import BY_VALUES
from gauntlet.checkers.registry import BESIDE, UnknownCheck, applied, find
from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.analysis.application_verdict import APPLICATION
from gauntlet.harness.analysis.check_budget import limit
from gauntlet.harness.analysis.cluster_checks import MEMBER_CHECKS
from gauntlet.harness.analysis.cluster_facts_for_checks import Cluster
from gauntlet.harness.analysis.disruption_counts import went_through
from gauntlet.harness.analysis.load_run_directory import SavedRun
from gauntlet.harness.analysis.member_logs import (
    check_logs,
)
from gauntlet.harness.analysis.planned_checks import planned_checks
from gauntlet.harness.analysis.requested_faults import discount_unjudged, needed_checks
from gauntlet.harness.analysis.shortest_detectable_race import resolution_of
from gauntlet.harness.analysis.unknown_settings_advice import advice_on_settings, weakened_rules
from gauntlet.harness.known_bugs.hints import Lookalikes
from gauntlet.harness.records.rundir import (
    EPOCH_OF,
    FAILED,
    INTERRUPTED,
    RunDirectoryError,
)
from gauntlet.harness.records.schema import (
    Resolution,
    WeakenedRule,
    WentThrough,
    sharp_phases_of,
)
from gauntlet.harness.settings.instrumented_etcd_environment import named_in_vain
from gauntlet.workloads.sizes import Sizes
from porcupine.history import HistoryError
from porcupine.search import Verdict

CHECK_SECONDS = 120.0  # for each check
PER_OPERATION = 0.002  # seconds more


@dataclass(frozen=True, slots=True)
class Checked:
    """The results of a run's checks, plus the other facts from the history that the verdict needs.

    It holds no reference to the history, so the history can be freed.
    """

    results: dict[str, CheckResult]
    """The result of each check that ran, by its name."""
    asked: tuple[str, ...]
    """The checks that the plan and the workloads call for."""
    always: tuple[str, ...]
    """The names of the checks that run whatever the workload is: `stats`, and the checks of the members that
    apply to this cluster.
    """
    cluster: Cluster
    application_is_unused: bool
    """Whether the run was set up to record an application's requests, but the application sent none."""
    has_parts: bool
    """Whether the store and the user's application get separate verdicts."""
    weakened: list[WeakenedRule]
    """The rules that could not be applied in full, because a setting of the members is unknown."""
    hints: list[str]
    went_through: WentThrough
    resolution: Resolution | None

    @property
    def reported(self) -> list[CheckResult]:
        """The results to report. A check that nobody asked for is left out if it had nothing to judge."""
        wanted = (*self.asked, *self.always)
        return [result for result in self.results.values() if result.exercised or result.name in wanted]


def find_check(name: str) -> Checker:
    return MEMBER_CHECKS.get(name) or find(name)


def run_checks(saved: SavedRun, run: Run, tell: Callable[[str], None]) -> Checked:
    """Runs the checks of a run, and calls `tell` with a line of progress before each.

    Raises RunDirectoryError if the history is malformed, or the plan names an unknown check.
    """
    directory, plan = saved.directory, saved.plan
    results: dict[str, CheckResult] = {}
    cluster = _cluster_of(saved, results)
    asked, further, always = planned_checks(directory), _further_checks(saved), _usual_checks(saved)
    if saved.members.differed_from_the_start:
        asked, further, always = (), (), ("stats", "faults", "hashes")
    if not (run.processes or run.undecoded or plan.profile):
        further += ("auth",)  # the audit reads the users that a workload or a test has made
    of_members = {
        name: check.given(directory.members if check is check_logs else cluster)
        for name, check in MEMBER_CHECKS.items()
    }
    limit(run, CHECK_SECONDS + PER_OPERATION * len(run.history))
    for name in dict.fromkeys((*asked, *further, *always)):
        tell(f"checking: {name}")
        try:
            results[name] = applied(of_members.get(name) or find(name), run)
        except (HistoryError, UnknownCheck) as error:
            raise RunDirectoryError(f"{directory.history_file}: {error}") from error
    if discount_unjudged(saved.faults, results):
        results["faults"] = applied(of_members["faults"], run)
    return Checked(
        results,
        asked,
        always,
        cluster,
        application_is_unused=plan.relayed and not (run.processes or run.undecoded or plan.scripted),
        has_parts=APPLICATION in results and (bool(run.processes) if plan.scripted else plan.relayed),
        weakened=weakened_rules(saved.facts, run),
        hints=_hints(saved.facts, run, results.values()),
        went_through=went_through(directory, run, cluster, saved.facts),
        resolution=resolution_of(run, cluster, sharp_phases_of(directory)),
    )


def _cluster_of(saved: SavedRun, results: Mapping[str, CheckResult]) -> Cluster:
    stored, plan = saved.stored, saved.plan
    return Cluster(
        saved.members,
        saved.faults,
        left_out=(stored.get("schedule") or {}).get("refused") or {},
        interrupted=saved.state in (INTERRUPTED, FAILED),
        checked=results,
        idle_sites=named_in_vain(stored),
        unmet_needs=stored.get("unmet_needs", ()),
        scripted=plan.scripted and not stored.get("faults_are_drawn"),
        max_outage=plan.max_outage,
        snapshots=cache(lambda member: saved.logs().snapshots(member)),
        epoch_seconds=stored.get("load_seconds", 0.0) if EPOCH_OF in stored else 0.0,
    )


def _further_checks(saved: SavedRun) -> tuple[str, ...]:
    """Returns the names of the checks to run in addition to the workloads' own: those that apply to every
    history, and those for the operations that faults and the harness's own clients have added.
    """
    names = (*BESIDE, *(name for fault in saved.faults for name in fault.checks))
    if saved.plan.episodes and not saved.plan.profile:
        names += Sizes.checks
    if not saved.directory.is_format_1():
        names += (BY_VALUES,)
    return names


def _usual_checks(saved: SavedRun) -> tuple[str, ...]:
    """Returns the names of the checks that run whatever the workload is.

    They are `stats`, and those checks of the members, such as `logs` and `hashes`, for which this run has
    recorded something.
    """
    members = saved.members
    has_trials = members.trials or members.quorums or members.border or saved.plan.max_outage > 0
    is_absent = {
        "logs": not saved.facts.managed,
        "guard": members.guard is None,
        "liveness": "liveness" not in needed_checks(saved.faults) and not has_trials,
        "members": members.border,
        "hashes": members.border,
    }
    return ("stats", *(name for name in MEMBER_CHECKS if not is_absent.get(name)))


def _hints(facts: Facts, run: Run, checks: Iterable[CheckResult]) -> list[str]:
    """Returns advice on what the user may have to declare about the cluster, such as a member setting, to
    explain the findings of these checks.
    """
    findings = [finding for check in checks if check.verdict is Verdict.INVALID for finding in check.findings]
    hints = advice_on_settings(facts, run, findings)
    if isinstance(run.known, Lookalikes):
        hints += run.known.advice(findings)
    return hints

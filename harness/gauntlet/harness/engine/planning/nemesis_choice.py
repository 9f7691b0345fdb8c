"""Chooses the nemesis of a run, and says what follows from it for the rest of the engine."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum

from gauntlet.harness.faults.planning.breakpoint_episode import Episode
from gauntlet.harness.plan import NotPossible, Plan, PlanError


class NemesisKind(Enum):
    SCHEDULE = "a schedule, drawn or written"
    EPISODES = "episodes"
    SCRIPT = "a scenario or a sequence"


@dataclass(frozen=True, slots=True)
class NemesisPlan:
    """What is known of a run's nemesis before the run starts."""

    kind: NemesisKind
    stimuli: Sequence[Episode] = ()
    """The run's episodes: short experiments that each make a member do something and may interrupt it.

    They decide which faults the cluster has to be ready for.
    """
    has_schedule: bool = False
    """Whether the nemesis lists its faults beforehand. Only such a run can be divided into epochs."""
    gives_steps: bool = False
    """Whether the workloads are idle, except for the steps that the nemesis tells them to take."""
    has_outside_calls: bool = False
    """Whether a test or an application uses the store, and may count on its keys, leases and alarms."""
    follows_other_runs: bool = False
    """Whether earlier tests may have left keys, leases and users anywhere in the store."""
    keeps_revisions: bool = False
    """Whether built-in workloads must not compact, because a test may still read its old revisions."""
    has_command_line: bool = True
    """Whether a `gauntlet` command line can repeat the run. Otherwise only the test that made it can."""


def choose_nemesis(plan: Plan) -> NemesisPlan:
    if plan.scripted:
        return NemesisPlan(
            NemesisKind.SCRIPT,
            has_outside_calls=True,
            follows_other_runs=True,
            keeps_revisions=True,
            has_command_line=False,
        )
    if plan.episodes:
        episodes = [Episode.parse(text) for text in plan.episodes]
        return NemesisPlan(NemesisKind.EPISODES, episodes, gives_steps=True)
    return NemesisPlan(NemesisKind.SCHEDULE, has_schedule=True, has_outside_calls=plan.relayed)


def check_nemesis(plan: Plan, is_running: bool) -> None:
    """Raises PlanError if the plan is for a scenario (a test's hand-written steps), but the run cannot be
    one.

    A scenario needs a cluster that `is_running` already. Raises NotPossible if a workload needs the whole
    cluster to itself.
    """
    if not plan.scripted:
        return
    if not is_running:
        raise PlanError("scripted is no setting: use `with gauntlet_cluster.scenario()`")
    if alone := needing_the_cluster(plan):
        raise NotPossible(f"the workload {alone[0]} needs the whole cluster and cannot run in a scenario")


def needing_the_cluster(plan: Plan) -> list[str]:
    """Returns the names of the workloads whose checks allow no other clients."""
    return [kind.name() for kind in plan.workloads() if not kind.mixes or kind.makes_users]

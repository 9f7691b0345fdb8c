"""Validates a run's episodes, and lists the workload steps and faults that they can name.

An episode (--episode) is a short experiment that makes a member do something, and interrupts it.
"""

from __future__ import annotations

from gauntlet.harness.engine.planning.nemesis_choice import choose_nemesis
from gauntlet.harness.errors import unknown
from gauntlet.harness.faults import known_faults, parse_faults
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.faults.fault import Fault
from gauntlet.harness.faults.planning.breakpoint_episode import FAIL
from gauntlet.harness.faults.planning.plan_generator import LONG
from gauntlet.harness.faults.planning.resolve_requested_fault import variant_of
from gauntlet.harness.plan import FaultUnavailable, NotPossible, Plan, PlanError, option_of
from gauntlet.harness.targets import PROCESS, Target
from gauntlet.workloads.maintenance import Maintenance
from gauntlet.workloads.registry import workloads
from gauntlet.workloads.sizes import Sizes
from gauntlet.workloads.workload import Workload, steps_of


def helpers(plan: Plan, target: Target) -> list[type[Workload]]:
    """Returns the workloads, besides the run's own, whose steps an episode can use.

    An episode (--episode) is a short experiment that makes a member do something, and interrupts it.
    """
    if plan.profile or not target.whole:
        return []
    if target.can(PROCESS) and not plan.unattended:
        return [Sizes, Maintenance]
    return [Sizes]


def steps(plan: Plan, target: Target) -> list[str]:
    kinds = dict.fromkeys((*plan.client_workloads(), *helpers(plan, target)))
    return [name for kind in kinds for name in steps_of(kind)]


def faults(plan: Plan) -> dict[str, type[Fault]]:
    """Returns the fault classes, by name, that an episode (a short experiment given by --episode) can use.

    A user's class must be named in --faults.
    """
    known = known_faults() | {kind.name(): kind for kind in parse_faults(plan.faults or "none")}
    is_external = not plan.spec.features.managed
    return {name: variant_of(kind, plan.nodes, is_external) for name, kind in known.items()}


def faults_named(plan: Plan) -> list[type[Fault]]:
    known = faults(plan)
    return [
        known[name] for episode in choose_nemesis(plan).stimuli for name in episode.named if name in known
    ]


def check_episodes(plan: Plan, target: Target) -> None:
    """Raises an error, such as PlanError, if the plan's episodes cannot run with its options or this target.

    An episode (--episode) is a short experiment that makes a member do something, and interrupts it.
    """
    for name in ("phases", "only", "until", "epoch"):
        if getattr(plan, name):
            raise PlanError(f"--episode decides about the faults and the time: leave {option_of(name)} out")
    if plan.relayed or plan.duration > LONG:
        raise PlanError("--episode is for short runs without a command; they last as long as their episodes")
    known, taken = faults(plan), steps(plan, target)
    for episode in choose_nemesis(plan).stimuli:
        if episode.trap and not plan.spec.features.controls_goroutines:
            raise NotPossible("a trap needs --target simulated:etcd:...")
        if episode.least_members > len(target.member_names):
            raise NotPossible(f"--episode {episode} needs at least {episode.least_members} members")
        for name in (name for name in episode.named if name not in (*known, *taken, FAIL)):
            if (workload := name.partition(".")[0]) in workloads() and name in steps_of(
                workloads()[workload]
            ):
                raise PlanError(f"--episode: {name} needs --workload {workload}")
            if ":" in name:
                raise PlanError(f"--episode: give {name} to --faults or --workload, and use its name here")
            raise PlanError(f"--episode: {unknown('step or fault', name, (*taken, *known, FAIL))}")
    for kind in faults_named(plan):
        if declaration_of(kind).runs_commands:
            raise PlanError(f"--episode cannot use {kind.name()}, which runs a command of yours")
        if refusal := kind.refusal(target.capabilities, target.member_names):
            raise FaultUnavailable(f"--episode: {refusal}")

"""Chooses which of the faults that a plan asks for are injected in a run.

A group leaves out what the target or the machine cannot do, and what could not act on this store
(unsuitable_faults.py); a fault that is named may not be left out. What the machine cannot do changes the
schedule, so the command that repeats the run lists it.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Final

from gauntlet.harness.engine.planning.episode_validation import check_episodes, faults_named
from gauntlet.harness.engine.planning.nemesis_choice import choose_nemesis
from gauntlet.harness.engine.planning.probe_choice import allows_probes
from gauntlet.harness.engine.planning.unsuitable_faults import faults_in_vain, lacks_by_plan
from gauntlet.harness.faults import FaultPlan, Phase, make_plan, parse_faults
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.faults.fault import APPLICATION, USERS, Fault
from gauntlet.harness.faults.planning.ensure_failover import with_a_failover
from gauntlet.harness.faults.planning.plan_file import read_plan
from gauntlet.harness.faults.planning.plan_generator import (
    LONG,
    LONG_SECONDS,
    QUIET_EVERY,
    SERVES_AGAIN,
    overhead_of,
)
from gauntlet.harness.faults.planning.schedule_triggered_faults import with_triggered_faults
from gauntlet.harness.faults.planning.stale_read_phases import with_sharp_phases
from gauntlet.harness.faults.registry import ChosenFaults
from gauntlet.harness.faults.shell.faults import by_shell
from gauntlet.harness.plan import FaultUnavailable, NotPossible, Plan
from gauntlet.harness.records.schema import RequestedFault
from gauntlet.harness.targets.base import CLOCK, DISK, PACKETS, PEER_PACKETS, POWER, TRACED, Target
from gauntlet.harness.targets.capabilities import Capabilities
from gauntlet.harness.targets.current_members import member_names

DECISIVE_SECONDS: Final = 10.0  # of a run that begins with the decisive faults
QUIET_SECONDS: Final = 5.0
EXTENSIONS: Final = 3  # phases that are added while no fault has taken effect
ROUND_SECONDS: Final = 120.0  # of faults that are drawn at a time for a run without a time limit
_OF_THE_MACHINE: Final = (CLOCK, DISK, PACKETS, PEER_PACKETS, POWER, TRACED)
_ALLOW: Final = "--allow-missing-faults (in pytest: --gauntlet-allow-missing-faults) leaves it out"


def choose(plan: Plan, target: Target) -> tuple[Plan, FaultPlan]:
    """Returns a plan that reproduces the run's fault schedule on any machine, and that schedule.

    Raises NotPossible if no schedule is possible.
    """
    if choose_nemesis(plan).stimuli:
        check_episodes(plan, target)
        return plan, FaultPlan()
    if plan.phases:
        written = read_plan(
            Path(plan.phases), member_names(target), str(plan.seed), _capabilities(plan, target)
        )
        return plan, written.scaled(plan.fault_scale)
    faults = _draw(plan, target, str(plan.seed), _begins_decisively(plan))
    asked, unwanted = _names(plan.faults), _names(plan.left_out)
    needs = _depending_on_the_machine(plan)
    varying = [kind.name() for kind in parse_faults(plan.faults) if kind.needs in needs]
    named = named_faults(plan)
    required = named + varying if plan.left_out else named
    for name in () if plan.allow_missing_faults else required:
        if name in faults.refused and (faults.phases or name in varying):
            raise FaultUnavailable(f"--faults {plan.faults}: {faults.refused[name]}; {_ALLOW}")
    refused = {
        **_in_vain(plan),
        **faults.refused,
        **{name: f"{name} is in --left-out" for name in unwanted if name in asked},
    }
    if refused and not faults.phases:
        raise NotPossible(f"--faults {plan.faults}: {next(iter(refused.values()))}")
    missing = [name for name in varying if name in faults.refused]
    if missing or {*varying} - {*named}:
        plan = replace(plan, left_out=",".join(unwanted + missing) or "none")
    faults = replace(faults, refused=refused, phases=_with_a_quiet_stretch(plan, faults))
    # The last faults of a longer run may heal without load, and an application's must not be covered up.
    keeps_its_end = plan.duration >= LONG_SECONDS or bool(plan.application)
    kinds = _kinds(plan)
    faults = with_a_failover(faults, kinds, member_names(target), keeps_its_end)
    if _has_all_faults(plan) and not plan.relayed and allows_probes(plan, target):
        usable = [kind for kind in kinds if kind.name() not in refused]
        faults = with_sharp_phases(faults, usable, plan.fault_scale)
    return plan, faults


def _has_all_faults(plan: Plan) -> bool:
    return "all" in (word.strip() for word in plan.faults.split(","))


def _begins_decisively(plan: Plan) -> bool:
    """Returns whether the schedule starts with the fixed set of most important ("decisive") faults.

    It does in a long enough default run on a cluster that Gauntlet starts. Runs with failpoints or an
    application have their own faults that come first.
    """
    is_long_enough = plan.duration / plan.fault_scale >= DECISIVE_SECONDS
    return _has_all_faults(plan) and is_long_enough and not (plan.foreign or plan.relayed or plan.failpoints)


def _depending_on_the_machine(plan: Plan) -> tuple[str, ...]:
    """Returns the capabilities that the plan's target has on some machines and lacks on others."""
    features = plan.spec.features
    if features.local_processes:
        return _OF_THE_MACHINE
    return () if features.managed else (PACKETS,)


def _with_a_quiet_stretch(plan: Plan, faults: FaultPlan) -> tuple[Phase, ...]:
    """Returns the schedule's phases with a longer fault-free period added, if the run is long enough.

    The period comes before the last faults, so that it follows other faults and is under load. A long run
    gets several. In real time it comes at the end if it would otherwise leave time only for the opening
    ("decisive") faults.
    """
    if plan.relayed or plan.duration < LONG_SECONDS or len(faults.phases) < 2:
        return faults.phases
    final = len(faults.phases) - 2
    if faults.decisive and final <= len(faults.decisive) and not plan.spec.features.virtual_time:
        final += 1
    chosen = range(final, 0, -QUIET_EVERY) if plan.duration > LONG else (final,)
    return tuple(
        replace(phase, quiet=round(phase.quiet + QUIET_SECONDS, 3)) if number in chosen else phase
        for number, phase in enumerate(faults.phases)
    )


def extensions(plan: Plan, target: Target, count: int) -> Iterator[FaultPlan]:
    """Yields further random phases that can extend a generated schedule of `count` faults."""
    if plan.phases or plan.only or plan.until or not count:
        return
    ids = (f"f{number}" for number in itertools.count(count + 1))
    for number in itertools.count() if plan.unlimited else range(EXTENSIONS):
        *drawn, last = _draw(plan, target, f"{plan.seed}+{number}").phases
        phases = (
            replace(phase, faults=tuple(replace(each, id=next(ids)) for each in phase.faults))
            for phase in (drawn if plan.unlimited else drawn[:1])
        )
        yield FaultPlan((*phases, last))


def is_punctual(plan: Plan) -> bool:
    """Returns whether the schedule skips faults that would end after the run's duration.

    A short simulated run keeps them all: its time costs little, and it repeats exactly.
    """
    drawn = not (plan.phases or plan.only or plan.until or plan.unlimited)
    return drawn and (not plan.spec.features.virtual_time or plan.duration > LONG)


def possible(plan: Plan, faults: FaultPlan, more: bool = False) -> list[type[Fault]]:
    """Returns the fault classes for which a run has to be set up.

    With `more`, that includes those that may be added to the schedule later.
    """
    if not choose_nemesis(plan).has_schedule:
        return faults_named(plan)
    later = _kinds(plan) if (more or plan.relayed) and not plan.phases else []
    return [each.fault for each in faults.faults] + [
        each for each in later if each.name() not in faults.refused
    ]


def _capabilities(plan: Plan, target: Target) -> frozenset[str]:
    return Capabilities.of(target.capabilities, APPLICATION) if plan.application else target.capabilities


def _names(faults: str) -> list[str]:
    return [kind.name() for kind in parse_faults(faults or "none")]


def named_faults(plan: Plan) -> list[str]:
    return parse_faults(plan.faults or "none").named


def requested_faults(plan: Plan, faults: FaultPlan) -> list[RequestedFault]:
    """Returns the faults that the user explicitly asked for: those of a schedule file, or else the named
    ones.
    """
    if plan.until:  # which asks for only the beginning of it
        return []
    if plan.phases:
        return [RequestedFault(planned.name, planned.id) for planned in faults.faults]
    if not choose_nemesis(plan).has_schedule:
        return [RequestedFault(kind.name()) for kind in dict.fromkeys(faults_named(plan))]
    scheduled = {planned.name for planned in faults.faults}
    return [RequestedFault(name) for name in dict.fromkeys(named_faults(plan)) if name in scheduled]


def overtime_notice(plan: Plan, faults: FaultPlan, new_clusters: bool) -> str:
    """Returns a notice that the run will exceed its duration to inject each fault that the user named, or "".

    `new_clusters` says that each part (epoch) of a long run gets a new cluster and its own schedule, so the
    notice is about one epoch.
    """
    if plan.phases or plan.until or plan.unlimited:
        return ""
    waiting, seconds = set(named_faults(plan)), 0.0
    late: list[str] = []
    needed = 0.0
    for phase in faults.phases:
        if not (waiting and phase.faults):
            break
        seconds += phase.seconds + SERVES_AGAIN
        if not plan.spec.features.virtual_time:
            seconds += max(map(overhead_of, phase.faults))
        first_turns = waiting & {planned.name for planned in phase.faults}
        waiting -= first_turns
        if first_turns and round(seconds) > faults.duration:
            late, needed = [*late, *sorted(first_turns)], seconds
    if not late:
        return ""
    what = "an epoch" if new_clusters else "the load"
    return (
        f"{what} lasts about {needed:.0f} s instead of {faults.duration:g} s, so that each named fault"
        f" gets a turn: {', '.join(late)} would not fit"
    )


def owed_faults(plan: Plan, faults: FaultPlan) -> list[str]:
    """Returns the names of the faults that are injected even if the time is up, once per injection."""
    kinds = _kinds(plan) if plan.application and not plan.phases else ()
    triggered = [kind.name() for kind in kinds if declaration_of(kind).triggered]
    decisive = faults.decisive if plan.duration >= LONG_SECONDS else ()
    others = dict.fromkeys(name for name in (*named_faults(plan), *triggered) if name not in decisive)
    return [*others, *decisive]


def _in_vain(plan: Plan) -> dict[str, str]:
    """Returns the faults that are not worth injecting because they could have no effect, as name -> reason.

    It covers the faults that the user selected by a group, such as `network`, and judges only by the run's
    options.
    """
    return faults_in_vain(plan, lacks_by_plan(plan))


def _kinds(plan: Plan) -> list[type[Fault]]:
    """Returns the fault classes from which the plan's schedule is generated.

    Neither an application nor a Kubernetes API server can be told to log in, so their runs get faults that
    switch authentication only if those are named.
    """
    unwanted = [*_names(plan.left_out), *_in_vain(plan)]
    kinds = [kind for kind in parse_faults(plan.faults) if kind.name() not in unwanted]
    logs_in = not plan.relayed and not (plan.profile and plan.workload == "kubernetes")
    named = named_faults(plan)
    if plan.spec.external:
        kinds = [by_shell(kind) if kind.name() in named else kind for kind in kinds]
    return [kind for kind in kinds if logs_in or kind.changes != USERS or kind.name() in named]


def _draw(plan: Plan, target: Target, seed: str, decisive_first: bool = False) -> FaultPlan:
    seconds = ROUND_SECONDS if plan.unlimited else plan.duration / plan.fault_scale
    kinds, members, able = _kinds(plan), member_names(target), _capabilities(plan, target)
    named = named_faults(plan)
    timed = ChosenFaults((kind for kind in kinds if not declaration_of(kind).triggered), named)
    drawn = make_plan(timed, members, seed, seconds, able, decisive_first)
    return with_triggered_faults(drawn, ChosenFaults(kinds, named), members, able).scaled(plan.fault_scale)

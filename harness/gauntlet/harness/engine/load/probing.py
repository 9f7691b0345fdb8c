"""Which runs have probes, and what those may do there."""

from __future__ import annotations

from typing import Final

from gauntlet.harness.engine.epochs import has_own_checks, has_own_classes
from gauntlet.harness.engine.recorder import Pace
from gauntlet.harness.plan import Plan
from gauntlet.harness.targets.base import PROCESS, Target
from gauntlet.workloads.chase import CALLS_A_SECOND, Chaser, Probing
from gauntlet.workloads.registry import checks

SHARE: Final = 0.25  # of the run's rate, at the most, where calls are costly


def allows_probes(plan: Plan, target: Target) -> bool:
    """Returns whether the run has a workload and a check that judges probes, and nothing rules them out.

    A user's own class may count on their absence, except on real members that Gauntlet starts.
    """
    if not (plan.workloads() and set(Chaser.checks) <= _checks_of(plan)):
        return False
    return _are_calls_cheap(plan, target) or not has_own_classes(plan)


def has_probes(plan: Plan, target: Target, has_faults: bool) -> bool:
    """For a started cluster. Without faults, a run on a cluster of ours sends only what was asked for."""
    is_wanted = has_faults or not plan.spec.features.managed
    return is_wanted and target.whole and allows_probes(plan, target)


def probing_of(plan: Plan, target: Target, steps: Pace, is_administered: bool) -> Probing:
    """`steps` is the pace of the workloads. On an external cluster each call of a probe counts there."""
    probing = Probing(uses_leases="lease" in _checks_of(plan), administers=is_administered)
    probing.only_puts_and_reads = has_own_checks(plan)
    if not _are_calls_cheap(plan, target):
        probing.calls_a_second = min(CALLS_A_SECOND, SHARE * plan.rate)
    if not plan.spec.features.managed:
        probing.charge = steps.wait
    return probing


def _checks_of(plan: Plan) -> set[str]:
    return {*checks(plan.client_workloads()), *plan.checks}


def _are_calls_cheap(plan: Plan, target: Target) -> bool:
    """Calls burden an external cluster, and they are what a simulated run spends its CPU on."""
    return target.can(PROCESS) and not plan.spec.features.virtual_time

"""Which runs have probes, and what those may do there."""

from __future__ import annotations

from typing import Final

from gauntlet.harness.engine.epochs import has_own_classes
from gauntlet.harness.engine.prepare import PreparedRun
from gauntlet.harness.engine.recorder import Pace
from gauntlet.harness.targets.capabilities import PROCESS
from gauntlet.workloads.chase import CALLS_A_SECOND, Chaser, Probing
from gauntlet.workloads.registry import checks

SHARE: Final = 0.25  # of the run's rate, at the most, where calls are costly


def count_probes(run: PreparedRun) -> int:
    """Returns one for each member, or 0 for a run without probes.

    They need a workload beside them, a check that judges them, and all of etcd's API. Without faults, a run
    on a cluster of ours sends only what was asked for. A user's own class may count on that elsewhere too.
    """
    if not (run.workloads and run.target.whole and set(Chaser.checks) <= _checks_of(run)):
        return 0
    if not (run.has_faults or run.plan.foreign):
        return 0
    if has_own_classes(run.plan) and not _are_calls_cheap(run):
        return 0
    return len(run.target.members)


def probing_of(run: PreparedRun, steps: Pace, is_administered: bool) -> Probing:
    """`steps` is the pace of the workloads. On an external cluster each call of a probe counts there."""
    probing = Probing(uses_leases="lease" in _checks_of(run), administers=is_administered)
    if not _are_calls_cheap(run):
        probing.calls_a_second = min(CALLS_A_SECOND, SHARE * run.plan.rate)
    if run.plan.foreign:
        probing.charge = steps.wait
    return probing


def _checks_of(run: PreparedRun) -> set[str]:
    return {*checks(run.workloads), *run.plan.checks}


def _are_calls_cheap(run: PreparedRun) -> bool:
    """Calls burden an external cluster, and they are what a simulated run spends its CPU on."""
    return run.target.can(PROCESS) and not run.plan.spec.features.virtual_time

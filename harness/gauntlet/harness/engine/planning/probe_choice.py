"""Decides which runs have probes (extra requests beside the workload), and what the probes may do."""

from __future__ import annotations

from typing import Final

from gauntlet.harness.engine.planning.epochs import has_own_checks, has_own_classes
from gauntlet.harness.engine.recorder import Pace
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.store_profile import Profile
from gauntlet.harness.targets.base import PROCESS, Target
from gauntlet.harness.targets.external.is_etcd import is_another_store
from gauntlet.workloads.chase import CALLS_A_SECOND, Chaser, Probing
from gauntlet.workloads.kubernetes import Kubernetes
from gauntlet.workloads.plain_chase import PlainChaser
from gauntlet.workloads.registry import checks

SHARE: Final = 0.25  # of the run's rate, at the most, where calls are costly


def allows_probes(plan: Plan, target: Target) -> bool:
    """Returns whether the run may send probes (extra requests beside the workload).

    It needs a workload, and a check that judges probes. A user's own workload or check may rely on their
    absence, and so rules them out, except on real members that Gauntlet starts.
    """
    if not (plan.workloads() and set(Chaser.checks) <= _checks_of(plan)):
        return False
    return _are_calls_cheap(plan, target) or not has_own_classes(plan)


def has_probes(plan: Plan, target: Target, has_faults: bool) -> bool:
    """Returns whether the run sends probes (extra requests beside the workload), full or simple.

    The cluster must have been started.
    """
    if not allows_probes(plan, target):
        return False
    return _allows_full_probes(plan, target, has_faults) or _allows_plain_probes(plan, target, has_faults)


def probe_kind(plan: Plan, target: Target, profile: Profile, has_faults: bool) -> type[Chaser] | None:
    """Returns the workload class that sends the run's probes (extra requests), or None if it has none.

    If both full and simple probes are allowed, the store's profile decides.
    """
    if not has_probes(plan, target, has_faults):
        return None
    if not _allows_full_probes(plan, target, has_faults):
        return PlainChaser
    is_plain = profile.api == "kubernetes" and _allows_plain_probes(plan, target, has_faults)
    return PlainChaser if is_plain else Chaser


def probing_of(plan: Plan, target: Target, profile: Profile, steps: Pace, is_administered: bool) -> Probing:
    """Returns the settings of the run's probes, the extra requests that are sent beside the workload.

    `steps` is the workloads' rate limiter. On an external cluster, each call of a probe counts against it.
    `is_administered` says that the run has a maintenance workload; then probes may also compact and change
    permissions.
    """
    probing = Probing(uses_leases="lease" in _checks_of(plan), administers=is_administered)
    probing.only_puts_and_reads = has_own_checks(plan)
    probing.plain_writes = _plain_writes(plan, profile)
    if not _are_calls_cheap(plan, target):
        probing.calls_a_second = min(CALLS_A_SECOND, SHARE * plan.rate)
    if not plan.spec.features.managed:
        probing.charge = steps.wait
    return probing


def _allows_full_probes(plan: Plan, target: Target, has_faults: bool) -> bool:
    """Returns whether the run may use the probes that need all of etcd's API.

    On a cluster that Gauntlet starts, the run must also have faults.
    """
    return target.whole and (has_faults or not plan.spec.features.managed)


def _allows_plain_probes(plan: Plan, target: Target, has_faults: bool) -> bool:
    """Returns whether the run may use the simple probes for stores other than etcd.

    Members of such stores may serve stale reads even without faults. A user's own workload or check rules
    these probes out, because it may rely on their absence.
    """
    is_wanted = has_faults or not plan.spec.features.managed or len(target.members) > 1
    return is_wanted and is_another_store(target) and not has_own_classes(plan)


def _plain_writes(plan: Plan, profile: Profile) -> list[str]:
    """Returns the write RPCs that the simple probes may send.

    A Kubernetes API server never sends a put, so a store that is tested for one need not get puts right.
    """
    writes = ["KV/Txn"] if set(plan.workloads()) == {Kubernetes} else ["KV/Put", "KV/Txn"]
    only = plan.calls.split(",") if plan.calls else writes
    return [rpc for rpc in writes if rpc in only and not profile.leaves_out(rpc)]


def _checks_of(plan: Plan) -> set[str]:
    return {*checks(plan.client_workloads()), *plan.checks}


def _are_calls_cheap(plan: Plan, target: Target) -> bool:
    """Returns whether extra calls cost little, which is so on real members that Gauntlet starts.

    Calls burden an external cluster, and they are what a simulated run spends its CPU on.
    """
    return target.can(PROCESS) and not plan.spec.features.virtual_time

"""Determines what a run's workloads and faults need from the cluster, and which needs are unmet."""

from __future__ import annotations

import reprlib
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from gauntlet.harness.engine.planning.episode_validation import faults_named
from gauntlet.harness.engine.planning.nemesis_choice import choose_nemesis
from gauntlet.harness.faults import parse_faults
from gauntlet.harness.faults.declaration import declaration_of, is_built_in
from gauntlet.harness.faults.fault import Fault, ignored_causes
from gauntlet.harness.plan import DEFAULT, Plan
from gauntlet.harness.targets.base import NETWORK, PACKETS, PEER_NETWORK, PEER_PACKETS, Target
from gauntlet.harness.targets.links import CLIENT, PEER
from gauntlet.harness.targets.needs import ALL_LINKS, Needs
from gauntlet.harness.targets.target_from_options import lacks
from gauntlet.harness.text.redaction import redact
from gauntlet.workloads.registry import BUILT_IN
from gauntlet.workloads.workload import Swarm, Workload, declared_needs

GROWN: Final = 5  # members, where a workload or a fault adds some


class UnmetNeed(NamedTuple):
    """Something that a workload or a fault needs and the cluster lacks, described in `sentence`.

    `of_the_user` is True if a user's own class declared the need. A built-in class merely tests less without
    it.
    """

    sentence: str
    of_the_user: bool


def needs_of_workload(workload: type[Workload], seed: int) -> Needs:
    return Needs(flags=tuple(workload.flags(Swarm(seed))), spares=workload.spares)


def needs_of_fault(fault: type[Fault]) -> Needs:
    declared = declaration_of(fault)
    links = set(declared.links if is_built_in(fault) else ALL_LINKS)  # a user's fault may break any link
    if fault.needs in (NETWORK, PACKETS):
        links.add(CLIENT)
    if fault.needs in (PEER_NETWORK, PEER_PACKETS):
        links.add(PEER)
    return Needs(tuple(fault.flags), fault.spares, declared.short_log, declared.few_files, frozenset(links))


def needs_of_run(plan: Plan, workloads: Sequence[type[Workload]], faults: Sequence[type[Fault]]) -> Needs:
    """Returns the combined requirements of these workloads and faults on the cluster."""
    needs = _needs_of_any_seed(plan)
    for fault in dict.fromkeys(faults):
        needs |= needs_of_fault(fault)
    for workload in dict.fromkeys(workloads):
        needs |= needs_of_workload(workload, plan.seed)
    if needs.spares:
        needs |= Needs(spares=GROWN - plan.nodes)
    if plan.relayed or plan.toxiproxy != DEFAULT.toxiproxy:
        needs |= Needs(links=ALL_LINKS)
    return needs


def _needs_of_any_seed(plan: Plan) -> Needs:
    """Returns whether the members must start with a short Raft log and a low limit of open files.

    That depends on all faults that the plan asks for, whether or not the random seed picks them, so it is the
    same for every seed.
    """
    if plan.phases:
        return Needs(short_log=True, few_files=True)
    needs = Needs()
    for fault in parse_faults(plan.faults) if choose_nemesis(plan).has_schedule else faults_named(plan):
        needs |= needs_of_fault(fault)
    return Needs(short_log=needs.short_log, few_files=needs.few_files)


def unmet_needs(
    plan: Plan, target: Target, workloads: Sequence[type[Workload]], faults: Sequence[type[Fault]]
) -> Iterator[UnmetNeed]:
    """Yields each need of these workloads and faults that the target cannot satisfy."""
    for workload in dict.fromkeys(workloads):
        if lacking := lacks(target, needs_of_workload(workload, plan.seed)):
            sentence = redact(f"the workload {workload.name()} {lacking}")
            declared = workload.spares or not workload.flags.__module__.startswith("gauntlet.workloads.")
            yield UnmetNeed(sentence, bool(declared) and workload not in BUILT_IN)
    for fault in dict.fromkeys(faults):
        if lacking := lacks(target, needs_of_fault(fault)):
            yield UnmetNeed(redact(f"the fault {fault.name()} {lacking}"), not is_built_in(fault))


def ignored_needs(workload: Workload | type[Workload]) -> str:
    """Returns a warning if the workload's `needs` declares nothing, as after a typo, and otherwise ""."""
    kind = workload if isinstance(workload, type) else type(workload)
    ignored = f"ignored `needs` of the workload {kind.name()}"
    if workload is not kind and "needs" in vars(workload):
        return f"{ignored}: it is set on an instance, not in the class"
    needs: object = kind.needs
    is_empty = needs is None or (isinstance(needs, tuple | list) and not needs)
    if is_empty or declared_needs(kind):
        return ""
    return f"{ignored}: {redact(reprlib.repr(needs))} names no RPC such as KV/Txn"


def ignored_declarations(plan: Plan) -> list[str]:
    """Returns a warning for each workload's `needs` or fault's `causes` attribute that is malformed and
    ignored.

    A search over many runs prints them once, because it does not show the verdict of each run.
    """
    clauses = (*map(ignored_needs, plan.workloads()), *map(ignored_causes, parse_faults(plan.faults)))
    return list(filter(None, clauses))

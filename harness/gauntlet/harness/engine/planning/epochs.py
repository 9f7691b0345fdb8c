"""How a long run is divided into epochs, each of which is stored and checked like a short run."""

from __future__ import annotations

import math
from dataclasses import replace
from random import Random
from typing import Final

from gauntlet.checkers.registry import find as find_check
from gauntlet.harness.engine.planning.nemesis_choice import choose_nemesis
from gauntlet.harness.plan import Plan
from gauntlet.workloads.registry import BUILT_IN, checks
from gauntlet.workloads.workload import Swarm, Workload
from porcupine.subclasses import as_meant

MOST_STEPS: Final = 2_000_000  # of a run that is checked as a whole for a user's sake: some GB of memory
_OF_OBJECTS: Final = frozenset({"set", "counter", "queue", "txn"})


def needs_new_clusters(plan: Plan) -> bool:
    """Returns whether each epoch needs a new cluster, as workloads change users, members or others' keys.

    The checks of such workloads need a cluster's whole history.
    """
    return any(not kind.mixes or kind.makes_users or kind.spares for kind in plan.workloads())


def has_own_classes(plan: Plan) -> bool:
    """Returns whether the plan has a user-defined workload or check."""
    return any(kind not in BUILT_IN for kind in plan.workloads()) or has_own_checks(plan)


def has_own_checks(plan: Plan) -> bool:
    return any(find_check(name).module for name in (*checks(plan.workloads()), *plan.checks))


def starts_again(kind: type[Workload], plan: Plan) -> bool:
    """Returns whether the workload restarts in each epoch, below a new key prefix.

    Some checks need the whole history of a key, and a user's check may need it too.
    """
    return not _OF_OBJECTS.isdisjoint(kind.checks) or has_own_classes(plan)


def needing_the_whole_run(plan: Plan) -> list[str]:
    """Returns the names of the user's workloads and checks that do not declare support for epochs.

    Epochs are the parts of a long run that are checked separately.
    """
    kinds = plan.workloads()
    usual = Workload.epoch_seconds
    own = (kind for kind in kinds if kind not in BUILT_IN and as_meant(kind).epoch_seconds == usual)
    judging = (find_check(name) for name in (*checks(kinds), *plan.checks))
    return [
        *(kind.name() for kind in own if not as_meant(kind).by_epochs),
        *(check.name for check in judging if check.module and not check.by_epochs),
    ]


def count_epochs(plan: Plan, replaceable: bool) -> int:
    """Returns into how many separately checked parts (epochs) the run is to be divided; 1 means undivided.

    A run that tests a user's application is checked as a whole until it grows too large. `replaceable` says
    whether the run may start further clusters.
    """
    if not choose_nemesis(plan).has_schedule:
        return 1
    if plan.relayed:
        return math.ceil(plan.duration / plan.epoch) if plan.epoch else 1
    if plan.only or plan.until or (needs_new_clusters(plan) and not replaceable):
        return 1
    if not plan.epoch and needing_the_whole_run(plan) and plan.rate * plan.duration <= MOST_STEPS:
        return 1
    lengths = (as_meant(kind).epoch_seconds for kind in plan.workloads())
    seconds = plan.epoch or min(lengths) * max(1, plan.fault_scale)
    return math.ceil(plan.duration / seconds) if plan.epoch or plan.duration > 2 * seconds else 1


def plan_of(plan: Plan, number: int, duration: float) -> Plan:
    """Returns the plan for the new cluster that starts with epoch `number`.

    A schedule file is carried out only once, on the first cluster.
    """
    own = replace(plan, duration=duration)
    if number == 1:
        return own
    own = replace(own, seed=_seed(plan, number))
    return replace(own, phases="", faults="none") if plan.phases else own


def _seed(plan: Plan, number: int) -> int:
    """Returns a new random seed for part (epoch) `number` of a long run.

    Workloads derive the members' command-line flags from the seed, so it picks one that gives the same flags
    as the run's own seed.
    """

    def flags(seed: int) -> list[list[str]]:
        return [list(kind.flags(Swarm(seed))) for kind in plan.workloads()]

    random, wanted = Random(f"{plan.seed}:epoch {number}"), flags(plan.seed)
    drawn = (random.randrange(2**31) for _ in range(1000))
    return next((seed for seed in drawn if flags(seed) == wanted), plan.seed)

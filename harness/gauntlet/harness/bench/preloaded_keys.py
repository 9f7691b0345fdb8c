"""The keys that a benchmark writes before it measures one of its parts."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from gauntlet.harness.bench.loads import Sizes
from gauntlet.harness.bench.plan import BenchPlan
from gauntlet.harness.bench.setting_combinations import Part
from gauntlet.harness.confinement.request_allow_list import put_cost
from gauntlet.harness.settings.external_limits import MIB, new_run_prefix
from gauntlet.workloads.registry import find


def fill_mib(plan: BenchPlan, part: Part) -> float:
    """Estimates how many MiB it takes to write the keys that one part of a benchmark needs beforehand.

    They count against the limit on what may be written to an external cluster.
    """
    prefix, sizes = new_run_prefix(plan.prefix), part.sizes
    sets = key_sets(plan, part, replace(sizes, prefix=keys_below(prefix)), prefix)
    return sum(sizes.keys * put_cost(len(key(sizes.keys)), sizes.value_size) for key in sets) / MIB


def key_sets(plan: BenchPlan, part: Part, sizes: Sizes, run_prefix: str) -> list[Callable[[int], bytes]]:
    """Returns, for each set of keys that is preloaded, a function that maps a number to its key."""

    def of_class(name: str, number: int) -> bytes:
        return f"{run_prefix}/{name}/{number}".encode()  # as in `Workload.keys`

    found: list[Callable[[int], bytes]] = [sizes.key] if part.is_filled(plan) else []
    return found + [partial(of_class, kind.name()) for load in part.filled_classes for kind in find(load)]


def keys_below(run_prefix: str) -> bytes:
    """Returns the prefix of the built-in loads' keys on an external cluster."""
    return f"{run_prefix}/bench/".encode()

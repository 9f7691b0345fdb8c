"""What a plan comes to: cells, each of which is measured on every target in every round."""

from __future__ import annotations

import inspect
import itertools
import zlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, Self

from gauntlet.harness.bench.loads import LOADS, Sizes
from gauntlet.harness.bench.plan import BenchPlan, BenchPlanError, Usual
from gauntlet.harness.bench.timed import TIMED
from gauntlet.harness.errors import unknown
from gauntlet.workloads.registry import find
from porcupine.subclasses import as_meant

MOST_UNITS: Final = 100_000
"""Events and the like that may be under way at once: more take longer than anybody measures."""

SERIES: Final = (1.0, 1.5, 2.0, 3.0, 5.0, 7.0)
"""Rates of open loops are these times powers of ten: so the same for every target, and for every run."""

KEEPS_UP: Final = 0.95  # of the planned rate

SIZES: Final = ("keys", "value_size", "watchers", "leases")


@dataclass(frozen=True, slots=True)
class Cell:
    """An open loop where there is a rate, a closed one where there are callers, else something that happens
    once."""

    load: str
    nodes: int
    sizes: tuple[tuple[str, int], ...]  # those that matter to the load
    callers: int = 0  # in flight
    rate: float = 0.0  # a second

    @property
    def once(self) -> bool:
        return not (self.callers or self.rate)

    def words(self, varied: Collection[str] = ()) -> str:
        """For people, with those of its sizes that are not the same everywhere."""
        sizes = [f"{value:,} {name.replace('_', ' ')}" for name, value in self.sizes if name in varied]
        rate = f" at {self.rate:,.10g} a second" if self.rate else ""
        callers = [f"{self.callers:,} in flight"] if self.callers else []
        return ", ".join([self.load + rate, *sizes, *callers])

    def to_json(self) -> dict[str, Any]:
        how = {"in_flight": self.callers, "rate": self.rate}
        return {"load": self.load, "nodes": self.nodes, "sizes": dict(self.sizes)} | {
            name: value for name, value in how.items() if value
        }

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Self:
        place = {name: index for index, name in enumerate(size_names(value["load"]))}  # JSON keeps no order
        sizes = tuple(sorted(value["sizes"].items(), key=lambda size: (place.get(size[0], len(place)), size)))
        return cls(value["load"], value["nodes"], sizes, value.get("in_flight", 0), value.get("rate", 0.0))


def members(nodes: int) -> str:
    return "1 member" if nodes == 1 else f"{nodes} members"


def varied(plan: BenchPlan) -> frozenset[str]:
    """The sizes that have several values."""
    return frozenset(name for name in SIZES if len(getattr(plan, name)) > 1)


def check_loads(plan: BenchPlan) -> None:
    for load in plan.loads:
        if ":" not in load and load not in LOADS and load not in TIMED:
            raise BenchPlanError(unknown("load", load, [*LOADS, *TIMED], "gauntlet bench --list"))
        if any(map(plan.terms.confine, plan.targets)) and _needs_whole_cluster(load):
            raise BenchPlanError(f"--load {load} cannot be confined to a key prefix: it needs --disposable")


def _needs_whole_cluster(load: str) -> bool:
    if ":" in load:
        return any(as_meant(kind).needs_whole_cluster() for kind in find(load))
    return load in TIMED and TIMED[load].whole_store


def version_of(load: str) -> str:
    """Differs when the load asks for something else. That of a workload class is a checksum of its source."""
    if ":" not in load:
        return str((LOADS.get(load) or TIMED[load]).version)
    try:
        return f"{zlib.crc32(''.join(map(inspect.getsource, find(load))).encode()):08x}"
    except (OSError, TypeError):  # it has no source
        return "1"


def size_names(load: str) -> tuple[str, ...]:
    if load in LOADS:
        return LOADS[load].sizes
    return TIMED[load].sizes if load in TIMED else ("keys",)


def sizes_of(load: str, plan: BenchPlan) -> Iterator[Sizes]:
    """Every combination of the sizes that matter to the load, small ones first."""
    names = size_names(load)
    if load in LOADS and LOADS[load].usual_value_size and isinstance(plan.value_size, Usual):
        plan = replace(plan, value_size=(LOADS[load].usual_value_size,))
    for values in itertools.product(*(sorted(getattr(plan, name)) for name in names)):
        yield Sizes(**dict(zip(names, values, strict=True)), seed=plan.seed)


def in_order(plan: BenchPlan) -> list[tuple[str, Sizes]]:
    """All loads with few keys before any with more: on a disposable cluster, keys that were written stay."""
    every = dict.fromkeys((load, sizes) for load in plan.loads for sizes in sizes_of(load, plan))
    return sorted(every, key=lambda each: each[1].keys if "keys" in size_names(each[0]) else min(plan.keys))


def cell_of(load: str, nodes: int, sizes: Sizes, callers: int = 0, rate: float = 0.0) -> Cell:
    return Cell(load, nodes, tuple((name, getattr(sizes, name)) for name in size_names(load)), callers, rate)


def callers_of(load: str, plan: BenchPlan, sizes: Sizes) -> Sequence[int]:
    units = units_of(load, sizes)
    return [count for count in sorted(set(plan.in_flight)) if count * units <= MOST_UNITS] or [1]


def units_of(load: str, sizes: Sizes) -> int:
    return LOADS[load].units(sizes) if load in LOADS else 1


def climb(peak: float) -> Iterator[float]:
    """Rates from a quarter of what a closed loop came to up to twice that. Whoever asks stops where the
    target does not keep up."""
    for power in range(-1, 8):
        for step in SERIES:
            if peak / 4 <= step * 10.0**power <= peak * 2:
                yield step * 10.0**power

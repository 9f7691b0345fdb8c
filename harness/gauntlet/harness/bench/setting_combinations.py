"""Expands a benchmark plan into cells: combinations of settings, each measured on every target in every
round.
"""

from __future__ import annotations

import inspect
import itertools
import zlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple, Self

from gauntlet.harness.bench.background_activities import ACTIVITIES
from gauntlet.harness.bench.background_fault import FaultActivity
from gauntlet.harness.bench.background_loads_option import NAMED_LOADS, activities_of, companions_of
from gauntlet.harness.bench.loads import BUILT_IN, LOADS, Lease, Sizes, writes
from gauntlet.harness.bench.plan import AUTO, NONE, SHORT, BenchPlan, BenchPlanError, Usual
from gauntlet.harness.bench.time_admin_operations import TIMED
from gauntlet.harness.errors import unknown
from gauntlet.workloads.registry import find
from porcupine.subclasses import as_meant

MOST_UNITS: Final = 100_000
"""The most units of work, such as watch events, that a benchmark may have in flight. More would take longer
than a measurement lasts.
"""

SERIES: Final = (1.0, 1.5, 2.0, 3.0, 5.0, 7.0)
"""The rates of open-loop loads are these numbers times powers of ten, so they are the same for every target
and every run.
"""

KEEPS_UP: Final = 0.95  # of the planned rate

SIZES: Final = ("keys", "value_size", "watchers", "leases", "key_size")

USUAL_RATES: Final = 5
"""An estimate of how many request rates `--rates auto` measures before a target falls behind."""


@dataclass(frozen=True, slots=True)
class Cell:
    """One combination of settings in a benchmark: a load, a cluster size and data sizes.

    It is an open loop if it has a `rate`, a closed loop if it has `callers`, and otherwise a one-time
    operation.
    """

    load: str
    nodes: int
    sizes: tuple[tuple[str, int], ...]  # those that matter to the load
    callers: int = 0  # in flight
    rate: float = 0.0  # a second
    beside: str = ""  # the activities, as in --beside
    kind: str = ""  # of request, where it stands for only those

    @property
    def units(self) -> int:
        """How many units, such as watch events, one operation adds to the measured throughput (`rate`)."""
        return units_of(self.load, Sizes(watchers=dict(self.sizes).get("watchers", 1)))

    @property
    def once(self) -> bool:
        return not (self.callers or self.rate)

    def words(self, varied: Collection[str] = ()) -> str:
        """Returns a readable description of this benchmark configuration. Of its sizes, only those named in
        `varied` are included.
        """
        sizes = [f"{value:,} {name.replace('_', ' ')}" for name, value in self.sizes if name in varied]
        rate = f" at {self.rate:,.10g} a second" if self.rate else ""
        callers = [f"{self.callers:,} in flight"] if self.callers else []
        beside = f" beside {self.beside}" if self.beside else ""
        kind = f": {self.kind}" if self.kind else ""
        return ", ".join([self.load + rate + beside, *sizes, *callers]) + kind

    def to_json(self) -> dict[str, Any]:
        how = {"in_flight": self.callers, "rate": self.rate, "beside": self.beside, "kind": self.kind}
        return {"load": self.load, "nodes": self.nodes, "sizes": dict(self.sizes)} | {
            name: value for name, value in how.items() if value
        }

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Self:
        beside = value.get("beside", "")
        names = _built_in_sizes(value["load"], beside)
        place = {name: index for index, name in enumerate(names)}  # JSON keeps no order
        sizes = tuple(sorted(value["sizes"].items(), key=lambda size: (place.get(size[0], len(place)), size)))
        return cls(
            value["load"], value["nodes"], sizes, value.get("in_flight", 0), value.get("rate", 0.0), beside
        )

    @property
    def series(self) -> Cell:
        """This configuration without its callers and rate, which identifies all configurations that differ
        only in those two.
        """
        return replace(self, callers=0, rate=0.0)


class Part(NamedTuple):
    """The part of a benchmark that is measured on one cluster: a load with its cluster size, data sizes and
    background activities.
    """

    nodes: int
    load: str
    sizes: Sizes
    beside: str = ""

    def cell(self, callers: int = 0, rate: float = 0.0) -> Cell:
        return cell_of(self.load, self.nodes, self.sizes, callers, rate, self.beside)

    def has(self, cell: Cell) -> bool:
        return cell.series == self.cell()

    @property
    def loads(self) -> list[str]:
        return _loads_of(self.load, self.beside)

    @property
    def writes(self) -> bool:
        return any(map(writes, self.loads))

    @property
    def can_take_turns(self) -> bool:
        """Whether targets can alternate in short turns for this part of the benchmark. That requires all of
        its loads to be pausable and to last equally long.
        """
        return not activities_of(self.beside) and not any(load.limit for load in companions_of(self.beside))

    def is_filled(self, plan: BenchPlan) -> bool:
        """Whether the keys of the built-in loads are written before the first measurement."""
        if not plan.in_flight and self.load == "put" and not self.beside:
            return False  # It needs none, and the target is to get nothing but the given rates.
        return "key_size" in _built_in_sizes(self.load, self.beside)

    @property
    def filled_classes(self) -> list[str]:
        """The workload classes whose keys are written before the first measurement."""
        return [load for load in dict.fromkeys(self.loads) if ":" in load and self.sizes.prefill]

    def closed_loops(self, plan: BenchPlan) -> list[Cell]:
        if self.load in TIMED:
            return []
        return [self.cell(callers) for callers in callers_of(self.load, plan, self.sizes)]

    def count_cells(self, plan: BenchPlan, climbed_rates: int = USUAL_RATES) -> int:
        """Returns how many configurations this part of the benchmark measures, assuming that `--rates auto`
        tries `climbed_rates` rates.
        """
        if self.load in TIMED:
            return 1
        count = len(self.closed_loops(plan))
        if plan.has_rates(self.load):
            count += climbed_rates if plan.rates == AUTO else len(plan.given_rates)
        return count


def parts_of(plan: BenchPlan) -> list[Part]:
    """Returns the parts of the benchmark, each of which gets its own cluster, in the order of measurement.
    For each cluster size, those with fewer keys come first.
    """
    parts: list[Part] = []
    for nodes in dict.fromkeys(plan.nodes):
        of_one_size = dict.fromkeys(
            Part(nodes, load, sizes, beside)
            for beside in _besides(plan)
            for load, sizes in in_order(plan, beside)
        )
        parts += sorted(of_one_size, key=lambda part: dict(part.cell().sizes).get("keys", min(plan.keys)))
    return parts


def _besides(plan: BenchPlan) -> list[str]:
    return ["" if beside == NONE else beside for beside in plan.beside]


def members(nodes: int) -> str:
    return "1 member" if nodes == 1 else f"{nodes} members"


def varied(plan: BenchPlan) -> frozenset[str]:
    """Returns the names of the size settings, such as `keys`, for which the plan has several values."""
    return frozenset(name for name in SIZES if len(getattr(plan, name)) > 1)


def check_loads(plan: BenchPlan) -> None:
    is_confined = any(map(plan.terms.confine, plan.targets))
    for load in plan.loads:
        if "+" in load:
            first, _, others = load.partition("+")
            raise BenchPlanError(f"to run loads at the same time, give --load {first} --beside {others}")
        if ":" not in load and load not in LOADS and load not in TIMED:
            raise BenchPlanError(unknown("load", load, [*LOADS, *TIMED], "gauntlet bench --list"))
        if is_confined and _needs_whole_cluster(load):
            raise BenchPlanError(f"--load {load} cannot be confined to a key prefix: it needs --disposable")
        if not plan.in_flight and load not in TIMED and not (plan.given_rates and plan.has_rates(load)):
            raise BenchPlanError(f"--in-flight none needs rates for {load}, as in --rates 150")
    once = [load for load in plan.loads if load in TIMED]
    for beside in filter(None, _besides(plan)):
        for companion in companions_of(beside):
            # What happens once writes from the harness's process, which knows nothing of the others' writes.
            escapes_budget = bool(once) and (writes(companion.load) or companion.load == Lease.name())
            if (_needs_whole_cluster(companion.load) or escapes_budget) and is_confined:
                raise BenchPlanError(f"--beside {companion.name} is not confined: it needs --disposable")
        for activity in activities_of(beside):
            if is_confined and not activity.is_confinable:
                raise BenchPlanError(f"--beside {activity.name()} is not confined: it needs --disposable")
            if once and issubclass(activity, FaultActivity):
                raise BenchPlanError(
                    f"--beside {beside}: a fault needs a steady load, and {once[0]} happens once"
                )


def classes_of(plan: BenchPlan) -> list[str]:
    """Returns the names of the workload classes among the plan's measured and background loads."""
    return list(dict.fromkeys(load for part in parts_of(plan) for load in part.loads if ":" in load))


def why_unused(plan: BenchPlan, name: str) -> str:
    """Returns why the plan's field `name`, or one of its values, has no effect on the benchmark, or "" if it
    has one.
    """
    parts = parts_of(plan)
    if name == "prefill" and not classes_of(plan):
        return "it is for workload classes; built-in loads always get their keys"
    if name in SIZES and not any(name in size_names(part.load, part.beside, plan.prefill) for part in parts):
        users = [activity.name() for activity in ACTIVITIES.values() if name in activity.sizes]
        advice = f"; --beside {users[0]} does" if len(users) == 1 else ""
        return f"no load or activity of this benchmark uses it{advice}"
    of_requests = ("in_flight", "rates", "rates_for", "connections", "to", "processes", "seconds")
    if name in of_requests and all(load in TIMED for load in plan.loads):
        return "these loads happen once"
    if name == "connections" and not any(load in BUILT_IN for part in parts for load in part.loads):
        return "each caller of a workload class has a connection of its own"
    if name == "connections" and plan.connections > plan.most_callers:
        return f"there are no more connections than callers, and --in-flight has {plan.most_callers:,}"
    if name == "in_flight":
        for part in parts:
            if left_out := set(plan.in_flight) - set(callers_of(part.load, plan, part.sizes)):
                return f"{min(left_out):,} callers are too many for {part.cell().words(['watchers'])}"
    if name == "turns" and plan.turns == SHORT:
        if len(plan.targets) < 2:
            return "there is only one target"
        if not any(part.can_take_turns and part.closed_loops(plan) for part in parts):
            return "fixed rates, activities and what happens once need long turns"
    if name == "auth" and not any(plan.cluster(target, 1).auth for target in plan.targets):
        return "it is for members that Gauntlet starts; give a running cluster's user with --credentials"
    return ""


def _needs_whole_cluster(load: str) -> bool:
    if ":" in load:
        return any(as_meant(kind).needs_whole_cluster() for kind in find(load))
    return load in TIMED and TIMED[load].whole_store


def version_of(load: str) -> str:
    """Returns a version string that changes whenever the load's requests change. For a workload class, it is
    a checksum of the source code.
    """
    if ":" not in load:
        return str((BUILT_IN.get(load) or TIMED[load]).version)
    try:
        return f"{zlib.crc32(''.join(map(inspect.getsource, find(load))).encode()):08x}"
    except OSError, TypeError:  # it has no source
        return "1"


def _loads_of(load: str, beside: str) -> list[str]:
    return [load, *(companion.load for companion in companions_of(beside))]


def _built_in_sizes(load: str, beside: str) -> list[str]:
    """Returns the names of the size settings, such as `keys`, that affect the built-in loads and activities
    named by `load` and `beside`. No user class is imported.
    """
    built_in = LOADS.get(load) or TIMED.get(load)
    names = list(built_in.sizes) if built_in else []
    for name in beside.split("+"):
        if other := ACTIVITIES.get(name) or BUILT_IN.get(
            NAMED_LOADS[name].load if name in NAMED_LOADS else name
        ):
            names += other.sizes
    if "keys" in names:
        names.append("key_size")
    return list(dict.fromkeys(names))


def size_names(load: str, beside: str = "", prefill: bool = False) -> tuple[str, ...]:
    """Returns the names of the size settings, such as `keys`, that matter for a benchmark of `load`.

    `beside` names what runs in the background meanwhile, whose settings count too. `prefill` says that keys
    are written beforehand, which makes `value_size` matter for a workload class.
    """
    names = _built_in_sizes(load, beside)
    if any(":" in name for name in _loads_of(load, beside)):
        names += ["keys", "value_size"] if prefill else ["keys"]
    return tuple(dict.fromkeys(names))


def sizes_of(load: str, plan: BenchPlan, beside: str = "") -> Iterator[Sizes]:
    """Yields every combination of the plan's size settings that affect the load, smallest first."""
    names = [name for name in size_names(load, beside, plan.prefill) if getattr(plan, name)]
    if load in LOADS and LOADS[load].usual_value_size and isinstance(plan.value_size, Usual):
        plan = replace(plan, value_size=(LOADS[load].usual_value_size,))
    for values in itertools.product(*(sorted(getattr(plan, name)) for name in names)):
        yield Sizes(**dict(zip(names, values, strict=True)), seed=plan.seed, prefill=plan.prefill)


def in_order(plan: BenchPlan, beside: str = "") -> list[tuple[str, Sizes]]:
    """Returns each load with each combination of its sizes, sorted by the number of keys.

    Fewer keys come first because written keys remain on a disposable cluster.
    """
    every = dict.fromkeys((load, sizes) for load in plan.loads for sizes in sizes_of(load, plan, beside))
    return sorted(every, key=lambda each: each[1].keys if "keys" in size_names(each[0]) else min(plan.keys))


def cell_of(
    load: str, nodes: int, sizes: Sizes, callers: int = 0, rate: float = 0.0, beside: str = ""
) -> Cell:
    names = size_names(load, beside, sizes.prefill)
    used = tuple((name, value) for name in names if (value := getattr(sizes, name)))
    return Cell(load, nodes, used, callers, rate, beside)


def callers_of(load: str, plan: BenchPlan, sizes: Sizes) -> Sequence[int]:
    if not plan.in_flight:
        return []
    units = units_of(load, sizes)
    return [count for count in sorted(set(plan.in_flight)) if count * units <= MOST_UNITS] or [1]


def units_of(load: str, sizes: Sizes) -> int:
    return LOADS[load].units(sizes) if load in LOADS else 1


def climb(peak: float) -> Iterator[float]:
    """Yields increasing request rates from a quarter of `peak`, the closed-loop throughput, up to twice
    `peak`.

    The caller stops when the target no longer keeps up.
    """
    for power in range(-1, 8):
        for step in SERIES:
            if peak / 4 <= step * 10.0**power <= peak * 2:
                yield step * 10.0**power

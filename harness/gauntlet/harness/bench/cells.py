"""What a plan comes to: cells, each of which is measured on every target in every round."""

from __future__ import annotations

import inspect
import itertools
import zlib
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple, Self

from gauntlet.harness.bench.activities import ACTIVITIES
from gauntlet.harness.bench.beside import activities_of
from gauntlet.harness.bench.fault_activity import FaultActivity
from gauntlet.harness.bench.loads import LOADS, Sizes
from gauntlet.harness.bench.plan import AUTO, NONE, SHORT, BenchPlan, BenchPlanError, Usual
from gauntlet.harness.bench.timed import TIMED
from gauntlet.harness.errors import unknown
from gauntlet.workloads.registry import find
from porcupine.subclasses import as_meant

MOST_UNITS: Final = 100_000
"""Events and the like that may be under way at once: more take longer than anybody measures."""

SERIES: Final = (1.0, 1.5, 2.0, 3.0, 5.0, 7.0)
"""Rates of open loops are these times powers of ten: so the same for every target, and for every run."""

KEEPS_UP: Final = 0.95  # of the planned rate

SIZES: Final = ("keys", "value_size", "watchers", "leases", "key_size")

USUAL_RATES: Final = 5
"""About how many rates are measured until a target does not keep up."""


@dataclass(frozen=True, slots=True)
class Cell:
    """An open loop where there is a rate, a closed one where there are callers, else something that happens
    once."""

    load: str
    nodes: int
    sizes: tuple[tuple[str, int], ...]  # those that matter to the load
    callers: int = 0  # in flight
    rate: float = 0.0  # a second
    beside: str = ""  # the activities, as in --beside

    @property
    def once(self) -> bool:
        return not (self.callers or self.rate)

    def words(self, varied: Collection[str] = ()) -> str:
        """For people, with those of its sizes that are not the same everywhere."""
        sizes = [f"{value:,} {name.replace('_', ' ')}" for name, value in self.sizes if name in varied]
        rate = f" at {self.rate:,.10g} a second" if self.rate else ""
        callers = [f"{self.callers:,} in flight"] if self.callers else []
        beside = f" beside {self.beside}" if self.beside else ""
        return ", ".join([self.load + rate + beside, *sizes, *callers])

    def to_json(self) -> dict[str, Any]:
        how = {"in_flight": self.callers, "rate": self.rate, "beside": self.beside}
        return {"load": self.load, "nodes": self.nodes, "sizes": dict(self.sizes)} | {
            name: value for name, value in how.items() if value
        }

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Self:
        beside = value.get("beside", "")
        names = size_names(value["load"], beside)
        place = {name: index for index, name in enumerate(names)}  # JSON keeps no order
        sizes = tuple(sorted(value["sizes"].items(), key=lambda size: (place.get(size[0], len(place)), size)))
        return cls(
            value["load"], value["nodes"], sizes, value.get("in_flight", 0), value.get("rate", 0.0), beside
        )

    @property
    def series(self) -> Cell:
        """What it has in common with the cells that differ only in their callers or their rate."""
        return replace(self, callers=0, rate=0.0)


class Part(NamedTuple):
    """What is measured on one cluster."""

    nodes: int
    load: str
    sizes: Sizes
    beside: str = ""

    def cell(self, callers: int = 0, rate: float = 0.0) -> Cell:
        return cell_of(self.load, self.nodes, self.sizes, callers, rate, self.beside)

    def has(self, cell: Cell) -> bool:
        return cell.series == self.cell()

    @property
    def is_filled(self) -> bool:
        """Whether the keys are written before the first measurement. A workload class writes its own."""
        return "key_size" in size_names(self.load, self.beside)

    def closed_loops(self, plan: BenchPlan) -> list[Cell]:
        if self.load in TIMED:
            return []
        return [self.cell(callers) for callers in callers_of(self.load, plan, self.sizes)]

    def count_cells(self, plan: BenchPlan, climbed_rates: int = USUAL_RATES) -> int:
        """Returns the number of its cells, if `--rates auto` comes to so many rates."""
        if self.load in TIMED:
            return 1
        count = len(self.closed_loops(plan))
        if plan.has_rates(self.load):
            count += climbed_rates if plan.rates == AUTO else len(plan.given_rates)
        return count


def parts_of(plan: BenchPlan) -> list[Part]:
    """Returns the parts in the order in which they are measured, by the rule of `in_order`."""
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
    """The sizes that have several values."""
    return frozenset(name for name in SIZES if len(getattr(plan, name)) > 1)


def check_loads(plan: BenchPlan) -> None:
    for load in plan.loads:
        if ":" not in load and load not in LOADS and load not in TIMED:
            raise BenchPlanError(unknown("load", load, [*LOADS, *TIMED], "gauntlet bench --list"))
        if any(map(plan.terms.confine, plan.targets)) and _needs_whole_cluster(load):
            raise BenchPlanError(f"--load {load} cannot be confined to a key prefix: it needs --disposable")
    for beside in filter(None, _besides(plan)):
        for activity in activities_of(beside):
            if any(map(plan.terms.confine, plan.targets)) and not activity.is_confinable:
                raise BenchPlanError(f"--beside {activity.name()} is not confined: it needs --disposable")
            once = [load for load in plan.loads if load in TIMED]
            if once and issubclass(activity, FaultActivity):
                raise BenchPlanError(
                    f"--beside {beside}: a fault needs a steady load, and {once[0]} happens once"
                )


def why_unused(plan: BenchPlan, name: str) -> str:
    """Returns why a field of the plan, or one of its values, makes no difference; or an empty text."""
    parts = parts_of(plan)
    if name in SIZES and not any(name in size_names(part.load, part.beside) for part in parts):
        users = [activity.name() for activity in ACTIVITIES.values() if name in activity.sizes]
        advice = f"; --beside {users[0]} does" if len(users) == 1 else ""
        return f"no load or activity of this benchmark uses it{advice}"
    of_requests = ("in_flight", "rates", "rates_for", "connections", "to", "processes", "seconds")
    if name in of_requests and all(load in TIMED for load in plan.loads):
        return "these loads happen once"
    if name == "connections" and not any(load in LOADS for load in plan.loads):
        return "each caller of a workload class has a connection of its own"
    if name == "connections" and plan.connections > max(plan.in_flight):
        return f"there are no more connections than callers, and --in-flight has {max(plan.in_flight):,}"
    if name == "in_flight":
        for part in parts:
            if left_out := set(plan.in_flight) - set(callers_of(part.load, plan, part.sizes)):
                return f"{min(left_out):,} callers are too many for {part.cell().words(['watchers'])}"
    if name == "turns" and plan.turns == SHORT:
        if len(plan.targets) < 2:
            return "there is only one target"
        if all(part.beside or part.load in TIMED for part in parts):
            return "activities and what happens once need long turns"
    if name == "auth" and not any(plan.cluster(target, 1).auth for target in plan.targets):
        return "it is for members that Gauntlet starts; give a running cluster's user with --credentials"
    return ""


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


def size_names(load: str, beside: str = "") -> tuple[str, ...]:
    """Returns the sizes that matter to a load and its activities. It imports no class of a user's."""
    built_in = LOADS.get(load) or TIMED.get(load)
    names = list(built_in.sizes) if built_in else []
    for activity in beside.split("+"):
        if activity in ACTIVITIES:
            names += ACTIVITIES[activity].sizes
    if "keys" in names:
        names.append("key_size")
    if built_in is None:
        names.append("keys")
    return tuple(dict.fromkeys(names))


def sizes_of(load: str, plan: BenchPlan, beside: str = "") -> Iterator[Sizes]:
    """Every combination of the sizes that matter to the load, small ones first."""
    names = [name for name in size_names(load, beside) if getattr(plan, name)]
    if load in LOADS and LOADS[load].usual_value_size and isinstance(plan.value_size, Usual):
        plan = replace(plan, value_size=(LOADS[load].usual_value_size,))
    for values in itertools.product(*(sorted(getattr(plan, name)) for name in names)):
        yield Sizes(**dict(zip(names, values, strict=True)), seed=plan.seed)


def in_order(plan: BenchPlan, beside: str = "") -> list[tuple[str, Sizes]]:
    """All loads with few keys before any with more: on a disposable cluster, keys that were written stay."""
    every = dict.fromkeys((load, sizes) for load in plan.loads for sizes in sizes_of(load, plan, beside))
    return sorted(every, key=lambda each: each[1].keys if "keys" in size_names(each[0]) else min(plan.keys))


def cell_of(
    load: str, nodes: int, sizes: Sizes, callers: int = 0, rate: float = 0.0, beside: str = ""
) -> Cell:
    used = tuple((name, value) for name in size_names(load, beside) if (value := getattr(sizes, name)))
    return Cell(load, nodes, used, callers, rate, beside)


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

"""Is anything worse than in a saved benchmark?

Where both have the same first target and others beside it, ratios to that one are compared, which hold on
another machine too. Otherwise each target is held against its own figures.
"""

from __future__ import annotations

import math
import shlex
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import pairwise
from statistics import median
from typing import Any, Final, NamedTuple

from gauntlet.harness.bench.cells import Cell
from gauntlet.harness.bench.intervals import LEAST_ROUNDS, Spread, error_rate, unpaired
from gauntlet.harness.bench.plan import BenchPlan, option
from gauntlet.harness.bench.results import FIGURES, Results

WORSE, NOT_WORSE, UNDECIDED = "worse", "not worse", "undecided"
_SETTINGS: Final = ("connections", "delay", "processes", "seconds", "tls", "to")  # that no cell names


class Change(NamedTuple):
    """One figure of a cell. `before`, `now`: medians. `ratio`: now over before."""

    cell: Cell
    target: str
    figure: str
    before: float
    now: float
    ratio: Spread
    verdict: str
    remark: str = ""  # on what the figure is

    def words(self) -> str:
        what = f"{self.target}, {self.cell.words()}: {FIGURES[self.figure].title}{self.remark}"
        ratio = f": {self.ratio} times as much" if 0 < self.ratio.middle < math.inf else ""
        return f"{what} {self.now:,.4g}, was {self.before:,.4g}{ratio}"

    def to_json(self) -> dict[str, Any]:
        return self._asdict() | {"cell": self.cell.to_json(), "ratio": self.ratio.to_json()}


def judged_targets(before: Results, now: Results) -> Sequence[str]:
    together = len(now.targets) > 1 and now.targets[0] == before.targets[0]
    return now.targets[together:]


def _look(before: Results, now: Results) -> Callable[[Results, Cell, str, str], list[float]]:
    return Results.values if now.targets[0] in judged_targets(before, now) else Results.ratios


def _judged_figures(cell: Cell) -> tuple[str, ...]:
    return "p99" if cell.rate else "rate", "cpu", "seconds"


def changes(before: Results, now: Results, threshold: float, early: bool = False) -> list[Change]:
    """Worse is what is so by more than the threshold, with an interval that excludes no change; and errors in
    every round where there were none. Not worse is what has all of its interval within the threshold.
    early: with the wider intervals that may end a cell's rounds."""
    judged = judged_targets(before, now)
    look = _look(before, now)
    pairs, found = [], []
    for cell in now.cells:
        for target in judged:
            old, new = before.values(cell, target, "errors"), now.values(cell, target, "errors")
            if old and new and not any(old) and all(new):
                found.append(Change(cell, target, "errors", 0, median(new), Spread(*[math.inf] * 3), WORSE))
            for name in _judged_figures(cell):
                old, new = look(before, cell, target, name), look(now, cell, target, name)
                if old and new and median(old):
                    pairs.append((cell, target, name, old, new))
    for cell, target, name, old, new in pairs:
        if min(*old, *new) > 0:
            ratio = unpaired(old, new, error_rate(len(pairs), len(new) * early))
        else:
            ratio = Spread(median(new) / median(old), 0.0, math.inf)
        verdict = _verdict(old, new, ratio, FIGURES[name].lower, threshold)
        remark = f" relative to {now.targets[0]}" * (look is Results.ratios)
        remark += " (of too few latencies)" * (now.shown(cell, target, name) is None)
        found.append(Change(cell, target, name, median(old), median(new), ratio, verdict, remark))
    return found


def _verdict(old: list[float], new: list[float], ratio: Spread, lower: bool, threshold: float) -> str:
    """Where there can be no interval, a figure is worse if every round is worse than every old one."""
    sign = 1 if lower else -1
    least, worse, most = sorted(sign * (value - 1) for value in ratio)
    if min(len(old), len(new)) < LEAST_ROUNDS or not min(*old, *new):
        certain = min(new) > max(old) if lower else max(new) < min(old)
    else:
        certain = least > 0
    return WORSE if worse > threshold and certain else NOT_WORSE if most <= threshold else UNDECIDED


def differences(before: Results, now: Results) -> Iterator[str]:
    """What makes the two hard to compare, in sentences."""
    look = _look(before, now)
    for target in judged_targets(before, now):
        for cell in (cell for cell in before.cells if before.of(cell, target)):
            if not now.of(cell, target):
                if not cell.rate or before.about.get("given_rates"):  # others vary
                    yield _not_compared(cell, target, now)
                continue
            for name in _judged_figures(cell):
                if look(before, cell, target, name) and not look(now, cell, target, name):
                    what = f"{target}, {cell.words()}: {FIGURES[name].title}"
                    yield f"not compared, for lack of figures: {what}"
    for load in dict.fromkeys(cell.load for cell in now.cells if cell in before.cells):
        if len({_version(before, load), _version(now, load)} - {None}) > 1:
            yield f"the load {load} has changed since the baseline: save a new one"
    if "loads" in now.about and "loads" not in before.about and len({cell.load for cell in before.cells}) > 1:
        yield "the baseline's loads shared one store, and now each begins on its own: save a new one"
    for name in _SETTINGS:
        if (old := _setting(before, name)) != (new := _setting(now, name)):
            yield f"the load has changed since the baseline: {option(name)} was {old}, and is {new}"


def _not_compared(cell: Cell, target: str, now: Results) -> str:
    for other in now.cells:
        if replace(other, sizes=cell.sizes) == cell and now.of(other, target):
            names = dict(set(cell.sizes) ^ set(other.sizes))
            return f"its sizes changed: {target}, {cell.words(names)}; now {other.words(names)}"
    return f"in the baseline, but not measured now: {target}, {cell.words()}"


def _version(results: Results, load: str) -> str | None:
    """None where it is not known. Of the releases that saved no versions, the later one has `caveats`."""
    if isinstance(versions := results.about.get("loads"), dict):
        return str(versions[load]) if load in versions else None
    return None if ":" in load else "2" if load == "kubernetes" and "caveats" in results.about else "1"


def _setting(results: Results, name: str) -> str:
    """As the command that made the results says it."""
    default = getattr(BenchPlan(), name)
    try:
        words = shlex.split(str(results.about.get("command", "")))
    except ValueError:
        words = []
    if isinstance(default, bool):
        return "on" if option(name) in words else "off"
    given = dict(pairwise(words))
    return given.get(option(name), f"{default}".removesuffix(".0"))

"""Detects regressions by comparing benchmark results with a saved baseline.

If both have the same first target and others beside it, the ratios to that first target are compared, since
those also hold on another machine. Otherwise each target is compared with its own earlier figures.

The regression gate is monotonic: making a new round worse never improves a verdict. To ensure that, the
baseline alone decides which figures count and how noisy they are.
"""

from __future__ import annotations

import math
import shlex
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from itertools import pairwise, product
from statistics import median
from typing import Any, Final, NamedTuple

from gauntlet.harness.bench.background_loads_option import NAMED_LOADS
from gauntlet.harness.bench.confidence_intervals import (
    LEAST_ROUNDS,
    Noise,
    Spread,
    baseline_reach,
    error_rate,
    unpaired,
    without_stalls,
)
from gauntlet.harness.bench.loads import writes
from gauntlet.harness.bench.plan import LONG, SHORT, BenchPlan, option
from gauntlet.harness.bench.request_loops import NO_RESPONSE
from gauntlet.harness.bench.results import FIGURES, PERCENTILES, Results
from gauntlet.harness.bench.setting_combinations import Cell, parts_of
from gauntlet.harness.text.target_names import for_people

WORSE, NOT_WORSE, UNDECIDED = "worse", "not worse", "undecided"
_SETTINGS: Final = ("auth", "connections", "delay", "processes", "seconds", "tls", "to")  # in no cell
# A median that is worse by such a factor is not put down to noise. Tail latencies vary far more.
BEYOND_NOISE, TAIL_BEYOND_NOISE = 1.6, 5.0
_SUSTAINABLE: Final = 0.7  # of the highest rate that a target kept up with
_NEARLY_ZERO: Final = 1e-9  # takes the place of 0, which has no logarithm


class Change(NamedTuple):
    """The change in one metric of one benchmark configuration since the baseline.

    `before` and `now` are medians, and `ratio` is now divided by before.
    """

    cell: Cell
    target: str
    figure: str
    before: float
    now: float
    ratio: Spread
    verdict: str
    remark: str = ""  # on what the figure is
    gated: bool = True  # whether it decides the exit code

    @property
    def is_doubtful(self) -> bool:
        """Whether it is unclear if this metric has regressed, and `--fail-undecided` fails the benchmark for
        that.

        That option covers only the metrics that all releases of Gauntlet have checked: throughput or p99
        latency, CPU and duration.
        """
        return self.gated and self.verdict == UNDECIDED and self.figure in _judged_figures(self.cell)

    def words(self) -> str:
        what = f"{for_people(self.target)}, {self.cell.words()}: {FIGURES[self.figure].title}{self.remark}"
        ratio = f": {self.ratio} times as much" if 0 < self.ratio.middle < math.inf else ""
        return f"{what} {self.now:,.4g}, was {self.before:,.4g}{ratio}"

    def to_json(self) -> dict[str, Any]:
        return self._asdict() | {"cell": self.cell.to_json(), "ratio": self.ratio.to_json()}


def judged_targets(before: Results, now: Results) -> Sequence[str]:
    together = len(now.targets) > 1 and now.targets[0] == before.targets[0]
    return now.targets[1:] if together else now.targets


def _look(before: Results, now: Results) -> Callable[[Results, Cell, str, str], list[float]]:
    return Results.values if now.targets[0] in judged_targets(before, now) else _ratios


def _ratios(results: Results, cell: Cell, target: str, name: str) -> list[float]:
    """Returns the target's metric in each round, as a ratio to that of the first target.

    A round in which the first target stalled would make the others look better, and is left out if enough
    rounds remain.
    """
    yardstick = {
        sample.round: value
        for sample in results.of(cell, results.targets[0])
        if (value := sample.figures.get(name, 0)) > 0
    }
    steady = without_stalls(list(yardstick.values())) if yardstick else []
    if len(steady) < LEAST_ROUNDS:
        return results.ratios(cell, target, name)
    return [
        sample.figures[name] / yardstick[sample.round]
        for sample in results.of(cell, target)
        if name in sample.figures and yardstick.get(sample.round) in steady
    ]


class _Series(NamedTuple):
    """The baseline's values of one metric, one for each round. `gated` means that a regression in it fails
    the benchmark.
    """

    cell: Cell
    target: str
    figure: str
    values: list[float]
    gated: bool


def is_old(results: Results) -> bool:
    """Returns whether these results were saved by a release up to commit b9f4a6c5.

    Those releases measured in long turns, and left deferred work out of the CPU time and refused requests out
    of the latencies.
    """
    return "turns" not in results.about


def _is_of_an_earlier_release(results: Results) -> bool:
    """Returns whether a release up to 0.4.0 saved these results."""
    return "suspends" not in results.about


def suspended(results: Results) -> bool:
    """Returns whether these results were measured by the method of legacy_alternation.py: the targets
    alternated in short turns, and each one's processes were suspended outside its own turns.
    """
    return turns_of(results) == SHORT and bool(results.about.get("suspends", True))


def had_long_turns(results: Results, series: Cell) -> bool:
    """Returns whether this load was measured on one target after the other (long turns), because alternating
    in short turns distorted it.
    """
    listed = results.about.get("long_turns")
    return isinstance(listed, list) and series.to_json() in listed


def notes_on_methods(before: Results, now: Results) -> Iterator[str]:
    """Yields a sentence for each difference in the measuring method that limits the comparison with the
    baseline.
    """
    if turns_of(before) != turns_of(now):
        yield f"the baseline had {turns_of(before)} turns, and this {turns_of(now)} ones"
    if suspended(before):
        yield (
            "the baseline's targets were suspended between their turns, which makes stalls look shorter and"
            " can slow a leader down: save a new one, without --baseline"
        )
    if _is_of_an_earlier_release(before) and not _is_of_an_earlier_release(now):
        for name in NAMED_LOADS:
            if any(name in cell.beside.split("+") for cell in before.cells):
                yield f"--beside {name} had a slower client in the baseline: save a new one"


def _judged_figures(cell: Cell) -> tuple[str, ...]:
    """Returns the names of the metrics that all releases of Gauntlet have checked for regressions.

    They are CPU, duration, and either p99 latency, if the benchmark configuration `cell` has a fixed rate, or
    else throughput.
    """
    return "p99" if cell.rate else "rate", "cpu", "seconds"


def _series(before: Results, now: Results) -> Iterator[_Series]:
    """Yields the baseline's values for each metric that is to be compared for the targets of `now`."""
    look = _look(before, now)
    for cell, target in product(before.cells, judged_targets(before, now)):
        if not is_old(before) and _is_unsteady(before, cell, target):
            continue
        gated = dict.fromkeys(_judged_figures(cell), True)
        if cell in before.compared:
            for name in before.cost_figures(cell):
                gated.setdefault(name, not is_old(before))
        if "p99" not in _judged_figures(cell) and before.shown(cell, target, "p99") is None:
            gated.pop("p99", None)
        if before.is_never_served(cell, target, "p99"):  # Then only the rate shows further refusals.
            gated["rate"] = True
        if cell.beside and before.is_never_served(cell, target, "p50"):  # An outage has only its duration.
            gated = {"seconds": True}
        if is_old(before) and not is_old(now) and any(before.values(cell, target, "errors")):
            gated["p99"] = False
        lacked_responses = any(NO_RESPONSE in sample.errors for sample in before.of(cell, target))
        if lacked_responses and _is_of_an_earlier_release(before) and not _is_of_an_earlier_release(now):
            # Those counted with their wait, and not as never served.
            gated |= dict.fromkeys(gated.keys() & PERCENTILES.keys(), False)
        for name, is_gated in gated.items():
            values = look(before, cell, target, name)
            if values and median(values) and not before.is_never_served(cell, target, name):
                yield _Series(cell, target, name, _positive(values), is_gated)


def _is_unsteady(before: Results, cell: Cell, target: str) -> bool:
    """Returns whether this fixed-rate configuration is too unstable to compare: `--rates auto` reached its
    rate in too few rounds of the baseline, or the rate is near saturation.
    """
    if not cell.rate or before.about.get("given_rates"):
        return False
    if len(before.of(cell, target)) < min(LEAST_ROUNDS, before.about.get("rounds", 0)):
        return True
    return cell.rate > _SUSTAINABLE * before.saturation(cell, target)


def _planned_series(before: Results, plan: BenchPlan) -> list[_Series]:
    """Returns the baseline's values for each metric that will be compared for the plan's targets."""
    return list(_series(before, Results({"turns": plan.turns}, tuple(plan.names), ())))


def required_cells(before: Results, plan: BenchPlan) -> set[Cell]:
    """Returns the baseline's fixed-rate configurations that are checked for regressions.

    They must be measured again even if a target already falls behind at a lower rate.
    """
    cells = set()
    for series in _planned_series(before, plan):
        if series.cell.rate and not _is_unsteady(before, series.cell, series.target):
            cells.add(series.cell)
    return cells


def _positive(values: Sequence[float]) -> list[float]:
    return [max(value, _NEARLY_ZERO) for value in values]


def _pooled_noise(series: Sequence[_Series]) -> dict[str, Noise]:
    names = {one.figure for one in series}
    return {name: Noise.of(*(one.values for one in series if one.figure == name)) for name in names}


def _beyond_noise(figure: str) -> float:
    return TAIL_BEYOND_NOISE if figure in PERCENTILES else BEYOND_NOISE


def _without_deferred_cpu(results: Results) -> Results:
    samples = []
    for sample in results.samples:
        figures = dict(sample.figures)
        if "cpu" in figures:
            figures["cpu"] -= figures.get("deferred", 0.0)
        samples.append(replace(sample, figures=figures))
    return replace(results, samples=samples)


def changes(before: Results, now: Results, threshold: float, early: bool = False) -> list[Change]:
    """Compares new results with the baseline. Returns a verdict for each metric that both have, and for
    errors where the baseline had none.

    With `early`, uses the wider confidence intervals that are needed to stop measuring early.
    """
    return [
        *_changes(before, now, threshold, early),
        *_changes(before.by_kind, now.by_kind, threshold, early),
    ]


def _changes(before: Results, now: Results, threshold: float, early: bool) -> list[Change]:
    if is_old(before):
        now = _without_deferred_cpu(now)
    found = []
    for cell, target in product(now.cells, judged_targets(before, now)):
        old, new = before.values(cell, target, "errors"), now.values(cell, target, "errors")
        if old and not any(old) and any(new):
            verdict = WORSE if all(new) else UNDECIDED
            errors = median(filter(None, new))
            found.append(Change(cell, target, "errors", 0, errors, Spread(*[math.inf] * 3), verdict))
    look, series = _look(before, now), list(_series(before, now))
    noise, count = _pooled_noise(series), sum(one.gated for one in series)
    for cell, target, name, old, gated in series:
        measured = look(now, cell, target, name)
        if not measured:
            continue
        new = _positive(measured)
        # One figure can fail the gate, so all share that risk. To pass, each has to on its own.
        shared, own = (
            unpaired(old, new, error_rate(figures, len(new) if early else 0), noise[name])
            for figures in (count, 1)
        )
        ratio = shared._replace(high=own.high) if FIGURES[name].lower else shared._replace(low=own.low)
        allowed = threshold
        if min(len(old), len(new)) < LEAST_ROUNDS and name not in _judged_figures(cell):
            allowed = max(threshold, _beyond_noise(name) - 1)
        if name == "memory":
            allowed = (1 + allowed) * _growth_of_data(before, now, cell, target) - 1
        verdict = _verdict(old, new, ratio, FIGURES[name].lower, allowed, _beyond_noise(name))
        remark = f" relative to {for_people(now.targets[0])}" if look is _ratios else ""
        if now.shown(cell, target, name) is None:
            remark += " (of too few latencies)"
        if now.is_never_served(cell, target, name):
            remark += " (a refusal counts as an hour)"
        found.append(Change(cell, target, name, median(old), median(measured), ratio, verdict, remark, gated))
    return found


def _growth_of_data(before: Results, now: Results, cell: Cell, target: str) -> float:
    """Returns the factor by which the target wrote more data than in the baseline because it was faster. The
    result is at least 1.
    """
    old, new = (_look(before, now)(results, cell, target, "rate") for results in (before, now))
    if not (cell.callers and writes(cell.load) and old and new and median(old)):
        return 1.0
    return max(1.0, median(new) / median(old))


def _verdict(
    old: list[float],
    new: list[float],
    ratio: Spread,
    lower: bool,
    threshold: float,
    beyond_noise: float = BEYOND_NOISE,
) -> str:
    """Returns WORSE, NOT_WORSE or UNDECIDED for a metric's new values, compared with the baseline's.

    A metric is worse if its median is worse by more than the threshold, and noise does not explain that. It
    is not worse if its whole confidence interval is within the threshold. `lower` means that less is better.
    """
    sign = 1 if lower else -1
    least, worse, most = sorted(sign * (value - 1) for value in ratio)
    if min(len(old), len(new)) < LEAST_ROUNDS:
        certain = min(new) > max(old) if lower else max(new) < min(old)
    else:
        certain = least > 0 or ratio.middle**sign > beyond_noise
    if worse > threshold and certain:
        return WORSE
    return NOT_WORSE if most <= threshold else UNDECIDED


def sensitivity(before: Results, plan: BenchPlan, threshold: float) -> str:
    """Returns a sentence that estimates, before measuring, the smallest regression in each metric that will
    fail the comparison with the baseline.
    """
    series = _planned_series(before, plan)
    noise, error = _pooled_noise(series), error_rate(sum(one.gated for one in series))
    if series and min(max(len(one.values) for one in series), plan.rounds) < LEAST_ROUNDS:
        return f"with fewer than {LEAST_ROUNDS} rounds on either side, noise alone can fail the gate"
    parts = parts_of(plan)
    least_changes: dict[str, list[float]] = {}
    for cell, _, name, values, gated in series:
        if not gated or not any(part.has(cell) for part in parts):
            continue
        reach = min(baseline_reach(values, plan.rounds, error, noise[name]), math.log(_beyond_noise(name)))
        change = math.exp(reach) - 1 if FIGURES[name].lower else 1 - math.exp(-reach)
        least_changes.setdefault(name, []).append(max(change, threshold))
    if not least_changes:
        return "the baseline has none of these cells for these targets"
    limits = []
    for name, shares in least_changes.items():
        span = " to ".join(dict.fromkeys(f"{share:.0%}" for share in (min(shares), max(shares))))
        limits.append(f"{'rate' if name == 'rate' else FIGURES[name].title} {span}")
    return f"by the baseline's noise, {plan.rounds} rounds detect a regression from: {', '.join(limits)}"


def differences(before: Results, now: Results) -> Iterator[str]:
    """Yields a sentence for each mismatch between the baseline and the new results that hinders their
    comparison, such as a missing measurement or a changed setting.
    """
    look = _look(before, now)
    for target in judged_targets(before, now):
        for cell in (cell for cell in before.cells if before.of(cell, target)):
            is_planned = not cell.rate or before.about.get("given_rates")  # others vary
            if is_planned and not now.of(cell, target):
                yield _not_compared(cell, target, now)
    for cell, target, name, _, gated in _series(before, now):
        if gated and now.of(cell, target) and not look(now, cell, target, name):
            what = f"{for_people(target)}, {cell.words()}: {FIGURES[name].title}"
            yield f"not compared, for lack of figures: {what}"
    for load in dict.fromkeys(cell.load for cell in now.cells if cell in before.cells):
        if len({_version(before, load), _version(now, load)} - {None}) > 1:
            yield f"the load {load} has changed since the baseline: save a new one"
    if "loads" in now.about and "loads" not in before.about and len({cell.load for cell in before.cells}) > 1:
        yield "the baseline's loads shared one store, and now each begins on its own: save a new one"
    for name in _SETTINGS:
        if (old := _setting(before, name)) != (new := _setting(now, name)):
            yield f"the load has changed since the baseline: {option(name)} was {old}, and is {new}"


def turns_of(results: Results) -> str:
    return str(results.about.get("turns", LONG))


def _not_compared(cell: Cell, target: str, now: Results) -> str:
    for other in now.cells:
        if replace(other, sizes=cell.sizes) == cell and now.of(other, target):
            names = dict(set(cell.sizes) ^ set(other.sizes))
            return f"its sizes changed: {for_people(target)}, {cell.words(names)}; now {other.words(names)}"
    return f"in the baseline, but not measured now: {for_people(target)}, {cell.words()}"


def _version(results: Results, load: str) -> str | None:
    """Returns the version of the load with which the results were measured, or None if it is unknown.

    If an early release saved the results without versions, a built-in load has version 1. The exception is
    `kubernetes`, which has version 2 if the results have the field `caveats`.
    """
    if isinstance(versions := results.about.get("loads"), dict):
        return str(versions[load]) if load in versions else None
    return None if ":" in load else "2" if load == "kubernetes" and "caveats" in results.about else "1"


def _setting(results: Results, name: str) -> str:
    """Returns the value of an option in the command line that produced the results, or its default, as
    text.
    """
    default = getattr(BenchPlan(), name)
    try:
        words = shlex.split(str(results.about.get("command", "")))
    except ValueError:
        words = []
    if isinstance(default, bool):
        return "on" if option(name) in words else "off"
    given = dict(pairwise(words))
    return given.get(option(name), f"{default}".removesuffix(".0"))

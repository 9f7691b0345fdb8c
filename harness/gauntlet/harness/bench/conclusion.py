"""Is a target faster than the first? In a word, in a sentence, and as a chart of the ratios' intervals."""

from __future__ import annotations

import math
import textwrap
from collections import Counter
from collections.abc import Iterator, Sequence
from html import escape
from typing import Final, NamedTuple

from gauntlet.harness.bench.cells import Cell, members, parts_of
from gauntlet.harness.bench.intervals import LEAST_ROUNDS, Spread, error_rate, t_quantile
from gauntlet.harness.bench.plan import BenchPlan
from gauntlet.harness.bench.results import FIGURES, Results

MARGIN: Final = 0.05
FASTER, SLOWER, SAME, NOISY = "faster", "slower", f"the same within {MARGIN:.0%}", "too noisy to tell"
HIGHER, LOWER = "higher", "lower"
USUAL_NOISE: Final = 0.05  # between the ratios of two rounds
SUSPECT: Final = 1.25  # An undecided cost that differs by this factor is worth further rounds.
_COLOURS: Final = {FASTER: "var(--good)", SLOWER: "var(--bad)", SAME: "var(--text)", NOISY: "var(--soft)"}
_SHORT: Final = {SAME: "same", NOISY: "too noisy"}
_LABELS, _AXIS, _NUMBERS, _ROW, _LETTER = 330, 520, 300, 22, 7  # pixels


class Ratio(NamedTuple):
    """The speed of a target in one cell, relative to the first target."""

    cell: Cell
    name: str
    speed: Spread
    rounds: int

    @property
    def word(self) -> str:
        return word_for(self.speed)


class CostRatio(NamedTuple):
    """A target's tail latency, CPU or memory in one cell, relative to the first target. Less is better."""

    figure: str
    ratio: Spread

    @property
    def word(self) -> str:
        word = word_for(self.ratio)
        return {FASTER: HIGHER, SLOWER: LOWER}.get(word, word)

    @property
    def title(self) -> str:
        in_words = {"max": "the longest wait", "seconds": "the activity's duration"}
        return in_words.get(self.figure, FIGURES[self.figure].title)

    def __str__(self) -> str:
        return f"{self.ratio} {_SHORT.get(self.word, self.word)}"


def costs(results: Results, cell: Cell, target: str) -> list[CostRatio]:
    """Returns the ratios beside the speed. A latency that is a refusal on both targets has none."""
    found = []
    for name in results.cost_figures(cell):
        if all(results.is_never_served(cell, side, name) for side in (results.targets[0], target)):
            continue
        if ratio := results.ratio(cell, target, name):
            found.append(CostRatio(name, ratio))
    return found


def sensitivity(plan: BenchPlan) -> str:
    """Returns a sentence on the least difference in speed that the planned rounds can show."""
    if plan.rounds < LEAST_ROUNDS:
        return f"fewer than {LEAST_ROUNDS} rounds can show no difference between the targets"
    cells = sum(part.count_cells(plan, climbed_rates=1) for part in parts_of(plan))
    quantile = t_quantile(error_rate(cells * (len(plan.targets) - 1)), plan.rounds - 1)
    least = max(MARGIN, math.exp(quantile * USUAL_NOISE / math.sqrt(plan.rounds)) - 1)
    return f"if rounds vary by {USUAL_NOISE:.0%}, {plan.rounds} detect a difference in speed from {least:.0%}"


def word_for(speed: Spread) -> str:
    """A difference needs an interval without 1, and an estimate beyond the margin."""
    most = 1 + MARGIN
    if speed.low >= 1 / most and speed.high <= most:
        return SAME
    if speed.low > 1 and speed.middle > most:
        return FASTER
    return SLOWER if speed.high < 1 and speed.middle < 1 / most else NOISY


def ratios(results: Results, early: bool = False) -> dict[str, list[Ratio]]:
    """By target, for all but the first. early: with the wider intervals that may end a cell's rounds."""
    found: dict[str, list[Ratio]] = {}
    sizes = len({cell.nodes for cell in results.cells}) > 1
    for cell in results.compared:
        figure = results.speed_figure(cell)
        name = (
            cell.words(results.varied) + f": {figure}" * bool(cell.rate) + f", {members(cell.nodes)}" * sizes
        )
        for target in results.targets[1:]:
            if speed := results.speed(cell, target, early):
                rounds = len(results.bounded_ratios(cell, target, figure))
                found.setdefault(target, []).append(Ratio(cell, name, speed, rounds))
    return found


def undecided(results: Results) -> set[Cell]:
    """Those that are worth another round."""
    found = set()
    for target, its in ratios(results, early=True).items():
        for ratio in its:
            noisy = [cost.ratio.middle for cost in costs(results, ratio.cell, target) if cost.word == NOISY]
            if ratio.word == NOISY or any(not 1 / SUSPECT < estimate < SUSPECT for estimate in noisy):
                found.add(ratio.cell)
    return found


def conclusions(results: Results) -> dict[str, str]:
    """A sentence for each target but the first."""
    return {
        name: "; ".join([_conclusion(name, results.targets[0], its), *_cost_differences(results, name, its)])
        for name, its in ratios(results).items()
    }


def _cost_differences(results: Results, target: str, its: Sequence[Ratio]) -> list[str]:
    """Returns a clause for each figure beside the speed that is higher or lower."""
    differing = [
        cost for ratio in its for cost in costs(results, ratio.cell, target) if cost.word in (HIGHER, LOWER)
    ]
    if len(its) == 1:
        return [f"{cost.title} is {cost.word}: {cost.ratio}" for cost in differing]
    counts = Counter(f"{cost.title} is {cost.word}" for cost in differing)
    return [f"{clause} in {count}" for clause, count in counts.items()]


def _conclusion(target: str, first: str, its: Sequence[Ratio]) -> str:
    if max(ratio.rounds for ratio in its) < LEAST_ROUNDS:
        return f"Too few rounds to compare {target} with {first}: at least {LEAST_ROUNDS} are needed"
    if len(its) > 1:
        counts = Counter(ratio.word for ratio in its)
        said = ", ".join(f"{word} in {counts[word]}" for word in _COLOURS if counts[word])
        return f"{target} against {first}, in {len(its)} measurements: {said}"
    word, speed = its[0].word, f"{its[0].speed} times its speed"
    if word == NOISY:
        return f"Too noisy to tell {target} from {first}: {speed}"
    if word == SAME:
        return f"{target} is the same as {first} within {MARGIN:.0%}: {speed}"
    return f"{target} is {word} than {first}: {speed}"


def _reach(its: Sequence[Ratio]) -> int:
    """The chart goes so many doublings to either side of 1. Intervals may go further."""
    return max(1, math.ceil(max(abs(math.log2(ratio.speed.middle)) for ratio in its) + 0.2))


def _place(value: float, reach: int) -> float:
    """From 0 to 1."""
    return (math.log2(min(max(value, 2.0**-reach), 2.0**reach)) / reach + 1) / 2


def text_chart(its: Sequence[Ratio], width: int) -> Iterator[str]:
    """`o` is the estimate, and the dashes are its interval."""
    reach, names = _reach(its), max(len(ratio.name) for ratio in its)
    words = [f"{ratio.speed.middle:.2f} {_SHORT.get(ratio.word, ratio.word)}" for ratio in its]
    room = width - max(map(len, words)) - 4
    if room - names < 15:  # then a name has a line of its own
        names = 0
    columns = max(9, min(41, room - names)) - 1 | 1
    yield f"{'':{names}}  {f'1/{2**reach}':{columns // 2}}1{2**reach:>{columns // 2}}"
    for ratio, word in zip(its, words, strict=True):
        middle, low, high = (round(_place(value, reach) * (columns - 1)) for value in ratio.speed)
        bar = [" "] * low + ["-"] * (high - low + 1) + [" "] * (columns - high - 1)
        bar[0] = "<" if ratio.speed.low < 2.0**-reach else bar[0]
        bar[-1] = ">" if ratio.speed.high > 2.0**reach else bar[-1]
        bar[columns // 2], bar[middle] = "|", "o"
        yield from () if names else textwrap.wrap(ratio.name, width)
        yield f"{ratio.name if names else '':{names}}  {''.join(bar)}  {word}"


def svg_chart(its: Sequence[Ratio]) -> str:
    reach, height = _reach(its), _ROW * (len(its) + 1)
    labels = max(_LABELS, _LETTER * max(len(ratio.name) for ratio in its) + 20)

    def x(value: float) -> str:
        return f"{labels + _AXIS * _place(value, reach):.1f}"

    parts = []
    for power in range(-reach, reach + 1):
        at, colour = x(2.0**power), "var(--line)" if power else "var(--text)"
        parts.append(f'<path d="M{at} {_ROW}V{height}" stroke="{colour}"/>')
        parts.append(f'<text x="{at}" y="14" text-anchor="middle">{2.0**power:.3g}&times;</text>')
    for number, ratio in enumerate(its, 1):
        y, colour, speed = _ROW * number + _ROW // 2, _COLOURS[ratio.word], ratio.speed
        parts += [
            f'<text x="{labels - 20}" y="{y + 4}" text-anchor="end">{escape(ratio.name)}</text>',
            f'<path d="M{x(speed.low)} {y}H{x(speed.high)}" stroke="{colour}" stroke-width="3"/>',
            f'<circle cx="{x(speed.middle)}" cy="{y}" r="5" fill="{colour}"/>',
            f'<text x="{labels + _AXIS + 20}" y="{y + 4}" fill="{colour}">{speed} {ratio.word}</text>',
        ]
        if speed.low < 2.0**-reach:
            parts.append(f'<path d="M{x(speed.low)} {y - 5}l-8 5l8 5z" fill="{colour}"/>')
        if speed.high > 2.0**reach:
            parts.append(f'<path d="M{x(speed.high)} {y - 5}l8 5l-8 5z" fill="{colour}"/>')
    return (
        f'<svg viewBox="0 0 {labels + _AXIS + _NUMBERS} {height}" font-size="13" fill="currentColor"'
        f' role="img" aria-label="Speed ratios, with their confidence intervals">{"".join(parts)}</svg>'
    )

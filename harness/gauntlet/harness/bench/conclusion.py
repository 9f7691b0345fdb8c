"""Concludes whether each benchmark target is faster than the first one, and draws a chart of the speed ratios
with their confidence intervals.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from html import escape
from typing import Final, NamedTuple

from gauntlet.harness.bench.confidence_intervals import Spread
from gauntlet.harness.bench.results import Results
from gauntlet.harness.bench.setting_combinations import Cell, members

MARGIN: Final = 0.05
FASTER, SLOWER, SAME, NOISY = "faster", "slower", f"the same within {MARGIN:.0%}", "too noisy to tell"
HIGHER, LOWER = "higher", "lower"
UNRELIABLE: Final = "unreliable"
SUSPECT: Final = 1.25  # An undecided cost that differs by this factor is worth further rounds.
_COLOURS: Final = {FASTER: "var(--good)", SLOWER: "var(--bad)", SAME: "var(--text)"}
SHORT_WORDS: Final = {SAME: "same", NOISY: "too noisy"}
_LABELS, _AXIS, _NUMBERS, _ROW, _LETTER = 330, 520, 300, 22, 7  # pixels


class Ratio(NamedTuple):
    """The speed of a target in one benchmark configuration, relative to the first target."""

    cell: Cell
    name: str
    speed: Spread
    rounds: int

    @property
    def word(self) -> str:
        return word_for(self.speed)


class CostRatio(NamedTuple):
    """A target's tail latency, CPU or memory in one benchmark configuration, relative to the first target.
    Less is better.
    """

    figure: str
    ratio: Spread

    @property
    def word(self) -> str:
        word = word_for(self.ratio)
        return {FASTER: HIGHER, SLOWER: LOWER}.get(word, word)


def costs(results: Results, cell: Cell, target: str) -> list[CostRatio]:
    """Returns the target's tail latency, CPU and memory as ratios to those of the first target.

    A latency percentile is left out if it falls on refused requests for both targets.
    """
    found = []
    for name in results.cost_figures(cell):
        if all(results.is_never_served(cell, side, name) for side in (results.targets[0], target)):
            continue
        if ratio := results.ratio(cell, target, name):
            found.append(CostRatio(name, ratio))
    return found


def word_for(speed: Spread) -> str:
    """Classifies a speed ratio as FASTER, SLOWER, SAME or NOISY.

    A difference requires a confidence interval that excludes 1, and an estimate beyond the margin.
    """
    most = 1 + MARGIN
    if speed.low >= 1 / most and speed.high <= most:
        return SAME
    if speed.low > 1 and speed.middle > most:
        return FASTER
    return SLOWER if speed.high < 1 and speed.middle < 1 / most else NOISY


def shown_word(results: Results, figure: str, word: str) -> str:
    """Returns the conclusion to display for a metric: `word`, or "unreliable" if the machine was busy and the
    metric is not CPU time.
    """
    return UNRELIABLE if results.was_busy and figure != "cpu" else word


def ratios(results: Results, early: bool = False) -> dict[str, list[Ratio]]:
    """Returns the speed ratios to the first target, by name of each other target.

    With `early`, uses the wider confidence intervals that are needed to stop measuring early.
    """
    found: dict[str, list[Ratio]] = {}
    sizes = len({cell.nodes for cell in results.cells}) > 1
    for cell in results.compared:
        figure = results.speed_figure(cell)
        name = cell.words(results.varied)
        if cell.rate:
            name += f": {figure}"
        if sizes:
            name += f", {members(cell.nodes)}"
        for target in results.targets[1:]:
            if speed := results.speed(cell, target, early):
                rounds = len(results.bounded_ratios(cell, target, figure))
                found.setdefault(target, []).append(Ratio(cell, name, speed, rounds))
    return found


def undecided(results: Results) -> set[Cell]:
    """Returns the benchmark configurations whose comparison is still too noisy, and so worth another
    round.
    """
    found = set()
    for target, its in ratios(results, early=True).items():
        for ratio in its:
            noisy = [cost.ratio.middle for cost in costs(results, ratio.cell, target) if cost.word == NOISY]
            if ratio.word == NOISY or any(not 1 / SUSPECT < estimate < SUSPECT for estimate in noisy):
                found.add(ratio.cell)
    return found


def _reach(its: Sequence[Ratio]) -> int:
    """Returns the smallest n, plus a margin, for which a chart axis from 2**-n to 2**n holds all the speed
    ratios in `its`. Their confidence intervals may extend further.
    """
    return max(1, math.ceil(max(abs(math.log2(ratio.speed.middle)) for ratio in its) + 0.2))


def _place(value: float, reach: int) -> float:
    """Returns the position, from 0 to 1, of a ratio on a logarithmic axis from 2**-reach to 2**reach."""
    return (math.log2(min(max(value, 2.0**-reach), 2.0**reach)) / reach + 1) / 2


def svg_chart(its: Sequence[Ratio], was_busy: bool = False) -> str:
    """Returns an SVG chart of the speed ratios. If the machine was busy, all are labelled unreliable instead
    of faster or slower.
    """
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
        word = UNRELIABLE if was_busy else ratio.word
        y, colour, speed = _ROW * number + _ROW // 2, _COLOURS.get(word, "var(--soft)"), ratio.speed
        parts += [
            f'<text x="{labels - 20}" y="{y + 4}" text-anchor="end">{escape(ratio.name)}</text>',
            f'<path d="M{x(speed.low)} {y}H{x(speed.high)}" stroke="{colour}" stroke-width="3"/>',
            f'<circle cx="{x(speed.middle)}" cy="{y}" r="5" fill="{colour}"/>',
            f'<text x="{labels + _AXIS + 20}" y="{y + 4}" fill="{colour}">{speed} {word}</text>',
        ]
        if speed.low < 2.0**-reach:
            parts.append(f'<path d="M{x(speed.low)} {y - 5}l-8 5l8 5z" fill="{colour}"/>')
        if speed.high > 2.0**reach:
            parts.append(f'<path d="M{x(speed.high)} {y - 5}l8 5l-8 5z" fill="{colour}"/>')
    return (
        f'<svg viewBox="0 0 {labels + _AXIS + _NUMBERS} {height}" font-size="13" fill="currentColor"'
        f' role="img" aria-label="Speed ratios, with their confidence intervals">{"".join(parts)}</svg>'
    )

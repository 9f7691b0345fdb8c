"""Is a target faster than the first? In a sentence, and as a chart of the ratios with their spread."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from html import escape
from statistics import geometric_mean
from typing import Final, NamedTuple

from gauntlet.harness.bench.results import Spread

FASTER, SLOWER, SAME = "faster", "slower", "no measurable difference"
LEAST_ROUNDS: Final = 3
LEAST_DIFFERENCE: Final = 1.05
_COLOURS: Final = {FASTER: "var(--good)", SLOWER: "var(--bad)", SAME: "var(--soft)"}
_LABELS, _AXIS, _NUMBERS, _ROW = 330, 560, 260, 22  # pixels


class Ratio(NamedTuple):
    """The speed of a target in one measurement, relative to the first target."""

    name: str
    speed: Spread
    rounds: int

    @property
    def word(self) -> str:
        """A difference needs every round on the same side."""
        speed = self.speed
        if self.rounds >= LEAST_ROUNDS and speed.low > 1 and speed.middle >= LEAST_DIFFERENCE:
            return FASTER
        if self.rounds >= LEAST_ROUNDS and speed.high < 1 and speed.middle <= 1 / LEAST_DIFFERENCE:
            return SLOWER
        return SAME


def conclusion(target: str, first: str, ratios: Sequence[Ratio]) -> str:
    counts, total = Counter(each.word for each in ratios), len(ratios)
    if max(each.rounds for each in ratios) < LEAST_ROUNDS:
        return f"Too few rounds to compare {target} with {first}: at least {LEAST_ROUNDS} are needed"
    if counts[SAME] == total:
        return f"No measurable difference between {target} and {first}"
    most, other = (FASTER, SLOWER) if counts[FASTER] >= counts[SLOWER] else (SLOWER, FASTER)
    mean = geometric_mean(each.speed.middle for each in ratios)
    if total == 1:
        return f"{target} is {most} than {first}: {mean:.2f} times its speed"
    rest = "".join(f", {word} in {counts[word]}" for word in (other, SAME) if counts[word])
    said = f"{target} is {most} than {first} in {counts[most]} of {total} measurements{rest}"
    return f"{said}; {mean:.2f} times its speed in the geometric mean"


def _reach(ratios: Sequence[Ratio]) -> int:
    """The chart goes so many doublings to either side of 1."""
    furthest = max(abs(math.log2(value)) for each in ratios for value in each.speed)
    return max(1, math.ceil(furthest))


def _place(value: float, reach: int) -> float:
    """From 0 to 1."""
    return (math.log2(value) / reach + 1) / 2


def text_chart(ratios: Sequence[Ratio], width: int) -> Iterator[str]:
    """`o` is the median, and the dashes reach from the worst round to the best."""
    reach, names = _reach(ratios), max(len(each.name) for each in ratios)
    columns = max(15, min(41, width - names - len("  00.00 slower  "))) - 1 | 1
    yield f"{'':{names}}  {f'1/{2**reach}':{columns // 2}}1{2**reach:>{columns // 2}}"
    for each in ratios:
        middle, low, high = (round(_place(value, reach) * (columns - 1)) for value in each.speed)
        bar = [" "] * low + ["-"] * (high - low + 1) + [" "] * (columns - high - 1)
        bar[columns // 2], bar[middle] = "|", "o"
        word = "" if each.word == SAME else each.word
        yield f"{each.name:{names}}  {''.join(bar)}  {each.speed.middle:.2f} {word}".rstrip()


def svg_chart(ratios: Sequence[Ratio]) -> str:
    reach, height = _reach(ratios), _ROW * (len(ratios) + 1)

    def x(value: float) -> str:
        return f"{_LABELS + _AXIS * _place(value, reach):.1f}"

    parts = []
    for power in range(-reach, reach + 1):
        at, colour = x(2.0**power), "var(--line)" if power else "var(--text)"
        parts.append(f'<path d="M{at} {_ROW}V{height}" stroke="{colour}"/>')
        parts.append(f'<text x="{at}" y="14" text-anchor="middle">{2.0**power:.3g}&times;</text>')
    for number, each in enumerate(ratios, 1):
        y, colour, speed = _ROW * number + _ROW // 2, _COLOURS[each.word], each.speed
        parts += [
            f'<text x="{_LABELS - 20}" y="{y + 4}" text-anchor="end">{escape(each.name)}</text>',
            f'<path d="M{x(speed.low)} {y}H{x(speed.high)}" stroke="{colour}" stroke-width="3"/>',
            f'<circle cx="{x(speed.middle)}" cy="{y}" r="5" fill="{colour}"/>',
            f'<text x="{_LABELS + _AXIS + 20}" y="{y + 4}" fill="{colour}">',
            f"{speed.middle:.2f} {each.word}</text>",
        ]
    return (
        f'<svg viewBox="0 0 {_LABELS + _AXIS + _NUMBERS} {height}" font-size="13" fill="currentColor"'
        f' role="img" aria-label="Speed ratios, with the range of the rounds">{"".join(parts)}</svg>'
    )

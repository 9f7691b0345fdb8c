"""Draws the chart of latency over time for one benchmark configuration, with its background activities
marked.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from html import escape

from gauntlet.harness.bench.results import NEVER_MS, Results, Sample
from gauntlet.harness.bench.setting_combinations import Cell
from gauntlet.harness.report.log_scale_chart import COLOURS
from gauntlet.harness.text.target_names import for_people

# Pixels. Refusals are drawn in a row above the plot, and the legend has rows below it.
_LEFT, _WIDTH, _RIGHT, _TOP, _HEIGHT, _ROW = 80, 940, 30, 34, 220, 30
_BOTTOM = _TOP + _HEIGHT


class _Axes:
    """The axes of the latency chart. Time is linear, and latency is logarithmic over whole decades."""

    def __init__(self, samples: Sequence[Sample]) -> None:
        times = [seconds for sample in samples for seconds, _ in sample.timeline]
        times += [span.seconds for sample in samples for span in sample.activities]
        waits = [ms for sample in samples for _, ms in sample.timeline if 0 < ms < NEVER_MS] or [1.0]
        self._first, self._last = min(0.0, *times), max(0.01, *times)
        self._lowest = math.floor(math.log10(min(waits)))
        self._highest = math.floor(math.log10(max(waits))) + 1

    def x(self, seconds: float) -> float:
        return round(_LEFT + _WIDTH * (seconds - self._first) / (self._last - self._first), 1)

    def y(self, ms: float) -> float:
        return round(_BOTTOM - _HEIGHT * (math.log10(ms) - self._lowest) / (self._highest - self._lowest), 1)

    def grid(self) -> Iterator[str]:
        for decade in range(self._lowest, self._highest + 1):
            y = self.y(10.0**decade)
            yield f'<path d="M{_LEFT} {y}h{_WIDTH}" stroke="var(--line)"/>'
            yield f'<text x="{_LEFT - 8}" y="{y + 4}" text-anchor="end">{10.0**decade:,g} ms</text>'
        length = self._last - self._first
        unit = 10.0 ** math.floor(math.log10(length / 10))
        step = next(unit * factor for factor in (1, 2, 5, 10) if length / (unit * factor) < 12)
        for number in range(math.ceil(self._first / step), math.floor(self._last / step) + 1):
            x = self.x(number * step)
            yield f'<path d="M{x} {_TOP}v{_HEIGHT}" stroke="var(--line)"/>'
            yield f'<text x="{x}" y="{_BOTTOM + 16}" text-anchor="middle">{number * step:g} s</text>'


def latency_chart(results: Results, cell: Cell) -> str:
    """Returns an SVG chart of latency over time, for each target's median round by p99. Returns "" if no
    round recorded latency over time.
    """
    samples = []
    for target in results.targets:
        rounds = [sample for sample in results.of(cell, target) if sample.timeline]
        rounds.sort(key=lambda sample: sample.figures.get("p99", 0.0))
        if rounds:
            samples.append(rounds[len(rounds) // 2])
    if not samples:
        return ""
    axes = _Axes(samples)
    parts = list(axes.grid())
    if any(ms >= NEVER_MS for sample in samples for _, ms in sample.timeline):
        parts.append(f'<text x="{_LEFT - 8}" y="16" text-anchor="end">refused</text>')
    start, y = axes.x(0.0), _BOTTOM + 10
    for sample in samples:
        place = results.targets.index(sample.target)
        colour = COLOURS[place % len(COLOURS)]
        parts += _curve(sample, axes, colour, refusals_at=8 + 6 * (place % 4))
        name = escape(f"{for_people(sample.target)}, round {sample.round}")
        if not sample.activities:
            y += _ROW
            parts.append(f'<text x="{start}" y="{y}" fill="{colour}">{name}</text>')
        for label, seconds in sample.activities:
            y += _ROW
            box = f'x="{start}" width="{max(axes.x(seconds) - start, 1):.1f}" fill="{colour}"'
            parts += [
                f'<rect {box} y="{_TOP}" height="{_HEIGHT}" opacity=".07"/>',
                f'<rect {box} y="{y + 5}" height="5"/>',
                f'<text x="{start}" y="{y}" fill="{colour}">{name}: {escape(label)}, {seconds:.2f} s</text>',
            ]
    return (
        f'<svg viewBox="0 0 {_LEFT + _WIDTH + _RIGHT} {y + 16}" font-size="13" fill="currentColor" role="img"'
        f' aria-label="Latency over time">{"".join(parts)}</svg>'
    )


def _curve(sample: Sample, axes: _Axes, colour: str, refusals_at: int) -> Iterator[str]:
    """Yields the SVG elements that plot latency over time for one benchmark measurement.

    The line has gaps where requests were refused, and each such time gets a dot at the y coordinate
    `refusals_at`.
    """
    path = []
    is_broken = True
    for seconds, ms in sample.timeline:
        if ms >= NEVER_MS:
            is_broken = True
            yield f'<circle cx="{axes.x(seconds)}" cy="{refusals_at}" r="2.5" fill="{colour}"/>'
        elif ms > 0:
            point = f"{axes.x(seconds)} {axes.y(ms)}"
            path.append(f"M{point}h0" if is_broken else f"L{point}")
            is_broken = False
    stroke = f'stroke="{colour}" stroke-width="1.8" stroke-linecap="round"'
    yield f'<path d="{"".join(path)}" fill="none" {stroke}/>'

"""Curves on logarithmic axes as SVG, without any library."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from html import escape
from typing import Final, NamedTuple

Curve = Sequence[tuple[float, float]]

WIDTH: Final = 430
HEIGHT: Final = 280
LEFT: Final = 72  # of a panel, for the numbers of the vertical axis
TOP: Final = 40
BELOW: Final = 56
GAP: Final = 26
COLOURS: Final = ("#2f7ed8", "#d9662b", "#2a9d6f", "#a35fc0", "#b8860b", "#c0394b", "#5b7083")
"""The colours of the curves, chosen to be readable on white and on black."""


class Panel(NamedTuple):
    title: str
    across: str  # what the horizontal axis counts
    up: str
    curves: Mapping[str, Curve]  # points above 0


def draw(panels: Sequence[Panel], *, alone: bool = False) -> str:
    """Returns an SVG image with the panels side by side.

    It inherits the colours of the page that embeds it. With `alone` it has its own, for a standalone file.
    """
    width = len(panels) * (LEFT + WIDTH + GAP)
    colours = ' style="background:#fff;color:#1b2430"' if alone else ""
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {TOP + HEIGHT + BELOW}" '
        f'font-family="system-ui, sans-serif" font-size="12" fill="currentColor"{colours}>',
    ]
    for number, panel in enumerate(panels):
        parts.append(f'<g transform="translate({number * (LEFT + WIDTH + GAP) + LEFT},{TOP})">')
        parts += _panel(panel)
        parts.append("</g>")
    return "\n".join([*parts, "</svg>", ""])


def _panel(panel: Panel) -> list[str]:
    """Returns the SVG elements of one panel. Points at 0 are left out, since a logarithmic axis cannot show
    them.
    """
    given = panel.curves.items()
    panel = panel._replace(
        curves={name: [point for point in curve if min(point) > 0] for name, curve in given}
    )
    points = [point for curve in panel.curves.values() for point in curve] or [(1.0, 1.0)]
    across, up = ([point[axis] for point in points] for axis in (0, 1))
    left, right = _ends(across)
    low, high = _ends(up)

    def x(value: float) -> float:
        return round(math.log(value / left) / math.log(right / left) * WIDTH, 1)

    def y(value: float) -> float:
        return round(HEIGHT - math.log(value / low) / math.log(high / low) * HEIGHT, 1)

    parts = [f'<text y="-16" font-size="15" font-weight="600">{escape(panel.title)}</text>']
    for value in _ticks(low, high):
        parts.append(f'<path d="M0 {y(value)}h{WIDTH}" stroke="currentColor" stroke-opacity=".15"/>')
        parts.append(f'<text x="-8" y="{y(value) + 4}" text-anchor="end">{_short(value)}</text>')
    for value in _ticks(left, right):
        parts.append(f'<path d="M{x(value)} 0v{HEIGHT}" stroke="currentColor" stroke-opacity=".15"/>')
        parts.append(f'<text x="{x(value)}" y="{HEIGHT + 18}" text-anchor="middle">{_short(value)}</text>')
    # The names stand in the corner that is furthest from all points.
    corner_x, corner_y, anchor = max(
        (
            (across, up, anchor)
            for up in (18, HEIGHT + 8 - 17 * len(panel.curves))
            for across, anchor in ((10, "start"), (WIDTH - 10, "end"))
        ),
        key=lambda corner: min(math.dist(corner[:2], (x(a), y(b))) for a, b in points),
    )
    for number, (name, curve) in enumerate(panel.curves.items()):
        colour = COLOURS[number % len(COLOURS)]
        line = " ".join(f"{x(a)},{y(b)}" for a, b in curve)
        parts.append(f'<polyline points="{line}" fill="none" stroke="{colour}" stroke-width="2.5"/>')
        parts += [
            f'<circle cx="{x(a)}" cy="{y(b)}" r="3.5" fill="{colour}">'
            f"<title>{escape(name)}: {b:,.4g} {escape(panel.up)} at {a:,.0f} {escape(panel.across)}</title>"
            "</circle>"
            for a, b in curve
        ]
        parts.append(
            f'<text x="{corner_x}" y="{corner_y + 17 * number}" text-anchor="{anchor}" fill="{colour}" '
            f'font-weight="600">{escape(name)}</text>'
        )
    parts.append(
        f'<text x="{WIDTH / 2}" y="{HEIGHT + 40}" text-anchor="middle">{escape(panel.across)}</text>'
    )
    parts.append(f'<text x="{WIDTH}" y="-16" text-anchor="end">{escape(panel.up)}</text>')
    return parts


def _ends(values: Sequence[float]) -> tuple[float, float]:
    """Returns the limits of a logarithmic axis: the range of the values plus a margin, so that it is never
    empty.
    """
    low, high = min(values) / 1.15, max(values) * 1.15
    return (low, high) if high > 3 * low else (low / 1.6, high * 1.6)


def _ticks(low: float, high: float) -> list[float]:
    """Returns the ticks of a logarithmic axis: 1, 2 and 5 times each power of ten, or only the powers for a
    wide range.
    """
    decades = range(math.floor(math.log10(low)), math.ceil(math.log10(high)) + 1)
    steps = (1, 2, 5) if high < low * 2000 else (1,)
    every = [step * 10.0**decade for decade in decades for step in steps]
    return [value for value in every if low <= value <= high]


def _short(value: float) -> str:
    for unit, name in ((1e6, "M"), (1e3, "k")):
        if value >= unit:
            return f"{value / unit:g}{name}"
    return f"{value:g}"

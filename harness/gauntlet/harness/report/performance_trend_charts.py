"""Throughput, latency and outages over a series of runs or epochs, as SVG."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from gauntlet.harness.report.html_elements import text

MEASURES: Final = (
    ("ok_per_second", "successful operations", "/s"),
    ("p99_ms", "p99 latency", " ms"),
    ("outage_seconds", "unavailable", " s"),
)
_WIDTH, _HEIGHT, _MARGIN = 300, 64, 6  # of a trend, in pixels


class Point(NamedTuple):
    """One run or epoch in a trend chart. `service` has its performance figures from the check `stats`, and
    `link` is a URL.
    """

    service: Mapping[str, float]
    state: str
    name: str
    link: str


def trends(series: Sequence[Point]) -> str:
    """Returns HTML charts of throughput, latency and downtime for a series of at least two points, given
    oldest first.
    """
    return "".join(_trend(series, *measure) for measure in MEASURES)


def _trend(series: Sequence[Point], measure: str, words: str, unit: str) -> str:
    """Returns an SVG line chart of one measure over the series, with each point in the colour of its
    verdict.
    """
    values = [point.service[measure] for point in series]
    top = max(values) or 1
    step = (_WIDTH - 2 * _MARGIN) / (len(series) - 1)
    places = [
        (_MARGIN + number * step, _HEIGHT - _MARGIN - value / top * (_HEIGHT - 2 * _MARGIN))
        for number, value in enumerate(values)
    ]
    line = " ".join(f"{x:.1f},{y:.1f}" for x, y in places)
    points = "".join(
        f'<a href="{point.link}"><circle class="{text(point.state)}" cx="{x:.1f}" cy="{y:.1f}"'
        f' r="{min(3.5, max(step / 2, 1)) if point.state == "valid" else 3.5:g}">'
        f"<title>{value:,.1f}{unit}, {text(point.state)}, {text(point.name)}</title></circle></a>"
        for point, value, (x, y) in zip(series, values, places, strict=True)
    )
    last = f"{values[-1]:,.{0 if values[-1] >= 100 else 1}f}{unit}"
    return (
        f"<figure><figcaption>{words} <b>{last}</b></figcaption>"
        f'<svg viewBox="0 0 {_WIDTH} {_HEIGHT}" role="img" aria-label="{words}, newest {last}, at most'
        f' {top:,.1f}{unit}"><line x1="0" x2="{_WIDTH}" y1="{_HEIGHT - _MARGIN}" y2="{_HEIGHT - _MARGIN}"/>'
        f'<polyline points="{line}"/>{points}</svg></figure>'
    )

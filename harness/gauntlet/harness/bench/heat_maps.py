"""Draws heat maps for a benchmark that varies two sizes: each target's throughput, and its speed relative to
the first target.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from html import escape
from typing import Final, NamedTuple

from gauntlet.harness.bench.conclusion import FASTER, SLOWER, shown_word, word_for
from gauntlet.harness.bench.results import Results
from gauntlet.harness.bench.setting_combinations import SIZES, Cell
from gauntlet.harness.text.target_names import for_people

_IN_FLIGHT: Final = "in_flight"
_PALEST, _DEEPEST = 8, 70  # per cent of a color
_DEEPEST_RATIO: Final = 2.0


class Sweep(NamedTuple):
    """A grid of closed-loop benchmark configurations that differ only in the two settings `down` and
    `across`. `cells` maps each pair of values to its configuration.
    """

    title: str
    down: str
    across: str
    cells: Mapping[tuple[int, int], Cell]


class _Field(NamedTuple):
    text: str
    color: str = "--ok"
    strength: float | None = None  # from 0 to 1; None is no color


def sweeps(results: Results) -> Iterator[Sweep]:
    """Yields a grid of configurations for each closed-loop load, over the first two size settings that vary.

    If only one size varies, the number of callers is the second dimension. Each value of a further dimension
    gets its own grid.
    """
    by_load: dict[Cell, list[Cell]] = {}
    for cell in results.cells:
        if cell.callers:
            by_load.setdefault(replace(cell.series, sizes=()), []).append(cell)
    for load, cells in by_load.items():
        varied = [name for name in (*SIZES, _IN_FLIGHT) if len({_value(cell, name) for cell in cells}) > 1]
        if len(varied) < 2:
            continue
        down, across, *further = varied
        grids: dict[str, dict[tuple[int, int], Cell]] = {}
        for cell in cells:
            like = replace(cell, callers=0) if across == _IN_FLIGHT else cell
            title = f"{like.words(further)}, {results.size(load.nodes)}"
            grids.setdefault(title, {})[_value(cell, down), _value(cell, across)] = cell
        yield from (Sweep(title, down, across, grid) for title, grid in grids.items())


def heat_maps(results: Results) -> Iterator[str]:
    """Yields the HTML for each grid of benchmark configurations: a heat map of each target's throughput, and
    one of each other target's speed relative to the first.
    """
    for sweep in sweeps(results):
        maps = [_rates(results, sweep, target) for target in results.targets]
        maps += (_speeds(results, sweep, target) for target in results.targets[1:])
        yield f'<h3>{escape(sweep.title)}</h3><div class="heat-maps">{"".join(maps)}</div>'


def _rates(results: Results, sweep: Sweep, target: str) -> str:
    """Returns an HTML heat map of the target's throughput. The maps of all targets share one logarithmic
    color scale.
    """
    rates = (results.shown(cell, name, "rate") for cell in sweep.cells.values() for name in results.targets)
    logs = [math.log(rate) for rate in rates if rate]

    def field(cell: Cell) -> _Field:
        if not (rate := results.shown(cell, target, "rate")):
            return _Field("" if rate is None else "0")
        return _Field(f"{rate:,.0f}", strength=(math.log(rate) - min(logs)) / (max(logs) - min(logs) or 1))

    return _table(sweep, f"{for_people(target)}: per second", field)


def _speeds(results: Results, sweep: Sweep, target: str) -> str:
    def field(cell: Cell) -> _Field:
        if (speed := results.speed(cell, target)) is None:
            return _Field("")
        if (word := shown_word(results, "rate", word_for(speed))) not in (FASTER, SLOWER):
            return _Field(f"{speed.middle:.2f}")
        strength = min(1.0, abs(math.log(speed.middle, _DEEPEST_RATIO)))
        return _Field(f"{speed.middle:.2f}", "--good" if word == FASTER else "--bad", strength)

    remark = "unreliable on a busy machine" if results.was_busy else "colored where it differs"
    return _table(sweep, f"speed of {for_people(target)}, {remark}", field)


def _table(sweep: Sweep, caption: str, field: Callable[[Cell], _Field]) -> str:
    rows, columns = (sorted(set(values)) for values in zip(*sweep.cells, strict=True))
    down, across = (name.replace("_", " ") for name in (sweep.down, sweep.across))
    lines = [
        f'<tr><th></th><th colspan="{len(columns)}">{across}</th></tr>',
        f"<tr><th>{down}</th>{''.join(f'<th>{column:,}</th>' for column in columns)}</tr>",
    ]
    for row in rows:
        cells = (sweep.cells.get((row, column)) for column in columns)
        fields = "".join(_html(field(cell) if cell else _Field("")) for cell in cells)
        lines.append(f"<tr><th>{row:,}</th>{fields}</tr>")
    return f"<table><caption>{escape(caption)}</caption>{''.join(lines)}</table>"


def _html(field: _Field) -> str:
    if field.strength is None:
        return f"<td>{field.text}</td>"
    share = _PALEST + field.strength * (_DEEPEST - _PALEST)
    color = f"color-mix(in srgb, var({field.color}) {share:.0f}%, var(--card))"
    return f'<td style="background: {color}">{field.text}</td>'


def _value(cell: Cell, name: str) -> int:
    return cell.callers if name == _IN_FLIGHT else dict(cell.sizes).get(name, 0)

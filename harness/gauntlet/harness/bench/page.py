"""Results as one HTML page that refers to nothing outside itself: the conclusion, then curves and figures."""

from __future__ import annotations

import html
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

from gauntlet.harness.bench.cells import SIZES, Cell
from gauntlet.harness.bench.conclusion import conclusions, ratios, svg_chart
from gauntlet.harness.bench.results import Results
from gauntlet.harness.bench.text import (
    COLUMNS,
    MORE,
    Row,
    Table,
    head,
    how_to_read,
    machine_of,
    rows,
    tables,
    title,
    warnings,
)
from gauntlet.harness.report.chart import Curve, Panel, draw
from gauntlet.harness.report.shell import document

GROWN: Final = 3
"""So many values of a size make a curve."""


def as_html(results: Results) -> str:
    body = [
        f"<h2>{html.escape(title(results))}</h2>",
        f'<p class="lead">{html.escape(machine_of(results))}.</p>',
    ]
    for table in tables(results):
        body.append(f"<h2>{table.title}</h2>")
        if not table.once:
            body += _curves(results, table.nodes)
        body.append(_table(table, COLUMNS))
    if panels := growth(results):
        body.append("<h2>As it grows</h2>")
        body += (draw(panels[first : first + 2]) for first in range(0, len(panels), 2))
    body += [
        '<h2>How to read it</h2><ul class="about">',
        *(f"<li>{html.escape(each)}</li>" for each in how_to_read(results)),
        "</ul>",
    ]
    for nodes, cells in groupby(results.cells, lambda cell: cell.nodes):
        every = _table(Table(nodes, False, rows(results, list(cells))), (*COLUMNS, *MORE))
        body.append(f"<details><summary>All measurements, {results.size(nodes)}</summary>{every}</details>")
    footer = f"Repeat with <code>{html.escape(results.about['command'])}</code>"
    return document(
        "bench", title(results), "benchmark", f"{_opening(results)}<section>{''.join(body)}</section>", footer
    )


def _opening(results: Results) -> str:
    parts = [f'<section class="banner"><h2>{html.escape(each)}</h2></section>' for each in warnings(results)]
    said = conclusions(results)
    parts += (
        f"<section><h1>{html.escape(said[target])}.</h1>"
        f'<p class="lead">Speed of {html.escape(target)} relative to {html.escape(results.targets[0])}: the'
        f" estimate and its confidence interval.</p>{svg_chart(its)}</section>"
        for target, its in ratios(results).items()
    )
    return "".join(parts)


def _curves(results: Results, nodes: int) -> Iterator[str]:
    """Latency over what was answered, of open loops. Rates that few rounds climbed to are left out."""
    there = [cell for cell in results.cells if cell.rate and cell.nodes == nodes]
    for (load, _), group in groupby(there, lambda cell: (cell.load, cell.sizes)):
        cells = list(group)
        panels = []
        for figure in ("p50", "p99"):
            curves: dict[str, Curve] = {
                target: [
                    (rate.middle, latency)
                    for cell in cells
                    if 2 * len(results.of(cell, target)) >= results.about["rounds"]
                    and (rate := results.figure(cell, target, "rate"))
                    and rate.middle
                    and (latency := results.shown(cell, target, figure))
                ]
                for target in results.targets
            }
            curves = {target: curve for target, curve in curves.items() if curve}
            panels.append(Panel(f"{load}: {figure}", "requests per second", "ms", curves))
        if panels[0].curves:
            yield draw(panels)


def growth(results: Results) -> list[Panel]:
    """What a request costs the members as one thing grows and all others stay."""
    panels = []
    for size in ("nodes", *SIZES):
        alike: dict[object, dict[int, Cell]] = {}
        for cell in results.cells:
            sizes = {"nodes": cell.nodes, **dict(cell.sizes)}
            if cell.callers and (value := sizes.pop(size, None)):
                alike.setdefault((cell.load, cell.callers, tuple(sizes.items())), {})[value] = cell
        for grown in alike.values():
            curves: dict[str, Curve] = {
                target: [
                    (float(value), cpu.middle)
                    for value, cell in sorted(grown.items())
                    if (cpu := results.figure(cell, target, "cpu")) and cpu.middle
                ]
                for target in results.targets
            }
            curves = {target: curve for target, curve in curves.items() if len(curve) >= GROWN}
            if curves:
                words = next(iter(grown.values())).words()
                panels.append(Panel(words, size.replace("_", " "), "us of server CPU", curves))
    return panels


def _table(table: Table, wanted: Sequence[str]) -> str:
    columns = table.columns(wanted)
    heads = "".join(f"<th>{text}</th>" for text in ("", "", *map(head, columns)))
    body = "".join(_row(row, columns) for row in table.rows)
    return f'<div class="wide"><table><tr>{heads}</tr>{body}</table></div>'


def _row(row: Row, columns: Sequence[str]) -> str:
    cells = [row.name if row.first else "", row.target, *(row.figures.get(name, "") for name in columns)]
    kind = ' class="first"' if row.first else ""
    return f"<tr{kind}>{''.join(f'<td>{html.escape(cell)}</td>' for cell in cells)}</tr>"

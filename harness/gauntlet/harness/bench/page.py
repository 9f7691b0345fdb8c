"""Results as one HTML page that refers to nothing outside itself: curves first, then every figure."""

from __future__ import annotations

import html
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

from gauntlet.harness.bench.cells import SIZES, Cell, members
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
)
from gauntlet.harness.report.chart import Curve, Panel, draw

GROWN: Final = 3
"""So many values of a size make a curve."""

_STYLE = """
:root { color-scheme: light dark; --line: #d8dde3; --dim: #5b6675; --page: #fff; --text: #1c2024 }
@media (prefers-color-scheme: dark) {
  :root { --line: #343a42; --dim: #9aa4b0; --page: #16191d; --text: #e4e7eb } }
body { font: 15px/1.55 system-ui, sans-serif; margin: 2rem auto; max-width: 78rem; padding: 0 1.2rem;
  background: var(--page); color: var(--text) }
h1 { font-size: 1.7rem; line-height: 1.25; margin: 0 0 .3rem; overflow-wrap: anywhere }
h2 { font-size: 1.25rem; margin: 2.2rem 0 .4rem } h3 { font-size: 1rem; margin: 1.4rem 0 .2rem }
p { margin: .3rem 0; max-width: 62rem } .dim { color: var(--dim) } svg { width: 100%; height: auto }
.wide { overflow-x: auto }
table { border-collapse: collapse; font-variant-numeric: tabular-nums; white-space: nowrap }
th, td { text-align: right; padding: .22rem .6rem }
th { font-weight: 600; color: var(--dim); font-size: .85rem }
th:nth-child(-n+2), td:nth-child(-n+2) { text-align: left } tr.first td { border-top: 1px solid var(--line) }
code { font: 13px/1.45 ui-monospace, monospace; overflow-wrap: anywhere } li { max-width: 62rem }
details { margin: 1.5rem 0 } summary { cursor: pointer }
"""


def as_html(results: Results) -> str:
    name = html.escape(title(results))
    body = [f"<h1>{name}</h1>", f'<p class="dim">{html.escape(machine_of(results))}.</p>']
    for table in tables(results):
        body.append(f"<h2>{table.title}</h2>")
        if not table.once:
            body += _curves(results, table.nodes)
        body.append(_table(table, COLUMNS))
    if panels := growth(results):
        body.append("<h2>As it grows</h2>")
        body += (draw(panels[first : first + 2]) for first in range(0, len(panels), 2))
    body += [
        "<h2>How to read it</h2><ul>",
        *(f"<li>{html.escape(each)}</li>" for each in how_to_read(results)),
        "</ul>",
    ]
    for nodes, cells in groupby(results.cells, lambda cell: cell.nodes):
        every = _table(Table(nodes, False, rows(results, list(cells))), (*COLUMNS, *MORE))
        body.append(f"<details><summary>All that was measured, {members(nodes)}</summary>{every}</details>")
    body.append(f'<p class="dim">Repeat with <code>{html.escape(results.about["command"])}</code></p>')
    return (
        '<!doctype html>\n<html lang="en"><head><meta charset="utf-8">'
        '<meta name="viewport" content="width=device-width">'
        f"<title>{name}</title><style>{_STYLE}</style></head>\n<body>\n"
        + "\n".join(body)
        + "\n</body></html>\n"
    )


def _curves(results: Results, nodes: int) -> Iterator[str]:
    """Latency over what was answered, of open loops. Rates that few rounds climbed to are left out."""
    there = [cell for cell in results.cells if cell.rate and cell.nodes == nodes]
    for (load, _), group in groupby(there, lambda cell: (cell.load, cell.sizes)):
        cells = list(group)
        panels = []
        for figure in ("p50", "p99"):
            curves: dict[str, Curve] = {
                target: [
                    (rate.middle, latency.middle)
                    for cell in cells
                    if 2 * len(results.of(cell, target)) >= results.about["rounds"]
                    and (rate := results.figure(cell, target, "rate"))
                    and rate.middle
                    and (latency := results.figure(cell, target, figure))
                ]
                for target in results.targets
            }
            curves = {target: curve for target, curve in curves.items() if curve}
            panels.append(Panel(f"{load}: {figure}", "answered per second", "ms", curves))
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

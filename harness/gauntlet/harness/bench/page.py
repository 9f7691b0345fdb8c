"""Renders benchmark results as one self-contained HTML page: the conclusion, then charts and tables."""

from __future__ import annotations

import html
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final

from gauntlet.harness.bench.conclusion import Ratio, ratios, svg_chart
from gauntlet.harness.bench.heat_maps import heat_maps
from gauntlet.harness.bench.latency_chart import latency_chart
from gauntlet.harness.bench.requested_rate_check import given_rates
from gauntlet.harness.bench.results import NEVER_MS, Results
from gauntlet.harness.bench.setting_combinations import SIZES, Cell
from gauntlet.harness.bench.summary_sentences import answers, conclusions
from gauntlet.harness.bench.tables import (
    COLUMNS,
    MORE,
    Row,
    Table,
    cost_table,
    cost_title,
    head,
    how_to_read,
    machine_of,
    rows,
    tables,
    title,
    warnings,
)
from gauntlet.harness.report.log_scale_chart import Curve, Panel, draw
from gauntlet.harness.report.page_frame import document
from gauntlet.harness.text.target_names import for_people

GROWN: Final = 3
"""The least number of values that a size setting must have for a curve to be drawn over it."""


def as_html(results: Results) -> str:
    body = [
        f"<h2>{html.escape(title(results))}</h2>",
        f'<p class="lead">{html.escape(machine_of(results))}.</p>',
    ]
    for table in tables(results):
        body.append(f"<h2>{table.title}</h2>")
        if not (table.once or table.is_by_kind):
            body += _curves(results, table.nodes)
        body.append(_table(table, COLUMNS))
    if maps := list(heat_maps(results)):
        body += ["<h2>Heat maps</h2>", *maps]
    body += _over_time(results)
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
    if len(results.targets) == 1:
        parts += (f"<section><h1>{html.escape(sentence)}.</h1></section>" for sentence in answers(results))
    said, first = conclusions(results), html.escape(for_people(results.targets[0]))
    parts += (
        f"<section><h1>{html.escape(said[target])}.</h1>"
        f'<p class="lead">Speed of {html.escape(for_people(target))} relative to {first}: the estimate and'
        f" its confidence interval.</p>{svg_chart(its, results.was_busy)}{_costs(results, target, its)}"
        "</section>"
        for target, its in ratios(results).items()
    )
    if rates := "".join(f"<li>{html.escape(rate.sentence)}.</li>" for rate in given_rates(results)):
        parts.append(f"<section><h2>The given rates</h2><ul>{rates}</ul></section>")
    return "".join(parts)


def _costs(results: Results, target: str, its: Sequence[Ratio]) -> str:
    table = cost_table(results, target, its)
    if not table:
        return ""
    lines = []
    for number, row in enumerate(table):
        tag = "td" if number else "th"
        lines.append(f"<tr>{''.join(f'<{tag}>{html.escape(text)}</{tag}>' for text in row)}</tr>")
    lead = f'<p class="lead">{html.escape(cost_title(results, target))}.</p>'
    return f'{lead}<div class="wide"><table class="costs">{"".join(lines)}</table></div>'


def _over_time(results: Results) -> Iterator[str]:
    """Yields a collapsible HTML chart of latency over time for each compared configuration. The first chart,
    and those with a background activity, start expanded.
    """
    charts = {cell: chart for cell in results.compared if (chart := latency_chart(results, cell))}
    if charts:
        yield (
            '<h2>Latency over time</h2><p class="lead">The longest wait of the requests that began at each'
            " moment, in each target's median round. The time before 0 is the warm-up.</p>"
        )
    for number, (cell, chart) in enumerate(charts.items()):
        has_activity = any(sample.activities for sample in results.of(cell, results.targets[0]))
        state = " open" if has_activity or not number else ""
        name = html.escape(f"{cell.words(results.varied)}, {results.size(cell.nodes)}")
        yield f"<details{state}><summary>{name}</summary>{chart}</details>"


def _curves(results: Results, nodes: int) -> Iterator[str]:
    """Yields charts of latency against achieved throughput for the fixed-rate loads. Rates that fewer than
    half of the rounds reached are left out.
    """
    there = [cell for cell in results.cells if cell.rate and cell.nodes == nodes]
    for series, group in groupby(there, lambda cell: cell.series):
        cells = list(group)
        panels = []
        for figure in ("p50", "p99"):
            curves: dict[str, Curve] = {
                for_people(target): [
                    (rate.middle, latency)
                    for cell in cells
                    if 2 * len(results.of(cell, target)) >= results.about["rounds"]
                    and (rate := results.figure(cell, target, "rate"))
                    and rate.middle
                    and (latency := results.shown(cell, target, figure))
                    and latency < NEVER_MS / 2
                ]
                for target in results.targets
            }
            curves = {target: curve for target, curve in curves.items() if curve}
            panels.append(
                Panel(f"{series.words(results.varied)}: {figure}", "requests per second", "ms", curves)
            )
        if panels[0].curves and len(cells) > 1:
            yield draw(panels)


def growth(results: Results) -> list[Panel]:
    """Returns chart panels of the members' CPU time per request, as one size setting grows and all others
    stay fixed.
    """
    panels = []
    for size in ("nodes", *SIZES):
        alike: dict[object, dict[int, Cell]] = {}
        for cell in results.cells:
            sizes = {"nodes": cell.nodes, **dict(cell.sizes)}
            if cell.callers and (value := sizes.pop(size, None)):
                alike.setdefault((cell.load, cell.beside, cell.callers, tuple(sizes.items())), {})[value] = (
                    cell
                )
        for grown in alike.values():
            curves: dict[str, Curve] = {
                for_people(target): [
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

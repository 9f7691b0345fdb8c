"""Formats benchmark results for a terminal: a heading, one table, caveats, and the conclusion last."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from typing import Final

from gauntlet.harness.bench.conclusion import SHORT_WORDS, costs, shown_word, word_for
from gauntlet.harness.bench.confidence_intervals import ERROR_RATE, LEAST_ROUNDS
from gauntlet.harness.bench.requested_rate_check import SUSTAINED, given_rates
from gauntlet.harness.bench.results import CLIENT_BOUND, FIGURES, Results, in_digits
from gauntlet.harness.bench.setting_combinations import Cell
from gauntlet.harness.bench.summary_sentences import answers
from gauntlet.harness.bench.tables import head, warnings
from gauntlet.harness.bench.target_labels import labels, reported_version
from gauntlet.harness.errors import counted
from gauntlet.harness.text.line_wrapping import folded
from gauntlet.harness.text.target_names import for_people

FIGURE_ORDER: Final = ("rate", "saturation", "seconds", "p50", "p99", "max", "cpu", "memory", "errors")
LONGEST_NAME: Final = 26  # A cell with a longer name has it on a line of its own.
TOO_FEW: Final = "-"  # stands for a percentile of too few latencies
_RATIO: Final = f"ratio ({1 - ERROR_RATE:.0%} interval)"

Line = Sequence[str] | str
"""A line of a table: the fields of a row, or a text that takes the whole line."""


def as_text(results: Results, width: int | None) -> str:
    """Returns the results as text for a terminal. Sentences are wrapped at `width` columns, if that is
    given.
    """

    def fold(sentences: Sequence[str]) -> list[str]:
        return [folded(sentence, width, indent="  ") for sentence in sentences]

    table = _one_target(results) if len(results.targets) == 1 else _comparison(results)
    limits = [*results.about.get("caveats", ()), *_client_limit(results), *warnings(results)]
    ending = [f"{sentence}." for sentence in (*_rates(results), *answers(results))]
    parts = (fold(_heading(results)), table, fold(limits + ending))
    return "\n\n".join("\n".join(lines) for lines in parts if lines)


def _heading(results: Results) -> list[str]:
    """Returns the heading: the targets, the number of rounds, and a legend for targets shown by number."""
    names, legend = [], []
    for target, label in labels(results.targets).items():
        name = for_people(target)
        if version := reported_version(results, target):
            name += f" ({version})"
        if label.startswith("[") and len(results.targets) > 1:
            legend.append(f"{label} {name}")
            name = label
        names.append(name)
    counts = {len(results.of(cell, target)) for cell in results.compared for target in results.targets} - {0}
    rounds = counted(max(counts), "round")
    if len(counts) > 1:
        rounds = f"{min(counts)} to {rounds}"
    if max(counts) > 1:
        rounds = f"medians of {rounds}"
    tested = names[0] if len(names) == 1 else f"{', '.join(names[:-1])} and {names[-1]}"
    if len(sizes := {cell.nodes for cell in results.compared}) == 1:
        tested += f", {results.size(sizes.pop())}"
    if len(names) > 1 and max(counts) > 1:  # so a ratio need not be that of the two medians
        legend.append("Ratios compare the targets round by round.")
    return [f"{tested}: {rounds}", *legend]


def _cells(results: Results) -> Iterator[tuple[Results, Cell]]:
    """Yields (results, cell) for each compared benchmark configuration, followed by a pair for each of its
    kinds of request. The first item is the `Results` object that holds the cell's figures.
    """
    for cell in results.compared:
        yield results, cell
        for kind in results.by_kind.cells:
            if replace(kind, kind="") == cell:
                yield results.by_kind, kind


def _value(results: Results, cell: Cell, target: str, figure: str) -> str:
    """Formats a figure for the table. Returns "" if the figure is missing, or is an error count of zero."""
    if figure == "saturation":
        has_climbed = cell.rate and results.of(cell, target) and not results.about.get("given_rates")
        return in_digits("rate", results.saturation(cell, target)) if has_climbed else ""
    value = results.shown(cell, target, figure)
    if value is None:
        return TOO_FEW if results.values(cell, target, figure) else ""
    if figure == "errors" and not value:
        return ""
    return in_digits(figure, value)


def _one_target(results: Results) -> list[str]:
    """Returns the result table for a benchmark of one target: a row per configuration, a column per
    metric.
    """
    (target,) = results.targets
    rows = []
    for part, cell in _cells(results):
        name = f"  {cell.kind}" if cell.kind else results.name_of(cell)
        rows.append((name, {figure: _value(part, cell, target, figure) for figure in FIGURE_ORDER}))
    figures = [figure for figure in FIGURE_ORDER if any(row[figure] not in ("", TOO_FEW) for _, row in rows)]
    heads = [f"{FIGURES[figure].title} {FIGURES[figure].unit}".partition(" ") for figure in figures]
    lines: list[Line] = [["", *(top for top, _, _ in heads)], ["", *(rest.strip() for _, _, rest in heads)]]
    for name, row in rows:
        values = [row[figure] for figure in figures]
        lines += [name, ["", *values]] if len(name) > LONGEST_NAME else [[name, *values]]
    return _aligned(lines, right=range(1, len(figures) + 1))


def _comparison(results: Results) -> list[str]:
    """Returns the table that compares a benchmark's targets, with a row for each metric of each
    configuration.

    Two targets stand side by side, and more stand below each other.
    """
    label = labels(results.targets)
    side_by_side = len(results.targets) == 2
    lines: list[Line] = [["", *label.values(), _RATIO] if side_by_side else ["", "", "", _RATIO]]
    for part, cell in _cells(results):
        lines.append(results.name_of(cell))
        for figure in _compared_figures(part, cell):
            title = f"  {head(figure)}"
            values = [_value(part, cell, target, figure) for target in results.targets]
            ratios = [_ratio(part, cell, target, figure) for target in results.targets[1:]]
            if not any(values):
                continue
            if side_by_side:
                lines.append([title, *values, *ratios])
                continue
            for target, value, ratio in zip(results.targets, values, ["", *ratios], strict=True):
                lines.append([title, label[target], value, ratio])
                title = ""
    return _aligned(lines, right=(1, 2) if side_by_side else (2,))


def _compared_figures(results: Results, cell: Cell) -> list[str]:
    wanted = {"rate", "saturation", "errors", results.speed_figure(cell), *results.cost_figures(cell)}
    if cell.rate:
        wanted.add("p50")
    return [figure for figure in FIGURE_ORDER if figure in wanted]


def _ratio(results: Results, cell: Cell, target: str, figure: str) -> str:
    """Returns the target's figure relative to the first target's, with its interval and its conclusion."""
    words = {cost.figure: cost.word for cost in costs(results, cell, target)}
    if speed := results.speed(cell, target):
        words[results.speed_figure(cell)] = word_for(speed)
    if figure not in words or (ratio := results.ratio(cell, target, figure)) is None:
        return ""
    estimate, _, interval = str(ratio).partition(" ")
    if len(results.bounded_ratios(cell, target, figure)) < LEAST_ROUNDS:
        return f"{estimate}x"
    word = shown_word(results, figure, words[figure])
    return f"{f'{estimate}x {interval}':17}  {SHORT_WORDS.get(word, word)}"


def _aligned(lines: Sequence[Line], right: Collection[int]) -> list[str]:
    """Pads the fields of the rows into columns. Those in `right` are aligned to the right."""
    rows = [line for line in lines if not isinstance(line, str)]
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]

    def padded(row: Sequence[str]) -> str:
        fields = (
            text.rjust(widths[column]) if column in right else text.ljust(widths[column])
            for column, text in enumerate(row)
        )
        return "  ".join(fields).rstrip()

    return [line if isinstance(line, str) else padded(line) for line in lines]


def _client_limit(results: Results) -> list[str]:
    """Returns a sentence on the benchmark configurations that the load generator limited, if there are
    any.
    """
    cells = [
        cell
        for cell in results.compared
        if any((results.shown(cell, target, "busy") or 0) > CLIENT_BOUND for target in results.targets)
    ]
    if not cells:
        return []
    names = "; ".join(map(results.name_of, cells))
    return [f"The client was the limit, so give more --processes for: {names}."]


def _rates(results: Results) -> list[str]:
    """Returns a sentence for each rate of --rates on whether it was sustained. If several were sustained, one
    sentence covers them all.
    """
    rates = given_rates(results)
    missed = [rate.sentence for rate in rates if rate.verdict != SUSTAINED]
    if len(rates) - len(missed) < 2:
        return [rate.sentence for rate in rates]
    return [*missed, "Every other given rate was sustained" if missed else "Every given rate was sustained"]

"""Lays a summary out as lines of text, for the terminal and for pytest."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from gauntlet.harness.report.summary import Summary
from gauntlet.harness.report.verbose_figures import Row
from gauntlet.harness.text.line_wrapping import folded

LABEL: Final = 13  # columns before what a row says


def row_lines(rows: Iterable[Row], width: int | None) -> Iterator[str]:
    for label, text in rows:
        yield from folded(text, width, f"{label:<{LABEL - 1}} ", " " * LABEL).split("\n")


def summary_lines(summary: Summary, width: int | None) -> Iterator[str]:
    """Yields the lines of a run's summary, except for its verdict and details.

    The evidence for a violation is set off by empty lines, and is never truncated.
    """
    yield from row_lines(summary.setting, width)
    if summary.proof:
        yield ""
        for line in summary.proof:
            yield from folded(line, width, indent=" " * _hanging(line)).split("\n")
        yield ""
    yield from row_lines(summary.rows, width)


def _hanging(line: str) -> int:
    """Returns the indent for the wrapped continuation of a line. For a table row, that is where its last cell
    begins.
    """
    indent = len(line) - len(line.lstrip())
    last_cell = line.rstrip().rfind("  ") + 2
    return last_cell if indent < last_cell <= 40 else indent + 4

"""Prints the summary of a checked run. The verdict comes last."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

from gauntlet.harness.cli.click_classes import fail
from gauntlet.harness.cli.text_layout import command, folded, near, width_of
from gauntlet.harness.report import properties
from gauntlet.harness.report.text_lines import LABEL, row_lines, summary_lines
from gauntlet.harness.report.verbose_figures import Row, check_rows
from gauntlet.harness.run import RunResult, summary_of
from porcupine.search import Verdict
from rich.console import Console
from rich.text import Text

COLOURS: Final = {Verdict.VALID: "green", Verdict.INVALID: "red", Verdict.UNKNOWN: "yellow"}


def show_result(
    console: Console,
    result: RunResult,
    verbose: bool = False,
    extra: Sequence[Row] = (),
    notes: Sequence[str] = (),
) -> None:
    """Prints the summary of a checked run, with the verdict last.

    `extra` has further rows, and `notes` the sentences on settings that were ignored.
    """
    width = width_of(console.file)
    for line in body(result, width, verbose, extra, notes):
        console.print(line, markup=False, highlight=False, soft_wrap=True)
    if result.record.error and result.record.undecided and result.verdict is not Verdict.INVALID:
        fail(result.record.undecided.reason)  # An error is no verdict, and has another exit code.
        return
    console.print(Text(folded(headline(result), width), f"bold {COLOURS[result.verdict]}"), soft_wrap=True)


def show_json(result: RunResult, notes: Sequence[str] = (), extra: Mapping[str, Any] | None = None) -> None:
    more: dict[str, Any] = {**(extra or {}), "headline": headline(result), "report": str(result.report)}
    more |= {"tested": result.tested, "passed_over": notes}
    print(json.dumps({**result.results, **more}, indent=2))


def headline(result: RunResult) -> str:
    return summary_of(result).verdict_line


def body(
    result: RunResult,
    width: int | None,
    verbose: bool = False,
    extra: Sequence[Row] = (),
    notes: Sequence[str] = (),
) -> list[str]:
    """Returns the lines of a run's summary that come before the verdict."""
    summary = summary_of(result)
    lines = list(summary_lines(summary, width))
    if verbose:
        rows = [*properties.detailed_rows(result.properties), *summary.details, *check_rows(result.record)]
        lines += ["", *row_lines(rows, width), ""]
    lines += row_lines(extra, width)
    lines.append(f"{'report':<{LABEL}}{folded(str(near(result.report)), None)}")
    lines += command(result.command, width, f"{'repeat with':<{LABEL}}", "    ").split("\n")
    return lines + [line for note in notes for line in folded(note, width, indent="    ").split("\n")]

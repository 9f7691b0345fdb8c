"""Writes the pytest plugin's summary to the terminal.

The list of runs comes before pytest's failures, so that the output ends with the last failure, its report and
its repeat command.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, TypedDict

import pytest
from gauntlet.harness.records.run_listing import find_runs
from gauntlet.harness.report.index import write_index
from gauntlet.harness.settings.pytest_layers import out_folder
from gauntlet.harness.text.target_names import for_people

_COLOURS: Final = {"valid": "green", "invalid": "red", "unknown": "yellow", "failed": "red"}
_MARGIN: Final = " " * 8


class Line(TypedDict):
    """A line of the terminal summary, for one run or for the outcome of a whole test."""

    verdict: str
    seed: int
    target: str
    notes: list[str]


class Listed(TypedDict):
    """The terminal summary's entry for one attempt at a test, in plain values that pytest-xdist can send."""

    lines: list[Line]
    has_runs: bool
    has_failed: bool
    page: str
    command: str


def write_settings(terminal: pytest.TerminalReporter, tests_by_note: Mapping[str, Sequence[str]]) -> None:
    """Prints a section of pytest's terminal summary with the settings that had no effect, and their tests."""
    if tests_by_note:
        terminal.section("gauntlet settings that did not apply", yellow=True)
    for note, tests in sorted(tests_by_note.items()):
        more = f" and {len(tests) - 1} more" if len(tests) > 1 else ""
        terminal.line(f"{min(tests)}{more}: {note}")


def write_runs(
    terminal: pytest.TerminalReporter,
    attempts: Sequence[tuple[str, Listed]],
    campaigns: Sequence[tuple[str, str, str]],
) -> None:
    """Prints a line for every run, grouped by target.

    `campaigns` has (test, verdict, seeds) for each test that searched through many seeds.
    """
    by_target: dict[str, list[tuple[str, Listed, Line]]] = {}
    for test, listed in attempts:
        has_only_failed = [line["verdict"] for line in listed["lines"]] == ["failed"]
        if has_only_failed and not listed["has_runs"] and _shows_failures(terminal):
            continue
        for line in listed["lines"]:
            by_target.setdefault(line["target"], []).append((test, listed, line))
    if not (by_target or campaigns):
        return
    terminal.section("gauntlet runs")
    for test, verdict, seeds in campaigns:
        _write_line(terminal, verdict, f"{test}, {seeds}")
    for target, runs in by_target.items():
        terminal.line(f"target: {for_people(target)}")
        for test, listed, line in runs:
            _write_run(terminal, test, listed, line)
        for note, times in Counter(note for _, _, line in runs for note in line["notes"]).items():
            terminal.line(f"{_MARGIN}in {times} of these: {note}")


def write_index_of(config: pytest.Config) -> Path | None:
    """Writes the index page of all tests and returns its path, or None if their runs have no common output
    folder.
    """
    out = out_folder(config)
    if out is None or not out.is_dir():
        return None
    return write_index(out, find_runs(out))


def _write_run(terminal: pytest.TerminalReporter, test: str, listed: Listed, line: Line) -> None:
    config, seed = terminal.config, f", seed {line['seed']}"
    is_verbose, is_valid = config.getoption("verbose") > 0, line["verdict"] == "valid"
    _write_line(terminal, line["verdict"], f"{test}{seed}")
    failure_says_it = listed["has_failed"] and _shows_failures(terminal)
    if failure_says_it or (is_valid and not is_verbose):
        return
    if listed["page"]:
        terminal.line(f"{_MARGIN}report: {listed['page']}")
    if not is_valid:
        terminal.line(f"{_MARGIN}repeat: {listed['command']}")


def _shows_failures(terminal: pytest.TerminalReporter) -> bool:
    """Returns whether pytest's `--tb` style prints the extra sections of a failure, which give the path of
    the HTML report and the repeat command.
    """
    return terminal.config.getoption("tbstyle") not in ("no", "line")


def _write_line(terminal: pytest.TerminalReporter, verdict: str, text: str) -> None:
    terminal.write(verdict.upper().ljust(len(_MARGIN)), bold=True, **{_COLOURS[verdict]: True})
    terminal.line(text)

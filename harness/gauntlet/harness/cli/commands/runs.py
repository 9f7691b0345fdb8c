"""The command `gauntlet runs`, which lists saved runs and writes an index page of them."""

from __future__ import annotations

import json
import sys
from collections import Counter
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

import click
from gauntlet.harness.cli.click_classes import command
from gauntlet.harness.cli.option_types import a_file
from gauntlet.harness.cli.options import as_json
from gauntlet.harness.cli.text_layout import folded, width_of
from gauntlet.harness.errors import counted
from gauntlet.harness.records.format_versions import OUTPUT_FORMAT, FormatError
from gauntlet.harness.records.rundir import RUNS
from gauntlet.harness.text.target_names import for_people

if TYPE_CHECKING:
    from gauntlet.harness.records.pytest_attempts import Listing
    from gauntlet.harness.records.run_listing import RunSummary

COLOURS = {"valid": "green", "invalid": "red", "unknown": "yellow"}
_HEADS = ("time (UTC)", "verdict", "test", "workload", "target", "faults", "seed", "duration", "operations")
_RIGHT = ("seed", "duration", "operations")
_DISPENSABLE: tuple[str, ...] = ("duration", "operations", "faults", "seed", "workload")  # in this order
_WIDEST = 28  # characters of a target or a list of faults


@command()
@click.argument("folder", metavar="[DIR]", type=a_file, default=RUNS)
@as_json
def runs(folder: Path, as_json: bool) -> int:
    """List saved runs, and write a page with their verdicts, trends and reports.

    DIR is the folder of the runs, gauntlet-runs when it is not given.
    """
    from gauntlet.harness.records.pytest_attempts import by_test
    from gauntlet.harness.records.run_listing import UNSUPPORTED, find_runs
    from gauntlet.harness.report.index import write_index

    of_a_hunt = _is_hunt(folder)
    found = [run for run in find_runs(folder) if not (of_a_hunt and run.path.parent == folder)]
    unsupported = next((run for run in found if run.state == UNSUPPORTED), None)
    page = folder / "index.html"
    if unsupported is None or unsupported.path != folder:
        if not (of_a_hunt and page.exists()):  # a hunt's page has its findings too
            write_index(folder, found)
        if as_json:
            print(json.dumps([OUTPUT_FORMAT.stamped(run.to_json()) for run in found], indent=2))
        else:
            _show(folder, by_test(folder, found), page)
    if unsupported is not None:
        raise FormatError(f"{unsupported.path}/{unsupported.about}")
    return 0


def _is_hunt(folder: Path) -> bool:
    """Returns whether the folder holds a hunt. Raises FormatError if a later release of Gauntlet wrote it."""
    from gauntlet.harness.records.run_listing import HUNT_FILE

    if not (folder / HUNT_FILE).exists():
        return False
    from gauntlet.harness.hunt.directory import read_asked

    return bool(read_asked(folder))


def _show(folder: Path, listing: Listing, page: Path) -> None:
    from gauntlet.harness.records.run_listing import A_HUNT

    width, found = width_of(sys.stdout), listing.current
    if found:
        for line in _table(listing, width):
            click.echo(line)
        click.echo()
    for note, times in Counter(run.about for run in found if run.state == "valid" and run.about).items():
        click.echo(folded(f"{times} of the valid runs: {note}", width, indent="    "))
    counts = Counter(run.state for run in found if run.state != A_HUNT)
    told = ", ".join(f"{count} {state}" for state, count in counts.most_common()) or "none"
    if listing.earlier:
        told += f"; not counted: {counted(len(listing.earlier), 'earlier attempt')}"
    click.echo(f"{counted(counts.total(), 'run')} in {folder}: {told}")
    click.echo(f"all of them, with trends and links: {page}")


def _table(listing: Listing, width: int | None) -> list[str]:
    """Returns the lines of the table of runs, with fewer columns on a narrow terminal.

    A run without a verdict shows its test or directory in place of its details. Earlier attempts at tests
    come first, and are marked.
    """
    earlier = [replace(run, test=f"{run.test} (earlier)") for run in listing.earlier]
    found = [*earlier, *listing.current]
    rows = [dict(zip(_HEADS, cells, strict=True)) for cells in (_HEADS, *map(_cells, found))]
    widths = {head: max(len(row[head]) for row in rows) for head in _HEADS}
    if any(run.test for run in found):
        dispensable = (*_DISPENSABLE, "target")
    else:
        dispensable = _DISPENSABLE
        del widths["test"]
    for head in dispensable:
        if width is not None and sum(widths.values()) + 2 * (len(widths) - 1) > width:
            del widths[head]
    lines = []
    for run, row in zip((None, *found), rows, strict=True):
        cells = [
            (str.rjust if head in _RIGHT else str.ljust)(row[head], wide) for head, wide in widths.items()
        ]
        if run:
            margin = " " * (len(cells[0]) + len(cells[1]) + 4)
            cells[1] = click.style(cells[1], fg=COLOURS.get(run.state, "magenta"))
            if run.state not in COLOURS:
                words = ": ".join(filter(None, (run.test or run.path.name, run.about)))
                cells[2:] = [folded(words, width, margin, margin).lstrip()]
        lines.append("  ".join(cells).rstrip())
    if "target" not in widths:
        targets = (for_people(run.short_target) for run in listing.current if run.tested)
        lines.append(folded("; ".join(dict.fromkeys(targets)), width, "tested: ", "    "))
    return lines


def _cells(run: RunSummary) -> tuple[str, ...]:
    if run.state not in COLOURS:
        return (_time(run.started), run.state, *[""] * 7)
    return (
        _time(run.started),
        run.state,
        run.test,
        run.workload,
        for_people(_cut_target(run.short_target)),
        _cut(run.faults),
        str(run.seed),
        f"{run.duration:g} s" if run.duration is not None else "",
        f"{run.operations:,}" if run.operations is not None else "",
    )


def _time(started: str) -> str:
    try:
        return datetime.fromisoformat(started).strftime("%Y-%m-%d %H:%M:%S")
    except ValueError:
        return ""


def _cut_target(tested: str) -> str:
    """Truncates a long target name, but keeps the version and mutant in parentheses after it."""
    target, bracket, rest = tested.rpartition(" (")
    return f"{_cut(target)}{bracket}{rest}" if bracket else _cut(tested)


def _cut(text: str) -> str:
    return text if len(text) <= _WIDEST else f"{text[: _WIDEST - 3]}..."

"""Writes index.html, which lists the runs of a folder with links, filters and trends: failures first, then
the newest.

An attempt at a pytest test has one row, however many runs it made. Only the newest attempt at each test is
counted, and the earlier ones have a table further down. Runs with the same test, workload, target and faults
are compared. Their trends are SVG, and need no script.
"""

from __future__ import annotations

import os.path
from collections import Counter
from collections.abc import Sequence
from pathlib import Path
from typing import Final
from urllib.parse import quote

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records.pytest_attempts import FAILED, PASSED, Listing, by_test
from gauntlet.harness.records.run_listing import HUNT_FILE, RunSummary
from gauntlet.harness.records.rundir import RunDirectory, RunDirectoryError, write_lines
from gauntlet.harness.report.html_elements import chip, text
from gauntlet.harness.report.page_frame import document, fill
from gauntlet.harness.report.page_sentences import clock
from gauntlet.harness.report.performance_trend_charts import Point, trends
from gauntlet.harness.text.target_names import for_people

MOST_ROWS: Final = 2_000
MOST_TRENDS: Final = 12  # targets with workloads
MOST_POINTS: Final = 60  # runs of a trend, the newest
_HEADS: Final = (
    *("Started", "Verdict", "Run", "Faults"),
    *("Seed", "Duration", "Operations", "Throughput", "p99", "Unavailable"),
)
_FIRST_NUMBER = 4  # of them
_RANKS: Final = {"valid": 0, PASSED: 0, "invalid": 2}


def write_index(
    folder: Path, runs: Sequence[RunSummary], findings: str = "", result: str = "", searched: str = ""
) -> Path:
    """Writes index.html for the runs, given oldest first, and returns its path. Raises HarnessError if that
    fails.

    `findings`, `result` and `searched` are the HTML sections of a hunt. A hunt's page has no trends, since
    its runs all differ.
    """
    page = folder / "index.html"
    # A hunt's runs may share the folder of their finding.
    current, earlier = Listing(list(runs), []) if result else by_test(folder, runs)
    ranked = sorted(current, key=lambda run: _RANKS.get(run.state, 1))[::-1]
    counts = Counter(run.state for run in current)
    numbers = "".join(
        f"<li><b>{count:,}</b> <span>{text(state)}</span></li>" for state, count in counts.most_common()
    )
    body = fill(
        "index.html",
        result=result,
        numbers=numbers,
        findings=f'<section id="findings"><h2>Findings</h2>{findings}</section>' if findings else "",
        searched=f'<section id="searched"><h2>What was searched</h2>{searched}</section>' if searched else "",
        trends="" if findings or result else _trends(folder, runs),
        filters=_filters([*current, *earlier]),
        table=_table(folder, ranked),
        earlier=_earlier(folder, earlier),
    )
    name = folder.absolute().name
    of_a_hunt = (folder / HUNT_FILE).exists()
    footer = "" if of_a_hunt else "Written by <code>gauntlet runs</code>. Run it again to update this page."
    try:
        write_lines(page, [document("index", f"Runs in {name}", f"runs in {name}", body, footer)])
    except RunDirectoryError as error:
        raise HarnessError(str(error)) from error
    return page


def link(folder: Path, path: Path) -> str:
    """Returns the relative URL of `path` for a page in `folder`.

    For the directory of a run or a hunt, the URL leads to its HTML page if it has one.
    """
    pages = (RunDirectory(path).report_file, path / "index.html")
    return quote(os.path.relpath(next(filter(Path.exists, pages), path), folder))


def colour_of(state: str) -> str:
    """Returns the CSS class in page.css that colours a verdict, or the outcome of a test."""
    if state in ("valid", "invalid", "unknown"):
        return state
    return {PASSED: "valid", FAILED: "invalid"}.get(state, "plain")


def _table(folder: Path, runs: Sequence[RunSummary]) -> str:
    heads = "".join(
        f'<th scope="col" role="columnheader"{" class=n" if number >= _FIRST_NUMBER else ""}>{head}</th>'
        for number, head in enumerate(_HEADS)
    )
    rows = "".join(_row(folder, run) for run in runs[:MOST_ROWS])
    rest = f"{len(runs) - MOST_ROWS:,} more runs are left out." if len(runs) > MOST_ROWS else ""
    return (
        f'<table role="table" class="texts"><thead role="rowgroup"><tr role="row">{heads}</tr></thead>'
        f'<tbody role="rowgroup">{rows}</tbody></table><p class="note">{rest}</p>'
    )


def _earlier(folder: Path, attempts: Sequence[RunSummary]) -> str:
    if not attempts:
        return ""
    return (
        '<h2 id="earlier">Earlier attempts</h2>'
        '<p class="note">These tests have run again since, so these attempts are not counted above.</p>'
        f"{_table(folder, attempts[::-1])}"
    )


def _row(folder: Path, run: RunSummary) -> str:
    about = f'<span class="note">{text(run.about)}</span>' if run.about else ""
    target = for_people(run.short_target)
    what = text(" on ".join(filter(None, (run.workload, target))) or run.path.name)
    if run.test:
        what = f'<code>{text(run.test)}</code><span class="note">{what}</span>'
    service = run.service
    begun = text(clock(run.started) or run.path.name)
    cells = [
        f'<a href="{link(folder, run.path)}">{begun}</a>' if run.path.exists() else begun,
        chip(run.state, colour_of(run.state)),
        f"{what}{about}",
        text(os.path.basename(run.faults).replace(",", ", ")),  # it may be the path of a plan
        "" if run.seed is None else str(run.seed),
        "" if run.duration is None else f"{run.duration:g} s",
        "" if run.operations is None else f"{run.operations:,}",
        f"{service['ok_per_second']:,.0f}/s" if service else "",
        f"{service['p99_ms']:,.0f} ms" if service else "",
        f"{service['outage_seconds']:.1f} s".replace("0.0 s", "0 s") if service else "",
    ]
    data = "".join(
        f' data-{name}="{text(value)}"'
        for name, value in (("state", run.state), ("workload", run.workload), ("target", target))
    )
    listed = "".join(
        f'<td role="cell" data-head="{head}"{" class=n" if number >= _FIRST_NUMBER else ""}>{cell}</td>'
        for number, (head, cell) in enumerate(zip(_HEADS, cells, strict=True))
    )
    return f'<tr role="row"{data}>{listed}</tr>'


def _filters(runs: Sequence[RunSummary]) -> str:
    choices = {
        "state": ("any verdict", [run.state for run in runs]),
        "workload": ("any workload", [run.workload for run in runs]),
        "target": ("any target", [for_people(run.short_target) for run in runs]),
    }
    made = []
    for name, (whatever, values) in choices.items():
        options = "".join(f"<option>{text(value)}</option>" for value in sorted(set(values) - {""}))
        made.append(
            f'<select data-filter="{name}" aria-label="{name}"><option value="">{whatever}</option>{options}'
            "</select>"
        )
    return "".join(made)


def _trends(folder: Path, runs: Sequence[RunSummary]) -> str:
    """Returns the HTML section with trend charts for the most recently run combinations of test, workload,
    target and faults.
    """
    alike: dict[tuple[str, str, str, str], list[RunSummary]] = {}
    for run in reversed(runs):
        if run.service:
            alike.setdefault((run.test, run.workload, run.short_target, run.faults), []).append(run)
    shown = [(name, found[:MOST_POINTS][::-1]) for name, found in alike.items() if len(found) > 1]
    drawn = "".join(
        f'<div class="trend"><h3>{text(workload)} on {text(for_people(target))}'
        f' <span class="note">{text(test or faults)}</span></h3>'
        f"{trends([_point(folder, run) for run in found])}</div>"
        for (test, workload, target, faults), found in shown[:MOST_TRENDS]
    )
    return f'<section id="trends"><h2>Trends</h2>{drawn}</section>' if drawn else ""


def _point(folder: Path, run: RunSummary) -> Point:
    return Point(run.service, run.state, clock(run.started), link(folder, run.path))

"""Assembles the HTML report from its template, style, script, data and tables, as one self-contained file."""

from __future__ import annotations

import json
from html import escape
from pathlib import Path
from typing import Any

from gauntlet.harness.plan import load_of, tested_of
from gauntlet.harness.records.rundir import TEST_FAILURE, RunDirectory, write_lines
from gauntlet.harness.records.schema import Results, results_of
from gauntlet.harness.report import long_run, scenario_steps, tables, verdict_banner
from gauntlet.harness.report.chart_data import (
    MOST_BYTES,
    Log,
    Record,
    RunFiles,
    density,
    fault_spans,
    leader_spans,
    load_run,
    points,
    rates,
)
from gauntlet.harness.report.explanations import about
from gauntlet.harness.report.page_frame import Kind, document, fill
from gauntlet.harness.report.page_sentences import clock, lead
from gauntlet.harness.report.violation_timeline import named, timeline
from gauntlet.harness.text.target_names import for_people

MOST_SPANS = 2_000


def write_report(run_dir: Path, history: Log | None = None, keep_epochs: bool = False) -> Path:
    """Writes a run directory's report.html atomically, and returns its path.

    `history` is the run's history if that has already been read. With `keep_epochs`, existing reports of
    epochs are not written again. Raises RunDirectoryError, with a one-line message, if the directory is not a
    readable run.
    """
    directory = RunDirectory(Path(run_dir))
    if directory.plan_file.exists() and directory.is_long:
        _write_long(directory, keep_epochs)
    else:
        write_page(load_run(directory.path, history), directory.report_file)
    return directory.report_file


def _write_long(directory: RunDirectory, keep_epochs: bool) -> None:
    run = long_run.without_history(directory, results_of(directory) or Results())
    for epoch in run.results.epochs:
        own = directory.epoch(epoch.number)
        readable = bool(epoch.started)
        if epoch.verdict != "valid" and readable and not (keep_epochs and own.report_file.exists()):
            write_report(own.path)
    write_lines(directory.report_file, [_document("long", run, long_run.body(run))])


def write_page(run: RunFiles, target: Path) -> None:
    """Writes the HTML report of a run or a saved history to `target` atomically. Raises OSError if that
    fails.
    """
    partial = target.with_name(target.name + ".partial")
    partial.write_text(render(run), encoding="utf-8")
    partial.replace(target)


def render(run: RunFiles) -> str:
    """Returns the whole HTML report, with fewer chart points if that is needed to stay within
    `MOST_BYTES`.
    """
    around = timeline(run)
    share = 1
    while True:
        page = _page(run, around, share)
        if len(page.encode()) <= MOST_BYTES or share > 1024:
            return page
        share *= 2


def _page(run: RunFiles, around: Record | None, share: int) -> str:
    marked = [run.history.id[index] for index in named(run)]
    members = {name for name in run.history.members.listed() if name}
    members |= {str(sample["member"]) for sample in run.leaders if sample.get("member")}
    own = [run.history.id[index] for index in scenario_steps.calls_of_the_test(run)[-MOST_SPANS:]]
    drawn = points(run, [*marked, *own], share)
    data = {
        "begin": run.begin_ns // 1000,
        "end": max(1, run.end_ns // 1000),
        "unit": run.unit,
        "marked": marked,
        "own": own,
        "members": sorted(members),
        "points": drawn,
        "rate": rates(run),
        "density": density(run) if around else None,
        "leaders": leader_spans(run)[:MOST_SPANS],
        "faults": fault_spans(run)[:MOST_SPANS],
        "logs": run.logs.axis(run.end_ns, run.begin_ns),
        "timeline": around,
    }
    body = fill(
        "page.html",
        banner=verdict_banner.banner(run),
        story=verdict_banner.story(run, around) + scenario_steps.as_section(scenario_steps.steps_of(run)),
        tables=tables.tables(run),
        about=about(run),
        heading="The history" if run.source else "The run",
        data=_embedded(data),
    )
    return _document("report", run, body)


def _document(kind: Kind, run: RunFiles, body: str) -> str:
    said, plan, source = lead(run), run.plan, run.source
    seed = f"seed {plan.get('seed')}" if plan else None
    target = for_people(tested_of(plan))
    if "instrumented" in (plan.get("versions") or {}):
        target += ", instrumented"
    parts = [plan.get("test"), target, load_of(plan), seed, clock(plan.get("started"))]
    title = f"{said.verdict}: {said.sentence}"
    if (failure := plan.get(TEST_FAILURE)) and said.verdict != "invalid":
        title = f"failed: {failure}"
    footer = f"From the run directory {run.path.name}. Check it again: gauntlet recheck {run.path}"
    if source:
        parts = [source.get("file"), source.get("model")]
        footer = f"Check it again: {source.get('command')}"
    subtitle = " \N{MIDDLE DOT} ".join(str(part) for part in parts if part)
    return document(kind, title, subtitle, body, escape(footer))


def _embedded(data: dict[str, Any]) -> str:
    """Returns the data as JSON, escaped so that it cannot close the `<script>` element that contains it."""
    text = json.dumps(data, separators=(",", ":"))
    return text.replace("<", "\\u003c").replace(">", "\\u003e").replace("&", "\\u0026")

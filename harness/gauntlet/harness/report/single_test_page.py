"""test.html: how a pytest test ended, the command that repeats it, and links to its runs and logs."""

from __future__ import annotations

import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from gauntlet.harness.records.pytest_attempts import FAILED, PAGE, PASSED, RecordedTest
from gauntlet.harness.records.run_listing import RunSummary, summary
from gauntlet.harness.records.rundir import RunDirectory, write_lines
from gauntlet.harness.report.html_elements import chip, sentence, table, text
from gauntlet.harness.report.index import colour_of, link
from gauntlet.harness.report.page_frame import document
from gauntlet.harness.report.page_sentences import clock
from gauntlet.harness.report.scenario_steps import as_section
from gauntlet.harness.text.target_names import for_people
from msgspec.structs import replace

_OUTCOMES: Final = {
    PASSED: "The test passed.",
    FAILED: "The test failed.",
    "xfailed": "The test failed, as it was expected to.",
}


def write_test(folder: Path, record: RecordedTest) -> RecordedTest:
    """Writes a test's record and test.html into its folder, and returns the record with `main_page` set.

    The main page is a run's report if that run's verdict alone explains the outcome, and otherwise test.html.
    """
    folder.mkdir(parents=True, exist_ok=True)
    runs = [summary(Path(os.path.normpath(folder / run))) for run in record.runs]
    state = record.state(runs)
    deciding = [run for run in runs if run.state == state]
    is_for_verdict = record.outcome == PASSED or record.failed_for_verdict
    if len(deciding) == 1 and is_for_verdict and not record.crash:
        report = RunDirectory(deciding[0].path).report_file
        record = replace(record, main_page=os.path.relpath(report, folder))
    record.write(folder)
    about = [record.test, for_people(record.tested), f"seed {record.seed}", clock(record.started)]
    body = _banner(folder, record, runs) + _failure(record) + as_section(record.steps) + _runs(folder, runs)
    write_lines(
        folder / PAGE, [document("test", f"{state}: {record.test}", " \N{MIDDLE DOT} ".join(about), body)]
    )
    return record


def _banner(folder: Path, record: RecordedTest, runs: Sequence[RunSummary]) -> str:
    state = record.state(runs)
    outcome = _OUTCOMES.get(record.outcome, f"The test was {record.outcome}.")
    headline = record.headline(runs)
    logs = sorted((folder / record.logs).glob("*.log")) if record.logs else []
    logs = [log for log in logs if log.stat().st_size]  # a spare's is empty
    links = " ".join(f'<a href="{link(folder, log)}">{text(log.name)}</a>' for log in logs)
    return (
        f'<section class="banner {colour_of(state)}" id="verdict"><p class="verdict">'
        f'<strong class="word">{text(state)}</strong> <span>{text(outcome if headline else "")}</span></p>'
        f"<h1>{text(sentence(headline) if headline and state != FAILED else headline or outcome)}</h1>"
        f'<div class="repeat"><code id="command">{text(record.command)}</code></div>'
        + (f'<nav class="files" aria-label="Logs"><p><b>Logs</b> {links}</p></nav>' if logs else "")
        + "</section>"
    )


def _failure(record: RecordedTest) -> str:
    parts = {"The crash": record.crash, f"The failure {record.failed_at}".strip(): record.failure}
    return "".join(
        f"<section><h2>{text(title)}</h2><pre>{text(words)}</pre></section>"
        for title, words in parts.items()
        if words
    )


def _runs(folder: Path, runs: Sequence[RunSummary]) -> str:
    if not runs:
        return "<section><h2>Runs</h2><p>The test began no run, so no history was checked.</p></section>"
    rows = [
        [
            f'<a href="{link(folder, run.path)}">Report {number}</a>',
            chip(run.state, colour_of(run.state)),
            text("; ".join(filter(None, (run.workload, run.about)))),
            text(run.faults.replace(",", ", ")),
            "" if run.operations is None else f"{run.operations:,}",
        ]
        for number, run in enumerate(runs, 1)
    ]
    heads = ["Run", "Verdict", "Load", "Faults", "Operations"]
    return f"<section><h2>Runs</h2>{table(heads, rows)}</section>"

"""Builds the top of the HTML report: the verdict in one sentence, and the contradicting operations in time
order.
"""

from __future__ import annotations

import os.path
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple
from urllib.parse import quote

from gauntlet.checkers.explain.story import what_was_due
from gauntlet.checkers.guarantees import active
from gauntlet.harness.analysis.log_lines_on_timeline import Shown
from gauntlet.harness.records.rundir import TEST_COMMAND, TEST_FAILURE, RunDirectory
from gauntlet.harness.report.chart_data import COUNTED_NS, Record, RunFiles, leader_spans
from gauntlet.harness.report.explanations import drawn
from gauntlet.harness.report.html_elements import chip, facts, fold, numbers, table, text
from gauntlet.harness.report.page_sentences import Lead, lasted, lead, machine_words, moment, seconds, summary
from gauntlet.harness.report.summary import Summary
from gauntlet.harness.report.violation_timeline import contradicting
from msgspec import to_builtins

MOST_LOG_LINES = 24  # around the contradiction
AROUND_NS = 200_000_000  # before and after it

NEWLINE = "\n"
_URL = re.compile(r"(?<=<dd>)https://[\w./?=-]+(?=</dd>)")  # of a known bug


def banner(run: RunFiles) -> str:
    """Returns the report's top section as HTML: the verdict with its main reason, the supporting details, key
    figures, the repeat command, and links to the run's files.
    """
    said = lead(run)
    word = "failed" if run.results.failed_command else said.verdict
    if (failure := run.plan.get(TEST_FAILURE)) and said.verdict != "invalid":
        of_the_history = f"The history is {said.verdict}. {said.sentence}"
        word, said = "failed", Lead("invalid", "The test failed.", failure, [of_the_history, *said.reasons])
    explanation = run.explanation() if said.verdict == "invalid" else None
    label = chip(str(explanation.get("label")), "invalid") if explanation else ""
    whole = explanation.get("text") if explanation and explanation.get("headline") else None
    more = "".join(f"<p>{text(reason)}</p>" for reason in said.reasons)
    summed_up = summary(run)
    if summed_up:
        more += summary_facts(run, summed_up)
    elif run.diagnosis and (rows := list(run.diagnosis.rows())):
        more += facts(rows)
    if "interrupted" in (run.plan.get("state"), run.results.state):
        more += "<p>The run was interrupted; this is what it had recorded by then.</p>"
    if said.verdict == "unknown" and machine_words(run):
        more += f"<p>{text(machine_words(run))}</p>"
    if whole and run.results.parts and run.results.parts.blamed == "application":  # it ends with the fix
        more += f"<p>{text(whole)}</p>"
    elif whole:
        more += fold("What the check saw", f"<p>{text(whole)}</p>")
    return (
        f'<section class="banner {text(said.verdict)}" id="verdict"><p class="verdict">'
        f'<strong class="word">{text(word)}</strong> <span>{text(said.meaning)}</span> {label}</p>'
        f"<h1>{text(said.sentence)}</h1>{more}"
        f"{'' if summed_up else _numbers(run)}{_command(run)}{_files(run)}</section>"
    )


def summary_facts(run: RunFiles, summed_up: Summary) -> str:
    """Returns the rows of the summary as HTML, except those for logs and output, which the page links
    elsewhere.
    """
    rows = [row for row in (*summed_up.setting, *summed_up.rows) if row[0] not in ("log", "output")]
    listed = _URL.sub(r'<a href="\g<0>">\g<0></a>', facts(rows))
    if run.results.explanation is None and summed_up.proof:  # else it has a section
        listed += f"<pre>{text(NEWLINE.join(summed_up.proof))}</pre>"
    return listed


def _numbers(run: RunFiles) -> str:
    """Returns the HTML for the counts of operations, clients and keys of a saved history, which has no run
    summary.
    """
    log = run.history
    shown = [
        (f"{len(log):,}", "operations"),
        (f"{log.outcome.count(0):,}", "succeeded"),
        (f"{len(log.clients.known):,}", "clients"),
        (f"{len(log.keys.known):,}", "keys"),
    ]
    if run.unit:
        shown.append((f"{run.end_ns // COUNTED_NS:,}", f"{run.unit}s"))
    else:
        shown.append((f"{run.span_ns / 1e9:.1f} s", "recorded"))
    return numbers(shown)


def _command(run: RunFiles) -> str:
    command = run.plan.get(TEST_COMMAND) or run.results.command or run.plan.get("command")
    if not command:
        return ""
    return (
        f'<div class="repeat"><code id="command">{text(command)}</code>'
        '<button type="button" data-copy="command" aria-label="Copy the command that repeats the run">copy'
        "</button></div>"
    )


def link(run: RunFiles, path: Path) -> str:
    """Returns a relative HTML link from the run's report to a file."""
    return f'<a href="{text(quote(os.path.relpath(path, run.path)))}">{text(path.name)}</a>'


def _files(run: RunFiles) -> str:
    if run.source:
        return ""
    directory = RunDirectory(run.path)
    records = [
        directory.history_file,
        directory.faults_file,
        directory.sharp_phases_file,
        directory.leaders_file,
        directory.members_file,
        directory.results_file,
        directory.plan_file,
    ]
    said = [("Files", [link(run, path) for path in records if path.exists()])]
    said.append(("Logs", [link(run, path) for path in run.logs.files.values()]))
    listed = "".join(f"<p><b>{name}</b> {' '.join(links)}</p>" for name, links in said if links)
    return f'<nav class="files" aria-label="Files beside this page">{listed}</nav>'


# ---- the contradiction ----


def story(run: RunFiles, around: Record | None) -> str:
    """Returns the HTML section that explains a violation, or "" if the explanation names no operations.

    It has a card for each contradicting operation, the container for the timeline, the events in time order,
    and the expected responses.
    """
    named = contradicting(run)
    explanation = run.explanation()
    if not named or explanation is None:
        return ""
    cards = "".join(_card(run, number, record) for number, record in enumerate(named, 1))
    expectations = explanation.get("expectations") or []
    wanted = ""
    if expectations:
        rows = [
            [text(each.get(name, "")) for name in ("description", "reason", "expected", "got")]
            for each in expectations
        ]
        heads = ["Operation", "Why not", "Expected", "Got"]
        wanted = f"<h3>{text(what_was_due(explanation).capitalize())}</h3>" + table(heads, rows)
    if changes := explanation.get("changes"):
        rows = [[text(change[name] or "") for name in ("called", "member", "text")] for change in changes]
        wanted += "<h3>The last changes before that</h3>" + table(["Called", "Member", "Change"], rows)
    placed = explanation.get("explained_operations")
    prefix = f" {placed:,} operations on it can be explained up to here." if isinstance(placed, int) else ""
    part = explanation.get("part")
    about = "About" if explanation.get("guarantee") else "On the key"
    where = f"{about} {text(part)}.{prefix} " if part else ""
    note = f'<p class="note">{text(drawn(run, around))}</p>' if around else ""
    return (
        f'<section id="contradiction"><h2>The contradiction</h2>'
        f'<p class="lead">{where}The numbers are the same in the cards and in every chart.</p>'
        f'<div class="cards">{cards}</div><div class="tools" id="zooms"></div>'
        f'<div id="timeline"></div>'
        f'<p class="note">One row is a client, one bar an operation from its call to its return, pale on'
        f" other keys. Drag to move, ctrl or shift with the wheel to zoom; or use arrows, + and -.</p>"
        f"{note}{_in_order(run, named)}{wanted}</section>"
    )


def _card(run: RunFiles, number: int, record: Record) -> str:
    end = record.get("return_ns")
    stop = end if isinstance(end, int) else run.end_ns
    took = f"took {lasted(end - record['call_ns'])}" if isinstance(end, int) else "never returned"
    when = moment(run, record["call_ns"])
    if not run.unit:
        when += f", {took}"
    elif isinstance(end, int):
        when += f" to {moment(run, end)}"
    member = record.get("member")
    rows = [
        ("client", f"{record.get('client')}" + (f" on {member}" if member else "")),
        ("called", when),
        ("key", record.get("key")),
    ]
    if run.disturbances:
        rows.append(
            (
                "faults then",
                ", ".join(active(to_builtins(run.disturbances), record["call_ns"], stop)) or "none",
            )
        )
    return (
        f'<div class="cardlet"><p class="what"><span class="number">{number}</span>'
        f"{text(record['text'])}</p>{facts(rows)}</div>"
    )


class _Event(NamedTuple):
    at_ns: int
    order: int  # among those of one moment
    kind: str
    who: str
    what: str  # HTML


def _in_order(run: RunFiles, named: list[Record]) -> str:
    """Returns an HTML list of the contradicting operations in time order, with the faults, leader changes and
    log lines around them.
    """
    if run.unit:
        return ""
    start = min(record["call_ns"] for record in named) - AROUND_NS
    ends = [record.get("return_ns") for record in named]
    end = max(end if isinstance(end, int) else run.end_ns for end in ends) + AROUND_NS
    logged = run.logs.window(start, end, MOST_LOG_LINES)
    events = [*_operations(named), *_faults(run), *_leaders(run), *map(_logged, logged)]
    shown = sorted(event for event in events if start <= event.at_ns <= end)
    if len(shown) <= len(named):
        return ""
    logs = " and the most relevant log lines" if logged else ""
    return (
        f'<h3>In the order it happened</h3><p class="note">With faults, leaders{logs}.</p>'
        + f'<ol class="log">{"".join(map(_row, shown))}</ol>'
    )


def _operations(named: list[Record]) -> Iterator[_Event]:
    for number, record in enumerate(named, 1):
        what = f'<span class="number">{number}</span>{text(record["text"])}'
        yield _Event(record["call_ns"], 2, "op", str(record.get("member") or ""), what)


def _faults(run: RunFiles) -> Iterator[_Event]:
    for fault in run.disturbances:
        if fault.evidence.refused:
            continue
        yield _Event(fault.since_ns, 0, "fault", "fault", f"{text(fault.words)}: begins")
        if fault.end_ns is not None:
            yield _Event(fault.end_ns, 1, "fault", "fault", f"{text(fault.words)}: healed")


def _leaders(run: RunFiles) -> Iterator[_Event]:
    for span in leader_spans(run):
        what = f"leads in term {span['term']}" if span["member"] else "no leader is known"
        yield _Event(span["from"] * 1000, 3, "leader", str(span["member"] or ""), text(what))


def _logged(line: Shown) -> _Event:
    times = f" <small>\N{MULTIPLICATION SIGN} {line.times}</small>" if line.times > 1 else ""
    return _Event(line.at_ns, 4, "warns" if line.warns else "says", line.member, text(line.text) + times)


def _row(event: _Event) -> str:
    return (
        f'<li class="{event.kind}"><time>{seconds(event.at_ns)}</time><b>{text(event.who)}</b>'
        f"<span>{event.what}</span></li>"
    )


def log_lines(lines: list[Shown]) -> str:
    return f'<ol class="log">{"".join(_row(_logged(line)) for line in lines)}</ol>'

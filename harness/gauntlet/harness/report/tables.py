"""Builds the lower sections of the HTML report: checks, operations, faults with the members' log lines, plan
and machine.
"""

from __future__ import annotations

import re
import shlex
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from gauntlet.checkers.environment.effects import OUTSIDE
from gauntlet.checkers.guarantees import listed
from gauntlet.checkers.properties import MEANINGS
from gauntlet.checkers.registry import CHECKERS
from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.analysis.cluster_checks import MEMBER_CHECKS
from gauntlet.harness.analysis.liveness import recovery_seconds
from gauntlet.harness.analysis.property_verdicts import properties_of
from gauntlet.harness.errors import counted
from gauntlet.harness.plan import NO_WORKLOAD, UNLIMITED
from gauntlet.harness.records.external_cluster_status import Examination
from gauntlet.harness.records.property_results import State
from gauntlet.harness.records.schema import FaultRecord
from gauntlet.harness.report.chart_data import OUTCOMES, RunFiles
from gauntlet.harness.report.explanations import cost
from gauntlet.harness.report.html_elements import chip, facts, fold, table, text
from gauntlet.harness.report.page_sentences import clock, machine_facts, seconds, summary
from gauntlet.harness.report.verdict_banner import link, log_lines
from gauntlet.harness.targets.external.examination import table as examination_table

MOST_FAULTS = 400
MOST_CODES, MOST_MEMBERS = 20, 9  # in the table of errors
OUTPUT_LINES = 200
FAULT_LOG_LINES = 12
BEFORE_NS, AFTER_NS = 100_000_000, 500_000_000  # of a fault's log window
_CHECKS_KEY = (
    '<p class="lead">An observation is one chance to test a guarantee, such as a response. It cannot be'
    " judged if a fault or an election could explain any result. A guarantee is not exercised if nothing in"
    " this run tested it.</p>"
)
_CHIPS = {State.HELD: "valid", State.VIOLATED: "invalid", State.NOT_TESTED: "plain"}
_ADDRESS = re.compile(r"(?:ipv[46]:)?(?:\d+(?:\.\d+){3}|\[[0-9a-f:]*\]|localhost):\d+")


def tables(run: RunFiles) -> str:
    return "".join((_output(run), in_detail(run), _checks(run), _counts(run), _faults(run), _plan(run)))


def in_detail(run: RunFiles) -> str:
    """Returns the report's HTML section with the result for each correctness property, and the figures that
    the summary leaves out.
    """
    if (summed_up := summary(run)) is None:
        return ""
    rows = []
    for name, result in properties_of(run.results).items():
        why = text(result.summary.removeprefix(f"{name} was not tested: "))
        for bug in result.known_bugs:
            why += fold(f"The first violation by {bug.reference}", f"<p>{text(bug.example)}</p>")
        word, kind = result.state.value, _CHIPS.get(result.state, "unknown")
        if result.qualified:
            word, kind = "held in part", "unknown"
        required = "" if result.decides else " (not required)"
        meaning = f'<p class="note">{text(MEANINGS.get(name, ""))}</p>'
        rows.append([f"<b>{text(name)}</b>{required}{meaning}", chip(word, kind), why])
    listed = table(["Property", "Result", "Why"], rows)
    return f'<section id="details"><h2>In detail</h2>{listed}{facts(summed_up.details)}</section>'


def _output(run: RunFiles) -> str:
    copies = "".join(
        fold(
            f"The last lines of {name}",
            f'{log_lines(run.logs.last(name, OUTPUT_LINES))}<p class="note">From {link(run, path)}.</p>',
        )
        for name, path in run.logs.files.items()
        if any(each.process == name for each in run.members.exits)
    )
    return copies and f'<section id="output"><h2>Output of the command</h2>{copies}</section>'


def _checks(run: RunFiles) -> str:
    checks = run.results.checks
    if not checks:
        return ""
    rows, behind = [], []
    for check in checks:
        name, verdict = f"<b>{text(check.name)}</b>", check.verdict.value
        declared = (CHECKERS | MEMBER_CHECKS).get(check.name)
        verdict = verdict if check.exercised else "not exercised"
        about = text(declared.about if declared else "")
        said = f'{about}<p class="note">{text(_result_of(check))}</p>'
        rows.append([name, chip(verdict, verdict if check.exercised else ""), said])
        found = check.details.get("certificate") or {}
        if found or cost(check):
            behind.append([name, text(found.get("text", "")), text(cost(check))])
    folded = fold("Evidence and cost", table(["Check", "Evidence", "Cost"], behind))
    heads = ["Check", "Verdict", "What it checks, and what it found"]
    key = _CHECKS_KEY if any(check.details.get("guarantees") for check in checks) else ""
    return (
        f'<section id="checks"><h2>Checks</h2>{key}{table(heads, rows)}'
        f"{by_guarantee(checks)}{folded if behind else ''}</section>"
    )


def _result_of(check: CheckResult) -> str:
    """Returns the check's summary, with the short names of guarantees replaced by their count or their full
    text.
    """
    declared = (CHECKERS | MEMBER_CHECKS).get(check.name)

    def in_words(found: re.Match[str]) -> str:
        names = found[2].split(", ")
        if not (declared and {*names} <= check.details.get("guarantees", {}).keys()):
            return found[0]
        if found[1] == "broken":
            return f"it violates: {'; '.join(declared.guarantee(name).text for name in names)}"
        return f"{counted(len(names), 'guarantee')} {'held' if found[1] == 'kept' else 'not exercised'}"

    return re.sub(r"(kept|broken|not exercised): (\w+(?:, \w+)*)", in_words, check.summary)


def by_guarantee(checks: Sequence[CheckResult]) -> str:
    rows = []
    for check in checks:
        name, declared = check.name, (CHECKERS | MEMBER_CHECKS).get(check.name)
        for promise, found in check.details.get("guarantees", {}).items():
            state = {"valid": "kept", "invalid": "broken"}.get(found["state"], found["state"])
            said = declared.guarantee(promise).text if declared else ""
            counts = (f"{found.get(kind, 0):,}" for kind in ("checked", "excused", "suppressed"))
            causes = listed((f"{cause} ({times:,})" for cause, times in found.get("excuses", {}).items()), 4)
            rows.append([*map(text, (f"{name}: {promise}", state, said, causes, *counts))])
    heads = ["Guarantee", "State", "Meaning", "Excused by", "Judged", "Excused", "Suppressed"]
    key = (
        "<p>An observation is judged if the rule applied to it in full, and excused if a fault or an election"
        " may explain whatever it shows. A violation that a known bug explains is suppressed.</p>"
    )
    return fold("By guarantee", key + table(heads, rows, (4, 5, 6))) if rows else ""


def _counts(run: RunFiles) -> str:
    counts: dict[str, dict[str, int]] = {}
    log = run.history
    names = log.ops.listed()
    for (op, outcome), count in Counter(zip(log.op, log.outcome, strict=True)).items():
        counts.setdefault(names[op], dict.fromkeys(OUTCOMES, 0))[OUTCOMES[outcome]] = count
    rows = [
        [text(op), *(f"{by_outcome[outcome]:,}" for outcome in OUTCOMES), f"{sum(by_outcome.values()):,}"]
        for op, by_outcome in sorted(counts.items())
    ]
    outcomes = table(["Operation", "ok", "failed", "unknown", "all"], rows, (1, 2, 3, 4))
    stats = next((each.details for each in run.results.checks if each.name == "stats"), run.results.stats)
    return (
        '<section id="operations"><h2>Operations</h2><div class="columns">'
        f"<div><h3>Outcomes</h3>{outcomes}</div>{_latencies(stats)}{_availability(stats)}{_errors(run)}</div></section>"
    )


def _latencies(stats: Mapping[str, Any]) -> str:
    recorded = stats.get("latency_ms") or {}
    latencies = {op: row for op, row in recorded.items() if any(row.values())}  # messages have only zeros
    if not latencies:
        return ""
    quantiles = list(dict.fromkeys(name for row in latencies.values() for name in row))
    heads = ["Operation", *("max" if name == "p100" else name for name in quantiles)]
    rows = [
        [
            text(op),
            *(f"{row[name]:,.{1 if row[name] < 100 else 0}f}" if name in row else "" for name in quantiles),
        ]
        for op, row in latencies.items()
    ]
    timed = table(heads, rows, range(1, len(heads)))
    return f"<div><h3>Latency of ok operations, ms</h3>{timed}</div>"


def _availability(stats: Mapping[str, Any]) -> str:
    rows = []
    for name, words in (("outside_faults", "outside faults"), ("inside_faults", "during faults")):
        part = stats.get(name)
        if isinstance(part, Mapping) and part.get("share") is not None:
            rows.append(
                [words, f"{part['ok']:,}", f"{part['operations']:,}", f"{100 * float(part['share']):.1f} %"]
            )
    if not rows:
        return ""
    heads = ["Operations called", "ok", "of", "share"]
    return f"<div><h3>Availability</h3>{table(heads, rows, (1, 2, 3))}</div>"


def _errors(run: RunFiles) -> str:
    """Returns the HTML table of the operations' errors by code and member, followed by their messages.

    Addresses are removed from the messages, since they differ from run to run.
    """
    log = run.history
    said, members = log.errors.listed(), log.members.listed()
    counts: dict[str, Counter[str]] = {}
    messages: dict[str, Counter[str]] = {}
    for error, member in zip(log.error, log.member, strict=True):
        if said[error]:
            code, _, message = said[error].partition(": ")
            counts.setdefault(code, Counter())[members[member]] += 1
            messages.setdefault(code, Counter())[_ADDRESS.sub("the member", message)] += 1
    if not counts:
        return ""
    heads = sorted({member for by_member in counts.values() for member in by_member})
    heads = heads if len(heads) <= MOST_MEMBERS else []
    rows, texts = [], []
    for code, by_member in sorted(counts.items(), key=lambda item: -item[1].total())[:MOST_CODES]:
        rows.append([text(code), *(f"{by_member[member]:,}" for member in heads), f"{by_member.total():,}"])
        texts += [[text(code), text(each), f"{count:,}"] for each, count in messages[code].most_common(5)]
    columns = ["Code", *(member or "member not known" for member in heads), "all"]
    words = fold("Error messages", table(["Code", "Message", "Times"], texts, (2,)))
    note = '<p class="note">Under faults operations may fail: only a wrong response violates a guarantee.</p>'
    return f"<div><h3>Errors</h3>{table(columns, rows, range(1, len(columns)))}{note}{words}</div>"


def _faults(run: RunFiles) -> str:
    if not (faults := run.disturbances):
        return "" if run.source else '<section id="faults"><h2>Faults</h2><p class="lead">None.</p></section>'
    recovery = recovery_seconds(run.faults)
    items = "".join(_fault(run, fault, recovery.get(fault.id)) for fault in faults[:MOST_FAULTS])
    rest = len(faults) - MOST_FAULTS
    more = f'<p class="note">And {rest:,} more, in faults.jsonl.</p>' if rest > 0 else ""
    return f'<section id="faults"><h2>Faults</h2><ol class="faults">{items}</ol>{more}</section>'


def _fault(run: RunFiles, fault: FaultRecord, recovery: float | None) -> str:
    start, end, evidence = fault.since_ns, fault.end_ns, fault.evidence
    about = f"{fault.about.removesuffix('.')} ({fault.name})." if fault.about else f"{fault.name}."
    when, how, state, logged = "", f" {evidence.refused}", chip("not done", ""), ""
    if not evidence.refused:
        when = f"{seconds(start)} to {'the end' if end is None else seconds(end)}"
        how = (known := evidence.proof or evidence.error) and f" Evidence: {known}."
        how += (
            "" if recovery is None else f" Every member served {recovery:.1f} s after the faults were healed."
        )
        for each in (each for each in run.members.recovered if fault.id in each.faults and each.habits):
            back = "did not recover" if each.seconds is None else f"had recovered {each.seconds:.1f} s later"
            how += f" The command {back}."
        state = chip("took effect", "valid") if evidence.took_effect else chip("no effect seen", "unknown")
        if fault.unplanned:
            state = chip("from outside" if fault.kind == OUTSIDE else "unplanned", "unknown")
        if lines := run.logs.window(start - BEFORE_NS, (end or run.end_ns) + AFTER_NS, FAULT_LOG_LINES):
            sources = "the members and the command" if run.members.exits else "the members"
            logged = fold(f"What {sources} logged", log_lines(lines))
    return (
        f'<li><span class="when">{when}</span><div><p><b>{text(fault.words)}</b> {state}</p>'
        f'<p class="note">{text(about)}{text(how)}</p>{logged}</div></li>'
    )


def _examined(examination: Examination | None) -> str:
    if examination is None:
        return ""
    cells = ([text(cell) for cell in row] for row in examination_table.rows(examination))
    notes = [
        examination_table.margin(examination),
        *map(str, examination.problems),
        examination_table.advertised(examination),
    ]
    return (
        "<h3>The cluster before the load</h3>"
        + table([heading.capitalize() for heading in examination_table.HEADINGS], cells)
        + "".join(f'<p class="note">{text(note)}</p>' for note in notes if note)
    )


def _plan(run: RunFiles) -> str:
    plan = run.plan
    if not plan:
        return ""
    examination = run.members.examination
    clients, nodes, limit = plan.get("clients"), plan.get("nodes"), plan.get("timeout")
    rate, duration = plan.get("rate"), plan.get("duration")
    if plan.get("workload") == NO_WORKLOAD:
        clients = rate = limit = None
    faults = plan.get("faults")
    if plan.get("scripted"):
        faults, duration = "those of the scenario", None
    planned = [
        ("target", plan.get("target")),
        ("members", None if examination else nodes),
        ("command", shlex.join(plan.get("application") or ())),
        ("workload", plan.get("workload")),
        ("faults", faults),
        ("seed", plan.get("seed")),
        (
            "load",
            f"{duration:g} s, at most {rate:g} operations/s"
            if rate and duration and duration < UNLIMITED
            else None,
        ),
        (
            "clients",
            f"{clients}; others watch everything, and read every key at the end" if clients else None,
        ),
        ("keys", clients and plan.get("keys")),
        ("timeout", f"{limit:g} s for an operation" if limit else None),
        ("flags", ", ".join(plan.get("flags") or ()) or None),
        ("environment", ", ".join(plan.get("env") or ()) or None),
        ("weakened rules", "; ".join(map(str, run.results.weakened)) or None),
        ("lock delays", ", ".join(plan.get("delayed_at") or ()) or None),
        ("Toxiproxy", plan.get("toxiproxy")),
        ("started", clock(plan.get("started"))),
        ("state", plan.get("state")),
    ]
    versions = plan.get("versions") or {}
    members = versions.get("members") or {}
    alike = set(members.values())
    of_members = alike.pop() if len(alike) == 1 else ", ".join(f"{each} {members[each]}" for each in members)
    known = [
        ("members", of_members or plan.get("version")),
        *((name, value) for name, value in versions.items() if name not in ("members", "platform")),
    ]
    refused = (plan.get("schedule") or {}).get("refused") or {}
    left = f'<p class="note">Left out: {text("; ".join(refused.values()))}.</p>' if refused else ""
    return (
        f'<section id="plan"><h2>Plan and machine</h2>{_examined(examination)}<div class="columns">'
        f"<div><h3>Plan</h3>{facts(planned)}{left}</div>"
        f"<div><h3>Machine</h3>{facts([*machine_facts(run), ('platform', versions.get('platform'))])}"
        f"<h3>Versions</h3>{facts(known)}</div></div></section>"
    )

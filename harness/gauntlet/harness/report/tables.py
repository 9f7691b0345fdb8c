"""The rest of the page: checks, operations, faults with what the members logged, plan and machine."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from gauntlet.harness.promises import meaning
from gauntlet.harness.report.about import certificate_of, cost
from gauntlet.harness.report.data import OUTCOMES, Record, RunFiles
from gauntlet.harness.report.html import chip, facts, fold, table, text
from gauntlet.harness.report.sections import log_lines
from gauntlet.harness.report.words import clock, evidence, machine_facts, seconds

MOST_FAULTS = 400
MOST_CODES, MOST_MEMBERS = 20, 9  # in the table of errors
FAULT_LOG_LINES = 12
BEFORE_NS, AFTER_NS = 100_000_000, 500_000_000  # of a fault's log window
_ADDRESS = re.compile(r"(?:ipv[46]:)?(?:\d+(?:\.\d+){3}|\[[0-9a-f:]*\]|localhost):\d+")
_TOOK_EFFECT = {
    "yes": ("took effect", "valid"),
    "no": ("no effect seen", "unknown"),
    "refused": ("not done", ""),
}


def tables(run: RunFiles) -> str:
    return "".join((_checks(run), _counts(run), _faults(run), _plan(run)))


def _checks(run: RunFiles) -> str:
    checks = run.results.get("checks") or []
    if not checks:
        return ""
    rows, behind = [], []
    for check in checks:
        name, verdict = f"<b>{text(check.get('name'))}</b>", str(check.get("verdict"))
        rows.append([name, chip(verdict, verdict), text(check.get("summary", ""))])
        found = certificate_of(check)
        if found or cost(check):
            behind.append([name, text(found.get("text", "")), text(cost(check))])
    folded = fold("Evidence and cost", table(["Check", "What stands behind it", "Cost"], behind))
    return (
        f'<section id="checks"><h2>Checks</h2>{table(["Check", "Verdict", "In one sentence"], rows)}'
        f"{_promises(checks)}{folded if behind else ''}</section>"
    )


def _promises(checks: Sequence[Mapping[str, Any]]) -> str:
    rows = []
    for check in checks:
        name = str(check.get("name"))
        for promise, found in ((check.get("details") or {}).get("guarantees") or {}).items():
            state = {"valid": "kept", "invalid": "broken"}.get(found["state"], found["state"])
            said = meaning(name, promise).replace("`", "")
            rows.append([*map(text, (f"{name}: {promise}", state, f"{found['checked']:,}", said))])
    heads = ["Promise", "State", "Times tried", "What it says"]
    return fold("Promise by promise", table(heads, rows)) if rows else ""


def _stats(run: RunFiles) -> Mapping[str, Any]:
    for check in run.results.get("checks") or []:
        if check.get("name") == "stats" and isinstance(check.get("details"), Mapping):
            found: Mapping[str, Any] = check["details"]
            return found
    stats = run.results.get("stats")
    return stats if isinstance(stats, Mapping) else {}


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
    counted = table(["Operation", "ok", "failed", "unknown", "all"], rows, (1, 2, 3, 4))
    stats = _stats(run)
    return (
        '<section id="operations"><h2>Operations</h2><div class="columns">'
        f"<div><h3>Outcomes</h3>{counted}</div>{_latencies(stats)}{_availability(stats)}{_errors(run)}</div></section>"
    )


def _latencies(stats: Mapping[str, Any]) -> str:
    latencies = stats.get("latency_ms") or {}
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
    for name, words in (("outside_faults", "clear of faults"), ("inside_faults", "during faults")):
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
    """By code and member; what they said with addresses left out, since those are of one run only."""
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
    words = fold("What they said", table(["Code", "Message", "Times"], texts, (2,)))
    note = '<p class="note">Under faults operations may fail: only wrong answers break a promise.</p>'
    return f"<div><h3>Errors</h3>{table(columns, rows, range(1, len(columns)))}{note}{words}</div>"


def _faults(run: RunFiles) -> str:
    if not run.faults:
        return "" if run.source else '<section id="faults"><h2>Faults</h2><p class="lead">None.</p></section>'
    items = "".join(_fault(run, fault) for fault in run.faults[:MOST_FAULTS])
    rest = len(run.faults) - MOST_FAULTS
    more = f'<p class="note">And {rest:,} more, in faults.jsonl.</p>' if rest > 0 else ""
    return f'<section id="faults"><h2>Faults</h2><ol class="faults">{items}</ol>{more}</section>'


def _fault(run: RunFiles, fault: Record) -> str:
    state, how = evidence(fault)
    name, start, end = str(fault.get("name", "")), fault["start_ns"], fault.get("end_ns")
    when = f"{seconds(start)} to {seconds(end) if isinstance(end, int) else 'the end'}"
    about = f"{str(fault['about']).removesuffix('.')} ({name})." if fault.get("about") else f"{name}."
    how = f" Known by: {how}." if how and state != "refused" else f" {how}" if how else ""
    lines = (
        run.logs.window(start - BEFORE_NS, (end or run.end_ns) + AFTER_NS, FAULT_LOG_LINES)
        if state != "refused"
        else []
    )
    logged = fold("What the members logged", log_lines(lines)) if lines else ""
    return (
        f'<li><span class="when">{"" if state == "refused" else when}</span><div>'
        f"<p><b>{text(fault['words'])}</b> {chip(*_TOOK_EFFECT[state])}</p>"
        f'<p class="note">{text(about)}{text(how)}</p>{logged}</div></li>'
    )


def _plan(run: RunFiles) -> str:
    plan = run.plan
    if not plan:
        return ""
    clients, nodes, limit = plan.get("clients"), plan.get("nodes"), plan.get("timeout")
    rate, duration = plan.get("rate"), plan.get("duration")
    planned = [
        ("target", plan.get("target")),
        ("members", nodes),
        ("workload", plan.get("workload")),
        ("faults", plan.get("faults")),
        ("seed", plan.get("seed")),
        ("load", f"{duration:g} s, at most {rate:g} operations/s" if rate and duration else None),
        (
            "clients",
            f"{clients}; others watch everything, and read every key at the end" if clients else None,
        ),
        ("keys", plan.get("keys")),
        ("time-out", f"{limit:g} s for an operation" if limit else None),
        ("flags", ", ".join(plan.get("flags") or ()) or None),
        ("environment", ", ".join(plan.get("env") or ()) or None),
        ("Toxiproxy", plan.get("toxiproxy")),
        ("begun", clock(plan.get("started"))),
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
        '<section id="plan"><h2>Plan and machine</h2><div class="columns">'
        f"<div><h3>Plan</h3>{facts(planned)}{left}</div>"
        f"<div><h3>Machine</h3>{facts([*machine_facts(run), ('platform', versions.get('platform'))])}"
        f"<h3>Versions</h3>{facts(known)}</div></div></section>"
    )

"""Formats the outcome of a conformance run as text and as JSON. For HTML, see html_report.py."""

from __future__ import annotations

import json
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from typing import Any

from gauntlet.harness.conformance.case import AREAS
from gauntlet.harness.conformance.runner import Outcome, Result, Status
from gauntlet.harness.errors import counted
from gauntlet.harness.records.format_versions import FIELD, OUTPUT_FORMAT

_COLUMNS = tuple(Status)
NAMED = 2  # further cases with one cause, where they have not failed
_PARTICULAR = re.compile(r"\{.*\}|\(to .*|b'[^']*'|\S*conformance/\S*|-?\d+")


def counts(outcome: Outcome) -> dict[str, dict[Status, int]]:
    """Returns the number of cases by area and status, for the areas that were run."""
    table: dict[str, dict[Status, int]] = {}
    for area in dict.fromkeys((*AREAS, *(result.case.area for result in outcome.results))):
        results = [result for result in outcome.results if result.case.area == area]
        if results:
            table[area] = {status: sum(r.status is status for r in results) for status in _COLUMNS}
    return table


def head(outcome: Outcome) -> str:
    text = f"{outcome.target} ({outcome.version})"
    if outcome.against is not None:
        text += f" against {outcome.against} ({outcome.against_version})"
    return text


def as_text(outcome: Outcome, passed_over: Sequence[str] = ()) -> str:
    """Returns the text report: a table of counts by area, then each case that needs attention, listed
    once.
    """
    shown = [status for status in _COLUMNS if outcome.count(status)]
    width = max(len(area) for area in (*AREAS, "total"))
    lines = [head(outcome), ""]
    lines.append("  ".join([" " * width, *(status.value for status in shown)]))
    rows = counts(outcome)
    rows["total"] = {status: outcome.count(status) for status in _COLUMNS}
    for area, row in rows.items():
        cells = [f"{row[status]:>{len(status.value)}}" for status in shown]
        lines.append("  ".join([f"{area:<{width}}", *cells]))
    notable = [result for result in outcome.results if result.status is not Status.PASS]
    for status in shown:
        of_it = [result for result in notable if result.status is status]
        if of_it:
            lines += ["", f"{status.value}:"]
            lines += by_cause(of_it, in_full=status.bad)
    if partial := [result for result in outcome.results if result.status is Status.PASS and result.detail]:
        lines += ["", "passed, with a part left out:", *by_cause(partial, in_full=False)]
    bad = sum(result.status.bad for result in outcome.results)
    verdict = "PASSED:" if outcome.ok else f"FAILED: {bad} of"
    if outcome.is_inconclusive:
        verdict = "UNKNOWN:"
    lines += ["", f"target: {head(outcome)}", *passed_over]
    lines += [f"{verdict} {extent(outcome)}"]
    return "\n".join(lines)


def extent(outcome: Outcome) -> str:
    """Says how many cases ran, in what time and with which seed, and how many did not."""
    text = f"{counted(outcome.ran, 'case')} in {outcome.seconds:.1f} s, seed {outcome.seed}"
    if outcome.undecided:
        text += f"; {counted(outcome.undecided, 'sequence')} undecided"
    if any(result.is_unrecovered for result in outcome.results):
        text += "; a member did not serve again"
    decided = Counter(result.status for result in outcome.results if not result.is_undecided)
    skipped = {status: decided[status] for status in _COLUMNS if not status.ran and decided[status]}
    if skipped:
        reasons = ", ".join(f"{count} {status.value}" for status, count in skipped.items())
        text += f"; {sum(skipped.values())} more did not run ({reasons})"
    return text


def cause_of(detail: str) -> str:
    """Returns a failure message without its keys and numbers, so that similar failures can be grouped."""
    return _PARTICULAR.sub("", detail)


def by_cause(results: Sequence[Result], in_full: bool) -> Iterator[str]:
    """Yields report lines that group the results by cause: one example each, then the other cases' names."""
    alike: dict[str, list[Result]] = defaultdict(list)
    for result in results:
        alike[cause_of(result.detail) if in_full else result.detail].append(result)
    for first, *others in sorted(alike.values(), key=len, reverse=True):
        yield f"  {first.case.name}: {first.detail}".replace("\n", "\n    ")
        names = [each.case.name for each in (others if in_full else others[:NAMED])]
        yield from (f"    likewise {name}" for name in names)
        if len(others) > len(names):
            yield f"    and {len(others) - len(names)} more"


def as_json(outcome: Outcome) -> str:
    return json.dumps(
        {
            FIELD: OUTPUT_FORMAT.version,
            "target": outcome.target,
            "version": outcome.version,
            "against": outcome.against,
            "against_version": outcome.against_version or None,
            "seed": outcome.seed,
            "seconds": round(outcome.seconds, 3),
            "ok": outcome.ok and not outcome.is_inconclusive,
            "ran": outcome.ran,
            "undecided": outcome.undecided,
            "counts": {status.value: outcome.count(status) for status in _COLUMNS},
            "cases": [_row(result) for result in outcome.results],
        },
        indent=1,
    )


def _row(result: Result) -> dict[str, Any]:
    return {
        "name": result.case.name,
        "area": result.case.area,
        "text": result.case.text,
        "offered": result.case.offered_text(),
        "status": result.status.value,
        "detail": result.detail,
        "seconds": round(result.seconds, 3),
    }

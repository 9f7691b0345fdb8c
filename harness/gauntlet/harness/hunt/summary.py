"""Summarizes the results of many runs, in the same words for a hunt, its page, `simulate` and a campaign."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any

from gauntlet.checkers.guarantees import listed
from gauntlet.checkers.properties import Property
from gauntlet.harness.analysis.many_runs_verdict import brief_caveats
from gauntlet.harness.errors import counted
from gauntlet.harness.hunt.findings import Finding, Findings
from gauntlet.harness.hunt.property_result_counts import IN_PART
from gauntlet.harness.known_bugs.table import BY_REFERENCE
from gauntlet.harness.records.property_results import State


def verdict_clauses(findings: Findings) -> list[str]:
    """Returns the clauses that follow the counts in the verdict line of many runs: whether the histories are
    linearizable, and the runs' caveats.
    """
    return [*filter(None, [linearizability(findings)]), *brief_caveats(findings.caveats)]


def linearizability(findings: Findings) -> str:
    """Returns a clause for the verdict line that says how many of the histories are linearizable.

    It is empty if no run has results by property, as in a hunt that an earlier release has saved.
    """
    states = findings.properties.runs.get(Property.LINEARIZABILITY)
    if not states:
        return ""
    if broken := states[State.VIOLATED] + states[State.ACCEPTED] + states[State.KNOWN_BUG]:
        said = f"{_histories_are(broken, findings.runs)} not linearizable"
        if accepted := states[State.ACCEPTED]:
            said += f", {_of_them(accepted, broken)}as --known or the profile accepts"
        if by_bugs := states[State.KNOWN_BUG]:
            bugs = [*map(titled, findings.properties.linearizability_bugs)]
            by = "a known bug" if len(bugs) == 1 else "known bugs"
            said += f", {_of_them(by_bugs, broken)}by {by} of etcd: {'; '.join(bugs)}"
        return said
    held = states[State.HELD] + states[IN_PART]
    if not held:
        return "linearizability was not tested"
    said = f"{_histories_are(held, findings.runs)} linearizable"
    if in_part := states[IN_PART]:
        said += f", but {_of_them(in_part, held)}by the values alone"
    return said if held == findings.runs else f"{said}, and the rest were not tested for that"


def _histories_are(number: int, runs: int) -> str:
    if number == runs:
        return {1: "the history is", 2: "both histories are"}.get(runs, f"all {runs:,} histories are")
    return f"{number:,} of {runs:,} histories {'is' if number == 1 else 'are'}"


def _of_them(number: int, total: int) -> str:
    return "" if number == total else f"{number:,} of them "


def titled(reference: str) -> str:
    """Returns the title of a known bug with its link, or else with the name that `--avoid` takes."""
    bug = BY_REFERENCE.get(reference)
    if bug is None:
        return reference
    return f"{bug.title} ({bug.url})" if bug.url else f'{bug.title} ("{reference}")'


def known_bug_lines(findings: Iterable[Finding]) -> Iterator[str]:
    """Yields one line for each known-bug finding, the most frequent first.

    A finding that matches no listed bug of etcd is shown as accepted by the user.
    """
    for finding in sorted(findings, key=lambda finding: -finding.times):
        kind = State.KNOWN_BUG if finding.bug else State.ACCEPTED
        yield f"{kind} in {counted(finding.times, 'run')}: {titled(finding.symptom.label)}"


def property_lines(findings: Findings) -> Iterator[str]:
    """Yields summary lines: the properties grouped by their state, and the guarantees that no run has
    judged.
    """
    yield from findings.properties.lines()
    if unjudged := findings.properties.unjudged():
        yield f"{counted(len(unjudged), 'guarantee')} that no run judged: {listed(unjudged)}"


def as_json(findings: Findings) -> dict[str, Any]:
    """Returns the JSON fields that the results of `hunt` and `simulate` share: the properties, the unjudged
    guarantees and the caveats.
    """
    return {
        "properties": findings.properties.to_json(),
        "unjudged_guarantees": findings.properties.unjudged(),
        "caveats": dict(findings.caveats.most_common()),
    }

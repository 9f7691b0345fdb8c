"""Sentences and formatted times for the HTML report, such as what the verdict means and how busy the machine
was.
"""

from __future__ import annotations

from datetime import datetime
from typing import NamedTuple

from gauntlet.harness.records.schema import Results
from gauntlet.harness.report.chart_data import COUNTED_NS, RunFiles
from gauntlet.harness.report.html_elements import sentence
from gauntlet.harness.report.properties import pass_words
from gauntlet.harness.report.summary import Checked, Summary, summarize

OF_A_HISTORY = {
    "valid": "Every response in the history is correct.",
    "invalid": "The history violates its model.",
    "unknown": "Not decided.",
}
MEANING = {
    "valid": "",
    "invalid": "The cluster violated a guarantee.",
    "unknown": "No pass.",
}


class Lead(NamedTuple):
    """The opening text of a report: the verdict, its meaning, one `sentence` with the main result, and
    further reasons.
    """

    verdict: str
    meaning: str
    sentence: str
    reasons: list[str]


def summary(run: RunFiles) -> Summary | None:
    """Returns the summary of a checked run, or None for a saved history or a run that has not been
    checked.
    """
    if run.source or run.results == Results():
        return None
    return summarize(Checked(run.path, run.plan, run.results, run.members, run.faults, run.diagnosis))


def lead(run: RunFiles) -> Lead:
    results, verdict = run.results, run.results.verdict.value
    if run.source:
        return _of_a_history(run)
    if (summed_up := summary(run)) is None:
        return Lead("unknown", "", "This run has not been checked yet.", [])
    meaning = MEANING[verdict]
    if results.failed_command:
        meaning = "The command failed."
    elif results.parts and results.parts.blamed == "application":
        meaning = "The application uses the store incorrectly."
    said = summed_up.sentence
    if verdict == "invalid" and not results.failed_command:  # the page shows the label apart
        said = (run.explanation() or {}).get("headline") or said
    return Lead(verdict, meaning, sentence(said), list(map(sentence, summed_up.caveats)))


def _of_a_history(run: RunFiles) -> Lead:
    results, explanation = run.results, run.explanation()
    verdict = results.verdict.value
    meaning = OF_A_HISTORY[verdict]
    if verdict == "invalid" and explanation is not None:
        said = explanation.get("headline") or explanation.get("text") or explanation.get("label")
        return Lead(verdict, meaning, sentence(str(said)), [])
    if verdict == "valid" and results.properties:
        return Lead(verdict, "", sentence(pass_words(results.properties)), [])
    if verdict == "valid":
        return Lead(verdict, "", meaning, [f"Checks: {', '.join(check.name for check in results.checks)}."])
    reasons = [sentence(check.summary) for check in results.checks if check.verdict is results.verdict]
    return Lead(verdict, meaning, reasons[0] if reasons else meaning, reasons[1:])


def _at(when: str) -> str:
    return "at the start" if when == "begin" else f"at the {when}"


def machine_words(run: RunFiles) -> str:
    """Returns a sentence with the machine's cores and load average during the run, or "" if they were not
    recorded.
    """
    if not (begin := run.members.machine.get("begin")):
        return ""
    load = ", ".join(f"{each.load[0]:.1f} {_at(when)}" for when, each in run.members.machine.items())
    return f"The machine: {begin.cores} core{'' if begin.cores == 1 else 's'}, load average {load}."


def machine_facts(run: RunFiles) -> list[tuple[str, object]]:
    facts: dict[str, object] = {}
    for when, each in run.members.machine.items():
        load = ", ".join(f"{value:.1f}" for value in each.load)
        facts |= {"cores": each.cores, f"load {_at(when)}": f"{load} (1, 5, 15 minutes)"}
    return list(facts.items())


def clock(stamp: object) -> str:
    """Formats an ISO 8601 timestamp like `17 Dec 2026, 12:32:23 UTC`. Returns "" if it is invalid."""
    try:
        return datetime.fromisoformat(str(stamp)).strftime("%d %b %Y, %H:%M:%S %Z").removeprefix("0").strip()
    except ValueError:
        return ""


def moment(run: RunFiles, time_ns: int) -> str:
    """Formats a time of the history in seconds, to a tenth of a millisecond, or as a line or event number if
    the history has no clock times.
    """
    return f"{run.unit} {time_ns // COUNTED_NS}" if run.unit else f"{time_ns / 1e9:.4f} s"


def seconds(time_ns: float) -> str:
    return f"{time_ns / 1e9:.3f} s"


def lasted(time_ns: float) -> str:
    return f"{time_ns / 1e9:.2f} s" if time_ns >= 1e9 else f"{time_ns / 1e6:.1f} ms"

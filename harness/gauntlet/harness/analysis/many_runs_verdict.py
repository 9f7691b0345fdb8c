"""Decides the verdict of many runs: a hunt, many seeds, drawn sequences, or a stage of `conformance --for`.

The first rule that fits applies:
1. A violation makes the series invalid, whatever else has happened.
2. An error makes it unknown. A command then ends with that error, and not with a verdict.
3. It is unknown if it is incomplete, if it had no run, or if more than half of its runs have no verdict.
4. Otherwise it is valid.

Whatever the verdict is, the caveats of the runs stay with it.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cache
from typing import Final

from gauntlet.checkers.guarantees import listed
from gauntlet.harness.errors import counted
from gauntlet.harness.records.property_results import UNREQUIRED
from porcupine.search import Verdict

_MOST_CAVEATS: Final = 3  # that the line of a verdict spells out
_NEVER_INJECTED: Final = " was never injected: "  # as in `Results.never_injected`
_MEASURED: Final = re.compile(r"\b\d[\d.,]*(?=%| (?:ms|s|times|[KMG]iB)\b)")


@dataclass(frozen=True, slots=True)
class Series:
    """The counts and flags that decide the overall verdict on a series of runs.

    `undecided` counts the runs without a verdict. `is_incomplete` means that something required for a pass is
    missing, for example after an interruption.
    """

    runs: int
    undecided: int = 0
    has_violation: bool = False
    has_error: bool = False
    is_incomplete: bool = False

    @property
    def verdict(self) -> Verdict:
        if self.has_violation:
            return Verdict.INVALID
        return Verdict.UNKNOWN if self.why_unknown else Verdict.VALID

    @property
    def ends_in_error(self) -> bool:
        return self.has_error and not self.has_violation

    @property
    def is_mostly_undecided(self) -> bool:
        return 2 * self.undecided > self.runs

    @property
    def why_unknown(self) -> str:
        """A human-readable reason why the verdict is unknown, or "" if the verdict is valid or invalid."""
        if self.has_violation:
            return ""
        if self.has_error:
            return "a run ended in an error"
        if self.is_incomplete:
            return "the search was cut short"
        if not self.runs:
            return "no run was made"
        return "most runs are inconclusive" if self.is_mostly_undecided else ""


def add_caveats(caveats: Counter[str], more: Mapping[str, int]) -> None:
    """Adds the run counts in `more` to `caveats`. Caveats that differ only in a measured figure, such as the
    latency of a slow disk, are merged under the wording of the first.
    """
    for text, runs in more.items():
        alike = (earlier for earlier in caveats if _without_figures(earlier) == _without_figures(text))
        caveats[next(alike, text)] += runs


def all_caveats(caveats: Counter[str]) -> list[str]:
    """Returns a clause for each caveat with the number of its runs, the most frequent first."""
    return [f"{text} (in {counted(runs, 'run')})" for text, runs in caveats.most_common()]


def brief_caveats(caveats: Counter[str]) -> list[str]:
    """Returns a shortened list of the caveats of many runs, for the verdict line.

    Properties that were violated but not required are merged into the first clause. Faults that were planned
    but never injected, which are common in a long search, are merged into the last clause so that they hide
    no other caveat. If there are many other caveats, the rarest are only counted.
    """
    missed, unrequired, others = Counter[str](), Counter[str](), Counter[str]()
    of_missed = Counter[str]()
    for text, runs in caveats.items():
        fault, is_missed, _reason = text.partition(_NEVER_INJECTED)
        if is_missed:
            missed[fault] += runs
            of_missed[text] = runs
        elif text.startswith(UNREQUIRED):
            unrequired.update(dict.fromkeys(text.removeprefix(UNREQUIRED).split(", "), runs))
        else:
            others[text] = runs
    clauses = all_caveats(others)
    if len(clauses) > _MOST_CAVEATS:
        clauses[_MOST_CAVEATS:] = [counted(len(clauses) - _MOST_CAVEATS, "more caveat")]
    if unrequired:
        clauses.insert(0, UNREQUIRED + ", ".join(all_caveats(unrequired)))
    if len(of_missed) <= 1:
        return clauses + all_caveats(of_missed)
    faults = listed(f"{fault} in {counted(runs, 'run')}" for fault, runs in missed.most_common())
    return [*clauses, f"planned but never injected: {faults}"]


@cache
def _without_figures(text: str) -> str:
    return _MEASURED.sub("N", text)

"""Aggregates the results for properties, such as linearizability, and their guarantees over many runs."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from gauntlet.checkers.properties import APPLICATION, Property
from gauntlet.checkers.registry import CHECKERS
from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.analysis.cluster_checks import MEMBER_CHECKS
from gauntlet.harness.errors import counted
from gauntlet.harness.records.property_results import PropertyResult, State

IN_PART: Final = "held in part"
_GRAVEST_FIRST: Final = (
    State.VIOLATED,
    State.ACCEPTED,
    State.KNOWN_BUG,
    State.HELD,
    IN_PART,
    State.NOT_TESTED,
)
GUARANTEES: Final = {
    f"{check.name}.{name}": guarantee.text
    for check in (CHECKERS | MEMBER_CHECKS).values()
    if check.name != APPLICATION
    for name, guarantee in check.guarantees.items()
}
"""The description of each guarantee that a store is checked for, by `CHECK.GUARANTEE`.

The guarantees of the user's service and of a user's own check are not included.
"""


def states_of(properties: Mapping[str, PropertyResult]) -> tuple[tuple[str, str], ...]:
    """Returns (name, state) for each correctness property of a run, such as ("linearizability", "held").

    That is all that a search over many runs keeps of these results.
    """
    return tuple(
        (name, IN_PART if result.qualified else result.state.value) for name, result in properties.items()
    )


def linearizability_bugs(properties: Mapping[str, PropertyResult]) -> tuple[str, ...]:
    """Returns the references of the known bugs that broke linearizability in a run, if nothing else broke
    it.
    """
    result = properties[Property.LINEARIZABILITY]
    return tuple(bug.reference for bug in result.known_bugs) if result.state is State.KNOWN_BUG else ()


def guarantees_of(checks: Iterable[CheckResult]) -> tuple[tuple[str, bool], ...]:
    """Returns each guarantee of a run's checks as `check.name`, and whether the run has judged it."""
    return tuple(
        (f"{check.name}.{name}", any(about.get(key) for key in ("judged", "violations", "suppressed")))
        for check in checks
        for name, about in check.details.get("guarantees", {}).items()
    )


@dataclass(slots=True)
class PropertyCounts:
    """Counts in how many runs each property, such as linearizability, had each state.

    `judged` maps each guarantee to whether any run has judged it. It becomes None if a run lacks that
    information, as runs of earlier releases do.
    """

    runs: dict[str, Counter[str]] = field(default_factory=dict)
    linearizability_bugs: Counter[str] = field(default_factory=Counter)
    judged: dict[str, bool] | None = field(default_factory=dict)

    def add(self, states: Iterable[tuple[str, str]]) -> None:
        for name, state in states:
            self.runs.setdefault(name, Counter())[state] += 1

    def add_guarantees(self, guarantees: Iterable[tuple[str, bool]] | None) -> None:
        if guarantees is None or self.judged is None:
            self.judged = None
            return
        for name, is_judged in guarantees:
            self.judged[name] = is_judged or self.judged.get(name, False)

    def unjudged(self) -> list[str] | None:
        """Returns the guarantees that no run has judged, each as `check.name`, or None if that is unknown."""
        if not self.judged:
            return None
        users_own = sorted(self.judged.keys() - GUARANTEES.keys())
        return [name for name in (*users_own, *GUARANTEES) if not self.judged.get(name)]

    def state(self, name: str) -> str:
        """Returns the most serious state that the property had in any run.

        One run in which it held outranks runs in which it held only in part or was not tested. For
        linearizability, however, "held in part" in any run prevails over "held".
        """
        counts = self.runs[name]
        state = next(str(state) for state in _GRAVEST_FIRST if counts[state])
        if state == State.HELD and name == Property.LINEARIZABILITY and counts[IN_PART]:
            return IN_PART
        return state

    def lines(self) -> Iterator[str]:
        """Yields one line for each overall state, such as "violated", that lists the properties in that
        state.
        """
        for state in _GRAVEST_FIRST:
            names = [name for name in self.runs if self.state(name) == state]
            if state in (State.VIOLATED, State.ACCEPTED, State.KNOWN_BUG):
                names = [f"{name} ({counted(self.runs[name][state], 'run')})" for name in names]
            if names:
                yield f"{'broken by known bugs' if state == State.KNOWN_BUG else state}: {', '.join(names)}"

    def to_json(self) -> dict[str, Any]:
        return {name: {"state": self.state(name), "runs": dict(counts)} for name, counts in self.runs.items()}

"""The result of a check: valid, invalid or unknown, with the reason in words and a JSON form.

Invalid outranks unknown, which outranks valid. Unknown never counts as a pass, and a run without any check is
unknown too.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass, field, fields
from enum import StrEnum
from typing import Any, Final, TypedDict

from porcupine.checking import worst
from porcupine.explain import Explanation as OfASearch
from porcupine.search import Verdict

EXIT_CODES: Mapping[Verdict, int] = {Verdict.VALID: 0, Verdict.INVALID: 1, Verdict.UNKNOWN: 2}
UNKNOWN_CAUSE: Final = "unknown_cause"  # in the details of a result


class UnknownCause(StrEnum):
    """The reason why a check could not decide. It selects the advice shown; without it, none is shown."""

    TOO_FEW_CALLS = "too few calls"
    CALL_NOT_MADE = "call not made"  # one that the workload needs, among many others
    CALLS_TIMED_OUT = "calls timed out"
    STORE_UNAVAILABLE = "store unavailable"
    CALLS_REFUSED = "calls refused"
    CALL_NOT_IMPLEMENTED = "call not implemented"
    ONE_MEMBER_FAILS = "one member fails"
    INDETERMINATE_WRITES = "indeterminate writes"
    HISTORY_TOO_LARGE = "history too large"  # for the time or the memory
    TOO_MANY_ORDERS = "too many orders"
    MAYBE_ONLY_SLOW = "maybe only slow"
    TOO_FEW_VOTERS_REACHED = "too few voters reached"
    FAULTS_WITHOUT_EFFECT = "faults without effect"
    FAULTS_REFUSED = "faults refused"
    IDLE_STIMULUS = "idle stimulus"
    TRAP_NOT_REACHED = "trap not reached"
    NO_LOCK_DELAYED = "no lock delayed"

    @property
    def details(self) -> dict[str, Any]:
        """The entry that records this cause in the `details` of a check's result."""
        return {UNKNOWN_CAUSE: self.value}


class Explanation(TypedDict, total=False):
    """A violation (`Finding`) as it is stored in results.json. Runs of earlier releases have no `code`."""

    code: str
    guarantee: str
    label: str
    text: str
    brief: str
    operations: list[int]
    shrunk: list[int]
    expectations: list[dict[str, Any]]
    records: list[dict[str, Any]]
    faults: list[str]
    at_ns: int
    part: str | None
    revision: int | None
    explained_operations: int | None  # how far a search came
    values_alone: Any  # format 1: the verdict without revisions
    steps: list[dict[str, Any]]  # of a cycle of transactions
    disagreement: str  # between their values and their revisions
    headline: str  # these three are added by `story.tell`
    story: list[dict[str, Any]]
    changes: list[dict[str, Any]]  # of the members, alarms or permissions that it is about, as in `story`
    check: str  # these three are added by a diagnosis
    damage: str  # what stays wrong in which member; the headline begins with it
    destroyed: str  # what faults had done to its files; the headline ends with it


@dataclass(slots=True)
class CheckResult:
    """The verdict of one check, with its reasons.

    `summary` is one sentence; `details` are numbers and lists for tables; `explanation` says why it
    failed.
    """

    name: str
    verdict: Verdict
    summary: str
    details: dict[str, Any] = field(default_factory=dict)
    explanation: Explanation | None = None
    exercised: bool = True
    """Whether the run had anything for this check to judge. False is neither a pass nor a failure."""

    @property
    def findings(self) -> list[Explanation]:
        """The violations that the check recorded, excluding those that known bugs explain."""
        return self.details.get("findings") or ([self.explanation] if self.explanation else [])

    @property
    def known_bugs(self) -> dict[str, Explanation]:
        """The first violation of each known bug that the run hit, by the name of the bug."""
        return {bug: met["first"] for bug, met in self.details.get("known_bugs", {}).items()}

    def to_json(self) -> dict[str, Any]:
        """Returns the check's entry in `results.json`."""
        return {each.name: getattr(self, each.name) for each in fields(CheckResult)} | {
            "verdict": self.verdict.value
        }

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> CheckResult:
        """Rebuilds a result from the output of `to_json`. Raises ValueError or KeyError for other input."""
        given = {each.name: value[each.name] for each in fields(cls)[3:] if value.get(each.name) is not None}
        return cls(value["name"], Verdict(value["verdict"]), value["summary"], **given)


def overall(results: Iterable[CheckResult], required: Container[str] | None = None) -> Verdict:
    """Returns the verdict on a run: the worst verdict of its checks, or unknown if there are none.

    `required` names the checks that the run was meant to exercise; None means all. Any other check is ignored
    if the run did not exercise it.
    """
    verdicts = [
        result.verdict
        for result in results
        if result.exercised or required is None or result.name in required
    ]
    return worst(verdicts) if verdicts else Verdict.UNKNOWN


def first_explanation(results: Iterable[CheckResult]) -> Explanation | None:
    """Returns the explanation to show first among those of the failed checks, or None if there is none.

    It prefers the first that names two or more contradicting operations, because a single operation is not
    convincing. The lock and election checks come last: locks and elections are built on keys and leases, so
    bugs in keys and leases show there too.
    """
    explanations = [
        result.explanation
        for result in sorted(results, key=lambda result: result.name in ("lock", "election"))
        if result.verdict is Verdict.INVALID and result.explanation is not None
    ]
    pairs = (found for found in explanations if len(found.get("operations", ())) > 1)
    return next(pairs, explanations[0] if explanations else None)


def expectations_of(explanation: OfASearch) -> list[dict[str, Any]]:
    """Returns a JSON entry for each operation that a linearizability search could not place, for
    results.json.

    Each has the operation's ID and description, the reason, and the expected and actual response.
    """
    told = ("description", "reason", "expected", "got")
    return [
        {"operation": each.operation.id} | {name: getattr(each, name) for name in told}
        for each in explanation.expectations
    ]

"""Collects the observations and violations of a check with several named guarantees, and derives its verdict.

Each guarantee ends in one of four states:

- ``invalid``: a finding contradicts it;
- ``valid``: observations were judged (`checked` of them) and none contradicts it;
- ``not proven``: the run could have broken it without anything in the records showing it (say, nobody knows
  what the store did, because there is no history);
- ``not exercised``: the run gave no occasion to break it. That is neither good nor bad.

An observation is *judged* if the rule applied to it in full, and *excused* if a fault or an election may
explain whatever it shows. Excused ones are counted by their cause, and prove nothing. A violation that a
known bug explains is *suppressed*.

The check is invalid with any finding; otherwise unknown when nothing at all was checked or a guarantee is not
proven; otherwise valid. *Remarks* are findings that break no promise of etcd, only what people tend to
assume; they are reported and change no verdict.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from gauntlet.checkers.codes import Code
from gauntlet.checkers.verdict import CheckResult, Explanation
from porcupine.history import Operation
from porcupine.search import Verdict

KEPT = 20  # findings of a label that are kept in full; all are counted


class Guarantee(NamedTuple):
    """The description of one guarantee. `quote` is the wording of etcd's documentation for it, if there is
    any.
    """

    text: str
    quote: str = ""


@dataclass(slots=True)
class Finding:
    """One violation of a guarantee.

    `records` are the two or three records that contradict each other, as JSON objects, and `operations` the
    IDs of the history's operations among them. `at_ns` is when the violation became evident. `revision` is
    the store's revision that it concerns, if any.
    """

    guarantee: str
    label: str
    text: str
    records: Sequence[Mapping[str, Any]] = ()
    operations: Sequence[int] = ()
    at_ns: int = 0
    part: str | None = None
    revision: int | None = None
    due: tuple[str, str] | None = None
    """The texts (expected, actual) that a report shows for the violation, or None if there are none."""
    late_ns: int = 0
    """How long, in ns, the information behind the violation had been out of date, as in a stale read.

    Among findings with the same label, the one with the greatest value is the clearest, and is shown first.
    """
    brief: str = ""
    """A one-sentence summary of the violation, for cases in which its operations alone do not show it."""
    code: str = ""
    """The identifier of the kind of violation, which may differ from the human-readable `label`.

    It defaults to `label.id` if the label is a `Code`, and otherwise to the label itself.
    """
    evidence: object = field(default=None, repr=False, compare=False)
    """A rule-specific object with the details of the violation. It is not saved with the results."""

    def __post_init__(self) -> None:
        self.code = self.code or (self.label.id if isinstance(self.label, Code) else self.label)
        self.label = str(self.label)

    @classmethod
    def of(cls, guarantee: str, label: str, text: str, *operations: Operation, **more: Any) -> Finding:
        """Creates a finding whose evidence is these operations, dated to the last of them. An operation
        without an ID stands for a watch event, and is not listed.
        """
        at_ns = max((each.return_time_ns or each.call_time_ns for each in operations), default=0)
        return cls(
            guarantee, label, text, (), [each.id for each in operations if each.id >= 0], at_ns, **more
        )

    def has(self, *codes: Code) -> bool:
        """Returns whether the finding's code is one of `codes`."""
        return any(self.code == code.id for code in codes)

    def to_json(self, faults: Sequence[Mapping[str, Any]] = ()) -> Explanation:
        """Returns the finding in the JSON form of `CheckResult.explanation`, naming those of `faults` that
        were active at its time.
        """
        during = active(faults, self.at_ns, self.at_ns)
        text = self.text if not during else f"{self.text} Faults active then: {', '.join(during)}."
        return {
            "code": self.code,
            "guarantee": self.guarantee,
            "label": self.label,
            "text": text,
            "operations": list(self.operations),
            "expectations": self._expectations(),
            "shrunk": list(self.operations),
            "records": [dict(record) for record in self.records],
            "faults": during,
            "at_ns": self.at_ns,
            "part": self.part,
            "revision": self.revision,
            "brief": self.brief,
        }

    def _expectations(self) -> list[dict[str, Any]]:
        if self.due is None:
            return []
        expected, got = self.due
        first = self.operations[0] if self.operations else None
        about = {"operation": first, "description": self.part or self.guarantee, "reason": self.label}
        return [{**about, "expected": expected, "got": got}]


@dataclass(slots=True)
class RecodedFinding(Finding):
    """A violation in responses that earlier releases reported under another code, `former_code`.

    The option `--known` accepts either code.
    """

    former_code: str = ""


KNOWN: Final = "broken by a known bug"
Known = Callable[[Finding, Sequence[Operation]], str | None]


@dataclass(slots=True)
class Tally:
    """Collects the observations and violations of one check.

    `names` are all guarantees it knows, in the order to show them.
    """

    names: Sequence[str]
    known: Known | None = None
    """A callback that returns the cluster's known bug that explains a finding, or None if none does."""
    checked: dict[str, int] = field(default_factory=dict)
    unproven: dict[str, str] = field(default_factory=dict)
    findings: list[Finding] = field(default_factory=list)
    remarks: list[Finding] = field(default_factory=list)
    counts: dict[str, int] = field(default_factory=dict)
    labels: dict[str, int] = field(default_factory=dict)
    known_bugs: dict[str, list[Finding]] = field(default_factory=dict)
    refine: Callable[[Finding], None] | None = None
    """A callback that gives a finding a more specific code, which names its circumstances (`Run.refine`)."""
    excused: dict[str, Counter[str]] = field(default_factory=dict)
    """Counts of the observations that could not be judged, by guarantee and by reason, such as a fault."""
    _codes: Counter[str] = field(default_factory=Counter, init=False)
    """How many violations have each code, without those of known bugs."""

    def saw(self, guarantee: str, times: int = 1, *, excuse: str = "") -> None:
        """Counts `times` observations that tested the guarantee, whether or not it held. With `excuse`, the
        reason why they could not be judged, counts them as excused instead.
        """
        if times and excuse:
            self.excused.setdefault(guarantee, Counter())[str(excuse)] += times
        elif times:
            self.checked[guarantee] = self.checked.get(guarantee, 0) + times

    def doubt(self, guarantee: str, why: str) -> None:
        """Marks the guarantee as not proven, because the records cannot show whether it held. Only the first
        reason is kept.
        """
        self.unproven.setdefault(guarantee, why)

    def fail(self, finding: Finding, *operations: Operation) -> None:
        """Records a violation. `operations` are those that the finding names, if they are at hand.

        So that one bug cannot hide another, the limit of `KEPT` stored findings applies to each label, and
        findings of known bugs are stored separately.
        """
        if finding.guarantee not in self.names:
            raise ValueError(f"{finding.guarantee!r} is none of its promises")
        if self.excuses(finding, *operations):
            return
        self.counts[finding.guarantee] = self.counts.get(finding.guarantee, 0) + 1
        self.labels[finding.label] = self.labels.get(finding.label, 0) + 1
        self._codes[finding.code] += 1
        alike = [each.late_ns for each in self.findings if each.label == finding.label]
        if len(alike) < KEPT or finding.late_ns > max(alike):
            self.findings.append(finding)

    def excuses(self, finding: Finding, *operations: Operation) -> bool:
        """Whether a known bug explains the finding, which is then counted under that bug."""
        if self.refine is not None:
            self.refine(finding)
        bug = self.known(finding, operations) if self.known is not None else None
        if bug is not None:
            self.known_bugs.setdefault(bug, []).append(finding)
        return bug is not None

    def with_known_bugs(self, result: CheckResult, faults: Sequence[Mapping[str, Any]]) -> CheckResult:
        """Adds the known bugs that this check found to the result's summary and details, unless they are
        already there, and returns the result.
        """
        if "known_bugs" not in result.details:
            result.summary += self._excused()
            result.details["known_bugs"] = {
                bug: {
                    "times": len(found),
                    "first": found[0].to_json(faults),
                    "codes": dict(Counter(finding.code for finding in found)),
                    "responses": [finding.operations[-1] for finding in found[:KEPT] if finding.operations],
                }
                for bug, found in self.known_bugs.items()
            }
        return result

    def accuse(
        self, guarantee: str, label: str, text: str, *operations: Operation, evidence: object = None
    ) -> None:
        """Records a violation whose evidence is these operations. `text` must consist of whole sentences."""
        self.fail(Finding.of(guarantee, label, text, *operations, evidence=evidence), *operations)

    def remark(self, finding: Finding) -> None:
        """Notes something unusual that does not change the verdict."""
        self.counts["remarks"] = self.counts.get("remarks", 0) + 1
        if self.counts["remarks"] <= KEPT:
            self.remarks.append(finding)

    def state(self, guarantee: str) -> str:
        """Returns the guarantee's state: `invalid`, `broken by a known bug`, `not proven`, `valid` or
        `not exercised`.
        """
        if self.counts.get(guarantee):
            return "invalid"
        if self._suppressed(guarantee):
            return KNOWN
        if guarantee in self.unproven:
            return "not proven"
        return "valid" if self.checked.get(guarantee) else "not exercised"

    def _suppressed(self, guarantee: str) -> int:
        return sum(each.guarantee == guarantee for found in self.known_bugs.values() for each in found)

    def broken(self) -> list[str]:
        """The names of the guarantees that were violated."""
        return [name for name in self.names if self.counts.get(name)]

    def result(
        self,
        name: str,
        subject: str,
        details: Mapping[str, Any],
        faults: Sequence[Mapping[str, Any]] = (),
        nothing: str | None = None,
    ) -> CheckResult:
        """Builds the check's result, with its verdict, from what was collected. `subject` describes what was
        judged, such as "3 leases". `nothing`, if given, says why there was nothing to check.
        """
        findings = sorted(self.findings, key=lambda finding: finding.at_ns)
        full = {
            **details,
            "guarantees": {each: self._details(each) for each in self.names},
            "findings": [finding.to_json(faults) for finding in findings],
            "labels": self.labels,
            "codes": dict(self._codes),
            "remarks": [remark.to_json(faults) for remark in self.remarks],
            "remarks_in_all": self.counts.get("remarks", 0),
        }
        result = CheckResult(name, Verdict.UNKNOWN, "", full)
        if findings:
            label = _leading(findings).label
            alike = (finding for finding in findings if finding.label == label)
            first = max(alike, key=lambda finding: finding.late_ns)
            result.verdict, result.explanation = Verdict.INVALID, first.to_json(faults)
            result.summary = f"{first.label}; broken: {', '.join(self.broken())} ({subject})"
        elif nothing is not None or not self.checked:
            result.summary, result.exercised = nothing or f"nothing to check ({subject})", False
            result.summary += self._shares()
        elif self.unproven:
            by_reason: dict[str, list[str]] = {}
            for guarantee, reason in self.unproven.items():
                by_reason.setdefault(reason, []).append(guarantee)
            why = "; ".join(f"{', '.join(names)}: {reason}" for reason, names in by_reason.items())
            result.summary = f"nothing is wrong, but not proven: {why}"
        else:
            result.verdict, result.summary = Verdict.VALID, self._held(subject)
        return self.with_known_bugs(result, faults)

    def _held(self, subject: str) -> str:
        held = [each for each in self.names if self.state(each) == "valid"]
        remarks = self.counts.get("remarks", 0)
        more = ""
        if remarks:
            more = f"; {remarks} remark{'s' if remarks > 1 else ''} on behavior that is not guaranteed"
        more += self._shares()
        if idle := [each for each in self.names if self.state(each) == "not exercised"]:
            more += f"; not exercised: {', '.join(idle)}"
        return f"kept: {', '.join(held) or 'what was looked at'} ({subject}){more}"

    def _shares(self) -> str:
        causes: Counter[str] = sum(self.excused.values(), Counter())
        if not causes:
            return ""
        excused, (cause, _) = causes.total(), causes.most_common(1)[0]
        total = excused + sum(self.checked.values())
        return f"; {excused:,} of {total:,} observations could not be judged (most common cause: {cause})"

    def _excused(self) -> str:
        broken = [each for each in self.names if self.state(each) == KNOWN]
        which = f", which broke: {', '.join(broken)}" if broken else ""
        return f"; known bugs found: {', '.join(self.known_bugs)}{which}" if self.known_bugs else ""

    def _details(self, guarantee: str) -> dict[str, Any]:
        excuses = self.excused.get(guarantee, Counter())
        return {
            "state": self.state(guarantee),
            "checked": self.checked.get(guarantee, 0),
            "judged": self.checked.get(guarantee, 0),
            "excused": excuses.total(),
            "suppressed": self._suppressed(guarantee),
            "excuses": dict(excuses.most_common()),
            "violations": self.counts.get(guarantee, 0),
            "why_not_proven": self.unproven.get(guarantee),
        }


def _leading(findings: Sequence[Finding]) -> Finding:
    """Returns the finding to report first: the earliest, unless that is a symptom of a stale read and another
    finding reports the stale read itself.
    """
    if findings[0].code in (Code.FALSE_FUTURE_REVISION.id, Code.READ_OF_COMPACTED_REVISION.id):
        stale = (finding for finding in findings if finding.code == Code.STALE_RESPONSE.id)
        return next(stale, findings[0])
    return findings[0]


def active(faults: Iterable[Mapping[str, Any]], start_ns: int, end_ns: int) -> list[str]:
    """Returns descriptions of the faults that were active at any moment from `start_ns` to `end_ns`: each
    record's own ``words``, or else its name and targets.
    """
    found = []
    for fault in faults:
        begun, end, evidence = fault.get("start_ns"), fault.get("end_ns"), fault.get("evidence")
        if isinstance(evidence, Mapping) and evidence.get("refused"):
            continue
        if isinstance(begun, int) and begun <= end_ns and (not isinstance(end, int) or end >= start_ns):
            targets = ", ".join(str(target) for target in fault.get("targets") or ())
            named = f"{fault.get('name')} ({targets})" if targets else str(fault.get("name"))
            found.append(str(fault.get("words") or named))
    return list(dict.fromkeys(found))


def seconds(ns: int) -> str:
    """Formats a time in ns as seconds, such as ``1.250 s``."""
    return f"{ns / 1e9:.3f} s"


def listed(items: Iterable[object], most: int = 3) -> str:
    shown = [str(item) for item in items]
    more = f" and {len(shown) - most} more" if len(shown) > most else ""
    return ", ".join(shown[:most]) + more

"""Diagnoses a failed run: what went wrong first, on which member, and after which fault.

The most serious finding that is certain leads the diagnosis, and all others are listed as its symptoms. The
order is:

1. A member whose store stays wrong (`damage`), which explains everything else. If only revisions show that,
   without a differing hash or a restart, item 2 takes precedence.
2. A contradiction of values, because that holds however a store numbers its revisions.
3. The finding of the check that found something first. The member that this finding accuses is blamed. If the
   finding is only about revisions, a lost watch event takes precedence.
4. A wrong field or error.

What faults have destroyed of a member's files is part of the headline only if the finding is about that
member's state: its store stays wrong, or it crashes or does not serve. A single wrong response could equally
come from a race.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from gauntlet.checkers.by_property import property_of, restricted
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.effects import NEVER
from gauntlet.checkers.explain.accused import OF_RESPONSES, Accuser, has_code, names
from gauntlet.checkers.explain.damage import Damage, Harm, Hashes, first_damage
from gauntlet.checkers.explain.headline import shows_a_replaced_value
from gauntlet.checkers.explain.last_fault import (
    LastFault,
    interrupted_defragmentations,
    last_fault,
    lost_changes,
    restarts_of,
)
from gauntlet.checkers.explain.story import tell
from gauntlet.checkers.guarantees import listed, seconds
from gauntlet.checkers.properties import BY_VALUES, Property
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import CheckResult, Explanation, first_explanation
from porcupine.search import Verdict

SAME_MOMENT: Final = 10**9  # ns within which findings are taken for one event, and the clearest is shown
MOST_LISTED: Final = 4  # symptoms in a line
SYMPTOMS: Final = "symptoms"  # the label of their row
_OF_LOGS: Final = "logs"
_OF_THE_STATE: Final = (_OF_LOGS, "members", "hashes")  # checks


@dataclass(frozen=True, slots=True)
class LaterSymptom:
    """A kind of violation, other than the leading one, that a diagnosis lists as a symptom. `members` are the
    members that its findings accuse, which may be healthy.
    """

    check: str
    code: str
    label: str
    members: list[str]


@dataclass(frozen=True, slots=True)
class Diagnosis:
    """The summary of a failed run: what went wrong first, on which member, and after which fault.

    `finding` is the first damage, with its `headline` and `story`. `at_ns` is when it showed, or None if only
    the end of the run shows it. `member` is the damaged member, or empty if the findings point at none.
    `harm` is None unless that member's store stays wrong. `against` is the majority that disagrees with it.
    `destroyed` has sentences on what faults had done to its files by then.
    """

    finding: Explanation
    member: str = ""
    at_ns: int | None = None
    harm: Harm | None = None
    against: list[str] = field(default_factory=list)
    last_fault: LastFault | None = None
    symptoms: list[LaterSymptom] = field(default_factory=list)
    destroyed: list[str] = field(default_factory=list)

    @property
    def damage(self) -> str:
        """The lasting damage to a member's store as a phrase, such as "m1 loses revisions after a crash
        during a compaction". It is empty if there is no such damage.
        """
        if self.harm is None:
            return ""
        occasion = f" after {self.last_fault.occasion}" if self.last_fault else ""
        return f"{self.member} {self.harm}{occasion}"

    def rows(self) -> Iterator[tuple[str, str]]:
        """Yields (label, text) rows with the details that the headline omits, such as the last fault and the
        symptoms.
        """
        if self.against:
            yield "majority", f"{' and '.join(self.against)} agree with each other"
        if self.finding.get("check") == _OF_LOGS and self.at_ns is not None:
            yield "logged", f"the crash at {seconds(self.at_ns)}"
        if self.last_fault:
            yield "last fault", str(self.last_fault)
        if self.destroyed:
            yield "its files", "; ".join(self.destroyed)
        if labels := dict.fromkeys(symptom.label for symptom in self.symptoms):
            yield SYMPTOMS, listed(labels, MOST_LISTED)


def diagnose(
    run: Run,
    checks: Sequence[CheckResult],
    hashes: Hashes | None = None,
    snapshots: Callable[[str], Sequence[int]] = lambda _member: (),
) -> Diagnosis | None:
    """Returns the diagnosis of a failed run, or None if no check has a finding.

    `hashes` are the members' at the end of the run. `snapshots` gives the times, in ns, at which a member
    installed a snapshot.
    """
    failed = [check for check in checks if check.verdict is not Verdict.VALID and _has_findings(check)]
    if not failed:
        return None
    hashes = hashes or {}
    accuser = Accuser(run, hashes)
    findings = [finding | {"check": check.name} for check in failed for finding in check.findings]
    findings.sort(key=lambda finding: _time(finding, accuser))
    if any(check.name == "hashes" and check.verdict is Verdict.VALID for check in checks):
        hashes = {member: {} for member in hashes}  # they are equal, or differ by a known bug
    of_values = _of_values(failed, run, accuser)
    damage = first_damage(run, findings, hashes, accuser, snapshots)
    if damage and (not of_values or _is_more_than_staleness(run, damage)):
        found = _at_member(run, damage.finding, damage.member, damage.at_ns, snapshots(damage.member))
        found = replace(found, harm=damage.harm, against=list(damage.against))
        found.finding["damage"] = found.damage
        found.finding["headline"] = f"{found.damage}: {found.finding['headline']}"
    else:
        first = of_values or _root_of(_first_finding(_without_wrong_fields(failed)), findings)
        if property_of(first["check"], first.get("code", "")) == Property.REVISIONS and not of_values:
            lost = (finding for finding in findings if has_code(finding, [Code.LOST_WATCH_EVENT.id]))
            first = next(lost, first)
        member = _blamed(run, first, findings, accuser)
        found = _at_member(run, first, member, _time(first, accuser), snapshots(member) if member else ())
        _name_member(found, accuser)
    found = _with_destroyed(found, run, accuser)
    return replace(found, symptoms=_symptoms(found.finding, findings, accuser))


def diagnose_finding(run: Run, finding: Explanation, members: Iterable[str] = ()) -> Diagnosis:
    """Returns the diagnosis of a run as if this were its only finding. The finding must have its check's name
    under the key `check`.
    """
    accuser = Accuser(run, members)
    found = _at_member(run, finding, _blamed(run, finding, [], accuser), _time(finding, accuser), ())
    _name_member(found, accuser)
    return _with_destroyed(found, run, accuser)


def _is_more_than_staleness(run: Run, damage: Damage) -> bool:
    """Returns whether a member that returned wrong data has really lost or corrupted it, and is not just
    stale.

    A hash that differs from the majority's confirms that, and so does a restart of the member. A store
    without hashes is compared by reads, which may be stale too. There only a restart before the damage shows
    that something was lost.
    """
    restarts = restarts_of(run.faults, damage.member)
    if run.facts and not run.facts.full_api:
        return any(fault["start_ns"] <= damage.at_ns for fault in restarts)
    return bool(damage.against or restarts)


def _has_findings(check: CheckResult) -> bool:
    """Returns whether the check has a non-empty list of well-formed findings. A user's own check may keep
    anything under `findings` in its details.
    """
    findings = check.findings
    return isinstance(findings, list) and bool(findings) and all(map(_is_explanation, findings))


def _is_explanation(finding: object) -> bool:
    return isinstance(finding, dict) and "label" in finding and "text" in finding


def _time(finding: Explanation, accuser: Accuser) -> int:
    operations = (accuser.operations.get(number) for number in finding.get("operations") or ())
    times = (operation.return_time_ns or operation.call_time_ns for operation in operations if operation)
    return finding.get("at_ns") or max(times, default=NEVER)


def _of_values(failed: Sequence[CheckResult], run: Run, accuser: Accuser) -> Explanation | None:
    """Returns a finding that the values read are not linearizable, or None if there is none.

    If the `etcd` check found the same wrong response by its revisions, its finding is preferred, because that
    also says what the store held.
    """
    contradictions: list[Explanation] = [
        finding | {"check": check.name}
        for check in failed
        if check.verdict is Verdict.INVALID
        for finding in _explanation_first(check)
        if property_of(check.name, finding.get("code", "")) == Property.LINEARIZABILITY
    ]
    if not contradictions:
        return None
    by_wrong_response = {
        finding["operations"][-1]: finding for finding in contradictions if finding["check"] == BY_VALUES
    }
    by_revisions: list[Explanation] = [
        finding | {"check": check.name}
        for check in failed
        if check.name == "etcd"
        for finding in _explanation_first(check)
        if finding.get("operations")
        and property_of(check.name, finding.get("code", "")) != Property.EXACTNESS
    ]
    for finding in by_revisions:
        named = [
            accuser.operations[number] for number in finding["operations"] if number in accuser.operations
        ]
        if has_code(finding, [Code.STALE_RESPONSE.id]) and shows_a_replaced_value(named, run.history):
            return finding
        if same := by_wrong_response.get(finding["operations"][-1]):
            return _with_values(finding, same, run)
    return min(contradictions, key=lambda finding: len(finding.get("operations", ())) < 2)


def _explanation_first(check: CheckResult) -> list[Explanation]:
    return [finding for finding in (check.explanation, *check.findings) if finding is not None]


def _with_values(finding: Explanation, contradiction: Explanation, run: Run) -> Explanation:
    """Merges two reports of the same wrong response: `finding` proves it by revisions, `contradiction` by
    values.

    Returns `finding` with the headline of `contradiction`. A stale response keeps its own operations as
    proof, and lists the contradiction's other operations under the key `changes`. Any other finding keeps its
    code but takes the contradiction's operations, because a proof by revisions would not fit the headline.
    """
    tell(contradiction := contradiction.copy(), run)
    if not has_code(finding, [Code.STALE_RESPONSE.id]):
        return finding | {
            "label": contradiction["label"],
            "headline": contradiction["headline"],
            "operations": contradiction["operations"],
            "story": contradiction["story"],
            "expectations": [],
        }
    others = [told for told in contradiction["story"] if told["id"] not in finding["operations"]]
    return finding | {"headline": contradiction["headline"], "changes": others}


def _without_wrong_fields(failed: Sequence[CheckResult]) -> Sequence[CheckResult]:
    """Returns the failed checks without their minor findings, those about a wrong field or error. If nothing
    more serious is violated, returns the checks unchanged.
    """
    graver = {property_of(check.name) for check in failed} | {*Property}
    graver.discard(Property.EXACTNESS)
    left = [restricted(check, graver) for check in failed]
    left = [check for check in left if check.verdict is not Verdict.VALID and check.findings]
    return left if any(check.verdict is Verdict.INVALID for check in left) else failed


def _first_finding(failed: Sequence[CheckResult]) -> Explanation:
    """Returns the violation that a failed run's report shows first: one from the check that found something
    earliest.

    Checks that judge many operations together, or whose violations have no times, always remain candidates.
    """
    began = {
        check.name: min(finding.get("at_ns") or NEVER for finding in check.findings)
        if check.name in (*OF_RESPONSES, _OF_LOGS)
        else NEVER
        for check in failed
    }
    earliest = min(began.values())
    early = [check for check in failed if not earliest + SAME_MOMENT < began[check.name] < NEVER]
    first = first_explanation(early) or first_explanation(failed)
    for check in failed:
        if first is not None and check.explanation is first:
            return first | {"check": check.name}
    gravest = min(failed, key=lambda check: check.verdict is not Verdict.INVALID)
    return gravest.findings[0] | {"check": gravest.name}


def _root_of(first: Explanation, findings: Sequence[Explanation]) -> Explanation:
    """Returns the finding that is the root cause of `first`, or else `first` itself.

    The only such case is a lease that seems to come back because the response that reported it gone was
    wrong.
    """
    if has_code(first, [Code.LEASE_CAME_BACK.id]):
        for finding in findings:
            is_early_end = has_code(finding, [Code.LEASE_ENDED_EARLY.id])
            if is_early_end and finding["operations"][-1:] == first["operations"][:1]:
                return finding
    return first


def _blamed(run: Run, first: Explanation, findings: Sequence[Explanation], accuser: Accuser) -> str:
    """Returns the member that the first finding accuses, or else the only one that any finding accuses."""
    if run.headers and not run.knows_members:  # an endpoint may lead to any member
        return ""
    if member := accuser.accused(first):
        return member
    accused = {accuser.accused(finding) for finding in findings} - {""}
    is_involved = accused <= set(accuser.involved(first) or accused)
    return accused.pop() if len(accused) == 1 and is_involved else ""


def _at_member(
    run: Run, finding: Explanation, member: str, at_ns: int, snapshots: Sequence[int]
) -> Diagnosis:
    finding = finding.copy()
    tell(finding, run)
    fault = last_fault(run, member, at_ns, snapshots) if member else None
    return Diagnosis(finding, member, at_ns if at_ns < NEVER else None, last_fault=fault)


def _name_member(found: Diagnosis, accuser: Accuser) -> None:
    if not found.member or names(found.finding["headline"], found.member):
        return
    if accuser.accused(found.finding):
        found.finding["headline"] += f"; {found.member} is responsible"
    else:
        found.finding["headline"] += f"; other violations accuse {found.member}"


def _with_destroyed(found: Diagnosis, run: Run, accuser: Accuser) -> Diagnosis:
    """Returns the diagnosis with sentences on what faults had destroyed in the blamed member's files. If
    members disagree and none is blamed, it considers all members.
    """
    finding, at_ns = found.finding, found.at_ns or NEVER
    is_of_the_state = found.harm or finding["check"] in _OF_THE_STATE or finding.get("guarantee") == "hashes"
    destroyed: list[str] = []
    if found.member:
        destroyed += lost_changes(run, found.member, at_ns)
        destroyed += interrupted_defragmentations(run, [found.member], at_ns)
    elif is_of_the_state:
        destroyed += interrupted_defragmentations(run, sorted(accuser.members), at_ns)
    if destroyed and is_of_the_state:
        finding["destroyed"] = "; ".join(destroyed)
        finding["headline"] += f"; {finding['destroyed']}"
    return replace(found, destroyed=destroyed)


def _symptoms(first: Explanation, findings: Sequence[Explanation], accuser: Accuser) -> list[LaterSymptom]:
    labels: dict[tuple[str, str], str] = {}
    accused: dict[tuple[str, str], set[str]] = {}
    for finding in findings:
        kind = finding["check"], finding.get("code", "")
        if kind != (first["check"], first.get("code", "")):
            labels.setdefault(kind, finding.get("label", ""))
            accused.setdefault(kind, set()).add(accuser.accused(finding))
    return [LaterSymptom(*kind, label, sorted(filter(None, accused[kind]))) for kind, label in labels.items()]

"""Reduces a run's violations to symptoms, which omit the details that differ from run to run.

Two runs with an equal symptom hit the same bug. A known bug is identified by its name, whatever it did.
Lasting damage to a store is identified by the kind of harm, and by what the member was doing when it crashed.
Anything else is identified by the check that found it, the violated guarantee, its code (for a panic, its
text without numbers), and the kind of request that got the wrong response.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Final
from zlib import crc32

from gauntlet.checkers.by_property import property_of, violations
from gauntlet.checkers.codes import Code
from gauntlet.checkers.explain.diagnosis import Diagnosis
from gauntlet.checkers.explain.last_fault import LOOK_BACK
from gauntlet.checkers.properties import BY_VALUES, Property
from gauntlet.checkers.traits import Trait
from gauntlet.checkers.verdict import CheckResult, Explanation
from gauntlet.harness.analysis.diagnosis import lead_up
from gauntlet.harness.known_bugs.symptoms import NO_RESPONSE
from gauntlet.harness.records.schema import Members

KNOWN: Final = "known bug"
GRAVE: Final = "grave bug"  # a known one that makes a run invalid all the same
START: Final = "start"
COMMAND: Final = "command"  # the run's own has failed
DAMAGE: Final = "damage"  # what stays wrong in a member's store
FINDINGS: Final = "findings"  # in results.json of a run that is shown: the explanations, by `Symptom.bare`
_OF_MEMBERS: Final = (Code.CRASH_IN_LOG.id, Code.DATA_RACE.id)  # what the member said tells these apart
_LONGEST_TEXT: Final = 120  # characters of a panic or an error in a symptom
_NUMBERS: Final = re.compile(
    r"(?<=0x)[0-9a-f]+"  # an address
    r"|\b(?=[a-f]*\d)[0-9a-f]+\b"  # a whole word in hexadecimal
    r"|(?=[a-f]*\d)[0-9a-f]{6,}"  # an ID within a word
    r"|\d+"
)


@dataclass(frozen=True, slots=True)
class Symptom:
    """A kind of violation, without the details of one run, so that failures of different runs can be
    compared.

    `check` is the name of the check that found it. For a known bug it is KNOWN, or GRAVE if the bug fails the
    run all the same, and `label` is the bug's reference. `code` identifies the violation, and `label` is for
    people. Hunts of earlier releases stored no code, so it follows from the label by default. `call` is the
    kind of request, or the error that it should not have got. For lasting damage to a member's data (DAMAGE),
    it is what the member was doing at its last fault.
    """

    check: str
    label: str = field(compare=False)
    promise: str = ""
    call: str = ""
    code: str = ""

    def __post_init__(self) -> None:
        of_a_field = Code.RANGE_WRONG_FIELD if self.label.startswith("range gave a wrong ") else None
        named = _BY_LABEL.get(self.label, of_a_field)
        object.__setattr__(self, "code", self.code or (named.id if named else self.label))

    @classmethod
    def of(cls, check: str, about: Explanation) -> Symptom:
        """Returns the symptom of a violation that this check has reported, without the kind of request."""
        label, code = alike(about["label"]), about.get("code", "")
        if code in _OF_MEMBERS:
            label, code = _last_words(about) or label, label
        elif code == about["label"]:
            code = ""
        elif label in _BY_LABEL and code in _BY_CODE:  # a known bug's code can have another code's label
            label = alike(_BY_CODE[code])
        return cls(check, label, about.get("guarantee", ""), code=code)

    @classmethod
    def of_damage(cls, diagnosis: Diagnosis, members: Members) -> Symptom | None:
        """Returns the symptom (kind of failure) for a run in which a member's data stayed wrong.

        Returns None if the run's diagnosis found no such damage, or if the comparison of the members' hashes
        already reports it.
        """
        fault = diagnosis.last_fault
        if diagnosis.harm is None:
            return None
        if fault and fault.restarts:
            return cls(DAMAGE, f"a member {diagnosis.harm} after a crash", call=str(fault.activity or ""))
        if members.hashes and members.hashes.equal is False:
            return None
        return cls(DAMAGE, f"a member {diagnosis.harm}")

    def among(self, explanations: Mapping[str, Explanation]) -> Explanation:
        """Returns this symptom's explanation from those in a run's results.json, even if it was saved under
        another label.
        """
        bare = replace(self, call="")
        same = (about for about in explanations.values() if Symptom.of(about["check"], about) == bare)
        return explanations.get(self.bare) or next(same)

    def is_in(self, symptoms: Iterable[Symptom]) -> bool:
        """Returns whether `symptoms` includes this one, ignoring the kind of request, which varies between
        runs.
        """
        return replace(self, call="") in (replace(other, call="") for other in symptoms)

    @property
    def known(self) -> bool:
        return self.check == KNOWN

    @property
    def names_a_bug(self) -> bool:
        return self.check in (KNOWN, GRAVE)

    @property
    def proven(self) -> bool:
        """Whether a single run proves the symptom. A failure to recover in time may be due to a slow
        machine.
        """
        return self.code != Code.MEMBER_NOT_RECOVERED.id

    def __str__(self) -> str:
        if self.names_a_bug:
            return self.label
        call = f" ({self.call})" if self.call else ""
        if self.check == "application" or self.promise in ("", self.check):  # "recovered" would mislead
            return f"{self.check}: {self.label}{call}"
        return f"{self.check} {self.promise}: {self.label}{call}"

    @property
    def bare(self) -> str:
        """The symptom as text, without the kind of request."""
        return str(replace(self, call=""))

    @property
    def slug(self) -> str:
        """The symptom as a folder name of at most 80 characters."""
        words = (self.label,) if self.names_a_bug else (self.check, self.promise, self.label, self.call)
        whole = re.sub(r"[^\w.]+", "-", " ".join(dict.fromkeys(filter(None, words)))).strip("-.").lower()
        return whole if len(whole) <= 80 else f"{whole[:71]}-{crc32(whole.encode()):08x}"


def alike(text: str) -> str:
    """Returns the text with every number and ID replaced by `N`, so that similar messages compare equal."""
    return _NUMBERS.sub("N", text)


def _last_words(crash: Explanation) -> str:
    """Returns the message that a member logged when it crashed.

    Go's runtime errors have the same text for many bugs, so their top stack frames are appended.
    """
    record = next(iter(crash.get("records") or ()), {})
    message, frames = str(record.get("message", ""))[:_LONGEST_TEXT], record.get("frames")
    if frames and "runtime error: " in message:
        return f"{message}, in {' < '.join(frames[:3])}"
    return message


_EARLIER_LABELS: Final = {
    "a healed member does not serve": Code.SERVICE_UNAVAILABLE,
    "a healed member stays far slower": Code.MEMBER_STAYS_SLOW,
    "a member did not serve again after the faults": Code.MEMBER_NOT_RECOVERED,
}
_BY_LABEL: Final = {alike(code): code for code in Code} | _EARLIER_LABELS
_BY_CODE: Final = {code.id: code for code in Code}


def symptoms(
    checks: Sequence[CheckResult], rpcs: Mapping[int, str], errors: Mapping[int, str] | None = None
) -> tuple[Symptom, ...]:
    """Returns the distinct symptoms in the results of the checks.

    `rpcs` and `errors` map the IDs of the history's lines to their RPC names and error messages.
    """
    return tuple(findings_by_symptom(checks, rpcs, errors or {}))


def errors_in(lines: Iterable[Mapping[str, Any]]) -> dict[int, str]:
    """Returns the error message of each line of a history that has an error, by the line's ID."""
    return {line["id"]: line["error"].get("message", "") for line in lines if "error" in line}


def findings_by_symptom(
    checks: Sequence[CheckResult],
    rpcs: Mapping[int, str],
    errors: Mapping[int, str],
    diagnosis: Diagnosis | None = None,
    members: Members | None = None,
) -> dict[Symptom, Explanation]:
    """Groups a run's violations by kind (symptom), and returns the explanation of the first of each kind.

    Those from the members' logs come first, then the rest in time order. The cause that `diagnosis` names
    comes before everything that it explains. Lasting damage to a member's data explains everything except
    what showed well before the member's last fault, and what looks like a known bug after that fault is left
    out. `rpcs` and `errors` map the IDs of the history's lines to their RPC names and error messages.
    """
    timed = sorted(evidence(checks), key=lambda pair: pair[1].get("at_ns") or 0)
    found = [(_with_call(symptom, about, rpcs, errors), about) for symptom, about in timed]
    if diagnosis and members and (damage := Symptom.of_damage(diagnosis, members)):
        found = _around_damage(found, damage, diagnosis, members)
    elif diagnosis:
        found.sort(key=lambda pair: pair[1].get("code") != diagnosis.finding.get("code"))
    first: dict[Symptom, Explanation] = {}
    for symptom, about in found:
        first.setdefault(symptom, about)
    return first


def _with_call(
    symptom: Symptom, about: Explanation, rpcs: Mapping[int, str], errors: Mapping[int, str]
) -> Symptom:
    """Returns the symptom with `call` set to the kind of request that violated the guarantee, or to its
    error.

    One cause gives many kinds of request the same error, so the error is preferred if there is one.
    """
    if symptom.known:
        return symptom
    accused = next(reversed(about.get("operations") or ()), -1)  # it stands last
    call, error = rpcs.get(accused, ""), ""
    if symptom.code == Code.ERROR_WITHOUT_CAUSE.id:
        error = errors.get(accused, "")
    for trial in about.get("records") or ():
        if "service" in trial:
            call, error = trial["service"], trial.get("error", "")
    return replace(symptom, call=call if error in ("", NO_RESPONSE) else alike(error)[:_LONGEST_TEXT])


def _around_damage(
    found: Sequence[tuple[Symptom, Explanation]], damage: Symptom, diagnosis: Diagnosis, members: Members
) -> list[tuple[Symptom, Explanation]]:
    """Adds `damage`, the finding that a member's data stays wrong, to a run's violations `found`. Returns
    them with the damage placed before those that it may have caused, so that a cause precedes its effects.

    A violation has the time at which its revision was first seen. That is somewhat before the damaging fault
    if the member has rewritten the revision.
    """
    last_ns = max((about.get("at_ns") or 0 for _, about in found), default=0)
    since_ns, _ = lead_up(diagnosis, members, last_ns)
    fault = diagnosis.last_fault
    healthy_until = min(since_ns, fault.start_ns - LOOK_BACK) if fault and fault.restarts else 0
    before, after = [], []
    for symptom, about in found:
        at_ns = about.get("at_ns") or 0
        if 0 < at_ns < healthy_until and not symptom.known:
            before.append((symptom, about))
        elif at_ns <= since_ns or not symptom.known:
            after.append((symptom, about))
    return [*before, (damage, diagnosis.finding), *after]


def _is_seen_by_revisions(by_values: CheckResult, checks: Sequence[CheckResult]) -> bool:
    """Returns whether the result `by_values`, of the check that looks only at values, is redundant because
    the revision-based `etcd` check reports the wrong data too.

    Both must report it in the same way: as a violation, or as suppressed because it is a known bug.
    """
    for check in checks:
        if check.name == "etcd":
            counted = {property_of(check.name, code) for code in violations(check)}
            if by_values.findings:
                return not counted.isdisjoint((Property.REVISIONS, Property.DURABILITY))
            return by_values.known_bugs.keys() <= {*check.known_bugs, Trait.INEXACT_CONFLICTS}
    return False


def evidence(checks: Sequence[CheckResult]) -> Iterator[tuple[Symptom, Explanation]]:
    """Yields each violation and known bug of a run as a (symptom, explanation) pair.

    A symptom is a kind of violation; its kind of request is not filled in yet. The explanation includes the
    name of its `check`. Redundant violations are left out: a member's failure to recover if a CORRUPT alarm
    explains it, and wrong data that the check of values found if the check of revisions found it too.
    """
    checks = [
        check for check in checks if check.name != BY_VALUES or not _is_seen_by_revisions(check, checks)
    ]
    shown = {each.get("code") for check in checks for each in (*check.findings, *check.known_bugs.values())}
    alarmed = any(code.id in shown for code in Code if code.name.startswith(Code.CORRUPT_ALARM.name))
    for check in checks:
        for bug, first in check.known_bugs.items():
            if bug != Trait.INEXACT_CONFLICTS:  # which is no bug
                yield Symptom(KNOWN, bug), first | {"check": check.name}
        for each in check.findings:
            if not (alarmed and each.get("code") == Code.MEMBER_NOT_RECOVERED.id):
                yield Symptom.of(check.name, each), each | {"check": check.name}

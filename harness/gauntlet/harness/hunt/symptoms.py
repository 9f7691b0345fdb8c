"""What a judged run shows, without what differs from run to run. Two runs with an equal symptom met one bug.

A known bug is its name, whatever it did. Anything else is the check that found it, the promise that it
breaks, its code (of a panic its text), and the kind of request that was answered wrongly.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final
from zlib import crc32

from gauntlet.checkers.codes import Code
from gauntlet.checkers.verdict import CheckResult, Explanation

KNOWN: Final = "known bug"
START: Final = "start"
COMMAND: Final = "command"  # the run's own has failed
DAMAGE: Final = "damage"  # what a crash has left wrong in a member (damage.py)
FINDINGS: Final = "findings"  # in results.json of a run that is shown: the explanations, by `Symptom.bare`
_OF_MEMBERS: Final = (Code.CRASH_IN_LOG.id, Code.DATA_RACE.id)  # what the member said tells these apart
_NUMBERS: Final = re.compile(r"(?=[a-f]*\d)[0-9a-f]{6,}|\d+")


@dataclass(frozen=True, slots=True)
class Symptom:
    """`check`: by its name, or KNOWN with the bug's reference as label. `code` identifies it, and `label` is
    for people. Hunts of earlier releases stored no code, so it follows from the label by default. `call`: the
    kind of request; of DAMAGE, what the member was doing at its last fault."""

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
        """Without the kind of request."""
        label, code = alike(about["label"]), about.get("code", "")
        if code in _OF_MEMBERS or code == about["label"]:
            code = ""
        elif label in _BY_LABEL and code in _BY_CODE:  # a known bug's code can have another code's label
            label = alike(_BY_CODE[code])
        return cls(check, label, about.get("guarantee", ""), code=code)

    def among(self, explanations: Mapping[str, Explanation]) -> Explanation:
        """Its entry of FINDINGS, which another label may have made."""
        bare = replace(self, call="")
        same = (about for about in explanations.values() if Symptom.of(about["check"], about) == bare)
        return explanations.get(self.bare) or next(same)

    @property
    def known(self) -> bool:
        return self.check == KNOWN

    @property
    def proven(self) -> bool:
        """Does one run suffice? A slow machine can keep a member from serving in time."""
        return self.code != Code.MEMBER_NOT_RECOVERED.id

    def __str__(self) -> str:
        if self.known:
            return self.label
        call = f" ({self.call})" if self.call else ""
        promise = self.promise * (self.check != "application")  # "recovered" would say the opposite
        return f"{' '.join(filter(None, (self.check, promise)))}: {self.label}{call}"

    @property
    def bare(self) -> str:
        """Without the kind of request."""
        return str(replace(self, call=""))

    @property
    def slug(self) -> str:
        """For the name of a folder."""
        words = (self.label,) if self.known else (self.check, self.promise, self.label, self.call)
        whole = re.sub(r"[^\w.]+", "-", " ".join(filter(None, words))).strip("-.").lower()
        return whole if len(whole) <= 80 else f"{whole[:71]}-{crc32(whole.encode()):08x}"


def alike(text: str) -> str:
    """Without numbers and ids."""
    return _NUMBERS.sub("N", text)


_BY_LABEL: Final = {alike(code): code for code in Code}
_BY_CODE: Final = {code.id: code for code in Code}


def symptoms(checks: Sequence[CheckResult], rpcs: Mapping[int, str]) -> tuple[Symptom, ...]:
    """All that a run shows, each once: what stands in logs first, then in the order in which it happened.
    rpcs: of every line of its history."""
    told = []
    for symptom, about in sorted(evidence(checks), key=lambda each: each[1].get("at_ns") or 0):
        accused = next(reversed(about.get("operations") or ()), -1)  # it stands last
        told.append(symptom if symptom.known else replace(symptom, call=rpcs.get(accused, "")))
    return tuple(dict.fromkeys(told))


def evidence(checks: Sequence[CheckResult]) -> Iterator[tuple[Symptom, Explanation]]:
    """Each finding of a run as a symptom, without its call; with the explanation and the name of its
    `check`. Under the alarm CORRUPT no member serves, and that says why."""
    shown = {each.get("code") for check in checks for each in (*check.findings, *check.known_bugs.values())}
    alarmed = any(code.id in shown for code in Code if code.name.startswith(Code.CORRUPT_ALARM.name))
    for check in checks:
        for bug, first in check.known_bugs.items():
            yield Symptom(KNOWN, bug), first | {"check": check.name}
        for each in check.findings:
            if not (alarmed and each.get("code") == Code.MEMBER_NOT_RECOVERED.id):
                yield Symptom.of(check.name, each), each | {"check": check.name}

"""Where a failed run first went wrong: which member, when, and after which faults.

A member that has lost or repeated writes makes most later responses wrong, and the checks may take its
version of the past for the true one. So its many symptoms are one damage:

1. Where members differ in the end, it is the one that disagrees with the majority. Its revision tells whether
   it has lost writes or made too many.
2. Otherwise it is the first to respond from an older revision than one that had been acknowledged, or a
   single member that applied a write twice.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import accumulate
from typing import Any, Final

from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.effects import Effect, causes_of
from gauntlet.checkers.etcd.calls import FUTURE_REVISION
from gauntlet.checkers.verdict import CheckResult, Explanation
from gauntlet.harness.hunt.symptoms import DAMAGE, Symptom, evidence
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import Members, members_of

LOST, REPEATED, CHANGED = "loses revisions", "applies writes twice", "holds other data"
LOOK_BACK: Final = 5 * 10**9  # ns before the first symptom in which a fault may be its cause
_TWICE: Final = {Code.WRITE_APPLIED_TWICE.id, Code.REVISION_WITHOUT_WRITE.id, Code.UNREQUESTED_WRITE.id}
_REUSED: Final = (Code.REVISION_REUSED.id, Code.TWO_WRITES_WITH_ONE_REVISION.id)
_IN_ORDER: Final = ("KV/Put", "KV/DeleteRange", "KV/Range")

Line = Mapping[str, Any]


@dataclass(frozen=True, slots=True)
class Damage:
    """`harm`: empty unless the member's store stays wrong. `against`: the members that agree with each other.
    `faults`: the records of those since `since_ns`. `about`: the finding that shows it best."""

    member: str
    harm: str
    against: Sequence[str]
    since_ns: int
    at_ns: int
    faults: Sequence[Line]
    about: Explanation
    hashes_differ: bool = False

    @property
    def crash(self) -> Line | None:
        """The last fault that restarted the member."""
        crashes = (
            fault
            for fault in reversed(self.faults)
            for cause in causes_of(fault)
            if cause.effect is Effect.RESTART and cause.hits(self.member)
        )
        return next(crashes, None)

    @property
    def symptom(self) -> Symptom | None:
        """None where the checks have a name for it already."""
        if not self.harm or (self.hashes_differ and not self.crash):
            return None
        return Symptom(DAMAGE, f"a member {self.harm}{' after a crash' * bool(self.crash)}")


def first_damage(run: RunDirectory, checks: Sequence[CheckResult], lines: Sequence[Line]) -> Damage | None:
    """None where only known bugs show. lines: of its history."""
    found = [about for symptom, about in evidence(checks) if not symptom.known]
    if not found:
        return None
    members = members_of(run)
    ordered = sorted(filter(_is_linearizable, lines), key=lambda line: line["return_ns"])
    back = _first_step_back(ordered)
    twice = [about for about in found if about.get("code") in _TWICE]
    member, against = _outvoted(members)
    if member:
        last = {line["member"]: _revision(line) for line in ordered}
        ahead = last.get(member, 0) - max(last.get(other, 0) for other in against)
        harm = LOST if ahead < 0 else REPEATED if ahead > 0 else CHANGED
    elif back and (len(members.versions) == 1 or any(about.get("code") in _REUSED for about in found)):
        member, harm = back["member"], LOST
    else:
        harm = REPEATED if twice and len(members.versions) == 1 else ""
    of_back = [about for about in found if back and back["id"] in (about.get("operations") or ())]
    of_store = [about for about in found if about["check"] in ("etcd", "cluster", "hashes")]
    lead = (twice if harm == REPEATED else of_back if harm else []) or (of_store if harm else []) or found
    about = min(lead, key=lambda about: about.get("at_ns") or float("inf"))
    differ = bool(members.hashes and members.hashes.equal is False)
    return replace(damage_of(run, about, lines, member), harm=harm, against=against, hashes_differ=differ)


def damage_of(run: RunDirectory, about: Explanation, lines: Sequence[Line], member: str = "") -> Damage:
    """The circumstances of one finding. Without a member, that of its last operation or record."""
    members = members_of(run)
    end = max((line.get("return_ns") or line.get("at_ns") or 0 for line in lines), default=0)
    at_ns = about.get("at_ns") or next((death.at_ns for death in members.died), end)
    named = {line["id"]: line.get("member") for line in lines if "id" in line}
    candidates = (
        *(named.get(number) for number in reversed(about.get("operations") or ())),
        *(record.get("member") for record in reversed(about.get("records") or ())),
        about.get("part"),
    )
    member = member or next((str(name) for name in candidates if name in members.versions), "")
    begun = [played.start_ns for played in members.episodes if played.start_ns <= at_ns]
    since = begun[-1] if begun else at_ns - LOOK_BACK
    faults = [
        fault
        for fault in run.faults()
        if not fault["evidence"].get("refused") and since <= fault["end_ns"] and fault["start_ns"] <= at_ns
    ]
    return Damage(member, "", (), since, at_ns, sorted(faults, key=lambda f: f["start_ns"]), about)


def _is_linearizable(line: Line) -> bool:
    return (
        line.get("rpc") in _IN_ORDER
        and line.get("outcome") == "ok"
        and not line["request"].get("serializable")
    )


def _revision(line: Line) -> int:
    return int(line["response"].get("header", {}).get("revision", 0))


def _first_step_back(ordered: Sequence[Line]) -> Line | None:
    """The first response from an older revision than one that had returned before its call."""
    highest = [0, *accumulate(map(_revision, ordered), max)]
    returned = [line["return_ns"] for line in ordered]
    return next(
        (line for line in ordered if _revision(line) < highest[bisect_left(returned, line["call_ns"])]), None
    )


def _outvoted(members: Members) -> tuple[str, list[str]]:
    """The member whose hash differs from that of a majority, or that stays behind it; and that majority."""
    if not members.hashes or members.hashes.equal:
        return "", []
    states = {
        name: (state.get("compact_revision"), state.get("hash"))
        for name, state in members.hashes.members.items()
        if "hash" in state or FUTURE_REVISION.message in state["error"]
    }
    [(common, votes)] = Counter(states.values()).most_common(1) or [((None, None), 0)]
    comparable = (
        name for name, state in states.items() if state[0] == common[0] or None in (state[0], common[0])
    )
    odd = [name for name in comparable if states[name] != common]
    if 2 * votes <= len(members.hashes.members) or not odd:
        return "", []
    return odd[0], [name for name, state in states.items() if state == common]

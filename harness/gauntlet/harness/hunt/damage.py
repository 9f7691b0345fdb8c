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
from gauntlet.checkers.environment.effects import NEVER, Effect, causes_of
from gauntlet.checkers.etcd.calls import FUTURE_REVISION
from gauntlet.checkers.guarantees import Finding, seconds
from gauntlet.checkers.verdict import CheckResult, Explanation
from gauntlet.harness.hunt.symptoms import DAMAGE, Symptom, evidence
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import Members, members_of

LOST, REPEATED, CHANGED = "loses revisions", "applies writes twice", "holds other data"
LOOK_BACK: Final = 5 * 10**9  # ns before the first symptom in which a fault may be its cause
_WRITES: Final = ("KV/Put", "KV/DeleteRange", "KV/Txn")
_UNASKED: Final = {Code.REVISION_WITHOUT_WRITE.id, Code.UNREQUESTED_WRITE.id}
_REUSED: Final = {Code.REVISION_REUSED.id, Code.TWO_WRITES_WITH_ONE_REVISION.id}
_OF_THE_STORE: Final = ("etcd", "cluster", "hashes")  # checks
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
        return next((fault for fault in reversed(self.faults) if _restarts(fault, self.member)), None)

    @property
    def symptom(self) -> Symptom | None:
        """None where the checks have a name for it already."""
        if not self.harm or (self.hashes_differ and not self.crash):
            return None
        return Symptom(DAMAGE, f"a member {self.harm}{' after a crash' * bool(self.crash)}")


def first_damage(
    run: RunDirectory, checks: Sequence[CheckResult], lines: Sequence[Line], bug: Symptom | None = None
) -> Damage | None:
    """None unless a member's store stays wrong, by this known bug or by none. lines: of the history."""
    shown = (about for symptom, about in evidence(checks) if not symptom.known or symptom == bug)
    found = [about for about in shown if about["check"] in _OF_THE_STORE]
    found.sort(key=lambda about: about.get("at_ns") or NEVER)
    members, codes = members_of(run), {about.get("code") for about in found}
    ordered = sorted(filter(_is_linearizable, lines), key=lambda line: line["return_ns"])
    (member, against), back = _outvoted(members), _first_step_back(ordered)
    written = {_revision(line) for line in lines if line.get("rpc") in _WRITES and "response" in line}
    twice = [
        about
        for about in found
        if about["code"] == Code.WRITE_APPLIED_TWICE.id
        or (about["code"] in _UNASKED and about.get("revision") not in written)
    ]
    if found and member:
        last = {line["member"]: _revision(line) for line in ordered}
        ahead = last.get(member, 0) - max(last.get(other, 0) for other in against)
        harm = LOST if ahead < 0 else REPEATED if ahead > 0 else CHANGED
    elif found and back and (len(members.versions) == 1 or codes & _REUSED):
        member, harm = back[1]["member"], LOST
    elif len(members.versions) == 1 and twice:
        member, harm = next(iter(members.versions)), REPEATED
    else:
        return None
    about = _as_a_finding(*back) if back else (twice or found)[0]
    damage = damage_of(run, about, lines, member)
    if not (back or damage.crash):  # the finding may have the time of a revision that a later crash rewrote
        crashes = (fault for fault in run.faults() if _restarts(fault, member))
        if crash := next((f for f in crashes if 0 <= f["start_ns"] - damage.at_ns <= LOOK_BACK), None):
            looks = (line["return_ns"] for line in ordered if line["call_ns"] > crash["end_ns"])
            damage = damage_of(run, about, lines, member, next(looks, crash["end_ns"]))
    differ = bool(members.hashes and members.hashes.equal is False)
    return replace(damage, harm=harm, against=against, hashes_differ=differ)


def damage_of(
    run: RunDirectory, about: Explanation, lines: Sequence[Line], member: str = "", at_ns: int = 0
) -> Damage:
    """The circumstances of one finding. Without a member, that of its last operation or record."""
    members = members_of(run)
    end = max((line.get("return_ns") or line.get("at_ns") or 0 for line in lines), default=0)
    at_ns = at_ns or about.get("at_ns") or next((death.at_ns for death in members.died), end)
    named = {line["id"]: line.get("member") for line in lines if "id" in line}
    candidates = (
        about.get("part"),
        *(named.get(number) for number in reversed(about.get("operations") or ())),
        *(record.get("member") for record in reversed(about.get("records") or ())),
    )
    member = member or next((str(name) for name in candidates if name in members.versions), "")
    begun = [played.start_ns for played in members.episodes if played.start_ns <= at_ns]
    since = begun[-1] if begun else at_ns - LOOK_BACK
    faults = [
        fault
        for fault in run.faults()
        if not fault["evidence"].get("refused") and since <= fault["end_ns"] and fault["start_ns"] <= at_ns
    ]
    return Damage(member, "", (), since, at_ns, sorted(faults, key=lambda fault: fault["start_ns"]), about)


def _restarts(fault: Line, member: str) -> bool:
    return any(cause.effect is Effect.RESTART and cause.hits(member) for cause in causes_of(fault))


def _as_a_finding(earlier: Line, later: Line) -> Explanation:
    old, new = (f"revision {_revision(line)} at {seconds(line['return_ns'])}" for line in (later, earlier))
    text = f"{later['member']} responded from {old}, after {earlier['member']} had acknowledged {new}."
    operations = earlier["id"], later["id"]
    finding = Finding(
        "real_time", Code.REVISION_WENT_BACK, text, (), operations, later["return_ns"], brief=text
    )
    return finding.to_json() | {"check": "etcd"}


def _is_linearizable(line: Line) -> bool:
    return (
        line.get("rpc") in _IN_ORDER
        and line.get("outcome") == "ok"
        and not line["request"].get("serializable")
    )


def _revision(line: Line) -> int:
    return int(line["response"].get("header", {}).get("revision", 0))


def _later(one: Line, other: Line) -> Line:
    return max(one, other, key=_revision)


def _first_step_back(ordered: Sequence[Line]) -> tuple[Line, Line] | None:
    """A response, and the first to a later call that is from an older revision."""
    highest = list(accumulate(ordered, _later))
    returned = [line["return_ns"] for line in ordered]
    for line in ordered:
        if (before := bisect_left(returned, line["call_ns"])) and _revision(line) < _revision(
            highest[before - 1]
        ):
            return highest[before - 1], line
    return None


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

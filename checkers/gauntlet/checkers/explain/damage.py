"""Finds the member whose store is permanently wrong, and the first sign of that damage.

Such a member makes most later responses wrong, and the checks may take its version of the past for the true
one, so their findings can blame any member. Only responses that contradict each other directly count here:

- A *step back* is a linearizable response with a lower revision than a response that had returned before its
  call, or a write that gets that revision again. Either the member behind has lost revisions, or the member
  ahead has created too many.
- Hashes with the same revision and compact revision must be equal.

The first of these rules that applies names the damaged member:

1. A member whose revision steps back across its own restart.
2. The member that differs from the majority in the first comparison of hashes that fails.
3. One of the two members in the first step back, given a sign that it is more than a stale read. The member
   ahead is chosen if it also stays ahead of a third member, if it alone had shown wrong leases, permissions
   or alarms before, or if it was restarted last, either just before or with a repeated write. Otherwise the
   member behind is chosen.
4. The cluster's only member, if it applied a write twice.

A member counts as applying writes twice only if a finding names the repeated write.

A third member that was lagging at the first step back may have received the damage in a snapshot, so it is no
evidence against a member that no fault had touched. The hash of a member that has since installed a snapshot
does not outweigh rule 3. A member that falls behind only after it has shown the same hash as the member ahead
has separate damage.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from itertools import accumulate
from typing import Final, NamedTuple

from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import NEVER
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.words import gap
from gauntlet.checkers.explain.accused import Accuser, has_code, member_of
from gauntlet.checkers.explain.last_fault import LOOK_BACK, end_of, restarts_of
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.run import Fields, Run
from gauntlet.checkers.verdict import Explanation
from porcupine.history import Operation

Hashes = Mapping[str, Fields]  # by member: `hash` and `compact_revision`, or an `error`

_OF_THE_STORE: Final = ("etcd", "cluster", "hashes")  # checks
_BESIDE_KEYS: Final = ("alarms", "members", "learners")  # guarantees of the check `cluster`
_DIFFERENT: Final = (Code.HASH_MISMATCH.id, Code.MEMBERS_DIFFER.id)
_REUSED: Final = (Code.REVISION_REUSED.id, Code.TWO_WRITES_WITH_ONE_REVISION.id)
_OF_RANGES: Final = tuple(code.id for code in Code if code.name.startswith("RANGE_"))


class Harm(StrEnum):
    """How a member's store differs from what it should be."""

    LOST = "loses revisions"
    REPEATED = "applies writes twice"
    AHEAD = "applies writes that the others do not"
    CHANGED = "holds other data"


@dataclass(frozen=True, slots=True)
class Damage:
    """Lasting damage to one member's store.

    `against` lists the majority whose hashes differ from the member's. `finding` is the violation that shows
    the harm, and `at_ns` is when it showed.
    """

    member: str
    harm: Harm
    against: Sequence[str]
    finding: Explanation
    at_ns: int


class _StepBack(NamedTuple):
    ahead: Operation
    behind: Operation

    @property
    def at_ns(self) -> int:
        return _returned(self.behind)

    @property
    def members(self) -> tuple[str, str]:
        return member_of(self.ahead), member_of(self.behind)


class _Vote(NamedTuple):
    """The outcome of comparing the members' hashes: the members that disagree with the majority (`odd`), the
    majority, and the time of the comparison.
    """

    odd: list[str]
    majority: list[str]
    at_ns: int


def first_damage(
    run: Run,
    findings: Sequence[Explanation],
    hashes: Hashes,
    accuser: Accuser,
    snapshots: Callable[[str], Sequence[int]],
) -> Damage | None:
    """Returns the member whose store is lastingly wrong, with the first sign of the damage, or None if there
    is no such member.

    `findings` are those of all checks, earliest first, each with the name of its `check`. `hashes` are the
    members' at the end of the run. `snapshots` gives the times, in ns, at which a member installed a
    snapshot.
    """
    if not any(finding["check"] in _OF_THE_STORE for finding in findings):
        return None
    steps = list(_steps_back(run)) if run.knows_members else []
    vote = _first_vote(run, findings, hashes)
    odd, majority = vote.odd, vote.majority
    if steps and odd == [member_of(steps[0].ahead)] and len(_witnesses(run, steps[0], majority)) < 2:
        odd, majority = [], []
    if steps and _ran_ahead(run, findings, steps, accuser) and _may_have_spread(steps[0], vote, snapshots):
        odd, majority = [], []
    member = _damaged_member(run, findings, hashes, steps, odd, accuser)
    if not member and len(hashes or accuser.members) == 1 and run.knows_members:
        [member] = hashes or accuser.members
    if not member:
        return None
    step = next((step for step in steps if member in step.members), None)
    repeat = _repeated_write(run, findings, member, step.at_ns if step else NEVER, accuser)
    against = majority if member in odd else []
    lasts = step is not None and (bool(odd) or _lasts(run, findings, hashes, step))
    if step and lasts and (forgotten := _forgotten_state(run, findings, member, step, accuser)):
        return Damage(member, Harm.CHANGED, against, forgotten, min(forgotten["at_ns"], step.at_ns))
    if step and member_of(step.behind) == member and lasts:
        return Damage(member, Harm.LOST, against, *_first_sign(run, findings, member, step, accuser))
    if repeat and (step or not odd):
        return Damage(member, Harm.REPEATED, against, *repeat)
    if step and lasts:
        return Damage(member, Harm.AHEAD, against, *_first_sign(run, findings, member, step, accuser))
    for finding in findings if member in odd else ():
        is_compared = has_code(finding, _DIFFERENT) and member in (accuser.involved(finding) or [member])
        if is_compared or accuser.accused(finding) == member:
            harm = Harm.LOST if _is_behind(hashes.get(member, {})) else Harm.CHANGED
            return Damage(member, harm, against, finding, finding.get("at_ns") or NEVER)
    return None


def _damaged_member(
    run: Run,
    findings: Sequence[Explanation],
    hashes: Hashes,
    steps: Sequence[_StepBack],
    odd: Sequence[str],
    accuser: Accuser,
) -> str:
    """Returns the member whose data is permanently wrong, or "" if the evidence points to none.

    `steps` are the pairs of responses in which the revision went backwards, and `odd` the members whose hash
    differs from the majority's. In order of preference, it blames a member whose revision went back across
    its own restart, one of `odd`, or one of the two members in the first pair.
    """
    if steps and _is_across_a_restart(run, steps[0]) and _lasts(run, findings, hashes, steps[0]):
        return member_of(steps[0].behind)
    if odd:
        return next((member for step in steps for member in step.members if member in odd), odd[0])
    if not (steps and _lasts(run, findings, hashes, steps[0])):
        return ""
    ahead, behind = steps[0].members
    return ahead if _ran_ahead(run, findings, steps, accuser) else behind


def _may_have_spread(step: _StepBack, vote: _Vote, snapshots: Callable[[str], Sequence[int]]) -> bool:
    """Returns whether the majority in a comparison of hashes (`vote`) may be wrong, because snapshots spread
    one member's damaged data to the others.

    `step` is a response from one member, followed by one with too low a revision from another. The result is
    True if only the second member is outvoted, and the majority consists of the first and of members that
    have installed a snapshot since. `snapshots` gives the times at which a member did so.
    """
    ahead, behind = step.members
    if vote.odd != [behind] or ahead not in vote.majority:
        return False
    return all(
        any(step.ahead.call_time_ns <= installed <= vote.at_ns for installed in snapshots(member))
        for member in vote.majority
        if member != ahead
    )


def _ran_ahead(
    run: Run, findings: Sequence[Explanation], steps: Sequence[_StepBack], accuser: Accuser
) -> bool:
    """Decides which of two members is damaged when their revisions disagree: returns True if the one ahead
    created too many revisions, and False if the one behind is to blame.

    `steps` are the pairs of responses in which the revision went backwards. The first pair names the two
    members.
    """
    step = steps[0]
    ahead, behind = step.members
    agreed_at = _first_agreements(run, ahead, _revision(step.ahead))
    left_behind = {
        member_of(later.behind)
        for later in steps
        if member_of(later.ahead) == ahead
        and step.at_ns < later.ahead.call_time_ns < agreed_at.get(member_of(later.behind), NEVER)
    }
    if _witnesses(run, step, left_behind) - {behind} and all(
        member_of(later.behind) != ahead for later in steps
    ):
        return True
    earlier = (finding for finding in findings if 0 < (finding.get("at_ns") or 0) < step.at_ns)
    beside_keys = (finding for finding in earlier if _is_beside_keys(finding, step))
    if {accuser.accused(finding) for finding in beside_keys} - {""} == {ahead}:
        return True
    if (
        _restarted_at(run, behind, step.at_ns)
        < _restarted_at(run, ahead, step.at_ns)
        <= _returned(step.ahead)
    ):
        repeat = _repeated_write(run, findings, ahead, step.at_ns, accuser)
        return repeat is not None or _was_just_restarted(run, ahead, step.at_ns)
    return False


def _witnesses(run: Run, step: _StepBack, members: Iterable[str]) -> set[str]:
    """Returns those of `members` whose disagreement is evidence that a suspected member's data is wrong.

    `step` is a pair of responses in which the revision went backwards, and the suspect gave the first, higher
    one. A third member that was lagging at the time may itself have received wrong data in a snapshot, so it
    does not count against a suspect that no fault had touched.
    """
    (ahead, behind), around = step.members, environment(run)
    if around.behind(ahead, 0, step.at_ns):
        return set(members)
    times = step.ahead.call_time_ns, step.at_ns
    return {member for member in members if member == behind or not around.behind(member, *times)}


def _restarted_at(run: Run, member: str, until_ns: int) -> int:
    """Returns the start time of the last fault up to `until_ns` that restarted the member, or -1 if none
    did.
    """
    starts = (fault["start_ns"] for fault in restarts_of(run.faults, member))
    return max((start for start in starts if start <= until_ns), default=-1)


def _first_sign(
    run: Run, findings: Sequence[Explanation], member: str, step: _StepBack, accuser: Accuser
) -> tuple[Explanation, int]:
    """Returns the violation that first shows that the member's data is wrong, and its time.

    `step` is a pair of responses in which the revision went backwards. The result is the member's first wrong
    read between its restart and that pair, or else the pair itself. Reads before the restart only look wrong
    if the member has rewritten the past.
    """
    restarted = _restarted_at(run, member, step.at_ns)
    for finding in findings:
        is_earlier = restarted < (finding.get("at_ns") or NEVER) < step.at_ns
        if is_earlier and has_code(finding, _OF_RANGES) and accuser.accused(finding) == member:
            return finding, finding["at_ns"]
    return _as_finding(step, member, findings), step.at_ns


def _was_just_restarted(run: Run, member: str, at_ns: int) -> bool:
    restarts = restarts_of(run.faults, member)
    return any(fault["start_ns"] <= at_ns <= end_of(fault) + LOOK_BACK for fault in restarts)


def _forgotten_state(
    run: Run, findings: Sequence[Explanation], member: str, step: _StepBack, accuser: Accuser
) -> Explanation | None:
    """Returns the first finding that the member has different permissions, alarms, members or leases from the
    others, if that preceded its wrong revisions. Otherwise returns None.

    Such a member refuses different writes than the others, so its revisions diverge later.
    """
    restarted = max(0, _restarted_at(run, member, step.at_ns))
    own = step.behind if member_of(step.behind) == member else step.ahead
    earlier = (
        operation for operation in _linearizable(run) if restarted < _returned(operation) < _returned(own)
    )
    if not any(member_of(operation) == member for operation in earlier):
        return None  # its revision was wrong at once
    for finding in findings:
        at_ns = finding.get("at_ns") or 0
        if _is_beside_keys(finding, step) and restarted < at_ns and accuser.accused(finding) == member:
            return finding
    return None


def _is_beside_keys(finding: Explanation, step: _StepBack) -> bool:
    """Returns whether the violation is about state other than keys: permissions, alarms, members or leases.

    `step` marks when a response's revision went backwards. Violations about leases count only before then,
    because later ones follow from the wrong keys.
    """
    if finding["check"] == "lease":
        return (finding.get("at_ns") or 0) < step.at_ns
    return finding["check"] == "auth" or finding.get("guarantee") in _BESIDE_KEYS


# ---- revisions ----


def _revision(operation: Operation) -> int:
    return c.answer_of(operation).revision or 0


def _returned(operation: Operation) -> int:
    return operation.return_time_ns or 0


def _higher(one: Operation, other: Operation) -> Operation:
    return max(one, other, key=_revision)


def _linearizable(run: Run) -> list[Operation]:
    """Returns the successful linearizable reads and writes whose header has the cluster's current revision.

    On stores that need not report revisions as etcd does, reads of past revisions and failed txns that wrote
    nothing are left out: their header may have the revision of the data instead.
    """
    return [
        operation
        for operation in run.history
        if operation.is_ok
        and isinstance(operation.call, c.REQUESTS)
        and not c.is_serializable(operation.call)
        and _revision(operation)
        and not (run.facts and run.facts.any_program and _is_about_the_past(operation))
    ]


def _is_about_the_past(operation: Operation) -> bool:
    call, response = operation.call, c.answer_of(operation)
    if isinstance(response, c.TxnAnswer):
        return response.succeeded is False and not c.effective(response)
    return isinstance(call, c.Range) and call.revision > 0


def _steps_back(run: Run) -> Iterator[_StepBack]:
    """Yields each linearizable response whose revision is too low, paired with the highest response that had
    returned before its call. They come in the order of their return.
    """
    responses = sorted(_linearizable(run), key=_returned)
    highest = list(accumulate(responses, _higher))
    for operation in responses:
        earlier = bisect_left(responses, operation.call_time_ns, key=_returned)
        stood_at = _revision(operation) - 1 if c.effective(c.answer_of(operation)) else _revision(operation)
        if earlier and stood_at < _revision(highest[earlier - 1]):
            yield _StepBack(highest[earlier - 1], operation)


def _is_across_a_restart(run: Run, step: _StepBack) -> bool:
    """Returns whether a member's revision went backwards across its own restart: it gave both responses in
    `step`, the higher and the later, lower one, and was restarted between them.
    """
    ahead, behind = step.members
    starts = (fault["start_ns"] for fault in restarts_of(run.faults, behind))
    return ahead == behind and any(step.ahead.call_time_ns <= start <= step.at_ns for start in starts)


def _lasts(run: Run, findings: Sequence[Explanation], hashes: Hashes, step: _StepBack) -> bool:
    """Returns whether the findings show that `step`, a revision that went backwards, is lasting damage, and
    not just a stale read or a write that no member applied.
    """
    if _is_behind(hashes.get(member_of(step.behind), {})):  # even at the end of the run
        return True
    signs = [*_DIFFERENT]
    follows_a_restart = any(_was_just_restarted(run, member, step.at_ns) for member in step.members)
    if follows_a_restart or _revision(step.behind) < _revision(step.ahead):
        signs += _REUSED
    if _is_across_a_restart(run, step):
        signs.append(Code.STALE_RESPONSE.id)
    return any(has_code(finding, signs) for finding in findings)


def _as_finding(step: _StepBack, member: str, findings: Sequence[Explanation]) -> Explanation:
    ahead, behind = step.members
    high, low = _revision(step.ahead), _revision(step.behind)
    after = step.behind.call_time_ns - _returned(step.ahead)
    went_back = f"{behind} responded from revision {low}"
    if c.effective(c.answer_of(step.behind)):
        went_back = f"{behind} gave a write revision {low}"
    if member == behind:
        brief = f"{went_back}, {gap(after)} {ahead} had responded from {high}"
    else:
        brief = f"{ahead} responded from revision {high}, {gap(after, 'before')} {went_back}"
    code = Code.REVISION_REUSED if low == high else Code.STALE_RESPONSE
    alike = (finding for finding in findings if has_code(finding, [code.id]))
    label = next((finding["label"] for finding in alike if step.behind.id in finding["operations"]), code)
    finding = Finding.of("real_time", label, f"{brief}.", *step, code=code.id, brief=brief)
    return finding.to_json() | {"check": "etcd", "headline": brief}


def _repeated_write(
    run: Run, findings: Sequence[Explanation], member: str, until_ns: int, accuser: Accuser
) -> tuple[Explanation, int] | None:
    """Returns a finding that a write from before the member's restart was applied again after it, and the
    time when that showed. Returns None if there is none.

    A finding's own time is when its revision was first seen, which is before the restart if the member has
    rewritten that revision.
    """
    restarts = restarts_of(run.faults, member)
    twice = [finding for finding in findings if has_code(finding, [Code.WRITE_APPLIED_TWICE.id])]
    for finding in twice:
        at_ns = finding.get("at_ns") or NEVER
        writes = (accuser.operations.get(number) for number in finding["operations"])
        called = max((write.call_time_ns for write in writes if write), default=0)
        for fault in restarts:
            is_near = fault["start_ns"] - LOOK_BACK <= at_ns <= end_of(fault) + LOOK_BACK
            if is_near and called <= end_of(fault) and fault["start_ns"] <= until_ns:
                return finding, min(max(at_ns, fault["start_ns"]), until_ns)
    if twice and len(accuser.members) == 1:
        return twice[0], twice[0]["at_ns"]
    return None


# ---- hashes ----


class _Comparison(NamedTuple):
    """The hashes that members gave for one revision under one compaction, and when the last of them came."""

    revision: int
    hashes: Hashes
    at_ns: int


def _comparisons(run: Run) -> Iterable[_Comparison]:
    found: dict[tuple[int, int], _Comparison] = {}
    for operation, request, response in run.answered("Maintenance/HashKV"):
        revision = request.get("revision") or response.get("header", {}).get("revision", 0)
        compacted = response.get("compact_revision", 0)
        hashes = dict(found[revision, compacted].hashes) if (revision, compacted) in found else {}
        hashes[member_of(operation)] = {"compact_revision": compacted, "hash": response.get("hash", 0)}
        found[revision, compacted] = _Comparison(revision, hashes, _returned(operation))
    return found.values()


def _first_agreements(run: Run, member: str, revision: int) -> dict[str, int]:
    """Maps each other member to the time when it first had the same hash as `member`, at `revision` or
    later.
    """
    times: dict[str, int] = {}
    for compared in _comparisons(run):
        if compared.revision >= revision:
            for other, state in compared.hashes.items():
                if other != member and state == compared.hashes.get(member):
                    times.setdefault(other, compared.at_ns)
    return times


def _first_vote(run: Run, findings: Sequence[Explanation], last: Hashes) -> _Vote:
    """Returns the first comparison of hashes in which some members disagreed with a majority, or an empty
    `_Vote` if there was none. `last` holds the hashes at the end of the run.
    """
    votes = []
    if run.knows_members and any(has_code(finding, [Code.HASH_MISMATCH.id]) for finding in findings):
        votes = [_Vote(*_vote(compared.hashes), compared.at_ns) for compared in _comparisons(run)]
    votes.append(_Vote(*_vote(last), NEVER))
    return next((vote for vote in votes if vote.odd), _Vote([], [], NEVER))


def _vote(hashes: Hashes) -> tuple[list[str], list[str]]:
    """Compares the members' hashes, and returns (the members that differ or are behind, the majority that
    agrees). Both are empty without a majority.

    A member that is compacted at another revision cannot be compared, and is on neither side.
    """
    states = {
        member: (state.get("compact_revision"), state["hash"])
        for member, state in hashes.items()
        if "hash" in state
    }
    for common, votes in Counter(states.values()).most_common(1):
        if 2 * votes > len(hashes):
            odd = [member for member, state in states.items() if state != common and state[0] == common[0]]
            odd += [member for member, state in hashes.items() if _is_behind(state)]
            return odd, [member for member, state in states.items() if state == common]
    return [], []


def _is_behind(state: Fields) -> bool:
    return c.FUTURE_REVISION.message in state.get("error", "")

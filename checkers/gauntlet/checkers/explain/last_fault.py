"""The last fault that hit a member before it went wrong, what the member was doing then, and what faults have
destroyed. These are facts from the records. None of them is known to be the cause."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from gauntlet.checkers.environment.effects import NEVER, Effect, causes_of
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.explain.accused import member_of
from gauntlet.checkers.guarantees import active, seconds
from gauntlet.checkers.run import Fields, Run

LOOK_BACK: Final = 5 * 10**9  # ns in which a restart counts for more than a later fault of another kind
RECENT: Final = 2 * 10**9  # ns after an activity in which its files may not be durable yet
_TRAP: Final = "trap"  # the fault that holds a goroutine; its proof is the stack
_LOSS: Final = re.compile(r"\b\d+ (?:name )?(?:lost|cut|torn)\b(?: \([^)]*\))?")  # in the proof of `power`
_OUTSIDE_THE_MEMBER: Final = (Effect.CLIENTS, Effect.REQUESTS)


class Activity(StrEnum):
    """Work that rewrites a member's database."""

    DEFRAGMENTATION = "defragmentation"
    COMPACTION = "compaction"
    SNAPSHOT_RECOVERY = "recovery from a snapshot"


_BY_FUNCTION: Final = {
    "backend.backend.defrag": Activity.DEFRAGMENTATION,
    "mvcc.store.scheduleCompaction": Activity.COMPACTION,
    "mvcc.store.compact": Activity.COMPACTION,
    "etcdserver.EtcdServer.applySnapshot": Activity.SNAPSHOT_RECOVERY,
}
_BY_FAULT: Final = {"snapshot-recovery": Activity.SNAPSHOT_RECOVERY}
_BY_NAME: Final = {"kill": "a crash", "power": "a loss of power", "restart": "a restart"}


@dataclass(frozen=True, slots=True)
class LastFault:
    """The last fault that hit a member before it went wrong, and what the member was doing then.

    `id`, `name` and `words` are as in faults.jsonl. `restarts` is true if the fault made the member start
    again from its files. `activity` is what the member was doing if `during` is true, and otherwise what it
    had just done. `held_in` is the function in which a trap (a breakpoint) held it. `then_snapshot` is true
    if it has since installed a snapshot from the leader.
    """

    id: str
    name: str
    words: str
    start_ns: int
    restarts: bool = False
    activity: Activity | None = None
    during: bool = False
    held_in: str = ""
    then_snapshot: bool = False
    struck_ns: int = 0
    """When the fault took effect, which may be well after `start_ns`. Results of earlier releases lack it."""

    @property
    def occasion(self) -> str:
        """The fault and its circumstances as a phrase, such as "a crash during a compaction"."""
        if self.name in _BY_FAULT:
            return f"a {_BY_FAULT[self.name]}"
        return _BY_NAME.get(self.name, f"the fault {self.name}") + self._activity_words(if_over=False)

    def __str__(self) -> str:
        doing = "" if self.name in _BY_FAULT else self._activity_words(if_over=True)
        held = f", held in {self.held_in}" if self.held_in else ""
        return f"{self.words} at {seconds(self.struck_ns or self.start_ns)}{doing}{held}"

    def _activity_words(self, if_over: bool) -> str:
        """Returns a phrase on what the member was doing, such as " during a compaction", or "". With
        `if_over`, it also names an activity that had just ended.
        """
        then = f" and a {Activity.SNAPSHOT_RECOVERY}" if self.then_snapshot else ""
        if self.activity is None or not (self.during or if_over):
            return then
        return f"{' during' if self.during else ', soon after'} a {self.activity}{then}"


def restarts_of(faults: Sequence[Fields], member: str) -> list[Fields]:
    """Returns the records of the faults that restarted the member, the earliest first."""
    return [fault for fault in _hitting(faults, member) if _restarts(fault, member)]


def last_fault(run: Run, member: str, at_ns: int, snapshots: Sequence[int] = ()) -> LastFault | None:
    """Returns the last fault that hit the member by `at_ns`, or None if none did. A recent restart takes
    precedence over later faults. `snapshots` holds the times, in ns, at which the member installed a
    snapshot.
    """
    before = [fault for fault in _hitting(run.faults, member) if fault["start_ns"] <= at_ns]
    traps = [fault for fault in before if fault.get("name") == _TRAP]
    if not before:
        return None
    recent = [fault for fault in restarts_of(before, member) if at_ns - end_of(fault) <= LOOK_BACK]
    fault = (recent or before)[-1]
    start = fault["start_ns"]
    stack = next((_functions(trap) for trap in traps if trap["start_ns"] <= start <= end_of(trap)), [])
    held = (_BY_FUNCTION[function] for function in stack if function in _BY_FUNCTION)
    if activity := next(held, _BY_FAULT.get(fault.get("name", ""))):
        until = NEVER
    else:
        until, activity = max(_activities(run, member, before, start), default=(0, None))
    return LastFault(
        str(fault.get("id", "")),
        str(fault.get("name", "")),
        active([fault], start, start)[0],
        start,
        _restarts(fault, member),
        activity,
        during=activity is not None and until > _struck_at(fault),
        held_in=stack[0] if stack else "",
        then_snapshot=any(start < installed <= at_ns for installed in snapshots),
        struck_ns=_struck_at(fault),
    )


def lost_changes(run: Run, member: str, at_ns: int) -> Iterator[str]:
    """Yields a sentence for the report if the member's last restart before `at_ns` was a power loss that
    destroyed unsynced changes to its files.
    """
    restarts = [fault for fault in restarts_of(run.faults, member) if fault["start_ns"] <= at_ns]
    if not restarts or restarts[-1].get("name") != "power":
        return
    fault = restarts[-1]
    proofs = str(fault.get("evidence", {}).get("proof") or "").split("; ")
    own = (proof for proof in proofs if len(fault["targets"]) == 1 or proof.startswith(f"{member}: "))
    if losses := ", ".join(loss for proof in own for loss in _LOSS.findall(proof)):
        yield f"a loss of power at {seconds(_struck_at(fault))} had cost {member} unsynced changes: {losses}"


def interrupted_defragmentations(run: Run, members: Iterable[str], at_ns: int) -> Iterator[str]:
    """Yields a sentence about each member's last defragmentation that a restart interrupted by `at_ns`. Such
    an interruption leaves a file behind that outlasts later restarts.
    """
    unanswered = [
        operation
        for operation in run.history
        if getattr(operation.call, "rpc", "") == "Maintenance/Defragment" and operation.is_unknown
    ]
    for member in members:
        interrupting = [
            fault
            for fault in restarts_of(run.faults, member)
            for request in unanswered
            if member_of(request) == member
            and request.call_time_ns <= _struck_at(fault) <= min(request.return_time_ns or NEVER, at_ns)
        ]
        if interrupting:
            fault = interrupting[-1]
            what = _BY_NAME.get(fault.get("name", ""), f"the fault {fault.get('name')}")
            yield f"{what} had interrupted a defragmentation of {member} at {seconds(_struck_at(fault))}"


def _struck_at(fault: Fields) -> int:
    return int(fault.get("in_force_ns") or fault["start_ns"])


def end_of(fault: Fields) -> int:
    return int(fault.get("end_ns") or NEVER)


def _hitting(faults: Sequence[Fields], member: str) -> list[Fields]:
    def hits(fault: Fields) -> bool:
        causes = causes_of(fault)
        return any(cause.hits(member) and cause.effect not in _OUTSIDE_THE_MEMBER for cause in causes)

    return sorted(filter(hits, faults), key=lambda fault: fault["start_ns"])


def _restarts(fault: Fields, member: str) -> bool:
    return any(cause.effect is Effect.RESTART and cause.hits(member) for cause in causes_of(fault))


def _functions(trap: Fields) -> list[str]:
    """Returns the names of the functions on the stack of the goroutine that a trap (a breakpoint) held,
    innermost first.
    """
    frames = str(trap.get("evidence", {}).get("proof") or "").split(" < ")
    return [frame.partition(" ")[0] for frame in frames if frame]


def _activities(
    run: Run, member: str, faults: Sequence[Fields], at_ns: int
) -> Iterator[tuple[int, Activity]]:
    """Yields (end time, activity) for each compaction, defragmentation or snapshot recovery of the member
    that was running at `at_ns` or had just ended.
    """
    for operation in run.history:
        until = operation.return_time_ns or NEVER
        if operation.is_unknown:  # its client may have given up, while the member went on
            until = min(until, operation.call_time_ns + LOOK_BACK)
        may_have_happened = operation.is_ok or operation.is_unknown
        if not (may_have_happened and operation.call_time_ns <= at_ns <= until + RECENT):
            continue
        if isinstance(operation.call, c.Compact) and not isinstance(operation.response, c.Refused):
            yield until, Activity.COMPACTION  # every member compacts
        elif (
            getattr(operation.call, "rpc", "") == "Maintenance/Defragment" and member_of(operation) == member
        ):
            yield until, Activity.DEFRAGMENTATION
    for fault in faults:
        if fault.get("name") in _BY_FAULT and fault["start_ns"] <= at_ns <= end_of(fault) + RECENT:
            yield end_of(fault), _BY_FAULT[fault["name"]]

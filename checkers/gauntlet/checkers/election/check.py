"""The election check. An election is a lock with a value: `lock.holds` says how both work. Further rules:

1. one_leader: at one revision there is one leader.
2. order: leaders follow one another in the order of their keys' create revisions. A later leader never has an
   older key, since that key would have existed, and led, before.
3. observe: an Observe stream never goes back: (create_revision, mod_revision) of its messages grow. It has
   every value that a leader proclaims after the first that it showed of that leader. It may skip leaders, and
   their earlier values: etcd reads the next leader anew after each deletion.
4. proclaim: only a leader's proclamation is accepted: not after its resignation, nor at a revision after one
   at which a younger key led.
5. resign: a leader that has resigned does not lead at a later revision.
6. leader: Leader and Observe return the key that led, with the value that it had, and "no leader" only if
   there was none. This is checked against the store's contents, where a watch recorded them.

A response to Leader was true at the revision of its header. A message of Observe was true at some revision
from its kv's mod_revision to the header's, because watch events come with the header of a later state. The
header of a Campaign's response is that of its first txn, which does not show when the candidate was elected.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from gauntlet.checkers.check import checker
from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.lock.holds import Context, Holders, fail, holder_at, recipes_in_context
from gauntlet.checkers.lock.records import (
    Campaign,
    Done,
    Leader,
    Observe,
    Proclaim,
    Resign,
    Seen,
    name_of,
    words,
)
from gauntlet.checkers.model.compare import agrees
from gauntlet.checkers.run import Run, error_of
from gauntlet.checkers.service.stats import VACANT_ELECTION
from gauntlet.checkers.timeline.known import Known
from gauntlet.checkers.timeline.presence import NEVER
from gauntlet.checkers.verdict import CheckResult
from porcupine.history import Operation

NAME = "election"
NO_LEADER, NOT_LEADER = VACANT_ELECTION, "election: not leader"


@dataclass(slots=True)
class _Observation:
    """Evidence from one response that the key with the create revision `token` was the election's leader at
    some revision from `low` to `high`.
    """

    operation: Operation
    token: int
    low: int
    high: int


def judge_elections(calls: Sequence[Operation], context: Context, tally: Tally | None = None) -> CheckResult:
    """Checks the election guarantees on `calls`, the lock and election operations that `lock.records`
    extracts from a history.
    """
    tally = tally or Tally(GUARANTEES)
    kinds = (Campaign, Proclaim, Resign, Leader, Observe)
    ours = [each for each in calls if isinstance(each.call, kinds)]
    holders, _ = Holders.judged(ours, tally, context)
    names: dict[bytes, list[Operation]] = {}
    for operation in ours:
        if operation.is_ok:
            names.setdefault(name_of(operation), []).append(operation)
        elif context.known is not None:
            _refusal(operation, context.known, tally)
    for group in names.values():
        _Election(group, tally, context.known).judge()
        if context.known is not None:
            for operation in group:
                _leader(operation, context.known, tally)
    details = {
        "elected": len(holders.held),
        "elections": len(names),
        "sightings": sum(isinstance(each.response, Seen) for each in ours),
        "proclaimed": sum(isinstance(each.call, Proclaim) and each.is_ok for each in ours),
        "resigned": sum(isinstance(each.call, Resign) and each.is_ok for each in ours),
    }
    nothing = None if any(each.is_ok for each in ours) else "no election was held: there is nothing to check"
    return tally.result(NAME, f"{len(holders.held)} leaders", details, context.faults, nothing)


class _Election:
    """Checks the successful operations of one election against each other."""

    def __init__(self, group: Sequence[Operation], tally: Tally, known: Known | None) -> None:
        self.group = group
        self.known = known
        self.tally = tally
        self.observations = [found for each in group if (found := _observation(each)) is not None]
        self.by_high = sorted(self.observations, key=lambda each: each.high)
        self.highs = [each.high for each in self.by_high]
        self.youngest: list[_Observation] = []
        for observation in self.by_high:
            best = self.youngest[-1] if self.youngest else observation
            self.youngest.append(observation if observation.token > best.token else best)

    def judge(self) -> None:
        self._one_leader()
        self._order()
        self._observe()
        self._resign()
        self._proclaim()

    def _younger_before(self, revision: int, token: int) -> _Observation | None:
        """Returns an observation of a leader, before `revision`, whose key was created after revision
        `token`. Returns None if there is none.
        """
        place = bisect_left(self.highs, revision)
        found = self.youngest[place - 1] if place else None
        return found if found is not None and found.token > token else None

    def _one_leader(self) -> None:
        at: dict[int, _Observation] = {}
        for observation in self.observations:
            if observation.low != observation.high:
                continue
            self.tally.saw("one_leader")
            other = at.setdefault(observation.low, observation)
            if other.token != observation.token:
                text = (
                    f"At revision {observation.low} there were two leaders, by {words(other.operation)} "
                    f"and by {words(observation.operation)}."
                )
                fail(self.tally, "one_leader", Code.TWO_LEADERS, text, other.operation, observation.operation)

    def _order(self) -> None:
        for observation in self.observations:
            self.tally.saw("order")
            other = self._younger_before(observation.low, observation.token)
            if other is not None:
                text = (
                    f"{words(other.operation)} showed a leader at revision {other.high}, and "
                    f"{words(observation.operation)} a leader with an older key at revision "
                    f"{observation.low}."
                )
                fail(
                    self.tally,
                    "order",
                    Code.OLDER_KEY_LED_LATER,
                    text,
                    other.operation,
                    observation.operation,
                )

    def _observe(self) -> None:
        last: dict[str, Operation] = {}
        for operation in sorted(self.group, key=lambda each: each.call_time_ns):
            if not isinstance(operation.call, Observe):
                continue
            self.tally.saw("observe")
            before = last.get(operation.call.observer)
            last[operation.call.observer] = operation
            if before is not None and _place(operation) <= _place(before):
                text = f"{words(before)} was followed by {words(operation)}, which is no newer."
                fail(self.tally, "observe", Code.OBSERVATION_WENT_BACK, text, before, operation)
            elif before is not None and (missed := self._missed(before, operation)):
                text = (
                    f"{words(before)} was followed by {words(operation)}, without the {missed} between them."
                )
                fail(self.tally, "observe", Code.OBSERVATION_MISSED, text, before, operation)

    def _missed(self, before: Operation, after: Operation) -> str:
        """Returns how many proclaimed values an observer skipped between its messages `before` and `after`.

        The result is text such as "2 values", or "" for none. Only the values of the leader in `before`
        count; the version of its key says how many there were.
        """
        if not (isinstance(before.response, Seen) and isinstance(after.response, Seen)):
            return ""
        old, new = before.response.kv, after.response.kv
        last = old.version or 0
        if old.create_revision == new.create_revision and old.key == new.key:
            last = (new.version or 0) - 1
        elif self.known is not None:
            store, revision = self.known.store, after.response.revision or 0
            while self.known.tells(revision, old.key) and revision > (old.mod_revision or NEVER):
                if (kv := store.get(old.key, revision)) and kv.create_revision == old.create_revision:
                    last = kv.version or 0
                    break
                revision = (store.changed(old.key, revision) or 0) - 1
        count = last - (old.version or last)
        return f"{count} value{'s' if count > 1 else ''}" if count > 0 else ""

    def _resign(self) -> None:
        gone: dict[int, Operation] = {}
        for operation in self.group:
            call, answer = operation.call, operation.response
            if isinstance(call, Resign) and call.token is not None and isinstance(answer, Done):
                first = gone.get(call.token)
                if answer.revision is not None and (first is None or _revision(first) > answer.revision):
                    gone[call.token] = operation
        self.tally.saw("resign", len(gone))
        for observation in self.observations:
            resigned = gone.get(observation.token)
            if resigned is not None and observation.low >= _revision(resigned):
                text = (
                    f"{words(observation.operation)} showed a leader that had resigned by {words(resigned)}."
                )
                fail(self.tally, "resign", Code.LED_AFTER_RESIGNING, text, resigned, observation.operation)
        for operation in self.group:
            call = operation.call
            resigned = gone.get(call.token or 0) if isinstance(call, Proclaim) else None
            if resigned is not None and operation.call_time_ns > (resigned.return_time_ns or 1 << 62):
                text = f"{words(operation)} was accepted after {words(resigned)}."
                fail(self.tally, "proclaim", Code.PROCLAIMED_AFTER_RESIGNING, text, resigned, operation)

    def _proclaim(self) -> None:
        for operation in self.group:
            call, answer = operation.call, operation.response
            if not isinstance(call, Proclaim) or call.token is None or not isinstance(answer, Done):
                continue
            self.tally.saw("proclaim")
            other = None if answer.revision is None else self._younger_before(answer.revision, call.token)
            if other is not None:
                text = (
                    f"{words(operation)} was accepted, although a younger key had led at revision "
                    f"{other.high}, by {words(other.operation)}."
                )
                fail(
                    self.tally, "proclaim", Code.PROCLAIMED_BY_FORMER_LEADER, text, other.operation, operation
                )


def _leader(operation: Operation, known: Known, tally: Tally) -> None:
    """Checks that a response of the election RPC Leader or Observe names the key that really led, with the
    value that it had. `known` is what the history shows of the store's contents.

    An Observe message that comes from a watch event must be true at its own mod_revision, and an observer's
    first message at the header's revision.
    """
    answer = operation.response
    if not isinstance(answer, Seen) or answer.revision is None:
        return
    name, kv = name_of(operation), answer.kv
    made = kv.mod_revision or 0
    revisions = (answer.revision,) if isinstance(operation.call, Leader) else (made, answer.revision)
    if not all(known.tells(revision, name) for revision in (made, *revisions)):
        return
    tally.saw("leader")
    leaders = [holder_at(known.store, name, revision) for revision in revisions]
    due = known.store.get(kv.key, made)
    if due is None or not agrees(kv, due):
        text = f"{words(operation)}, with a value that it did not have at revision {made}."
        fail(tally, "leader", Code.WRONG_LEADER_VALUE, text, operation)
    elif not any(leader is not None and leader.key == kv.key for leader in leaders):
        text = f"{words(operation)}, which did not lead at revision {answer.revision}."
        fail(tally, "leader", Code.WRONG_LEADER, text, operation)


def _refusal(operation: Operation, known: Known, tally: Tally) -> None:
    """Checks a Leader call that failed with "no leader", or a Proclaim that failed with "not leader". Reports
    a violation if one key (for Proclaim, the caller's) led throughout the call.
    """
    call: Any = operation.call
    said = str(error_of(operation).get("message", ""))
    seen = known.shown.before(operation.call_time_ns)
    last = known.shown.after(operation.return_time_ns or operation.call_time_ns)
    wrong = (isinstance(call, Leader) and NO_LEADER in said) or (
        isinstance(call, Proclaim) and NOT_LEADER in said
    )
    name = name_of(operation)
    if not wrong or seen is None or not (known.tells(seen[1], name) and known.tells(last, name)):
        return
    tally.saw("leader")
    leaders = [holder_at(known.store, name, revision) for revision in (seen[1], last)]
    keys = {None if leader is None else (leader.key, leader.create_revision) for leader in leaders}
    led = keys.pop() if len(keys) == 1 else None
    if led is not None and (isinstance(call, Leader) or led == (call.key, call.token)):
        text = f"{words(operation)}, refused with {said!r}; the key created at {led[1]} led all the time."
        fail(tally, "leader", Code.LEADER_DENIED, text, operation)


def _observation(operation: Operation) -> _Observation | None:
    answer = operation.response
    if not isinstance(answer, Seen) or answer.revision is None or answer.kv.create_revision is None:
        return None
    low = answer.revision if isinstance(operation.call, Leader) else answer.kv.mod_revision
    return _Observation(operation, answer.kv.create_revision, low or 0, answer.revision)


def _place(operation: Operation) -> tuple[int, int]:
    kv = operation.response.kv if isinstance(operation.response, Seen) else None
    return (0, 0) if kv is None else (kv.create_revision or 0, kv.mod_revision or 0)


def _revision(operation: Operation) -> int:
    answer = operation.response
    return answer.revision or 0 if isinstance(answer, Done) else 0


@checker(
    NAME,
    "There is one leader at a time, and observers never see an older one.",
    granted="a leader has a key of its own",
    one_leader="there is one leader at a revision",
    leader='Leader and Observe return the leader and value of that time, and "no leader" only without one',
    order="a candidate is elected only when no earlier candidate's key is left",
    observe="an observer is never shown an older leader again, and misses no later value of its leader",
    proclaim="only the leader proclaims",
    resign="a leader that has resigned leads no more",
    exclusion="there are never two holders whose leases are both alive",
    kept="the holder's key stays while its lease lives, so a write guarded by that key succeeds",
    fencing="guarded writes are applied in the order of the holders, and none after its holder's release",
)
def check_elections(run: Run, tally: Tally) -> CheckResult:
    """Checks the election guarantees on all of the run's elections."""
    return judge_elections(*recipes_in_context(run), tally)


GUARANTEES = tuple(check_elections.guarantees)

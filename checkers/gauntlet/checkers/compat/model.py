"""Adapts the model of etcd to the linearizability checker `porcupine`, with the interface of release 00ec67c.

1. An operation of unknown outcome has the effect that it would have had on success. It is rejected where it
   would have failed or changed nothing, because it then need not have happened.
2. A lease may expire at any time: `with_expiries` adds an `Expire` of unknown outcome for each.
3. Serializable reads, keep-alives, TTL reads and lists of leases have no order in real time (`unordered`).
4. That release treated etcd's known bugs in ranges and txns as correct, so these adapters accept them.
"""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from gauntlet.checkers import known_bugs
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.calls import (
    Expire,
    Grant,
    GrantAnswer,
    KeepAlive,
    Leases,
    Refused,
    TimeToLive,
    call_of,
    is_serializable,
)
from gauntlet.checkers.etcd.requests import each_of
from gauntlet.checkers.etcd.words import operation_words
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.known_bugs.txns import overlooked
from gauntlet.checkers.model import specification
from gauntlet.checkers.model.compare import differences
from gauntlet.checkers.model.requests import Collision
from gauntlet.checkers.model.specification import commit
from gauntlet.checkers.model.state import Snapshots, State
from porcupine.history import Operation, Outcome
from porcupine.model import Model, Rejected

ENVIRONMENT: Final = "environment"


class _Released(specification.Model):
    def rejects(self, collision: Collision) -> bool:
        return not overlooked(collision)


RELEASED: Final = _Released()
SPECIFIED: Final = specification.Model()


def tolerated(finding: Finding, _operations: Sequence[Operation] = ()) -> str | None:
    """Returns the violation's code if it is one of etcd's known bugs in ranges that release 00ec67c accepted
    as correct, or else None. It is a callback for `Run.known`.
    """
    known_bugs.refine(finding)
    return (
        finding.code if finding.has(Code.RANGE_SORTED_AFTER_LIMIT, Code.RANGE_KEYS_ONLY_WRONG_LEASE) else None
    )


class Etcd(Model[State]):
    """The model of a whole etcd store for the linearizability search.

    `start` is the state when the history began. `evidence` maps a revision to the only call of unknown
    outcome that is tried as its writer, or to None if no such call is.
    """

    name = "etcd"

    def __init__(
        self, start: State | None = None, evidence: Mapping[int, c.Call | None] | None = None
    ) -> None:
        self.start = State() if start is None else start
        self.evidence = evidence

    def for_part(self, operations: Sequence[Operation]) -> Etcd:
        """Returns a copy of the model that keeps only the past revisions that these operations read."""
        parts = (part for operation in operations for part in each_of(operation.call))
        kept = frozenset(part.revision for part in parts if isinstance(part, c.Range))
        assert isinstance(self.start.keys, Snapshots)
        return Etcd(self.start._replace(keys=self.start.keys._replace(kept=kept)), self.evidence)

    def init(self) -> State:
        return self.start

    def step(self, state: State, operation: Operation) -> State | Rejected:
        call, response = call_of(operation), c.answer_of(operation)
        if operation.is_unknown:
            return self.if_it_happened(state, call)
        revision = c.shown_revision(call, response)
        if revision not in (None, state.revision, state.revision + 1):
            return Rejected("the answer's revision is another one", state.revision, revision)
        granted = (
            call._replace(id=response.id)
            if isinstance(call, Grant) and isinstance(response, GrantAnswer)
            else call
        )
        errors = list(RELEASED.errors(state, granted))
        if isinstance(response, Refused):
            expected = errors[0].message if errors else "an answer"
            return (
                state
                if response in SPECIFIED.errors(state, call)
                else Rejected("that error does not apply", expected, response.message)
            )
        if errors:
            return Rejected("it should have been refused", errors[0].message, "an answer")
        effect = RELEASED.apply(state, call)
        if revision not in (None, effect.response.revision):
            return Rejected("the answer's revision is another one", effect.response.revision, revision)
        for code, label, expected, got, evidence in differences(call, effect.response, response):
            if not tolerated(Finding("", label, "", code=code.id, evidence=evidence)):
                return Rejected(label, expected, got)
        return commit(state, call, effect._replace(response=response))

    def if_it_happened(self, state: State, call: c.Call) -> State | Rejected:
        """Returns the state after a call of unknown outcome takes effect in `state`, or `Rejected` if it
        cannot take effect there.
        """
        if isinstance(call, Grant) and not call.id:
            return state  # its ID is not known, so it is never used
        following, response = RELEASED.step(state, call)
        if isinstance(response, Refused):
            return Rejected("it would have been refused", "an effect", response.message)
        if isinstance(call, Grant):  # the TTL that it got is not known either
            return commit(state, call, specification.Effect(GrantAnswer(None, call.id)))
        if following is state:
            return Rejected("it would have changed nothing", "an effect", "none")
        guessed = (self.evidence or {}).get(following.revision, call)
        if following.revision > state.revision and guessed != call:
            return Rejected("another call is guessed to have made this revision")
        return following

    def describe(self, operation: Operation) -> str:
        return operation_words(operation)

    def is_read(self, operation: Operation) -> bool:
        call, response = operation.call, c.answer_of(operation)
        if isinstance(call, (c.Range, KeepAlive, TimeToLive, Leases)) or isinstance(response, Refused):
            return True
        if not isinstance(call, (c.Txn, c.Delete)):
            return False
        return not (c.effective(response) or c.untold(response)) if operation.is_ok else not c.writes(call)

    def sequence(self, operation: Operation) -> int | None:
        return self.hint(operation) if c.effective(c.answer_of(operation)) else None

    def hint(self, operation: Operation) -> int | None:
        return c.shown_revision(call_of(operation), c.answer_of(operation)) if operation.is_ok else None

    def identity(self, operation: Operation) -> Hashable:
        return (type(operation.call), operation.call, operation.response, operation.outcome)


def unordered(operation: Operation) -> bool:
    """Returns whether etcd gives the operation no real-time guarantee: a serializable read, keep-alive, TTL
    read or list of leases. Its response may be stale, but cannot come from the future.
    """
    call = call_of(operation)
    return isinstance(call, (KeepAlive, TimeToLive, Leases)) or is_serializable(call)


def relaxed(operations: Sequence[Operation]) -> list[Operation]:
    """Returns the operations with the call time of each `unordered` one, such as a serializable read, moved
    to the start of the history. It can then be linearized at any time before its return.
    """
    begin = min((operation.call_time_ns for operation in operations), default=0)
    return [
        replace(operation, call_time_ns=begin, client=("past", position))
        if unordered(operation)
        else operation
        for position, operation in enumerate(operations)
    ]


def with_expiries(operations: Sequence[Operation]) -> list[Operation]:
    """Returns the operations, plus an `Expire` of unknown outcome for each lease that was or may have been
    granted. The expiry may happen at any later time, or never.
    """
    added: list[Operation] = []
    for operation in [each for each in operations if type(each.call) is Grant]:
        call, answer = call_of(operation), operation.response
        if not isinstance(call, Grant) or operation.outcome is Outcome.FAILED:
            continue
        number = answer.id if isinstance(answer, GrantAnswer) else call.id
        if number and not isinstance(answer, Refused):
            added.append(
                Operation(
                    (ENVIRONMENT, number, len(added)),
                    Expire(number),
                    operation.call_time_ns,
                    None,
                    Outcome.UNKNOWN,
                )
            )
    return [*operations, *added]

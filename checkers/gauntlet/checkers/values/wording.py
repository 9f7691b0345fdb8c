"""Names a contradiction, and says in one sentence what is wrong.

A sentence with a specific claim is used only after the claim was checked against every write of the key.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from operator import attrgetter
from typing import Final, NamedTuple

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.words import gap, text
from gauntlet.checkers.values.actions import ABSENT, PRESENT, Action, Condition, Value
from gauntlet.checkers.values.scope import requests_in
from gauntlet.checkers.values.shrinking import Core
from gauntlet.checkers.values.translation import ImpossibleResponse
from porcupine import Operation

UNWRITTEN: Final = "value that nobody wrote"
FAILED_WRITE: Final = "read of a failed write"
FUTURE: Final = "read of a later write"
STALE: Final = "stale read"
MISSING: Final = "missing key"
WRONG_BRANCH: Final = "wrong branch"
WRONG_KEY: Final = "response for another key"
OWN_WRITE: Final = "transaction misses its own write"
LOST_UPDATE: Final = "lost update"
NOT_ATOMIC: Final = "not atomic"
NO_ORDER: Final = "no order"
LABELS: Final = (
    *(STALE, MISSING, FAILED_WRITE, UNWRITTEN, FUTURE, WRONG_KEY, OWN_WRITE, WRONG_BRANCH),
    *(LOST_UPDATE, NOT_ATOMIC, NO_ORDER),
)
"""The labels for kinds of linearizability violations, ordered from the clearest to the least clear."""
KEYS_SHOWN: Final = 3
_RETURNED: Final = attrgetter("returned")


class Wording(NamedTuple):
    """The description of a violation: the `wrong` operation, a short label and one sentence.

    `mentioned` are the other operations on which the sentence is based.
    """

    wrong: Operation
    label: str
    sentence: str
    mentioned: Sequence[Operation] = ()


def of_impossible(operation: Operation, error: ImpossibleResponse) -> Wording:
    """Describes a response that is wrong regardless of what the store held."""
    found = f"{_who(operation)} found {_holding(error.key, error.observed)}"
    if error.written is None:
        return Wording(operation, WRONG_KEY, f"{found}, a key that it had not asked for")
    return Wording(operation, OWN_WRITE, f"{found} after it had itself {_did(error.written)}")


def of_core(core: Core, actions: Mapping[bytes, Sequence[Action]], history: Sequence[Operation]) -> Wording:
    """Labels and describes the violation that a shrunk counterexample shows.

    `actions` are all actions of the history, by key.
    """
    observers = [(action, action.operation) for action in reversed(core.observers) if action.operation]
    observer, operation = next((pair for pair in observers if pair[1].is_ok), observers[0])
    found = f"{_who(operation)} found {_observations(observer)}"
    if len(core.keys) > 1:
        keys = _listed([text(key) for key in core.keys])
        why = f"which fits no order in which each operation on {keys} is atomic"
        return Wording(operation, NOT_ATOMIC, f"{found}, {why}")
    (key,) = core.keys
    writers = [
        action for action in actions[key] if key in action.writes and action.operation is not operation
    ]
    for condition in _certain(observer) if operation.is_ok else ():
        sources = [writer for writer in writers if condition.accepts(writer.writes[key])]
        in_time = [source for source in sources if not observer.precedes(source)]
        if not in_time and _is_a_value(condition):
            return _without_a_source(operation, condition, sources, history)
        # An optional write may come at any time. An expiry cannot explain a core of one observer.
        is_open = any(
            source.returned is None and (source.operation or len(observers) > 1) for source in in_time
        )
        if not is_open and (wording := _overtaken(observer, operation, condition, in_time, actions[key])):
            return wording
    if rival := _rival(observer, core):
        return Wording(operation, LOST_UPDATE, f"{found} and changed it, and so did {_who(rival)}")
    return Wording(operation, NO_ORDER, f"{found}, which fits no order of the reads and writes of that key")


def _rival(observer: Action, core: Core) -> Operation | None:
    """Returns the other operation of a lost update that involves `observer`, or None if there is none.

    `core` is a minimal non-linearizable history on one key. It shows a lost update if exactly two of its
    steps observe the key, and both read and replaced the same value.
    """
    (key,) = core.keys
    observed = observer.reads.get(key, PRESENT)
    replace_it = all(
        action.reads.get(key) == observed != action.writes.get(key, observed) for action in core.observers
    )
    if len(core.observers) == 2 and observed is not PRESENT and replace_it:
        return next(action.operation for action in core.observers if action is not observer)
    return None


def _certain(action: Action) -> Iterator[Condition]:
    """Yields the conditions on keys that certainly held if this step of a history happened.

    Conditions that are only alternatives ("A or B") are omitted.
    """
    alternatives = {condition for clause in action.clauses if len(clause) > 1 for condition in clause}
    return (condition for condition in action.conditions() if condition not in alternatives)


def _is_a_value(condition: Condition) -> bool:
    return condition.relation == "=" and condition.expected and isinstance(condition.operand, bytes)


def _without_a_source(
    operation: Operation, condition: Condition, later: Sequence[Action], history: Sequence[Operation]
) -> Wording:
    """Describes a read of a value that nothing could have written in time.

    `later` are the actions that write the value. They all began after the read had returned.
    """
    found = f"{_who(operation)} found {_meeting(condition)}"
    if writer := next((action.operation for action in later), None):
        when = gap(writer.call_time_ns - (operation.return_time_ns or 0), "before")
        return Wording(operation, FUTURE, f"{found}, {when} the write of that value began", [writer])
    for other in history:
        if any(_puts(request, condition) for request in requests_in(other.call)):
            why = "a value whose write was reported not to have happened"
            return Wording(operation, FAILED_WRITE, f"{found}, {why}", [other])
    return Wording(operation, UNWRITTEN, f"{found}, a value that no recorded request wrote to that key")


def _puts(request: object, condition: Condition) -> bool:
    if not isinstance(request, c.Put) or request.ignore_value:
        return False
    return request.key == condition.key and request.value == condition.operand


def _overtaken(
    observer: Action,
    operation: Operation,
    condition: Condition,
    sources: Sequence[Action],
    actions: Sequence[Action],
) -> Wording | None:
    """Describes a stale read for a violation report, or returns None if the read is not shown to be stale.

    `observer`, a step of `operation`, found that a key met `condition`, and `sources` are the writes that can
    explain that. It is stale if one of `actions` wrote or read a conflicting value after all `sources` and
    before `observer`.
    """
    key = condition.key
    last = max((source for source in sources if source.returned is not None), key=_RETURNED, default=None)
    between = [
        (action, action.operation, value)
        for action in actions
        if action.operation and action.precedes(observer) and (last is None or last.precedes(action))
        if (value := action.writes.get(key, action.reads.get(key, PRESENT))) is not PRESENT
        and not condition.accepts(value)
    ]
    if not between:
        return None
    newer, witness, value = min(between, key=lambda entry: _RETURNED(entry[0]))
    did = f"acknowledged {_write(value)}" if key in newer.writes else f"found {_holding(key, value)}"
    when = gap(operation.call_time_ns - _RETURNED(newer))
    sentence = f"{_who(operation)} found {_meeting(condition)}, {when} {_member(witness)} had {did}"
    if condition == Condition(key, "=", ABSENT):
        label = MISSING
    else:
        label = STALE if key in observer.reads else WRONG_BRANCH
    return Wording(
        operation, label, sentence, [witness, last.operation] if last and last.operation else [witness]
    )


def _member(operation: Operation) -> str:
    return str(operation.tags.get("member") or "the store")


def _who(operation: Operation) -> str:
    call = operation.call
    if isinstance(call, c.Range):
        kind = "list" if call.end else "read"
    else:
        kind = "transaction" if isinstance(call, c.Txn) else "put" if isinstance(call, c.Put) else "delete"
    return f"a {kind} at {_member(operation)}"


def _quoted(value: Value) -> str:
    return repr(text(value)) if isinstance(value, bytes) else "another value"


def _holding(key: bytes, value: Value) -> str:
    if isinstance(value, bytes):
        return f"{text(key)} = {_quoted(value)}"
    return f"{text(key)} {'absent' if value is ABSENT else 'present'}"


def _meeting(condition: Condition) -> str:
    key, relation, operand, expected = condition
    if relation == "=" and (expected or operand is ABSENT):
        return _holding(key, operand if expected else PRESENT)
    return f"{text(key)} {relation} {_quoted(operand)}" + ("" if expected else " untrue")


def _observations(action: Action) -> str:
    words = [_holding(key, observed) for key, observed in action.reads.items()]
    return _listed(words + [" or ".join(map(_meeting, clause)) for clause in action.clauses])


def _listed(words: Sequence[str]) -> str:
    if len(words) > KEYS_SHOWN:
        return f"{', '.join(words[:KEYS_SHOWN])} and {len(words) - KEYS_SHOWN} more"
    return " and ".join(filter(None, (", ".join(words[:-1]), *words[-1:])))


def _write(value: Value) -> str:
    return "its deletion" if value is ABSENT else f"the write of {_quoted(value)}"


def _did(value: Value) -> str:
    return "deleted the key" if value is ABSENT else f"written {_quoted(value)}"

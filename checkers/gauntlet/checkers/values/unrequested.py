"""Lets the linearizability search explain what happens to a key without a request: a lease ends, or the key
was there before the history began.

Such events become optional actions: steps that the search may place in its order, or leave out.

1. A value that was put with a lease may be deleted at any time, once for each such put.
2. Unless the store began empty, a key begins with the placeholder INHERITED, which no read accepts. One
   optional action for each value that an early operation names turns that into the value. Such a value may
   have a lease.
3. Optional writes of values that nobody reads or compares cannot be told apart. They all write the
   placeholder UNNAMED, so that the search counts them and does not try their subsets.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.values.actions import ABSENT, INHERITED, UNNAMED, Action, Value
from gauntlet.checkers.values.scope import Scope, requests_in
from porcupine import Operation


def unrequested(actions: Sequence[Action], operations: Iterable[Operation], scope: Scope) -> list[Action]:
    """Returns optional steps with which the linearizability search can explain what no client requested:
    lease expiries, and values that keys had before the history.

    It also edits `actions` in place: optional writes of values that nobody reads or compares all get the
    placeholder UNNAMED, so that the search need not tell them apart. `operations` are all operations that may
    have taken effect. `scope` says, among other things, whether the store began empty.
    """
    named = {(condition.key, condition.operand) for action in actions for condition in action.conditions()}
    ordered = {
        condition.key
        for action in actions
        for clause in action.clauses
        for condition in clause
        if condition.relation in ("<", ">")
    }
    renamed: set[tuple[Operation | None, bytes, Value]] = set()
    for action in actions:
        for key, value in action.writes.items() if action.returned is None else ():
            if value is not ABSENT and (key, value) not in named and key not in ordered:
                action.writes[key] = UNNAMED
                renamed.add((action.operation, key, value))
    added = []
    for operation in operations:
        for put in requests_in(operation.call):
            if isinstance(put, c.Put) and _may_leave_a_lease(put, scope):
                value = UNNAMED if (operation, put.key, put.value) in renamed else put.value
                added.append(_expiry(put.key, None if put.ignore_value else value, operation.call_time_ns))
    if not scope.began_empty:
        added += _inherited(actions)
    return added


def _may_leave_a_lease(put: c.Put, scope: Scope) -> bool:
    if put.key not in scope:
        return False
    if put.ignore_lease:
        return not put.ignore_value and (put.key in scope.leased or not scope.began_empty)
    return bool(put.lease)


def _expiry(key: bytes, value: Value | None, since: int) -> Action:
    """Returns a step for the linearizability search that stands for a lease expiry: it deletes the key while
    it holds `value`, at any time after `since` or never.

    If `value` is None, the key is deleted whatever it holds.
    """
    return Action(None, since, None, {} if value is None else {key: value}, {key: ABSENT})


def _inherited(actions: Sequence[Action]) -> Iterator[Action]:
    overwritten: dict[bytes, int] = {}
    for action in actions:
        if action.returned is not None:
            for key in action.writes:
                overwritten[key] = min(action.returned, overwritten.get(key, action.returned))
    candidates: dict[bytes, dict[Value, None]] = {}
    for action in actions:
        for condition in action.conditions():
            if action.called <= overwritten.get(condition.key, action.called):
                candidates.setdefault(condition.key, {ABSENT: None, UNNAMED: None})[condition.operand] = None
    start = min((action.called for action in actions), default=0)
    for key, values in candidates.items():
        for value in values:
            yield Action(None, start, None, {key: INHERITED}, {key: value})
            if value is not ABSENT:
                yield _expiry(key, value, start)

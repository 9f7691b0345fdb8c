"""Searches for a linearization of actions with porcupine-py, within a budget of configurations."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Hashable, Sequence
from typing import Any, Final, NamedTuple, cast

from gauntlet.checkers.values.actions import PRESENT, Action, Clause, Value, condition_of
from porcupine import (
    ANYTHING,
    NOTHING,
    Budget,
    CertificateError,
    LastWriter,
    Model,
    Operation,
    Outcome,
    Rejected,
    Verdict,
    check,
    verify,
)

PER_ACTION: Final = 20  # configurations that a part may take for each of its actions
MEMORY_BYTES: Final = 256 << 20  # of one search, by porcupine's estimate

_REJECTED: Final = Rejected("the keys hold other values")
_UNWRITTEN: Final = "a token that nothing writes"


class _KeyStep(NamedTuple):
    """An operation on a single key, as the linearizability search's register model takes it.

    `token` is the value that the operation must read. If that is the wildcard ANYTHING, the conditions in
    `clauses` decide which values are accepted.
    """

    token: Hashable
    clauses: tuple[Clause, ...]
    written: Hashable


class _OneKey(LastWriter[Value]):
    """A register. Its state is the key's value."""

    def __init__(self, first: Value) -> None:
        self._first = first

    def init(self) -> Value:
        return self._first

    def step(self, state: Value, operation: Operation) -> Value | Rejected:
        token, clauses, written = cast(_KeyStep, operation.call)
        if token is ANYTHING:
            if not _accept(clauses, state):
                return _REJECTED
        elif token is not NOTHING and token != state:
            return _REJECTED
        return state if written is NOTHING else cast(Value, written)

    def initial_token(self) -> Hashable:
        return self._first

    def token(self, state: Value) -> Hashable:
        return state

    def reads(self, operation: Operation) -> Hashable:
        return cast(_KeyStep, operation.call).token

    def writes(self, operation: Operation) -> Hashable:
        return cast(_KeyStep, operation.call).written


def _accept(clauses: Sequence[Clause], value: Value) -> bool:
    return all(any(condition.accepts(value) for condition in clause) for clause in clauses)


def _key_step(action: Action, key: bytes) -> _KeyStep:
    observed, written = action.reads.get(key), action.writes.get(key, NOTHING)
    clauses = action.clauses and action.on([key]).clauses
    if observed is PRESENT:
        return _KeyStep(ANYTHING, (*clauses, (condition_of(key, PRESENT),)), written)
    if observed is None:
        return _KeyStep(ANYTHING if clauses else NOTHING, clauses, written)
    return _KeyStep(observed if not clauses or _accept(clauses, observed) else _UNWRITTEN, (), written)


class _GroupStep(NamedTuple):
    clauses: tuple[Clause, ...]
    writes: tuple[tuple[bytes, Value], ...]


class _SeveralKeys(Model[tuple[Value, ...]]):
    """A store of a few keys. Its state is their values."""

    def __init__(self, keys: Sequence[bytes], first: Value) -> None:
        self._places = {key: place for place, key in enumerate(keys)}
        self._first = first

    def init(self) -> tuple[Value, ...]:
        return (self._first,) * len(self._places)

    def step(self, state: tuple[Value, ...], operation: Operation) -> tuple[Value, ...] | Rejected:
        clauses, writes = cast(_GroupStep, operation.call)
        for clause in clauses:
            if not any(condition.accepts(state[self._places[condition.key]]) for condition in clause):
                return _REJECTED
        if not writes:
            return state
        values = list(state)
        for key, value in writes:
            values[self._places[key]] = value
        return tuple(values)

    def is_read(self, operation: Operation) -> bool:
        return not cast(_GroupStep, operation.call).writes


class _Replay(Model[tuple[()]]):
    """A model of a store that is used only to verify one given order. It changes its values in place, so that
    a step does not have to copy all keys.
    """

    def __init__(self, first: Value) -> None:
        self._values: dict[bytes, Value] = defaultdict(lambda: first)

    def init(self) -> tuple[()]:
        return ()

    def step(self, state: tuple[()], operation: Operation) -> tuple[()] | Rejected:
        clauses, writes = cast(_GroupStep, operation.call)
        for clause in clauses:
            if not any(condition.accepts(self._values[condition.key]) for condition in clause):
                return _REJECTED
        self._values.update(writes)
        return state


def _group_step(action: Action) -> _GroupStep:
    reads = ((condition_of(key, observed),) for key, observed in action.reads.items())
    return _GroupStep((*reads, *action.clauses), tuple(action.writes.items()))


class Searcher:
    """Searches for linearizations of parts of one history, in which every key has the initial value `first`.

    Each part has a budget in proportion to its actions. Parts that need more share the `reserve`.
    """

    def __init__(self, first: Value, reserve: int) -> None:
        self.first, self.reserve = first, reserve

    def verdict(self, keys: Sequence[bytes], actions: Sequence[Action]) -> Verdict:
        """Returns the verdict on whether the actions are linearizable.

        If there are several `keys`, the actions must touch no other keys.
        """
        return self.order(keys, actions)[0]

    def order(self, keys: Sequence[bytes], actions: Sequence[Action]) -> tuple[Verdict, list[Action]]:
        """Returns whether the actions are linearizable, as a verdict, and a linearization if they are."""
        model: Model[Any]
        steps: list[Hashable]
        if len(keys) == 1:
            model, steps = _OneKey(self.first), [_key_step(action, keys[0]) for action in actions]
        else:
            model, steps = _SeveralKeys(keys, self.first), [_group_step(action) for action in actions]
        own = PER_ACTION * (len(actions) + 1)
        budget = Budget(configurations=own + self.reserve // 2, memory_bytes=MEMORY_BYTES)
        # The native kernel is optional and counts otherwise, and a result must not depend on the machine.
        result = check(_operations(actions, steps), model, budget=budget, explained=False, kernel="python")
        self.reserve = max(0, self.reserve - max(0, result.stats.configurations - own))
        return result.verdict, [actions[cast(int, placed.client)] for placed in result.parts[0].order]

    def accepts(self, actions: Sequence[Action], order: Sequence[Action]) -> bool:
        """Returns whether porcupine's verifier accepts `order` as a linearization of `actions`."""
        operations = _operations(actions, [_group_step(action) for action in actions])
        operation_of = dict(zip(actions, operations, strict=True))
        try:
            verify(operations, [operation_of[action] for action in order], _Replay(self.first))
        except CertificateError:
            return False
        return True


def _operations(actions: Sequence[Action], steps: Sequence[Hashable]) -> list[Operation]:
    """Converts `actions` to operations for the linearizability checker, with `steps` as their inputs to the
    model.

    Each gets its index as its client ID, so that the order found can be mapped back to the actions.
    """
    return [
        Operation(
            number,
            step,
            action.called,
            action.returned,
            Outcome.UNKNOWN if action.returned is None else Outcome.OK,
        )
        for number, (action, step) in enumerate(zip(actions, steps, strict=True))
    ]

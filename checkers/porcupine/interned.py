"""Numbers a model's states and kinds of operations, and caches the model's step for each pair of them."""

from __future__ import annotations

import ast
import inspect
import textwrap
from collections.abc import Callable, Collection, Hashable, Sequence
from functools import cache
from typing import Any

from porcupine.footprint import Footprint
from porcupine.history import Operation, Outcome
from porcupine.model import LastWriter, Model, OneOf, Rejected

REJECTED = -1
_OK = Outcome.OK  # a member costs more to look up through its class
Step = int | tuple[int, ...]


class Interned:
    """A memoizing wrapper of a model, which represents states and kinds of operations as integers.

    A state behaves the same wherever it is reached, so all configurations share its row of step results. The
    rows are a cache, and are dropped together when they have grown past `limit` results.
    """

    __slots__ = (
        "_full_at",
        "_ids",
        "_kinds",
        "_may_be_false",
        "_may_be_none",
        "_model",
        "_plain_identity",
        "footprint",
        "kinds",
        "limit",
        "rows",
        "states",
        "steps",
    )

    def __init__(self, model: Model[Any], limit: int = 2_000_000, memory: int | None = None) -> None:
        """Wraps `model`. A step raises `footprint.Full` once the states take `memory` bytes."""
        self.footprint = Footprint(memory)
        self._model = model
        self._plain_identity = type(model).identity is Model.identity and not model.uses_client
        self._kinds: dict[Hashable, int] = {}
        self._ids: dict[Hashable, int] = {}
        self._full_at = self.limit = limit
        self.kinds: list[Operation] = []
        self.states: list[Any] = []
        self.rows: dict[int, dict[int, Step]] = {}
        self.steps = 0
        first = model.init()
        self._may_be_none = first is None or isinstance(model, LastWriter)
        self._may_be_false = self._may_be_none or isinstance(first, bool)
        try:
            self.state(first)
        except TypeError as error:
            raise TypeError(
                f"{type(model).__name__}.init gave a state that cannot be hashed: {error}"
            ) from error

    def kind_of(self, operation: Operation) -> int:
        """Returns the ID of the operation's kind. Operations of one kind behave alike in every state."""
        key: Hashable
        if self._plain_identity:
            key = (operation.call, operation.response, operation.outcome is _OK)
        else:
            key = self._model.identity(operation)
        kind = self._kinds.get(key)
        if kind is None:
            kind = self._kinds[key] = len(self.kinds)
            self.kinds.append(operation)
        return kind

    def state(self, value: Any) -> int:
        number = self._ids.get(value)
        if number is None:
            number = self._ids[value] = len(self.states)
            self.states.append(value)
        return number

    def keep_only(self, numbers: Collection[int]) -> None:
        """Frees all states except those with the given IDs. The IDs of freed states are not reused."""
        for number in (each for each in self._ids.values() if each not in numbers):
            self.states[number] = None
        self._ids = {self.states[number]: number for number in numbers}
        self.rows.clear()
        self.footprint.bytes = 0

    def row(self, state: int) -> dict[int, Step]:
        row = self.rows.get(state)
        if row is None:
            if self.steps > self._full_at:
                self.rows.clear()
                self._full_at = self.steps + self.limit
            row = self.rows[state] = {}
        return row

    def step(self, state: int, kind: int) -> Step:
        """Applies an operation to a state of the model, using the cache. Both are given by their integer IDs.

        Returns the ID of the next state, a tuple of IDs if several may follow, or REJECTED if the model
        forbids the step.
        """
        row = self.row(state)
        known = row.get(kind)
        if known is None:
            known = self.ask(row, state, kind)
            if known not in (state, REJECTED) and self._model.is_read(self.kinds[kind]):
                raise self.no_read(kind)
        return known

    def ask(self, row: dict[int, Step], state: int, kind: int) -> Step:
        """Asks the model what an operation of `kind` does to `state`, on a cache miss, and returns the
        result.

        The result is stored in `row`, that state's cache.
        """
        self.steps += 1
        answer = self._model.step(self.states[state], self.kinds[kind])
        following: Step | None
        if isinstance(answer, Rejected):
            following = REJECTED
        elif isinstance(answer, OneOf):
            for value in (value for value in answer.states if value not in self._ids):
                self.footprint.add(value, self.states[state])
            numbers = tuple(self.state(value) for value in answer.states)
            following = numbers if len(numbers) > 1 else (numbers[0] if numbers else REJECTED)
        elif answer is None and (not self._may_be_none or _may_forget(type(self._model).step)):
            meant = " If None is meant, let it end with `return` or `raise`." if self._may_be_none else ""
            raise TypeError(f"{self._said(kind)} gave None for a state: does it forget to return one?{meant}")
        elif answer is Rejected or (answer is False and not self._may_be_false):
            raise TypeError(f'{self._said(kind)} gave {answer!r}; it says no by `return Rejected("why")`')
        else:
            try:
                following = self._ids.get(answer)
            except TypeError as error:
                raise TypeError(f"{self._said(kind)} gave a state that cannot be hashed: {error}") from error
            if following is None:
                self.footprint.add(answer, self.states[state])
                following = self.state(answer)
        row[kind] = following
        return following

    def _said(self, kind: int) -> str:
        model = self._model
        return f"{type(model).__name__}.step for {model.describe(self.kinds[kind])}"

    def no_read(self, kind: int) -> ValueError:
        return ValueError(f"the model calls {self.kinds[kind]!r} a read, but it changes the state")

    def rejection(self, state: int, operation: Operation) -> Rejected | None:
        answer = self._model.step(self.states[state], operation)
        return answer if isinstance(answer, Rejected) else None


@cache
def _may_forget(step: Callable[..., object]) -> bool:
    """Returns whether a model's `step` function may reach its end without a `return`, judging by its source.

    If None is a valid state, only the source can distinguish it from a forgotten `return`.
    """
    if step.__module__.startswith("porcupine."):
        return False
    try:
        function = ast.parse(textwrap.dedent(inspect.getsource(step))).body[0]
    except OSError, TypeError, SyntaxError:
        return False
    return isinstance(function, ast.FunctionDef) and _ends_open(function.body)


def _ends_open(body: Sequence[ast.stmt]) -> bool:
    match body[-1] if body else None:
        case ast.Return() | ast.Raise():
            return False
        case ast.If(body=taken, orelse=other):
            return _ends_open(taken) or _ends_open(other)
        case ast.Match(cases=[*_, ast.match_case(pattern=ast.MatchAs(pattern=None), guard=None)] as cases):
            return any(_ends_open(case.body) for case in cases)
    return True

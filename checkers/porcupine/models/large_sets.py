"""A model of a set for long histories, whose states are compact because they do not hold the elements.

Most elements are *plain*: one operation adds them, and no other names them. They are never removed, so of two
reads, one shows all plain elements that the other does. An add belongs just before the smallest read that
shows it: it is accepted once everything that smaller reads show is in the set. The number of plain elements
then determines which they are, and the adds between two reads are interchangeable. Each other element is a
bit.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Hashable, Sequence
from typing import Any, NamedTuple

from porcupine.history import Operation
from porcupine.model import Model, Rejected


class Tally(NamedTuple):
    plain: int
    others: int


class Counted(Model[Tally]):
    """A model of a set for checking long histories, whose states are small because they do not hold the
    elements.

    A state has a count of the elements that are added once and named by no other operation, and one bit for
    each other element. The model is valid only for the `operations` that it is built from, which are calls of
    the ordinary set model `whole`. `shown` has the elements of each successful read.
    """

    name = "set"

    def __init__(
        self, whole: Model[Any], operations: Sequence[Operation], shown: Collection[frozenset[Hashable]]
    ) -> None:
        self._whole = whole
        calls: list[Any] = [each.call for each in operations if each.is_ok or each.is_unknown]
        named = Counter(call[1] for call in calls if len(call) == 2)
        plain = {call[1] for call in calls if call[0] == "add" and len(call) == 2 and named[call[1]] == 1}
        self._bit = {element: bit for bit, element in enumerate(each for each in named if each not in plain)}
        self._after: dict[Hashable, int] = {}  # so many plain elements
        self._reads: dict[Hashable, Tally] = {}  # by response, unless no state has it
        for elements in sorted(shown, key=lambda each: len(plain & each)):
            own, before = plain & elements, len(self._after)
            if own >= self._after.keys() and all(each in self._bit for each in elements - own):
                self._after |= dict.fromkeys(own - self._after.keys(), before)
                self._reads[elements] = Tally(len(own), sum(1 << self._bit[each] for each in elements - own))
        self._last = len(self._after)
        self._known: dict[int, tuple[Operation, Tally | None]] = {}

    def init(self) -> Tally:
        return Tally(0, 0)

    def step(self, state: Tally, operation: Operation) -> Tally | Rejected:
        call: Any = operation.call
        if call == ("read",):
            if operation.is_unknown or self._state_of(operation) == state:
                return state
            held = f"another set, of {state.plain + state.others.bit_count()}"
            return Rejected("the set holds other elements", held, self._whole.describe(operation))
        if len(call) == 2 and (bit := self._bit.get(call[1])) is not None:
            there = state.others >> bit & 1
            alone = self._whole.step(frozenset([call[1]] if there else []), operation)
            if isinstance(alone, Rejected):
                return alone
            return state if bool(alone) == there else Tally(state.plain, state.others ^ 1 << bit)
        self._whole.step(frozenset(), operation)  # which refuses what is no operation of a set
        if state.plain < self._after.get(call[1], self._last):
            return Rejected("a read that has to come later lacks it", "a read first", f"add({call[1]!r})")
        return Tally(state.plain + 1, state.others)

    def _state_of(self, read: Operation) -> Tally | None:
        if id(read) not in self._known:
            shown: Any = read.response
            distinct = isinstance(shown, frozenset | tuple) and len(shown) == len(frozenset(shown))
            self._known[id(read)] = read, self._reads.get(frozenset(shown)) if distinct else None
        return self._known[id(read)][1]

    def identity(self, operation: Operation) -> Hashable:
        call: Any = operation.call
        if call[0] == "add" and len(call) == 2 and call[1] not in self._bit:
            return self._after.get(call[1], self._last), operation.outcome
        return super().identity(operation)

    def is_read(self, operation: Operation) -> bool:
        return self._whole.is_read(operation)

    def describe(self, operation: Operation) -> str:
        return self._whole.describe(operation)

    def without(
        self, operations: Sequence[Operation], chunk: Collection[Operation]
    ) -> Sequence[tuple[Operation, Operation]] | None:
        return self._whole.without(operations, chunk)


class InPlace(set[Hashable]):
    """A set whose `|` and `-` operators modify it in place. It is the model's state while one given order is
    replayed, which needs no backtracking.
    """

    __or__, __sub__ = set.__ior__, set.__isub__  # `Set.step` then changes it
    __hash__ = object.__hash__  # type: ignore[assignment]  # a page keeps states in a dict; set has none

    def __repr__(self) -> str:
        return f"{len(self)} elements" if len(self) > 16 else repr(frozenset(self))

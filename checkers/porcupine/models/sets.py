"""A set. Calls: ``("add", element)``, ``("remove", element)`` answered by whether it was there (or by
nothing), ``("contains", element)`` answered by a bool, ``("read",)`` answered by a frozenset or a
tuple of all elements."""

from __future__ import annotations

from collections.abc import Collection, Hashable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from porcupine.history import Operation
from porcupine.model import Model, Rejected
from porcupine.models.large_sets import Counted, InPlace

Elements = frozenset[Hashable]
LARGE = 12  # operations, beyond which states do not hold the elements


def _element(call: Any) -> Hashable:
    """Returns the element that a set call names, or None for a read of the whole set."""
    return call[1] if len(call) == 2 else None


def _seen(operation: Operation) -> object:
    """Returns a read's response as a frozenset if it is a list without duplicates, else unchanged.

    JSON has no sets, so reads arrive as lists.
    """
    shown = operation.response
    return frozenset(shown) if isinstance(shown, tuple) and len(set(shown)) == len(shown) else shown


class Set(Model[Elements]):
    name = "set"
    about = "A set: elements are added and removed, and all or one of them asked for."

    def init(self) -> Elements:
        return frozenset()

    def step(self, state: Elements, operation: Operation) -> Elements | Rejected:
        match operation.call:
            case ("add", element):
                return state | {element}
            case ("remove", element):
                there = element in state
                if operation.is_ok and operation.response is not None and operation.response != there:
                    return Rejected(
                        "remove told wrongly whether the element was there", there, operation.response
                    )
                return state - {element}
            case ("contains", element):
                if operation.is_unknown or operation.response == (element in state):
                    return state
                return Rejected("membership is the other way round", element in state, operation.response)
            case ("read",):
                if operation.is_unknown or _seen(operation) == state:
                    return state
                return Rejected("the set holds other elements", state, operation.response)
        raise ValueError(f"not an operation of a set: {operation.call!r}")

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        """Splits the operations by element, since elements are independent, unless one reads the whole
        set.
        """
        if any(operation.call == ("read",) for operation in operations):
            return {None: operations}
        parts: dict[Hashable, list[Operation]] = {}
        for operation in operations:
            parts.setdefault(_element(operation.call), []).append(operation)
        return parts

    def for_part(self, operations: Sequence[Operation]) -> Model[Any]:
        if not self.__is_large(operations):
            return self
        seen = (_seen(each) for each in operations if each.is_ok and each.call == ("read",))
        return Counted(self, operations, dict.fromkeys(each for each in seen if isinstance(each, frozenset)))

    def plain(self, operations: Sequence[Operation]) -> Model[Any]:
        return _Replayed() if self.__is_large(operations) else self

    def __is_large(self, operations: Sequence[Operation]) -> bool:
        """Returns whether the history is large enough to use the compact set models.

        Always False for a subclass, which may have other rules.
        """
        return (
            type(self) is Set
            and len(operations) > LARGE
            and len({_element(each.call) for each in operations}) > 1
        )

    def describe(self, operation: Operation) -> str:
        if operation.is_ok and isinstance(seen := _seen(operation), frozenset):
            shown = (
                f"{len(seen)} elements" if len(seen) > 8 else "{" + ", ".join(sorted(map(repr, seen))) + "}"
            )
            return f"read() -> {shown}"
        return super().describe(operation)

    def without(
        self, operations: Sequence[Operation], chunk: Collection[Operation]
    ) -> Sequence[tuple[Operation, Operation]]:
        """Removes the elements that `chunk` touches from all operations and read responses, to shrink a
        history.

        Returns an (original, replacement) pair for each remaining operation. Elements are independent, so the
        remainder is linearizable if the whole was. A read in `chunk` is removed by itself.
        """
        gone = {_element(operation.call) for operation in chunk} - {None}
        reads = {id(operation) for operation in chunk if operation.call == ("read",)}
        staying = []
        for operation in operations:
            call: Any = operation.call
            if id(operation) in reads or _element(call) in gone:
                continue
            seen, given = _seen(operation), operation
            if call == ("read",) and isinstance(seen, frozenset) and seen & gone:
                given = replace(operation, response=seen - gone)
            staying.append((operation, given))
        return staying

    def is_read(self, operation: Operation) -> bool:
        match operation.call:
            case ("contains", _) | ("read",):
                return True
            case ("remove", _):
                return operation.is_ok and operation.response is False
        return False


class _Replayed(Set):
    def init(self) -> Any:
        return InPlace()

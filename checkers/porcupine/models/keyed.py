"""Many objects of one kind, each under a key: every key is a partition, judged by the model of one object."""

from __future__ import annotations

from collections.abc import Hashable, Mapping, Sequence
from typing import Any, NamedTuple

from porcupine.history import Operation, with_call
from porcupine.model import Model, Shortcut
from porcupine.subclasses import AddedProperty, as_meant


class On(NamedTuple):
    """A call addressed to the object with this `key`, in a history of many independent objects."""

    key: Hashable
    call: Hashable


class Keyed(Model[Any]):
    """A model of many independent objects, which checks each key with the single-object model `one`.

    Calls are wrapped in `On`. Within a partition they are unwrapped to the calls of `one`.
    """

    def __init__(self, one: Model[Any]) -> None:
        self.one = one
        self.name = f"{one.name} by key"  # type: ignore[misc]  # the name of an instance, not of the class

    def partition(self, operations: Sequence[Operation]) -> Mapping[Hashable, Sequence[Operation]]:
        parts: dict[Hashable, list[Operation]] = {}
        for operation in operations:
            if not isinstance(operation.call, On):
                raise ValueError(f"a call without a key among others that have one: {operation.call!r}")
            key, call = operation.call
            parts.setdefault(key, []).append(with_call(operation, call))
        return parts

    def for_part(self, operations: Sequence[Operation]) -> Model[Any]:
        return self.one.for_part(operations)

    def plain(self, operations: Sequence[Operation]) -> Model[Any]:
        return self.one.plain(operations)

    def shortcut(self, operations: Sequence[Operation]) -> Shortcut | None:
        return as_meant(self.one).shortcut(operations)

    @AddedProperty
    def has_shortcut(self) -> bool:
        return as_meant(self.one).has_shortcut

    def is_read(self, operation: Operation) -> bool:
        return self.one.is_read(operation)

"""Registers that transactions read and write atomically, as in Knossos. Values may repeat.

The call is ``("txn", micro-operations)``, each ``("r", key, None)`` or ``("w", key, value)``. The response is
``(("txn", micro-operations),)`` with the reads filled in.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from typing import Any

from porcupine.history import Operation
from porcupine.model import Model, Rejected

State = frozenset[tuple[Hashable, Hashable]]


def micro_operations(operation: Operation) -> Sequence[tuple[str, Hashable, Hashable]]:
    """Returns a transaction's micro-operations: from its response if it succeeded, else from its call."""
    fields: Any = operation.response if operation.is_ok else (operation.call,)
    return tuple(dict(fields)["txn"])


class MultiRegister(Model[State]):
    name = "multi-register"
    about = "Registers that transactions read and write atomically; values may repeat."

    def __init__(self, initial: Hashable = None) -> None:
        self.initial = initial

    def init(self) -> State:
        return frozenset()

    def step(self, state: State, operation: Operation) -> State | Rejected:
        values = dict(state)
        for function, key, value in micro_operations(operation):
            if function == "w":
                values[key] = value
            elif function != "r":
                raise ValueError(f"not a micro-operation of a register: {function!r}")
            elif operation.is_ok and value != (held := values.get(key, self.initial)):
                return Rejected(f"register {key!r} holds another value", held, value)
        return frozenset(values.items())

    def is_read(self, operation: Operation) -> bool:
        return all(function == "r" for function, _, _ in micro_operations(operation))

    def describe(self, operation: Operation) -> str:
        return "; ".join(f"{f} {key!r} {value!r}" for f, key, value in micro_operations(operation))

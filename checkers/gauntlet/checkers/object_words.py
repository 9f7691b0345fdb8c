"""Describes operations of any model as text, abbreviating large collections to their size."""

from __future__ import annotations

from porcupine.history import Operation
from porcupine.model import Model


class _Words(Model[None]):
    def describe(self, operation: Operation) -> str:
        call = operation.call
        if isinstance(operation.response, frozenset | tuple):
            return f"{call[0] if isinstance(call, tuple) else call}() -> {_short(operation.response)}"
        return super().describe(operation)


WORDS = _Words()


def _short(value: object) -> str:
    if isinstance(value, frozenset | tuple) and len(value) > 8:
        return f"{len(value)} elements"
    if isinstance(value, frozenset):
        return "{" + ", ".join(sorted(map(repr, value))) + "}"
    return repr(value)

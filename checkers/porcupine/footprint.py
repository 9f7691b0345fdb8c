"""Estimates how much memory the states of a search take, for any model.

A state mostly shares its parts with the one before it, so only what is new in it counts. Measuring that takes
longer than a step, so only some states are measured, and those that follow are assumed to be of the same
size.
"""

from __future__ import annotations

import gc
import sys
from types import BuiltinFunctionType, FunctionType, ModuleType
from typing import Final

_SHARED: Final = (type, ModuleType, FunctionType, BuiltinFunctionType)
_OBJECTS_A_STATE: Final = 8  # that measuring may look at, on average
_SMALL: Final = 256  # bytes, which `BYTES_PER_CONFIGURATION` has already


class Full(Exception):
    """Raised when the states of a search reach the memory limit."""


class Footprint:
    """A running estimate, in `bytes`, of the memory of a search's states. `add` raises `Full` at `limit`."""

    __slots__ = ("_due", "_each", "_states", "bytes", "limit")

    def __init__(self, limit: int | None = None) -> None:
        self.limit = float("inf") if limit is None else limit
        self.bytes = self._each = self._states = 0
        self._due = 16

    def add(self, state: object, previous: object) -> None:
        self._states += 1
        if self._states >= self._due:
            old = _parts(previous, {})
            new = _parts(state, old)
            self._each = (self._each + sum(map(sys.getsizeof, new.values()))) // 2
            looked_at = len(old) + len(new)
            self._due += min(self._states, 32 + looked_at // _OBJECTS_A_STATE)
        size = max(self._each, sys.getsizeof(state))
        if size > _SMALL:
            self.bytes += size
            if self.bytes >= self.limit:
                raise Full


def _parts(whole: object, without: dict[int, object]) -> dict[int, object]:
    found: dict[int, object] = {}
    level = [whole]
    while level:
        new = {id(each): each for each in level if id(each) not in found and id(each) not in without}
        level = [each for each in new.values() if not isinstance(each, _SHARED)]
        found.update(zip(map(id, level), level, strict=True))
        level = gc.get_referents(*level)
    return found

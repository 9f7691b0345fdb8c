"""Whether something was there at a time, for certain or possibly, by the calls that gave and took it.

A call takes effect between its call and its return, or later when it had no answer.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Final, NamedTuple

from porcupine.history import Operation

NEVER: Final = 1 << 62


class Moment(NamedTuple):
    """When something took effect: between `call` and `back`."""

    call: int
    back: int
    sure: bool


BEGINNING: Final = Moment(-1, -1, True)


def moment(operation: Operation) -> Moment:
    back = operation.return_time_ns if operation.is_ok else None
    return Moment(operation.call_time_ns, NEVER if back is None else back, operation.is_ok)


@dataclass(slots=True)
class Presence:
    """One thing, as it came and went."""

    given: list[Moment] = field(default_factory=list)
    taken: list[Moment] = field(default_factory=list)
    replaced: list[Moment] = field(default_factory=list)  # taken by another one that came in its place

    def possible(self, call: int, back: int, *, kept: bool = False) -> bool:
        """Could it have been there at some moment from `call` to `back`? kept: if nothing ever took its
        place. For a member that may be behind, `call` is what `Applied.since` gives."""
        gone = self.taken if kept else [*self.taken, *self.replaced]
        return any(
            given.call <= back
            and not any(taken.sure and taken.call >= given.back and taken.back < call for taken in gone)
            for given in self.given
        )

    def spans(self) -> list[tuple[int, int]]:
        """From when to when it was there for certain, once for each time that it was given."""
        gone = [*self.taken, *self.replaced]
        return [
            (given.back, min((taken.call for taken in gone if taken.back >= given.call), default=NEVER))
            for given in self.given
            if given.sure
        ]

    def certain(self, call: int, back: int) -> bool:
        """Was it there all the time from `call` to `back`?"""
        gone = [*self.taken, *self.replaced]
        return any(
            given.sure
            and given.back < call
            and not any(taken.call <= back and taken.back >= given.call for taken in gone)
            for given in self.given
        )

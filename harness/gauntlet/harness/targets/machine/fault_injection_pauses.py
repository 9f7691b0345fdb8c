"""The intervals in which the harness briefly stopped a member's process to inject or heal a fault."""

# A part is found by its abstract class.
# mypy: disable-error-code="type-abstract"

from __future__ import annotations

from collections.abc import Sequence

from gauntlet.harness.targets.member import Member, find_part
from gauntlet.harness.targets.member_parts import Clock, Disk


class Stops:
    """A mixin for the injectors of disk and clock faults, which have to pause a member's process briefly. It
    records when they did.
    """

    stops: Sequence[tuple[float, float]] = ()
    """The intervals from each SIGSTOP to the following SIGCONT, in the event loop's time."""


def stops_of(member: Member) -> list[tuple[float, float]]:
    parts: tuple[object, ...] = (find_part(member, Disk), find_part(member, Clock))
    return [stop for part in parts if isinstance(part, Stops) for stop in part.stops]

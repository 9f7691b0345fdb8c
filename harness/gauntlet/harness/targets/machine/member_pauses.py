"""When the harness made a member stand still, in order to inject or heal a fault."""

# A part is found by its abstract class.
# mypy: disable-error-code="type-abstract"

from __future__ import annotations

from collections.abc import Sequence

from gauntlet.harness.targets.member import Member, find_part
from gauntlet.harness.targets.member_parts import Clock, Disk


class Stops:
    """A part of a member that stops its process for a moment."""

    stops: Sequence[tuple[float, float]] = ()
    """From each SIGSTOP until the SIGCONT, in the event loop's time."""


def stops_of(member: Member) -> list[tuple[float, float]]:
    parts: tuple[object, ...] = (find_part(member, Disk), find_part(member, Clock))
    return [stop for part in parts if isinstance(part, Stops) for stop in part.stops]

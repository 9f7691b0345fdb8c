"""The result for each correctness property that a run tests, as results.json stores it."""

from __future__ import annotations

from collections.abc import Mapping
from enum import StrEnum
from typing import Final

from msgspec import Struct

UNREQUIRED: Final = "violated, but not required: "  # begins a caveat, which then lists the properties


class State(StrEnum):
    """The outcome of testing a correctness property in a run, listed from the most to the least severe."""

    VIOLATED = "violated"
    ACCEPTED = "accepted"
    KNOWN_BUG = "known bug"
    NOT_TESTED = "not tested"
    HELD = "held"


class MetBug(Struct):
    """A known bug that violated a property in a run, and how many `times` it did.

    `example` describes its first violation, and `responses` has the history IDs of the first wrong responses.
    """

    reference: str
    title: str
    url: str = ""
    times: int = 0
    example: str = ""
    responses: list[int] = []


class PropertyResult(Struct):
    """The result of testing one correctness property in a run.

    `summary` says briefly what held, what broke the property, or what the run lacked to test it. `violations`
    counts the unexplained violations by code, and `accepted` those that `--known` names. `qualified` is set
    if the property held only as far as `summary` says. `decides` is whether a violation fails the run.
    """

    state: State
    summary: str
    qualified: bool = False
    decides: bool = True
    violations: dict[str, int] = {}
    accepted: dict[str, int] = {}
    known_bugs: list[MetBug] = []

    @property
    def held(self) -> bool:
        """Whether the property was tested and held, without any qualification."""
        return self.state is State.HELD and not self.qualified


def unrequired_violations(properties: Mapping[str, PropertyResult]) -> str:
    """Returns a clause on the violated properties that do not decide the verdict, or an empty text."""
    names = [
        name for name, result in properties.items() if result.state is State.VIOLATED and not result.decides
    ]
    return UNREQUIRED + ", ".join(names) if names else ""

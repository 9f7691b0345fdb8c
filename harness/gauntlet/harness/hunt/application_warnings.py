"""Collects the notes from a hunt's runs: questionable behavior of the tested service that changes no
verdict.
"""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
from gauntlet.harness.errors import counted
from gauntlet.harness.hunt.attempt import Outcome


class Note(msgspec.Struct):
    """Something that the tested service did that may or may not be a mistake.

    `command` repeats the first run in which it was seen.
    """

    code: str
    text: str
    command: str
    runs: int = 0

    def __str__(self) -> str:
        return f"note in {counted(self.runs, 'run')}: {self.text}"


def notes_of(outcomes: Iterable[Outcome]) -> list[Note]:
    """Returns one note for each note code in the outcomes, with the number of runs that had it."""
    found: dict[str, Note] = {}
    for outcome in outcomes:
        for code, text in outcome.notes:
            found.setdefault(code, Note(code, text, outcome.plan.command())).runs += 1
    return list(found.values())

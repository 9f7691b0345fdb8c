"""The notes that the runs of a hunt have made on its command. They change no verdict."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
from gauntlet.harness.errors import counted
from gauntlet.harness.hunt.attempt import Outcome


class Note(msgspec.Struct):
    """What an application did that may or may not be a mistake. `command` repeats the first run with it."""

    code: str
    text: str
    command: str
    runs: int = 0

    def __str__(self) -> str:
        return f"note in {counted(self.runs, 'run')}: {self.text}"


def notes_of(outcomes: Iterable[Outcome]) -> list[Note]:
    """Returns one note for each code."""
    found: dict[str, Note] = {}
    for outcome in outcomes:
        for code, text in outcome.notes:
            found.setdefault(code, Note(code, text, outcome.plan.command())).runs += 1
    return list(found.values())

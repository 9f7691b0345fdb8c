"""Detects invalid or unknown verdicts that a pytest test never reads.

While the pytest plugin keeps a `Ledger` open, each such result gets an entry there. The test receives the
result itself, so it can copy, compare and serialize it as it could outside pytest. The result's class reports
when code outside the harness reads its verdict. Printing the result, its report or its explanation does not
count.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from types import FrameType
from typing import TYPE_CHECKING, Any, Final
from weakref import WeakSet

_VERDICTS: Final = frozenset(
    {"verdict", "exit_code", "record", "checks", "reasons", "results"}  # of a run
    | {"counting", "new", "found", "undecided", "failed", "proves_little"}  # of a campaign
)


class UnseenVerdictWarning(UserWarning):
    """A test has passed although a verdict was not valid."""


class SilentPassWarning(UserWarning):
    """Warns that a pytest test has passed, but would fail with the setting `strict-tests`."""


@dataclass(eq=False)
class Entry:
    """A result with an invalid or unknown verdict, which the running test is expected to read.

    `summary` gives the verdict and where to find details. `declared` is true if a test has declared that it
    expects this verdict.
    """

    result: Watched
    summary: str
    seen: bool = False
    verdict: str = "invalid"
    declared: bool = False


@dataclass(slots=True)
class Ledger:
    """The results with an invalid or unknown verdict that one attempt at a pytest test has produced."""

    entries: list[Entry] = field(default_factory=list)

    @contextmanager
    def open(self) -> Iterator[None]:
        _open.append(self)
        try:
            yield
        finally:
            _open.pop()


_open: list[Ledger] = []
_entries: WeakSet[Entry] = WeakSet()  # of all ledgers that the plugin still has


class Watched:
    """The base class of results whose verdict a test has to read."""

    __slots__ = ()

    def check(self) -> None:
        """Raises AssertionError unless the verdict is valid."""

    if not TYPE_CHECKING:  # or type checkers would accept any attribute

        def __getattribute__(self, name: str) -> Any:
            if name in _VERDICTS:
                note_access(self, sys._getframe(1))
            return super().__getattribute__(name)


def watch(result: Watched, summary: str, verdict: str = "invalid") -> None:
    """Registers the result as one whose verdict the running pytest test must read. Does nothing outside a
    test.
    """
    if _open:
        entry = Entry(result, summary, verdict=verdict)
        _open[-1].entries.append(entry)
        _entries.add(entry)


def note_seen(result: Watched) -> None:
    """Records that the verdict has been read, on the result itself or on a copy of it."""
    for entry in list(_entries):
        if entry.result == result:
            entry.seen = True


def note_access(result: Watched, reader: FrameType) -> None:
    """Marks the result's verdict as read, unless the frame `reader` belongs to the harness or only copies the
    result.
    """
    module = reader.f_globals.get("__name__", "")
    copies = module == "dataclasses" and reader.f_code.co_name in ("replace", "_replace")
    if not _entries or copies or module.startswith("gauntlet.harness."):
        return
    note_seen(result)

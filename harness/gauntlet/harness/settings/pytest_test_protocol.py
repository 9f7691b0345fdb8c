"""The interface through which a run uses the pytest test that started it."""

from __future__ import annotations

from pathlib import Path
from typing import Protocol


class Owner(Protocol):
    @property
    def name(self) -> str:
        """The test's node ID."""

    @property
    def command(self) -> str:
        """The command line that repeats the test, including the runs that the test has made so far."""

    @property
    def is_strict(self) -> bool:
        """Whether the test's project has turned on the setting `strict-tests`."""

    def next_seed(self) -> int:
        """Returns the seed for another run, where the user has fixed none."""

    def begins(self, run: Path) -> None:
        """Notifies the test that a run begins in the directory `run`, which does not exist yet."""

    def expects(self, verdict: str) -> bool:
        """Returns whether the test has declared this verdict as expected."""

    def debug(self, error: BaseException) -> None:
        """Opens the debugger where the error was raised, if the user has asked for that."""

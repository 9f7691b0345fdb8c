"""Progress on stderr: one line that is redrawn on a terminal, and a line a minute elsewhere."""

from __future__ import annotations

import os
import sys
import time
from typing import Final

from gauntlet.harness.cli.text_layout import say, width_of
from gauntlet.harness.errors import printable

QUIET_SECONDS: Final = 60.0  # CI services end a job that stays silent.
ERASE: Final = "\r\x1b[K"


class StatusLine:
    """A progress line on standard error. Call `clear` before anything else is printed."""

    def __init__(self) -> None:
        self._redraws = sys.stderr.isatty() and os.environ.get("TERM") != "dumb"
        self._began = self._last_line = time.monotonic()
        self._said: set[str] = set()

    def show(self, status: str) -> None:
        """Shows the current status, prefixed with the time since the start."""
        now = time.monotonic()
        minutes, seconds = divmod(int(now - self._began), 60)
        line = f"{minutes}:{seconds:02}  {status}"
        if self._redraws:
            room = (width_of(sys.stderr) or 80) - 1  # A line that wraps could not be erased.
            print(ERASE + printable(line)[:room], end="", file=sys.stderr, flush=True)
        elif now - self._last_line >= QUIET_SECONDS:
            self._last_line = now
            say(line)

    def say(self, message: str) -> None:
        """Prints a permanent message above the status line, unless the same one has been printed before."""
        if message not in self._said:
            self._said.add(message)
            self.clear()
            say(message)

    def clear(self) -> None:
        if self._redraws:
            print(ERASE, end="", file=sys.stderr, flush=True)

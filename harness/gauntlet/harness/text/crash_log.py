"""Finds the lines of a member's log that explain a crash."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

STARTED: Final = '"starting an etcd server"'
GO_CRASHES: Final = ("panic: ", "fatal error: ")  # what Go's runtime prints above a stack
LOGGED_CRASHES: Final = ('"level":"panic"', '"level":"fatal"')
_LONGEST_STACK: Final = 500  # lines


def crash_excerpt(log_tail: Callable[[int], list[str]], count: int = 20) -> str:
    """Returns the lines that explain why the last process ended: the top of its panic, or the log's end.

    `log_tail(n)` returns the last n lines of the log.
    """
    lines = log_tail(_LONGEST_STACK)
    last_start = max((number for number, line in enumerate(lines) if STARTED in line), default=0)
    for number in range(last_start, len(lines)):
        if lines[number].startswith(GO_CRASHES):
            return "\n".join(lines[number : number + count])
    return "\n".join(log_tail(count))

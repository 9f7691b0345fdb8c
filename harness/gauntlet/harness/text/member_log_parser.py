"""Parses a member's log into lines, each with its process, its time, and the faults injected before it.

One file has the output of all processes of a member, in order: etcd's JSON lines, Go's and Python's stack
traces, and the marks that Gauntlet writes between them when it injects certain faults. All code that draws
conclusions from a log reads it through `parse` or `read_log`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

# Gauntlet's marks. Between these two, the member may refuse its files with any fatal error or panic.
DAMAGED: Final = "gauntlet: a file of this member is damaged"
MENDED: Final = "gauntlet: that fault is over"
# Between the marks of either of these pairs it may give up, but not with an error of Go's runtime.
OPERATION_FAILED: Final = "gauntlet: a file operation fails"
PROCESS_ENDED: Final = "gauntlet: that process has ended"
NEW_SETTINGS: Final = "gauntlet: this member gets other settings"
START_OVER: Final = "gauntlet: that start is over"
POWER_LOST: Final = "gauntlet: the power failed"
RESTORED: Final = "gauntlet: the cluster was restored, and its terms begin again"
_MARK: Final = "gauntlet: "

# What etcd and the node log.
STARTED: Final = '"starting an etcd server"'
INSTALLS_SNAPSHOT: Final = "] restored snapshot ["  # in two of Raft's lines for each snapshot
GO_CRASHES: Final = ("panic: ", "fatal error: ")  # what Go's runtime prints above a stack
LOGGED_CRASHES: Final = ('"level":"panic"', '"level":"fatal"')

_TIME: Final = '"ts":"'
_LEVEL: Final = re.compile(r'\{"level": ?"(\w+)"')
_LONGEST_STACK: Final = 500  # lines


@dataclass(slots=True)
class LogLine:
    """One line of a member's log, with the state of the member that the lines up to it show."""

    text: str
    is_start: bool = False
    """Whether this is the line with which a process of the member begins."""
    start: str = ""
    """The line with which the current process began. Empty if the log begins later."""
    has_time: bool = False
    time: str = ""
    """The timestamp of this line if it `has_time`, and otherwise the last one before it, as it was logged."""
    restores: int = 0
    """How often the cluster has been restored from a snapshot, which lets its terms begin again."""
    is_damaged: bool = False
    """Whether a fault has damaged the member's files."""
    may_give_up: bool = False
    """Whether the process has a reason to exit with an error: one of its file operations was made to fail, or
    a test has given it other settings.
    """

    @property
    def level(self) -> str:
        """The level of a JSON line, such as "info". Empty for any other line."""
        found = _LEVEL.match(self.text)
        return found[1] if found else ""

    @property
    def message(self) -> str:
        """The message and the error of a JSON line, without its other fields, or else the whole line."""
        fields = json_fields(self.text)
        if fields is None:
            return self.text.strip()
        return ": ".join(str(fields[name]) for name in ("msg", "error") if fields.get(name))


def parse(lines: Iterable[str]) -> Iterator[LogLine]:
    """Parses the lines of one member's log, or of its end."""
    start, time, restores, is_damaged, may_give_up = "", "", 0, False, False
    for text in lines:
        if is_start := STARTED in text:
            start = text
        if has_time := _TIME in text:
            time = text.partition(_TIME)[2].partition('"')[0]
        if _MARK in text:  # not only at the beginning: a killed process may leave half a line
            if RESTORED in text:
                restores += 1
            elif DAMAGED in text or MENDED in text:
                is_damaged = DAMAGED in text
            elif OPERATION_FAILED in text or NEW_SETTINGS in text:
                may_give_up = True
            elif PROCESS_ENDED in text or START_OVER in text:
                may_give_up = False
        yield LogLine(text, is_start, start, has_time, time, restores, is_damaged, may_give_up)


def read_log(path: Path) -> Iterator[LogLine]:
    """Parses a member's log file as it is read. Yields nothing if there is no such file."""
    if path.is_file():
        with path.open(encoding="utf-8", errors="replace") as lines:
            yield from parse(lines)


def json_fields(text: str) -> dict[str, Any] | None:
    """Returns the fields of a JSON line, or None for other text, such as half a line or a stack trace."""
    try:
        fields = json.loads(text)
    except ValueError:
        return None
    return fields if isinstance(fields, dict) else None


def crash_excerpt(log_tail: Callable[[int], list[str]], count: int = 20) -> str:
    """Returns the lines that explain why the last process ended: the top of its panic, or the log's end.

    `log_tail(n)` returns the last n lines of the log.
    """
    last_process: list[str] = []
    for line in parse(log_tail(_LONGEST_STACK)):
        if line.is_start:
            last_process.clear()
        last_process.append(line.text)
    for number, text in enumerate(last_process):
        if text.startswith(GO_CRASHES):
            return "\n".join(last_process[number : number + count])
    return "\n".join(log_tail(count))

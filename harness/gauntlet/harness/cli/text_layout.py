"""Wraps text to the width of the terminal.

Words are never split, not even paths that are longer than a line, so that they can be copied. Output that
does not go to a terminal is not wrapped, so that scripts get one line for each item.
"""

from __future__ import annotations

import shlex
import shutil
import sys
from collections.abc import Iterable
from itertools import pairwise
from typing import IO

from gauntlet.harness.errors import printable
from gauntlet.harness.text.line_wrapping import folded as folded
from gauntlet.harness.text.line_wrapping import near as near
from gauntlet.harness.text.redaction import redact

WIDEST = 100  # columns; longer lines are hard to read


def width_of(stream: IO[str]) -> int | None:
    """Returns the number of columns at which to wrap text for the stream, or None if it is not a terminal."""
    return min(shutil.get_terminal_size().columns, WIDEST) if stream.isatty() else None


def columns(rows: Iterable[tuple[str, str]], width: int | None, margin: str = "  ") -> list[str]:
    """Formats (name, description) rows as two aligned columns, wrapped to `width`."""
    rows = list(rows)
    wide = max((len(name) for name, _ in rows), default=0)
    indent = margin + " " * (wide + 2)
    return [folded(text, width, f"{margin}{name:<{wide}}  ", indent) for name, text in rows]


def command(text: str, width: int | None, first: str = "", indent: str = "") -> str:
    """Wraps a shell command to `width` with backslashes, so that it stays one command.

    An option and its value stay on the same line.
    """
    if width is None or len(first) + len(text) <= width:
        return first + text
    lines, line = [], first
    for word in _with_values([shlex.quote(word) for word in shlex.split(text)]):
        if line not in (first, indent) and len(line) + len(word) + 2 > width:
            lines.append(f"{line}\\")
            line = indent
        line += f"{word} "
    return "\n".join((*lines, line.rstrip()))


def _with_values(words: list[str]) -> list[str]:
    joined = words[:1]
    for before, word in pairwise(words):
        if before.startswith("--") and "=" not in before and not word.startswith("-"):
            joined[-1] += f" {word}"
        else:
            joined.append(word)
    return joined


def say(line: str) -> None:
    """Prints a message about progress."""
    print(*map(printable, redact(line).split("\n")), sep="\n", file=sys.stderr, flush=True)

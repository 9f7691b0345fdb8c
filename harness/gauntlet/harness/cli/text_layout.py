"""Text for people, as wide as their terminal.

Words move to the next line whole, also paths that are longer than a line, so that they can be copied. Where
the output is no terminal nothing is folded: whoever reads lines gets one for each thing.
"""

from __future__ import annotations

import shlex
import shutil
import sys
from collections.abc import Iterable
from itertools import pairwise
from typing import IO

from gauntlet.harness.errors import printable
from gauntlet.harness.text.folding import folded as folded
from gauntlet.harness.text.folding import near as near
from gauntlet.harness.text.redaction import redact

WIDEST = 100  # columns; longer lines are hard to read


def width_of(stream: IO[str]) -> int | None:
    """Columns to fill; None for anything but a terminal."""
    return min(shutil.get_terminal_size().columns, WIDEST) if stream.isatty() else None


def columns(rows: Iterable[tuple[str, str]], width: int | None, margin: str = "  ") -> list[str]:
    """Names, and beside each what it is."""
    rows = list(rows)
    wide = max((len(name) for name, _ in rows), default=0)
    indent = margin + " " * (wide + 2)
    return [folded(text, width, f"{margin}{name:<{wide}}  ", indent) for name, text in rows]


def command(text: str, width: int | None, first: str = "", indent: str = "") -> str:
    """A command for a shell; folded it stays one, with a backslash at the end of each line but the last. An
    option keeps its value beside it."""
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

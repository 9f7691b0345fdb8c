"""Makes text from histories and logs safe to print."""

from __future__ import annotations


def printable(line: str) -> str:
    """Returns the line with unprintable characters escaped as in a Python string.

    That covers what a terminal would interpret or hide: control characters (newlines too), direction marks
    and lone surrogates. The function is idempotent.
    """
    if line.isprintable():
        return line
    return "".join(each if each.isprintable() else repr(each)[1:-1] for each in line)

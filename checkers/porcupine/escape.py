"""Makes text from histories and logs safe to print."""

from __future__ import annotations


def printable(line: str) -> str:
    """One line of output, with what a terminal would interpret or hide spelled as in a Python string: control
    characters (newlines too), direction marks and lone surrogates. Applying it twice changes nothing more."""
    if line.isprintable():
        return line
    return "".join(each if each.isprintable() else repr(each)[1:-1] for each in line)

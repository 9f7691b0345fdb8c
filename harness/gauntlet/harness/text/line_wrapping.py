"""Wraps text at spaces, and shortens paths. A path longer than a line stays whole, so it can be copied."""

from __future__ import annotations

import textwrap
from pathlib import Path


def near(path: Path) -> Path:
    """Returns the path relative to the working directory if it is below that, and otherwise unchanged."""
    here = Path.cwd()
    return path.relative_to(here) if path.is_relative_to(here) else path


def folded(text: str, width: int | None, first: str = "", indent: str = "") -> str:
    """Wraps the text to `width` (None: not at all), with `first` before the first line and `indent` before
    all others.
    """
    if not text.isprintable():
        from porcupine.escape import printable  # loads the checker, which help must not wait for

        text = printable(text)
    if width is None:
        return first + text
    return textwrap.fill(
        text,
        width,
        initial_indent=first,
        subsequent_indent=indent,
        break_long_words=False,
        break_on_hyphens=False,
    )

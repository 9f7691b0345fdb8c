"""Escapes text for use in Markdown, and renders a Markdown document as an HTML page."""

from __future__ import annotations

import re
from typing import Final

from gauntlet.harness.errors import printable
from gauntlet.harness.report.page_frame import document
from markdown_it import MarkdownIt

# What can begin markup within a line, in CommonMark or on GitHub; and what can at the start of one.
_MARKUP: Final = re.compile(r"[\\`*\[\]<>&|~$#]|(?<![^\W_])_|_(?![^\W_])|^[-+=]")


def as_text(text: str) -> str:
    """Escapes one line of text so that Markdown shows it literally."""
    escaped = _MARKUP.sub(r"\\\g<0>", printable(text).strip())
    return re.sub(r"^(\d+)([.)](?!\S))", r"\1\\\2", escaped)  # no item of a numbered list


def as_code(text: str) -> str:
    """Returns a Markdown code span that shows one line of text literally."""
    marks = _backticks(text, 1)
    space = " " if len(marks) > 1 else ""
    return f"{marks}{space}{printable(text)}{space}{marks}"


def as_block(text: str, language: str = "") -> str:
    """Returns the text as a fenced Markdown code block."""
    fence = _backticks(text, 3)
    return f"{fence}{language}\n{text.rstrip()}\n{fence}"


def _backticks(text: str, least: int) -> str:
    """Returns a string of at least `least` backticks that is longer than any sequence of backticks in the
    text.
    """
    return "`" * max([least, *(len(run) + 1 for run in re.findall("`+", text))])


def page_of(markdown: str, title: str, subtitle: str, footer: str) -> str:
    """Renders Markdown as a complete HTML page. `footer` is HTML.

    Raw HTML, links and images are disabled, because the text quotes keys and logs of the store under test.
    """
    parser = MarkdownIt("commonmark", {"html": False}).disable(["link", "image", "autolink", "reference"])
    return document("finding", title, subtitle, f"<section>{parser.render(markdown)}</section>", footer)

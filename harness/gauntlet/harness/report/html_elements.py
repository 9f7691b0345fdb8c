"""Helpers that build the HTML elements of the report pages. Any value from a run must be escaped with
`text`.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from html import escape


def text(value: object) -> str:
    return escape(str(value))


def sentence(said: str) -> str:
    """Returns the text with a capital letter and a full stop. A leading process name such as m1 is not
    capitalized.
    """
    named = re.match(r"(m|app)\d", said)
    said = said if named else said[:1].upper() + said[1:]
    return said if said.endswith((".", "!", "?")) else said + "."


def table(head: Sequence[str], rows: Iterable[Sequence[str]], numeric: Sequence[int] = ()) -> str:
    """Returns an HTML table. The cells must be HTML already, and `numeric` columns are right-aligned.

    On a narrow page, each row of a table without numbers is shown as a block, with the headings beside the
    cells.
    """

    def attributes(index: int) -> str:
        return ' class="n"' if index in numeric else ""

    header = "".join(
        f'<th scope="col" role="columnheader"{attributes(index)}>{text(name)}</th>'
        for index, name in enumerate(head)
    )
    body = "".join(
        '<tr role="row">'
        + "".join(
            f'<td role="cell" data-head="{text(head[index])}"{attributes(index)}>{content}</td>'
            for index, content in enumerate(row)
        )
        + "</tr>"
        for row in rows
    )
    kind = "" if numeric else ' class="texts"'
    return (
        f'<table role="table"{kind}><thead role="rowgroup"><tr role="row">{header}</tr></thead>'
        f'<tbody role="rowgroup">{body}</tbody></table>'
    )


def facts(rows: Iterable[tuple[str, object]]) -> str:
    """Returns an HTML definition list of (name, value) pairs, leaving out those without a value."""
    listed = "".join(
        f"<dt>{text(name)}</dt><dd>{text(value)}</dd>" for name, value in rows if value not in (None, "")
    )
    return f'<dl class="facts">{listed}</dl>'


def numbers(named: Iterable[tuple[str, str]]) -> str:
    """Returns the HTML for a row of numbers in large type, each with its label."""
    items = "".join(f"<li><b>{text(value)}</b> <span>{text(name)}</span></li>" for value, name in named)
    return f'<ul class="numbers">{items}</ul>'


def chip(word: str, kind: str) -> str:
    """Returns the HTML of a coloured badge with the word. `kind` is valid, invalid, unknown or plain."""
    return f'<span class="chip {kind}">{text(word)}</span>'


def fold(summary: str, content: str) -> str:
    return f"<details><summary>{text(summary)}</summary>{content}</details>"

"""The frame and the stylesheet of every HTML page. A page is one file that fetches nothing."""

from __future__ import annotations

from html import escape
from pathlib import Path
from string import Template
from typing import Literal

Kind = Literal["report", "long", "index", "finding", "conformance", "bench", "test"]
_SCRIPTS = {"report": "page.js", "index": "index.js"}


def document(kind: Kind, title: str, subtitle: str, body: str, footer: str = "") -> str:
    """Returns a complete HTML page around `body`, with the stylesheet and any script inlined.

    `body` and `footer` are HTML, and the titles are plain text. `kind` is the page's class in page.css.
    """
    return fill(
        "shell.html",
        kind=kind,
        title=escape(title),
        subtitle=escape(subtitle),
        style=_read("page.css"),
        skip='<a class="skip" href="#verdict">To the verdict</a>' if kind == "report" else "",
        body=body,
        footer=footer,
        script=f"<script>\n{_read(_SCRIPTS[kind])}</script>" if kind in _SCRIPTS else "",
    )


def fill(template: str, **html: str) -> str:
    """Returns the template file of that name in this package, with its `$name` placeholders replaced by
    `html`.
    """
    return Template(_read(template)).substitute(html)


def _read(name: str) -> str:
    return Path(__file__).with_name(name).read_text(encoding="utf-8")

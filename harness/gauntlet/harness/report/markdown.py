"""A Markdown file as a page."""

from __future__ import annotations

from gauntlet.harness.report.shell import document
from markdown_it import MarkdownIt


def page_of(markdown: str, title: str, subtitle: str, footer: str) -> str:
    """The text quotes keys and logs of the store under test, so it gets no HTML, links or images of its own.
    `footer` is HTML."""
    parser = MarkdownIt("commonmark", {"html": False}).disable(["link", "image", "autolink", "reference"])
    return document("finding", title, subtitle, f"<section>{parser.render(markdown)}</section>", footer)

"""Renders the outcome of a conformance run as one self-contained HTML page.

Its only external links are to known bugs. Cases that need attention come first, and passed cases are
collapsed by area.
"""

from __future__ import annotations

import html
import re
from collections.abc import Iterable

from gauntlet.harness.conformance.report import counts, extent, head
from gauntlet.harness.conformance.runner import Outcome, Result, Status
from gauntlet.harness.report.page_frame import document

# The order in which a reader wants them, and what they mean to one who has not read the documentation.
_MEANINGS = {
    Status.FAIL: "not as specified",
    Status.DIFFERENT: "the two targets gave different responses to one request",
    Status.KNOWN: "fails because of a known bug of this release",
    Status.NOT_POSSIBLE: "the target cannot be set up as the case needs",
    Status.NOT_OFFERED: "this version does not have the feature",
    Status.ACCEPTED: "differs as the store's profile says",
    Status.PASS: "as specified",
}
_LINK = re.compile(r"^(https://[\w./-]+): ")


def as_html(outcome: Outcome) -> str:
    title = f"Conformance of {head(outcome)}"
    parts = ("\n".join(part(outcome)) for part in (_areas, _notable, _passed))
    sections = "".join(f"<section>{part}</section>" for part in parts if part)
    return document("conformance", title, "conformance", _banner(title, outcome) + sections)


def _banner(title: str, outcome: Outcome) -> str:
    bad = sum(result.status.bad for result in outcome.results)
    words = f"{bad} of {outcome.ran} cases need a look" if bad else "Nothing failed"
    if not bad and outcome.against is not None:
        words += " or differed"
    kind = "invalid" if bad else "valid"
    if outcome.is_inconclusive:
        kind, words = "unknown", "Inconclusive"
    return (
        f'<section class="banner {kind}"><p class="verdict">'
        f'<b class="word">{words}</b> '
        f"<span>{extent(outcome)}</span></p>"
        f"<h1>{html.escape(title)}</h1></section>"
    )


def _kind(status: Status) -> str:
    return status.value.split()[0]


def _areas(outcome: Outcome) -> Iterable[str]:
    shown = [status for status in Status if outcome.count(status)]
    names = "".join(f'<th title="{_MEANINGS[status]}">{status.value}</th>' for status in shown)
    yield f'<div class="wide"><table class="areas"><tr><th>area</th>{names}<th></th></tr>'
    rows = counts(outcome)
    for area, row in rows.items():
        yield _area(area, [(status, row[status]) for status in shown], "td")
    yield _area("total", [(status, outcome.count(status)) for status in shown], "th")
    yield "</table></div>"


def _area(name: str, row: list[tuple[Status, int]], tag: str) -> str:
    cells = "".join(
        f"<{tag}>{number}</{tag}>" if number else f'<{tag} class="zero">0</{tag}>' for _, number in row
    )
    bar = "".join(f'<i class="{_kind(status)}" style="flex:{n}"></i>' for status, n in row if n)
    return f'<tr><{tag}>{name}</{tag}>{cells}<td class="bar"><div>{bar}</div></td></tr>'


def _notable(outcome: Outcome) -> Iterable[str]:
    for status, meaning in _MEANINGS.items():
        results = [result for result in outcome.results if result.status is status]
        if results and status is not Status.PASS:
            yield f'<h2><b class="{_kind(status)}">{status.value}</b> ({len(results)})</h2>'
            yield f'<p class="lead">{meaning.capitalize()}.</p>'
            yield from _list(results, outcome)


def _passed(outcome: Outcome) -> Iterable[str]:
    if outcome.count(Status.PASS):
        yield f'<h2><b class="pass">pass</b> ({outcome.count(Status.PASS)})</h2>'
    for area in counts(outcome):
        results = [r for r in outcome.results if r.case.area == area and r.status is Status.PASS]
        if results:
            yield f"<details><summary>{area} ({len(results)})</summary>"
            yield from _list(results, None)
            yield "</details>"


def _list(results: Iterable[Result], outcome: Outcome | None) -> Iterable[str]:
    """Yields an HTML list of the results. If `outcome` is given, it shows full case names and details."""
    yield '<ul class="cases">'
    for result in results:
        case = result.case
        said = case.title.replace("_", " ").lower() == case.text.rstrip(".").lower()
        text = "" if said else f"<span>{html.escape(case.text)}</span>"
        name = case.title if outcome is None else case.name
        detail = "" if outcome is None else _detail(result)
        yield f"<li><code>{html.escape(name)}</code>{text}{detail}</li>"
    yield "</ul>"


def _detail(result: Result) -> str:
    why = "" if result.status.bad else result.bug or result.detail
    request = result.difference or (result.detail if result.status.bad else "")
    text = _LINK.sub(r'<a href="\1">\1</a>: ', html.escape(why))
    said = f'<span class="lead">{text}</span>' if text else ""
    return said + (f"<pre>{html.escape(request)}</pre>" if request else "")

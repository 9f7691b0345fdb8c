"""The explanatory texts of the HTML report, which tell a new reader what it shows and what the verdicts
mean.
"""

from __future__ import annotations

from gauntlet.checkers.cost import in_words
from gauntlet.harness.report.chart_data import Record, RunFiles
from gauntlet.harness.report.html_elements import text

cost = in_words


def drawn(run: RunFiles, around: Record) -> str:
    """Returns a caption that says how many operations the report's timeline shows, and how many it leaves
    out.
    """
    left = f", {around['left_out']:,} of them not drawn" if around["left_out"] else ""
    if around["own"]:
        left += f", and {around['own']:,} by Gauntlet's own clients, which have no rows"
    more = (
        f" {around['elsewhere']:,} operations further away are only counted, in the strip at the top."
        if around["elsewhere"]
        else ""
    )
    return (
        f"It opens on the shortest window that holds the numbered operations, with {around['inside']:,} of"
        f" {len(run.history):,} operations{left}.{more}"
    )


def about(run: RunFiles) -> str:
    """Returns the report's HTML section that explains its terms: operations, outcomes, verdicts and times."""
    source = run.source
    what = (
        f"The history {source.get('file')}, read as {source.get('format')} and checked by"
        f" {source.get('model')}."
        if source
        else "One test run: clients sent requests to a cluster while faults were applied to it, every request"
        " and response was recorded, and the history was checked afterwards."
    )
    times = (
        f"The history has no clock times; what is drawn as time is the number of the {run.unit}, and"
        " durations mean nothing but order."
        if run.unit
        else "Times are seconds since the load began. Unavailable: no operation succeeded for a second or"
        " longer."
    )
    items = [
        what,
        "An operation lasts from its call to its return. It is ok (it got a response), failed (it did not"
        " happen) or unknown (a timeout or a lost connection: it may have happened, even later).",
        "Valid: an order of all operations explains every response, and each lies between its call and its"
        " return. Invalid: no such order exists. Unknown: not decided, or too little evidence; never a pass.",
        times,
    ]
    if run.results.stats.get("probes"):
        items.append("Probes are requests that Gauntlet sends beside the workload. They are checked too.")
    listed = "".join(f"<li>{text(item)}</li>" for item in items)
    return f'<section><h2>What this page shows</h2><ul class="about">{listed}</ul></section>'

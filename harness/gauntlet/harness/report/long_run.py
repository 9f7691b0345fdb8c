"""Builds the HTML report of a long run: its verdict, trends, and a table row for each epoch."""

from __future__ import annotations

from gauntlet.harness.records.rundir import EPOCHS, RunDirectory
from gauntlet.harness.records.schema import EpochSummary, Results, members_of
from gauntlet.harness.report.chart_data import Log, RunFiles
from gauntlet.harness.report.html_elements import chip, table, text
from gauntlet.harness.report.index import link
from gauntlet.harness.report.page_sentences import clock, lead, summary
from gauntlet.harness.report.performance_trend_charts import Point, trends
from gauntlet.harness.report.tables import by_guarantee, in_detail
from gauntlet.harness.report.verdict_banner import summary_facts

_HEADS = ("Epoch", "Verdict", "Started", "Note", "Operations", "Faults", "Throughput", "p99", "Unavailable")


def without_history(directory: RunDirectory, results: Results) -> RunFiles:
    return RunFiles(
        directory.path, directory.read_plan(), results, [], [], Log(()), members=members_of(directory)
    )


def body(run: RunFiles) -> str:
    directory, epochs = RunDirectory(run.path), run.results.epochs
    links = {each.number: link(run.path, directory.epoch(each.number).path) for each in epochs}
    series = [
        Point(each.service, each.verdict, f"epoch {each.number}", links[each.number])
        for each in epochs
        if each.service
    ]
    drawn = (
        f'<section><h2>By epoch</h2><div class="trend">{trends(series)}</div></section>' if series[1:] else ""
    )
    rows = [
        _row(each, links[each.number]) for each in sorted(epochs, key=lambda each: each.verdict == "valid")
    ]
    return (
        f"{_banner(run, links)}{drawn}<section><h2>Epochs</h2>"
        '<p class="lead">Those that are not valid come first, and have a report. For any other, run'
        f" <code>gauntlet report {text(run.path / EPOCHS)}/NUMBER</code>.</p>"
        f"{table(_HEADS, rows, range(4, len(_HEADS)))}{by_guarantee(run.results.checks)}</section>"
        f"{in_detail(run)}"
    )


def _banner(run: RunFiles, links: dict[int, str]) -> str:
    said, results = lead(run), run.results
    more = f"<p>{text(' '.join(said.reasons))}</p>" if said.reasons else ""
    if summed_up := summary(run):
        more += summary_facts(run, summed_up)
    if deciding := results.deciding_epoch:
        more += f'<p><a href="{links[deciding.number]}">Open the report of epoch {deciding.number}</a>.</p>'
    return (
        f'<section class="banner {said.verdict}" id="verdict"><p class="verdict">'
        f'<strong class="word">{said.verdict}</strong> <span>{text(said.meaning)}</span></p>'
        f"<h1>{text(said.sentence)}</h1>{more}"
        f'<div class="repeat"><code>{text(results.command)}</code></div></section>'
    )


def _row(epoch: EpochSummary, url: str) -> list[str]:
    service = epoch.service
    return [
        f'<a href="{url}">{epoch.number:04}</a>',
        chip(epoch.verdict, epoch.verdict),
        text(clock(epoch.started)),
        text("; ".join(filter(None, (epoch.about, "on a new cluster" if epoch.new_cluster else "")))),
        f"{epoch.operations:,}",
        f"{epoch.faults:,}",
        f"{service['ok_per_second']:,.0f}/s" if service else "",
        f"{service['p99_ms']:,.0f} ms" if service else "",
        f"{service['outage_seconds']:.1f} s" if service else "",
    ]

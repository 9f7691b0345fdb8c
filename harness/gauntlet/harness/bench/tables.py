"""The full tables and the notes that a benchmark's report pages share, and the report in Markdown."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import groupby
from typing import Final, NamedTuple

from gauntlet.harness.bench.baseline import suspended
from gauntlet.harness.bench.conclusion import MARGIN, SHORT_WORDS, Ratio, costs, ratios, shown_word, word_for
from gauntlet.harness.bench.confidence_intervals import ERROR_RATE
from gauntlet.harness.bench.histogram import BEYOND
from gauntlet.harness.bench.plan import SHORT
from gauntlet.harness.bench.requested_rate_check import given_rates
from gauntlet.harness.bench.results import CLIENT_BOUND, FIGURES, Results, in_digits
from gauntlet.harness.bench.setting_combinations import Cell, members
from gauntlet.harness.bench.summary_sentences import answers
from gauntlet.harness.bench.target_labels import reported_version, short_name
from gauntlet.harness.errors import counted
from gauntlet.harness.report import markdown_escaping
from gauntlet.harness.settings.target_spec import Kind, TargetSpec
from gauntlet.harness.text.target_names import for_people

COLUMNS: Final = (
    "rate",
    "seconds",
    "speed",
    "conclusion",
    "rounds",
    "p50",
    "p99",
    "p99.9",
    "max",
    "cpu",
    "memory",
    "errors",
    "saturation",
)
MORE: Final = ("busy", "client", "written", "syncs", "deferred")
SPEED, CONCLUSION, ROUNDS = "speed", "conclusion", "rounds"


class Row(NamedTuple):
    """A table row with the figures of one benchmark cell on one target. `first` marks the cell's first
    row.
    """

    cell: Cell
    name: str
    target: str
    first: bool
    figures: dict[str, str]  # by the names of COLUMNS and MORE; those that there are


class Table(NamedTuple):
    nodes: int
    once: bool
    rows: Sequence[Row]
    size: str = ""  # in words, where that is not `nodes`

    @property
    def title(self) -> str:
        size = self.size or members(self.nodes)
        if self.is_by_kind:
            return f"{size}: by kind of request"
        return size + (": what happens once" if self.once else "")

    @property
    def is_by_kind(self) -> bool:
        return any(row.cell.kind for row in self.rows)

    def columns(self, wanted: Sequence[str]) -> list[str]:
        """Returns the `wanted` columns that have a value in some row. All-zero ones are omitted, except the
        rate.
        """
        telling = {
            name for row in self.rows for name, text in row.figures.items() if text != "0" or name == "rate"
        }
        return [name for name in wanted if name in telling]


def title(results: Results) -> str:
    return " and ".join(map(for_people, results.targets))


def how_to_read(results: Results) -> list[str]:
    """Returns the notes that explain the tables to a new reader, after the benchmark's failures and
    caveats.
    """
    first, rounds = for_people(results.targets[0]), results.about["rounds"]
    has_extra_rounds = any(sample.round > rounds for sample in results.samples)
    further = ", and more while it was undecided" if has_extra_rounds else ""
    start = "each load began on a new cluster" if "loads" in results.about else "the loads shared one store"
    said = [
        f"Every cell had {rounds} rounds{further}. In a round, {start}. Figures are medians; max and errors"
        f" are those of the worst round. A percentile is shown only with {BEYOND} latencies beyond it.",
        f"Speed is relative to {first} within a round: 2 is twice the throughput, or half the time (at a"
        " fixed rate: half the p99, or p50 if latencies are few). It is the geometric mean of the rounds,"
        " followed by its confidence interval."
        f" All intervals together hold with {1 - ERROR_RATE:.0%} confidence. A difference needs an"
        f" interval without 1, and an estimate of more than {MARGIN:.0%}.",
        '"In flight": the number of callers, each waiting for its response. "At N a second": requests are'
        ' sent on schedule, and latency counts from when they were due. "Keeps up with" is the highest such'
        " rate at which 95% were served in time; the row shows the rate nearest to half of the best"
        " target's.",
        "CPU is the processor time of all members for one request. On a shared machine it is more reliable"
        " than throughput.",
        "Memory is the members' peak. Written and syncs are per request. Client busy is the utilization of"
        " the busiest client process: near 100%, the client is the limit.",
    ]
    if "turns" in results.about:
        said.append(
            'A refused request counts as never served, so a percentile can be "never". CPU includes the work'
            " that members deferred until after the load."
        )
    if results.about.get("turns") == SHORT:
        between = "were suspended" if suspended(results) else "had no load"
        said.append(
            f"With callers in flight and no activity, the targets took short turns, and {between} in between."
        )
    if results.by_kind.samples:
        said.append(
            "A kind of request is a step of the load, or a load beside it. Its speed compares p50, and its"
            " intervals hold apart from the others."
        )
    if any(cell.beside for cell in results.cells):
        said.append(
            "Beside an activity, the load lasted until that had ended. Time is the activity's duration,"
            " and CPU includes its work."
        )
    if any(cell.load == "watch" for cell in results.cells):
        said.append(
            'For watch, "per second" counts events, while callers and planned rates count writes. Each'
            " client process writes a key of its own, with so many watchers."
        )
    if any(TargetSpec.parse(target).kind is Kind.REFERENCE for target in results.targets):
        said.append(
            "Like etcd with its default flags, Gauntlet's Python node writes and syncs its log before it"
            " responds, and keeps its store in a database. It has the store in memory besides."
        )
    return [
        *(f"Not measured: {failure}" for failure in results.about["failures"]),
        *results.about.get("caveats", ()),
        *said,
    ]


def machine_of(results: Results) -> str:
    """Returns a line that describes the benchmark's date, machine and software versions."""
    about = results.about
    begin, end = about["machine"]["begin"], about["machine"]["end"]
    versions = about["versions"]
    reported = [
        f"; {for_people(target)} reports {version}"
        for target in results.targets
        if (version := reported_version(results, target))
    ]
    return (
        f"{begin['at'][:10]}, {begin['cores']} cores, load average {begin['load'][0]:g} before and"
        f" {end['load'][0]:g} after, fdatasync of 4 KiB {about['machine']['fdatasync_ms']:g} ms;"
        f" {versions['platform']}, Python {versions['python']}, Gauntlet {versions['gauntlet']}"
        f" {versions['commit']}".rstrip()
        + "".join(reported)
    )


def warnings(results: Results) -> list[str]:
    """Returns the warnings to show with the conclusion: a busy machine, unserved requests, damaged data."""
    busy = results.about["machine"].get("busy", 0)
    said = f"WARNING: other work kept the machine {busy:.0%} busy. Speeds are unreliable: compare only CPU."
    found = [said] if results.was_busy else []
    for target in results.targets:
        name = for_people(target)
        failing = [
            cell
            for part in (results, results.by_kind)
            for cell in part.compared
            if any(part.values(cell, target, "errors"))
        ]
        if failing:
            more = f", and in {counted(len(failing) - 1, 'more cell')}" if len(failing) > 1 else ""
            why = _most_frequent_error(results, target)
            found.append(f"WARNING: {name} did not serve every request in {failing[0].words()}{more}{why}.")
        for cell in results.compared:
            if idle := results.idle_rounds(cell, target):
                rounds = f"{len(idle)} of {counted(len(results.of(cell, target)), 'round')}"
                found.append(f"WARNING: {name} served nothing in {rounds} of {results.name_of(cell)}.")
    for sample in (*results.samples, *results.by_kind.samples):
        if "max" in sample.figures and sample.latencies and not sample.count:
            where = f"{for_people(sample.target)} in round {sample.round} of {results.name_of(sample.cell)}"
            found.append(f"WARNING: the saved latencies of {where} are damaged.")
    return found


def _most_frequent_error(results: Results, target: str) -> str:
    """Returns a clause that names the target's most frequent error, or "" if no error was recorded."""
    errors: Counter[str] = Counter()
    for sample in results.samples:
        if sample.target == target:
            errors.update(sample.errors)
    return f"; the most frequent error was: {errors.most_common(1)[0][0]}" if errors else ""


def cost_table(results: Results, target: str, its: Sequence[Ratio]) -> list[list[str]]:
    """Returns a table of the target's tail latency, CPU and memory relative to the benchmark's first target.

    `its` has the target's relative speed in each benchmark configuration. After a header row, each of those
    gets a row with confidence intervals and conclusions. The table is empty if there are no such figures.
    """
    by_cell: list[dict[str, str]] = []
    for ratio in its:
        by_cell.append({})
        for cost in costs(results, ratio.cell, target):
            word = shown_word(results, cost.figure, cost.word)
            by_cell[-1][cost.figure] = f"{cost.ratio} {SHORT_WORDS.get(word, word)}"
    names = [name for name in FIGURES if any(name in figures for figures in by_cell)]
    if not names:
        return []
    table = [["", *(FIGURES[name].title for name in names)]]
    for ratio, figures in zip(its, by_cell, strict=True):
        table.append([ratio.name, *(figures.get(name, "") for name in names)])
    return table


def cost_title(results: Results, target: str) -> str:
    return f"{for_people(target)} relative to {for_people(results.targets[0])}, where lower is better"


def tables(results: Results) -> Iterator[Table]:
    for nodes, group in groupby(results.compared, lambda cell: cell.nodes):
        cells = list(group)
        for once in (False, True):
            if chosen := [cell for cell in cells if cell.once == once]:
                yield Table(nodes, once, rows(results, chosen), results.size(nodes))
        if kinds := [cell for cell in results.by_kind.cells if cell.nodes == nodes]:
            yield Table(nodes, False, rows(results.by_kind, kinds), results.size(nodes))


def rows(results: Results, cells: Sequence[Cell]) -> list[Row]:
    names = results.varied
    found = []
    for cell in cells:
        first = True
        for target in results.targets:
            if results.of(cell, target):
                figures = _figures(results, cell, target)
                found.append(Row(cell, cell.words(names), short_name(target), first, figures))
                first = False
    return found


def _figures(results: Results, cell: Cell, target: str) -> dict[str, str]:
    found = {
        name: in_digits(name, value)
        for name in FIGURES
        if (value := results.shown(cell, target, name)) is not None
    }
    if cell.rate and not cell.kind:
        found["saturation"] = in_digits("rate", results.saturation(cell, target))
    if target != results.targets[0] and (speed := results.speed(cell, target)):
        found[SPEED] = f"{speed}{_bound(results, cell, target)}"
        found[ROUNDS] = str(len(results.bounded_ratios(cell, target, results.speed_figure(cell))))
        if cell in results.compared:
            found[CONCLUSION] = shown_word(results, results.speed_figure(cell), word_for(speed))
    return found


def _bound(results: Results, cell: Cell, target: str) -> str:
    """Returns ", client-bound" if the load generator limited this target or the first one, else ""."""
    clients = (results.figure(cell, each, "busy") for each in (results.targets[0], target))
    return ", client-bound" if any(each.middle > CLIENT_BOUND for each in clients if each) else ""


def as_markdown(results: Results) -> str:
    """Returns the benchmark's whole report as a Markdown page."""
    parts = [
        f"# Benchmarks: {markdown_escaping.as_text(title(results))}",
        *(f"**{markdown_escaping.as_text(each)}**" for each in warnings(results)),
        *(f"{markdown_escaping.as_text(sentence)}." for sentence in answers(results)),
        *(f"{markdown_escaping.as_text(rate.sentence)}." for rate in given_rates(results)),
        f"Made by {markdown_escaping.as_code(results.about['command'] + ' --markdown FILE')}.",
        markdown_escaping.as_text(machine_of(results)) + ".",
    ]
    if len(results.targets) > 2 and not results.was_busy:
        parts += [
            f"## {markdown_escaping.as_text(for_people(results.targets[0]))}"
            " against the fastest of the others",
            "\n".join(_against_the_fastest(results)),
        ]
    for target, its in ratios(results).items():
        if relative := cost_table(results, target, its):
            lines = [f"| {' | '.join(map(markdown_escaping.as_text, row))} |" for row in relative]
            lines.insert(1, "|---" * len(relative[0]) + "|")
            parts += [f"## {markdown_escaping.as_text(cost_title(results, target))}", "\n".join(lines)]
    for table in tables(results):
        columns = table.columns((*COLUMNS, *MORE))
        lines = [
            f"| | target | {' | '.join(head(name) for name in columns)} |",
            f"|---|---|{'---:|' * len(columns)}",
        ]
        lines += [
            f"| {markdown_escaping.as_text(row.name) if row.first else ''} |"
            f" {markdown_escaping.as_text(row.target)} |"
            f" {' | '.join(row.figures.get(name, '') for name in columns)} |"
            for row in table.rows
        ]
        parts += [f"## {table.title}", "\n".join(lines)]
    parts += [
        "## How to read it",
        "\n".join(f"- {markdown_escaping.as_text(sentence)}" for sentence in how_to_read(results)),
    ]
    return "\n\n".join(parts) + "\n"


def _against_the_fastest(results: Results) -> Iterator[str]:
    first = markdown_escaping.as_text(for_people(results.targets[0]))
    yield f"| | members | fastest other | speed of {first} |"
    yield "|---|---:|---|---:|"
    for table in tables(results):
        for cell, name in {row.cell: row.name for row in table.rows}.items():
            speeds = [
                (speed, other) for other in results.targets[1:] if (speed := results.speed(cell, other))
            ]
            if speeds:
                speed, other = max(speeds)
                what = f"{name}: {results.speed_figure(cell)}" if cell.rate else name
                ratio = f"{speed.inverse()}{_bound(results, cell, other)}"
                cells = (what, str(cell.nodes), for_people(other), ratio)
                yield f"| {' | '.join(map(markdown_escaping.as_text, cells))} |"


def head(name: str) -> str:
    if name not in FIGURES:
        return name
    figure = FIGURES[name]
    return f"{figure.title}, {figure.unit}" if figure.unit else figure.title

"""Results as a table for a terminal, and as a page of documentation."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import groupby
from statistics import median_low
from typing import Final, NamedTuple

from gauntlet.harness.bench.cells import KEEPS_UP, Cell, members, units_of
from gauntlet.harness.bench.loads import Sizes
from gauntlet.harness.bench.results import FIGURES, Results
from gauntlet.harness.spec import Kind, TargetSpec

COLUMNS: Final = (
    "rate",
    "seconds",
    "speed",
    "p50",
    "p99",
    "p99.9",
    "max",
    "cpu",
    "memory",
    "errors",
    "saturation",
)
MORE: Final = ("busy", "client", "written", "syncs")
DISPENSABLE: Final = ("p50", "errors", "memory", "p99.9", "max", "saturation", *MORE)
"""What goes where there is no room, from the last one on."""

WORST: Final = ("max", "errors")  # of these the worst round is shown
BOUND: Final = 85  # per cent of a client's time

SPEED: Final = "speed"
BUSY: Final = ". The machine had other work to do: only CPU can be compared"


class Row(NamedTuple):
    """A cell on a target. `first`: is it the first target's, with which a cell begins?"""

    cell: Cell
    name: str
    target: str
    first: bool
    figures: dict[str, str]  # by the names of COLUMNS and MORE; those that there are


class Table(NamedTuple):
    nodes: int
    once: bool
    rows: Sequence[Row]

    @property
    def title(self) -> str:
        return members(self.nodes) + (": what happens once" if self.once else "")

    def columns(self, wanted: Sequence[str]) -> list[str]:
        """Those that say something."""
        return [name for name in wanted if any(row.figures.get(name, "0") != "0" for row in self.rows)]


def title(results: Results) -> str:
    return " against ".join(results.targets)


def how_to_read(results: Results) -> list[str]:
    """For whoever meets these tables for the first time."""
    first, rounds = results.targets[0], results.about["rounds"]
    said = [
        f"Each figure is the median of {rounds} rounds, in each of which every target was started fresh."
        " Max and errors are those of the worst round."
        f" Speed is compared with {first}, within a round: 2 is twice as many requests a second, or half the"
        " time (at a fixed rate: half the p99). Behind it stand the least and the most of the rounds: where"
        " 1 lies between them, the rounds show no difference.",
        '"In flight": so many callers, each of which asks again when it has its answer. "At N a second":'
        " requests leave at an even pace, whatever the server does, and latency counts from the plan."
        ' "Keeps up with" is the highest such rate of which 95 % were answered in time; the row shows the one'
        " nearest to half of the best target's.",
        "The loads of a round follow each other on one store, which is not compacted: a target that writes"
        " faster carries more revisions into the later ones.",
        "CPU is the processor time of all members for one request. Where clients and members share a"
        " machine it says more than requests per second, for it does not depend on what was left for whom.",
        "Memory is the most that the members had. Written and syncs are what went to their disks for one"
        " request. Client busy is how much of its time the busiest client process worked: near 100 % it is"
        " the client that is measured.",
    ]
    if any(cell.load == "watch" for cell in results.cells):
        said.append(
            'For watch, "per second" counts events, while callers and planned rates count writes. Each'
            " client process writes a key of its own, with so many watchers."
        )
    if any(TargetSpec.parse(target).kind is Kind.REFERENCE for target in results.targets):
        said.append(
            "Like etcd with its default flags, the reference node writes and syncs its log before it"
            " answers, and keeps its store in a database. It has the store in memory besides."
        )
    return [
        *(f"Not measured: {failure}" for failure in results.about["failures"]),
        *results.about.get("caveats", ()),
        *said,
    ]


def machine_of(results: Results) -> str:
    """What a reader has to know of the place and the time."""
    about = results.about
    begin, end = about["machine"]["begin"], about["machine"]["end"]
    versions = about["versions"]
    told = [f"; {target} says it is {version}" for target, version in versions["targets"].items() if version]
    return (
        f"{begin['at'][:10]}, {begin['cores']} cores, load average {begin['load'][0]:g} before and"
        f" {end['load'][0]:g} after, fdatasync of 4 KiB {about['machine']['fdatasync_ms']:g} ms;"
        f" {versions['platform']}, Python {versions['python']}, Gauntlet {versions['gauntlet']}"
        f" {versions['commit']}".rstrip()
        + "".join(told)
        + (BUSY if about["machine"].get("busy", 0) > 0.25 else "")
    )


def tables(results: Results) -> Iterator[Table]:
    """Of open loops they have all that were asked for, or the one that keeps the fastest target half busy."""
    for nodes, of_size in groupby(results.cells, lambda cell: cell.nodes):
        requests: list[Cell] = []
        once: list[Cell] = []
        for _, group in groupby(of_size, lambda cell: (cell.load, cell.sizes)):
            cells = list(group)
            requests += [cell for cell in cells if cell.callers]
            once += [cell for cell in cells if cell.once]
            if open_loops := [cell for cell in cells if cell.rate]:
                requests += open_loops if results.about.get("given_rates") else [_half(results, open_loops)]
        if requests:
            yield Table(nodes, False, rows(results, requests))
        if once:
            yield Table(nodes, True, rows(results, once))


def _half(results: Results, cells: Sequence[Cell]) -> Cell:
    """Of the rates that were measured most often, the nearest to half of the highest saturation."""
    half = max(_saturation(results, cells[0], target) for target in results.targets) / 2
    measured = Counter(sample.cell for sample in results.samples)
    return min(cells, key=lambda cell: (-measured[cell], abs(cell.rate - half)))


def _saturation(results: Results, like: Cell, target: str) -> float:
    """The highest planned rate of this load that the target kept up with: the median of the rounds."""
    units = units_of(like.load, Sizes(watchers=dict(like.sizes).get("watchers", 1)))
    highest: dict[int, float] = {}
    for sample in results.samples:
        if sample.target == target and (rate := sample.cell.rate) and sample.cell == replace(like, rate=rate):
            kept_up = sample.figures["rate"] >= KEEPS_UP * rate * units
            highest[sample.round] = max(highest.get(sample.round, 0.0), rate * kept_up)
    return median_low(highest.values() or [0.0])


def rows(results: Results, cells: Sequence[Cell]) -> list[Row]:
    names = _varied(results)
    found = []
    for cell in cells:
        first = True
        for target in results.targets:
            if results.of(cell, target):
                found.append(Row(cell, cell.words(names), target, first, _figures(results, cell, target)))
                first = False
    return found


def _figures(results: Results, cell: Cell, target: str) -> dict[str, str]:
    found = {
        name: _figure(name, spread.high if name in WORST else spread.middle)
        for name in FIGURES
        if (spread := results.figure(cell, target, name)) is not None
    }
    if cell.rate:
        found["saturation"] = _figure("rate", _saturation(results, cell, target))
    if target != results.targets[0] and (speed := results.speed(cell, target)):
        found[SPEED] = f"{speed}{_bound(results, cell, target)}"
    return found


def _bound(results: Results, cell: Cell, target: str) -> str:
    """What a speed beside the first target's must not stand without."""
    clients = (results.figure(cell, each, "busy") for each in (results.targets[0], target))
    return ", client at its limit" * any(each.middle > BOUND for each in clients if each)


def as_text(results: Results, width: int | None) -> str:
    """width: columns; what does not fit is left out."""
    parts = []
    for table in tables(results):
        columns = table.columns((*COLUMNS, *MORE))
        lines = _lines(table, columns)
        for name in reversed(DISPENSABLE):
            if width is not None and name in columns and max(map(len, lines)) > width:
                columns.remove(name)
                lines = _lines(table, columns)
        parts.append("\n".join([table.title, *lines]))
    return "\n\n".join([*parts, *results.about.get("caveats", ())])


def _lines(table: Table, columns: Sequence[str]) -> list[str]:
    lines = [["", "", *(head(name) for name in columns)]]
    lines += [
        [row.name if row.first else "", row.target, *(row.figures.get(name, "") for name in columns)]
        for row in table.rows
    ]
    widths = [max(len(line[column]) for line in lines) for column in range(len(lines[0]))]
    return [
        "  ".join(
            cell.ljust(wide) if column < 2 else cell.rjust(wide)
            for column, (cell, wide) in enumerate(zip(line, widths, strict=True))
        ).rstrip()
        for line in lines
    ]


def as_markdown(results: Results) -> str:
    """A whole page."""
    parts = [
        f"# Benchmarks: {title(results)}",
        f"Made by `{results.about['command']} --markdown FILE`.",
        machine_of(results) + ".",
    ]
    if len(results.targets) > 2:
        parts += [
            f"## {results.targets[0]} against the fastest of the others",
            "\n".join(_against_the_fastest(results)),
        ]
    for table in tables(results):
        columns = table.columns((*COLUMNS, *MORE))
        lines = [
            f"| | target | {' | '.join(head(name) for name in columns)} |",
            f"|---|---|{'---:|' * len(columns)}",
        ]
        lines += [
            f"| {row.name if row.first else ''} | {row.target} |"
            f" {' | '.join(row.figures.get(name, '') for name in columns)} |"
            for row in table.rows
        ]
        parts += [f"## {table.title}", "\n".join(lines)]
    parts += ["## How to read it", "\n".join(f"- {sentence}" for sentence in how_to_read(results))]
    return "\n\n".join(parts) + "\n"


def _against_the_fastest(results: Results) -> Iterator[str]:
    yield f"| | members | fastest other | speed of {results.targets[0]} |"
    yield "|---|---:|---|---:|"
    for table in tables(results):
        for cell, name in {row.cell: row.name for row in table.rows}.items():
            speeds = [
                (speed, other) for other in results.targets[1:] if (speed := results.speed(cell, other))
            ]
            if speeds:
                speed, other = max(speeds)
                what = f"{name}: p99" if cell.rate else name
                yield f"| {what} | {cell.nodes} | {other} | {speed.inverse()}{_bound(results, cell, other)} |"


def head(name: str) -> str:
    if name == SPEED:
        return SPEED
    figure = FIGURES[name]
    return f"{figure.title}, {figure.unit}" if figure.unit else figure.title


def _figure(name: str, value: float) -> str:
    if name in ("rate", "written", "memory", "busy", "errors"):
        return f"{value:,.0f}"
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def _varied(results: Results) -> set[str]:
    """The sizes that are not the same in all cells."""
    seen: dict[str, set[int]] = {}
    for cell in results.cells:
        for name, value in cell.sizes:
            seen.setdefault(name, set()).add(value)
    return {name for name, values in seen.items() if len(values) > 1}

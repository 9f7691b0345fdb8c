"""A benchmark's results: their file format, their medians, and ratios with confidence intervals.

A sample is the measurement of one cell (a combination of settings) on one target in one round. Ratios are
relative to the first target, and are taken within a round, where the machine's conditions were the same.
"""

from __future__ import annotations

import json
import zlib
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import groupby
from math import inf
from pathlib import Path
from statistics import median, median_low
from struct import error as StructError
from typing import Annotated, Any, Final, NamedTuple, Self

import msgspec
from gauntlet.harness.bench.background_loads_option import Span
from gauntlet.harness.bench.confidence_intervals import WIDEST, Spread, cost_error_rate, error_rate, paired
from gauntlet.harness.bench.generator_job import histogram
from gauntlet.harness.bench.histogram import supports
from gauntlet.harness.bench.request_loops import NEVER
from gauntlet.harness.bench.setting_combinations import KEEPS_UP, Cell, members
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records.format_versions import BASELINE_FORMAT, FIELD
from gauntlet.harness.text.redaction import redact
from porcupine.files import read_document
from porcupine.history import HistoryError

FORMAT: Final = BASELINE_FORMAT.version
PERCENTILES: Final = {"p50": 50.0, "p99": 99.0, "p99.9": 99.9, "max": 100.0}
WORST: Final = ("max", "errors")
NEVER_MS: Final = NEVER * 1000  # the latency of a request that was never served
CUT_SHORT: Final = "cut_short"  # a figure of a sample that the write budget ended: after how many seconds
CLIENT_BOUND: Final = 85  # per cent of a client's time
BUSY: Final = 0.25  # the share of all cores, before the first round, above which speeds are unreliable

Timeline = tuple[tuple[float, float], ...]
"""Latency over time, as pairs: seconds since the warm-up, and the longest latency in ms of the requests that
began then.
"""


_Finite = Annotated[float, msgspec.Meta(gt=-1e300, lt=1e300)]  # against NaN, nothing would be a regression


class _SavedCell(msgspec.Struct):
    load: str
    nodes: int
    sizes: dict[str, int]
    in_flight: int = 0
    rate: _Finite = 0.0
    beside: str = ""


class _SavedKind(msgspec.Struct):
    figures: dict[str, _Finite]
    latencies: str = ""


class _SavedSample(msgspec.Struct):
    cell: _SavedCell
    target: str
    round: int
    figures: dict[str, _Finite]
    latencies: str = ""
    errors: dict[str, int] = msgspec.field(default_factory=dict)
    timeline: list[tuple[_Finite, _Finite]] = []
    activities: list[tuple[str, _Finite]] = []
    kinds: dict[str, _SavedKind] = {}


class _Moment(msgspec.Struct):
    at: str
    cores: int
    load: Annotated[list[float], msgspec.Meta(min_length=1)]


class _Machine(msgspec.Struct):
    begin: _Moment
    end: _Moment
    fdatasync_ms: float
    busy: float = 0.0


class _Versions(msgspec.Struct):
    gauntlet: str
    python: str
    platform: str
    commit: str
    targets: dict[str, str]


class _About(msgspec.Struct):
    command: str
    versions: _Versions
    machine: _Machine
    rounds: int
    failures: list[str]
    seconds: float = 0.0
    caveats: list[str] = []
    members: dict[str, int] = {}


class _SavedResults(msgspec.Struct):
    """The schema of a file of saved benchmark results, such as a baseline."""

    about: dict[str, Any]
    targets: Annotated[list[str], msgspec.Meta(min_length=1)]
    samples: list[_SavedSample]

    def __post_init__(self) -> None:
        if strays := {sample.target for sample in self.samples} - set(self.targets):
            raise ValueError(f"a sample has the target {min(strays)!r}, which is not in `targets`")


class Kind(NamedTuple):
    """The metrics and latencies of one kind of request within a benchmark measurement: one of the operations
    that the load mixes, or a background load.
    """

    figures: Mapping[str, float]
    latencies: bytes


@dataclass(frozen=True)
class Sample:
    cell: Cell
    target: str
    round: int
    figures: Mapping[str, float]  # by the names in FIGURES
    latencies: bytes = b""  # a histogram of us
    errors: Mapping[str, int] = field(default_factory=dict)
    timeline: Timeline = ()
    activities: tuple[Span, ...] = ()
    kinds: Mapping[str, Kind] = field(default_factory=dict)

    @cached_property
    def count(self) -> int:
        """The number of latencies in the sample's histogram, or 0 if that cannot be decoded."""
        try:
            return histogram(self.latencies).get_total_count()
        except ValueError, zlib.error, StructError:
            return 0

    def to_json(self) -> dict[str, Any]:
        found: dict[str, Any] = {
            "cell": self.cell.to_json(),
            "target": self.target,
            "round": self.round,
            "figures": _rounded(self.figures),
        }
        if self.latencies:
            found["latencies"] = self.latencies.decode()
        if self.errors:
            found["errors"] = dict(self.errors)
        if self.timeline:
            found["timeline"] = self.timeline
        if self.activities:
            found["activities"] = self.activities
        if self.kinds:
            found["kinds"] = {
                name: {"figures": _rounded(kind.figures), "latencies": kind.latencies.decode()}
                for name, kind in self.kinds.items()
            }
        return found

    @classmethod
    def from_json(cls, value: Mapping[str, Any]) -> Self:
        return cls(
            Cell.from_json(value["cell"]),
            redact(value["target"]),
            value["round"],
            value["figures"],
            value.get("latencies", "").encode(),
            value.get("errors", {}),
            tuple((seconds, ms) for seconds, ms in value.get("timeline", ())),
            tuple(Span(*span) for span in value.get("activities", ())),
            {
                name: Kind(kind["figures"], kind["latencies"].encode())
                for name, kind in value.get("kinds", {}).items()
            },
        )


def _rounded(figures: Mapping[str, float]) -> dict[str, float]:
    return {name: float(f"{value:.6g}") for name, value in figures.items()}


class Figure(NamedTuple):
    title: str
    unit: str
    lower: bool  # is less better?


FIGURES: Final = {
    "rate": Figure("per second", "", lower=False),
    "saturation": Figure("keeps up with", "", lower=False),
    "p50": Figure("p50", "ms", lower=True),
    "p99": Figure("p99", "ms", lower=True),
    "p99.9": Figure("p99.9", "ms", lower=True),
    "max": Figure("max", "ms", lower=True),
    "cpu": Figure("CPU", "us", lower=True),
    "deferred": Figure("deferred CPU", "us", lower=True),
    "memory": Figure("memory", "MB", lower=True),
    "written": Figure("written", "B", lower=True),
    "syncs": Figure("syncs", "", lower=True),
    "client": Figure("client", "us", lower=True),
    "busy": Figure("client busy", "%", lower=True),
    "errors": Figure("errors", "", lower=True),
    "seconds": Figure("time", "s", lower=True),
}
"""The figures that a benchmark reports, by name. CPU, bytes and syncs are per request; memory is the peak."""


def in_digits(figure: str, value: float) -> str:
    """Formats the value of one of FIGURES for display."""
    if figure in PERCENTILES and value >= NEVER_MS / 2:  # The median of an even number of rounds is a mean.
        return "never"
    if figure in ("rate", "written", "memory", "busy", "errors"):
        return f"{value:,.0f}"
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


@dataclass(frozen=True)
class Results:
    about: Mapping[str, Any]  # the command, the machine, versions: what a reader has to know
    targets: Sequence[str]
    samples: Sequence[Sample]

    @cached_property
    def _samples(self) -> dict[tuple[Cell, str], list[Sample]]:
        found: dict[tuple[Cell, str], list[Sample]] = {}
        for sample in self.samples:
            found.setdefault((sample.cell, sample.target), []).append(sample)
        return found

    @property
    def was_busy(self) -> bool:
        """Whether other work kept the machine so busy that only the targets' CPU time can be compared."""
        return float(self.about.get("machine", {}).get("busy", 0)) > BUSY

    def size(self, nodes: int) -> str:
        """Returns the clusters' sizes in words, such as "3 members".

        An external cluster has its actual size, whatever `nodes` is.
        """
        running: Mapping[str, int] = self.about.get("members") or {}
        sizes = {running.get(target, nodes) for target in self.targets} or {nodes}
        if len(sizes) == 1:
            return members(sizes.pop())
        return " and ".join(members(running.get(target, nodes)) for target in self.targets)

    @cached_property
    def cells(self) -> list[Cell]:
        """All measured cells (combinations of settings), ordered by load, with closed loops before open
        ones.
        """
        found = dict.fromkeys(sample.cell for sample in self.samples)
        loads = list(dict.fromkeys((cell.load, cell.beside) for cell in found))
        return sorted(
            found,
            key=lambda cell: (
                cell.nodes,
                loads.index((cell.load, cell.beside)),
                cell.sizes,
                cell.rate,
                cell.callers,
                cell.kind,
            ),
        )

    @cached_property
    def compared(self) -> list[Cell]:
        """The cells (combinations of settings) for which a conclusion, such as "faster", is drawn.

        All closed loops are included. Of a load's open loops, these are all rates that the user gave, or else
        the one rate that keeps the fastest target half busy.
        """
        found: list[Cell] = []
        for _, group in groupby(self.cells, lambda cell: cell.series):
            cells = list(group)
            found += [cell for cell in cells if not cell.rate]
            if open_loops := [cell for cell in cells if cell.rate]:
                found += open_loops if self.about.get("given_rates") else [self._half(open_loops)]
        return found

    @cached_property
    def varied(self) -> set[str]:
        """The names of the size parameters, such as the value size, that were benchmarked with more than one
        value under the same kind of load.
        """
        seen: dict[tuple[str, str], set[int]] = {}
        for cell in self.cells:
            for name, value in cell.sizes:
                seen.setdefault((cell.load, name), set()).add(value)
        return {name for (_, name), values in seen.items() if len(values) > 1}

    @cached_property
    def by_kind(self) -> Results:
        """The benchmark's results broken down by kind of request, such as the reads and the writes of a mixed
        load.

        They cover the combinations of settings on which the targets are compared. Their confidence intervals
        are computed separately from those of the whole loads.
        """
        samples = [
            Sample(replace(sample.cell, kind=name), sample.target, sample.round, *kind)
            for sample in self.samples
            if sample.kinds and sample.cell in self.compared
            for name, kind in sample.kinds.items()
        ]
        return Results({**self.about, "given_rates": True}, self.targets, samples)

    def name_of(self, cell: Cell) -> str:
        """Returns a label for one combination of benchmark settings (`cell`), which distinguishes it from the
        others in these results.
        """
        if len({other.nodes for other in self.cells}) > 1:
            return f"{cell.words(self.varied)}, {members(cell.nodes)}"
        return cell.words(self.varied)

    def _half(self, cells: Sequence[Cell]) -> Cell:
        """Picks the fixed request rate at which to compare the targets: the one nearest to half of the
        highest rate that the best target kept up with.

        `cells` are benchmark configurations with different rates. Only those that were measured most often
        are considered.
        """
        half = max(self.saturation(cells[0], target) for target in self.targets) / 2
        measured = Counter(sample.cell for sample in self._planned())
        return min(cells, key=lambda cell: (-measured[cell], abs(cell.rate - half)))

    def _planned(self) -> list[Sample]:
        """Returns the measurements from the benchmark's planned rounds, each of which covers every
        combination of settings. Those from extra rounds are left out.
        """
        return [sample for sample in self.samples if sample.round <= self.about.get("rounds", inf)]

    def saturation(self, like: Cell, target: str) -> float:
        """Returns the highest scheduled request rate that the target kept up with, as the median of the
        benchmark's rounds.

        It considers the combinations of settings that differ from `like` only in their rate.
        """
        highest: dict[int, float] = {}
        for sample in self._planned():
            rate = sample.cell.rate
            if sample.target == target and rate and sample.cell == replace(like, rate=rate):
                kept_up = sample.figures.get("rate", 0) >= KEEPS_UP * rate * like.units
                highest[sample.round] = max(highest.get(sample.round, 0.0), rate if kept_up else 0.0)
        return median_low(highest.values() or [0.0])

    def of(self, cell: Cell, target: str) -> list[Sample]:
        return self._samples.get((cell, target), [])

    def values(self, cell: Cell, target: str, name: str) -> list[float]:
        return [sample.figures[name] for sample in self.of(cell, target) if name in sample.figures]

    def figure(self, cell: Cell, target: str, name: str) -> Spread | None:
        """Returns the median and the range of the figure `name` over the rounds, or None if it was not
        measured.
        """
        return Spread.of(values) if (values := self.values(cell, target, name)) else None

    def shown(self, cell: Cell, target: str, name: str) -> float | None:
        """Returns the value to display for the metric `name`, such as p99, under one combination of settings
        (`cell`).

        That is the median of the benchmark's rounds, or the worst round for the metrics "max" and "errors".
        Returns None if the metric was not measured, or is a percentile of too few latencies.
        """
        if (spread := self.figure(cell, target, name)) is None or name in WORST:
            return spread and spread.high
        if name in PERCENTILES:
            counts = [sample.count for sample in self.of(cell, target) if sample.latencies]
            if counts and not supports(median(counts), PERCENTILES[name]):
                return None
        return spread.middle

    def ratios(self, cell: Cell, target: str, name: str) -> list[float]:
        """Returns the target's figure divided by the first target's, for each round that measured both."""
        first = {sample.round: sample.figures.get(name) for sample in self.of(cell, self.targets[0])}
        return [
            sample.figures[name] / base
            for sample in self.of(cell, target)
            if name in sample.figures and (base := first.get(sample.round))
        ]

    def bounded_ratios(self, cell: Cell, target: str, name: str) -> list[float]:
        """Returns the target's figure divided by the first target's, for each round. If only one of the two
        served any request, the finite limit WIDEST or its inverse replaces a ratio of infinity or 0.
        """
        ratios = [max(ratio, 1 / WIDEST) for ratio in self.ratios(cell, target, name)]
        if name == "rate":
            served = {sample.round for sample in self.of(cell, target) if sample.figures.get(name)}
            ratios += [WIDEST] * len(served & self.idle_rounds(cell, self.targets[0]))
        return ratios

    def idle_rounds(self, cell: Cell, target: str) -> set[int]:
        """Returns the rounds in which the target served nothing."""
        return {sample.round for sample in self.of(cell, target) if sample.figures.get("rate") == 0}

    def ratio(self, cell: Cell, target: str, name: str, early: bool = False) -> Spread | None:
        """Returns the metric `name` of `target` divided by that of the benchmark's first target, with its
        confidence interval, for one combination of settings (`cell`).

        `early` gives the wider interval that decides whether the cell needs no more rounds of measurement.
        Returns None if no round measured both targets.
        """
        if not (ratios := self.bounded_ratios(cell, target, name)):
            return None
        others = len(self.targets) - 1
        if name == self.speed_figure(cell):
            error = error_rate(len(self.compared) * others, len(ratios) if early else 0)
        else:
            error = cost_error_rate(self._cost_count * others)
        return paired(ratios, error, self._resolution(cell, target) if name == "rate" else 0.0)

    def _resolution(self, cell: Cell, target: str) -> float:
        """Returns the relative rounding error in the ratio of `target`'s throughput to the first target's,
        which arises because a measurement has a limited length.

        Concurrent clients that are answered together finish in batches, one per latency, and a measurement
        counts only whole batches. Two such roundings differ with a standard deviation of 0.4 batches.
        """
        waits = [ms for name in (self.targets[0], target) for ms in self.values(cell, name, "p50")]
        return 0.4 * median(waits or [0.0]) / 1000 / (self.about.get("seconds") or inf)

    def speed(self, cell: Cell, target: str, early: bool = False) -> Spread | None:
        """Returns how many times as fast `target` was as the benchmark's first target, with the confidence
        interval, for one combination of settings (`cell`).

        `early` gives the wider interval that decides whether more rounds of measurement are needed.
        """
        ratio = self.ratio(cell, target, name := self.speed_figure(cell), early)
        return ratio.inverse() if ratio and FIGURES[name].lower else ratio

    def speed_figure(self, cell: Cell) -> str:
        """Returns the name of the metric that stands for speed when targets are compared under one
        combination of benchmark settings (`cell`).

        For a load at a fixed rate it is p99, or p50 if there are too few latencies for p99. If the first
        target refuses too many requests to have a p99, it is the rate of the requests that were served.
        """
        if cell.kind:  # Its rate only follows its share of the load.
            return "p50"
        if not cell.rate:
            return "seconds" if cell.once else "rate"
        p99 = self.shown(cell, self.targets[0], "p99")
        if self.is_never_served(cell, self.targets[0], "p99"):
            return "rate"
        return "p50" if p99 is None else "p99"

    def is_never_served(self, cell: Cell, target: str, name: str) -> bool:
        """Returns whether the target refused so many requests in most rounds that the latency percentile
        `name` falls on a request that was never served.
        """
        values = self.values(cell, target, name)
        return name in PERCENTILES and bool(values) and median_low(values) >= NEVER_MS

    def cost_figures(self, cell: Cell) -> list[str]:
        """Returns the names of the metrics, such as "cpu" and "memory", on which a benchmark compares its
        targets besides speed, for one combination of settings (`cell`). For each, less is better.
        """
        names = ["p99", "cpu", "memory"]
        if cell.beside or cell.once:  # One long stall may hold up too few requests to show in p99.
            names.insert(1, "max")
        if cell.beside:
            names.append("seconds")
        speed = self.speed_figure(cell)
        return [name for name in names if name != speed and self.values(cell, self.targets[0], name)]

    @cached_property
    def _cost_count(self) -> int:
        return sum(len(self.cost_figures(cell)) for cell in self.compared)

    def check_about(self, path: Path) -> None:
        """Raises HarnessError if the benchmark results that were loaded from `path` lack metadata that the
        tables and HTML pages need.

        Results that serve only as a baseline for a comparison need none of it.
        """
        try:
            msgspec.convert(self.about, _About, strict=False)
        except msgspec.ValidationError as error:
            raise HarnessError(f"{path} holds no whole benchmark: in `about`: {error}") from error

    def save(self, path: Path) -> None:
        lines = ",\n".join(json.dumps(sample.to_json()) for sample in self.samples)
        head = json.dumps({"format": FORMAT, "about": self.about, "targets": list(self.targets)}, indent=1)
        path.write_text(f'{head[:-2]},\n "samples": [\n{lines}\n ]\n}}\n', encoding="utf-8")

    @classmethod
    def load(cls, path: Path) -> Self:
        try:
            found = read_document(path, json.loads)
            BASELINE_FORMAT.check({FIELD: found["format"]}, path)
            found = msgspec.to_builtins(msgspec.convert(found, _SavedResults, strict=False))
            return cls(
                found["about"],
                list(map(redact, found["targets"])),
                [Sample.from_json(each) for each in found["samples"]],
            )
        except OSError as error:
            raise HarnessError(f"{path} cannot be read: {error.strerror}") from error
        except (HistoryError, msgspec.ValidationError) as error:
            raise HarnessError(f"{path} holds no benchmark: {error}") from error
        except json.JSONDecodeError as error:
            raise HarnessError(f"{path} holds no benchmark: it is not JSON ({error})") from error
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            raise HarnessError(f"{path} holds no benchmark: gauntlet bench --save writes one") from error

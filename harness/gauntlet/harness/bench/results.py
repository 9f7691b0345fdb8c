"""What was measured, as a file, and what follows from it: medians, ratios with their spread, regressions.

A sample is one cell on one target in one round. Ratios are taken within a round, where the machine was the
same, and to the first target.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from statistics import median
from typing import Annotated, Any, Final, NamedTuple, Self

import msgspec
from gauntlet.harness.bench.cells import Cell
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records.formats import BASELINE_FORMAT, FIELD
from gauntlet.harness.redaction import redact
from porcupine.files import read_document
from porcupine.history import HistoryError

FORMAT: Final = BASELINE_FORMAT.version
PERCENTILES: Final = {"p50": 50.0, "p99": 99.0, "p99.9": 99.9, "max": 100.0}


_Finite = Annotated[float, msgspec.Meta(gt=-1e300, lt=1e300)]  # against NaN, nothing would be a regression


class _SavedCell(msgspec.Struct):
    load: str
    nodes: int
    sizes: dict[str, int]
    in_flight: int = 0
    rate: _Finite = 0.0


class _SavedSample(msgspec.Struct):
    cell: _SavedCell
    target: str
    round: int
    figures: dict[str, _Finite]
    latencies: str = ""
    errors: dict[str, int] = msgspec.field(default_factory=dict)


class _SavedResults(msgspec.Struct):
    """The schema of a baseline."""

    about: dict[str, Any]
    targets: Annotated[list[str], msgspec.Meta(min_length=1)]
    samples: list[_SavedSample]

    def __post_init__(self) -> None:
        if strays := {sample.target for sample in self.samples} - set(self.targets):
            raise ValueError(f"a sample has the target {min(strays)!r}, which is not in `targets`")


@dataclass(frozen=True, slots=True)
class Sample:
    cell: Cell
    target: str
    round: int
    figures: Mapping[str, float]  # by the names in FIGURES
    latencies: bytes = b""  # a histogram of us
    errors: Mapping[str, int] = field(default_factory=dict)

    def to_json(self) -> dict[str, Any]:
        found: dict[str, Any] = {
            "cell": self.cell.to_json(),
            "target": self.target,
            "round": self.round,
            "figures": {name: float(f"{value:.6g}") for name, value in self.figures.items()},
        }
        if self.latencies:
            found["latencies"] = self.latencies.decode()
        if self.errors:
            found["errors"] = dict(self.errors)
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
        )


class Figure(NamedTuple):
    title: str
    unit: str
    lower: bool  # is less better?
    judged: bool  # against a baseline


FIGURES: Final = {
    "rate": Figure("per second", "", lower=False, judged=True),
    "saturation": Figure("keeps up with", "", lower=False, judged=False),
    "p50": Figure("p50", "ms", lower=True, judged=False),
    "p99": Figure("p99", "ms", lower=True, judged=True),
    "p99.9": Figure("p99.9", "ms", lower=True, judged=False),
    "max": Figure("max", "ms", lower=True, judged=False),
    "cpu": Figure("CPU", "us", lower=True, judged=True),
    "memory": Figure("memory", "MB", lower=True, judged=False),
    "written": Figure("written", "B", lower=True, judged=False),
    "syncs": Figure("syncs", "", lower=True, judged=False),
    "client": Figure("client", "us", lower=True, judged=False),
    "busy": Figure("client busy", "%", lower=True, judged=False),
    "errors": Figure("errors", "", lower=True, judged=False),
    "seconds": Figure("time", "s", lower=True, judged=True),
}
"""CPU, bytes and syncs are for one request; memory is the most there was."""


class Spread(NamedTuple):
    """Of the rounds."""

    middle: float
    low: float
    high: float

    @classmethod
    def of(cls, values: Iterable[float]) -> Self:
        found = sorted(values)
        return cls(median(found), found[0], found[-1])

    def inverse(self) -> Spread:
        return Spread(1 / self.middle, 1 / self.high, 1 / self.low)

    def __str__(self) -> str:
        return f"{self.middle:.2f} ({self.low:.2f}-{self.high:.2f})"


@dataclass(frozen=True, slots=True)
class Results:
    about: Mapping[str, Any]  # the command, the machine, versions: what a reader has to know
    targets: Sequence[str]
    samples: Sequence[Sample]

    @property
    def cells(self) -> list[Cell]:
        """In the order of the loads; of each the closed loops first, then the open ones."""
        found = dict.fromkeys(sample.cell for sample in self.samples)
        loads = list(dict.fromkeys(cell.load for cell in found))
        return sorted(
            found, key=lambda cell: (cell.nodes, loads.index(cell.load), cell.sizes, cell.rate, cell.callers)
        )

    def of(self, cell: Cell, target: str) -> list[Sample]:
        return [sample for sample in self.samples if sample.cell == cell and sample.target == target]

    def figure(self, cell: Cell, target: str, name: str) -> Spread | None:
        values = [sample.figures[name] for sample in self.of(cell, target) if name in sample.figures]
        return Spread.of(values) if values else None

    def ratio(self, cell: Cell, target: str, name: str) -> Spread | None:
        """To the first target."""
        first = {sample.round: sample.figures.get(name) for sample in self.of(cell, self.targets[0])}
        ratios = [
            sample.figures[name] / base
            for sample in self.of(cell, target)
            if name in sample.figures and (base := first.get(sample.round))
        ]
        return Spread.of(ratios) if ratios else None

    def speed(self, cell: Cell, target: str) -> Spread | None:
        """How many times as fast as the first target: by rate, by p99 in an open loop, else by time."""
        name = "seconds" if cell.once else "p99" if cell.rate else "rate"
        ratio = self.ratio(cell, target, name)
        if ratio is None or not ratio.low:
            return None
        return ratio.inverse() if FIGURES[name].lower else ratio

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


class Regression(NamedTuple):
    cell: Cell
    target: str
    figure: str
    before: Spread
    now: Spread

    @property
    def worse(self) -> float:
        """By how much: 0.25 is a quarter of what it was."""
        more = self.now.middle / self.before.middle - 1 if self.before.middle else 1.0
        return more if FIGURES[self.figure].lower else -more

    @property
    def sure(self) -> bool:
        """Is every round worse than any before? Else it may be chance."""
        return (
            self.now.low > self.before.high if FIGURES[self.figure].lower else self.now.high < self.before.low
        )


def judged_targets(before: Results, now: Results) -> Sequence[str]:
    """All, or all but the first where both have the same one and others beside it."""
    together = len(now.targets) > 1 and now.targets[0] == before.targets[0]
    return now.targets[together:]


def regressions(before: Results, now: Results, threshold: float) -> list[Regression]:
    """What is worse than it was by more than the threshold, in the median of the rounds. So are errors in
    every round where there were none.

    Where there are several targets in both, ratios to the first are compared, which hold on another machine
    too, and the first is not judged. One target alone is held against its own figures.
    """
    judged = judged_targets(before, now)
    together = now.targets[0] not in judged
    found = []
    for cell in now.cells:
        for target in judged:
            old, new = before.figure(cell, target, "errors"), now.figure(cell, target, "errors")
            if old and new and not old.high and new.low:
                found.append(Regression(cell, target, "errors", old, new))
            for name, figure in FIGURES.items():
                if not figure.judged or (name == "rate" and cell.rate) or (name == "p99" and not cell.rate):
                    continue
                look = Results.ratio if together else Results.figure
                old, new = look(before, cell, target, name), look(now, cell, target, name)
                if old is None or new is None or not old.middle:
                    continue
                regression = Regression(cell, target, name, old, new)
                if regression.worse > threshold:
                    found.append(regression)
    return found

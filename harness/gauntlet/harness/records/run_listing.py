"""Finds the runs below a folder, and makes a short summary of each.

A run is a directory with a plan.json, at any depth, since pytest and clusters under test keep their runs in
subfolders. A run without a verdict is listed as running (or killed), failed, not judged or broken.
"""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from math import isfinite
from pathlib import Path
from typing import Any

import msgspec
from gauntlet.harness.errors import HarnessError, printable
from gauntlet.harness.plan import UNLIMITED, load_of, tested_of
from gauntlet.harness.records.rundir import (
    EPOCHS,
    FAILED,
    RUNNING,
    RunDirectory,
    RunDirectoryError,
    RunFormatError,
)
from gauntlet.harness.records.schema import Results, results_of
from gauntlet.harness.settings.target_spec import TargetSpec

BROKEN, NOT_JUDGED = "broken", "not judged"
A_HUNT, HUNT_FILE = "hunt", "hunt.json"  # the state of such a folder, and what marks it
UNSUPPORTED = "unsupported"  # of a format that this release cannot read


@dataclass(frozen=True, slots=True)
class RunSummary:
    """A short summary of one run, for lists of runs. Numbers that the run did not record are None.

    `state` is the verdict, or the status of a run that has none. `about` explains it in a sentence.
    """

    path: Path
    state: str
    about: str = ""
    started: str = ""  # ISO 8601, UTC
    target: str = ""
    workload: str = ""
    faults: str = ""
    seed: int | None = None
    duration: float | None = None  # seconds of load, as planned
    operations: int | None = None
    service: Mapping[str, Any] = field(default_factory=dict)  # of `gauntlet.checkers.service.stats`
    test: str = ""  # the pytest test that made it
    tested: str = ""  # the target with its version and any mutant

    @property
    def short_target(self) -> str:
        return self.tested or TargetSpec.parse(self.target).short

    def to_json(self) -> dict[str, Any]:
        return dict(msgspec.to_builtins(self, enc_hook=str))


def find_runs(folder: Path) -> list[RunSummary]:
    """Returns a summary of each run below the folder, oldest first. Raises HarnessError if there is no such
    folder.
    """
    if not folder.is_dir():
        raise HarnessError(f"{folder} is not a folder; `gauntlet run` makes gauntlet-runs")
    return oldest_first(map(summary, _directories(folder)))


def oldest_first(runs: Iterable[RunSummary]) -> list[RunSummary]:
    return sorted(runs, key=lambda run: (run.started, run.path))


def _directories(folder: Path) -> Iterator[Path]:
    """Yields the run directories at or below the folder, and its direct subfolders that hold a hunt or a run
    without a plan.json.
    """
    if RunDirectory(folder).plan_file.exists():
        yield folder
        return
    for child in sorted(folder.iterdir()):
        if child.is_dir():
            runs = list(_runs_below(child))
            yield from runs
            remains = not runs and any(child.rglob(f"{RunDirectory(child).history_file.name}*"))
            if remains or (child / HUNT_FILE).exists():
                yield child


def _runs_below(folder: Path) -> Iterator[Path]:
    for path, folders, files in os.walk(folder):
        if "plan.json" in files:
            folders[:] = (name for name in folders if name != EPOCHS)
            yield Path(path)


def summary(path: Path) -> RunSummary:
    """Returns the summary of a run directory. For a hunt or an unreadable directory, the summary's state says
    that.
    """
    run = RunDirectory(path)
    if (path / HUNT_FILE).exists():
        return RunSummary(path, A_HUNT, "its own index.html has its findings and all its runs")
    if not run.plan_file.exists():
        return RunSummary(path, BROKEN, "no run: it has no plan.json")
    try:
        plan = run.read_plan()
        results = results_of(run)
    except RunDirectoryError as error:
        state = UNSUPPORTED if isinstance(error, RunFormatError) else BROKEN
        return RunSummary(path, state, str(error).removeprefix(f"{path}/"))
    state, about = _outcome(plan, results)
    stats = results.stats if results else {}
    faults = str(plan.get("phases") or plan.get("faults", ""))
    if plan.get("scripted") and results:
        faults = ",".join(results.faults.get("by_name", ())) or faults
    duration = plan.get("duration")
    if (
        duration == UNLIMITED
        or plan.get("scripted")
        or (isinstance(duration, float) and not isfinite(duration))
    ):
        duration = None
    return RunSummary(
        path,
        state,
        printable(about),
        str(plan.get("started", "")),
        str(plan.get("target", "")),
        load_of(plan),
        faults,
        plan.get("seed"),
        duration,
        stats.get("operations"),
        stats.get("service") or {},
        printable(str(plan.get("test", ""))),
        printable(tested_of(plan)),
    )


def _outcome(plan: Mapping[str, Any], results: Results | None) -> tuple[str, str]:
    if results is not None and results.error and results.verdict != "invalid":
        return FAILED, results.error
    if results is not None:
        why, reason = results.explanation or {}, results.undecided and results.undecided.reason
        names = list(results.left_out)
        more = f" and {len(names) - 3} more" if len(names) > 3 else ""
        left_out = f"faults left out: {', '.join(names[:3])}{more}" if names else ""
        reason = reason or results.failed_command
        said = reason or why.get("headline") or why.get("label"), results.suppressed, left_out
        return results.verdict.value, "; ".join(filter(None, (*said, *results.caveats)))
    if plan.get("state") == FAILED:
        return FAILED, str(plan.get("error", "no reason given"))
    if plan.get("state") == RUNNING:
        return RUNNING, "it has not ended, or was killed"
    return NOT_JUDGED, "gauntlet recheck checks it"

"""Turns a history into the data for the report's charts.

The history comes from a run directory, or from operations of any other format.

A page has at most `MOST_BYTES`, so that it opens at once. If there are more ok operations than `OK_POINTS`,
all of them are counted in a grid of time and latency, and only the slowest and the contradicting ones are
also drawn as points. Operations that were not plainly ok are points, up to a limit that a normal run does not
reach. Rates, counts and quantiles cover all operations, and the page says what was left out. A history is
held in columns of numbers, and an operation's full record is fetched again when it is drawn, so a million
operations need about 80 MB.
"""

from __future__ import annotations

import math
from array import array
from collections.abc import Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from gauntlet.checkers.etcd.watches import Watcher
from gauntlet.checkers.explain.diagnosis import Diagnosis
from gauntlet.checkers.explain.story import describe, subject
from gauntlet.checkers.run import Process, Run
from gauntlet.checkers.verdict import Explanation, first_explanation
from gauntlet.harness.analysis.diagnosis import DIAGNOSIS, diagnosis_in
from gauntlet.harness.analysis.load_run_directory import history_of, scenario_clients
from gauntlet.harness.analysis.log_lines_on_timeline import Logs, read_logs
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import (
    FaultRecord,
    Members,
    Results,
    faults_of,
    members_of,
    results_of,
    sharp_phases_of,
)
from porcupine.history import Operation

Record = dict[str, Any]

MOST_BYTES = 5_000_000
OK_POINTS = 5_000
OTHER_POINTS = 5_000
SLOWEST_KEPT = 200
CELL_COLUMNS = 320  # pieces of the time; of the latency there are `CELLS_PER_DECADE`
CELLS_PER_DECADE = 8
RATE_BINS = 240
DENSITY_BINS = 1_200
LEAST_BIN_NS = 500_000_000
LEAST_DURATION_NS = 1_000  # In simulated time, a call that fails at once still takes a few ns.
OUTCOMES = ("ok", "failed", "unknown")
COUNTED_NS = 1_000_000  # how long a line or an event is drawn where a history has no clock times
LONGEST_NAME = 60  # characters of a key in the charts


class Names:
    """Assigns a small integer to each distinct text, so that repeated texts are stored only once."""

    def __init__(self) -> None:
        self.known: dict[Any, int] = {}

    def number(self, text: Hashable) -> int:
        return self.known.setdefault("" if text is None else text, len(self.known))

    def listed(self) -> list[Any]:
        return list(self.known)


class Log:
    """The operations of a history, stored compactly in columns in the order of their calls. Times are ns.

    `record(i)` returns the details of one operation.
    """

    def __init__(self, operations: Sequence[Operation], counted: bool = False, begin_ns: int = 0) -> None:
        """Builds the columns. `counted` means that the operations' times are line or event numbers rather
        than ns.
        """
        self.begin_ns = begin_ns
        every = self._operations = sorted(operations, key=lambda each: each.call_time_ns)
        scale = COUNTED_NS if counted else 1
        self.call = array("q", (each.call_time_ns * scale for each in every))
        self.end = array("q", ((each.return_time_ns or each.call_time_ns) * scale for each in every))
        self.id = array("q", (each.id for each in every))
        self.returned = bytes(each.return_time_ns is not None for each in every)
        self.outcome = bytes(OUTCOMES.index(each.outcome.value) for each in every)
        self.op, self.ops = _column(subject(each)[0] for each in every)
        self.key, self.keys = _column(subject(each)[1] for each in every)
        self.member, self.members = _column(str(each.tags.get("member", "") or "") for each in every)
        self.client, self.clients = _column(each.client for each in every)
        self.processes: Mapping[Hashable, Process] = {}  # by client, of an application
        self.watches: Sequence[Watcher] = ()  # of a scenario's test
        self.error, self.errors = _column(_error_text(each.tags.get("error")) for each in every)

    @classmethod
    def of(cls, run: Run) -> Log:
        log = cls(run.history, begin_ns=run.begin_ns)
        log.processes = run.processes
        if run.scenario is not None:
            log.watches = [watcher for watcher in run.watches if watcher.client in run.scenario.own]
        return log

    def __len__(self) -> int:
        return len(self.call)

    def record(self, index: int) -> Record:
        operation = self._operations[index]
        return {
            "client": operation.client,
            "member": operation.tags.get("member"),
            "key": subject(operation)[1],
            "call_ns": self.call[index],
            "return_ns": self.end[index] if self.returned[index] else None,
            "outcome": operation.outcome.value,
            "text": describe(operation),
        }

    def until(self, index: int, end_ns: int) -> int:
        """Returns when the operation at `index` returned, or `end_ns` if it never did."""
        return self.end[index] if self.returned[index] else end_ns

    def has_duration(self, index: int) -> bool:
        """Returns False for a message on a stream, and for a call that never returned or took no time."""
        return self.end[index] - self.call[index] >= LEAST_DURATION_NS

    def indices(self, ids: Iterable[int]) -> list[int]:
        wanted = set(ids)
        return [index for index, number in enumerate(self.id) if number in wanted] if wanted else []


def _column(values: Iterable[object]) -> tuple[Sequence[int], Names]:
    names = Names()
    return array(
        "l", (names.number(each if isinstance(each, int | None) else str(each)) for each in values)
    ), names


@dataclass(slots=True)
class RunFiles:
    """The data of a run or a saved history that a report shows. Missing optional files give empty values.

    `unit` names what the times count, or is empty if they are clock times.
    """

    path: Path
    plan: Record
    results: Results
    faults: list[FaultRecord]
    leaders: list[Record]
    history: Log
    unit: str = ""
    source: Record = field(default_factory=dict)
    """The file, format and model, if the report is of a saved history rather than a run."""
    members: Members = field(default_factory=Members)
    logs: Logs = field(default_factory=Logs)
    end_ns: int = 0
    """The time at which the last operation or fault ended."""
    begin_ns: int = 0
    """The time at which the charts begin. It is above 0 for a later epoch, which uses the clock of its long
    run.
    """
    diagnosis: Diagnosis | None = None
    sharp_phases: list[FaultRecord] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.begin_ns, last = self.history.begin_ns, max(self.history.end, default=1)
        during = (
            fault
            for fault in self.faults
            if not fault.carried or (fault.start_ns < last and (fault.end_ns or 0) > self.begin_ns)
        )
        self.faults = sorted(during, key=lambda fault: fault.start_ns)
        self.end_ns = max([last, *(fault.end_ns or 0 for fault in self.disturbances)])

    @property
    def disturbances(self) -> list[FaultRecord]:
        """All that was done to disturb the cluster, in the order in which it began: the faults, and the
        moments in which one member was slightly slowed to expose races (sharp phases).
        """
        return sorted([*self.faults, *self.sharp_phases], key=lambda record: record.start_ns)

    @property
    def span_ns(self) -> int:
        return self.end_ns - self.begin_ns

    def explanation(self) -> Explanation | None:
        """Returns the explanation of why the run is invalid, or None if there is none."""
        return self.results.explanation or first_explanation(self.results.deciding_checks)


def load_run(path: Path, history: Log | None = None) -> RunFiles:
    """Reads a run directory for its report. Raises RunDirectoryError, with a one-line message, if it is
    unreadable.
    """
    run = RunDirectory(path)
    plan, results = run.read_plan(), results_of(run) or Results()
    records = plan, results, faults_of(run), run.leaders()
    members = members_of(run)
    if history is None:
        read = history_of(run)
        read.scenario = scenario_clients(members, read)
        history = Log.of(read)
        del read
    return RunFiles(
        path,
        *records,
        history,
        members=members,
        logs=read_logs(path, members),
        diagnosis=diagnosis_in({DIAGNOSIS: results.diagnosis}),
        sharp_phases=sharp_phases_of(run),
    )


def points(run: RunFiles, marked: Iterable[int], share: int = 1) -> Record:
    """Returns the points of the latency scatter plot, in columns. Operations without a duration are left out.

    `marked` are the IDs of operations that must be drawn. `share` divides the usual number of points. In the
    result, times are microseconds, and call times and IDs are stored as differences from the previous point.
    Its entry `cells` counts the ok operations in a grid if not all of them are points.
    """
    log = run.history
    kept, whole = _sample(log, set(log.indices(marked)), share)
    names = {name: Names() for name in ("ops", "members", "clients", "keys", "errors")}
    columns: dict[str, list[int]] = {name: [] for name in ("t", "d", "o", "p", "m", "c", "k", "e", "id")}
    texts = {
        "ops": ("p", log.op, log.ops.listed()),
        "members": ("m", log.member, log.members.listed()),
        "clients": ("c", log.client, log.clients.listed()),
        "keys": ("k", log.key, log.keys.listed()),
        "errors": ("e", log.error, log.errors.listed()),
    }
    last_time = last_id = 0
    for index in kept:
        time, number = log.call[index] // 1000, log.id[index]
        columns["t"].append(time - last_time)
        columns["d"].append(max(1, (log.end[index] - log.call[index]) // 1000))
        columns["o"].append(log.outcome[index])
        columns["id"].append(number - last_id)
        for name, (column, numbers, listed) in texts.items():
            columns[column].append(names[name].number(str(listed[numbers[index]])[:LONGEST_NAME]))
        last_time, last_id = time, number
    timed = bytes(outcome for index, outcome in enumerate(log.outcome) if log.has_duration(index))
    all_ok = timed.count(0)
    shown_ok = sum(1 for outcome in columns["o"] if outcome == 0)
    return {
        "columns": columns,
        "names": {name: known.listed() for name, known in names.items()},
        "cells": None if whole else _cells(run),
        "shown": {
            "ok": shown_ok,
            "all_ok": all_ok,
            "other": len(kept) - shown_ok,
            "all_other": len(timed) - all_ok,
            "without_duration": len(log) - len(timed),
        },
    }


def _error_text(error: object) -> str:
    if not isinstance(error, Mapping):
        return ""
    return f"{error.get('code', '')}: {error.get('message', '')}"[:160]


def _sample(log: Log, marked: set[int], share: int) -> tuple[list[int], bool]:
    """Chooses the operations to draw in the latency scatter plot. Returns their indices, and whether all ok
    operations are among them.

    `marked` are the indices of operations that must be drawn. `share` divides the usual number of points.
    """
    ok = [index for index, outcome in enumerate(log.outcome) if outcome == 0 and log.has_duration(index)]
    other = [index for index, outcome in enumerate(log.outcome) if outcome != 0 and log.has_duration(index)]
    whole = len(ok) <= OK_POINTS // share
    if not whole:
        ok = sorted(ok, key=lambda index: log.call[index] - log.end[index])[:SLOWEST_KEPT]
    return sorted({*ok, *_even(other, OTHER_POINTS // share), *filter(log.has_duration, marked)}), whole


def _cells(run: RunFiles) -> Record:
    """Counts all ok operations in a grid of call time and latency, for a heat map. The latency steps are
    logarithmic.
    """
    log, width = run.history, run.span_ns // CELL_COLUMNS + 1
    counts: dict[tuple[int, int], int] = {}
    for index, (outcome, call, end) in enumerate(zip(log.outcome, log.call, log.end, strict=True)):
        if outcome == 0 and log.has_duration(index):
            cell = call // width, int(math.log10(max(1, (end - call) // 1000)) * CELLS_PER_DECADE)
            counts[cell] = counts.get(cell, 0) + 1
    return {
        "width_us": width / 1000,
        "per_decade": CELLS_PER_DECADE,
        "cells": [[column, row, count] for (column, row), count in sorted(counts.items())],
    }


def _even(indices: Sequence[int], bound: int) -> Sequence[int]:
    if len(indices) <= bound:
        return indices
    step = len(indices) / bound
    return [indices[int(number * step)] for number in range(bound)]


def rates(run: RunFiles) -> Record:
    """Returns the responses per second for each outcome, by time of return, in bins of at least half a
    second.
    """
    log, begin = run.history, run.begin_ns
    width = max(LEAST_BIN_NS, -(-run.span_ns // RATE_BINS))
    bins = [[0] * (run.span_ns // width + 1) for _ in OUTCOMES]
    for outcome, at in zip(log.outcome, log.end, strict=True):
        if at >= begin:
            bins[outcome][(at - begin) // width] += 1
    per_second = 1e9 / width
    return {
        "width_us": width // 1000,
        **{
            outcome: [round(value * per_second, 1) for value in bins[number]]
            for number, outcome in enumerate(OUTCOMES)
        },
    }


def density(run: RunFiles) -> Record:
    """Returns a histogram of the operations' call times, in equal bins from the start of the charts."""
    width = max(1000, -(-(run.span_ns + 1) // DENSITY_BINS))
    counts = [0] * (run.span_ns // width + 1)
    for at in run.history.call:
        if at >= run.begin_ns:
            counts[(at - run.begin_ns) // width] += 1
    return {"width_us": width / 1000, "counts": counts}


def leader_spans(run: RunFiles) -> list[Record]:
    """Returns the intervals in which each member was the leader. A sample holds until the next one that
    differs.
    """
    spans: list[Record] = []
    samples = sorted(
        (sample for sample in run.leaders if isinstance(sample.get("at_ns"), int)),
        key=lambda sample: sample["at_ns"],
    )
    for sample in samples:
        member, term, at = sample.get("member"), sample.get("term"), sample["at_ns"] // 1000
        if spans and (spans[-1]["member"], spans[-1]["term"]) == (member, term):
            continue
        if spans:
            spans[-1]["to"] = at
        spans.append({"from": at, "to": run.end_ns // 1000, "member": member, "term": term})
    return spans


def fault_spans(run: RunFiles) -> list[Record]:
    """Returns the faults' intervals for the charts' bands. A fault that never ended lasts to the end of the
    run.
    """
    return [
        {
            "id": fault.id,
            "words": fault.words,
            "kind": fault.kind,
            "from": fault.since_ns // 1000,
            "to": (fault.end_ns or run.end_ns) // 1000,
            "refused": bool(fault.evidence.refused),
            "took_effect": fault.evidence.took_effect,
            "unplanned": fault.unplanned,
        }
        for fault in run.disturbances
    ]

"""Saved histories of any known format, for any model or checker: what `gauntlet check` reads and judges.

A *model* here is one of three things:

- a checker of `gauntlet.checkers`, by its name; of set, counter and queue too, which look for an order where
  their rules are not exact;
- any other model of `porcupine.models`, or anybody's: searched, with an order or a contradiction as
  certificate;
- ``run``: the checkers that a run's own workload names. Only for run directories.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import islice
from operator import attrgetter
from pathlib import Path
from typing import Any, Final, TypeVar

from gauntlet.checkers import certificates, history, txn
from gauntlet.checkers.history import Run
from gauntlet.checkers.objects import LOCATE
from gauntlet.checkers.registry import CHECKERS, cost, find, installed, judge_one
from gauntlet.checkers.registry import judge as judge_run
from gauntlet.checkers.robustness import operations, watches
from gauntlet.checkers.story import explained, tell
from gauntlet.checkers.v1.names import ALIASES, REGISTER_CHECKS
from gauntlet.checkers.verdict import CheckResult
from gauntlet.checkers.watch.records import Watcher
from gauntlet.harness.errors import HarnessError, unknown
from gauntlet.harness.judge import note_load, peak_memory, planned_checks, read_run
from gauntlet.harness.rundir import RunDirectory
from porcupine import certificate, evidence
from porcupine.checking import Result, worst
from porcupine.checking import check as check_model
from porcupine.formats import detect
from porcupine.formats.events import TIMES
from porcupine.history import History, HistoryError, Operation
from porcupine.jsonl import read_operations, read_records
from porcupine.model import Model
from porcupine.models import MODELS, by_name
from porcupine.models.keyed import Keyed, On
from porcupine.names import imported
from porcupine.parallel import Executor
from porcupine.search import Budget, Verdict

T = TypeVar("T")

RUN_DIRECTORY, ROBUSTNESS, REPORT = "run", "robustness", "robustness report"
WATCHES = "watches"
FORMATS: Final = {
    **detect.FORMATS,
    ROBUSTNESS: "records of etcd's robustness tests",
    REPORT: "a report of etcd's robustness tests",
    WATCHES: "JSON lines of what watchers were told",
    RUN_DIRECTORY: "a run directory",
}
GIVEN: Final = ("auto", detect.JSONL, detect.LOG, detect.EDN, detect.KV, ROBUSTNESS)
CHECKS: Final = tuple(name for name in CHECKERS if name != "stats")
OBJECTS: Final = ("set", "counter", "queue")
SEARCHED: Final = tuple(name for name in MODELS if name not in CHECKS)
AS_RUN: Final = "run"
PIECE: Final = 1 << 20  # bytes of a file at a time


class SavedError(HarnessError, ValueError):
    """The history cannot be judged as asked; one line says why."""


@dataclass(slots=True)
class Saved:
    """A history as it was read."""

    path: Path
    format: str
    model: str
    run: Run
    checks: tuple[str, ...] = ()
    searched: Model[Any] | None = None
    seconds: float = 0.0

    @property
    def operations(self) -> Sequence[Operation]:
        if self.run.objects and "op" in self.run.objects[0].tags:  # format 1: no calls lie behind them
            return [*self.run.history, *self.run.objects]
        return self.run.history or self.run.objects

    @property
    def unit(self) -> str:
        """What its times count; empty for nanoseconds."""
        first = next(iter(self.operations), None)
        return str(first.tags.get(TIMES, "")) if first is not None else ""


def known_models() -> list[str]:
    return sorted({*MODELS, *CHECKS, *installed()})


def read(path: Path, format: str = "auto", model: str | None = None) -> Saved:
    """The history, ready to be judged. SavedError, HistoryError or RunDirectoryError in one line."""
    if model in ALIASES and model not in known_models():
        return replace(read(path, format, ALIASES[model]), model=model)
    if format not in GIVEN:
        raise SavedError(unknown("format", format, GIVEN))
    if model is not None and ":" in model:
        try:
            (by_name if _is_searched(model) else find)(model)
        except ValueError as error:
            raise SavedError(str(error)) from error
    elif model is not None and model not in (*known_models(), *REGISTER_CHECKS):
        raise SavedError(unknown("model", model, known_models(), "gauntlet checks"))
    if not path.exists():
        raise SavedError(f"{path} does not exist")
    begun = time.monotonic()
    if path.is_dir():
        saved = _directory(path, model)
    elif model is None:
        raise SavedError(f"which model is {path} to be judged by? Give --model; `gauntlet checks` lists them")
    else:
        saved = _file(path, _recognised(path, model) if format == "auto" else format, model)
    if not (saved.run.history or saved.run.watches or saved.run.objects):
        raise SavedError(f"{path}: there is no operation in it ({FORMATS[saved.format]} was expected)")
    saved.seconds = time.monotonic() - begun
    return saved


def _is_searched(model: str) -> bool:
    return issubclass(imported("check or model", model, object), Model) if ":" in model else model in SEARCHED


def _lines(path: Path, read: Callable[[Iterator[str]], T]) -> T:
    try:
        with path.open("rb") as file:
            return read(detect.decoded(file))
    except OSError as error:
        raise SavedError(f"cannot read {path}: {error.strerror}") from error
    except HistoryError as error:
        raise SavedError(f"{path}: {error}") from error


def _recognised(path: Path, model: str) -> str:
    head = _lines(path, lambda lines: [line[:1000] for line in islice(lines, 200)])
    if not any(line.strip() for line in head):
        raise SavedError(f"{path} is empty")
    if _is_of_a_run(path):
        return detect.JSONL
    text = "".join(head)
    if '"Request"' in text or ('"Input"' in text and '"Output"' in text):
        return ROBUSTNESS
    if '"rpc":' in text:
        return detect.JSONL
    found = _lines(path, detect.detect)
    if found is None:
        raise SavedError(
            f"{path} is none of the known formats ({', '.join(GIVEN[1:])}); name it with --format"
        )
    return found


def _directory(path: Path, model: str | None) -> Saved:
    """A run of ours, or a report of etcd's robustness tests with the files of all its clients."""
    clients = sorted(path.glob("client-*"))
    if clients and not (path / "plan.json").exists():
        return _report(path, clients, model)
    directory = RunDirectory.open(path)
    if model is not None and _is_searched(model):
        raise _unfit(path, RUN_DIRECTORY, model)
    if model is not None:
        return Saved(path, RUN_DIRECTORY, model, read_run(directory), (model,))
    checks, run = planned_checks(directory), read_run(directory)
    note_load(run, directory)
    return Saved(path, RUN_DIRECTORY, AS_RUN, run, checks)


def _report(path: Path, clients: Sequence[Path], model: str | None) -> Saved:
    if model not in (None, "etcd", "watch"):
        raise _unfit(path, REPORT, str(model))
    asked: list[Operation] = []
    told: list[Watcher] = []
    for client in clients:
        if (client / "operations.json").exists():
            asked += _lines(client / "operations.json", operations.read)
        if (client / "watch.json").exists():
            told += _lines(client / "watch.json", partial(watches.read, client=client.name))
    asked.sort(key=attrgetter("call_time_ns"))
    for number, operation in enumerate(asked):
        operation.id = number
    run = Run(asked, told)
    return Saved(path, REPORT, model or AS_RUN, run, ("etcd", "watch") if model is None else (model,))


def _file(path: Path, format: str, model: str) -> Saved:
    if _is_searched(model):
        return _for_search(path, format, model)
    if format == ROBUSTNESS and model == "watch":
        client = path.parent.name or path.stem
        run = Run(watches=_lines(path, partial(watches.read, client=client)))
    elif format == ROBUSTNESS and model == "etcd":
        report = path.resolve().parent.parent
        if len(list(report.glob(f"client-*/{path.name}"))) > 1:
            raise SavedError(
                f"{path} is what one client of a report asked, and others wrote too. Judge the whole of it:"
                f" gauntlet check {report}"
            )
        run = Run(_lines(path, operations.read))
    elif format == detect.JSONL and model in OBJECTS and not _is_of_a_run(path):
        run = Run(objects=_lines(path, lambda lines: History(read_operations(lines))))
    elif format == detect.JSONL:
        run = _lines(path, history.read)
        run.faults = RunDirectory(path.parent).faults()
        if "watcher" in _first_record(path):
            format = WATCHES
    elif format in (detect.EDN, detect.LOG) and model in ("txn", *OBJECTS):
        events = txn.read_jepsen if model == "txn" else txn.read_jepsen_objects
        run = Run(objects=_lines(path, lambda lines: events(lines, format == detect.LOG)))
    else:
        raise _unfit(path, format, model)
    run.notes[LOCATE] = not run.history
    return Saved(path, format, model, run, (model,))


def _unfit(path: Path, format: str, model: str) -> SavedError:
    return SavedError(
        f"{path} is {FORMATS[format]}, which the model {model} cannot judge; try {_try(format)}"
    )


def _try(format: str) -> str:
    models = {
        detect.KV: ["kv", "kv-whole"],
        ROBUSTNESS: ["etcd", "watch"],
        detect.EDN: [*sorted(MODELS), "txn"],
        detect.LOG: [*sorted(MODELS), "txn"],
    }
    return ", ".join(models.get(format, known_models()))


def _for_search(path: Path, format: str, model: str) -> Saved:
    if format == ROBUSTNESS:
        raise _unfit(path, format, model)
    if format == detect.JSONL and _is_of_a_run(path):
        raise SavedError(
            f"{path} holds the history of a run ('rpc', 'request'); the model {model} reads lines with"
            f" 'call'. Try {', '.join(CHECKS)}"
        )
    try:
        history = _lines(path, lambda lines: detect.read(lines, format, model))
    except SavedError:
        raise
    except ValueError as error:
        raise SavedError(f"{path}: {error}") from error
    one = by_name(model)
    keyed = bool(history) and isinstance(history[0].call, On)
    return Saved(path, format, model, Run(history), (), Keyed(one) if keyed else one)


def _first_line(path: Path) -> str:
    return _lines(path, lambda lines: next((line for line in lines if line.strip()), ""))


def _first_record(path: Path) -> dict[str, Any]:
    """Empty where the file does not begin with a JSON object on one line."""
    try:
        record = json.loads(_first_line(path))
    except json.JSONDecodeError:
        return {}
    return record if isinstance(record, dict) else {}


def _is_of_a_run(path: Path) -> bool:
    first = _first_line(path)
    return '"rpc"' in first or '"object"' in first or history.is_format_1(_first_record(path))


def for_search(saved: Saved) -> Saved:
    """A file of one set, counter or queue, read for porcupine's model of that name. Any other as it is."""
    if saved.model not in OBJECTS or saved.path.is_dir() or _is_of_a_run(saved.path):
        return saved
    if len({str(each.tags.get("key")) for each in saved.run.objects}) > 1:
        return saved
    only_rules = (("drain",), ("read",)) if saved.model == "counter" else (("drain",),)
    if saved.format == detect.JSONL and any(each.call in only_rules for each in saved.run.objects):
        return saved
    return replace(_for_search(saved.path, saved.format, saved.model), seconds=saved.seconds)


@dataclass(slots=True)
class Judged:
    """`checks` as of a run; `result` where porcupine searched."""

    verdict: Verdict
    checks: list[CheckResult]
    seconds: float
    result: Result | None = None
    explanation: dict[str, Any] | None = field(default=None)


def judge(saved: Saved, seconds: float | None, kernel: str | None, executor: Executor | None) -> Judged:
    """The verdict. seconds: of search; without them it is never given up."""
    begun = time.monotonic()
    saved.run.clock, saved.run.seconds, saved.run.memory = time.monotonic, seconds, peak_memory
    if saved.searched is None:
        try:
            if saved.model == AS_RUN:
                verdict, checks = judge_run(saved.run, saved.checks)
            else:  # no word of the run as such: only the check that was asked for counts
                checks = [judge_one(name, saved.run) for name in saved.checks]
                verdict = checks[0].verdict
        except ValueError as error:
            raise SavedError(f"{saved.path}: {error}") from error
        return Judged(verdict, checks, time.monotonic() - begun)
    try:
        result = check_model(
            saved.run.history,
            saved.searched,
            budget=Budget(seconds=seconds),
            clock=time.monotonic,
            kernel=kernel,
            executor=executor,
        )
    except HistoryError as error:
        raise SavedError(f"{saved.path}: {error}") from error
    took = time.monotonic() - begun
    return Judged(result.verdict, [_as_check(saved, result, took)], took, result)


def _as_check(saved: Saved, result: Result, seconds: float) -> CheckResult:
    name = result.parts[0].model.name if result.parts else saved.model
    stats = result.stats
    details: dict[str, Any] = {
        "operations": stats.operations,
        "parts": len(result.parts),
        "configurations": stats.configurations,
        "steps": stats.steps,
        "certificate": evidence.summary(result),
        "reason": result.reason,
    }
    explanation = None
    if result.verdict is Verdict.VALID:
        summary = f"{stats.operations} operations have an order that explains every answer"
    elif result.verdict is Verdict.UNKNOWN:
        summary = f"not decided: {result.reason}"
        stuck = next(part for part in result.parts if part.verdict is Verdict.UNKNOWN)
        details["crowded"] = [operation.id for operation in stuck.found.crowded]
    else:
        found = result.explanation
        summary = (
            f"{found.label if found else 'no order'} in {len(result.failed)} of {len(result.parts)} parts"
        )
        if found is not None:
            explanation = explained(found)
            tell(explanation, saved.run)
    check = CheckResult(name, result.verdict, summary, details, explanation)
    details["cost"] = cost(check, saved.run, seconds)
    return check


def proof(saved: Saved, judged: Judged) -> Iterator[dict[str, Any]]:
    """The lines of the certificate; none where nothing is proven."""
    if judged.result is None or saved.searched is None:
        if any(each.verdict is not Verdict.UNKNOWN for each in judged.checks):
            yield from certificates.lines(judged.checks, saved.run)
    elif judged.verdict is not Verdict.UNKNOWN:
        yield from certificate.lines(judged.result, saved.searched.name)


def verify(saved: Saved, lines: Iterable[str]) -> tuple[Verdict, list[str]]:
    """Judge a certificate: the verdict it proves, and how. CertificateError for one that proves nothing,
    HistoryError for a broken line."""
    records = [record for _, record in read_records(lines)]
    if records and "check" not in records[0]:
        saved = for_search(saved)
    if saved.searched is not None:
        verdict, how = certificate.recheck_lines(iter(records), saved.run.history, saved.searched)
        return verdict, [how]
    names = (*saved.checks, "stats") if saved.model == AS_RUN else saved.checks
    found = certificates.recheck(records, saved.run, names)
    return worst(each.verdict for each in found), [
        f"{each.check}: {each.verdict.value}, {each.how}" for each in found
    ]

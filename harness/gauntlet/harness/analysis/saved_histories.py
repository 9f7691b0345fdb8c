"""Reads and checks saved histories for `gauntlet check`, in any known format and with any model or checker.

A *model* here is one of three things:

- the name of a checker of `gauntlet.checkers`. This includes set, counter and queue, which search for a
  linearization where their rules are not exact;
- any other model of `porcupine.models`, or a user's model. It is checked by a search, whose certificate is a
  linearization or a contradiction;
- ``run``: the checkers that a run's own workload names. Only for run directories.

The checks of runs take longer to import than most files take to check, so each function imports only what it
needs.
"""

from __future__ import annotations

import time
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from gauntlet.checkers.check import GROUP as CHECKS_GROUP
from gauntlet.checkers.cost import cost
from gauntlet.checkers.etcd.watches import Watcher
from gauntlet.checkers.properties import BY_VALUES
from gauntlet.checkers.run import Run
from gauntlet.checkers.txn.anomalies import MODELS as LEVELS
from gauntlet.checkers.txn.anomalies import STRICT_SERIALIZABLE
from gauntlet.checkers.verdict import CheckResult, Explanation, overall
from gauntlet.harness.analysis.check_budget import limit
from gauntlet.harness.errors import HarnessError, printable, unknown
from gauntlet.harness.records.rundir import RunDirectory
from porcupine import certificate, evidence, loading
from porcupine.checking import Result, worst
from porcupine.files import STDIN, TOO_DEEP, plain_or_gzip, read_lines
from porcupine.formats import detect
from porcupine.formats.events import TIMES
from porcupine.formats.signatures import require_fit
from porcupine.history import History, Operation
from porcupine.jsonl import read_records
from porcupine.labels import ABORTED_READ
from porcupine.loading import TXN, Loaded, Options, Source
from porcupine.model import Model
from porcupine.models import MODELS, Bank, by_name
from porcupine.names import imported, where
from porcupine.parallel import Executor
from porcupine.search import Budget, Verdict
from porcupine.verify import CertificateError

if TYPE_CHECKING:
    from gauntlet.checkers.certificates import Rechecked
    from gauntlet.harness.records.property_results import PropertyResult

RUN_DIRECTORY, ROBUSTNESS, REPORT = "run", "robustness", "robustness report"
WATCHES = "watches"
FORMATS: Final = {
    **detect.FORMATS,
    ROBUSTNESS: "records of etcd's robustness tests",
    REPORT: "a report of etcd's robustness tests",
    WATCHES: "JSON lines of watch responses",
    RUN_DIRECTORY: "a run directory",
}
GIVEN: Final = ("auto", *detect.FORMATS, ROBUSTNESS)
OBJECTS: Final = loading.OBJECTS
SEARCHED: Final = tuple(name for name in MODELS if name not in OBJECTS)
AS_RUN: Final = "run"
_ISOLATION_ALIASES: Final = dict.fromkeys(("strong-serializable", "linearizable"), STRICT_SERIALIZABLE)


class SavedError(HarnessError, ValueError):
    """Raised if a saved history cannot be read or checked as requested. The message is a single line."""


@dataclass(slots=True)
class Saved:
    """A history that was read from a file or directory, with its format and the model to check it against."""

    path: Path
    format: str
    model: str
    run: Run
    checks: tuple[str, ...] = ()
    searched: Model[Any] | None = None
    seconds: float = 0.0
    loaded: Loaded | None = None
    """The history as porcupine loaded it, or None if porcupine does not read this format."""
    missing: str = ""
    """A message that says which file of the run is missing lines, or "" if all are complete."""
    required: Container[str] | None = None
    """The checks that must have had something to judge for a valid verdict. None means all checks."""
    error: str = ""
    """The message of the unexpected exception that occurred during the run, or "" if there was none."""
    require: Sequence[str] = ()
    """The properties that decide the verdict of a run. If it is empty, all do."""

    @property
    def operations(self) -> Sequence[Operation]:
        if self.run.objects and "op" in self.run.objects[0].tags:  # format 1: no calls lie behind them
            return [*self.run.history, *self.run.objects]
        return self.run.history or self.run.objects

    @property
    def unit(self) -> str:
        """The unit of the history's timestamps, or "" for nanoseconds."""
        first = next(iter(self.operations), None)
        return str(first.tags.get(TIMES, "")) if first is not None else ""


def built_in_checks() -> tuple[str, ...]:
    from gauntlet.checkers.registry import CHECKERS

    return tuple(name for name in CHECKERS if name != "stats")


def __getattr__(name: str) -> tuple[str, ...]:
    if name != "CHECKS":
        raise AttributeError(name)
    return built_in_checks()


def known_models() -> list[str]:
    from gauntlet.checkers.registry import installed

    return sorted({*MODELS, *built_in_checks(), *installed()})


def _is_built_in(model: str) -> bool:
    """Returns whether the name is a built-in model or check. This is faster than `known_models`, which reads
    the metadata of every installed package.
    """
    return model in MODELS or model in built_in_checks()


def check_names(format: str, model: str | None, options: Options) -> None:
    """Raises SavedError if the format, model or isolation level does not exist."""
    if format not in GIVEN:
        raise SavedError(unknown("format", format, GIVEN))
    if options.isolation is not None and options.isolation not in (*LEVELS, *_ISOLATION_ALIASES):
        raise SavedError(unknown("isolation level", options.isolation, LEVELS))
    if model is None or _is_built_in(model):
        return
    from gauntlet.checkers.compat.format1.names import ALIASES, REGISTER_CHECKS
    from gauntlet.checkers.registry import find

    if ":" in model:
        try:
            (by_name if _is_searched(model) else find)(model)
        except ValueError as error:
            raise SavedError(str(error)) from error
    elif model not in (*loading.ALIASES, *ALIASES, *REGISTER_CHECKS) and model not in known_models():
        raise SavedError(unknown("model", model, [*known_models(), *loading.ALIASES], "gauntlet checks"))


def read(path: Path, format: str = "auto", model: str | None = None, options: Options | None = None) -> Saved:
    """Reads the history at `path`, ready to be checked. Raises SavedError or RunDirectoryError, with a
    one-line message, if that fails.
    """
    options = options or Options()
    check_names(format, model, options)
    if model is not None and not _is_built_in(model) and ":" not in model and model not in known_models():
        from gauntlet.checkers.compat.format1.names import ALIASES

        if model in ALIASES:
            return replace(read(path, format, ALIASES[model], options), model=model)
        if model == "long-fork" and options.isolation is None:
            options = replace(options, isolation="snapshot-isolation")
        model = loading.ALIASES.get(model, model)
    begun = time.monotonic()
    with reading(path):
        if str(path) != STDIN and not path.exists():
            raise SavedError(f"{path} does not exist")
        saved = (_directory if path.is_dir() else _file)(path, format, model, options)
        options.require_fit(*saved.checks or [saved.model])
        if options.initial is not None and saved.loaded is None:
            raise ValueError(f"--initial is not for the transactions of {FORMATS[saved.format]}")
    if not (saved.run.history or saved.run.watches or saved.run.objects):
        raise SavedError(f"{path}: there is no operation in it ({FORMATS[saved.format]} was expected)")
    if options.isolation is not None:
        saved.run.isolation = _ISOLATION_ALIASES.get(options.isolation, options.isolation)
    saved.seconds = time.monotonic() - begun
    return saved


@contextmanager
def reading(path: Path) -> Iterator[None]:
    """Converts errors from reading or parsing the file in this block into a SavedError that names the
    file.
    """
    try:
        yield
    except HarnessError:
        raise
    except OSError as error:
        raise SavedError(f"cannot read {path}: {error.strerror}") from error
    except RecursionError:
        raise SavedError(f"{path}: {TOO_DEEP}") from None
    except (ValueError, CertificateError) as error:
        raise SavedError(f"{path}: {error}") from error


def _is_searched(model: str) -> bool:
    if ":" in model:
        return issubclass(imported("check or model", model, object), Model)
    from importlib.metadata import entry_points

    return model in SEARCHED and model not in entry_points(group=CHECKS_GROUP).names


def _directory(path: Path, format: str, model: str | None, options: Options) -> Saved:
    """Reads the history in a directory: a Gauntlet run, a Jepsen test, or a report of etcd's robustness
    tests.
    """
    if not (path / "plan.json").exists():
        if file := loading.history_in(path):
            with reading(file):
                return _file(file, format, model, options)
        if clients := sorted(path.glob("client-*")):
            return _report(path, clients, model)
    from gauntlet.harness.analysis.load_run_directory import read_run
    from gauntlet.harness.analysis.planned_checks import planned_checks, required_checks

    directory = RunDirectory.open(path)
    if model is not None and _is_searched(model):
        raise _unfit(path, RUN_DIRECTORY, model)
    run = read_run(directory)
    checks = (model,) if model else planned_checks(directory)
    if run.watches and not model and "watch" not in checks:  # every run watches the store
        checks += ("watch",)
    return Saved(
        path,
        RUN_DIRECTORY,
        model or AS_RUN,
        run,
        checks,
        missing=directory.missing_lines(),
        required=required_checks(directory),
        error=str(directory.read_members().get("error", "")),
        require=() if model else tuple(directory.read_plan().get("require", ())),
    )


def _report(path: Path, clients: Sequence[Path], model: str | None) -> Saved:
    from gauntlet.checkers.robustness import operations, watches

    if model not in (None, "etcd", "watch"):
        raise _unfit(path, REPORT, str(model))
    asked: list[Operation] = []
    told: list[Watcher] = []
    for client in clients:
        if file := plain_or_gzip(client / "operations.json"):
            with reading(file):
                asked += operations.read(read_lines(file))
        if file := plain_or_gzip(client / "watch.json"):
            with reading(file):
                told += watches.read(read_lines(file), client.name)
    asked.sort(key=attrgetter("call_time_ns"))
    for number, operation in enumerate(asked):
        operation.id = number
    run = Run(asked, told)
    return Saved(path, REPORT, model or AS_RUN, run, ("etcd", "watch") if model is None else (model,))


def _file(path: Path, format: str, model: str | None, options: Options) -> Saved:
    source = Source(path)
    fields = detect.first_fields(source.peek())
    of_etcd = fields & {"Request", "Responses", "Input", "Output"} and not fields & {"call", "type"}
    if format == ROBUSTNESS or (format == "auto" and of_etcd):
        return _of_one_client(path, source, model or ("etcd" if "Input" in fields else "watch"))
    of_a_run = fields & {"rpc", "object"} or (fields & {"op", "watcher"} and "call" not in fields)
    if format in ("auto", detect.JSONL) and of_a_run and "f" not in fields:
        if model is not None and not _is_searched(model):
            return _of_a_run(path, source, WATCHES if "watcher" in fields else detect.JSONL, model)
        if model is None or "call" not in fields:
            raise SavedError(
                f"{path} holds the history of a run: check its directory, or give --model with one of"
                f" {', '.join(built_in_checks())}"
            )
    format = source.format(format)
    if model is not None and model not in OBJECTS and not _is_searched(model):
        if format == detect.JSONL:
            return _of_a_run(path, source, format, model)
        if model != TXN:
            raise _unfit(path, format, model)
    loaded = loading.load(source, format, model, options)
    if loaded.name not in (TXN, *OBJECTS):
        return Saved(path, format, loaded.name, Run(loaded.history), (), loaded.model, loaded=loaded)
    run = Run(objects=loading.keys_as_tags(loaded.history), locate=True)
    return Saved(path, format, loaded.name, run, (loaded.name,), loaded=loaded)


def _of_one_client(path: Path, source: Source, model: str) -> Saved:
    from gauntlet.checkers.robustness import operations, watches

    if model == "watch":
        run = Run(watches=watches.read(source.lines(), path.parent.name or path.stem))
    elif model == "etcd":
        report = path.resolve().parent.parent
        if sum((client / path.name).exists() for client in report.glob("client-*")) > 1:
            raise SavedError(
                f"{path} is what one client of a report asked, and others wrote too. Check the whole report:"
                f" gauntlet check {report}"
            )
        run = Run(operations.read(source.lines()))
    else:
        raise _unfit(path, ROBUSTNESS, model)
    return Saved(path, ROBUSTNESS, model, run, (model,))


def _of_a_run(path: Path, source: Source, format: str, model: str) -> Saved:
    from gauntlet.checkers import history

    run = history.read(source.lines())
    if model == TXN:
        require_fit([each for each in run.objects if each.tags.keys().isdisjoint(("object", "op"))], TXN)
    if path.is_file():
        run.faults = RunDirectory(path.parent).faults()
    run.locate = not run.history
    return Saved(path, format, model, run, (model,))


def _unfit(path: Path, format: str, model: str) -> SavedError:
    return SavedError(
        f"{path} is {FORMATS[format]}, which the model {model} cannot check; try {_try(format)}"
    )


def _try(format: str) -> str:
    models = {
        detect.KV: ["kv", "kv-whole"],
        ROBUSTNESS: ["etcd", "watch"],
        detect.EDN: [*sorted(MODELS), "txn"],
        detect.JSON: [*sorted(MODELS), "txn"],
        detect.LOG: [*sorted(MODELS), "txn"],
    }
    return ", ".join(models.get(format) or known_models())


def for_search(saved: Saved) -> Saved:
    """Returns a history of sets, counters or queues set up for a search with porcupine's model of that name.
    Any other history is returned unchanged.
    """
    if saved.loaded is None or saved.loaded.model is None:
        return saved
    return replace(saved, run=Run(saved.loaded.history), checks=(), searched=saved.loaded.model)


@dataclass(slots=True)
class Judged:
    """The outcome of checking a saved history. `checks` has the same form as in a run's results, and `result`
    is set if porcupine ran a search.
    """

    verdict: Verdict
    checks: list[CheckResult]
    seconds: float
    result: Result | None = None
    explanation: Explanation | None = field(default=None)
    properties: Mapping[str, PropertyResult] = field(default_factory=dict)
    """The result for each property, such as linearizability. Empty unless the history consists of etcd
    calls.
    """
    deciding: list[CheckResult] | None = None
    """The check results as they count for the verdict, if a run has required only some properties."""


def judge(saved: Saved, seconds: float | None, kernel: str | None, executor: Executor | None) -> Judged:
    """Checks a saved history and returns the verdict.

    `seconds` limits the search time; None means no limit. `kernel` selects the implementation of the
    linearizability search, Python or Rust.
    """
    begun = time.monotonic()
    limit(saved.run, seconds)
    if missing := saved.missing:
        return Judged(Verdict.UNKNOWN, [CheckResult(saved.checks[0], Verdict.UNKNOWN, missing)], 0.0)
    if saved.searched is None or saved.loaded is None:
        from gauntlet.checkers.registry import applied, find

        try:
            if saved.model == AS_RUN:
                checks = [applied(find(name), saved.run) for name in dict.fromkeys((*saved.checks, "stats"))]
            else:  # no word of the run as such: only the check that was asked for counts
                checks = [applied(find(name), saved.run, ValueError) for name in saved.checks]
        except ValueError as error:
            raise SavedError(f"{saved.path}: {error}") from error
        properties, deciding, verdict = _properties(saved, checks), None, checks[0].verdict
        if saved.model == AS_RUN:
            deciding = _deciding(saved, checks, properties)
            verdict = overall(deciding, saved.required)
        if verdict is Verdict.VALID and saved.loaded and (reason := saved.loaded.missing_evidence):
            verdict, checks = Verdict.UNKNOWN, [CheckResult(saved.model, Verdict.UNKNOWN, reason)]
        if verdict is Verdict.VALID and saved.error and saved.model == AS_RUN:
            reason = f"no violation was found, but the run had an exception: {printable(saved.error)}"
            checks = [CheckResult(saved.model, Verdict.UNKNOWN, reason)]
            verdict, deciding = Verdict.UNKNOWN, None
        if verdict is Verdict.INVALID and saved.loaded and saved.loaded.name == TXN:
            _try_initial(saved, saved.loaded, seconds)
        return Judged(verdict, checks, time.monotonic() - begun, properties=properties, deciding=deciding)
    try:
        result = saved.loaded.check(
            budget=Budget(seconds=seconds),
            clock=time.monotonic,
            kernel=kernel,
            executor=executor,
        )
    except (TypeError, ValueError) as error:  # how a model refuses a call or a value
        raise SavedError(f"{saved.path}: {error}{where(error, saved.model.partition(':')[0])}") from error
    took = time.monotonic() - begun
    return Judged(result.verdict, [_as_check(saved, result, took)], took, result)


def _properties(saved: Saved, checks: Sequence[CheckResult]) -> dict[str, PropertyResult]:
    """Returns the result for each property of the store, such as linearizability.

    The result is empty if the history is not of etcd, or if the user requested a single check that is not of
    the store as a whole and it found no known bug. The check's own result is enough then.
    """
    is_of_the_store = saved.model in (AS_RUN, "etcd", BY_VALUES) or any(check.known_bugs for check in checks)
    if saved.loaded is not None or not is_of_the_store:
        return {}
    from gauntlet.harness.analysis.property_verdicts import derive

    return derive(checks, required=saved.require)


def _deciding(
    saved: Saved, checks: Sequence[CheckResult], properties: Mapping[str, PropertyResult]
) -> list[CheckResult]:
    """Returns the check results that decide a run's verdict, given the properties that the user has required.

    Adds an unknown result if the history has not tested a required property, such as linearizability, unless
    that property belongs to checks that were not run here.
    """
    from gauntlet.harness.analysis.property_verdicts import NOT_CHECKED
    from gauntlet.harness.analysis.verdict import as_required, untested

    deciding = as_required(checks, saved.require)
    testable = [
        name for name in saved.require if name in properties and properties[name].summary != NOT_CHECKED
    ]
    if undecided := untested(properties, testable):
        deciding.append(CheckResult(saved.model, Verdict.UNKNOWN, undecided.reason))
    return deciding


def _with_history(saved: Saved, history: History) -> Saved:
    """Returns a copy of a saved history of transactions or objects, with its operations replaced by
    `history`.
    """
    run = Run(objects=loading.keys_as_tags(history), locate=True, isolation=saved.run.isolation)
    return replace(saved, run=run, loaded=None)


def _try_initial(saved: Saved, loaded: Loaded, seconds: float | None) -> None:
    """Checks an invalid history of transactions again with other initial values, if its registers seem not to
    start at nil. The outcome is noted in `loaded`.
    """
    if values := loading.initials_of_transactions(loaded.history):
        loaded.try_initials(
            values, lambda other: judge(_with_history(saved, other.history), seconds, None, None).verdict
        )
        loaded.doubt_initial(values[0])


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
        summary = f"{stats.operations} operations have an order that explains every response"
    elif result.verdict is Verdict.UNKNOWN:
        summary = f"not decided: {result.reason}"
        crowds = (part.found.crowded for part in result.parts if part.verdict is Verdict.UNKNOWN)
        details["crowded"] = [operation.id for operation in next(crowds, ())]
    else:
        found = result.explanation
        summary = (
            f"{found.label if found else 'no order'} in {len(result.failed)} of {len(result.parts)} parts"
        )
        if found is not None:
            from gauntlet.checkers.explain.story import explained, tell

            explanation = explained(found)
            if saved.model == Bank.name and found.expectations:  # one read is wrong, whatever the order
                wrong = found.expectations[0]
                explanation["label"] = "wrong balances"
                summary = explanation["headline"] = (
                    f"{wrong.reason}: expected {wrong.expected}, got {wrong.got}"
                )
            if found.label == ABORTED_READ:  # the two operations alone do not show that one failed
                explanation["headline"] = found.text.removesuffix(".")
            tell(explanation, saved.run)
    check = CheckResult(name, result.verdict, summary, details, explanation)
    details["cost"] = cost(check, saved.run, seconds)
    return check


def proof(saved: Saved, judged: Judged) -> Iterator[dict[str, Any]]:
    """Yields the lines of the certificate for the verdict, or nothing if the verdict is unknown."""
    from gauntlet.checkers import certificates

    if judged.result is None or saved.searched is None:
        if any(each.verdict is not Verdict.UNKNOWN for each in judged.checks):
            yield from certificates.lines(judged.checks, saved.run)
    elif judged.verdict is not Verdict.UNKNOWN:
        yield from certificate.lines(judged.result, saved.searched.name)


class Verified(NamedTuple):
    """The result of verifying a certificate: the verdict that it proves, a line for each check on how it was
    verified, and for a run the results of its properties.
    """

    verdict: Verdict
    how: list[str]
    properties: Mapping[str, PropertyResult] = {}


def verify(saved: Saved, lines: Iterable[str]) -> Verified:
    """Verifies a certificate against the saved history. Raises CertificateError if it proves nothing, and
    HistoryError if a line is malformed.
    """
    from gauntlet.checkers import certificates

    records = [record for _, record in read_records(lines)]
    if records and "check" not in records[0]:
        saved = for_search(saved)
    if saved.searched is not None and saved.loaded is not None:
        verdict, how = saved.loaded.recheck(records)
        return Verified(verdict, [how])
    if saved.loaded is not None:

        def against(history: History) -> tuple[Verdict, str]:
            found = certificates.recheck(records, _with_history(saved, history).run, saved.checks)
            return worst(each.verdict for each in found), "; ".join(map(_in_a_line, found))

        verdict, how = saved.loaded.certified(against, lambda: judge(saved, None, None, None).verdict)
        return Verified(verdict, [how])
    if saved.model != AS_RUN:
        results: list[CheckResult] = []
        found = certificates.recheck(records, saved.run, saved.checks, results)
        verdict = worst(each.verdict for each in found)
        return Verified(verdict, [_in_a_line(each) for each in found], _properties(saved, results))
    return _verify_run(saved, records)


def _verify_run(saved: Saved, records: Sequence[Mapping[str, Any]]) -> Verified:
    """Verifies the certificate that covers all checks of a run."""
    from gauntlet.checkers import certificates
    from gauntlet.checkers.registry import applied, find

    names = _certified_checks(saved, {str(record["check"]) for record in records if "check" in record})
    results: list[CheckResult] = []
    how = []
    for rechecked in certificates.recheck(records, saved.run, names, results):
        if rechecked.verdict is Verdict.UNKNOWN and _had_nothing_to_judge(saved, rechecked.check):
            how.append(f"{rechecked.check}: it had nothing to judge, and the run does not depend on it")
            continue
        how.append(_in_a_line(rechecked))
        if rechecked.verdict is Verdict.UNKNOWN and saved.require:  # its reason may not matter
            results.append(applied(find(rechecked.check), saved.run))
        elif all(result.name != rechecked.check for result in results):
            results.append(CheckResult(rechecked.check, rechecked.verdict, rechecked.how))
    added = [name for name in dict.fromkeys(saved.checks) if name not in names]
    how += [f"{name}: not covered by this certificate" for name in added]
    properties = _properties(saved, results)
    return Verified(worst(check.verdict for check in _deciding(saved, results, properties)), how, properties)


def _in_a_line(rechecked: Rechecked) -> str:
    return f"{rechecked.check}: {rechecked.verdict.value}, {rechecked.how}"


def _certified_checks(saved: Saved, named: set[str]) -> tuple[str, ...]:
    """Returns the checks that a run's certificate (a file of evidence for its verdict) must cover.

    They are either all that this release applies to the run, or all that applied when it was recorded.
    `named` are the checks in the certificate.
    """
    from gauntlet.harness.analysis.planned_checks import recorded_checks

    today = (*saved.checks, "stats")
    if saved.format != RUN_DIRECTORY or named == set(today):
        return today
    recorded = (*recorded_checks(RunDirectory.open(saved.path)), "stats")
    if BY_VALUES not in (*recorded, *named):  # a recheck does not add it to an earlier release's certificate
        today = tuple(name for name in today if name != BY_VALUES)
    return recorded if named <= set(recorded) else today


def _had_nothing_to_judge(saved: Saved, name: str) -> bool:
    """Returns whether the named check is optional for this run and had nothing to judge. Runs the check again
    to find out.
    """
    from gauntlet.checkers.registry import applied, find

    if saved.required is None or name in saved.required:
        return False
    return not applied(find(name), saved.run).exercised

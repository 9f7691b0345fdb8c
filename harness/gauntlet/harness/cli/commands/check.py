"""`gauntlet check`: the verdict on a saved history."""

from __future__ import annotations

import json
import os
import shlex
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import nullcontext, suppress
from dataclasses import asdict, dataclass
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import click
from gauntlet.harness.cli import completion
from gauntlet.harness.cli.click_classes import command, option
from gauntlet.harness.cli.completion import offer
from gauntlet.harness.cli.option_types import Duration, a_file, an_output_file, at_least_one
from gauntlet.harness.cli.options import as_json
from gauntlet.harness.cli.text_layout import folded, width_of
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records.format_versions import OUTPUT_FORMAT
from gauntlet.harness.records.rundir import CARRIED, RunDirectory
from gauntlet.harness.tools.interrupt import EXIT_CODE, ignore

if TYPE_CHECKING:
    from concurrent.futures import Executor

    from gauntlet.checkers.explain.diagnosis import Diagnosis
    from gauntlet.harness.analysis.saved_histories import Judged, Saved, Verified
    from gauntlet.harness.records.property_results import PropertyResult
    from gauntlet.harness.report.chart_data import RunFiles
    from porcupine.loading import Options
    from porcupine.search import Verdict

MOST_LINES = 4_000_000  # of a long run that a user's check gets as a whole: some GB of memory
WORST_FIRST = (1, EXIT_CODE, 2, 0)


class _Words(NamedTuple):
    """The text output for a checked history.

    `story` holds the lines that explain a violation, the first of which is empty.
    """

    verdict: str
    story: Sequence[str] = ()
    details: Sequence[str] = ()


Output = tuple[dict[str, Any], _Words | None]
"""The result for one history file: its JSON, which includes `exit_code`, and its text."""


@dataclass(frozen=True, slots=True)
class _Request:
    options: Options
    model: str | None
    format: str
    budget: float | None
    jobs: int
    kernel: str | None
    html: Path | None
    certificate: Path | None
    verify_certificate: Path | None


def _why_unused(name: str, values: Mapping[str, Any]) -> str:
    if values["verify_certificate"] and name in ("html", "certificate", "budget", "jobs"):
        return "--verify-certificate makes no search, and writes no file"
    if name == "format" and all(os.path.isfile(RunDirectory(file).plan_file) for file in values["files"]):
        return "the directory of a run has a format of its own"
    if name == "jobs" and values["jobs"] > 1:
        from porcupine.kernel import choose

        if choose(values["kernel"]).native is not None:
            return "the native kernel searches in one process; add --kernel python"
    return ""


@command(why_unused=_why_unused)
@click.argument("files", metavar="FILE...", type=a_file, nargs=-1, required=True)
@option(
    "--model",
    metavar="NAME",
    help="The model to check; `gauntlet checks` lists them, and module:Class names your own. Inferred "
    "where the operations decide it.",
    shell_complete=offer(completion.models),
)
@option(
    "--format",
    metavar="NAME",
    default="auto",
    help="auto, jsonl, jepsen-log, edn, json, kv or robustness.",
    shell_complete=offer(completion.formats),
)
@option(
    "--isolation",
    metavar="LEVEL",
    help="The isolation level, such as snapshot-isolation; strict-serializable if not given.",
)
@option("--initial", metavar="VALUE", help="The initial value of registers, in EDN.")
@option(
    "--total-amount",
    metavar="N",
    type=int,
    help="The sum of a bank's balances; that of the first read if not given.",
)
@option("--allow-negative-balances", is_flag=True, help="A bank allows overdrafts.")
@option("--budget", type=Duration(positive=True), help="Search timeout; after it the verdict is unknown.")
@option(
    "--jobs",
    metavar="N",
    default=1,
    callback=at_least_one,
    help="Processes that search partitions in parallel (Python kernel).",
)
@option("--kernel", metavar="NAME", help="python or native; native when it is installed.")
@as_json
@option("--html", metavar="FILE", type=an_output_file, help="Write an HTML report to this file.")
@option(
    "--certificate",
    metavar="FILE",
    type=an_output_file,
    help="Write the evidence for the verdict to this file.",
)
@option(
    "--verify-certificate",
    metavar="FILE",
    type=a_file,
    help="Verify a file that --certificate wrote against the history.",
)
def check(
    files: tuple[Path, ...],
    isolation: str | None,
    initial: str | None,
    total_amount: int | None,
    allow_negative_balances: bool,
    as_json: bool,
    **flags: Any,
) -> int:
    """Check a history saved by Gauntlet, Jepsen, Go porcupine or etcd's robustness tests.

    FILE is a history, the directory of a run or a test, or - for standard input. Each is checked separately.

    Exit codes: 0 valid, 1 invalid, 2 unknown, 3 it could not be checked.
    """
    from gauntlet.harness.analysis import saved_histories
    from gauntlet.harness.cli.click_classes import fail
    from porcupine.escape import printable
    from porcupine.kernel import VARIABLE, choose
    from porcupine.loading import Options

    asked = _Request(Options(isolation, initial, total_amount, allow_negative_balances), **flags)
    saved_histories.check_names(asked.format, asked.model, asked.options)
    several = len(files) > 1
    if several and (asked.html or asked.certificate or asked.verify_certificate):
        raise HarnessError("--html, --certificate and --verify-certificate take one history at a time")
    if asked.kernel is not None:
        choose(asked.kernel)
        os.environ[VARIABLE] = asked.kernel  # for the checkers that search parts of a history themselves
    results = []
    for file in files:
        try:
            result, words = _within_memory(file, asked)
        except HarnessError as error:
            result, words = {"exit_code": fail(printable(str(error))), "error": str(error)}, None
            if not several:
                return EXIT_CODE
        results.append(OUTPUT_FORMAT.stamped({"verdict": None, "file": str(file)} | result))
        if words and not as_json:
            print("\n".join(_laid_out(_Words(f"{file}: {words.verdict}") if several else words)), flush=True)
    if as_json:
        print(json.dumps(results if several else results[0], indent=2, default=str))
    elif several:
        counts = Counter(each["verdict"] or "refused" for each in results)
        print(f"{len(files)} histories: {', '.join(f'{count} {name}' for name, count in counts.items())}")
    return min((int(each["exit_code"]) for each in results), key=WORST_FIRST.index)


def _laid_out(words: _Words) -> list[str]:
    """Returns the output's lines in the order for printing.

    For a script the verdict is the first line. On a terminal it comes last, after its evidence.
    """
    (verdict, story, details), width = words, width_of(sys.stdout)
    gap = [""] if story else []
    lines = [*details, *story, *gap, verdict] if width else [verdict, *story, *gap, *details]
    return [folded(line, width, indent=" " * 6) for line in lines]


def _within_memory(file: Path, asked: _Request) -> Output:
    from porcupine.gc_paused import gc_paused
    from porcupine.progress import OUT_OF_MEMORY
    from porcupine.search import Verdict

    with suppress(MemoryError):  # leaving the block frees the history
        if epochs := _epochs(file, asked):
            return _check_epochs(file, epochs, asked)
        with nullcontext() if ":" in (asked.model or "") else gc_paused():  # a user's code may make cycles
            return _check_one(file, asked)
    return _verdict_only(Verdict.UNKNOWN, OUT_OF_MEMORY)


def _verdict_only(verdict: Verdict, reason: str, *details: str) -> Output:
    from gauntlet.checkers.verdict import EXIT_CODES

    result = {"verdict": verdict.value, "exit_code": EXIT_CODES[verdict], "reason": reason}
    return result, _Words(f"{verdict.value.upper()}: {reason}", details=details)


def _epochs(file: Path, asked: _Request) -> list[Path]:
    """Returns the directories of a long run's epochs, to be checked one by one.

    The list is empty if `file` is not a long run, or if the request needs the history as a whole.
    """
    if not os.path.isfile(RunDirectory(file).epoch(1).plan_file):  # which hides every error
        return []
    if asked.html or asked.certificate or asked.verify_certificate:
        return []
    from gauntlet.checkers.registry import UnknownCheck, find

    run = RunDirectory.open(file)
    epochs = run.epochs()
    with suppress(UnknownCheck):
        if asked.model and (check := find(asked.model)).module and not check.by_epochs:
            lines = sum(each.read_plan().get("lines", {}).get("history.jsonl", 0) for each in epochs)
            if run.has_whole_history() and lines <= MOST_LINES:
                return []
    return [epoch.path for epoch in epochs]


def _check_epochs(file: Path, epochs: Sequence[Path], asked: _Request) -> Output:
    """Checks each part (epoch) of a long run, and returns the worst part's result with the totals of all.

    `asked` has the command's options. A part that is undecided only because a check had nothing to judge is
    chosen only if all parts are like that.
    """

    def gravity(output: Output) -> int:
        undecided = [each for each in output[0]["checks"] if each["verdict"] != "valid"]
        idle = bool(undecided) and not any(each["exercised"] for each in undecided)
        return len(WORST_FIRST) if idle else WORST_FIRST.index(output[0]["exit_code"])

    outputs = [_check_one(epoch, asked) for epoch in epochs]
    result, words = gravest = min(outputs, key=gravity)
    number = outputs.index(gravest) + 1
    if len(epochs) > 1 and (properties := _properties_of_all([each for each, _ in outputs])):
        result, words = _check_one(epochs[number - 1], asked, properties)
    added = ("operations", "watchers", "read_in_seconds", "judged_in_seconds")
    totals = {name: round(sum(each[name] for each, _ in outputs), 3) for name in added}
    row = f"epochs       {len(epochs)}, with {totals['operations']:,} operations; this is epoch {number}"
    whole = result | totals | {"file": str(file), "epochs": len(epochs), "epoch": number}
    return whole, words and words._replace(details=[row, *words.details])


def _properties_of_all(epochs: Sequence[Mapping[str, Any]]) -> dict[str, PropertyResult]:
    """Returns the result for each property over the epochs of a long run, from the JSON of each."""
    from gauntlet.checkers.verdict import CheckResult
    from gauntlet.harness.analysis.long_run_verdict import summed_checks
    from gauntlet.harness.analysis.property_verdicts import derive
    from gauntlet.harness.records.schema import Results
    from porcupine.search import Verdict

    named = {name: found for epoch in epochs for name, found in epoch["properties"].items()}
    if not named:
        return {}
    results = [
        Results(Verdict(epoch["verdict"]), checks=list(map(CheckResult.from_json, epoch["checks"])))
        for epoch in epochs
    ]
    required = [name for name, found in named.items() if found["decides"]]
    return derive(summed_checks(results), required=required)


def _check_one(file: Path, asked: _Request, properties: dict[str, PropertyResult] | None = None) -> Output:
    """Checks one history, writes the requested certificate and HTML report, and returns the result.

    If the file is one epoch of several, `properties` are shown in place of its own.
    """
    from gauntlet.checkers.verdict import first_explanation
    from gauntlet.harness.analysis import saved_histories
    from porcupine.files import read_lines, refuse_overwrite
    from porcupine.progress import progress

    history = saved_histories.read(file, asked.format, asked.model, asked.options)
    with saved_histories.reading(file):
        refuse_overwrite(history.path, asked.html, asked.certificate)
    if asked.verify_certificate is not None:
        with saved_histories.reading(asked.verify_certificate):
            return _of_a_certificate(saved_histories.verify(history, read_lines(asked.verify_certificate)))
    if asked.jobs > 1 or asked.certificate is not None:
        history = saved_histories.for_search(history)
    if history.searched is None and asked.jobs > 1:
        raise HarnessError(f"--jobs is for the models of porcupine; {history.model} is none of them")
    with _workers(asked.jobs) if asked.jobs > 1 else nullcontext() as pool:
        if pool is not None:
            pool.submit(int).result()  # forks the workers before there is a second thread
        with progress(len(history.operations), asked.budget):
            judged = saved_histories.judge(history, asked.budget, asked.kernel, pool)
    judged.properties = properties or judged.properties
    judged.explanation = first_explanation(judged.deciding or judged.checks)
    diagnosis = _diagnose(history, judged)
    if diagnosis is not None:
        judged.explanation = diagnosis.finding
    results = OUTPUT_FORMAT.stamped(_results(history, judged, diagnosis))
    if asked.certificate is not None:
        _write_certificate(asked.certificate, history, judged)
    if asked.html is not None:
        _write_html(asked.html, history, judged, results)
    return results, _words(history, judged, results, diagnosis)


def _of_a_certificate(verified: Verified) -> Output:
    from msgspec import to_builtins
    from porcupine.search import Verdict

    reason, properties = "the certificate is verified", verified.properties
    result, words = _verdict_only(verified.verdict, reason, *verified.how, *_property_rows(properties))
    if properties and words:
        is_valid = verified.verdict is Verdict.VALID
        said = _pass_words(properties) if is_valid else properties["linearizability"].summary
        words = words._replace(verdict=f"{words.verdict}; {said}")
        result["properties"] = to_builtins(properties)
    return result, words


def _pass_words(properties: Mapping[str, PropertyResult]) -> str:
    from gauntlet.harness.records.property_results import unrequired_violations
    from gauntlet.harness.report.properties import pass_words

    return "; ".join(filter(None, [pass_words(properties), unrequired_violations(properties)]))


def _property_rows(properties: Mapping[str, PropertyResult]) -> list[str]:
    if not properties:
        return []
    from gauntlet.harness.report.properties import example_rows, rows

    return [f"{label:<12} {text}" for label, text in (*rows(properties), *example_rows(properties))]


def _diagnose(history: Saved, judged: Judged) -> Diagnosis | None:
    """Returns the diagnosis of a violation, or None if there is no violation or the history is not of etcd.

    Only a history of etcd's calls says which member responded.
    """
    if judged.explanation is None or not history.run.headers:
        return None
    from gauntlet.checkers.explain.diagnosis import diagnose
    from gauntlet.harness.analysis.diagnosis import diagnose_run
    from gauntlet.harness.analysis.saved_histories import RUN_DIRECTORY

    if history.format == RUN_DIRECTORY:
        return diagnose_run(RunDirectory.open(history.path), history.run, judged.deciding or judged.checks)
    return diagnose(history.run, judged.deciding or judged.checks)


def _workers(count: int) -> Executor:
    from concurrent.futures import ProcessPoolExecutor
    from multiprocessing import get_context

    from gauntlet.harness.tools.safe_python_launch import no_fork_warning

    forking = get_context("fork")  # the other methods start Python with the working directory on its path
    pool = ProcessPoolExecutor(count, forking, ignore)
    with no_fork_warning():
        pool.submit(int)  # the first task forks all workers
    return pool


def _write_certificate(path: Path, history: Saved, judged: Judged) -> None:
    from gauntlet.harness.analysis import saved_histories

    lines = (
        json.dumps(line, separators=(",", ":"), default=repr) + "\n"
        for line in saved_histories.proof(history, judged)
    )
    first = next(lines, None)
    if first is None:
        print("no certificate: nothing is proven", file=sys.stderr)
        return
    try:
        with path.open("w", encoding="utf-8") as file:
            file.writelines(chain((first,), lines))
    except OSError as error:
        raise HarnessError(f"cannot write {path}: {error.strerror}") from error


def _results(history: Saved, judged: Judged, diagnosis: Diagnosis | None) -> dict[str, Any]:
    from gauntlet.checkers.verdict import EXIT_CODES
    from gauntlet.harness.analysis.check_budget import peak_memory
    from msgspec import to_builtins
    from porcupine.kernel import choose

    return {
        "verdict": judged.verdict.value,
        "exit_code": EXIT_CODES[judged.verdict],
        "file": str(history.path),
        "format": history.format,
        "model": history.model,
        "assumptions": history.loaded.assumptions if history.loaded else [],
        "valid_with": (history.loaded and history.loaded.valid_with) or None,
        "operations": sum(CARRIED not in each.tags for each in history.operations),
        "watchers": len(history.run.watches),
        "explanation": judged.explanation,
        "diagnosis": diagnosis and asdict(diagnosis),
        "checks": [check.to_json() for check in judged.checks],
        "properties": to_builtins(judged.properties),
        "kernel": choose().name,
        "read_in_seconds": round(history.seconds, 3),
        "judged_in_seconds": round(judged.seconds, 3),
        "peak_memory_bytes": peak_memory(),
    }


def _words(history: Saved, judged: Judged, results: dict[str, Any], diagnosis: Diagnosis | None) -> _Words:
    from gauntlet.checkers.cost import in_words as cost
    from gauntlet.harness.analysis.saved_histories import FORMATS, RUN_DIRECTORY

    count = len(history.operations)
    what = f"{count:,} operations" if count else f"{len(history.run.watches):,} watchers"
    headline, *story = _why(judged)
    if history.loaded:
        headline = history.loaded.headline(headline)
    said = [
        f"history      {what} in {history.path}, read as {FORMATS[history.format]} ({history.format})",
        *(f"assumed      {each}" for each in results["assumptions"]),
    ]
    if history.format == RUN_DIRECTORY:
        said.append("left out     the checks of members, faults and outages; `gauntlet recheck` has them")
    if diagnosis is not None:
        story += [f"{label}: {text}" for label, text in diagnosis.rows()]
    said += _property_rows(judged.properties)
    for each in judged.checks:
        found = each.details.get("certificate") or {}
        said.append(f"{each.name:<12} {each.verdict.value}: {each.summary}")
        if found:
            said.append(f"  evidence   {found['text']}")
        said.append(f"  cost       {cost(each)}")
    said.append(
        f"total        read in {history.seconds:.2f} s, checked in {judged.seconds:.2f} s,"
        f" peak memory {results['peak_memory_bytes'] / 1e6:.0f} MB, {results['kernel']} kernel"
    )
    return _Words(f"{judged.verdict.value.upper()}: {headline}", story, said + _undecided(history, judged))


def _why(judged: Judged) -> list[str]:
    """Returns the reason for the verdict as a headline, followed by any lines that explain the violation."""
    from porcupine.search import Verdict

    if judged.explanation is not None:
        from gauntlet.checkers.explain.story import in_words

        first, *story = in_words(judged.explanation)
        if judged.properties:
            from gauntlet.harness.report.properties import failure_words

            first = "; ".join(filter(None, [first, failure_words(judged.properties)]))
        return [first, *story]
    if judged.verdict is Verdict.VALID and judged.properties:
        return [_pass_words(judged.properties)]
    if judged.verdict is Verdict.VALID:
        level = judged.checks[0].details.get("model") if len(judged.checks) == 1 else None
        return [
            f"the transactions have no anomaly that {level} forbids"
            if level and level != "strict-serializable"
            else "every response is correct"
        ]
    return [
        next(check.summary for check in judged.deciding or judged.checks if check.verdict is judged.verdict)
    ]


def _undecided(history: Saved, judged: Judged) -> list[str]:
    """Returns lines that list the concurrent operations, ten at most, at which the search branched most."""
    crowd = {number for each in judged.checks for number in each.details.get("crowded") or ()}
    if not crowd:
        return []
    from gauntlet.checkers.explain.story import describe

    named = [operation for operation in history.operations if operation.id in crowd][:10]
    said = ["", "most alternatives lay among these concurrent operations:"]
    return said + [f"  #{each.id}  {describe(each)}, client {each.client}" for each in named]


def _write_html(path: Path, history: Saved, judged: Judged, results: dict[str, Any]) -> None:
    """Writes the HTML report: porcupine's own page if porcupine did the search, else the page for runs."""
    from gauntlet.harness.report.html_report import write_page

    try:
        if judged.result is not None:
            path.write_text(judged.result.to_html(str(history.path)), "utf-8", "backslashreplace")
        else:
            write_page(_page_of(history, results), path)
    except OSError as error:
        raise HarnessError(f"cannot write {path}: {error.strerror}") from error


def _page_of(history: Saved, results: dict[str, Any]) -> RunFiles:
    from gauntlet.harness.analysis.diagnosis import diagnosis_in
    from gauntlet.harness.analysis.saved_histories import FORMATS
    from gauntlet.harness.records.schema import FaultRecord, Results
    from gauntlet.harness.report.chart_data import Log, RunFiles
    from msgspec import convert

    level = ["--isolation", history.run.isolation] if history.run.isolation else []
    source = {
        "file": str(history.path),
        "format": FORMATS[history.format],
        "model": history.model,
        "command": shlex.join(["gauntlet", "check", str(history.path), "--model", history.model, *level]),
    }
    unit = history.unit
    log = Log(history.operations, bool(unit))
    faults = [fault for fault in history.run.faults if isinstance(fault.get("start_ns"), int)]
    records = convert(results, Results), convert(faults, list[FaultRecord])
    return RunFiles(history.path, {}, *records, [], log, unit, source, diagnosis=diagnosis_in(results))

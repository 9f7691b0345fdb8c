"""What is printed of a judged run: the verdict and why, what it rests on, the report, how to repeat it."""

from __future__ import annotations

from collections.abc import Iterator

from gauntlet.harness.analysis.parts import APPLICATION
from gauntlet.harness.application.output import FOLDER
from gauntlet.harness.cli.terminal.layout import command, folded, near, width_of
from gauntlet.harness.instrumented.coverage import PROFILE, Profile
from gauntlet.harness.instrumented.settings import instrumentation
from gauntlet.harness.records.schema import Results
from gauntlet.harness.run import RunResult
from porcupine.search import Verdict
from rich.console import Console
from rich.text import Text

COLOURS = {Verdict.VALID: "green", Verdict.INVALID: "red", Verdict.UNKNOWN: "yellow"}
FAILURES = "Operations may fail while faults last; what counts is that none was answered wrongly."
_LABEL = 13  # columns before what a line says


def show_result(console: Console, result: RunResult) -> None:
    width = width_of(console.file)
    console.print(Text(folded(headline(result), width), f"bold {COLOURS[result.verdict]}"), soft_wrap=True)
    for line in body(result, width):
        console.print(line, markup=False, highlight=False, soft_wrap=True)


def headline(result: RunResult) -> str:
    suppressed = result.record.suppressed
    if suppressed and result.verdict is Verdict.VALID:
        return f"VALID: {suppressed}; every other answer can be explained"
    return _verdict(result) + (suppressed and f" ({suppressed})")


def _verdict(result: RunResult) -> str:
    if how := result.record.failed_command:
        return f"FAILED: {how}"
    if undecided := result.record.undecided:
        return f"UNKNOWN: {undecided.reason}, so this run proves nothing"
    if result.verdict is Verdict.INVALID:
        return f"INVALID: {(result.explanation.splitlines() or result.reasons)[0]}"
    return "VALID: every answer of the cluster can be explained"


def body(result: RunResult, width: int | None) -> Iterator[str]:
    results = result.record
    behind = result.explanation.splitlines()[1:]
    for line in behind:
        yield folded(line, width, indent=" " * (len(line) - len(line.lstrip()) + 4))
    if behind:
        yield ""
    yield from _parts(result, width)
    if results.undecided:
        for number, advice in enumerate(results.undecided.advice):
            yield _row("" if number else "try", advice, width)
    invalid = (check for check in results.checks if check.verdict is Verdict.INVALID)
    if codes := {each["code"] for check in invalid for each in check.findings if "code" in each}:
        yield _row("codes", ", ".join(sorted(codes)), width)
    numbers = counts(results)
    said = ", ".join(f"{numbers.get(outcome, 0):,} {outcome}" for outcome in ("ok", "failed", "unknown"))
    probes = results.stats.get("probes")
    yield _row("operations", f"{said}; and {probes:,} probes" if probes else said, width)
    if numbers.get("failed") and result.verdict is Verdict.VALID:
        yield _row("", FAILURES, width)
    by_kind = {kind: sum(each.values()) for kind, each in results.stats.get("counts", {}).items()}
    if by_kind and result.verdict is not Verdict.INVALID:
        kinds = sorted(by_kind, key=lambda kind: -by_kind[kind])
        yield _row("calls", ", ".join(f"{kind} {by_kind[kind]:,}" for kind in kinds), width)
    if outage := results.stats.get("service", {}).get("outage_seconds"):
        yield _row("no service", f"{outage:.1f} s, in gaps of a second or more", width)
    if elections := results.stats.get("elections"):
        yield _row("elections", f"{elections} of a new leader among the members", width)
    under = ", ".join(f"{name} {count}" for name, count in results.faults.get("by_name", {}).items())
    if under:
        yield _row("under", under, width)
    for check in results.checks:
        if results.parts and check.name == APPLICATION:
            continue
        said = check.verdict if check.exercised else "not exercised"
        yield _row(check.name, f"{said}: {check.summary}", width)
    for words in result.last_words:
        yield f"    {words}"
    if "instrumented" in results.versions:
        yield _row("instrumented", instrumentation(result.directory.read_plan()), width)
        if (profile := Profile.read(result.directory.path)).reached:
            yield _row("coverage", f"{profile.summary()}; see {PROFILE}", width)
    report = str(near(result.directory.report_file))
    if width is not None and _LABEL + len(report) > width:
        yield f"report\n{report}"
    else:
        yield _row("report", report, width)
    yield command(result.command, width, f"{'repeat with':<{_LABEL}}", "    ")


def _parts(result: RunResult, width: int | None) -> Iterator[str]:
    if (parts := result.record.parts) is None:
        return
    for name, word, part in parts.listed():
        yield _row(name, f"{word}: {part.summary}", width)
    yield from (f"    {line}" for line in result.last_output)
    yield from (_row("note", note, width) for note in result.record.notes)
    if parts.command:
        yield _row("output", str(near(result.directory.path / FOLDER)), width)
    yield ""


def counts(results: Results) -> dict[str, int]:
    """Operations by outcome."""
    counts: dict[str, int] = {}
    for by_outcome in results.stats.get("counts", {}).values():
        for outcome, count in by_outcome.items():
            counts[outcome] = counts.get(outcome, 0) + count
    return counts


def _row(label: str, text: str, width: int | None) -> str:
    return folded(text, width, f"{label:<{_LABEL - 1}} ", " " * _LABEL)

"""The work of `gauntlet check`, and its words for people."""

from __future__ import annotations

import json
import os
import shlex
import sys
from concurrent.futures import ProcessPoolExecutor
from contextlib import nullcontext
from itertools import chain
from pathlib import Path
from typing import Any

from gauntlet.checkers.story import describe, in_words
from gauntlet.checkers.verdict import EXIT_CODES, first_explanation
from gauntlet.harness import saved
from gauntlet.harness.formats import OUTPUT_FORMAT
from gauntlet.harness.interrupt import ignore
from gauntlet.harness.judge import peak_memory
from gauntlet.harness.report.about import cost
from gauntlet.harness.report.data import RunFiles, log_of
from gauntlet.harness.report.write import write_page
from gauntlet.harness.saved import FORMATS, Judged, Saved, SavedError
from porcupine.formats.detect import decoded
from porcupine.kernel import VARIABLE, choose
from porcupine.search import Verdict
from porcupine.verify import CertificateError


def check(
    file: Path,
    model: str | None,
    format: str,
    budget: float | None,
    jobs: int,
    kernel: str | None,
    as_json: bool,
    html: Path | None,
    certificate: Path | None = None,
    verify_certificate: Path | None = None,
) -> int:
    """The exit code of the verdict."""
    if kernel is not None:
        choose(kernel)
        os.environ[VARIABLE] = kernel  # for the checkers that search parts of a history themselves
    history = saved.read(file, format, model)
    if verify_certificate is not None:
        return _verify(history, verify_certificate)
    if jobs > 1 or certificate is not None:
        history = saved.for_search(history)
    if history.searched is None and jobs > 1:
        raise SavedError(f"--jobs is for the models of porcupine; {history.model} is none of them")
    with ProcessPoolExecutor(jobs, initializer=ignore) if jobs > 1 else nullcontext() as pool:
        judged = saved.judge(history, budget, kernel, pool)
    judged.explanation = first_explanation(judged.checks)
    results = OUTPUT_FORMAT.stamped(_results(history, judged))
    if certificate is not None:
        _write_certificate(certificate, history, judged)
    if html is not None:
        _write_html(html, history, judged, results)
    print(
        json.dumps(results, indent=2, default=str) if as_json else "\n".join(_words(history, judged, results))
    )
    return EXIT_CODES[judged.verdict]


def _verify(history: Saved, path: Path) -> int:
    try:
        with path.open("rb") as file:
            verdict, how = saved.verify(history, decoded(file))
    except OSError as error:
        raise SavedError(f"cannot read {path}: {error.strerror}") from error
    except (CertificateError, ValueError) as error:
        raise SavedError(f"{path}: {error}") from error
    print("\n".join([f"{verdict.value.upper()}: the certificate stands", *how]))
    return EXIT_CODES[verdict]


def _write_certificate(path: Path, history: Saved, judged: Judged) -> None:
    lines = (
        json.dumps(line, separators=(",", ":"), default=repr) + "\n" for line in saved.proof(history, judged)
    )
    first = next(lines, None)
    if first is None:
        print("no certificate: nothing is proven", file=sys.stderr)
        return
    try:
        with path.open("w", encoding="utf-8") as file:
            file.writelines(chain((first,), lines))
    except OSError as error:
        raise SavedError(f"cannot write {path}: {error.strerror}") from error


def _results(history: Saved, judged: Judged) -> dict[str, Any]:
    return {
        "verdict": judged.verdict.value,
        "exit_code": EXIT_CODES[judged.verdict],
        "file": str(history.path),
        "format": history.format,
        "model": history.model,
        "operations": len(history.operations),
        "watchers": len(history.run.watches),
        "explanation": judged.explanation,
        "checks": [check.to_json() for check in judged.checks],
        "kernel": choose().name,
        "read_in_seconds": round(history.seconds, 3),
        "judged_in_seconds": round(judged.seconds, 3),
        "peak_memory_bytes": peak_memory(),
    }


def _words(history: Saved, judged: Judged, results: dict[str, Any]) -> list[str]:
    count = len(history.operations)
    what = f"{count:,} operations" if count else f"{len(history.run.watches):,} watchers"
    headline, *story = _why(judged)
    said = [
        f"{judged.verdict.value.upper()}: {headline}",
        *([*story, ""] if story else []),
        f"history      {what} in {history.path}, taken for {FORMATS[history.format]} ({history.format})",
    ]
    for each in judged.checks:
        found = each.details.get("certificate") or {}
        said.append(f"{each.name:<12} {each.verdict.value}: {each.summary}")
        if found:
            said.append(f"  evidence   {found['text']}")
        said.append(f"  cost       {cost(each.to_json())}")
    said.append(
        f"in all       read in {history.seconds:.2f} s, judged in {judged.seconds:.2f} s,"
        f" peak memory {results['peak_memory_bytes'] / 1e6:.0f} MB, {results['kernel']} kernel"
    )
    return said + _undecided(history, judged)


def _why(judged: Judged) -> list[str]:
    """The reason in a line, and what is behind it."""
    if judged.explanation is not None:
        return in_words(judged.explanation)
    if judged.verdict is Verdict.VALID:
        return ["every answer can be explained"]
    return [next(check.summary for check in judged.checks if check.verdict is judged.verdict)]


def _undecided(history: Saved, judged: Judged) -> list[str]:
    """The operations that blew up."""
    crowd = {number for each in judged.checks for number in each.details.get("crowded") or ()}
    if not crowd:
        return []
    named = [operation for operation in history.operations if operation.id in crowd][:10]
    said = ["", "most alternatives lay among these concurrent operations:"]
    return said + [f"  #{each.id}  {describe(each)}, client {each.client}" for each in named]


def _write_html(path: Path, history: Saved, judged: Judged, results: dict[str, Any]) -> None:
    """Where porcupine searched, its own page; else that of runs."""
    try:
        if judged.result is not None:
            path.write_text(judged.result.to_html(str(history.path)), encoding="utf-8")
        else:
            write_page(_page_of(history, results), path)
    except OSError as error:
        raise SavedError(f"cannot write {path}: {error.strerror}") from error


def _page_of(history: Saved, results: dict[str, Any]) -> RunFiles:
    source = {
        "file": str(history.path),
        "format": FORMATS[history.format],
        "model": history.model,
        "command": shlex.join(["gauntlet", "check", str(history.path), "--model", history.model]),
    }
    unit = history.unit
    log = log_of(history.operations, bool(unit))
    faults = [fault for fault in history.run.faults if isinstance(fault.get("start_ns"), int)]
    return RunFiles(history.path, {}, results, list(map(dict, faults)), [], log, unit, source)

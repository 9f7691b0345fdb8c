"""Judges a saved run in three steps: load_run_directory.py, run_checks.py and assemble_results_json.py.

It uses only the run directory, so the result is the same directly after the run as at any later time, on any
machine.
"""

from __future__ import annotations

import gc
import time
from collections.abc import Callable
from functools import partial
from typing import Any

from gauntlet.checkers import certificates
from gauntlet.checkers.history import Run
from gauntlet.checkers.properties import BY_VALUES
from gauntlet.checkers.verdict import CheckResult
from gauntlet.harness.analysis import long_run_verdict
from gauntlet.harness.analysis.assemble_results_json import sum_up
from gauntlet.harness.analysis.load_run_directory import SavedRun, read_run_with_logs, read_saved_run
from gauntlet.harness.analysis.planned_checks import planned
from gauntlet.harness.analysis.run_checks import Checked, run_checks
from gauntlet.harness.analysis.undecided import add_untested
from gauntlet.harness.analysis.verdict import add_error
from gauntlet.harness.known_bugs.table import SPOILS_THE_RUN
from gauntlet.harness.records.format_versions import RUN_FORMAT
from gauntlet.harness.records.rundir import (
    RunDirectory,
)
from gauntlet.harness.records.schema import (
    Results,
    facts_of,
    members_of,
)
from gauntlet.harness.tools.signal_handler_exceptions import interrupted_by_signal_errors
from msgspec import to_builtins
from porcupine.gc_paused import gc_paused
from porcupine.search import Verdict

Tell = Callable[[str], None]  # is told what begins


def quietly(_step: str) -> None:
    """Ignores a progress message. This is the default progress callback."""


@interrupted_by_signal_errors()
def judge(
    directory: RunDirectory,
    tell: Tell = quietly,
    strict: bool | None = None,
    keep_epochs: bool = False,
    lend: Callable[[Run], None] | None = None,
) -> dict[str, Any]:
    """Runs all checks on a run directory, writes results.json and returns its content.

    Raises RunDirectoryError if a file is damaged.

    - `strict`: whether known bugs count as violations. None uses the setting in the run's plan.
    - `keep_epochs`: do not recheck the epochs of a long run that were checked when they ended.
    - `lend`: a callback that receives the history, so that the caller need not read it again.
    """
    if directory.is_long:
        return _write_results(directory, _judge_long_run(directory, tell, strict, keep_epochs))
    begin = time.monotonic()
    tell("reading the history")
    saved = read_saved_run(directory)
    with gc_paused():  # the history is millions of objects, and no garbage
        run = read_run_with_logs(directory, strict, saved.logs)
        checked = run_checks(saved, run, tell)
        if lend:
            lend(run)
        # Only a diagnosis needs the history again. Otherwise the collector's first act would be to walk it.
        suspect = run if any(map(_needs_a_diagnosis, checked.results.values())) else None
        if suspect is None:
            run.known, run.derived = None, {}  # which refer to it
        del run
    written = _write_results(directory, sum_up(saved, checked, suspect, time.monotonic() - begin))
    _write_certificate(saved, checked)
    return written


def _needs_a_diagnosis(check: CheckResult) -> bool:
    is_spoiled = not SPOILS_THE_RUN.isdisjoint(check.known_bugs)
    return is_spoiled or (check.verdict is not Verdict.VALID and bool(check.findings))


def _write_results(directory: RunDirectory, results: Results) -> dict[str, Any]:
    written = RUN_FORMAT.stamped(to_builtins(results))
    directory.write_results(written)
    return written


def _write_certificate(saved: SavedRun, checked: Checked) -> None:
    """Writes the run's certificate: a file of evidence with which others can verify the requested checks.

    If the run was saved in the old format 1 and already has a certificate, that one is kept.
    """
    directory = saved.directory
    if directory.is_format_1() and directory.certificate_file.exists():
        return
    certified = [check for check in checked.reported if check.name in (*checked.asked, "stats")]
    if not saved.stored.get("searched_by_values"):
        certified = [check for check in certified if check.name != BY_VALUES]
    directory.write_certificate(certificates.lines(certified))


def _judge_long_run(directory: RunDirectory, tell: Tell, strict: bool | None, keep_epochs: bool) -> Results:
    """Judges each epoch like a short run, and sums their results up."""
    plan, _ = planned(directory, directory.read_plan())
    epochs = directory.epochs()
    checked_epochs = []
    for number, epoch in enumerate(epochs, 1):
        tell(f"checking epoch {number} of {len(epochs)}")
        check = partial(_judge_epoch, epoch, strict, keep_epochs)
        checked_epochs.append(long_run_verdict.checked(directory, number, check))
    whole = long_run_verdict.summed_up(directory, plan, checked_epochs)
    add_untested(whole, plan, facts_of(directory), members_of(directory))
    errors = (members_of(part).error for part in (*epochs, directory))
    add_error(whole, next(filter(None, errors), ""))
    return whole


def _judge_epoch(epoch: RunDirectory, strict: bool | None, keep: bool) -> None:
    if not (keep and epoch.results_file.exists()):
        judge(RunDirectory.open(epoch.path), strict=strict)
        gc.collect()  # or this history may still be there when the next one is read

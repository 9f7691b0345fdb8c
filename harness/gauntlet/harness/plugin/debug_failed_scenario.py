"""Shows the last steps of a scenario whose pytest test has failed, and opens the debugger for `--pdb`."""

from __future__ import annotations

import asyncio
import bdb
from collections.abc import Sequence
from typing import Final

import pytest
from gauntlet.harness.records.pytest_attempts import Step
from gauntlet.harness.records.rundir import TEST_FAILURE, RunDirectory, RunDirectoryError
from gauntlet.harness.records.schema import members_of
from gauntlet.harness.report.chart_data import load_run
from gauntlet.harness.report.html_report import write_report
from gauntlet.harness.report.scenario_steps import as_lines, steps_of
from gauntlet.harness.report.violation_timeline import contradicting

STEPS: Final = 8
_NO_FAILURES: Final = (  # they end a test that has not failed, so the debugger is not opened
    *(pytest.skip.Exception, pytest.xfail.Exception, pytest.exit.Exception),
    *(bdb.BdbQuit, asyncio.CancelledError, GeneratorExit),
)


def last_steps(directory: RunDirectory, is_for_verdict: bool) -> list[Step]:
    """Returns what a scripted test (scenario) did before it failed, or [] if the run is none or cannot be
    read.

    `is_for_verdict` says that the test failed because of the run's verdict. The steps then end at the
    violation.
    """
    try:
        if members_of(directory).scenario is None:
            return []
        run = load_run(directory.path)
    except RunDirectoryError:
        return []
    calls = [record["call_ns"] for record in contradicting(run)] if is_for_verdict else []
    if calls:  # a finding about a watch may come after every call that it names
        calls.append((run.explanation() or {}).get("at_ns") or 0)
    return steps_of(run, max(calls, default=None)) or steps_of(run)


def for_the_terminal(steps: Sequence[Step], config: pytest.Config) -> list[str]:
    """Formats a scenario's last few steps as lines for the terminal, or all of its steps with -v."""
    if not steps:
        return []
    return as_lines(steps if config.getoption("verbose") > 0 else steps[-STEPS:])


def mark_as_failed(directory: RunDirectory, failure: str) -> None:
    """Makes the report of a scenario begin with its test's failure."""
    if members_of(directory).scenario is not None:
        directory.update_plan(**{TEST_FAILURE: failure.partition("\n")[0]})
        write_report(directory.path)


def debug(item: pytest.Item, error: BaseException) -> None:
    """Opens pytest's post-mortem debugger on the error at once if `--pdb` is given, rather than after the
    test.
    """
    if not item.config.getoption("usepdb", False) or isinstance(error, _NO_FAILURES):
        return
    call = pytest.CallInfo.from_call(lambda: None, "call")
    assert error.__traceback__ is not None
    call.excinfo = pytest.ExceptionInfo.from_exc_info((type(error), error, error.__traceback__))
    report = pytest.TestReport.from_item_and_call(item, call)
    item.ihook.pytest_exception_interact(node=item, call=call, report=report)

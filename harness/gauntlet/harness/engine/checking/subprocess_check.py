"""Checks a run in a process of its own. A history is millions of small objects, and a process that has held
many histories in turn keeps more and more of their memory.

    python -m gauntlet.harness.engine.checking.subprocess_check DIRECTORY [--no-report]
"""

from __future__ import annotations

import gc
import os
import sys
from pathlib import Path

from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.analysis.planned_checks import planned_checks
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import faults_of
from gauntlet.harness.report import write_report
from gauntlet.harness.tools.safe_python_launch import python_command
from gauntlet.harness.tools.spawn import Child, spawn

NO_REPORT = "--no-report"


def names_a_class(directory: RunDirectory) -> bool:
    """Returns whether checking the run needs a workload or check that is given as `module:Class`.

    Another process may be unable to import that class, and would not see what a test has set on it.
    """
    of_faults = (name for fault in faults_of(directory) for name in fault.checks)
    names = (directory.read_plan()["workload"], *planned_checks(directory), *of_faults)
    return any(":" in name for name in names)


async def judge_apart(directory: RunDirectory) -> int:
    """Checks the run in a subprocess, which writes the results, and a report unless the verdict is valid.

    Returns the exit code, which is 0 once those are written, whatever the verdict.
    """
    return await start_judging(directory).ended


def start_judging(directory: RunDirectory, report: bool = True) -> Child:
    options = [] if report else [NO_REPORT]
    command = python_command("-m", __name__, str(directory.path), *options)
    return spawn(command, Path(os.devnull))


if __name__ == "__main__":
    if judge(RunDirectory(path := Path(sys.argv[1])))["verdict"] != "valid" and NO_REPORT not in sys.argv:
        gc.collect()  # the report reads the history again
        write_report(path)

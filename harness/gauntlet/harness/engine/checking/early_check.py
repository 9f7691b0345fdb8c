"""Checks the load's history in the background during a run's final probes, which are slow on a broken
cluster.

It only reports a violation sooner. The verdict comes from the check of the whole run. A healthy cluster
finishes its final probes before this check begins, so its history is checked only once.
"""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import Callable
from pathlib import Path

from gauntlet.checkers.explain.story import in_words
from gauntlet.harness.engine.checking.subprocess_check import names_a_class, start_judging
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import faults_of, results_of
from gauntlet.harness.tools.cancel_safe_asyncio import shielded
from gauntlet.harness.tools.home_temp_fallbacks import temporary_folder
from gauntlet.harness.tools.watchdog import scratch
from porcupine.search import Verdict

USUAL_SECONDS = 10.0  # in which the final checks of a healthy cluster end
LOWEST_PRIORITY = 19  # so that it slows no trial


def _copy(run: RunDirectory, folder: Path) -> RunDirectory:
    """Sets up `folder` as a run directory in which an unfinished run can be checked, and returns it.

    The files that still grow are linked. The checkpoint, a file that says how much of them counts, is copied.
    """
    for path in (run.plan_file, run.checkpoint_file):
        shutil.copy(path, folder)
    for path in (run.history_file, run.faults_file, run.leaders_file, run.members):
        (folder / path.name).symlink_to(path)
    return RunDirectory(folder)


def _may_be_upgraded(run: RunDirectory) -> bool:
    """Returns whether a member was restarted from outside Gauntlet, and so may run another release.

    Only the final checks learn of that release's known bugs. An earlier check would announce one as a
    violation.
    """
    return any(fault.name == "outside-restart" for fault in faults_of(run))


async def check_early(run: RunDirectory, say: Callable[[str], None]) -> None:
    """Reports a violation early: after a delay, checks the completely saved part of an unfinished run's
    history.

    The check runs in a subprocess, and `say` prints the violation. Cancel it when the run is over.
    """
    await asyncio.sleep(USUAL_SECONDS)
    if names_a_class(run) or temporary_folder() is None:
        return
    with scratch("gauntlet-check-") as folder:
        copy = _copy(run, folder)
        if _may_be_upgraded(copy):
            return
        child = start_judging(copy, report=False)
        try:
            os.setpriority(os.PRIO_PROCESS, child.pid, LOWEST_PRIORITY)
            await asyncio.shield(child.ended)
        finally:
            await shielded(child.stop(0))
        results = results_of(copy)
    if results and results.verdict is Verdict.INVALID:
        broken = next(check for check in results.deciding_checks if check.verdict is Verdict.INVALID)
        what = in_words(results.explanation)[0] if results.explanation else f"{broken.name}: {broken.summary}"
        say(f"violation found, and the run goes on to its end: {what}")

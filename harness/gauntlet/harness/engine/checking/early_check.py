"""Checks the load's history while the run still tries the healed cluster, which is slow if that is broken.

It only tells a violation sooner. The verdict comes from the check of the whole run. A healthy cluster is
through its final checks before this one begins, so its history is checked only once.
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
from gauntlet.harness.tools.home_and_temp import temporary_folder
from gauntlet.harness.tools.tasks import shielded
from gauntlet.harness.tools.watchdog import scratch
from porcupine.search import Verdict

USUAL_SECONDS = 10.0  # in which the final checks of a healthy cluster end
LOWEST_PRIORITY = 19  # so that it slows no trial


def _copy(run: RunDirectory, folder: Path) -> RunDirectory:
    """The checkpoint says how much of the growing files counts."""
    for path in (run.plan_file, run.checkpoint_file):
        shutil.copy(path, folder)
    for path in (run.history_file, run.faults_file, run.leaders_file, run.members):
        (folder / path.name).symlink_to(path)
    return RunDirectory(folder)


def _may_be_upgraded(run: RunDirectory) -> bool:
    """A member that its owner has restarted may run another release, whose known bugs only the final checks
    learn of. Before those, one of them would be announced as a violation."""
    return any(fault.name == "outside-restart" for fault in faults_of(run))


async def check_early(run: RunDirectory, say: Callable[[str], None]) -> None:
    """Of the run as far as its checkpoint. Cancel it when the run is over."""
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

"""Checks the partial history of a run that an exception ended, because a wrong response may be the cause.

If there is a violation, the run has a result like any other. Otherwise the exception is raised again.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.engine.recording.run_directory import recording
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records.rundir import RunDirectory
from porcupine.search import Verdict


@contextmanager
def recording_until_an_error(prepared: PreparedRun, path: Path) -> Iterator[RunDirectory]:
    """Records a run as `recording` does, but suppresses an exception if the history so far has a
    violation.
    """
    directory = None
    try:
        with recording(prepared, path) as directory:
            yield directory
    except Exception:
        if directory is None or not _has_a_violation(directory):
            raise


def _has_a_violation(directory: RunDirectory) -> bool:
    with suppress(HarnessError):  # which must not hide the first exception
        if directory.read_members().get("error"):
            results = judge(RunDirectory.open(directory.path), keep_epochs=True)
            return Verdict(results["verdict"]) is Verdict.INVALID
    return False

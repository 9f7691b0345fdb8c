"""A run that an exception has ended is judged as far as it goes, because a wrong response may be the cause.

A violation wins: the run then has a result like any other. Without one, the exception is raised again.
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
    """Is like `recording`, but suppresses an exception if the history up to there has a violation."""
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

"""Summarizes an exception in one line that names its source: the input, a member, an extension or
Gauntlet.
"""

from __future__ import annotations

import errno
import os
import sys
import tempfile
import traceback
from contextlib import suppress
from pathlib import Path

from gauntlet.harness.errors import HarnessError, printable
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.text.redaction import redact

LOGS = "members"  # of a run directory

TRACEBACK = " (traceback in "
_NO_TEMPORARY_FOLDER = "No usable temporary directory"  # the words of `tempfile`


def in_a_line(error: BaseException, directory: Path | None = None) -> str:
    """Returns an error's message as one line, with the most informative line of the related log, if any.

    An unexpected error is a bug in Gauntlet or in the user's workload or fault. Its traceback is saved in the
    run's directory, or else in a file of its own, or else printed.
    """
    if not _expected(error):
        if isinstance(error, FileNotFoundError) and _NO_TEMPORARY_FOLDER in str(error):
            return "no temporary folder can be written: mount one at /tmp, or name one in TMPDIR"
        place = in_an_extension(error)
        if isinstance(error, OSError) and error.errno == errno.EROFS and error.filename and not place:
            return f"cannot write {os.path.abspath(error.filename)}: {error.strerror}"
        whose = f"error at {place}" if place else "internal error"
        return f"{whose}: {type(error).__name__}: {error}{TRACEBACK}{_keep(error, directory)})"
    said = error.telling if isinstance(error, HarnessError) else ""
    if not said:
        return str(error)
    logs = directory / LOGS if directory is not None else None
    where = f" (logs in {logs})" if logs is not None and logs.is_dir() else ""
    return f"{error}; it said: {printable(said[:300])}{where}"


def spares_the_history(error: BaseException) -> bool:
    """Returns whether what a run has recorded up to this error can be judged.

    It can after a defect in the code of a workload, a fault or Gauntlet. After an expected error, such as a
    dead Toxiproxy, the members may have suffered something that is not on record.
    """
    return not _expected(error) or in_an_extension(error) is not None


def _expected(error: BaseException) -> bool:
    if isinstance(error, HarnessError):
        return True
    from gauntlet.checkers.registry import UnknownCheck
    from gauntlet.workloads.registry import UnknownWorkload
    from porcupine.kernel import KernelError

    return isinstance(error, (UnknownCheck, UnknownWorkload, KernelError))


def in_an_extension(error: BaseException) -> str | None:
    """Returns FILE:LINE of the innermost method of a user's workload or fault in the traceback, or None."""
    from gauntlet.harness.faults import Fault
    from gauntlet.workloads.workload import Workload

    for frame, line in reversed(list(traceback.walk_tb(error.__traceback__))):
        ours = frame.f_globals.get("__name__", "").startswith("gauntlet.")
        if not ours and isinstance(frame.f_locals.get("self"), (Fault, Workload)):
            return f"{frame.f_code.co_filename}:{line}"
    return None


def _keep(error: BaseException, directory: Path | None) -> str:
    """Saves the traceback in the run's directory, a temporary file or stderr, whichever works first. Returns
    where.
    """
    text = redact("".join(traceback.format_exception(error)))
    with suppress(OSError):
        if directory is not None and directory.is_dir():
            path = RunDirectory(directory).crash_file
            path.write_text(text, encoding="utf-8", errors="backslashreplace")
            return str(path)
    with suppress(OSError):
        handle, name = tempfile.mkstemp(prefix="gauntlet-traceback-", suffix=".txt")
        with os.fdopen(handle, "w", encoding="utf-8", errors="backslashreplace") as file:
            file.write(text)
        return name
    print(*map(printable, text.splitlines()), sep="\n", file=sys.stderr)
    return "standard error"

"""Creates a run's directory, records in it how the run ended, and removes it if the run never began."""

from __future__ import annotations

import asyncio
import contextlib
import datetime
import errno
import shutil
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from gauntlet.harness.engine.planning.fault_choice import requested_faults
from gauntlet.harness.engine.planning.prepare import PreparedRun
from gauntlet.harness.engine.progress import Stopped
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records.harness_versions import versions
from gauntlet.harness.records.rundir import (
    COMPLETE,
    FAILED,
    INTERRUPTED,
    RUNNING,
    RUNS,
    RunDirectory,
    RunDirectoryError,
)
from gauntlet.harness.text.redaction import redact, redact_json, redact_logs
from gauntlet.workloads.long_lived import LongLived
from gauntlet.workloads.registry import judged_by
from msgspec import to_builtins

PHASES = 500  # of a schedule, that a plan lists


@contextlib.contextmanager
def recording(prepared: PreparedRun, path: Path) -> Iterator[RunDirectory]:
    """Creates and yields a run's directory, and records in its saved plan how the `with` block ended.

    A `Stopped` exception is suppressed, and the run is marked as interrupted.
    """
    plan, directory = prepared.plan, RunDirectory.create(path)
    stamp = datetime.datetime.now(datetime.UTC).isoformat(timespec="milliseconds")
    begun: dict[str, object] = {
        "state": RUNNING,
        "started": stamp,
        "versions": versions(),
        "judged_by": judged_by(prepared.workloads),
        "searched_by_values": True,  # so its certificate must have that check, which earlier releases lacked
        **schedule_fields(prepared),
    }
    if traits := prepared.profile.all_traits:
        begun["traits"] = traits
    if prepared.unmet:
        begun["unmet_needs"] = [need.sentence for need in prepared.unmet]
    if prepared.has_long_lived:
        begun["also_checked"] = LongLived.checks
    directory.write_plan({**plan.redacted().to_json(), **begun})
    ended, full = {"state": INTERRUPTED}, False
    try:
        with directory.held():
            yield directory
        ended = {"state": COMPLETE}
    except Stopped:
        pass
    except asyncio.CancelledError:
        raise
    except BaseException as error:
        ended = {"state": FAILED, "error": redact(str(error)) or type(error).__name__}
        if full := disk_is_full(error):
            again = f"free some space; `gauntlet recheck {directory.path}` checks the run up to here"
            raise HarnessError(f"the disk is full: {again}") from error
        raise
    finally:
        with contextlib.suppress(OSError) if full else contextlib.nullcontext():
            redact_logs(directory.members.glob("*.log"))
        with contextlib.suppress(RunDirectoryError) if full else contextlib.nullcontext():
            directory.update_plan(**ended, lines=directory.count_lines())
        if not full:
            directory.checkpoint_file.unlink(missing_ok=True)
        if not directory.has_begun and not plan.keep_data:
            discard(directory.path)


def schedule_fields(prepared: PreparedRun) -> dict[str, object]:
    """Returns the fields of a run's plan.json that depend on the randomly chosen faults, such as their
    schedule and the command that repeats the run.
    """
    plan, faults = prepared.plan, prepared.faults
    fields: dict[str, object] = {
        "left_out": plan.left_out,
        "command": plan.command() if prepared.nemesis.has_command_line else "",
        "schedule": redact_json(replace(faults, phases=faults.phases[:PHASES]).as_json()),
    }
    if requested := requested_faults(plan, faults):
        fields["requested_faults"] = to_builtins(requested)
    if overtime := prepared.overtime:
        fields["overtime"] = overtime
    return fields


def disk_is_full(error: BaseException | None) -> bool:
    """Returns whether the error, or any exception in its chain of causes and contexts, is from a full
    disk.
    """
    while error is not None:
        if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT, errno.EFBIG):
            return True
        error = error.__cause__ or error.__context__
    return False


def discard(path: Path) -> None:
    """Deletes a run's directory, and also the folder of all runs if that is then empty."""
    shutil.rmtree(path, ignore_errors=True)
    if path.parent.name == RUNS.name:
        with contextlib.suppress(OSError):
            path.parent.rmdir()

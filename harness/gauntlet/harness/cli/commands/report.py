"""The command `gauntlet report`, which writes the report of a saved run again."""

from __future__ import annotations

from pathlib import Path

import click
from gauntlet.harness.cli.click_classes import command
from gauntlet.harness.cli.option_types import a_file
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records.rundir import RUNS, RunDirectory


@command()
@click.argument("path", metavar="[DIR]", type=a_file, required=False)
def report(path: Path | None) -> int:
    """Write the report of a run again.

    DIR is the directory of the run. When it is not given, it is the last run in gauntlet-runs.
    """
    from gauntlet.harness.report import write_report
    from gauntlet.harness.run import conclude

    directory = RunDirectory.open(path or _last_run())
    if directory.results_file.exists():
        write_report(directory.path)
    else:
        conclude(directory)
    print(directory.report_file)
    return 0


def _last_run() -> Path:
    """Returns the directory of the run that began last. Raises HarnessError if there is none."""
    from gauntlet.harness.records.run_listing import find_runs

    runs = [run for run in find_runs(RUNS) if run.started] if RUNS.is_dir() else []
    if not runs:
        raise HarnessError(f"there is no run in {RUNS}; name the directory of one: gauntlet report DIR")
    return runs[-1].path

"""`gauntlet report`."""

from __future__ import annotations

from pathlib import Path

import click
from gauntlet.harness.cli.help import command
from gauntlet.harness.cli.values import a_file
from gauntlet.harness.records.rundir import RunDirectory


@command()
@click.argument("path", metavar="DIR", type=a_file)
def report(path: Path) -> int:
    """Write the report of a run again.

    DIR is the directory of the run.
    """
    from gauntlet.harness.report import write_report
    from gauntlet.harness.run import conclude

    directory = RunDirectory.open(path)
    if directory.results_file.exists():
        write_report(directory.path)
    else:
        conclude(directory)
    print(directory.report_file)
    return 0

"""The command `gauntlet recheck`, which checks a saved run again without a cluster."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import click
from gauntlet.harness.cli.click_classes import command
from gauntlet.harness.cli.option_types import a_file
from gauntlet.harness.cli.options import plan_options, result_as_json, verbose
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.plan import Plan, PlanError
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.tools.interrupt import answered_by, leave


@command()
@click.argument("path", metavar="DIR", type=a_file)
@plan_options("locks", defaults=None, help="Declare these locks in place of the run's own.")
@plan_options("require", defaults=None, help="Let these properties decide, in place of the run's own.")
@verbose
@result_as_json
def recheck(
    path: Path, locks: tuple[str, ...], require: tuple[str, ...], verbose: bool, as_json: bool
) -> int:
    """Check a run again from its files, without a cluster.

    DIR is the directory of the run. Exit codes as for run.
    """
    from gauntlet.harness.cli.terminal.progress import make_display, restored
    from rich.console import Console

    console = Console(stderr=as_json, emoji=False)
    directory = RunDirectory.open(path)
    try:
        plan = Plan.from_json(directory.read_plan())
    except PlanError as error:
        raise HarnessError(f"{directory.plan_file}: {error}") from error
    if locks or require:
        _declare(directory, replace(plan, locks=locks or plan.locks, require=require or plan.require), locks)
    with answered_by(leave(terminal=restored(console))), make_display(console, plan, verbose) as display:
        from gauntlet.harness.cli.terminal.result import show_json, show_result
        from gauntlet.harness.run import conclude

        result = conclude(directory, display.wait_for)
    if as_json:
        show_json(result)
    else:
        show_result(console, result, verbose)
    return result.exit_code


def _declare(directory: RunDirectory, plan: Plan, locks: tuple[str, ...]) -> None:
    """Saves the locks and required properties of `plan` in the run's directory, so that the report and the
    command that repeats the run agree with the new verdict.
    """
    from gauntlet.harness.engine.planning.prepare import check_required

    if locks and not plan.relayed:
        raise HarnessError(f"--lock needs a run with an application, and {directory.path} had none")
    check_required(plan)
    for part in (directory, *(directory.epochs() if directory.is_long else ())):
        part.update_plan(locks=list(plan.locks), require=list(plan.require), command=plan.command())

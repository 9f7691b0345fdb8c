"""The command `gauntlet run`, which tests a cluster under faults.

The progress display appears before the slow imports are loaded. For signals see tools/interrupt.py.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click
from gauntlet.harness.cli import settings
from gauntlet.harness.cli.click_classes import Wrapper
from gauntlet.harness.cli.option_types import an_output_folder
from gauntlet.harness.cli.options import (
    FIELDS,
    output,
    plan_options,
    result_as_json,
    verbose,
)
from gauntlet.harness.cli.text_layout import folded, near, width_of
from gauntlet.harness.engine.exception_summary import in_a_line
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.tools.interrupt import answered_by, leave

if TYPE_CHECKING:
    from gauntlet.harness.cli.terminal.send_progress_to_browser import LivePage
    from gauntlet.harness.engine.progress import Observer


def run_options[F: Callable[..., Any]](function: F) -> F:
    """Decorates a command with the options that `run` and `up` take besides those of the run's plan."""
    options = (
        output(
            "--out",
            metavar="DIR",
            type=an_output_folder,
            help="Save the run in this empty or new folder. By default, one is made in gauntlet-runs.",
        ),
        output(
            "--ui", is_flag=True, help="Follow the run on a read-only web page, which stays until Ctrl-C."
        ),
        output(
            "--ui-listen",
            metavar="[HOST:]PORT",
            help="Where to serve the page of --ui. By default, on a free loopback port.",
        ),
        verbose,
        result_as_json,
        settings.no_config(reads_all=True),
    )
    for add in reversed(options):
        function = add(function)
    return function


@click.command(cls=Wrapper)
@plan_options(*FIELDS)
@run_options
def run(**values: Any) -> int:
    """Run a workload on a cluster under faults, check every response, and write a report.

    With `-- COMMAND`, your service is the load, alone unless you give --workload. It gets the cluster in
    ETCDCTL_ENDPOINTS and as {endpoints} in its arguments, and runs until it exits or --duration is over.

    Exit codes: 0 valid, 1 invalid, 2 unknown (the run is inconclusive), 3 the harness failed, was interrupted
    or was called wrongly, 4 only COMMAND failed.
    """
    return run_with(**values)


def run_with(
    out: Path | None, ui: bool, ui_listen: str | None, verbose: bool, as_json: bool, **values: Any
) -> int:
    plan = settings.make_plan(values, settings.resolve_command(settings.typed(values)))
    if not (ui or ui_listen):
        return execute(plan, out, verbose, as_json)
    from gauntlet.harness.cli.terminal.send_progress_to_browser import live_page
    from gauntlet.harness.cli.terminal.start_web_ui import wait_for_interrupt

    said = sys.stderr if as_json else sys.stdout
    with live_page(plan, ui_listen or "0") as page:
        print(f"{page.server.url} follows this run", file=said, flush=True)
        code = execute(plan, out, verbose, as_json, page)
        wait_for_interrupt(f"{page.server.url} shows the verdict; press Ctrl-C to stop", said)
    return code


def execute(plan: Plan, out: Path | None, verbose: bool, as_json: bool, page: LivePage | None = None) -> int:
    """Records and checks a run, prints its result, and returns the exit code of its verdict.

    Raises HarnessError if there is no verdict, or if the run was interrupted.
    """
    import asyncio

    from gauntlet.api.memory import keep_little_free_memory
    from gauntlet.harness.cli.terminal.progress import make_display, restored
    from rich.console import Console

    if plan.profile:  # the first line and the directory name its workload
        from gauntlet.harness.settings.store_profile import read_profile

        plan = read_profile(plan.profile).applied_to(plan)
    keep_little_free_memory()
    console = Console(stderr=as_json, emoji=False)
    with answered_by(leave(terminal=restored(console))), make_display(console, plan, verbose) as display:
        from gauntlet.harness.cli.terminal.result import headline, show_json, show_result
        from gauntlet.harness.run import conclude, default_directory, tidy
        from gauntlet.harness.tools.undo_commands import mark_reported, unreported

        if page is not None:
            display.also = page.look
        path = (out or default_directory(plan)).absolute()
        try:
            directory = asyncio.run(_record(plan, path, display))
            again = f"interrupted while checking; `gauntlet recheck {near(path)}` does it again"
            again = "; ".join([again, *unreported()])
            with answered_by(leave(folded(again, width_of(sys.stderr)), restored(console))):
                result = conclude(directory, display.wait_for, just_recorded=True)
                tidy(result)
        except Exception as error:
            raise HarnessError(in_a_line(error, path)) from error
    if as_json:
        show_json(result, settings.notes())
    else:
        show_result(console, result, verbose, notes=settings.notes())
    if result.interrupted:
        raise HarnessError(f"interrupted; what was recorded is checked above, and saved in {near(path)}")
    if page is not None:
        page.conclude(result, headline(result))
    elif not as_json:
        mark_reported()
    return result.exit_code


async def _record(plan: Plan, path: Path, observer: Observer) -> RunDirectory:
    """Performs the run, and returns the directory with its records.

    The first interrupt signal asks the run to stop. Further signals have no effect.
    """
    import asyncio

    from gauntlet.harness.engine.progress import Stop
    from gauntlet.harness.run import record

    loop = asyncio.get_running_loop()
    stop = Stop()
    with answered_by(lambda: loop.call_soon_threadsafe(stop.ask)):
        directory = await record(plan, path, observer, stop)
        if stop.asked and not directory.has_begun:
            raise HarnessError("interrupted before the load began; nothing is left of the run")
    return directory

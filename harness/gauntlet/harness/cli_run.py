"""The work of `gauntlet run`, `gauntlet recheck` and `gauntlet report`.

A run shows itself before what it needs is loaded. What signals do: see interrupt.py.
"""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from gauntlet.harness.cli_errors import in_a_line
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.interrupt import answered_by, leave
from gauntlet.harness.layout import folded, near, width_of
from gauntlet.harness.observer import Observer, Stop
from gauntlet.harness.plan import Plan, PlanError
from gauntlet.harness.progress import SHOW_CURSOR, make_display
from gauntlet.harness.rundir import RunDirectory
from rich.console import Console

if TYPE_CHECKING:
    from gauntlet.harness.live_page import LivePage


def run(plan: Plan, out: Path | None, page: LivePage | None = None) -> int:
    """The exit code of the verdict. HarnessError when there is none, or when the run was interrupted."""
    console = Console()
    with answered_by(leave(terminal=_restored(console))), make_display(console, plan) as display:
        from gauntlet.harness.cli_result import headline, show_result
        from gauntlet.harness.run import conclude, default_directory, tidy

        if page is not None:
            display.also = page.look
        path = (out or default_directory(plan)).absolute()
        try:
            directory = asyncio.run(_record(plan, path, display))
            again = f"interrupted while judging; `gauntlet recheck {near(path)}` does it again"
            with answered_by(leave(folded(again, width_of(sys.stderr)), _restored(console))):
                result = conclude(directory, display.wait_for)
                tidy(result)
        except Exception as error:
            raise HarnessError(in_a_line(error, path)) from error
    show_result(console, result)
    if result.interrupted:
        raise HarnessError(f"interrupted; what was recorded is judged above and lies in {near(path)}")
    if page is not None:
        page.conclude(result, headline(result))
    return result.exit_code


def run_with_page(plan: Plan, out: Path | None, listen: str) -> int:
    """`run`, followed by a web page at [HOST:]PORT that stays after the verdict."""
    from gauntlet.harness.cli_ui import wait_for_interrupt
    from gauntlet.harness.live_page import live_page

    with live_page(plan, listen) as page:
        print(f"{page.server.url} follows this run", flush=True)
        code = run(plan, out, page)
        wait_for_interrupt(f"{page.server.url} shows the verdict; press Ctrl-C to stop")
    return code


async def _record(plan: Plan, path: Path, observer: Observer) -> RunDirectory:
    """The first signal asks the run to stop; another one changes nothing, for stopping is under way."""
    from gauntlet.harness.run import record

    loop = asyncio.get_running_loop()
    stop = Stop()
    with answered_by(lambda: loop.call_soon_threadsafe(stop.ask)):
        directory = await record(plan, path, observer, stop)
        if stop.asked and not directory.history_file.exists():
            raise HarnessError("interrupted before the load began; nothing is left of the run")
    return directory


def _restored(console: Console) -> str:
    """What a terminal needs when the display ends in the middle."""
    return f"{SHOW_CURSOR}\n" if console.is_terminal else ""


def recheck(path: Path) -> int:
    """Judges a run again from its files."""
    console = Console()
    directory = RunDirectory.open(path)
    try:
        plan = Plan.from_json(directory.read_plan())
    except PlanError as error:
        raise HarnessError(f"{directory.plan_file}: {error}") from error
    with answered_by(leave(terminal=_restored(console))), make_display(console, plan) as display:
        from gauntlet.harness.cli_result import show_result
        from gauntlet.harness.run import conclude

        result = conclude(directory, display.wait_for)
    show_result(console, result)
    return result.exit_code


def report(path: Path) -> int:
    """Writes report.html again."""
    from gauntlet.harness.report import write_report
    from gauntlet.harness.run import conclude

    directory = RunDirectory.open(path)
    if directory.results_file.exists():
        write_report(directory.path)
    else:
        conclude(directory)
    print(directory.report_file)
    return 0

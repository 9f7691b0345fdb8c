"""Runs the simulated cluster with many seeds, one per core, and collects and shrinks the findings."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory

from gauntlet.harness.analysis.pipeline import judge
from gauntlet.harness.engine.planning.cluster_needs import ignored_declarations
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.engine.progress import Observer
from gauntlet.harness.errors import HarnessError, counted
from gauntlet.harness.hunt.attempt import Outcome, attempt, outcome_of
from gauntlet.harness.hunt.draw import found_programs, with_seed
from gauntlet.harness.hunt.findings import Findings
from gauntlet.harness.hunt.search import Search, every
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.plan import SIMULATED, Plan
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.report import write_report
from gauntlet.harness.run import default_directory
from gauntlet.harness.settings.store_profile import read_profile
from gauntlet.harness.tools.machine_load import require_posix
from gauntlet.harness.tools.signal_handler_exceptions import (
    cancelled_by_signal_errors,
    interrupted_by_signal_errors,
)
from gauntlet.workloads.registry import UnknownWorkload


def campaign(
    plan: Plan,
    seeds: Sequence[int],
    *,
    jobs: int | None = None,
    keep_going: bool = False,
    shrink: bool = True,
    say: Callable[[str], None] = lambda _line: None,
    seconds: float = 5.0,
) -> Findings:
    """Runs the plan with each of the seeds, `jobs` at a time (None: as many as there are cores).

    It stops at the first finding unless `keep_going` is set. `say` gets a line of progress at intervals of
    `seconds`.
    """
    require_posix()
    read_profile(plan.profile)  # else every seed would fail on a wrong one
    if plan.spec.etcds:
        prepare(with_seed(plan, plan.seed), Path())
        found_programs(plan.target, say)
    with suppress(HarnessError, UnknownWorkload):  # the runs report a wrong name
        for clause in ignored_declarations(with_seed(plan, plan.seed)):
            say(clause)
    warm_up()

    async def search() -> Findings:
        with cancelled_by_signal_errors():
            return await _campaign(plan, seeds, jobs or 0, keep_going, shrink, say, seconds)

    return asyncio.run(search())


@interrupted_by_signal_errors()
def warm_up() -> None:
    """Makes a short run in this process, so that forked workers inherit the node's loaded modules and tables.

    Loading them costs about half as much as running a seed.
    """
    plan = SIMULATED.changed({"workload": "kv", "faults": "none", "duration": 0.5})
    with TemporaryDirectory(prefix="gauntlet-") as parent:
        outcome_of(plan, Path(parent, "run"))


async def _campaign(
    plan: Plan,
    seeds: Sequence[int],
    jobs: int,
    keep_going: bool,
    shrink: bool,
    say: Callable[[str], None],
    seconds: float,
) -> Findings:
    async with Workers(jobs) as workers:
        search = Search(workers, say, strict=plan.strict)
        findings, began = search.findings, time.monotonic()

        def progress() -> None:
            took = time.monotonic() - began
            pace = f"{findings.runs / took:.1f} a second, {findings.seconds / took:.0f} times real time"
            say(f"{counted(findings.runs, 'seed')}, {pace}; {counted(len(findings.counting), 'finding')}")

        def more() -> bool:
            return not findings.hopeless and (keep_going or not findings.counting)

        telling = asyncio.create_task(every(seconds, progress))
        await search.seek((with_seed(plan, seed) for seed in seeds), more)
        telling.cancel()
        if shrink and findings.counting:
            say("shrinking the findings, which takes some dozen runs each")
            await search.examine()
    return findings


def keep(plan: Plan, parent: Path, observer: Observer | None = None) -> Outcome:
    """Runs the plan in a new directory below `parent`, writes its HTML report, and returns the outcome."""
    outcome = attempt(plan, default_directory(plan, parent), observer)
    if outcome.directory is not None:
        if plan.strict:
            judge(RunDirectory(outcome.directory))
        write_report(outcome.directory)
    return outcome

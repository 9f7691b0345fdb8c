"""`gauntlet simulate`: whole clusters in virtual time, by the thousand or one that is told as a story."""

from __future__ import annotations

import secrets
import sys
from pathlib import Path
from typing import Any

from gauntlet.harness.cli_result import show_result
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.hunt.draw import with_seed
from gauntlet.harness.observer import Observer
from gauntlet.harness.plan import SIMULATED, Plan
from gauntlet.harness.run import RunResult
from gauntlet.harness.rundir import RunDirectory
from gauntlet.harness.simulate import campaign, keep
from porcupine.search import Verdict
from rich.console import Console

FOUND, UNDECIDED = 1, 2


def simulate(
    seeds: int | None,
    first: int | None,
    seed: int | None,
    keep_going: bool,
    shrink: bool,
    jobs: int | None,
    story: bool,
    out: Path,
    **values: Any,
) -> int:
    """The exit code. values: of the plan."""
    plan = Plan(target=SIMULATED.target, **values)
    if seed is not None:
        return _one(with_seed(plan, seed), out, story)
    begin = secrets.randbelow(2**31) if first is None else first
    found = campaign(
        plan,
        range(begin, begin + (seeds or 100)),
        jobs=jobs,
        keep_going=keep_going,
        shrink=shrink,
        say=_progress,
    )
    print(f"{found.runs} seeds from {begin} on, {found.seconds / 3600:.2f} virtual hours")
    for line in found.describe_undecided():
        print(line)
    print("\n".join(found.describe()) or "nothing found")
    for finding in found:
        if directory := keep(finding.example.plan, out).directory:
            print(f"kept in {directory}")
    if found.failed and not found.found:
        raise HarnessError(f"{found.failed.total()} of {found.runs} seeds could not be run")
    if found.found:
        return FOUND
    return UNDECIDED if found.proves_little else 0


def _one(plan: Plan, out: Path, story: bool) -> int:
    outcome = keep(plan, out, Teller(story))
    if outcome.directory is None:  # the cluster did not come up
        print(f"{outcome.verdict.value.upper()}: {outcome}")
        print(f"repeat with  {plan.command()}")
    else:
        directory = RunDirectory(outcome.directory)
        show_result(Console(), RunResult(directory, directory.read_results()))
        print(f"simulated    {outcome.seconds:.3f} virtual seconds, hash {outcome.digest}")
    if outcome.symptoms:
        return FOUND
    return 0 if outcome.verdict is Verdict.VALID else UNDECIDED


class Teller(Observer):
    """Prints what a run says: what the seed chose, and its story if that is wanted."""

    def __init__(self, story: bool) -> None:
        self.story = story

    def say(self, message: str) -> None:
        print(message)


def _progress(line: str) -> None:
    print(line, file=sys.stderr, flush=True)

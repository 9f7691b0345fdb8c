"""The search loop: makes many runs with different seeds, groups their failures and shrinks each finding."""

from __future__ import annotations

import asyncio
import math
import shutil
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Final

from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.bug_report import REPORT
from gauntlet.harness.hunt.directory import HuntDirectory
from gauntlet.harness.hunt.draw import commanded
from gauntlet.harness.hunt.external_write_budget import Budget, Spent
from gauntlet.harness.hunt.findings import Finding, Findings
from gauntlet.harness.hunt.shrink import Repeats, showing, shrink
from gauntlet.harness.hunt.symptoms import DAMAGE
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.plan import Plan
from gauntlet.harness.tools.cancel_safe_asyncio import until_one_fails

TRIES: Final = 10  # of the smallest run, to say how often it shows the finding


class _Broken(Exception):
    """Raised in place of a new run after a failure that may have left the shared cluster broken."""


class _Enough(Exception):
    """Raised to abandon the runs in progress once the search has found enough."""


class Search:
    """Runs plans on a pool of workers, collects their findings, and shrinks them.

    `directory` is where runs with findings are kept; without it, none are. With `strict`, known bugs are
    shrunk like new ones.
    """

    def __init__(
        self,
        workers: Workers,
        say: Callable[[str], None],
        directory: HuntDirectory | None = None,
        strict: bool = False,
    ) -> None:
        self.workers = workers
        self.say = say
        self.directory = directory
        self.strict = strict
        self.findings = Findings() if directory is None else directory.findings()
        self.broken = ""
        """The reason why a run with the user's fault commands failed, or empty.

        No further run begins then, because it would add to the damage that those commands have left.
        """
        self._cluster = asyncio.Lock()
        self.budget: Budget | None = None

    async def _run(self, plan: Plan, place: Path | None = None) -> Outcome:
        run = partial(self._in_turn, place=place)
        outcome = await (run(plan) if self.budget is None else self.budget.spend(plan, run))
        if outcome.coverage and self.directory is not None:
            self.directory.add_coverage(outcome)
        return replace(outcome, coverage="")

    @property
    def within_budget(self) -> bool:
        """Whether the limit on the data written to an external cluster, if any, leaves room for another
        run.
        """
        return self.budget is None or self.budget.allows_search(bool(self.unexamined))

    async def _in_turn(self, plan: Plan, place: Path | None) -> Outcome:
        if not (self.broken or commanded(plan.faults, plan.shell)):
            return await self.workers.run(plan, place)
        async with self._cluster:
            if self.broken:
                raise _Broken
            outcome = await self.workers.run(plan, place)
            self.broken = outcome.failed
            return outcome

    async def seek(
        self, plans: Iterator[Plan], more: Callable[[], bool], enough: Callable[[], bool] = lambda: False
    ) -> None:
        """Runs the plans concurrently, until they are exhausted or `more` returns False.

        Known bugs that destroy a cluster are avoided once they have been found. When `enough` returns True,
        the runs in progress are abandoned.
        """

        async def one_after_the_other() -> None:
            while more() and self.within_budget and not self.broken and (plan := next(plans, None)):
                with suppress(Spent):
                    await self._look(replace(plan, avoid=self.findings.spoilers) if plan.strict else plan)
                if enough():
                    raise _Enough

        with suppress(_Enough):
            await until_one_fails(*(one_after_the_other() for _ in range(self.workers.size)))
        await self.write_missing_reports()

    async def _look(self, plan: Plan) -> None:
        """Runs the plan, and records its outcome and findings.

        The run's directory is kept only if it is the first to show a finding, or one of a finding's symptoms.
        """
        outcome = await self._run(plan, self._place(plan))
        before = list(self.findings)
        fresh = self.findings.add(outcome)
        if self.directory is not None:
            is_kept = any(finding.keeps(outcome) for finding in self.findings)
            self.directory.note(outcome if is_kept else _removed(outcome))
            for finding in before:
                if finding.symptom not in self.findings.found:
                    self.directory.remove(finding)
        for finding in fresh:
            name = finding.title if finding.bug else finding.symptom
            self.say(f"seed {plan.seed} {'found' if finding.sure else 'suspects'} {name}")
        for finding in fresh:
            await self._write(finding)

    async def write_missing_reports(self) -> None:
        """Writes the report of each finding that has none, as after an interruption."""
        for finding in list(self.findings):
            if self.directory is not None and not (self.directory.folder(finding) / REPORT).exists():
                await self._write(finding)

    async def examine(self, left: Callable[[], float] = lambda: math.inf) -> None:
        """Reduces each failure that the search has found, and not yet reduced, to a small reproduction.

        Known bugs are skipped unless the search is strict. `left` returns the seconds that remain for this.
        """
        if any(each.first.plan.spec.features.controls_goroutines for each in self.unexamined):
            await self._examine_in_turn(left)
            return
        with suppress(_Broken, Spent):
            await until_one_fails(*(self._examine(finding, left) for finding in self.unexamined))

    async def _examine_in_turn(self, left: Callable[[], float]) -> None:
        """Shrinks the findings one at a time: diverged data first, then those with the shortest runs.

        A race takes many runs to shrink, so with all findings at once none would get far.
        """

        def rank(finding: Finding) -> tuple[bool, int]:
            return finding.sign.check not in ("hashes", DAMAGE), (
                finding.shortest or finding.first
            ).operations

        for finding in sorted(self.unexamined, key=rank):
            if left() > 0:
                await self._examine(finding, left)

    @property
    def unexamined(self) -> list[Finding]:
        return [each for each in self.findings if not each.tries and (self.strict or not each.symptom.known)]

    async def _examine(self, finding: Finding, left: Callable[[], float]) -> None:
        """Reduces a finding to a script of a few requests for a single member, or else shrinks its run.

        A script is preferred, because it is more informative than any smaller run.
        """
        plan = finding.first.plan
        if self.directory is not None and not (
            plan.spec.features.virtual_time or plan.application or finding.sign.check == DAMAGE
        ):
            folder = self.directory.folder(finding)
            finding.showed = await self.workers.write_script(finding, folder, TRIES, left)
            finding.tries = TRIES if finding.showed else 0
        if not finding.showed:
            await self._make_small(finding, lambda: left() > 0)
        if finding.tries:
            self.say(f"seed {finding.example.plan.seed}, shrunk: {finding}")
            await self._write(finding)

    async def _make_small(self, finding: Finding, more: Callable[[], bool]) -> None:
        symptom, run = finding.symptom, self._run
        start = (finding.first.plan.spec.features.controls_goroutines and finding.shortest) or finding.first
        plan = replace(start.plan, strict=start.plan.strict or symptom.known)
        outcome = replace(start, plan=plan)
        repeats = Repeats.on(plan.target)
        at_once = repeats.always or plan.application  # whose runs are long, and whose faults are aimed
        if at_once or (more() and await showing(plan, symptom, run, Repeats(1, repeats.of))):
            outcome = await shrink(outcome, symptom, run, self.workers.size, more)
        if repeats.always or more():
            times = 1 if repeats.always and not (plan.spec.features.controls_goroutines and more()) else TRIES
            await self._count(finding, outcome.plan, repeats.of if plan.application else times)

    async def _count(self, finding: Finding, plan: Plan, times: int) -> None:
        """Runs the plan `times` times and records how often it shows the finding.

        The first run that does becomes the finding's example.
        """
        outcomes = await asyncio.gather(*(self._run(plan, self._place(plan)) for _ in range(times)))
        showing = [each for each in outcomes if each.shows(finding.symptom)]
        finding.tries, finding.showed = times, len(showing)
        for each in showing[1:]:
            _removed(each)
        if showing:
            finding.small = showing[0]

    def _place(self, plan: Plan) -> Path | None:
        return None if self.directory is None else self.directory.place(plan)

    async def _write(self, finding: Finding) -> None:
        if self.directory is not None:
            self.directory.write(finding)
            await self.workers.write_report(finding, self.directory.folder(finding))


def _removed(outcome: Outcome) -> Outcome:
    if outcome.directory is not None:
        shutil.rmtree(outcome.directory, ignore_errors=True)
    return outcome.gone()


async def every(seconds: float, act: Callable[[], None]) -> None:
    """Calls `act` at intervals of `seconds` until it is cancelled."""
    while True:
        await asyncio.sleep(seconds)
        act()

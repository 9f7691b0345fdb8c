"""The last stage of `conformance --for`: runs with many random seeds (a hunt), until one finds a new bug.

When a patch is tested, a bug is new only if the patch's base commit lacks it. A hunt that fails fast would
stop again and again for a bug that the base commit has too. So after the first such finding, it continues in
short periods, and the runs of each are judged before the next begins.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from gauntlet.harness.conformance.stages.replay_on_base import Base, Blame
from gauntlet.harness.conformance.stages.result import Stage
from gauntlet.harness.conformance.stages.subprocess_jobs import Done
from gauntlet.harness.errors import HarnessError, counted
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.bug_report import REPORT
from gauntlet.harness.hunt.directory import HuntDirectory
from gauntlet.harness.hunt.findings import Finding, Findings, exception_in
from gauntlet.harness.hunt.search import every
from gauntlet.harness.hunt.session import EVERY, hunt_for
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.run import discard
from gauntlet.harness.targets.instrumented_etcd.changed_code import Patch
from gauntlet.harness.tools.cancel_safe_asyncio import ended, run_until_interrupted

_LAST_RUNS: Final = 10.0  # seconds for the runs that are under way when a hunt's time is up
_SITTING: Final = 60.0  # seconds


class Hunt:
    """The stage of `conformance --for` that hunts for failures with many seeds. Use an instance only once.

    After `run`, `findings` covers all runs, and `faults` has the faults that took effect in any of them.
    """

    def __init__(
        self,
        stage: Stage,
        given: Mapping[str, Any],
        patch: Patch | None,
        base: Base | None,
        say: Callable[[str], None],
    ) -> None:
        self.findings = Findings()
        self.faults: set[str] = set()
        self._stage, self._given, self._patch, self._base, self._say = stage, given, patch, base, say

    def run(self, left: Callable[[], float]) -> HuntDirectory:
        """Hunts until a failure or the end of the time, records the result in the stage, and returns the
        directory.

        `left` returns the seconds that remain. The directory is kept if there is any finding, even one that
        the base commit has too. Raises HarnessError if a run raised an exception and nothing failed.
        """
        stage = self._stage
        directory = self._sit(left() - _LAST_RUNS, None, fail_fast=True, shrink=self._base is None)
        if self._base is None:
            stage.failure = _described(self.findings.new(), directory)
        elif self.findings.new():
            directory = self._go_on(self._base, directory, left)
        findings = self.findings
        stage.undecided = [*map(str, findings.undecided), *findings.failed.elements()]
        stage.judged = findings.runs - len(stage.undecided)
        if findings.new():
            directory.write_index(findings)
        if not (stage.failure or stage.is_interrupted) and (error := exception_in(findings)):
            raise HarnessError(error)
        if not findings.new():
            discard(directory.path)
        return directory

    def _sit(self, seconds: float, out: Path | None, fail_fast: bool, shrink: bool) -> HuntDirectory:
        directory, search, self._stage.is_interrupted = hunt_for(
            max(1.0, seconds),
            out,
            self._given,
            None,
            None,
            fail_fast,
            lambda line: self._say(f"  hunt: {line}"),
            shrink,
            self._patch,
        )
        self.findings = search.findings
        self.faults.update(fault for outcome in directory.outcomes for fault in outcome.effective)
        return directory

    def _go_on(self, base: Base, directory: HuntDirectory, left: Callable[[], float]) -> HuntDirectory:
        judged = 0
        while fresh := directory.outcomes[judged:]:
            judged += len(fresh)
            if blame := self._blame(base, fresh):
                return self._report(base, blame, directory)
            if self._stage.is_interrupted or (seconds := left() - _LAST_RUNS) <= 0:
                break
            directory = self._sit(min(seconds, _SITTING), directory.path, fail_fast=False, shrink=False)
        return directory

    def _blame(self, base: Base, outcomes: Sequence[Outcome]) -> Blame | None:
        """Finds out whether the patch under test caused the failed runs, by replaying them on its base
        commit.

        Returns the first kind of violation that is not attributed to the base commit, or None. Each run is
        judged by itself, because the search groups several kinds of violation as one finding.
        """
        stage, runs = self._stage, [done for done in map(_as_done, outcomes) if done.symptoms]

        def progress() -> None:
            self._say(f"  hunt: {counted(len(runs), 'failed run')} left to replay")

        async def first_blame(workers: Workers) -> Blame | None:
            telling = asyncio.create_task(every(EVERY, progress))
            try:
                async with workers:
                    while runs:
                        if blame := await base.blame(runs[0], stage.name, workers):
                            stage.fail(runs[0].failure, blame)
                            return blame
                        stage.set_aside += 1
                        del runs[0]
            finally:
                await ended(telling)
            return None

        try:
            if not stage.is_interrupted:
                return run_until_interrupted(first_blame(Workers()))
        except KeyboardInterrupt:
            stage.is_interrupted = True
        unjudged = ((done, symptom) for done in runs for symptom in done.symptoms)
        base.unsettled += [(done, symptom) for done, symptom in unjudged if not base.has_shown(symptom)]
        return None

    def _report(self, base: Base, blame: Blame, directory: HuntDirectory) -> HuntDirectory:
        """Shrinks the failure that `blame` attributes to the patch under test, and makes the result the
        stage's report.

        That replaces the report of the failed run. Nothing is shrunk if the search grouped the failure with
        one that the unpatched commit, `base`, has too. Returns the directory with the search's results.
        """

        def own() -> list[Finding]:
            return [finding for finding in self.findings.new() if blame.symptom.is_in([finding.sign])]

        if own() and not base.has_shown(blame.symptom):
            directory = self._sit(_SITTING, directory.path, fail_fast=True, shrink=True)  # it seeks no more
            self._stage.failure = _described(own(), directory) or self._stage.failure
        return directory


def _as_done(outcome: Outcome) -> Done:
    """Converts the outcome of one run of a random search (a hunt) to the result type of the other test
    stages.

    The result lists violations only if this run alone would fail the search.
    """
    (alone := Findings()).add(outcome)
    if not alone.new():
        return Done()
    command = outcome.plan.command()
    symptoms = {symptom: command for symptom in outcome.symptoms if not symptom.known}
    return Done(failure=f"{outcome}\n  repeat: {command}", symptoms=symptoms, again=outcome.plan)


def _described(findings: Iterable[Finding], directory: HuntDirectory) -> str:
    lines = []
    for finding in findings:
        lines += [str(finding), f"  report: {directory.folder(finding) / REPORT}"]
        lines += [f"  repeat: {finding.example.plan.command()}"]
    return "\n".join(lines)

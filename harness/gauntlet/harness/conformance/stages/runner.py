"""Runs `conformance --for`: every kind of test on one store within a time budget, the cheapest first.

Rules:
1. The stages run in turn, and the first failure ends them. Shrinking it may take a minute beyond the budget.
2. The cases, the named sequences and a run take the time that they need. Random sequences and a hunt share
   the rest.
3. Where the store can be simulated, real processes get only what the simulator cannot do.
4. A pass needs a verdict on most of every stage, and all work of the first three done.
5. An interrupt ends the stages and keeps what they have found. It is never a pass.
6. With a patch, what fails is replayed on its base commit (replay_on_base.py). A finding that the base has
   too is no failure: its job counts as judged, and the stage goes on. In the first three stages the clock
   stops for all the time that such a finding costs, so that it cannot keep them from finishing.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import nullcontext, suppress
from itertools import islice
from typing import Any, Final

from gauntlet.harness.analysis.many_runs_verdict import add_caveats
from gauntlet.harness.conformance import numbered_sequences
from gauntlet.harness.conformance.case import REGISTRY, Case
from gauntlet.harness.conformance.runner import shares
from gauntlet.harness.conformance.sequences.pairs import Pair, Share, share_played
from gauntlet.harness.conformance.sequences.search import SHRINK_SECONDS
from gauntlet.harness.conformance.sequences.single_run import why_no_failpoints
from gauntlet.harness.conformance.sequences.target_abilities import draws_failpoints
from gauntlet.harness.conformance.stages import subprocess_jobs as stage_jobs
from gauntlet.harness.conformance.stages.hunt import Hunt
from gauntlet.harness.conformance.stages.replay_on_base import Base, Blame
from gauntlet.harness.conformance.stages.result import Stage
from gauntlet.harness.conformance.stages.subprocess_jobs import Done, Job, Setup
from gauntlet.harness.conformance.stages.time_budget_clock import Clock
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults.registry import known_faults
from gauntlet.harness.hunt.draw import found_programs
from gauntlet.harness.hunt.search import every
from gauntlet.harness.hunt.session import EVERY
from gauntlet.harness.hunt.simulate import warm_up
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.hunt.try_other_etcd import Has
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.report.summary import INCONCLUSIVE
from gauntlet.harness.settings.target_spec import Kind, TargetSpec
from gauntlet.harness.targets.capabilities import FAILPOINTS, PROGRAMS
from gauntlet.harness.targets.instrumented_etcd.build import can_build
from gauntlet.harness.targets.instrumented_etcd.changed_code import Patch
from gauntlet.harness.targets.instrumented_etcd.coverage import Coverage, Profile, find_covdata
from gauntlet.harness.targets.local.previous_release import is_upgradable, previous_release
from gauntlet.harness.text.target_names import for_people
from gauntlet.harness.tools.cache import ToolError
from gauntlet.harness.tools.cancel_safe_asyncio import (
    ended,
    run_until_interrupted,
    until_one_fails,
    wait_until,
)
from gauntlet.harness.tools.machine_load import cores
from porcupine.checking import worst
from porcupine.search import Verdict

_SEQUENCES_SHARE: Final = 0.6  # of the time that the first three stages leave
_BETWEEN_UPGRADES: Final = 2  # other drawn sequences, for each that begins on the previous release
_MOST_RESTS: Final = 4  # times that a sequence goes on after a finding of the base
_HIDDEN: Final = "findings of the base kept the end of a sequence from being judged"
_SIMULATED: Final = "simulated"


def real_and_simulated(target: str) -> tuple[str, str]:
    """Returns two targets for the store: one of real processes, and a simulated one ("" if there is none)."""
    spec = TargetSpec.parse(target)
    if spec.features.virtual_time:
        return target.removeprefix(_SIMULATED).removeprefix(":") or Kind.REFERENCE.value, target
    if spec.kind is Kind.REFERENCE and not spec.features.behind_proxy:
        return target, _SIMULATED
    if spec.features.local_processes and len(spec.programs) == 1 and any(map(can_build, spec.etcds)):
        return target, f"{_SIMULATED}:{target}"
    return target, ""


class Stages:
    """Runs the stages of `conformance --for` on one store within a time budget. Use an instance only once.

    After `run`, `done` has the stages that began, and the other attributes say what they tested.
    """

    def __init__(
        self, target: str, setup: Setup, seconds: float, patch: Patch | None, say: Callable[[str], None]
    ) -> None:
        self.real, self.simulated = real_and_simulated(target)
        self.setup, self.patch = setup, patch
        self.done: list[Stage] = []
        self.known_bugs: set[str] = set()
        self.caveats: Counter[str] = Counter()
        self.coverage = Coverage()
        self.omissions: list[str] = []
        self._allowed, self._say = seconds, say
        self._pairs: set[Pair] = set()
        self._in_runs: set[str] = set()  # the faults that took effect in the run or the hunt
        self._lacking: dict[str, str] = {}  # why faults with a certain need cannot be played after all
        self._clock = Clock()
        self.base = Base(patch, setup, self._clock, say) if patch else None
        if obstacle := setup.search(self.real).obstacle():
            raise HarnessError(f"--for is not possible here: {obstacle}")

    @property
    def verdict(self) -> Verdict:
        return worst(stage.verdict for stage in self.done)

    @property
    def seconds(self) -> float:
        """The seconds spent on testing, without the pauses for builds and replays."""
        return self._clock.seconds

    @property
    def further_seconds(self) -> float:
        """The seconds spent on builds and replays that do not count against the time budget."""
        return self._clock.stopped_seconds

    @property
    def pairs_played(self) -> Share:
        """A coverage figure: how many combinations of a change to the store's state with a fault during or
        after it have been tested so far. It accounts for every known fault, even unusable ones.
        """
        abilities = [
            self.setup.search(target).abilities() for target in (self.simulated, self.real) if target
        ]
        faults = {name for able in abilities for name in able.all_faults}
        reasons = {name: why for able in abilities for name, why in able.excluded.items()}
        draws_upgrades = is_upgradable(TargetSpec.parse(self.real))
        for name, kind in known_faults().items():
            if kind.needs == PROGRAMS and draws_upgrades:
                faults.add(name)
            if kind.needs in self._lacking:
                faults.discard(name)
                reasons[name] = self._lacking[kind.needs]
        excluded = {name: reasons[name] for name in known_faults() if name not in faults}
        return share_played(self._pairs, faults, excluded, self._in_runs)

    def run(self) -> None:
        """Builds the programs, then runs the stages until one fails, is interrupted or runs out of time.

        Raises HarnessError if a program does not build or start, and KeyboardInterrupt on an interrupt during
        a build.
        """
        with self._clock.stopped():
            for target in filter(None, (self.real, self.simulated)):
                found_programs(target, self._say, coverage=bool(self.setup.since))
            if self.setup.since:
                find_covdata()  # once, for the processes of all work
            if self.simulated:
                warm_up()
        stages = [
            (Stage("cases", "case"), self._cases),
            (Stage("named sequences", "sequence"), self._named_sequences),
            (Stage("run", "run"), self._run),
            (Stage("drawn sequences", "sequence"), self._drawn_sequences),
            (Stage("hunt", "run"), self._hunt),
        ]
        self._say(f"testing {for_people(self.real)} for {self._allowed:.0f} s, with seed {self.setup.seed}")
        for number, (stage, work) in enumerate(stages, start=1):
            self.done.append(stage)
            began = self.seconds
            if began >= self._allowed:
                stage.is_cut_short = True
                return
            self._say(f"{self._time()}: stage {number} of {len(stages)}, {stage.name}")
            try:
                work(stage)
            except KeyboardInterrupt:
                stage.is_interrupted = True
            self._fail_if_unsettled(stage)
            stage.seconds = self.seconds - began
            if stage.failure or stage.is_interrupted or stage.is_cut_short:
                return

    def _fail_if_unsettled(self, stage: Stage) -> None:
        """Fails the test stage if the user interrupted it before a failure was shown to predate the patch
        under test. That is decided by replaying the failure on the patch's base commit.
        """
        for done, symptom in self.base.unsettled if self.base else ():
            if done.failure:
                stage.fail(done.failure, Blame(symptom, Has.UNKNOWN, "the replays were interrupted"))

    def _cases(self, stage: Stage) -> None:
        pieces = shares([case for case in REGISTRY.all() if not case.draw])
        parts = [pieces[first :: 2 * cores()] for first in range(2 * cores())]
        names = ([case.name for piece in part for case in piece] for part in parts)
        jobs = ((stage_jobs.run_cases, self.real, part) for part in names if part)
        stage.is_cut_short = not self._do(stage, [jobs], self._allowed)

    def _named_sequences(self, stage: Stage) -> None:
        cases = (case for case in REGISTRY.all() if case.draw)
        jobs = _sequence_jobs(self.simulated or self.real, cases)
        stage.is_cut_short = not self._do(stage, [jobs], self._allowed)

    def _run(self, stage: Stage) -> None:
        stage.is_cut_short = not self._do(stage, [iter([(stage_jobs.make_run, self.real)])], self._allowed)

    def _drawn_sequences(self, stage: Stage) -> None:
        target = self.simulated or self.real
        with self._clock.stopped():
            self._build_failpoints()
            has_previous_release = self._build_previous_release(target)
        jobs = self._series(target, numbered_sequences.ANY)
        if has_previous_release:
            jobs = _mixed(jobs, self._series(target, numbered_sequences.UPGRADES))
        queues = [self._series(self.real, numbered_sequences.REAL), jobs] if self.simulated else [jobs]
        self._do(stage, queues, self.seconds + _SEQUENCES_SHARE * (self._allowed - self.seconds))

    def _series(self, target: str, name: str) -> Iterator[Job]:
        abilities = self.setup.search(target).abilities()
        return _sequence_jobs(target, numbered_sequences.series(name, self.setup.seed, abilities))

    def _build_failpoints(self) -> None:
        if draws_failpoints(self.real) and (why := why_no_failpoints(self.real, bool(self.setup.since))):
            self.omissions.append(f"no failpoints: {why}")
            self._lacking[FAILPOINTS] = "the failpoints do not build"

    def _build_previous_release(self, target: str) -> bool:
        """Builds the minor release before the target's, for upgrade sequences. Returns whether it is
        available.
        """
        spec = TargetSpec.parse(target)
        if not is_upgradable(spec):
            return False
        try:
            previous_release(spec, self._say)
        except ToolError as error:
            self._say(f"going on without upgrades: {error}")
            self.omissions.append(f"no upgrades: {error}")
            self._lacking[PROGRAMS] = "the previous release cannot be had"
            return False
        return True

    def _hunt(self, stage: Stage) -> None:
        given: dict[str, Any] = {"target": self.simulated or self.real, "first": self.setup.seed}
        if self.setup.since:
            given["coverage"] = True
        hunt = Hunt(stage, given, self.patch, self.base, self._say)
        directory = hunt.run(lambda: self._allowed - self.seconds)
        findings = hunt.findings
        self.coverage.add(directory.coverage)
        self.known_bugs.update(
            finding.bug.reference for finding in findings if finding.bug and finding.symptom.known
        )
        add_caveats(self.caveats, findings.caveats)
        self._in_runs |= hunt.faults

    def _do(self, stage: Stage, queues: Sequence[Iterator[Job]], until: float) -> bool:
        """Runs the jobs of each queue, one per core at a time, until one fails or the clock reaches `until`.

        Returns False if the time ran out, and True otherwise.
        """
        workers = Workers(len(queues) * cores())  # before the loop has threads, so that it can fork
        return run_until_interrupted(self._do_jobs(stage, workers, queues, until))

    async def _do_jobs(
        self, stage: Stage, workers: Workers, queues: Sequence[Iterator[Job]], until: float
    ) -> bool:
        async def work(queue: Iterator[Job]) -> None:
            for job in queue:
                await self._do_job(stage, workers, job, must_finish=until >= self._allowed)

        def progress() -> None:
            replays = "" if self._clock.is_running else "; replaying, which does not count for the time"
            self._say(f"{self._time()}: {stage.name}: {stage.judged} judged{replays}")

        telling = asyncio.create_task(every(EVERY, progress))
        try:
            async with workers:
                try:
                    async with self._clock.until(until):
                        await until_one_fails(*(work(queue) for queue in queues for _ in range(cores())))
                except TimeoutError:
                    return False
                except _Failed as failed:
                    telling.cancel()
                    if failed.shrinking:
                        await self._shrink(stage, workers, failed.shrinking, failed.symptom)
        finally:
            await ended(telling)
        return True

    async def _do_job(self, stage: Stage, workers: Workers, job: Job, must_finish: bool) -> None:
        """Runs one test job and records its result in the stage. Raises _Failed if it fails the stage.

        If the job only finds bugs that also occur without the patch under test, the remaining work that they
        may have hidden is run as well. With `must_finish`, the time that such bugs cost is not charged to the
        budget.
        """
        done = await self._call(workers, job)
        stage.judged += done.judged
        # The end of the stage must not cut off the replays of a symptom that may be the patch's.
        waits = self.base and any(must_finish or not self.base.has_shown(shown) for shown in done.symptoms)
        with self._clock.stopped() if waits else nullcontext():
            if not await self._sets_aside(stage, workers, job, done):
                return
            stage.set_aside += len(done.symptoms) if job[0] is stage_jobs.run_cases else 1
            if not done.judged:  # a member did not serve, as on the base
                stage.judged += 1
            for _ in range(_MOST_RESTS):
                if (rest := done.rest) is None:
                    return
                done = await self._call(workers, rest)
                if not await self._sets_aside(stage, workers, rest, done):
                    return
        if done.rest:
            add_caveats(self.caveats, {_HIDDEN: 1})

    async def _call(self, workers: Workers, job: Job) -> Done:
        await wait_until(lambda: not (self.base and self.base.unsettled))  # its replays get the cores
        done = await stage_jobs.call(workers, self.setup, job)
        self._note(done)
        return done

    async def _sets_aside(self, stage: Stage, workers: Workers, job: Job, done: Done) -> bool:
        """Returns whether a test job's failures can be ignored, because all of them also occur without the
        patch under test, on its base commit. Returns False if the job found nothing.

        `done` is the job's result. Any other finding is recorded in the stage, and raises _Failed if it is a
        failure.
        """
        base, blame = self.base if done.symptoms else None, None
        if done.failure and not (base and all(map(base.has_shown, done.symptoms))):
            self._say(f"{self._time()}: failed: {done.failure.strip().splitlines()[0]}")
        # Once a member that did not serve has ruled a pass out, another is not worth the replays.
        if base and (done.failure or not stage.is_unrecovered):
            blame = await base.blame(done, stage.name, workers)
            if blame is None:
                return True
        if done.failure:
            stage.fail(done.failure, blame)
            # Holding on to one symptom keeps a sequence long, so it is done only beside a bug of the base.
            symptom = blame.symptom if blame and base and base.set_aside else None
            raise _Failed(self._shrinking(job, done, symptom), symptom)
        if blame and blame.has is Has.LACKS:  # so a slow machine is not why a member does not serve
            stage.fail("\n".join(done.undecided).replace(INCONCLUSIVE, ""), blame)
            raise _Failed(None, None)
        stage.undecided += [f"{why}; {blame}" if blame else why for why in done.undecided]
        stage.is_unrecovered |= done.is_unrecovered
        return False

    def _shrinking(self, job: Job, done: Done, symptom: Symptom | None) -> Job | None:
        """Returns a follow-up job that reproduces the failure of `job` with a shorter report, or None if
        there is none.

        The report leaves out bugs that also occur without the patch under test. `done` is the result of
        `job`, and `symptom` is a kind of violation that must remain.
        """
        if job[0] is stage_jobs.play_sequence:
            return (*job, symptom, SHRINK_SECONDS)
        if job[0] is stage_jobs.run_cases and self.base and any(map(self.base.has_shown, done.symptoms)):
            names = [symptom.check for symptom in done.symptoms if not self.base.has_shown(symptom)]
            return (*job[:2], names)
        return None

    async def _shrink(self, stage: Stage, workers: Workers, job: Job, symptom: Symptom | None) -> None:
        """Runs `job`, which looks for a smaller reproduction of the stage's failure, and reports that
        instead.

        The first report is kept unless the job fails too, and with `symptom` (a kind of violation) if one is
        given.
        """
        self._say(f"shrinking it, for {SHRINK_SECONDS:.0f} s at most")
        with suppress(HarnessError):
            done = await stage_jobs.call(workers, self.setup, job)
            if done.failure and (symptom is None or symptom.is_in(done.symptoms)):
                stage.failure = done.failure

    def _note(self, done: Done) -> None:
        self.known_bugs.update(done.known_bugs)
        add_caveats(self.caveats, dict.fromkeys(done.caveats, 1))
        self._pairs |= done.pairs
        self._in_runs.update(done.faults)
        self.coverage.add(Profile.parse(done.coverage))

    def _time(self) -> str:
        return f"{self.seconds:5.0f} s of {self._allowed:.0f}"


class _Failed(Exception):
    """Raised when a test job fails, to end the other jobs of the same test stage.

    `shrinking` is a follow-up job that looks for a smaller reproduction. Its report replaces the first one if
    it shows the same kind of violation, `symptom`.
    """

    def __init__(self, shrinking: Job | None, symptom: Symptom | None) -> None:
        self.shrinking, self.symptom = shrinking, symptom


def _mixed(others: Iterator[Job], upgrades: Iterator[Job]) -> Iterator[Job]:
    """Interleaves two endless series of jobs, with one of `upgrades` after every two of `others`."""
    for upgrade in upgrades:
        yield from islice(others, _BETWEEN_UPGRADES)
        yield upgrade


def _sequence_jobs(target: str, cases: Iterable[Case]) -> Iterator[Job]:
    return ((stage_jobs.play_sequence, target, case) for case in cases)

"""Replays failures of `conformance --for --since` on the patch's base commit, to see if the patch caused
them.

Rules:
1. Each symptom of a job is judged by itself. It is set aside if the base shows the same symptom in the same
   job. The first that is not set aside fails the command.
2. The base lacks a symptom after as many misses as hunt/try_other_etcd.py requires. If the patch rarely
   repeats it, the base does not build, or the replays take too long, the answer is unknown.
3. A symptom that the base has shown in another job is probably the base's again. So is a symptom that follows
   the base's crash or damage. Such a symptom gets one replay on the base. If that misses and the patch
   repeats it twice, it may be a second bug, and rules 1 and 2 apply. Otherwise it is set aside.
4. The clock stops for the build and for rules 1 and 2. While rule 3 has had more than its share of the time,
   its symptoms are set aside without a replay, and counted.
"""

from __future__ import annotations

import asyncio
import time
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from gauntlet.harness.analysis.member_logs import NAME as LOGS
from gauntlet.harness.conformance.sequences.search import SHRINK_SECONDS
from gauntlet.harness.conformance.stages import subprocess_jobs
from gauntlet.harness.conformance.stages.subprocess_jobs import Done, Setup
from gauntlet.harness.conformance.stages.time_budget_clock import Clock
from gauntlet.harness.errors import HarnessError, counted
from gauntlet.harness.hunt import try_other_etcd as repeat
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.draw import found_programs
from gauntlet.harness.hunt.symptoms import DAMAGE, Symptom
from gauntlet.harness.hunt.try_other_etcd import Has
from gauntlet.harness.hunt.workers import Workers
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets.instrumented_etcd.base_commit_source import export_base
from gauntlet.harness.targets.instrumented_etcd.build import Build, is_checkout
from gauntlet.harness.targets.instrumented_etcd.changed_code import Patch
from gauntlet.harness.tools.cancel_safe_asyncio import in_thread

REPLAY_SECONDS: Final = 600.0  # for one symptom, after the build
# On the base, before the patch is measured. No fewer misses can blame the patch.
_FIRST_TRIES: Final = repeat.misses_needed(repeat.ENOUGH, repeat.ENOUGH)
_RECHECK_SHARE: Final = 0.5  # of the command's time so far, summed over all workers
_SHOWS_TOO: Final = "the base shows it too"

_Shown = tuple[Symptom, ...] | None
"""The symptoms of one replay, or None if the replay got no verdict and so does not count as a miss."""
_TargetFor = Callable[[str, bool], Awaitable[str]]


@dataclass(frozen=True, slots=True)
class Blame:
    """The decision on whether a symptom comes from the patch. `has` says whether the base commit shows it
    too.
    """

    symptom: Symptom
    has: Has
    why: str

    def __str__(self) -> str:
        if self.has is Has.UNKNOWN:
            return f"cannot tell whether it is from the patch: {self.symptom} ({self.why})"
        if self.has is Has.SHOWS:
            return f"not from the patch: {self.symptom} ({self.why})"
        return f"from the patch: {self.symptom} ({self.why})"


@dataclass(slots=True)
class SetAside:
    """A kind of failure that is attributed to the base commit, and so does not count against the patch.

    It occurred `times` times. For `confirmed` of those a replay on the base showed it too; the others are
    presumed to be the base's. `stage` is the stage of testing in which it first occurred, and `repeat` the
    command that repeats that occurrence.
    """

    symptom: str
    stage: str
    repeat: str
    times: int = 0
    confirmed: int = 0


class Base:
    """The commit from which the patched checkout branched off, on which failures are replayed.

    It is built when a replay first needs it.
    """

    def __init__(self, patch: Patch, setup: Setup, clock: Clock, say: Callable[[str], None]) -> None:
        self.commit = patch.base
        self.set_aside: dict[Symptom, SetAside] = {}
        self.unsettled: list[tuple[Done, Symptom]] = []
        """The symptoms whose full comparison with the base commit is pending. They stay here after an
        interrupt.
        """
        self._setup, self._clock, self._say = setup, clock, say
        self._built: dict[tuple[str, bool], str] = {}
        self._turns: defaultdict[Workers, asyncio.Lock] = defaultdict(asyncio.Lock)  # each has its own loop
        self._began, self._recheck_seconds = time.monotonic(), 0.0
        self._has_a_failure = False  # from the patch

    def has_shown(self, symptom: Symptom) -> bool:
        return symptom.is_in(shown for shown, entry in self.set_aside.items() if entry.confirmed)

    async def blame(self, done: Done, stage: str, workers: Workers) -> Blame | None:
        """Replays a failed job on the base commit, and sets aside the symptoms that are attributed to the
        base.

        Returns the decision on the first other symptom, or None if there is none.
        """
        replays = _Replays(done, self._setup, workers, self._target_for)
        follows_harm = False
        for place, symptom in enumerate(done.symptoms):
            blame = None
            if not (follows_harm or self.has_shown(symptom)):
                async with self._turn(symptom, replays):
                    if not self.has_shown(symptom):  # in other work, while this waited
                        blame = await self._settle(symptom, replays)
            blame = blame or await self._recheck(symptom, replays)
            if blame.has is not Has.SHOWS:
                later = list(done.symptoms)[place + 1 :]
                for shown in (other for other in later if other.is_in(replays.seen_on_base)):
                    self._note(shown, stage, replays)
                return blame
            self._note(symptom, stage, replays)
            follows_harm |= symptom.check in (DAMAGE, LOGS)
        return None

    async def _recheck(self, symptom: Symptom, replays: _Replays) -> Blame:
        """Decides cheaply whether a patch caused a failure that its base commit is already presumed to have.

        The symptom gets one replay on the base, or none if such replays have used up their share of the time.
        The presumption stands unless that replay misses the symptom and the patch repeats it. Only then does
        a full comparison follow.
        """
        presumed = Blame(symptom, Has.SHOWS, "by rule 3")
        if self._recheck_seconds > _RECHECK_SHARE * (time.monotonic() - self._began):
            return presumed
        try:
            await replays.build()
        except HarnessError as error:
            return Blame(symptom, Has.UNKNOWN, str(error))
        began = time.monotonic()
        try:
            if await replays.shows_on_base(symptom, 1) or not await replays.repeats_on_patch(symptom):
                return presumed
            async with self._turn(symptom, replays):
                return await self._settle(symptom, replays)
        finally:
            self._recheck_seconds += time.monotonic() - began

    @asynccontextmanager
    async def _turn(self, symptom: Symptom, replays: _Replays) -> AsyncIterator[None]:
        """Reserves the workers for replaying one failure on a patch and its base commit, until the block
        ends.

        The clock of the command's time budget is paused meanwhile.
        """
        self.unsettled.append((replays.done, symptom))
        with self._clock.stopped():
            async with self._turns[replays.workers]:
                yield
        self.unsettled.remove((replays.done, symptom))

    async def _settle(self, symptom: Symptom, replays: _Replays) -> Blame:
        """Replays a failure on the patch and on its base commit, and returns whether the base has the symptom
        too.

        The answer is unknown if the build fails or the replays cannot decide in time.
        """
        if not self._has_a_failure:  # otherwise this is about to be cancelled
            self._say(f"replaying on the base {self.commit[:12]}: {symptom}")
        try:
            await replays.build()
            async with asyncio.timeout(REPLAY_SECONDS):
                has, why = await replays.compare(symptom)
        except HarnessError as error:
            has, why = Has.UNKNOWN, str(error)
        except TimeoutError:
            has, why = Has.UNKNOWN, f"{REPLAY_SECONDS:.0f} s were too short: {replays.tally(symptom)}"
        self._has_a_failure |= has is Has.LACKS
        self._say(str(blame := Blame(symptom, has, why)))
        return blame

    def _note(self, symptom: Symptom, stage: str, replays: _Replays) -> None:
        first = SetAside(str(symptom), stage, replays.done.symptoms[symptom])
        entry = self.set_aside.setdefault(replace(symptom, call=""), first)
        entry.times += 1
        entry.confirmed += symptom.is_in(replays.seen_on_base)

    async def _target_for(self, target: str, failpoints: bool) -> str:
        """Returns the target with the base commit in place of the checkout. Raises HarnessError if the build
        fails.
        """
        if (target, failpoints) not in self._built:
            with self._clock.stopped():
                self._built[target, failpoints] = await in_thread(partial(self._build, target, failpoints))
        return self._built[target, failpoints]

    def _build(self, target: str, failpoints: bool) -> str:
        """Builds the base commit, and returns `target` with that build in place of the checkout.

        It is built with coverage, like the patch, so that it runs at the same speed and Go can reuse most of
        what it has compiled.
        """
        spec = TargetSpec.parse(target)
        [checkout] = filter(None, (Build(word).checkout for word in spec.etcds if is_checkout(word)))
        try:
            root = str(export_base(checkout, self.commit))
            [program] = found_programs(spec.with_programs([root]), self._say, coverage=True)
            if failpoints:
                program.take_failpoints(self._say)
        except HarnessError as error:
            raise HarnessError(f"the base cannot be built: {error}") from error
        return spec.with_paths(lambda path: root if is_checkout(path) else path, str)


class _Replays:
    """Repeats one failed job on the patch and on its base commit. All of the job's symptoms share the
    replays.
    """

    def __init__(self, done: Done, setup: Setup, workers: Workers, target_for: _TargetFor) -> None:
        assert done.again is not None
        self.done, self.workers = done, workers
        self.seen_on_base: set[Symptom] = set()
        self._again, self._setup, self._target_for = done.again, setup, target_for
        self._patch: str = done.again.target if isinstance(done.again, Plan) else done.again[1]
        self._base = ""
        self._results: defaultdict[str, list[_Shown]] = defaultdict(list)

    async def build(self) -> None:
        """Builds the base commit, and must be called before any replay. Raises HarnessError if the build
        fails.
        """
        self._base = await self._target_for(self._patch, self.done.needs_failpoints)

    async def shows_on_base(self, symptom: Symptom, tries: int) -> bool:
        """Returns whether the base commit shows the symptom within at most `tries` replays."""
        results = self._results[self._base]
        while not symptom.is_in(self.seen_on_base) and len(results) < tries:
            await self._play(self._base, min(self.workers.size, tries - len(results)) if results else 1)
        return symptom.is_in(self.seen_on_base)

    async def repeats_on_patch(self, symptom: Symptom) -> bool:
        """Returns whether the patched etcd shows the failure reliably: in each of its first two replays."""
        results = self._results[self._patch]
        while _count(symptom, results) == len(results) < repeat.LEAST:
            await self._play(self._patch, 1)
        return _count(symptom, results[: repeat.LEAST]) == repeat.LEAST

    def tally(self, symptom: Symptom) -> str:
        """Describes how often the replays so far showed the symptom on the base commit and on the patch.

        The replays of a run that hunt/try_other_etcd.py has made are not counted.
        """
        ours, theirs = self._results[self._patch], self._results[self._base]
        text = f"the base showed it in none of {counted(len(theirs), 'replay')}"
        return f"{text}, and the patch in {_count(symptom, ours)} of {len(ours)}" if ours else text

    async def compare(self, symptom: Symptom) -> tuple[Has, str]:
        """Returns whether the base commit has the symptom, and a reason.

        Raises HarnessError if the patch repeats it too rarely to decide.
        """
        if await self.shows_on_base(symptom, _FIRST_TRIES):
            return Has.SHOWS, _SHOWS_TOO
        if isinstance(self._again, Plan):
            return await self._compare_runs(self._again, symptom)
        ours, theirs = self._results[self._patch], self._results[self._base]
        while (showed := _count(symptom, ours)) < repeat.ENOUGH and len(ours) < repeat.MOST_RUNS:
            await self._play(self._patch, self.workers.size)
        on_patch = f"the patch shows it in {showed} of {len(ours)} replays"
        if showed < repeat.LEAST:
            raise repeat.TooRare(f"{on_patch}, so a miss on the base would say nothing")
        needed = repeat.misses_needed(showed, len(ours))
        while not symptom.is_in(self.seen_on_base):
            missed = sum(shown is not None for shown in theirs)
            if missed >= needed:
                return Has.LACKS, f"{on_patch}, and the base in none of {missed}"
            if len(theirs) >= repeat.IN_VAIN * (missed + 1):
                return Has.UNKNOWN, f"{counted(len(theirs) - missed, 'replay')} on the base got no verdict"
            await self._play(self._base, min(self.workers.size, needed - missed))
        return Has.SHOWS, _SHOWS_TOO

    async def _compare_runs(self, plan: Plan, symptom: Symptom) -> tuple[Has, str]:
        """Returns whether the base commit shows the symptom of the run `plan`, and a reason.

        It uses the hunt's own replays, because a run may need a trap (a breakpoint in simulated etcd) whose
        code location the patch has moved.
        """
        end = time.monotonic() + SHRINK_SECONDS
        finding = await repeat.measured(
            Outcome(plan), symptom, self.workers, more=lambda: time.monotonic() < end
        )
        on_base = replace(finding.plan, target=self._base)
        tried = await repeat.tried_with(self._base, on_base, finding, self.workers)
        if tried.has is Has.SHOWS:
            self.seen_on_base.add(symptom)
            return Has.SHOWS, _SHOWS_TOO
        on_patch = f"the patch shows it in {finding.showed} of {finding.runs} replays"
        if tried.has is Has.LACKS:
            return Has.LACKS, f"{on_patch}, and the base in none of {tried.why}"
        return Has.UNKNOWN, f"on the base {tried.why}"

    async def _play(self, target: str, times: int) -> None:
        """Replays the job `times` times on `target`, and stores the symptoms of each replay.

        Replays on the base commit begin with the seed that failed. Those on the patch skip it, because a
        simulator would only repeat itself.
        """
        first = len(self._results[target]) + (target == self._patch)
        results = await asyncio.gather(*(self._once(target, first + number) for number in range(times)))
        self._results[target] += results
        if target == self._base:
            self.seen_on_base.update(symptom for shown in results for symptom in shown or ())

    async def _once(self, target: str, number: int) -> _Shown:
        if isinstance(self._again, Plan):
            plan = repeat.repetition_of(replace(self._again, target=target), number)
            return (await self.workers.run(plan)).symptoms
        function, _, *arguments = self._again
        setup = replace(self._setup, repetition=number)
        try:
            done = await subprocess_jobs.call(self.workers, setup, (function, target, *arguments))
        except HarnessError:
            return None
        return tuple(done.symptoms) or (() if done.judged else None)


def _count(symptom: Symptom, results: list[_Shown]) -> int:
    return sum(symptom.is_in(shown or ()) for shown in results)

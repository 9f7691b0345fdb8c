"""Runs the load beside a nemesis, for the plan's duration and until the nemesis has finished.

A member that exits by itself is a finding, and ends both early. A nemesis that aborts leaves everything
healed, and the run cannot pass. A failure of a client, an observer or Toxiproxy is an error of the harness.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, Final

from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.engine.nemesis.base import OVERTIME, Nemesis
from gauntlet.harness.engine.progress import LOAD, Stopped
from gauntlet.harness.engine.recorder import RunClock
from gauntlet.harness.engine.steps.split_history_into_epochs import BACKLOG, Borders
from gauntlet.harness.faults.injection.execute_schedule import still_owed
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.errors import TargetError
from gauntlet.harness.targets.external.is_etcd import is_another_store
from gauntlet.harness.tools.cancel_safe_asyncio import ended, raise_errors, wait_until

UNDO_SECONDS = 5.0  # at the very end, for an `undo` of the user's that still fails
_USUAL_RECOVERY: Final = 2.0  # seconds
_LOOK_AGAIN: Final = 0.2


class LoadUnderFaults:
    """Runs the workloads' clients and the nemesis together. Each instance is used once.

    Setting `enough` ends the load and the faults of a long run early.
    """

    def __init__(self, live: LiveRun, nemesis: Nemesis, enough: asyncio.Event) -> None:
        self._live, self._nemesis = live, nemesis
        self._plan, self._load, self._journal = live.run.plan, live.load, live.journal
        self._clock = RunClock(asyncio.get_running_loop().time)
        schedule = self._schedule = live.schedule
        if live.application:
            schedule.over = live.application.over
        elif live.run.epoch:
            schedule.over = enough
        schedule.after_phase = self._after_phase
        schedule.load_goes_on = lambda: self._load.goes_on and self._journal.view.left > 0

    async def run(self) -> None:
        """Runs the load and the faults, until the clients have ended and the faults are healed.

        Raises Stopped if the run is asked to stop.
        """
        target, view = self._live.run.target, self._journal.view
        view.clock, view.active = self._clock, lambda: self._schedule.active
        target.delay_locks(self._plan.delays_locks)
        try:
            with self._measuring_own_delay():
                await self._drive()
        finally:
            target.delay_locks(False)
            self._journal.members.workload = self._load.record()  # an interrupted run has no final checks

    async def _drive(self) -> None:
        live, load, journal = self._live, self._load, self._journal
        journal.phase(LOAD)
        # The faults come first, so that a sharp phase at the start finds the workloads idle.
        faults = asyncio.create_task(self._inject_faults(), name="faults")
        load.start(self._turn)
        borders = self._start_borders()
        over = asyncio.create_task(self._until_over(faults), name="end of load")
        asked = asyncio.create_task(live.stop.wait(), name="stop")
        try:
            waiting: set[asyncio.Task[None]] = {*load.tasks, *borders, faults, live.observing, over, asked}
            while not over.done() and not asked.done():
                done, waiting = await asyncio.wait(waiting, return_when=asyncio.FIRST_COMPLETED)
                raise_errors(done)
            load.goes_on, journal.load_seconds = False, journal.load_seconds or self._clock.seconds()
            await ended(*borders)
            journal.phase("stopping" if live.stop.asked else "healing")
            if not live.stop.asked:
                await _wait_for_all(asked, load.tasks, self._plan.timeout + _LOOK_AGAIN)
        finally:
            load.goes_on, journal.load_seconds = False, journal.load_seconds or self._clock.seconds()
            await ended(*borders, *load.tasks, faults, over, asked)
            await live.audit.stop()
        raise_errors((*load.tasks, faults))
        if live.stop.asked:
            raise Stopped

    async def _turn(self, pace: Callable[[], Awaitable[None]] | None) -> bool:
        """Waits until a client may take its next step. Returns False if the load is over."""
        if self._load.goes_on:
            await self._live.context.load.wait()
            if pace is not None:
                await pace()
        await wait_until(lambda: not (self._load.goes_on and self._is_ahead()))
        return self._load.goes_on

    def _is_ahead(self) -> bool:
        """Returns whether the clients have run ahead, and should wait.

        They have if too many finished parts (epochs) of a long run are waiting to be checked, or if they are
        using up the run's limit on written data too fast.
        """
        claim, view = self._live.claim, self._journal.view
        if self._journal.epochs.sealed.qsize() >= BACKLOG:
            return True
        return claim is not None and claim.is_ahead(view.elapsed / view.plan.duration)

    def _measuring_own_delay(self) -> AbstractContextManager[None]:
        """Returns a context manager that measures the harness's own delay, or a no-op in simulated time."""
        if self._live.facts.virtual_time:
            return nullcontext()
        return self._journal.own_delay.measuring(lambda: self._load.usage.responses)

    def _start_borders(self) -> list[asyncio.Task[None]]:
        if self._live.carry is None:
            return []
        borders = Borders(self._live, self._live.carry)

        async def divide() -> None:
            await borders.run(deadlines_of(self._live.run.target).recovery)
            assert self._schedule.over is not None
            self._schedule.over.set()

        return [
            asyncio.create_task(divide(), name="borders"),
            asyncio.create_task(borders.seal(), name="seal"),
        ]

    async def _inject_faults(self) -> None:
        schedule = self._schedule
        try:
            await self._nemesis.run()
        except TargetError as error:
            self._journal.note_broken_faults(error)
            if self._journal.members.faults_broke_off and schedule.over and not self._live.application:
                schedule.over.set()
        finally:
            if schedule.not_undone():
                undoing = asyncio.create_task(schedule.keep_undoing(), name="undo")
                self._live.stack.push_async_callback(self._stop_undoing, undoing)

    async def _stop_undoing(self, undoing: asyncio.Task[None]) -> None:
        """Gives `undoing`, the task that retries failed commands for undoing faults, a last few seconds, and
        records which faults are not undone.

        Those are left to the clean-up watchdog, and to the user, who sees them in the verdict.
        """
        try:
            await asyncio.wait([undoing], timeout=UNDO_SECONDS)
        finally:
            await ended(undoing)
            self._journal.members.not_undone = self._schedule.not_undone()

    def _after_phase(self, faults: Sequence[Mapping[str, Any]]) -> None:
        self._live.clients.end_phase()
        if self._load.goes_on and self._nemesis.audits_under_load:
            self._live.audit.after_phase(faults)

    async def _until_over(self, faults: asyncio.Task[None]) -> None:
        """Waits until the load's time is up and, unless `--until` is given, the `faults` task has
        finished.
        """
        load, application = self._load, self._live.application
        overtime, seconds = 0.0, self._plan.until or self._plan.duration
        while not self._journal.note_deaths() or (self._nemesis.outlasts_a_crash and not faults.done()):
            raise_errors(load.tasks)
            if self._schedule.over and self._schedule.over.is_set():
                load.goes_on = False
            left = max(0.0, seconds - self._clock.seconds())
            if not left and load.goes_on and self._only_waits_for_members():
                load.goes_on, self._journal.load_seconds = False, self._clock.seconds()
            if not (left and load.goes_on) and (faults.done() or self._plan.until):
                if application and load.goes_on and (longer := application.extend(seconds)) > seconds:
                    self._journal.phase("waiting for the command to end")
                    seconds = longer
                    continue
                overtime += _LOOK_AGAIN
                if overtime > OVERTIME or not self._waits_for_evidence():
                    return
            await asyncio.sleep(min(_LOOK_AGAIN, left or _LOOK_AGAIN))
            await self._nemesis.notice_removals()

    def _only_waits_for_members(self) -> bool:
        """Returns whether the run is overdue only because members of a non-etcd store do not serve again yet.

        No fault may be active or still required. The members' recovery may take its whole deadline, and more
        load would add nothing.
        """
        run, schedule = self._live.run, self._schedule
        if not (schedule.punctual and is_another_store(run.target)) or self._live.application:
            return False
        is_late = self._clock.seconds() >= self._plan.duration + _USUAL_RECOVERY
        return is_late and bool(run.target.waiting) and not (schedule.active or still_owed(schedule))

    def _waits_for_evidence(self) -> bool:
        if self._journal.members.faults_broke_off:
            return False
        return self._nemesis.gives_overtime and self._load.goes_on and bool(self._load.evidence.missing)


async def _wait_for_all(asked: asyncio.Task[Any], work: Sequence[asyncio.Task[Any]], seconds: float) -> None:
    """Waits until all `work` is done, `seconds` have passed, or `asked` (a stop request) is done."""
    loop = asyncio.get_running_loop()
    deadline, waiting = loop.time() + seconds, set(work)
    while waiting and not asked.done() and (left := deadline - loop.time()) > 0:
        _, pending = await asyncio.wait({asked, *waiting}, timeout=left, return_when=asyncio.FIRST_COMPLETED)
        waiting &= pending

"""Starts and heals faults, and records what happened. Every fault of every kind of run goes through here.

Rules:
1. A fault's record spans from before it was started until after it was healed; `served_ns` is when every
   member served again after all faults of its phase.
2. Whatever happens - an error, a cancelled run, Ctrl-C - every fault that began is healed, and the links are
   read back to verify that they are undisturbed.
3. After each phase the cluster gets a deadline to serve again.
4. A fault that is refused when its time comes is recorded with the reason and has no span.
5. Whether a fault was applied and whether it took effect are recorded separately, for the verdict to count.
6. A fault that cannot heal under another (`Fault.heals_after`) lasts until that is over.
7. Once `over` is set no fault begins, and those in force end as if their time were up.
8. No fault begins while a user's command is being undone. An `undo` that fails is tried again while the
   load goes on, and for at least the time of a recovery. Then the phase fails, and the rest is left to
   `keep_undoing`.
9. The replacement of a hung Toxiproxy is recorded with the faults of its phase
   (record_toxiproxy_restarts.py).
10. A fault lasts as planned from when it is in force, however late that is.
11. If the quorum that the faults leave does not serve in time, all are healed at once, and none begins again.
12. The delay of a sharp phase is started and healed like a fault, but is not among the `records`
    (faults/planning/stale_read_phases.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any

from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults.command import Command, not_undone
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.faults.fault import (
    AwaitQuorum,
    Fault,
    FaultContext,
    Refused,
    RunContext,
    came_into_force,
    observer_of,
)
from gauntlet.harness.faults.injection.record import crashed_by, processes_of, record_of, words_of
from gauntlet.harness.faults.injection.record_toxiproxy_restarts import Replacements
from gauntlet.harness.faults.injector_dependencies import Clock, Writer
from gauntlet.harness.faults.planning.plan_generator import FailoverFault, HeldFault, PlannedFault
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.errors import TargetError
from gauntlet.harness.text.redaction import redact_json
from gauntlet.harness.tools.cancel_safe_asyncio import ended, raise_errors, shielded, wait_until
from gauntlet.harness.tools.watchdog import retry_pauses

_HEALING = 2.0  # seconds that it may take
_HEAL_TRIES = 3
_AFTER_A_FAILOVER = 1.0  # seconds in which clients can meet both the old leader and the new one
_LOOK_AGAIN = 0.05

Inject = Callable[[PlannedFault, FaultContext], "asyncio.Task[None]"]


class Injector:
    def __init__(self, context: FaultContext, writer: Writer, recovery: float) -> None:
        """Creates an injector. The cluster gets `recovery` seconds to serve again after each phase."""
        self.records: list[dict[str, Any]] = []
        self.recovered_ns: int | None = None  # when every member last served again after a phase
        self.after_phase: Callable[[Sequence[dict[str, Any]]], None] = lambda _records: None
        self.load_goes_on: Callable[[], bool] = lambda: False
        self.from_outside: Callable[[], list[dict[str, Any]]] = list  # faults of others that go on now
        self.over: asyncio.Event | None = None
        self._undoing: list[Command] = []  # those whose `undo` has begun, and has not succeeded
        self._context = context
        self._target = context.target
        self._writer = writer
        self._recovery = recovery
        self._active: dict[str, Fault] = {}
        self._begun: dict[str, int] = {}  # ns, by the ID of an active fault
        self._written = 0  # of the records
        self._gauntlet_write_sharp_phase: Callable[[dict[str, Any]], None] = lambda _record: None
        self._no_failover: TargetError | None = None
        self._replacements = Replacements(context)

    @property
    def active(self) -> list[str]:
        """Short descriptions of the active faults, for display, such as `m1 and m2 cut apart`."""
        return [words_of(fault) for fault in list(self._active.values())]  # displays ask from their thread

    def not_undone(self) -> list[str]:
        """Returns a sentence for each member whose `undo` command has not succeeded, with how to repair
        it.
        """
        return [sentence for fault in self._undoing for sentence in not_undone(fault)]

    def unwritten(self, now: int) -> list[dict[str, Any]]:
        """Returns the fault records that have not been written yet, as if the active faults ended now."""
        self.records += self._replacements.new_records(now)
        return [*self.records[self._written :], *self.in_force(now), *self.from_outside()]

    def in_force(self, now: int) -> list[dict[str, Any]]:
        """Returns the records of the faults that have not been healed, as if they ended at `now`."""
        cut = {"applied": True, "took_effect": False, "cut short": True}
        faults = (fault for fault in self._active.values() if not declaration_of(type(fault)).sharp)
        return [record_of(fault, self._begun[fault.id], now, cut) for fault in faults]

    async def _wait(self, seconds: float) -> bool:
        """Sleeps for `seconds` and returns True. Returns False as soon as the schedule is over."""
        if self.over is None:
            return await asyncio.sleep(seconds, True)
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self.over.wait()
        return not self.over.is_set()

    async def _until(self, clock: Clock, moment: int) -> bool:
        return await self._wait(max(0.0, (moment - clock.ns()) / 1e9))

    @asynccontextmanager
    async def one_phase(self, clock: Clock) -> AsyncIterator[Inject]:
        """Opens a phase, a group of faults followed by one recovery, and yields a function that injects a
        fault.

        A fault's planned times count from the call of that function. Faults that are still active at the end
        of the block are cut short. The faults' records are written when the phase is over, however it ends.
        """
        first = len(self.records)
        running: dict[asyncio.Task[None], PlannedFault] = {}

        def inject(planned: PlannedFault, context: FaultContext) -> asyncio.Task[None]:
            task = asyncio.create_task(self._one(planned, context, clock, clock.ns(), running))
            running[task] = planned
            return task

        try:
            try:
                yield inject
            finally:
                try:
                    await shielded(self._end(list(running)))
                finally:
                    self.records += self._replacements.new_records(clock.ns())
            if running:
                await self._target.wait_healthy(self._recovery)
                self.recovered_ns = clock.ns()
            for record in self.records[first:]:
                record["served_ns"] = self.recovered_ns
            self.after_phase(self.records[first:])
            if self._no_failover:
                raise self._no_failover
        finally:
            for record in self.records[first:]:
                self._writer.write(redact_json(record))
            self._writer.flush()
            self._written = len(self.records)

    async def _end(self, tasks: Sequence[asyncio.Task[None]]) -> None:
        """Cancels the faults' tasks and waits for them to heal. Raises an error if any fault is not
        healed.
        """
        await ended(*tasks)
        for task in tasks:
            if not task.cancelled():
                task.result()
        problems = await self._target.links.unclean() if self._target.has_links else []
        problems += [words_of(fault) for fault in self._undoing]
        if problems:
            raise TargetError(f"not everything was healed: {'; '.join(problems)}")

    async def _one(
        self,
        planned: PlannedFault,
        context: FaultContext,
        clock: Clock,
        begin: int,
        phase: Mapping[asyncio.Task[None], PlannedFault],
    ) -> None:
        if not await self._until(clock, begin + int(planned.start * 1e9)):
            return
        while self._undoing:
            if not self._active.keys() & {fault.id for fault in self._undoing}:  # they were given up
                return
            if not await self._wait(_LOOK_AGAIN):
                return
        if self._no_failover:
            raise self._no_failover
        if isinstance(planned, FailoverFault) and (observer := observer_of(context)):
            await observer.sample()  # the leader that was last seen may be none any more
        fault = planned.fault(planned.id, planned.params, context)
        start = clock.ns()
        evidence: dict[str, Any] = {"applied": False, "took_effect": False}
        self._active[planned.id], self._begun[planned.id] = fault, start
        processes = processes_of(self._target) if fault.takes_down else {}

        async def prove() -> None:
            evidence["took_effect"] = await fault.took_effect()
            if crashed := crashed_by(fault, processes, evidence["took_effect"]):
                evidence["crashed"] = crashed

        async def cut_short() -> None:
            try:
                await prove()
            finally:
                for task in phase:
                    task.cancel()

        try:
            await fault.start()
            evidence["applied"] = True
            await self._keep_in_force(planned, fault, cut_short)
            while outlasted := _outlasted(planned.fault, phase, (clock.ns() - begin) / 1e9):
                await asyncio.wait(outlasted)
            await prove()
            if evidence["took_effect"] and sum(not task.done() for task in phase) == 1:
                self._before_healing_the_last(planned)
        except Refused as refusal:
            evidence["refused"] = str(refusal) or "it gave no reason"
        except asyncio.CancelledError:
            evidence["cut short"] = True
            raise
        except HarnessError as error:
            evidence["error"] = str(error)
            raise
        finally:
            if isinstance(fault, Command):
                await self._undo(fault, clock, start, evidence)
            else:
                await shielded(self._heal(fault, clock, start, evidence))

    async def _keep_in_force(
        self, planned: PlannedFault, fault: Fault, cut_short: Callable[[], Awaitable[None]]
    ) -> None:
        """Leaves a started fault active by waiting until it has lasted as long as `planned` says.

        If the quorum that the faults leave does not serve in time, calls `cut_short` to end all current
        faults early.
        """
        now, seconds = asyncio.get_running_loop().time, planned.end - planned.start
        end = came_into_force(fault) + seconds
        context, until_failover = fault.context, isinstance(planned, FailoverFault)

        async def watch(await_quorum: AwaitQuorum) -> None:
            try:
                await await_quorum(fault, self._active.values(), until_failover)
            except TargetError as error:
                self._no_failover = error
                await cut_short()

        watches = []
        has_no_end = isinstance(planned, HeldFault | FailoverFault) and not declaration_of(type(fault)).sharp
        if isinstance(context, RunContext) and (has_no_end or seconds >= deadlines_of(self._target).election):
            watches.append(asyncio.create_task(watch(context.await_quorum), name="failover"))
        try:
            if until_failover and watches:
                await wait_until(lambda: watches[0].done() or (self.over and self.over.is_set()))
                end = max(end, now() + _AFTER_A_FAILOVER)
            if isinstance(planned, HeldFault):
                await planned.hold(fault)
            else:
                await self._wait(max(0.0, end - now()))
        finally:
            await ended(*watches)
        raise_errors(watches)

    def _before_healing_the_last(self, planned: PlannedFault) -> None:
        """A hook for subclasses, called just before the last of a group of concurrent faults (a phase) is
        healed.

        It is called only if that fault took effect.
        """

    async def _heal(self, fault: Fault, clock: Clock, start: int, evidence: dict[str, Any]) -> None:
        try:
            for attempt in range(1, _HEAL_TRIES + 1):
                try:
                    await fault.heal()
                    break
                except HarnessError as error:
                    if attempt == _HEAL_TRIES:
                        evidence["error"] = f"not healed: {error}"
                        raise
                    await asyncio.sleep(0.2)
        finally:
            self._close_record(fault, clock, start, evidence)

    async def _undo(self, fault: Command, clock: Clock, start: int, evidence: dict[str, Any]) -> None:
        cut_short = "cut short" in evidence
        deadline = clock.ns() + 1e9 * (_HEALING if cut_short else self._recovery)
        self._undoing.append(fault)
        try:
            await self._retry(fault, lambda: clock.ns() < deadline or (not cut_short and self.load_goes_on()))
        except HarnessError as error:
            earlier = evidence.get("error")  # why `do` failed, which may be why `undo` does
            evidence["error"] = "; ".join(filter(None, [earlier, f"not healed: {error}"]))
            if earlier:
                raise TargetError(f"{earlier}; {error}") from error
            raise
        finally:
            self._close_record(fault, clock, start, evidence)

    async def _retry(self, fault: Command, may_retry: Callable[[], bool]) -> None:
        """Runs the fault's `undo` command until it succeeds, or raises its error once `may_retry` is False.

        Cancellation interrupts the pause between two tries, but not a try.
        """

        async def undo() -> None:
            await fault.heal()
            self._undoing.remove(fault)

        for pause in retry_pauses():
            try:
                await shielded(undo())
                break
            except HarnessError:
                if not may_retry():
                    raise
            await asyncio.sleep(pause)

    async def keep_undoing(self) -> None:
        """Retries the user's `undo` commands that the schedule gave up on, until all have succeeded."""
        async with asyncio.TaskGroup() as tasks:
            for fault in self._undoing:
                tasks.create_task(self._retry(fault, lambda: True))

    def _close_record(self, fault: Fault, clock: Clock, start: int, evidence: Mapping[str, Any]) -> None:
        del self._active[fault.id], self._begun[fault.id]
        if self._context.reserved.get(fault.changes) == fault.id:
            del self._context.reserved[fault.changes]
        record = record_of(fault, start, clock.ns(), evidence)
        if declaration_of(type(fault)).sharp:
            self._gauntlet_write_sharp_phase(redact_json(record))
        else:
            self.records.append(record)


def _outlasted(
    fault: type[Fault], phase: Mapping[asyncio.Task[None], PlannedFault], now: float
) -> list[asyncio.Task[None]]:
    """Returns the tasks of the other faults that must end before this one can heal, `now` s into the phase.

    No two faults wait for each other.
    """
    return [
        task
        for task, other in phase.items()
        if other.fault.kind in fault.heals_after and fault.kind not in other.fault.heals_after
        if other.start < now + _HEALING and not task.done()
    ]

"""Carries out a fault schedule, by injecting each fault at its planned time.

Rules:
1. A phase begins when the cluster serves again after the one before, and not while `may_begin` is clear.
2. A `punctual` schedule begins no fault that cannot end within the plan's duration, once one has taken
   effect. Even so, a fault is injected as many times as `owed` lists it.
3. A named fault that has not taken effect yet, and that was refused or overlapped others, gets one more turn
   right after its phase, alone.
4. The fault that waits for a failover is never skipped, and gets a second turn if it was refused.
5. Sharp phases (pauses of the workloads for fast probing) take place only in a run with probes. They use up
   to half of the quiet period at whose start they come. What they need beyond that is added, so that they
   displace no fault. A store with a partial API has them only if its members use their links.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from dataclasses import replace
from itertools import chain
from typing import Any

from gauntlet.harness.faults.fault import Fault, FaultContext, names_no_leader, observed_leader
from gauntlet.harness.faults.injection.injector import Injector
from gauntlet.harness.faults.injector_dependencies import Clock, SharpLoad, Writer
from gauntlet.harness.faults.kinds.first_release_faults import also_with_target
from gauntlet.harness.faults.link_traffic_check import LinkUse
from gauntlet.harness.faults.planning.plan_generator import (
    SECOND_TURN,
    FailoverFault,
    FaultPlan,
    HeldFault,
    Phase,
    PlannedFault,
    overhead_of,
    sharp_faults,
)
from gauntlet.harness.targets.links import peer_links_of

_BEFORE_A_SECOND_TURN = 0.5  # seconds of quiet
_FIRST_STATUS = 0.5  # seconds in which members have told their status once
_LAST_QUIET = 1.5  # seconds, of a drawn plan that has taken longer than its duration


class Schedule(Injector):
    @also_with_target
    def __init__(
        self,
        plan: FaultPlan,
        context: FaultContext,
        writer: Writer,
        recovery: float = 30.0,
    ) -> None:
        """Prepares to carry out `plan`. The cluster gets `recovery` seconds to serve again after each
        phase.
        """
        super().__init__(context, writer, recovery)
        self.plan = plan
        self.before_last_heal: Callable[[], None] = lambda: None  # if that fault took effect
        self.around_phase: Callable[[Sequence[dict[str, Any]]], AbstractAsyncContextManager[object]]
        self.around_phase = nullcontext  # gets `records`
        self._gauntlet_sharp_load: SharpLoad | None = None  # of a run that has probes
        self.punctual = False
        self.owed: Collection[str] = ()  # names of faults
        self.ends_with_a_fault = False  # then the last quiet between faults gives way to them
        self.phase: Phase | None = None  # from its start until its records are written
        self.may_begin = asyncio.Event()
        self.may_begin.set()

    async def run(self, clock: Clock, extensions: Iterable[FaultPlan] = (), endless: bool = False) -> None:
        """Injects the plan's faults, and returns when all are healed and the cluster serves.

        Raises TargetError or ToxiproxyError otherwise. The `extensions` run after the plan until a fault has
        taken effect; with `endless`, after that too.
        """
        for plan in chain([self.plan], extensions):
            end = clock.ns() / 1e9 + plan.duration
            for phase in plan.phases:
                if (load := self._gauntlet_sharp_load) and (sharp := sharp_faults(phase)):
                    began = clock.ns()
                    for planned in sharp:
                        await self._sharp_phase(planned, load, clock)
                    spent = (clock.ns() - began) / 1e9
                    of_the_quiet = min(spent, phase.quiet / 2)
                    phase, end = replace(phase, quiet=phase.quiet - of_the_quiet), end + spent - of_the_quiet
                left = end - clock.ns() / 1e9
                if self.punctual and plan.duration:
                    phase = self._in_time(phase, left)
                elif plan.duration and not phase.faults and left < 0:
                    phase = Phase(min(phase.quiet, _LAST_QUIET))
                if not await self._quiet_and_faults(phase, clock):
                    return
                for planned in self._second_turns(phase):
                    if not await self._quiet_and_faults(Phase(_BEFORE_A_SECOND_TURN, (planned,)), clock):
                        return
            if not endless and self._took_effect():
                return

    async def _quiet_and_faults(self, phase: Phase, clock: Clock) -> bool:
        """Waits through the phase's quiet period, then injects its faults.

        Returns False if the schedule ended during the quiet period.
        """
        if not await self._wait(phase.quiet):
            return False
        if phase.faults:
            await self.may_begin.wait()
            async with self.around_phase(self.records):
                await self._phase(phase, clock)
        return True

    async def _sharp_phase(self, planned: PlannedFault, load: SharpLoad, clock: Clock) -> None:
        if not (self._target.whole or await self._can_slow_a_follower()):
            self._gauntlet_sharp_load = None
            return

        async def hurry_probes(fault: Fault) -> None:
            with load.probing_fast(fault.members[0]):
                await self._wait(planned.end - planned.start)

        held = HeldFault(planned.id, planned.fault, planned.start, planned.end, planned.params, hurry_probes)
        await self.may_begin.wait()
        with load.paused(), self._target._gauntlet_precise_network():
            await self._quiet_and_faults(Phase(0.0, (held,)), clock)

    async def _can_slow_a_follower(self) -> bool:
        """Returns whether a follower can be identified, and slowed down through its peer links.

        Otherwise a sharp phase, which delays one member, would pause the workloads for seconds to no effect.
        """
        context = self._context
        if not (await names_no_leader(context) or await observed_leader(context, _FIRST_STATUS)):
            return False
        links = peer_links_of(self._target.links, self._target.members) if self._target.has_links else []
        use = await LinkUse.before_a_fault(self._target, "", links)
        return not use.is_counted or await use.is_shown()

    def _second_turns(self, phase: Phase) -> list[PlannedFault]:
        """Returns a retry for each ended fault of the phase that had no effect and deserves another try.

        Those are the faults that the user asked for by name and that were refused (impossible at the time) or
        overlapped others, and the fault that forces a leader failover if it was refused.
        """
        turns: dict[str, PlannedFault] = {}
        for planned in phase.faults:
            if self._has_missed_its_turn(planned, phase):
                again = replace(
                    planned, id=planned.id + SECOND_TURN, start=0.0, end=planned.end - planned.start
                )
                turns.setdefault(planned.name, again)
        return list(turns.values())

    def _has_missed_its_turn(self, planned: PlannedFault, phase: Phase) -> bool:
        latest = (record["evidence"] for record in reversed(self.records) if record["id"] == planned.id)
        evidence = next(latest, None)
        if evidence is None or evidence["took_effect"]:
            return False
        if isinstance(planned, FailoverFault) and "refused" in evidence and self._context.leader():
            return True
        if planned.name not in self.plan.named or not ("refused" in evidence or len(phase.faults) > 1):
            return False
        turns = (record for record in self.records if record["name"] == planned.name)
        return not any(turn["evidence"]["took_effect"] or turn["id"].endswith(SECOND_TURN) for turn in turns)

    def _took_effect(self) -> bool:
        return any(record["evidence"]["took_effect"] for record in self.records)

    def _in_time(self, phase: Phase, left: float) -> Phase:
        """Returns the phase without the faults that cannot end, with a quiet period after them, in `left`
        seconds.
        """
        last_quiet = min(self.plan.phases[-1].quiet, _LAST_QUIET)
        if not phase.faults:
            return Phase(min(phase.quiet, max(left, last_quiet)))
        if not self._took_effect():
            return phase
        left -= last_quiet
        quiet = phase.quiet
        if self.ends_with_a_fault and phase.faults is self.plan.phases[-2].faults:
            quiet = max(min(quiet, left - max(fault.end for fault in phase.faults)), min(quiet, _LAST_QUIET))
        owed = still_owed(self)
        faults = tuple(
            planned
            for planned in phase.faults
            if quiet + planned.end + overhead_of(planned) <= left
            or planned.name in owed
            or isinstance(planned, FailoverFault)
        )
        return Phase(quiet if faults else 0.0, faults)

    async def _phase(self, phase: Phase, clock: Clock) -> None:
        self.phase = phase
        try:
            async with self.one_phase(clock) as inject:
                tasks = [inject(planned, self._context) for planned in phase.faults]
                await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
        finally:
            self.phase = None

    def _before_healing_the_last(self, planned: PlannedFault) -> None:
        final = next((phase.faults for phase in reversed(self.plan.phases) if phase.faults), ())
        if planned in final and not self._second_turns(Phase(0.0, final)):
            self.before_last_heal()


def still_owed(schedule: Schedule) -> Collection[str]:
    """Returns the names of the faults that must still be injected, even if the run's time is up."""
    return Counter(schedule.owed) - Counter(record["name"] for record in schedule.records)

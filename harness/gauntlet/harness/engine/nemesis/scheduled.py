"""The nemesis that follows a schedule, whether a seed has drawn it or a user has written it."""

from __future__ import annotations

from random import Random
from typing import Final

from gauntlet.harness.engine.live_run import LiveRun
from gauntlet.harness.engine.nemesis.base import Nemesis
from gauntlet.harness.engine.planning.fault_choice import extensions, is_punctual, owed_faults

QUIET_END: Final = 15.0  # seconds of a run that is long enough for one


class Scheduled(Nemesis):
    def __init__(self, live: LiveRun) -> None:
        super().__init__(live)
        plan = live.run.plan
        self.gives_overtime = live.run.has_faults and not (plan.phases or plan.until or plan.relayed)

    async def run(self) -> None:
        live = self._live
        plan, faults, schedule, application = live.run.plan, live.run.faults, live.schedule, live.application
        if self._ends_quietly():
            schedule.before_last_heal, schedule.ends_with_a_fault = self._end_load_early, True
        if live.load.has_probes:
            schedule._gauntlet_sharp_load = live.load
            schedule._gauntlet_write_sharp_phase = live.journal.note_sharp_phase
        schedule.punctual = is_punctual(plan)
        schedule.owed = owed_faults(plan, faults)
        if application and application.recovery:
            schedule.around_phase = application.recovery.around
        planned = len(faults.faults)
        await schedule.run(live.clock, extensions(plan, live.run.target, planned), plan.unlimited)
        live.journal.members.ended_before_faults = planned > 0 and not schedule.records
        if application:
            await application.after_faults()

    def _ends_quietly(self) -> bool:
        """Returns whether the load ends before the last fault heals, so that no traffic helps members to
        recover. It does in a third of the longer runs, where earlier faults have healed under load."""
        plan, faults = self._live.run.plan, self._live.run.faults
        longer = faults.duration >= QUIET_END and len(faults.phases) > 2
        return longer and not plan.relayed and Random(f"{plan.seed}:quiet end").random() < 1 / 3

    def _end_load_early(self) -> None:
        if not self._live.load.evidence.missing:
            self._live.load.goes_on = False

"""Waits after each phase of faults until the service under test has resumed its habits (its watches, leased
keys and regular requests), and records how long that took.

Rules:
1. The service's processes get `--recovery` seconds from when the cluster serves again. The duration of the
   faults is added, because clients back off for as long as an outage lasts. So is the TTL, where a lease may
   have to expire first.
2. A habit that may have been stopped on purpose is awaited only briefly, and gets a note if it is still
   missing at the end.
3. After a violation, and in a run without a time limit, faults continue without waiting. A run without a time
   limit judges the recovery once, when its plan is over.
4. A command that exits by itself is judged by its exit code, and need not resume anything. It gets a note if
   it exits just after a fault has ended one of its watches or leased keys.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Any, Final

from gauntlet.checkers.codes import Code
from gauntlet.harness.application.learned_activities import SECOND
from gauntlet.harness.application.process import Copy, restart_advice
from gauntlet.harness.application.readiness import Readiness
from gauntlet.harness.application.recovery_rules import Debts, Gravity, Owed
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.schema import Lapse, Recovered
from gauntlet.harness.targets.base import Target
from msgspec.structs import replace

BRIEFLY: Final = 3.0  # seconds
AT_THE_END: Final = 10.0  # the same after the last fault
REST: Final = 0.5  # seconds before the next fault, for a former leader to notice
LONG: Final = 20.0  # seconds of an outage, beyond which a client may back off for more than those
_LOOK_AGAIN: Final = 0.05


class Recovery:
    def __init__(
        self,
        plan: Plan,
        target: Target,
        debts: Debts,
        copies: Sequence[Copy],
        ready: Readiness,
        say: Callable[[str], None],
    ) -> None:
        self._plan, self._target, self._debts = plan, target, debts
        self._copies, self._ready = copies, ready
        self._now, self._say = copies[0].now, say
        self._records: list[Recovered] = []
        self._ends: dict[str, Lapse] = {}  # by copy
        self._served_ns, self._outage = 0, 0.0
        self._postponed = plan.unlimited
        self._unjudged: list[Mapping[str, Any]] = []  # the faults since the last judgment
        self._habits = 0  # how many were owed after the last of them

    @property
    def records(self) -> list[Recovered]:
        ends = [Recovered([], 0, None, list(self._ends.values()))] if self._ends else []
        return ends if self._ended else self._records + ends

    @property
    def has_failed(self) -> bool:
        """Whether a process of the service under test has lost a watch, a lease or a lock to a fault, and has
        not got it back.
        """
        lapses = (lapse for record in self._records for lapse in record.lapses)
        return any(not lapse.by_choice and lapse.code != Code.NOT_READY_AGAIN.id for lapse in lapses)

    @property
    def _judging(self) -> bool:
        lapses = (lapse for record in self._records for lapse in record.lapses)
        violated = any(not (lapse.by_choice or lapse.code in self._plan.known) for lapse in lapses)
        return not (violated or self._postponed or self._ended)

    @property
    def _ended(self) -> bool:
        return all(copy.exited for copy in self._copies)

    @asynccontextmanager
    async def around(self, records: Sequence[Mapping[str, Any]]) -> AsyncIterator[None]:
        """Wraps one phase of faults, and afterwards waits for the service under test to recover.

        `records` is the list of fault records to which the phase appends.
        """
        self._debts.before_fault()
        first = len(records)
        yield
        faults = [fault for fault in records[first:] if fault["evidence"]["applied"]]
        if not faults:
            return
        self._served_ns, self._habits = self._now(), self._debts.after_fault()
        outage = (self._served_ns - min(fault["start_ns"] for fault in faults)) / SECOND
        self._outage = max(outage, self._outage) if self._unjudged else outage
        self._unjudged += faults
        if not (self._postponed and (self._plan.phases or self._plan.only)):
            await self._judge()
        await asyncio.sleep(REST)

    async def after_plan(self) -> str:
        """Judges the service's recovery after the last fault of a run without a time limit. Returns the
        result as a clause for a message.
        """
        if not self._unjudged:
            return "none was applied"
        self._postponed = False
        await self._judge()
        await self.finish()
        lapses = [lapse.brief for record in self._records for lapse in record.lapses]
        return "; ".join(lapses) or "the command has recovered"

    async def _judge(self) -> None:
        faults, self._unjudged = self._unjudged, []
        lapses: list[Lapse] = []
        if self._judging:
            seconds, owed = await self._wait(max(BRIEFLY, self._outage - LONG))
            names = dict.fromkeys(fault["name"] for fault in faults)
            lapses = self._lapses(owed, Gravity.VIOLATION, f"after {', '.join(names)}")
            habits = self._habits + (len(self._copies) if self._ready.asks else 0)
            ids = [fault["id"] for fault in faults]
            self._records.append(Recovered(ids, habits, None if lapses else seconds, lapses))
        self._note_ends()
        self._debts.forgive(Gravity.SILENT if self._judging and not lapses else Gravity.VIOLATION)

    def _note_ends(self) -> None:
        for copy in self._copies if not self._plan.unlimited else ():
            habit = self._debts.last_break(copy.name) if copy.exited else None
            if habit and not (end := copy.exits[-1]).failed and 0 < end.at_ns - habit.broke_ns < 2 * SECOND:
                brief = f"{copy.name} ended with exit code 0 just after it lost {habit}"
                story = f"{brief}. {habit.broke}. A test may do that; a service has stopped for good."
                story += f" {restart_advice(self._plan.redacted().application)}"
                self._ends[copy.name] = Lapse(Code.REQUESTS_STOPPED.id, brief, story, end.at_ns, True)

    async def finish(self) -> None:
        """Makes the last check of the service's recovery, after the load has ended.

        A leased key that survived the last fault must have been renewed since. Raises TargetError if the
        cluster no longer serves.
        """
        if self._records and self._judging:
            deadline = self._now() + (self._debts.unrenewed() + BRIEFLY) * SECOND
            while self._debts.unrenewed() and self._now() < deadline:  # noqa: ASYNC110
                await asyncio.sleep(_LOOK_AGAIN)
            _, owed = await self._wait(AT_THE_END)
            lapses = self._lapses(owed, Gravity.NOTE, "after the last fault")
            for copy in self._copies:
                loop = self._debts.loops.of(copy.name, self._now() - 5 * SECOND, 5 * SECOND)
                if loop and not any(loop in lapse.text for lapse in lapses):
                    brief = f"{copy.name} repeats a request that cannot succeed"
                    lapses.append(Lapse(Code.RETRY_CANNOT_SUCCEED.id, brief, loop, self._now(), True))
            self._records.append(Recovered([], 0, None, lapses))

    async def _wait(self, briefly: float) -> tuple[float, list[Owed]]:
        """Waits for the service to resume its watches, leased keys and regular requests. Returns the seconds
        until the last resumption, and the activities that are still missing at the deadline.

        An activity whose absence is no violation is awaited only for `briefly` seconds.
        """
        unready, last, count = [copy for copy in self._copies if self._ready.asks], 0.0, 0
        begin, said = self._now(), ""
        while not self._ended:
            unready = [copy for copy in unready if not (copy.exited or await self._ready.holds(copy))]
            owed = [*self._debts.owed(), *map(self._not_ready, unready)]
            waited = (self._now() - begin) / SECOND
            last, count = waited if len(owed) < count else last, len(owed)
            limits = [
                self._plan.recovery + self._outage + each.extra_seconds
                if each.gravity is Gravity.VIOLATION
                else briefly
                for each in owed
            ]
            if waited > AT_THE_END and waited < max(limits, default=0.0) and not said:
                said = owed[limits.index(max(limits))].lapse.brief
                self._say(f"{said}; waiting for {max(limits) - waited:.0f} s more")
            if waited >= max(limits, default=0.0):
                if owed:  # a cluster that does not serve is nobody else's fault
                    await self._target.wait_healthy(BRIEFLY)
                return round(last, 2), owed
            await asyncio.sleep(self._ready.interval if unready else _LOOK_AGAIN)
        return last, []

    def _not_ready(self, copy: Copy) -> Owed:
        brief = f"{copy.name} is no longer ready"
        said = f"--ready {self._plan.redacted().ready} held before the faults."
        return Owed(Gravity.VIOLATION, Lapse(Code.NOT_READY_AGAIN.id, brief, said, self._served_ns))

    def _lapses(self, owed: Sequence[Owed], least: Gravity, when: str) -> list[Lapse]:
        waited = f"{(self._now() - self._served_ns) / SECOND:.0f} s {when}"
        return [
            replace(
                lapse,
                brief=f"{lapse.brief}, {waited}",
                text=f"{lapse.brief}, {waited}. {lapse.text}".strip()
                + (
                    f" If that is intended, give --known {lapse.code}."
                    if gravity is Gravity.VIOLATION
                    else ""
                ),
                by_choice=gravity < Gravity.VIOLATION,
            )
            for gravity, lapse, _ in owed
            if gravity >= least
        ]

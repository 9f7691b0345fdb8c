"""Faults that somebody else injects into an external cluster, such as Chaos Mesh, Pumba or an operator.

They are read from the statuses that the observer of leaders gets, and are recorded like the run's own. So
they are causes for the checks, and never count as faults that took effect.

| name              | what was seen of a member                                 | it may have been        |
|-------------------|-----------------------------------------------------------|-------------------------|
| `outside-restart` | another start time; without that, a broken connection     | a restart               |
| `outside-silence` | no response twice in a row, or once while it was deposed  | a pause, or the network |
| `outside-deposal` | it lost the lead, or twice had no leader while others had | a partition, or a stall |

A restart can be over between two statuses, so an idle stream to each member shows when to look at its start
time. Nothing is recorded that a fault of the run explains.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.environment.effects import OUTSIDE, Cause, Effect, causes_of
from gauntlet.harness.faults.schedule import Clock, Writer
from gauntlet.harness.targets.base import Target, examination_of
from gauntlet.harness.targets.examination.sighting import (
    ASK_SECONDS,
    is_disconnection,
    is_silence,
    start_time,
)
from gauntlet.harness.targets.foreign import not_offered
from gauntlet.workloads.workload import together

Record = dict[str, Any]
Outcome = pb.StatusResponse | RpcError

_REOPEN_SECONDS: Final = 0.5
NOTICE_NS: Final = 3_000_000_000  # for which a partition may have lasted before it cost a leader
_ABOUT: Final = {
    "restart": "The member's process ended or was restarted, and not by a fault of this run.",
    "silence": "The member did not respond, and not because of a fault of this run.",
    "deposal": "The member lost the lead or its leader, and not because of a fault of this run.",
}


@dataclass(slots=True)
class _Absence:
    """A time in which one member was not as it should be. The counts are of statuses that were asked for."""

    start_ns: int
    led_in: int  # the term, or 0 if it did not lead
    silences: int = 0
    disconnections: int = 0
    without_leader: int = 0
    broke_its_stream: bool = False
    restarted: bool | None = None  # None while its start time does not tell


class OutsideFaults:
    """`own` gives the records of the run's faults so far, also of those in force."""

    def __init__(
        self, target: Target, clock: Clock, writer: Writer, own: Callable[[], Iterable[Mapping[str, Any]]]
    ) -> None:
        self._target, self._clock, self._writer, self._own = target, clock, writer, own
        self._numbers = itertools.count(1)
        self._absences: dict[str, _Absence] = {}
        self._start_times: dict[str, int] = {}
        self._broken_streams: dict[str, int] = {}  # since when, in ns
        self._last_well = dict.fromkeys(target.members, clock.ns())
        self._leader, self._led_in = "", 0  # who was last seen to lead while it was well
        self._term = 0

    async def begin(self) -> None:
        for name in self._target.members:
            self._start_times[name] = await start_time(self._target, name)

    async def hold_streams(self) -> None:
        """Runs until it is cancelled. The streams watch no key."""

        async def hold(name: str) -> None:
            async with self._target.connect(self._target.members[name].direct, ASK_SECONDS) as client:
                while True:
                    try:
                        async with await client.watch() as stream:
                            await stream.receive()
                    except RpcError as error:
                        if not_offered(error):
                            return
                    broke_ns = self._clock.ns()
                    await asyncio.sleep(_REOPEN_SECONDS)  # so that the next status is not from before
                    self._broken_streams.setdefault(name, broke_ns)

        await together(map(hold, self._target.members))

    async def note(self, asked_ns: int, outcomes: Mapping[str, Outcome]) -> None:
        """Takes what each member returned when all were asked for their status at that time."""
        statuses = {name: status for name, status in outcomes.items() if not isinstance(status, RpcError)}
        self._term = max([self._term, *(status.raftTerm for status in statuses.values())])
        led = {name for name, status in statuses.items() if status.leader and status.raftTerm == self._term}
        leader = next((name for name in led if statuses[name].leader == statuses[name].header.member_id), "")
        for name, outcome in outcomes.items():
            if name in self._broken_streams:
                self._note_broken_stream(name, self._broken_streams.pop(name))
            is_deposed = name == self._leader and self._led_in < self._term and name not in self._absences
            if is_silence(outcome):
                self._absence_of(name).silences += 1
            elif is_disconnection(outcome):
                self._absence_of(name).disconnections += 1
            elif name in statuses and (is_deposed or (name not in led and (led or name == self._leader))):
                self._absence_of(name).without_leader += 1
            else:
                self._last_well[name] = asked_ns
                if name in self._absences:
                    await self._end_absence(name)
            if name == self._leader and name in self._absences:
                self._leader = ""
        if leader and leader not in self._absences:
            self._leader, self._led_in = leader, self._term

    def in_force(self) -> list[Record]:
        """Returns the records of the absences that go on, as if they ended now."""
        records = (self._record(name, absence) for name, absence in self._absences.items())
        return [record | {"id": f"outside-{record['targets'][0]}"} for record in records if record]

    def close(self) -> None:
        for record in self.in_force():
            self._writer.write(record)
        self._absences.clear()

    def _absence_of(self, name: str) -> _Absence:
        led_in = self._led_in if name == self._leader else 0
        return self._absences.setdefault(name, _Absence(self._last_well[name], led_in))

    def _note_broken_stream(self, name: str, broke_ns: int) -> None:
        absence = self._absence_of(name)
        absence.start_ns, absence.broke_its_stream = min(absence.start_ns, broke_ns), True

    async def _end_absence(self, name: str) -> None:
        absence, end_ns = self._absences.pop(name), self._clock.ns()
        if absence.disconnections or absence.silences or absence.broke_its_stream:
            before, now = self._start_times[name], await start_time(self._target, name)
            self._start_times[name] = now
            if before and now:
                absence.restarted = now != before
        if record := self._record(name, absence):
            self._writer.write(record | {"id": f"outside-{next(self._numbers)}", "end_ns": end_ns})
            self._writer.flush()

    def _record(self, name: str, absence: _Absence) -> Record | None:
        was_deposed = 0 < absence.led_in < self._term
        was_away = absence.disconnections or absence.silences >= 2 or (absence.silences and was_deposed)
        start_ns, end_ns = absence.start_ns, self._clock.ns()
        may_have_paused = bool(absence.silences) and not absence.restarted
        if absence.restarted or (absence.disconnections and absence.restarted is None):
            what, words, effects = "restart", "restarted", [Effect.RESTART]
            proof = "its process has another start time" if absence.restarted else "its connection broke"
        elif was_away:
            what, words, effects = "silence", "went silent", [Effect.CLIENTS, Effect.PARTITION]
            proof = f"{absence.silences + absence.disconnections} requests for its status got no response"
        elif was_deposed or absence.without_leader >= 2:
            what, words, effects = "deposal", "was deposed", [Effect.PARTITION, Effect.STALL]
            proof = f"it led in term {absence.led_in}, then came term {self._term}"
            if not was_deposed:
                words, proof = "lost its leader", "it knew of no leader"
            start_ns, may_have_paused = max(0, start_ns - NOTICE_NS), False
        else:
            return None
        if self._is_explained(name, absence.start_ns, end_ns, what):
            return None
        return {
            "name": f"outside-{what}",
            "kind": OUTSIDE,
            "about": _ABOUT[what],
            "words": f"{examination_of(self._target).label(name)} {words}",
            "start_ns": start_ns,
            "end_ns": end_ns,
            "targets": [name],
            "paused": [name] if may_have_paused else [],
            "effects": [str(effect) for effect in effects],
            "params": {},
            "unplanned": True,
            "evidence": {"applied": True, "took_effect": False, "proof": proof},
        }

    def _is_explained(self, name: str, start_ns: int, end_ns: int, what: str) -> bool:
        """The statuses bypass the links of clients, so faults of those explain nothing."""
        return any(
            _can_explain(cause, name, what)
            for record in self._own()
            if record["kind"] != "client"
            for cause in causes_of(record)
            if cause.start <= end_ns and start_ns <= max(cause.served, cause.end + NOTICE_NS)
        )


def _can_explain(cause: Cause, member: str, what: str) -> bool:
    """A fault of any member can cost another its leader. A partition keeps none from responding."""
    if what == "deposal":
        return True
    if what == "restart":
        return cause.hits(member) and cause.effect in (Effect.RESTART, Effect.UNDECLARED)
    return cause.hits(member) and cause.effect is not Effect.PARTITION

"""Faults that somebody else injects into an external cluster, such as Chaos Mesh, Pumba or an operator.

They are read from the statuses that the observer of members gets, and are recorded like the run's own. So
they are causes for the checks, and never count as faults that took effect.

| name              | what was seen of a member                                 | it may have been        |
|-------------------|-----------------------------------------------------------|-------------------------|
| `outside-restart` | another start time; without that, a broken connection     | a restart               |
| `outside-silence` | no response twice in a row, or once while it was deposed  | a pause, or the network |
| `outside-deposal` | it lost the lead, or twice had no leader while others had | a partition, or a stall |
| `outside-removal` | the cluster stopped listing it as a voter                 | a change of members     |

Of a leader that no status comes from, as behind a load balancer, only its deposal shows. It is taken to be
away for UNSEEN_NS.

A restart can be over between two statuses, so an idle stream to each member shows when to look at its start
time. Nothing is recorded that a fault of the run explains.

A connection to a machine that has vanished stays silent until its pings time out, although the member may be
back at another address. The record lasts that long, because clients suffer it too. New connections measure
the member's own absence.
"""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, Final, NamedTuple

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.environment.effects import OUTSIDE, Cause, Effect, causes_of
from gauntlet.harness.faults.injector_dependencies import Clock, Writer
from gauntlet.harness.targets.base import Target, examination_of
from gauntlet.harness.targets.external.examination.query_member import (
    ASK_SECONDS,
    StartTimes,
    is_disconnection,
    is_silence,
)
from gauntlet.harness.targets.grpc_only_member import not_offered
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.workloads.workload import together

Record = dict[str, Any]
Outcome = pb.StatusResponse | RpcError

_REOPEN_SECONDS: Final = 0.5
NOTICE_NS: Final = 3_000_000_000  # for which a partition may have lasted before it cost a leader
ABSENT_SECONDS: Final = "absent_seconds"  # measured, where it is less than the record lasts
UNSEEN_NS: Final = 15_000_000_000
_ABOUT: Final = {
    "restart": "The member's process ended or was restarted, and not by a fault of this run.",
    "silence": "The member did not respond, and not because of a fault of this run.",
    "removal": "The member was removed from the cluster, and perhaps replaced, by somebody else.",
    "deposal": "The member lost the lead or its leader, and not because of a fault of this run.",
}


class _Symptom(NamedTuple):
    what: str  # a key of _ABOUT
    words: str
    effects: list[Effect]
    proof: str


@dataclass(slots=True)
class _Absence:
    """A period in which one member was unresponsive, removed or without a leader.

    The counters count status requests with that outcome.
    """

    start_ns: int
    led_in: int  # the term, or 0 if it did not lead
    silences: int = 0
    disconnections: int = 0
    without_leader: int = 0
    broke_its_stream: bool = False
    was_removed: bool = False
    is_over: bool = False
    back_ns: int = 0  # since when it has responded on new connections
    unseen_until: int = 0  # in ns, for a leader that no status comes from
    restarted: bool | None = None  # None while its start time does not tell

    def symptom(self, term: int) -> _Symptom | None:
        """Infers what happened to a member that was unavailable for a while: it was removed, restarted, went
        silent, or lost its leadership or its leader. Returns None if nothing fits.

        `term` is the cluster's current raft term.
        """
        was_deposed = 0 < self.led_in < term
        if self.was_removed:
            words, proof = (
                "was replaced" if self.is_over else "was removed",
                "the cluster no longer listed it",
            )
            return _Symptom("removal", words, [Effect.RESTART, Effect.MEMBERSHIP], proof)
        if self.restarted or (self.disconnections and self.restarted is None):
            proof = "its process has another start time" if self.restarted else "its connection broke"
            return _Symptom("restart", "restarted" if self.is_over else "went down", [Effect.RESTART], proof)
        if self.disconnections or self.silences >= 2 or (self.silences and was_deposed):
            proof = f"{self.silences + self.disconnections} requests for its status got no response"
            return _Symptom("silence", "went silent", [Effect.CLIENTS, Effect.PARTITION], proof)
        effects = [Effect.PARTITION, Effect.STALL]
        if was_deposed:
            proof = f"it led in term {self.led_in}, then came term {term}"
            return _Symptom("deposal", "was deposed", effects, proof)
        if self.without_leader >= 2:
            return _Symptom("deposal", "lost its leader", effects, "it knew of no leader")
        return None


class OutsideFaults:
    """Detects and records faults that another tool injects into an external cluster.

    `own` returns the records of the run's own faults so far, including active ones.
    """

    def __init__(
        self, target: Target, clock: Clock, writer: Writer, own: Callable[[], Iterable[Mapping[str, Any]]]
    ) -> None:
        self._target, self._clock, self._writer, self._own = target, clock, writer, own
        self._numbers = itertools.count(1)
        self._absences: dict[str, _Absence] = {}
        self._start_times = StartTimes(target)
        self._broken_streams: dict[str, int] = {}  # since when, in ns
        self._last_well = dict.fromkeys(target.members, clock.ns())
        self._leader, self._led_in = "", 0  # who was last seen to lead while it was well
        self._term = 0
        self._ids: dict[str, int] = {}  # of the member that each endpoint's latest status came from
        self._named_leader = (0, 0)  # the ID and the term of the leader that the statuses named last
        self._unseen: dict[str, _Absence] = {}  # by the member's own name

    async def begin(self) -> None:
        for name in self._target.members:
            await self._start_times.has_changed(name)

    async def hold_streams(self) -> None:
        """Keeps an idle watch stream open to each member and notes when it breaks, which suggests a restart.

        The streams watch no key. Runs until it is cancelled.
        """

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

        await together([*map(hold, self._target.members), *map(self._await_returns, self._target.members)])

    async def _await_returns(self, name: str) -> None:
        """Polls a silent member on new connections, to record when it responds again. Runs until
        cancelled.
        """
        address = self._target.members[name].direct
        while True:
            await asyncio.sleep(_REOPEN_SECONDS)
            if (absence := self._absences.get(name)) is None or not absence.silences:
                continue
            responds = True
            async with self._target.connect(address, 2 * _REOPEN_SECONDS) as client:
                try:
                    await client.status()
                except RpcError as error:
                    responds = not (is_silence(error) or is_disconnection(error))
            absence.back_ns = (absence.back_ns or self._clock.ns()) if responds else 0

    async def note(self, asked_ns: int, outcomes: Mapping[str, Outcome]) -> None:
        """Updates the members' absences from one poll: each member's status or error, requested at
        `asked_ns`.
        """
        statuses = {name: status for name, status in outcomes.items() if not isinstance(status, RpcError)}
        self._term = max([self._term, *(status.raftTerm for status in statuses.values())])
        led = {name for name, status in statuses.items() if status.leader and status.raftTerm == self._term}
        leader = next((name for name in led if statuses[name].leader == statuses[name].header.member_id), "")
        for name, outcome in outcomes.items():
            if name in self._broken_streams:
                self._note_broken_stream(name, self._broken_streams.pop(name))
            is_deposed = name == self._leader and self._led_in < self._term and name not in self._absences
            if name in state_of(self._target).departed:
                self._absence_of(name).was_removed = True
            elif is_silence(outcome):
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
        self._note_unseen_leader(asked_ns, next((statuses[name].leader for name in led), 0))
        self._ids |= {name: status.header.member_id for name, status in statuses.items()}

    def in_force(self) -> list[Record]:
        """Returns fault records for the outside faults that are still going on, as if they ended now."""
        absences = (*self._absences.items(), *self._unseen.items())
        records = ((name, self._record(name, absence)) for name, absence in absences)
        return [record | {"id": f"outside-{name}"} for name, record in records if record]

    def close(self) -> None:
        for record in self.in_force():
            self._writer.write(record)
        self._absences.clear()
        self._unseen.clear()

    def _note_unseen_leader(self, now: int, leader_id: int) -> None:
        old_id, old_term = self._named_leader
        is_replaced = old_id and leader_id not in (0, old_id) and old_id not in self._ids.values()
        if is_replaced:
            absence = self._unseen.setdefault(
                examination_of(self._target).name_of(old_id), _Absence(now, old_term)
            )
            absence.unseen_until = now + UNSEEN_NS
        if leader_id:
            self._named_leader = leader_id, self._term
        for name in [name for name, absence in self._unseen.items() if absence.unseen_until <= now]:
            self._write(self._record(name, self._unseen.pop(name)), now)

    def _write(self, record: Record | None, end_ns: int) -> None:
        if record:
            self._writer.write(record | {"id": f"outside-{next(self._numbers)}", "end_ns": end_ns})
            self._writer.flush()

    def _absence_of(self, name: str) -> _Absence:
        led_in = self._led_in if name == self._leader else 0
        return self._absences.setdefault(name, _Absence(self._last_well[name], led_in))

    def _note_broken_stream(self, name: str, broke_ns: int) -> None:
        absence = self._absence_of(name)
        absence.start_ns, absence.broke_its_stream = min(absence.start_ns, broke_ns), True

    async def _end_absence(self, name: str) -> None:
        absence, end_ns = self._absences.pop(name), self._clock.ns()
        absence.is_over = True
        if absence.disconnections or absence.silences or absence.broke_its_stream:
            absence.restarted = await self._start_times.has_changed(name)
        self._write(self._record(name, absence), end_ns)

    def _record(self, name: str, absence: _Absence) -> Record | None:
        symptom, end_ns = absence.symptom(self._term), self._clock.ns()
        explained_until = absence.start_ns if absence.unseen_until else end_ns
        if symptom is None or self._is_explained(name, absence.start_ns, explained_until, symptom.what):
            return None
        what, words, effects, proof = symptom
        start_ns = max(0, absence.start_ns - NOTICE_NS) if what == "deposal" else absence.start_ns
        may_have_paused = absence.silences and not absence.restarted and what != "deposal"
        return {
            "name": f"outside-{what}",
            "kind": OUTSIDE,
            "about": _ABOUT[what],
            "words": f"{examination_of(self._target).label(name)} {words}",
            "start_ns": start_ns,
            "end_ns": end_ns,
            "targets": [] if absence.unseen_until else [name],
            "paused": [name] if may_have_paused else [],
            "effects": [str(effect) for effect in effects],
            "params": {},
            "measured": {ABSENT_SECONDS: (absence.back_ns - start_ns) / 1e9} if absence.back_ns else {},
            "unplanned": True,
            "evidence": {"applied": True, "took_effect": False, "proof": proof},
        }

    def _is_explained(self, name: str, start_ns: int, end_ns: int, what: str) -> bool:
        """Returns whether one of the run's own faults explains the symptom `what` of the member in this
        period.

        Status requests bypass the client links, so faults on those links explain nothing.
        """
        return any(
            _can_explain(cause, name, what)
            for record in self._own()
            if record["kind"] != "client"
            for cause in causes_of(record)
            if cause.start <= end_ns and start_ns <= max(cause.served, cause.end + NOTICE_NS)
        )


def _can_explain(cause: Cause, member: str, what: str) -> bool:
    """Returns whether the fault `cause` can explain the symptom `what` of this member.

    A fault of any member can make another lose its leader. A partition keeps no member from responding.
    """
    if what == "removal":
        return False
    if what == "deposal":
        return True
    if what == "restart":
        return cause.hits(member) and cause.effect in (Effect.RESTART, Effect.UNDECLARED)
    return cause.hits(member) and cause.effect is not Effect.PARTITION

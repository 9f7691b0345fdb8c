"""Faults triggered by the traffic of the service under test that last as long as real outages do.

Each lasts for `away_seconds`, unless the service works around it earlier. A run includes them only if they
are named explicitly, and faults/planning/schedule_triggered_faults.py schedules them.
"""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from typing import Any, Final

from gauntlet.checkers.environment.effects import UNNOTICED, Effect
from gauntlet.harness.faults.fault import Refused
from gauntlet.harness.faults.kinds.traffic_triggered import (
    NEVER_AROSE,
    LaggingMember,
    Triggered,
    watches_with_events,
)
from gauntlet.harness.faults.link_traffic_check import LinkUse
from gauntlet.harness.targets.links import peer_links_of


class Outage(Triggered):
    """Base class for long traffic-triggered faults. `overhead` is the outage's full length in seconds."""

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {"away_seconds": cls.overhead}

    @property
    def longest_seconds(self) -> float:
        return float(self.params["away_seconds"] * self.moments.scale)


class IsolateWatched(Outage, LaggingMember):
    """The member that serves a watch is cut off from the others, until the watch has moved."""

    kind = "network"
    causes = (Effect.PARTITION,)
    overhead = 20.0
    _member = "a member"

    async def start(self) -> None:
        own = await watches_with_events(self)
        self.begin(own[0].copy)
        member = self._member = own[0].member
        watches = [watch for watch in own if watch.member == member]
        links = peer_links_of(self.target.links, [member])
        self.links = sorted(f"{link.dialer}>{link.target}" for link in links)
        use = await LinkUse.before_a_fault(self.target, self.id, links)
        await self.target.links.block(self.id, links)
        moved = await self.until(
            lambda: all(watch.member != member for watch in watches), self.longest_seconds
        )
        self.proof = [f"the watch {'moved' if moved else 'did not move'} to another member"]
        self._felt = not use.is_counted or await use.is_shown()
        if not self._felt:
            self.proof = [use.proof]

    def words(self) -> str:
        return f"{self._member} isolated while {self._hit or 'a copy'} watched there"


class SilentConnection(Outage):
    """The open connections of a copy of the service silently stop carrying data, while new ones work."""

    overhead = 45.0  # kube-apiserver's pings take 40 s to notice
    did = "left with silent connections"

    async def start(self) -> None:
        habits = self.moments.habits
        held = [habit for habit in (*habits.watches(), *habits.leased_keys()) if habit.open]
        connected = [habit for habit in held if self.moments.gates[habit.copy].connections]
        self.begin(self.least_tried(connected, "no copy kept a connection for a watch or a lease")[0].copy)
        gate, began_ns = self.gate, habits.now()
        watches = [watch for watch in habits.watches() if watch.copy == self._hit]
        gate.silent.update(gate.connections)

        def has_noticed() -> bool:
            """Returns whether the service has abandoned its old watches, and reconnected or closed all
            connections.

            A silent connection that lies idle in a pool need not be closed.
            """
            if any(watch.open and watch.begun_ns < began_ns for watch in watches):
                return False
            return not gate.connections or not gate.connections <= gate.silent

        noticed = await self.until(has_noticed, self.longest_seconds)
        seconds = round((habits.now() - began_ns) / 1e9, 1)
        self._felt = True
        self.proof = [f"it {'gave them up after' if noticed else 'kept them for'} {seconds} s"]
        if not noticed:
            self.measured[UNNOTICED] = seconds


class LongOutage(Outage):
    """The service loses all its connections, and new ones are reset for longer than ordinary retries last."""

    overhead = 60.0

    async def start(self) -> None:
        habits, copies = self.moments.habits, list(self.copies)
        if not (copies and (habits.acts_as_service() or habits.reads())):
            raise Refused(f"{NEVER_AROSE}: no copy held a watch, a lease or a lock, or read regularly")
        self.begin(copies[0])
        self.links = [f"{copy}>{member}" for copy in copies for member in self.target.members]
        gates = [self.moments.gates[copy] for copy in copies]
        lost = sum(len(gate.connections) for gate in gates)
        for gate in gates:
            gate.refuses = True
            gate.cut()
        await self.stay_away()
        refused = sum(gate.refused for gate in gates)
        self._felt = lost + refused > 0
        self.proof = [f"connections that were cut: {lost}, new ones that were reset: {refused}"]

    def words(self) -> str:
        return "all copies cut off for long"


OUTAGES: Final = (IsolateWatched, SilentConnection, LongOutage)

"""Faults that arm a failpoint (failpoint_arming.py), and then make the member reach it.

An ordinary kill comes at a random moment, and hardly ever between two writes that belong together. No fault
here has a list of points: each asks the member which it has, and infers from their names how to reach them.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Sequence
from contextlib import suppress
from random import Random
from typing import Any, Final

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.declaration import declares
from gauntlet.harness.faults.fault import (
    Causes,
    Fault,
    FaultContext,
    Params,
    Refused,
    came_into_force,
    noting_failure,
)
from gauntlet.harness.faults.key_writes import write
from gauntlet.harness.faults.kinds.failpoint_arming import ArmedPoint, effects_of, points_of
from gauntlet.harness.faults.kinds.follower_snapshot_catchup import BACK_SECONDS, KEYS, SnapshotRecovery
from gauntlet.harness.faults.kinds.process import Kill
from gauntlet.harness.targets.base import FAILPOINTS, Member

ANY: Final = "any"  # for a point: the seed draws among those that the member has
OF_SNAPSHOTS: Final = re.compile("Snap|^snap|WALRelease")  # passed by a member that receives one
TRIES: Final = 4  # points, one more whenever those before it were not reached
REACH_SECONDS: Final = 1.0  # for each of them
SLEEPERS: Final = 3  # points at which a member waits at the same time
_STIMULI: Final = ("KV/Put", "KV/Compact", "Maintenance/Defragment")


@declares(sends=_STIMULI, can_do_without=["KV/Put"])
class CrashAt(Kill):
    """A member crashes at a failpoint, and restarts on its data.

    It first passes the point `passes` times. If it does not reach the point within a second, another point is
    armed as well; in the end it is killed, and the fault took no effect.
    """

    needs = FAILPOINTS
    whom = "one"
    first = True
    _armed = False
    _reached = ""

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "point": ANY, "passes": random.choice((0, 0, 1, 3))}

    async def take_down(self, name: str) -> None:
        member = self.target.members[name]
        points = await _points(self, member, of_snapshots=False)
        self._armed = True
        passes = int(self.params["passes"])
        for point in points[:TRIES]:
            armed = ArmedPoint(member, point, f"{passes}*off->panic")
            with suppress(OSError):  # it has ended, or takes too long, and the proof says which
                await armed.arm()
                async with asyncio.timeout(REACH_SECONDS if len(points) > 1 else BACK_SECONDS):
                    while member.pid is not None and not self._reached:
                        await _lead_to(point, name, self)
                        await asyncio.sleep(0.05)
                        self._reached = point if await armed.count() else ""
            if member.pid is None or self._reached:
                break
        self._reached = await _ended(member, self._reached)
        self.proof.append(_where(self._reached))

    async def bring_back(self, name: str) -> None:
        if self._armed:  # and still running, if this was cut short
            await self.target.members[name].leave()
            self._armed = False
        await super().bring_back(name)

    async def took_effect(self) -> bool:
        return bool(self._reached)

    def words(self) -> str:
        return f"{self.who} {_how(self._reached)}"


class CrashInRecovery(SnapshotRecovery):
    """A member crashes at a failpoint while it installs a snapshot, and restarts."""

    causes = (Effect.PARTITION, Effect.LAG, Effect.RESTART)
    kind = "process"
    needs = FAILPOINTS
    _point = _reached = ""

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "by": "cut", "point": ANY}

    async def _leave(self) -> None:
        if self.params["by"] != "cut":
            raise Refused("failpoints need a running member: use by = 'cut'")
        self._point = (await _points(self, self._member, of_snapshots=True))[0]
        await super()._leave()

    async def _return(self) -> None:
        member = self._member
        armed = ArmedPoint(member, self._point, "panic")
        try:
            with suppress(OSError):
                await armed.arm()
                await self._come_back()
                async with asyncio.timeout(BACK_SECONDS):
                    serves = False
                    while member.pid is not None and not (self._reached or serves):
                        await asyncio.sleep(0.05)
                        serves = await member.is_healthy(0.3)
                        self._reached = self._point if await armed.count() else ""
        finally:
            self._away = True  # so that it is started again
            self._reached = await _ended(member, self._reached)
        await self._come_back()

    async def took_effect(self) -> bool:
        self.proof.append(_where(self._reached))
        return bool(self._reached)

    def words(self) -> str:
        return f"{self.who} behind the others, {_how(self._reached)}"


@declares(sends=_STIMULI, can_do_without=["KV/Put"])
class SleepAt(Fault):
    """Members sleep at some failpoints, which widens races."""

    causes = (Effect.STALL,)
    kind = "process"
    only_holds = True
    needs = FAILPOINTS
    whom = "one all"
    first = True

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._armed: list[ArmedPoint] = []
        self._felt: dict[str, None] = {}  # points, in order

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        waits = {"sleep_ms": random.choice((2, 20, 200)), "percent": random.choice((10, 50, 100))}
        return {**super().draw(random, members), "point": ANY, **waits}

    async def start(self) -> None:
        await super().start()
        terms = f"{float(self.params['percent']):.1f}%sleep({int(self.params['sleep_ms'])})"
        members = [self.target.members[name] for name in self.members if name not in self.context.down]
        if not members:
            raise Refused(f"{self.who} is held by another fault")
        drawn = [(member, await _points(self, member, of_snapshots=False)) for member in members]
        for member, points in drawn:
            for point in points[:SLEEPERS]:
                self._armed.append(armed := ArmedPoint(member, point, terms))
                with suppress(OSError):
                    await armed.arm()
                    came_into_force(self)
                    async with asyncio.timeout(REACH_SECONDS):
                        await _lead_to(point, member.name, self)

    async def took_effect(self) -> bool:
        for armed in self._armed:
            if count := await armed.count():
                self.proof.append(f"{armed.member.name} waited {count} times at {armed.point}")
                self._felt[armed.point] = None
        return bool(self.proof)

    async def heal(self) -> None:
        for armed in self._armed:
            await armed.disarm()

    def declared(self) -> Causes:
        causes = super().declared()
        return causes and tuple(dict.fromkeys((*causes, *effects_of(self._armed))))

    def words(self) -> str:
        return f"{self.who} waiting at {', '.join(self._felt) or 'failpoints'}"


async def _ended(member: Member, survived: str) -> str:
    """Kills the member unless it has exited, and returns the failpoint at which it crashed, or else
    `survived`.

    The kill is needed because Go's HTTP servers survive a panic.
    """
    await member.leave()
    return member.crashed_at() or survived


def _where(reached: str) -> str:
    return f"it ended at {reached}" if reached else "it came to no armed point"


def _how(reached: str) -> str:
    return f"crashed at {reached}" if reached else "killed"


async def _points(fault: Fault, member: Member, of_snapshots: bool) -> list[str]:
    """Returns the failpoints to try: the one in the fault's parameters, or else all matching ones, shuffled.

    `of_snapshots` selects either the points that are passed while receiving a snapshot, or all the others.
    """
    asked = str(fault.params["point"])
    names = await points_of(member, "" if asked == ANY else asked)
    points = (
        [asked]
        if asked != ANY
        else [each for each in names if bool(OF_SNAPSHOTS.search(each)) == of_snapshots]
    )
    if not points:
        raise Refused(f"{member.name} has no such failpoints")
    Random(f"{fault.target.options.seed}:{fault.id}").shuffle(points)
    return points


async def _lead_to(point: str, member: str, fault: Fault) -> None:
    """Requests a compaction or a defragmentation if the failpoint needs one. The load reaches other
    points.
    """
    from gauntlet.api.messages import etcdserverpb as pb  # lists of faults do without

    context = fault.context
    with noting_failure(fault, "the request that leads to the failpoint"):
        if point.startswith("compact"):
            client = context.connect(member)
            await client.compact(await write(context, client, f"{KEYS}/0", f"{point}.{client.number}"))
        elif point.startswith("defrag"):
            await context.connect(member).call("Maintenance/Defragment", pb.DefragmentRequest())

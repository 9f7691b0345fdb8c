"""Failpoints that are armed with gofail's terms, and the fault that only arms one.

Rules:
1. Arming sends no request to the store. The caller has to make the member reach the point.
2. A hit is a pass at which the member panicked, slept, returned or printed. gofail counts them for one
   process, and the log has the panic.
3. In a scenario the point is armed again when its member restarts, until it has panicked.
4. Disarming does not end a sleep, so the fault lasts until the last sleep that began is over. gofail lets one
   goroutine sleep at a time. Those that wait behind it cannot be seen, and sleep after the fault has ended.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable
from contextlib import suppress
from typing import Final, NamedTuple, Self

from gauntlet.api.go_text import parse_duration
from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.errors import counted, unknown
from gauntlet.harness.faults.fault import Causes, Fault, FaultContext, Params, Refused, came_into_force
from gauntlet.harness.targets.base import FAILPOINTS, Member, TargetError
from gauntlet.harness.targets.current_members import member_or_spare
from gauntlet.harness.targets.member_parts import FailpointProcess
from gauntlet.harness.tools.cancel_safe_asyncio import ended, wait_until

WAKE_SECONDS: Final = 60.0  # for a member that sleeps, or that another fault has stopped
_DYING_SECONDS: Final = 0.3  # from a panic to the end of its process
_LOOK_AGAIN: Final = 0.1
_OF_THE_LOG: Final = ("raft", "wal")  # a member that waits at these points acts as if its disk were slow
_SKIPPED: Final = re.compile(r"(\d+)\*off->")
_TERM: Final = re.compile(
    r"(?P<when>(?:\d+\*|\d+\.\d*%)*)(?P<action>panic|sleep|return|print)"
    r'(?:\((?:"(?P<text>[^";\\]*)"|(?P<number>-?\d+)|true|false)?\))?'
)


class Terms(NamedTuple):
    """Parsed gofail terms: what a failpoint does, after `skipped` passes at which it does nothing."""

    text: str
    skipped: int
    actions: frozenset[str]
    longest_sleep: float

    @classmethod
    def parse(cls, written: str, point: str) -> Self:
        """Parses gofail terms such as `3*off->panic`. Raises Refused if they are invalid.

        gofail itself accepts terms that do nothing, or that crash the member. A panic gets the name of its
        point as its text, so that the log says where it happened.
        """
        skipped = _SKIPPED.match(written)
        start = skipped[0] if skipped else ""
        terms, actions, sleeps = [], set(), [0.0]
        for term in written.removeprefix(start).split("->"):
            if not (found := _TERM.fullmatch(term)):
                raise Refused(
                    f'{written!r} is not like panic, sleep(100), sleep("2s"), return("an error"),'
                    " 1*sleep(100), 50.0%panic or 3*off->panic"
                )
            actions.add(found["action"])
            terms.append(f'{found["when"]}panic("{point}")' if found["action"] == "panic" else term)
            if found["action"] == "sleep":
                try:
                    sleeps.append(parse_duration(found["text"] or f"{found['number']}ms"))
                except ValueError as error:
                    raise Refused(f'{term} needs milliseconds, or a time such as "2s"') from error
        return cls(
            start + "->".join(terms), int(skipped[1]) if skipped else 0, frozenset(actions), max(sleeps)
        )

    @property
    def may_panic(self) -> bool:
        return "panic" in self.actions


class ArmedPoint:
    """One failpoint of one member, which can be armed and disarmed, and whose hits are counted."""

    def __init__(self, member: Member, point: str, terms: str) -> None:
        """Parses the gofail `terms` without arming the point yet. Raises Refused if they are invalid."""
        assert isinstance(member.process, FailpointProcess)
        self.member, self.process = member, member.process
        self.point, self.terms = point, Terms.parse(terms, point)
        self._hits: dict[int, int] = {}  # by process
        self._log_start = member.log.stat().st_size if member.log and member.log.exists() else 0
        self._has_panicked = False
        self._last_hit = 0.0  # when it was noticed

    @property
    def hits(self) -> int:
        """How often the failpoint has triggered, as of the last call of `count`."""
        return sum(self._hits.values()) or int(self._has_panicked)

    @property
    def has_hit_this_process(self) -> bool:
        return self.member.pid in self._hits

    @property
    def sleep_left(self) -> float:
        """The seconds for which the member may still be held at this point."""
        if not self.has_hit_this_process:
            return 0.0
        return max(0.0, self._last_hit + self.terms.longest_sleep - asyncio.get_running_loop().time())

    async def arm(self) -> None:
        """Arms the failpoint. Raises Refused if the member rejects it, or OSError if it does not respond."""
        if self.terms.may_panic:
            self.process.expect_panic()
        try:
            await self.member.failpoints.arm(self.point, self.terms.text)
        except ValueError as error:
            raise Refused(str(error)) from error

    async def count(self) -> int:
        """Asks the member how often the failpoint has triggered, and returns the total."""
        pid = self.member.pid
        if pid is None and self.terms.may_panic and not self._has_panicked:
            self._has_panicked = self.member.crashed_at() == self.point
        elif pid is not None and not self.member.paused:
            with suppress(OSError):
                hits = await self.member.failpoints.count(self.point) - self.terms.skipped
                if hits > self._hits.get(pid, 0):
                    self._hits[pid], self._last_hit = hits, asyncio.get_running_loop().time()
        if self._has_panicked:
            self.process.armed_at_start.pop(self.point, None)
        return self.hits

    def wanted_type(self) -> str:
        """Returns the Go type that the failpoint expects, if the member logged a type mismatch, or else
        "".
        """
        if "return" not in self.terms.actions or self.member.log is None:
            return ""
        logged = self.member.log.read_bytes()[self._log_start :].decode(errors="replace")
        found = re.search(rf'failpoint: "{re.escape(self.point)}" got .* but expected type "(.*)"', logged)
        return found[1] if found else ""

    async def disarm(self) -> None:
        """Disarms the failpoint. Raises TargetError if the member runs and does not respond."""
        self.process.armed_at_start.pop(self.point, None)
        deadline = asyncio.get_running_loop().time() + WAKE_SECONDS
        while self.member.pid is not None:
            try:
                await self.member.failpoints.disarm(self.point)
                return
            except OSError as error:
                if asyncio.get_running_loop().time() > deadline:
                    raise TargetError(
                        f"{self.point} of {self.member.name} cannot be disarmed: {error}"
                    ) from error
                await asyncio.sleep(_LOOK_AGAIN)


def effects_of(points: Iterable[ArmedPoint]) -> tuple[Effect, ...]:
    """Returns all effects that these armed failpoints can have on their members."""
    effects = []
    for armed in points:
        if armed.terms.may_panic:
            effects.append(Effect.RESTART)
        if armed.terms.actions - {"panic"}:
            effects.append(Effect.STALL)
        if "sleep" in armed.terms.actions and armed.point.startswith(_OF_THE_LOG):
            effects.append(Effect.DISK_WAIT)
    return tuple(dict.fromkeys(effects))


async def points_of(member: Member, needed: str = "") -> list[str]:
    """Returns the names of the member's failpoints. Raises Refused if it lacks the needed one."""
    try:
        names = await member.failpoints.names()
    except OSError as error:
        raise Refused(f"{member.name} does not list its failpoints") from error
    if needed and needed not in names:
        raise Refused(unknown("failpoint", needed, names))
    return names


class Failpoint(Fault):
    """A failpoint is armed, and the test's own requests reach it."""

    kind = "process"
    needs = FAILPOINTS
    only_holds = True

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._armed: list[ArmedPoint] = []
        self._counting: list[asyncio.Task[None]] = []
        self._restarted = False

    @classmethod
    def name(cls) -> str:
        return "failpoint"

    def declared(self) -> Causes:
        effects = effects_of(self._armed)
        return tuple(dict.fromkeys((*effects, Effect.RESTART))) if self._restarted else effects

    async def start(self) -> None:
        await super().start()
        point, terms = self.params["point"], self.params["terms"]
        points = [ArmedPoint(member_or_spare(self.target, name), point, terms) for name in self.members]
        for armed in points:
            if armed.member.paused:
                raise Refused(f"{armed.member.name} is paused, so make this the outer block")
            if point in armed.process.armed_at_start:
                raise Refused(f"{point} of {armed.member.name} is armed already")
            # A member that is down cannot be asked, and gofail ignores an unknown name at the start.
            asked = (member for member in (armed.member, *self.target.members.values()) if member.running)
            if member := next(asked, None):
                await points_of(member, point)
        came_into_force(self)
        for armed in points:
            self._armed.append(armed)
            armed.process.armed_at_start[point] = armed.terms.text
            if armed.member.pid is not None:
                try:
                    await armed.arm()
                except OSError as error:
                    if not await wait_until(armed.member.crashed_at, _DYING_SECONDS):
                        raise TargetError(f"{point} of {armed.member.name} was not armed: {error}") from error
        self._counting.append(asyncio.create_task(self._keep_counting(), name=self.id))

    async def hits(self) -> int:
        """Returns how often the failpoint has triggered, summed over the fault's members."""
        if self._counting:
            for armed in self._armed:
                await armed.count()
        return sum(armed.hits for armed in self._armed)

    async def _keep_counting(self) -> None:
        while True:
            await asyncio.sleep(_LOOK_AGAIN)
            await self.hits()

    async def took_effect(self) -> bool:
        await self.hits()
        await self._disarm()
        for armed in self._armed:
            if wanted := armed.wanted_type():
                self.proof.append(f"{armed.point} ignored the value, because it takes a {wanted}")
                return False
            self.proof.append(f"{armed.member.name} hit {armed.point} {counted(armed.hits, 'time')}")
            if armed.sleep_left <= WAKE_SECONDS:  # here, because healing cannot be cancelled
                await asyncio.sleep(armed.sleep_left)
        return await self.hits() > 0

    async def _disarm(self) -> None:
        counting, self._counting = self._counting, []
        await ended(*counting)
        for armed in self._armed:
            await armed.disarm()
            if counting and armed.terms.may_panic:  # it may just have reached the point
                await asyncio.sleep(_DYING_SECONDS)
                await armed.count()

    async def heal(self) -> None:
        """Disarms the failpoint, and restarts a member that has panicked or would sleep for too long.

        A member that survived its panic is restarted too.
        """
        await self._disarm()
        for armed in self._armed:
            member = armed.member
            has_panicked = member.pid is None and member.crashed_at() == armed.point
            has_survived = armed.terms.actions == {"panic"} and armed.has_hit_this_process
            needs_restart = has_panicked or has_survived or armed.sleep_left > WAKE_SECONDS
            if needs_restart and member.name not in self.context.down:
                self._restarted = True
                await member.leave()
                await member.restart()
                self.proof.append(f"{member.name} was restarted")

    def words(self) -> str:
        return f"{self.who} armed with {self.params['point']}={self.params['terms']}"


class PanicFailpoint(Failpoint):
    __doc__ = Failpoint.__doc__
    only_holds, takes_down = False, True

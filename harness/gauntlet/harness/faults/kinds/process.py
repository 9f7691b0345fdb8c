"""Process faults, which kill, pause, restart, upgrade or downgrade members."""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import cached_property, partial
from random import Random
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.admin_client import Administrator, NotYet, hastily, is_hasty
from gauntlet.harness.faults.declaration import declares
from gauntlet.harness.faults.fault import Fault, FaultContext, Params, Refused, as_meant, came_into_force
from gauntlet.harness.targets.base import PROCESS, PROGRAMS, Member, NotServing, TargetError
from gauntlet.harness.targets.deadlines import RESTART_SECONDS, deadlines_of
from gauntlet.harness.targets.local.member_programs import release
from gauntlet.harness.targets.local.previous_release import age_order

AGREED_SECONDS: Final = 60.0  # until the cluster can go back to an older release: it looks every four
GRACE: Final = 10.0  # seconds for a member to end


class DowngradeStuck(NotServing):
    """Raised if a step of a downgrade is not done within `AGREED_SECONDS`."""


class ProcessFault(Fault):
    """Base class for faults that take members down. It is refused if another fault holds one of them."""

    kind = "process"
    needs = PROCESS
    whom = "one one minority majority all"
    takes_down = True

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._down: list[str] = []  # what heal has to bring back
        self._pids: dict[str, int] = {}

    async def start(self) -> None:
        await super().start()
        for name in self.members:
            if name in self.context.down:
                raise Refused(f"{name} is held by another fault")
            if not self.target.members[name].running:
                raise Refused(f"{name} is not running")
        self.context.down.update(self.members)
        self._down = list(self.members)
        self._pids = {name: self.target.members[name].pid or 0 for name in self.members}
        await self._gauntlet_take_all_down()

    async def _gauntlet_take_all_down(self) -> None:
        for name in self.members:
            await self.take_down(name)

    async def heal(self) -> None:
        while self._down:
            name = self._down[0]
            if name in self.target.members:  # a scenario may have removed it
                await self.bring_back(name)
            self._down.remove(name)
            self.context.down.discard(name)

    def states(self) -> dict[str, str | None]:
        """Returns the current OS state of each process that was taken down, by member. None means it is
        gone.
        """
        members = self.target.members
        return {name: members[name].state(pid) for name, pid in self._pids.items() if name in members}

    @abstractmethod
    async def take_down(self, name: str) -> None: ...

    @abstractmethod
    async def bring_back(self, name: str) -> None: ...


async def until_it_serves(member: Member, seconds: float = RESTART_SECONDS) -> bool:
    """Waits until the member is healthy. Returns False if it exits or `seconds` pass first."""
    return await _until(member, member.is_healthy, seconds, pause=0.1)


async def until_it_responds(member: Member, seconds: float = RESTART_SECONDS) -> bool:
    """Waits until the member responds at all, even if it is not healthy yet, as an operator in a hurry would.

    Returns False if the member exits or `seconds` pass first.
    """
    return await _until(member, member.ask_version, seconds, pause=0.02)


async def _until(member: Member, ask: Callable[[], Awaitable[object]], seconds: float, pause: float) -> bool:
    with suppress(TimeoutError):
        async with asyncio.timeout(seconds):
            while member.pid is not None and not await ask():  # noqa: ASYNC110 - a member announces nothing
                await asyncio.sleep(pause)
            return member.pid is not None
    return False


async def wake(member: Member) -> None:
    """Resumes the member if it is paused. Raises TargetError if it died while paused."""
    if member.paused and member.pid is None:
        raise TargetError(f"{member.name} died while it was paused")
    if member.paused:
        await member.resume()


@declares(kills=True, takes_held_members=True)
class Kill(ProcessFault):
    """Members are killed (SIGKILL) and restarted on their data, in any order."""

    causes = (Effect.RESTART,)
    seconds = (0.3, 3.0)

    async def take_down(self, name: str) -> None:
        await self.target.members[name].kill()

    async def bring_back(self, name: str) -> None:
        member = self.target.members[name]
        if member.pid is None:
            await member.restart()
        self.proof.append(f"{name}: process {self._pids[name]} became {member.pid}")

    async def took_effect(self) -> bool:
        return all(state is None for state in self.states().values())

    def words(self) -> str:
        return f"{self.who} killed"


@declares(takes_held_members=True)
class Pause(ProcessFault):
    """Members are paused (SIGSTOP), then resumed; their sockets still accept."""

    causes = (Effect.PAUSE,)
    only_holds = True
    seconds = (0.2, 4.0)  # an election takes one to two

    async def take_down(self, name: str) -> None:
        await self.pause(name)

    async def bring_back(self, name: str) -> None:
        await wake(self.target.members[name])

    async def took_effect(self) -> bool:
        states = self.states()
        self.proof = [f"{name}: state {state}" for name, state in states.items()]
        return all(state == "T" for state in states.values())

    def words(self) -> str:
        return f"{self.who} paused"


@declares(takes_held_members=True, stops_gracefully=True, in_a_block={"rolling": False})
class Restart(ProcessFault):
    """Members are stopped gracefully (SIGTERM) and restarted, together or in turn."""

    causes = (Effect.RESTART,)
    whom = "one minority all all"
    seconds = (0.3, 2.0)
    overhead = 6.0

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "rolling": random.random() < 0.5}

    async def take_down(self, name: str) -> None:
        """Stops the member gracefully. A rolling restart also starts it again and waits for it."""
        member = self.target.members[name]
        now = asyncio.get_running_loop().time
        as_meant(self).spans[name] = (began := now()), None
        came_into_force(self)
        code = await member.terminate(GRACE)
        self.proof.append(f"{name} ended with {code}")
        self.change(member)
        if self.params["rolling"]:
            await self.bring_back(name)
            seconds = deadlines_of(self.target).restart
            if is_hasty(self.params):
                await until_it_responds(member, seconds)
            elif await until_it_serves(member, seconds):
                as_meant(self).spans[name] = began, now()

    def change(self, member: Member) -> None:
        """Lets a subclass modify the member while it is stopped, for example to install another version."""

    async def bring_back(self, name: str) -> None:
        if self.target.members[name].pid is None:
            await self.target.members[name].restart()

    async def took_effect(self) -> bool:
        return all(state is None for state in self.states().values())

    def words(self) -> str:
        if self.params["rolling"]:
            return f"{self.who} restarted in turn{hastily(self.params)}"
        return f"{self.who} restarted"


class _ChangeOfVersion(Restart):
    """Base class for faults that restart members with another of the target's server binaries."""

    needs = PROGRAMS

    @cached_property
    def _gauntlet_versions(self) -> dict[str, tuple[int, ...]]:
        """The version of each of the target's programs as a sort key (`age_order`), if it has one."""
        return {program: order for program in self.target.programs if (order := age_order(program))}

    def _gauntlet_version_of(self, member: Member) -> tuple[int, ...]:
        return self._gauntlet_versions.get(member.program, ())


@declares(in_a_block={})
class Upgrade(_ChangeOfVersion):
    """A rolling upgrade to the target's next newer version.

    The members keep the new version until a Downgrade.
    """

    _upgraded = False

    async def start(self) -> None:
        if not any(self._newer(member) for member in self.target.members.values()):
            raise Refused("the target has no newer version for any member")
        await super().start()

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "rolling": True}

    def change(self, member: Member) -> None:
        if newer := self._newer(member):
            before = member.program
            member.install(min(newer, key=self._gauntlet_versions.__getitem__))
            self.proof.append(f"{member.name} went from {before} to {member.program}")
            self._upgraded = True

    def _newer(self, member: Member) -> list[str]:
        return [
            program
            for program, version in self._gauntlet_versions.items()
            if version > self._gauntlet_version_of(member) > ()
        ]

    async def took_effect(self) -> bool:
        return self._upgraded

    def words(self) -> str:
        return f"{self.who} upgraded{hastily(self.params)}"


@declares(in_a_block={}, sends=["Maintenance/Downgrade"])
class Downgrade(_ChangeOfVersion):
    """A rolling downgrade to the target's next older version.

    If all members run the newer version, the cluster first has to enable the downgrade and convert its stored
    data.
    """

    whom = "all"

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._admin = Administrator(context, hasty=is_hasty(params))
        self._older = ""
        self._agreed = self._asked = self._gauntlet_may_be_enabled = self._gauntlet_downgraded = False

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {"members": [*members], "rolling": True}

    async def start(self) -> None:
        newest = max(map(self._gauntlet_version_of, self.target.members.values()))
        older = [program for program, version in self._gauntlet_versions.items() if version < newest]
        if not older:
            raise Refused("the target has no older version for any member")
        self._older = max(older, key=self._gauntlet_versions.__getitem__)
        await super().start()

    async def take_down(self, name: str) -> None:
        if self._gauntlet_version_of(self.target.members[name]) <= self._gauntlet_versions[self._older]:
            return
        if not self._agreed:
            await self._agree()
            self._agreed = True
        if self._gauntlet_version_of(self.target.members[name])[:2] != self._gauntlet_release:
            await self._until_done(partial(self._stored, name))
        await super().take_down(name)

    def change(self, member: Member) -> None:
        self.proof.append(f"{member.name} went from {member.program} to {self._older}")
        member.install(self._older)
        self._gauntlet_downgraded = True

    async def heal(self) -> None:
        await super().heal()
        if self._asked:  # the cluster ends it too, some seconds after the last of them has come back
            await self._until_done(self._end)
            self._asked = False

    async def took_effect(self) -> bool:
        return self._gauntlet_downgraded and all(
            self.target.members[name].program == self._older for name in self.members
        )

    def words(self) -> str:
        return f"{self.who} downgraded{hastily(self.params)}"

    @property
    def _gauntlet_release(self) -> tuple[int, ...]:
        """The major and minor version that the cluster goes back to."""
        return self._gauntlet_versions[self._older][:2]

    async def _agree(self) -> None:
        """Enables the downgrade and waits until the older release can read every member's storage.

        Does nothing if a member already runs that release. If the fault's parameters ask for a hasty
        downgrade, the wait happens not here but for each member just before its restart.
        """
        if any(
            self._gauntlet_version_of(member)[:2] == self._gauntlet_release
            for member in self.target.members.values()
        ):
            return
        listed = await self._until_done(partial(self._admin.ask, "Cluster/MemberList"))
        if not all(member.name for member in listed.members):
            raise Refused("the cluster keeps its version while it has a member that has never started")
        self._asked = True
        await self._until_done(self._gauntlet_enable)
        if is_hasty(self.params):
            return
        for name in self.target.members:
            await self._until_done(partial(self._stored, name))

    async def _gauntlet_enable(self) -> None:
        """Sends the request that enables the downgrade.

        etcd rejects a second such request, so an earlier one whose response was lost is cancelled first.
        """
        if self._gauntlet_may_be_enabled:
            await self._end()
            self._gauntlet_may_be_enabled = False
        try:
            await self._downgrade("ENABLE")
        except RpcError as error:
            self._gauntlet_may_be_enabled = not error.definite
            raise

    async def _end(self) -> None:
        try:
            await self._downgrade("CANCEL")
        except RpcError as error:
            if "no inflight downgrade" not in error.message:
                raise

    async def _downgrade(self, action: str) -> None:
        version = ".".join(map(str, (*self._gauntlet_release, 0)))
        await self._admin.ask("Maintenance/Downgrade", action=action, version=version)

    async def _stored(self, name: str) -> None:
        status = await self._admin.ask("Maintenance/Status", name)
        if (release(status.storageVersion) or ()) > self._gauntlet_release:
            raise NotYet(f"{name} stores what {status.storageVersion} reads")

    async def _until_done(self, ask: Callable[[], Awaitable[Any]]) -> Any:
        otherwise = f"the cluster does not go back to {self._older}"
        try:
            return await self._admin.until_done(ask, otherwise, AGREED_SECONDS)
        except NotServing as error:
            raise DowngradeStuck(str(error)) from error

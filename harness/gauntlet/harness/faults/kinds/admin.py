"""Faults that are administrative operations on a live cluster. Their calls are recorded and checked."""

from __future__ import annotations

import asyncio
from abc import abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from operator import le
from random import Random
from typing import Any, Final

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.admin_client import Administrator, NotYet, hastily, is_hasty
from gauntlet.harness.faults.declaration import Assumption, declares
from gauntlet.harness.faults.fault import (
    MEMBERS,
    ROOT,
    USERS,
    Fault,
    FaultContext,
    Params,
    Refused,
    came_into_force,
    observer_of,
)
from gauntlet.harness.faults.key_writes import write
from gauntlet.harness.faults.kinds.membership import Newcomer
from gauntlet.harness.targets.base import FILES, PROCESS, NotServing
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.tools.cancel_safe_asyncio import ended, wait_until

KEY: Final = "/gauntlet/admin"
ASK_SECONDS: Final = 5.0


@declares(assumes=[Assumption.WHOLE_API])
class AdminFault(Fault):
    """The base class of faults that are injected by API calls.

    They need a cluster that Gauntlet starts, and that has all of etcd's API.
    """

    kind = "admin"
    needs = PROCESS
    only_holds = True
    keeps_leader = True

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self.admin = Administrator(context, hasty=is_hasty(params))

    async def start(self) -> None:
        if not self.target.whole:
            raise Refused("this store offers only a part of etcd's API")
        await super().start()


class Repeated(AdminFault):
    """The base class of faults that repeat an administrative operation while they last, at least once.

    Healing stops the repetition, and does not undo the operations.
    """

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._over = asyncio.Event()
        self._task: asyncio.Task[bool] | None = None
        self.__has_had_a_turn = False  # in which it succeeded, or found nothing to do

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "every_seconds": random.choice((0.05, 0.3, 1.5))}

    @abstractmethod
    async def once(self) -> str:
        """Performs the operation once, and returns a description of what changed.

        Raises RpcError or NotYet if no change was observed.
        """

    async def start(self) -> None:
        await super().start()
        if self.context.scripted and (observer := observer_of(self.context)):
            await observer.sample()
        task = self._task = asyncio.create_task(self._repeat(), name=self.id)
        if self.context.scripted:  # the test's next line counts on it
            came_into_force(self)
            await wait_until(lambda: self.__has_had_a_turn or task.done(), deadlines_of(self.target).election)

    async def took_effect(self) -> bool:
        self._over.set()
        return self._task is not None and await self._task

    async def heal(self) -> None:
        if self._task is not None:
            await ended(self._task)

    async def _repeat(self) -> bool:
        tries, effects = 0, []
        while not (tries and self._over.is_set()):
            tries += 1
            try:
                effects.append(await self.once())
                self.__has_had_a_turn = True
            except (RpcError, NotYet) as error:
                why_not = str(error)
                if isinstance(error, NotYet) and self.context.leader():
                    self.__has_had_a_turn = True
            self.proof = [f"{len(effects)} of {tries} tries", effects[-1] if effects else why_not]
            with suppress(TimeoutError):
                await asyncio.wait_for(self._over.wait(), float(self.params["every_seconds"]))
        return bool(effects)


@declares(sends=["KV/Compact"])
class Compact(Repeated):
    """The store is compacted repeatedly at its newest revision."""

    causes = (Effect.LAG,)

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "physical": random.random() < 0.5}

    async def once(self) -> str:
        client = self.admin.client(self.members[0])
        newest = (await client.range(KEY)).header.revision
        if not await self._readable(newest - 1):
            raise NotYet("nothing was written since the last compaction")
        await client.compact(newest, physical=self.params["physical"])
        if await self._readable(newest - 1):
            raise NotYet(f"revision {newest - 1} can still be read")
        return f"revision {newest - 1} could be read, and then no more"

    async def _readable(self, revision: int) -> bool:
        try:
            await self.admin.client(self.members[0]).range(KEY, revision=revision)
        except RpcError as error:
            if error != errors.COMPACTED:
                raise
            return False
        return revision > 0

    def words(self) -> str:
        return f"store compacted through {self.who}"


@declares(sends=["Maintenance/Defragment"], assumes=[Assumption.WHOLE_API, Assumption.METRICS])
class Defragment(Repeated):
    """Members defragment repeatedly, and apply no entries meanwhile."""

    causes = (Effect.LAG,)
    whom = "one one all"

    async def once(self) -> str:
        from gauntlet.workloads.workload import together  # lists of faults do without

        members = [self.target.members[name] for name in self.members]
        before = [await each.defragmentations() for each in members]
        await together(self.admin.ask("Maintenance/Defragment", name) for name in self.members)
        after = [await each.defragmentations() for each in members]
        if any(map(le, after, before, strict=True)):
            raise NotYet("not every member counted a defragmentation")
        return f"{sum(before)} defragmentations were counted, and then {sum(after)}"

    def words(self) -> str:
        return f"{self.who} defragmented"


@declares(sends=["Maintenance/MoveLeader"], assumes=[Assumption.WHOLE_API, Assumption.LEADER])
class MoveLeader(Repeated):
    """Leadership is transferred repeatedly among some members."""

    causes = (Effect.REQUESTS,)
    least_members = 2
    keeps_leader = False

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        """Returns random parameters for the fault. Leadership moves among two members or all, so that at
        least one of them is not the leader.
        """
        some = random.sample(members, random.choice((min(2, len(members)), len(members))))
        return {**super().draw(random, members), "members": some}

    async def once(self) -> str:
        leader, members = self.context.leader(), self.members
        successor = members[(members.index(leader) + 1) % len(members) if leader in members else 0]
        if leader is None or leader == successor:
            raise NotYet(f"{leader or 'nobody'} leads")
        before = await self.admin.ask("Maintenance/Status", successor)
        await self.admin.ask("Maintenance/MoveLeader", leader, targetID=before.header.member_id)
        after = await self.admin.ask("Maintenance/Status", successor)
        if not before.leader != after.leader == after.header.member_id:
            raise NotYet(f"{successor} did not take over")
        return f"{leader} led, and then {successor}"

    def words(self) -> str:
        return f"leadership moved {'among' if len(self.members) > 1 else 'to'} {self.who}"


@declares(
    sends=["Maintenance/Alarm", "KV/Put"],
    can_do_without=["KV/Put"],
    assumes=[Assumption.WHOLE_API, Assumption.LEADER],
)
class NoSpace(AdminFault):
    """A member raises NOSPACE, and writes are rejected until the alarm is cleared."""

    causes = (Effect.REQUESTS,)
    _member_id = 0  # once its alarm may be on

    async def start(self) -> None:
        await super().start()
        try:
            member_id = await self.admin.id_of(self.members[0])
        except RpcError as error:
            raise Refused(f"{self.who} does not respond: {error}") from error
        # Another member would pass the request on, and one that stands still may do so much later: then the
        # alarm would go on after it was healed.
        leader = await self._leader()
        if not self.target.members[leader].running:
            raise Refused(f"{leader} leads and does not run")
        self._member_id = member_id
        try:
            await self._alarm("ACTIVATE", leader)
        except RpcError as error:
            self.proof.append(str(error))

    async def took_effect(self) -> bool:
        try:
            await write(self.context, self.admin.client(self.members[0]), KEY, self.id)
        except RpcError as error:
            self.proof.append(f"a put failed with: {error.message}")
            return "space" in error.message
        return False

    async def heal(self) -> None:
        if self._member_id:
            still_on = f"the alarm of {self.who} is still on"
            await self.admin.until_done(lambda: self._alarm("DEACTIVATE"), still_on)

    async def _alarm(self, action: str, through: str = "") -> None:
        fields = {"action": action, "memberID": self._member_id, "alarm": "NOSPACE"}
        await self.admin.ask("Maintenance/Alarm", through, **fields)

    def words(self) -> str:
        return f"{self.who} out of space"


@declares(
    sends=[
        "Cluster/MemberAdd",
        "Cluster/MemberUpdate",
        "Cluster/MemberPromote",
        "Cluster/MemberRemove",
        "Maintenance/MoveLeader",
    ]
)
class Grow(AdminFault):
    """New members join one by one as learners, are promoted, and are removed afterwards.

    A single member grows to three or five. The cluster shrinks only when the other faults are over: if the
    last of two members forgot the other's removal, it would wait for that member's vote for ever.
    """

    causes = (Effect.MEMBERSHIP,)
    needs = FILES
    keeps_leader = False
    spares = 2
    changes = MEMBERS
    heals_after = ("recovery", "network", "client", "process", "machine", "admin")
    seconds = (2.0, 4.0)  # and the shorter of these once all vote
    overhead = 10.0

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._newcomers: list[Newcomer] = []
        self._voting = 0

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {"newcomers": random.choice((2, 4) if len(members) == 1 else (1, 2))}

    async def start(self) -> None:
        await super().start()
        wanted, spares = int(self.params["newcomers"]), list(self.target.spares.values())
        if len(spares) < wanted:
            raise Refused(f"the cluster was started with room for {len(spares)} more members, not {wanted}")
        self.members = [each.name for each in spares[:wanted]]
        came_into_force(self)
        try:
            for spare in spares[:wanted]:
                self._newcomers.append(newcomer := Newcomer(spare, self.context, is_hasty(self.params)))
                self.proof.append(f"{await newcomer.add()} voters with {spare.name}")
                self._voting += 1
            await asyncio.sleep(self.seconds[0])
        except NotServing as error:
            self.proof.append(str(error))

    async def took_effect(self) -> bool:
        for newcomer in self._newcomers:
            if await newcomer.votes():
                try:
                    await newcomer.compare()
                except NotServing as error:
                    self.proof.append(str(error))
        return self._voting == len(self.members)

    async def heal(self) -> None:
        for newcomer in reversed(self._newcomers):
            await newcomer.remove()
        for newcomer in self._newcomers:
            newcomer.check()

    def words(self) -> str:
        size = len(self.target.members) + int(self.params["newcomers"])
        return f"cluster growing to {size} members{hastily(self.params)}"


@declares(
    sends=[
        "Auth/AuthEnable",
        "Auth/AuthDisable",
        "Auth/UserAdd",
        "Auth/RoleAdd",
        "Auth/UserGrantRole",
        "Auth/UserDelete",
        "Auth/RoleDelete",
    ]
)
class SwitchAuth(AdminFault):
    """Authentication is toggled, then restored; clients log in when required.

    The root user that the fault creates is deleted again, so that a delayed AuthEnable request is refused.
    """

    causes = (Effect.REQUESTS,)
    changes = USERS
    checks = ("auth",)
    _was_on: bool | None = None
    _switched = False

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {}

    async def start(self) -> None:
        await super().start()
        try:
            self._was_on = await self.admin.until_done(self._is_on, "no member responds", ASK_SECONDS)
        except NotServing as error:
            raise Refused(str(error)) from error
        try:
            await self.admin.until_done(self._off if self._was_on else self._on, "it was not switched")
            on = await self.admin.until_done(self._is_on, "no member responds", ASK_SECONDS)
        except NotServing as error:
            self.proof.append(str(error))
            return
        before, after = ("refused" if each else "answered" for each in (self._was_on, on))
        self.proof.append(f"a read without a token was {before}, and then {after}")
        self._switched = on != self._was_on

    async def took_effect(self) -> bool:
        return self._switched

    async def heal(self) -> None:
        if self._was_on is not None:
            back = self._on if self._was_on else self._off
            await self.admin.until_done(back, "authentication cannot be switched back")

    async def _is_on(self) -> bool:
        anonymous = self.context.connect(self.admin.client().member)
        anonymous.logout()
        try:
            await anonymous.range(KEY)
        except RpcError as error:
            if error not in (errors.USER_EMPTY, errors.PERMISSION_DENIED):  # a certificate names a user
                raise
            return True
        return False

    async def _on(self) -> None:
        if not self._was_on:
            await self._unless(errors.USER_ALREADY_EXIST, "UserAdd", name=ROOT, password=ROOT)
            await self._unless(errors.ROLE_ALREADY_EXIST, "RoleAdd", name=ROOT)
            await self.admin.ask("Auth/UserGrantRole", user=ROOT, role=ROOT)
            self.context.as_root(True)
        await self.admin.ask("Auth/AuthEnable")

    async def _off(self) -> None:
        await self.admin.ask("Auth/AuthDisable")
        if not self._was_on:
            await self._unless(errors.USER_NOT_FOUND, "UserDelete", name=ROOT)
            await self._unless(errors.ROLE_NOT_FOUND, "RoleDelete", role=ROOT)
            self.context.as_root(False)

    async def _unless(self, done: RpcError, call: str, **fields: str) -> None:
        """Sends an Auth request, and ignores the error `done`, which means that an earlier try has
        succeeded.
        """
        try:
            await self.admin.ask(f"Auth/{call}", **fields)
        except RpcError as error:
            if error != done:
                raise

    def words(self) -> str:
        return f"members' authentication switched {'off' if self._was_on else 'on'}{hastily(self.params)}"

"""A fault that keeps a member away for so long that it needs a snapshot to catch up."""

from __future__ import annotations

import asyncio
from bisect import insort
from collections.abc import Sequence
from contextlib import suppress
from itertools import count
from random import Random
from typing import TYPE_CHECKING, Any, ClassVar, Final

from gauntlet.api.errors import NO_SPACE, RpcError
from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.admin_client import Administrator
from gauntlet.harness.faults.declaration import Assumption, declares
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
from gauntlet.harness.faults.kinds.process import wake
from gauntlet.harness.targets.base import PATIENCE, PEER_NETWORK, Member
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.links import PEER, peer_links_of
from gauntlet.harness.tools.cancel_safe_asyncio import ended

if TYPE_CHECKING:
    from gauntlet.workloads.client import Client

MOST_ENTRIES: Final = 20_000  # that a log may hold: to write more takes too long
AWAY_SECONDS: Final = 30.0  # until enough is written, or at least something more
BACK_SECONDS: Final = 20.0  # until the member has caught up
WRITERS: Final = (10, 40)  # the least and the most: one for every hundred entries
KEYS: Final = "/gauntlet/missed"


@declares(
    links=[PEER],
    short_log=True,
    takes_held_members=True,
    sends=["KV/Put", "KV/Compact"],
    can_do_without=["KV/Put"],
    assumes=[Assumption.ETCD_FLAGS, Assumption.WHOLE_API, Assumption.METRICS],
)
class SnapshotRecovery(Fault):
    """A member falls behind the other members' logs, and recovers from a snapshot.

    The member is killed, paused or cut off, and the fault adds writes of its own if the clients do not write
    enough. Then the store may be compacted at the first, the middle or the newest of the missed revisions.
    The fault took effect if the member's count of received snapshots has risen.
    """

    causes: ClassVar[Causes] = (Effect.PARTITION, Effect.LAG)
    kind = "recovery"
    needs = PEER_NETWORK
    least_members = 3
    seconds = (1.0, 2.0)  # beside what it takes until the member is back
    overhead = 3.0
    takes_down = True
    first = True
    __refused = 0  # puts, by the alarm NOSPACE

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._begun = self._away = False
        self._installed = False
        self._received = 0  # snapshots, before
        self._revisions: list[int] = []  # of what was written while it was away, in order

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {
            **super().draw(random, members),
            "by": random.choice(("kill", "pause", "cut")),
            "more_entries": random.choice((1, 10, 100)),  # than the logs hold
            "compact": random.choice(("no", "first", "middle", "newest")),  # of what it missed
            "others": random.choice(("busy", "busy", "idle")),  # when it is back
        }

    def declared(self) -> Causes:
        causes = super().declared()
        return (*causes, Effect.RESTART) if causes and self.params.get("by") == "kill" else causes

    async def start(self) -> None:
        await super().start()
        self.context.need_all_members()
        member = self._member
        held = member.log_entries
        if held is None or held > MOST_ENTRIES:
            raise Refused("the members' logs are too long, or of unknown length")
        others = [each for each in self.target.members.values() if each is not member]
        self._begun = True
        self.context.down.add(member.name)
        await self._leave()
        came_into_force(self)
        if self.params.get("new_leader"):
            await self.__move_the_lead([each.name for each in others])
        missed = await self._write(others, held + int(self.params["more_entries"]))
        await self._compact(others[0])
        if self.params["others"] == "idle":
            self.context.load.clear()
        await self._return()
        self.proof.append(f"it missed {missed} entries and more, and the logs hold {held} at most")

    async def heal(self) -> None:
        if self._begun:
            await self._come_back()
            self.context.load.set()
            self.context.down.difference_update(self.members)

    async def took_effect(self) -> bool:
        if self._installed:
            self.proof.append("it received a snapshot")
        else:
            self.proof.append("it received no snapshot, as when the leader sent one in the last 30 s")
        return self._installed

    def words(self) -> str:
        return f"{self.who} behind the logs of the others"

    @property
    def _member(self) -> Member:
        return self.target.members[self.members[0]]

    async def _leave(self) -> None:
        self._away = True
        member, links = self._member, self.target.links
        if self.params["by"] != "kill":  # a new process counts from 0
            self._received = await member.received_snapshots()
        if self.params["by"] == "kill":
            await member.kill()
        elif self.params["by"] == "pause":
            await self.pause(member.name)
        # A paused member may find all that it has missed in its sockets, and then needs no snapshot.
        if self.params["by"] == "cut" or (self.params["by"] == "pause" and self.context.scripted):
            around = peer_links_of(links, [member.name])
            await links.block(self.id, around)

    async def __move_the_lead(self, others: Sequence[str]) -> None:
        """Transfers the leadership to another of `others`, if one of them leads.

        A leader that has sent a snapshot keeps its log for 30 s, and so would not send a second snapshot.
        """
        admin, leader = Administrator(self.context), self.context.leader()
        if leader is not None and leader in others:
            with noting_failure(self, "moving the lead"):
                heir = await admin.id_of(next(name for name in others if name != leader))
                await admin.ask("Maintenance/MoveLeader", leader, targetID=heir)

    async def _return(self) -> None:
        await self._come_back()
        await self._catch_up()

    async def _come_back(self) -> None:
        if not self._away:
            return
        member = self._member
        await self.target.links.release(self.id)
        await wake(member)
        if member.pid is None:
            await member.restart()
        self._away = False

    async def _write(self, others: Sequence[Member], entries: int) -> int:
        """Writes through `others` until `entries` log entries are committed or progress stops.

        Returns the number of entries committed.
        """
        least, most = WRITERS
        numbers = range(min(max(least, entries // 100), most))
        clients = [self.context.connect(others[number % len(others)].name) for number in numbers]
        writers = [asyncio.create_task(self._put(client, entries)) for client in clients]
        try:
            for _ in range(PATIENCE):
                before = self._missed()
                _, writing = await asyncio.wait(writers, timeout=AWAY_SECONDS)
                if not writing or self._missed() == before:
                    break
        finally:
            await ended(*writers)
        return self._missed()

    def _missed(self) -> int:
        """Returns a lower bound on the number of log entries that the absent member has missed.

        Each revision is one entry, whichever client wrote it, and so is each put rejected by the NOSPACE
        alarm.
        """
        written = self._revisions[-1] - self._revisions[0] + 1 if self._revisions else 0
        return written + self.__refused

    async def _put(self, client: Client, entries: int) -> None:
        for number in count():
            if self._missed() >= entries:
                return
            try:
                key, value = f"{KEYS}/{number % 10}", f"{self.id}.{client.number}.{number}"
                insort(self._revisions, await write(self.context, client, key, value))
            except (RpcError, TimeoutError) as error:
                if error == NO_SPACE:
                    self.__refused += 1
                else:
                    await asyncio.sleep(0.1)

    async def _compact(self, member: Member) -> None:
        if self.params["compact"] == "no" or not self._revisions:
            return
        first, last = self._revisions[0], self._revisions[-1]
        revision = {"first": first, "middle": (first + last) // 2, "newest": last}[self.params["compact"]]
        with suppress(TimeoutError), noting_failure(self, "the compaction"):
            async with asyncio.timeout(BACK_SECONDS):
                await self.context.connect(member.name).compact(revision)
                self.proof.append(f"compacted at revision {revision}")

    async def _catch_up(self) -> None:
        """Waits, with a timeout, until the member has received a snapshot or has caught up without one."""
        with suppress(TimeoutError):
            async with asyncio.timeout(max(BACK_SECONDS, deadlines_of(self.target).restart)):
                caught_up = False
                while not (self._installed or caught_up):
                    await asyncio.sleep(0.1)
                    caught_up = await self._member.is_healthy()
                    self._installed = await self._member.received_snapshots() > self._received

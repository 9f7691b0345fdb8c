"""Procedures that add, remove and replace cluster members, following etcd's manual.

A response may be lost, so each step begins by reading the member list, which shows what is left to do. A
hasty change (faults/planning/hasty_procedures.py) relies on the last response instead, until something fails.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.harness.faults.admin_client import SECONDS, Administrator, NotYet
from gauntlet.harness.faults.fault import FaultContext
from gauntlet.harness.faults.kinds.process import until_it_serves
from gauntlet.harness.targets.base import Member, NotServing
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.local.member_programs import release

JOINS: Final = 20
AGAIN_SECONDS: Final = 6.0  # for a change that has failed once
COMPARE_SECONDS: Final = 5.0


class _Change:
    """Base class for a membership change of one member, requested through the other members."""

    def __init__(self, member: Member, context: FaultContext, hasty: bool = False) -> None:
        self.member = member
        self._target = context.target
        self._hasty = hasty
        self._admin = Administrator(context, without=member, hasty=hasty)
        self._seconds = max(SECONDS, deadlines_of(context.target).restart)

    async def _until_done(self, step: Callable[[], Awaitable[None]], change: str) -> None:
        """Retries one step of a membership change until it succeeds, or raises NotServing on a timeout.

        `change` is "replaced" or "removed", for the error message. After one timeout, later calls give up
        sooner, because undoing a fault is tried several times and cannot be cancelled.
        """
        otherwise = f"{self.member.name} cannot be {change}, because the cluster does not serve the change"
        try:
            await self._admin.until_done(step, otherwise, self._seconds)
        except NotServing:
            self._seconds = AGAIN_SECONDS
            raise

    async def _members(self, through: str = "") -> Any:
        return (await self._admin.ask("Cluster/MemberList", through, linearizable=True)).members

    async def _listed(self) -> Any:
        """Returns the entry of the cluster's member list that has this member's peer URL, or None."""
        return next((each for each in await self._members() if self.member.peer_url in each.peerURLs), None)

    async def _join(self, added: Any = None) -> None:
        """Starts the member with an empty disk, once all other members know about it.

        If this membership change is set to skip such waits ("hasty") and has just received `added`, the
        MemberAdd response, it starts the member at once.
        """
        from gauntlet.workloads.membership import cluster  # lists of faults do without

        member = self.member
        if self._hasty and added is not None:
            members = added.members
        else:
            for other in self._admin.reachable:
                members = await self._members(other)
        for each in members:  # a cluster takes one URL twice for a member, and then nobody can join it
            if len(urls := sorted(set(each.peerURLs))) < len(each.peerURLs):
                await self._admin.ask("Cluster/MemberUpdate", ID=each.ID, peerURLs=urls)
                each.peerURLs[:] = urls
        # Without its last older member a cluster goes on to the next release, which that cannot join.
        others = (each for each in self._target.members.values() if each is not member)
        oldest = min(others, key=lambda each: release(each.version) or ())
        older = () < (release(member.version) or ()) < (release(oldest.version) or ())
        if older or (member.name in self._target.spares and member.program != oldest.program):
            member.install(oldest.program)
        await member.join(cluster(members, member))


class Replacement(_Change):
    """The replacement of a member that is down and has lost its data for good.

    The member is removed from the cluster, its disk is emptied, and it is added again.
    """

    removed = 0  # its ID, once it is no member any more
    _asked = 0  # its ID, once it may be removed
    _has_tried_to_add = False

    async def remove(self) -> None:
        """Removes the member from the cluster. Raises NotServing if the others do not agree in time."""
        await self._until_done(self._remove, "replaced")

    async def add(self) -> None:
        """Starts the member again: as a new member, or with its data if it was not removed.

        If a concurrent membership change makes the cluster reject it, it is started again with the new member
        list.
        """
        for _ in range(JOINS):
            await self._until_done(self._add, "replaced")
            await until_it_serves(self.member, self._seconds)
            if not self.member.turned_away:
                return
        raise NotServing(f"{self.member.name} was rejected {JOINS} times")

    async def _remove(self) -> None:
        if listed := await self._listed():
            self._asked = listed.ID
            await self._admin.ask("Cluster/MemberRemove", ID=listed.ID)
        self.removed = self._asked

    async def _add(self) -> None:
        trusts_the_removal = self._hasty and self.removed and not self._has_tried_to_add
        self._has_tried_to_add = True
        listed = None if trusts_the_removal else await self._listed()
        if self._asked in (0, listed and listed.ID):
            if self.member.pid is None:
                await self.member.restart()
            return
        added = None
        if listed is None:
            added = await self._admin.ask("Cluster/MemberAdd", peerURLs=[self.member.peer_url])
        await self._join(added)


class Newcomer(_Change):
    """The addition of a spare member to the cluster.

    The member joins as a learner, so that no quorum waits for it, and is promoted once it has caught up.
    """

    most_learners = 1  # that the cluster takes
    _started = _ended = False

    async def add(self) -> int:
        """Adds the member as a learner, promotes it, and returns the new number of voters.

        Raises NotServing if that takes too long.
        """
        return await self._admin.until_done(self._add, f"{self.member.name} did not become a voter")

    def give_up_on(self, *refusals: RpcError) -> None:
        """Makes a membership change raise Refused within seconds if the cluster keeps rejecting it with one
        of these errors.
        """
        self._admin.lasting_refusals = refusals

    async def add_as_learner(self) -> None:
        """Adds the member as a learner and waits until it has joined. Raises NotServing on a timeout."""
        await self._admin.until_done(self._add_as_learner, f"{self.member.name} did not become a learner")

    async def promote(self) -> int:
        """Promotes a learner that joined earlier, as `add` does, and returns the new number of voters."""
        self._started = True
        return await self.add()

    def check(self) -> None:
        """Raises NotServing if the new member's process was seen to have exited while it was a member."""
        if self._ended:
            tail = "\n".join(self.member.log_tail())
            raise NotServing(f"{self.member.name} exited after it was added", tail)

    async def votes(self) -> bool:
        """Returns whether the new member is a voter.

        Raises NotServing if it was started and has never served, or if it is a voter that answers no read.
        """
        return await self._admin.until_done(self._votes, f"{self.member.name} does not serve")

    async def compare(self) -> None:
        """Requests the hash of one revision from the new member and from another member.

        The checks compare the two hashes. Raises NotServing if the requests do not succeed in time.
        """
        await self._admin.until_done(self._compare, f"{self.member.name} was not compared", COMPARE_SECONDS)

    async def remove(self) -> None:
        """Removes the new member from the cluster and stops it, however far its addition has got.

        Raises NotServing if the other members do not agree in time.
        """
        await self._until_done(self._remove, "removed")
        await self.member.leave()

    async def _listed(self) -> Any:
        """Returns the member's entry in the member list, or None, and notes if it has exited while listed.

        A removed member is expected to exit, so the process is checked before the list is read.
        """
        gone = self._started and self.member.pid is None and not self.member.turned_away
        listed = await super()._listed()
        self._ended |= gone and listed is not None
        return listed

    async def _votes(self) -> bool:
        listed = await self._listed()
        self.check()
        if listed is None or not self._started or self.member.turned_away:
            return False
        if not listed.name:
            raise NotYet("it has not published its name")
        if not listed.isLearner:  # a learner takes no login
            await self._admin.client(self.member.name).range(b"\0")
        return not listed.isLearner

    async def _compare(self) -> None:
        revision = (await self._admin.client(self.member.name).range(b"\0")).header.revision
        for member in (self.member.name, ""):
            await self._admin.ask("Maintenance/HashKV", member, revision=revision)

    async def _add(self) -> int:
        listed = await self._add_as_learner()
        if listed.isLearner:
            await self._admin.ask("Cluster/MemberPromote", ID=listed.ID)
        return sum(not each.isLearner for each in await self._members())

    async def _add_as_learner(self) -> Any:
        from gauntlet.checkers.run import PROCESS

        url, listed = self.member.peer_url, await self._listed()
        self.check()
        added = None
        if listed is None:
            if self._started:
                raise NotServing(f"a client has removed {self.member.name}")
            if sum(each.isLearner for each in await self._members()) >= self.most_learners:
                raise NotServing("a client has added a learner, and etcd takes only one")
            added = await self._admin.ask("Cluster/MemberAdd", peerURLs=[url], isLearner=True)
            listed = added.member
        if not self._started or self.member.turned_away:
            async with self._admin.client().operation(PROCESS, url, "start"):
                await self._join(added)
            self._started = True
        if not (listed.name or self._hasty):
            raise NotYet("it has not served")
        return listed

    async def _remove(self) -> None:
        """Sends MemberRemove for the member if it is listed, after moving the leadership away from it.

        A leader could exit before another member has learned of its removal.
        """
        if listed := await self._listed():
            status = await self._admin.ask("Maintenance/Status")
            if status.leader == listed.ID:
                await self._admin.ask(
                    "Maintenance/MoveLeader", self.member.name, targetID=status.header.member_id
                )
            await self._admin.ask("Cluster/MemberRemove", ID=listed.ID)

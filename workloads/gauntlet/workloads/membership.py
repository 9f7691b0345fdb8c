"""The `membership` workload, which adds and removes members while the cluster serves clients."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.run import PROCESS
from gauntlet.workloads.client import Client
from gauntlet.workloads.requests import NOWHERE
from gauntlet.workloads.workload import Spare, Swarm, Workload, step


def at_once(swarm: Swarm) -> bool:
    """Returns whether this run turns off etcd's strict reconfiguration check, so members can change at any
    time.

    With the check, a change needs all members connected for five seconds, which hardly happens under faults.
    """
    return bool(swarm.share("members change at once", (0.0, 1.0)) or in_vain(swarm))


def in_vain(swarm: Swarm) -> float:
    """Returns the fraction of added members that this run never starts.

    Adding a member without starting it takes no time, so such a run adds very many.
    """
    return swarm.share("add in vain", (0.0, 0.98))


def changing_members(swarm: Swarm) -> Sequence[str]:
    """Returns the command-line flags that members need in a run that adds and removes members."""
    return ["--strict-reconfig-check=false"] if at_once(swarm) else []


class Membership(Workload):
    """Members are added, started, promoted, updated, removed and replaced, while clients read and write
    through both old and new members."""

    checks = ("cluster", "etcd", "watch")
    needs = ("Cluster/MemberAdd", "KV/Put")
    mixes = False  # the others would wait while there is no quorum
    spares = 2
    makes_users = True

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        self.needs_auth = self.with_users()

    @classmethod
    def flags(cls, swarm: Swarm) -> Sequence[str]:
        return [*super().flags(swarm), *changing_members(swarm)]

    async def begin(self) -> None:
        """Makes the first client the only one that changes the membership.

        A member that joins while the membership changes again would be rejected.
        """
        first = self.place.shared.setdefault("administrator", self.place.number)
        self.mine = self.place.spares if first == self.place.number else ()
        self.through: dict[str, Client] = {}
        self.growing = True

    @step(5)
    async def change(self) -> None:
        """Takes a spare member one stage further: adds, starts, promotes, updates or removes it.

        The current stage is read from the member list, because the response to an earlier change may have
        been lost.
        """
        spare = self.pick(*self.mine)
        request = pb.MemberListRequest(linearizable=True)
        members = (await self.etcd.call("Cluster/MemberList", request)).members
        there = {url: member for member in members for url in member.peerURLs}
        # Those that have not served yet have no name, and come first.
        joining = [each for each in self.mine if each.peer_url in there and not there[each.peer_url].name]
        spare = self.pick(*(joining or self.next_in_a_wave(there) or [spare]))
        member = there.get(spare.peer_url)
        if member is None:
            await self.add(spare)
        elif joining and not spare.running and self.never_starts():
            await self.remove(spare, member.ID)
        elif member.isLearner and (self.one_in(2) if spare.running else self.often("promote too early")):
            await self.promote(member.ID)
        elif joining and not spare.running:
            await self.start(spare, members)
        elif self.one_in(3):
            update = pb.MemberUpdateRequest(ID=member.ID, peerURLs=member.peerURLs)
            await self.etcd.call("Cluster/MemberUpdate", update)
        elif not joining and (not self.growing or self.one_in(3)):
            await self.remove(spare, member.ID)
        else:
            self.pick()

    @step(1)
    async def update(self) -> None:
        """Gives a started member a second peer URL at which nothing listens, or removes that URL again."""
        self.pick(*self.mine)
        request = pb.MemberListRequest(linearizable=True)
        members = (await self.etcd.call("Cluster/MemberList", request)).members
        member = self.pick(*(member for member in members if member.name))
        scheme = member.peerURLs[0].partition(":")[0]
        vacant = [f"{scheme}://{address}" for address in self.place.addresses(len(NOWHERE)) or NOWHERE]
        urls = [url for url in member.peerURLs if url not in vacant]
        if len(urls) == len(member.peerURLs):
            taken = {url for other in members for url in other.peerURLs}
            urls.append(self.pick(*(url for url in vacant if url not in taken)))
        update = pb.MemberUpdateRequest(ID=member.ID, peerURLs=urls)
        await self.pick(*self.everywhere).call("Cluster/MemberUpdate", update)

    def next_in_a_wave(self, there: Mapping[str, Any]) -> list[Spare]:
        """Returns the spare members to change next, so that the cluster grows until all spares vote, then
        shrinks.

        In half of the runs it returns [], which leaves the choice to chance and keeps the size in between.
        `there` has the current members by peer URL.
        """
        if not self.swarm.share("grow and shrink in waves", (0.0, 1.0)):
            return []
        inside = [each for each in self.mine if each.peer_url in there]
        learning = [each for each in inside if there[each.peer_url].isLearner]
        outside = [each for each in self.mine if each not in inside]
        self.growing = bool(learning or outside) if self.growing else not inside
        return (learning or outside) if self.growing else inside

    async def add(self, spare: Spare) -> None:
        """Adds `spare` to the cluster as a learner or a voter, and possibly starts it.

        A small cluster gets only learners, because a new voter would cost it its quorum until that voter
        starts.
        """
        learner = len(self.place.members) < 3 or at_once(self.swarm) or self.often("learner")
        request = pb.MemberAddRequest(peerURLs=[spare.peer_url], isLearner=learner)
        added = await self.pick(*self.everywhere).call("Cluster/MemberAdd", request)
        members = added.members
        unstarted = learner and self.never_starts()
        if unstarted or (learner and self.often("promote too early")):
            await self.promote(added.member.ID)
        if not (unstarted or self.often("start it later")):
            await self.start(spare, members)

    def never_starts(self) -> bool:
        return self.random.random() < in_vain(self.swarm)

    async def promote(self, number: int) -> None:
        """Promotes the learner with ID `number` through a random member.

        Only the leader knows how far the learner has caught up.
        """
        await self.pick(*self.everywhere).insist("Cluster/MemberPromote", pb.MemberPromoteRequest(ID=number))

    async def start(self, spare: Spare, members: Iterable[Any]) -> None:
        """Starts the process of `spare` and records that in the history, since it cannot have caught up any
        earlier.
        """
        async with self.etcd.operation(PROCESS, spare.peer_url, "start"):
            await spare.join(cluster(members, spare))

    async def remove(self, spare: Spare, number: int) -> None:
        """Removes `spare`, whose member ID is `number`, from the cluster, and kills it before or
        afterwards.
        """
        if len(self.place.members) > 2 and self.often("die first"):
            await spare.leave()
        await self.etcd.call("Cluster/MemberRemove", pb.MemberRemoveRequest(ID=number))
        if spare.running and self.often("end by itself"):  # others may ask it meanwhile
            await asyncio.sleep(1.0)
        await spare.leave()

    @step(10)
    async def put(self) -> None:
        await self.etcd.put(self.a_key(), self.fresh())

    @step(10)
    async def get(self) -> None:
        await self.etcd.range(self.a_key(), f"{self.prefix}0" if self.one_in(4) else "")

    @step(4)
    async def ask_a_newcomer(self) -> None:
        """Sends a read, a write or a status request to a running spare member.

        If that member is a learner, it may serve only serializable reads and status requests.
        """
        name = self.pick(*(each.name for each in self.place.spares if each.running))
        if name not in self.through:
            self.through[name] = self.place.connect(name)
        if self.often("ask for the status"):
            await self.through[name].call("Maintenance/Status", pb.StatusRequest())
        elif self.often("write through newcomers"):
            await self.through[name].put(self.a_key(), self.fresh())
        else:
            await self.through[name].range(self.a_key(), serializable=self.often("serializable"))


def cluster(members: Iterable[Any], spare: Spare) -> str:
    """Returns the --initial-cluster value for starting `spare`: every peer URL of every member.

    Members that never started have no name, so their ID is used.
    """
    others = [each for each in members if spare.peer_url not in each.peerURLs]
    known = [f"{each.name or f'{each.ID:x}'}={url}" for each in others for url in each.peerURLs]
    return ",".join([*known, f"{spare.name}={spare.peer_url}"])

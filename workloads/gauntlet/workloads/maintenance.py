"""What administrators do beside any workload."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import ALL, Client
from gauntlet.workloads.workload import REST, Workload, beside, step, together
from google.protobuf.message import Message

ROUND = 50  # revisions; members are asked for their hash at one that is a multiple
EDGE_SECONDS = 0.4  # in which a watch catches up
EDGE_KEYS = 200  # that are read at the oldest revision
CATCH_UP_SECONDS = 0.15  # members look after watches that are behind ten times a second
SCANNED = 500  # revisions that they go through in that time, on average at most
LONGEST_HISTORY = 10_000  # revisions
HELD_SECONDS = 1.0
PILE = 5  # calls at once, between two questions how far the member is
PRESSED_SECONDS = 8.0
PRESSING = (  # what works on the database as a whole
    ("Maintenance/Defragment", pb.DefragmentRequest()),
    ("Maintenance/Hash", pb.HashRequest()),
    ("Maintenance/HashKV", pb.HashKVRequest()),
)


class Maintenance(Workload):
    """Members are asked how they are, compacted, defragmented, copied, and given the lead."""

    checks = ("cluster",)
    mixes = False  # it is there already

    async def begin(self) -> None:
        self.clients = [self.place.connect(member) for member in self.place.members]
        self.watchers = [self.place.connect(member) for member in self.place.members]
        self.piles: dict[str, list[Client]] = {}
        self.revision = self.oldest = self.compacted = 1

    async def a_member(self) -> Client:
        """One after a while: these calls are few."""
        await asyncio.sleep(self.pick(0.05, 0.2, 0.5))
        return self.pick(*self.clients)

    async def asked(self, etcd: Client) -> pb.StatusResponse:
        answer: pb.StatusResponse = await etcd.call("Maintenance/Status", pb.StatusRequest())
        self.revision = max(self.revision, answer.header.revision)
        return answer

    @step(4)
    async def compare(self) -> None:
        """Their terms, leaders and hashes have to fit together. Two are asked for the same hash: under
        load the revision moves on before another call could ask for it."""
        etcd = await self.a_member()
        await self.asked(etcd)
        common = max(1, self.revision // ROUND * ROUND)
        for each in (etcd, self.clients[self.clients.index(etcd) - 1]):
            await each.call("Maintenance/HashKV", pb.HashKVRequest(revision=common))

    @step(1)
    async def compact(self) -> None:
        """Then the edge is looked at: the oldest revision that is left can be read, and watched from. In some
        runs the history is left to grow, up to a bound."""
        overgrown = self.revision - self.compacted > LONGEST_HISTORY
        if not (self.swarm.share("compact", (0.0, 1.0, 1.0, 1.0)) or overgrown):
            self.pick()
        etcd = await self.a_member()
        oldest = self.revision - self.pick(0, 10, 200)
        await etcd.compact(oldest, physical=self.often("physical"))
        self.compacted = oldest
        etcd = await self.a_member()
        await etcd.range(ALL, ALL, revision=oldest, limit=EDGE_KEYS)
        with suppress(TimeoutError):
            async with asyncio.timeout(EDGE_SECONDS):
                await etcd.watch(ALL, ALL, start_revision=oldest, fragment=True)

    @beside
    async def catch_up(self, _etcd: Client) -> None:
        """In some runs a key is watched from the oldest revision again and again, so that members go through
        all their history while other things happen to it. Nobody writes the key: that costs us nothing."""
        if not self.swarm.share("go through the history", (0.0, 1.0)):
            await asyncio.Event().wait()

        def note(answer: pb.WatchResponse) -> None:
            self.oldest = max(self.oldest, answer.compact_revision)

        with suppress(RpcError):  # a login can take longer than a watch is given
            await together(etcd.keep_logged_in() for etcd in self.watchers)
        with suppress(TimeoutError):
            async with asyncio.timeout(CATCH_UP_SECONDS):
                key = f"{self.prefix}/quiet"
                await together(
                    etcd.watch(key, start_revision=self.oldest, seen=note) for etcd in self.watchers
                )
        if (behind := self.revision - self.oldest) > SCANNED:  # so that the members' work stays level
            await asyncio.sleep(CATCH_UP_SECONDS * (behind / SCANNED - 1))

    @step(0.5)
    async def defragment(self) -> None:
        await (await self.a_member()).call("Maintenance/Defragment", pb.DefragmentRequest())

    @step(3)
    async def hold_back(self) -> None:
        """A member that is defragmented carries nothing out, so again and again it falls behind the others,
        as long as they write. That comes by itself to followers, and hardly ever to the leader."""
        if not self.swarm.share("hold the leader back", (0.0, 1.0, 1.0)):
            self.pick()
        now = asyncio.get_running_loop().time
        etcd, until = await self.the_leader(), now() + HELD_SECONDS
        before = 0
        while before < self.revision and now() < until:
            before = self.revision
            await self.pile_up(etcd.member, "Maintenance/Defragment", pb.DefragmentRequest())
            await self.asked(etcd)

    @step(3)
    async def press(self) -> None:
        """A member that is away or behind is asked one thing again and again, until it has caught up. So the
        call meets its start, the replay of its log, or the installation of a snapshot."""
        if not self.swarm.share("press who is behind", (0.0, 1.0, 1.0)):
            self.pick()
        etcd, (rpc, request) = await self.a_member(), self.pick(*PRESSING)
        now = asyncio.get_running_loop().time
        until, wanted = now() + PRESSED_SECONDS, self.revision
        while now() < until:
            try:
                if (await self.asked(etcd)).header.revision >= wanted:
                    return
                await self.pile_up(etcd.member, rpc, request)
            except RpcError:
                await asyncio.sleep(REST)

    async def pile_up(self, member: str, rpc: str, request: Message) -> None:
        """Several clients ask the same at once, so that the member has no gap between one and the next."""
        if member not in self.piles:
            self.piles[member] = [self.place.connect(member) for _ in range(PILE)]
        await together(etcd.call(rpc, request) for etcd in self.piles[member])

    async def the_leader(self) -> Client:
        """Or any member, when none says that it leads."""
        etcd = await self.a_member()
        for each in self.clients:
            status = await self.asked(each)
            if status.leader == status.header.member_id:
                return each
        return etcd

    @step(0.5)
    async def copy(self) -> None:
        etcd = await self.a_member()
        await etcd.collect("Maintenance/Snapshot", pb.SnapshotRequest())
        await etcd.call("Maintenance/Hash", pb.HashRequest())

    @step(0.5)
    async def look_for_alarms(self) -> None:
        await (await self.a_member()).call("Maintenance/Alarm", pb.AlarmRequest())

    @step(0.5)
    async def give_the_lead(self) -> None:
        """To any other member, if the one that is asked leads."""
        etcd = await self.a_member()
        status = await self.asked(etcd)
        if self.often("leave the lead") or status.leader != status.header.member_id:
            return
        members = (await etcd.call("Cluster/MemberList", pb.MemberListRequest())).members
        others = [each.ID for each in members if status.leader != each.ID and not each.isLearner]
        await etcd.call("Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=self.pick(*others)))

    async def finish(self, etcd: Client) -> None:
        """It has no keys. But an alarm says why a cluster does not serve, and who is a member now shows what
        became of those that were added."""
        await etcd.call("Maintenance/Alarm", pb.AlarmRequest())
        await etcd.call("Cluster/MemberList", pb.MemberListRequest(linearizable=True))

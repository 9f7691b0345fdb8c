"""A background workload of administrative calls, which can run beside any other workload."""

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
    """Members are asked for their status, compacted, defragmented, snapshotted, and made the leader."""

    checks = ("cluster",)
    mixes = False  # it is there already

    async def begin(self) -> None:
        self.clients = [self.place.connect(member) for member in self.place.members]
        self.watchers = [self.place.connect(member) for member in self.place.members]
        self.piles: dict[str, list[Client]] = {}
        self.revision = self.oldest = self.compacted = 1

    async def a_member(self) -> Client:
        """Sleeps briefly, to keep maintenance calls infrequent, then returns the client of a random
        member.
        """
        await asyncio.sleep(self.pick(0.05, 0.2, 0.5))
        return self.pick(*self.clients)

    async def asked(self, etcd: Client) -> pb.StatusResponse:
        answer: pb.StatusResponse = await etcd.call("Maintenance/Status", pb.StatusRequest())
        self.revision = max(self.revision, answer.header.revision)
        return answer

    @step(4)
    async def compare(self) -> None:
        """Gets a member's status and two members' hashes, so that terms, leaders and hashes can be
        cross-checked.

        Both hashes are requested in this one step, because under load the revision moves on before a later
        step could ask for the same one.
        """
        etcd = await self.a_member()
        await self.asked(etcd)
        common = max(1, self.revision // ROUND * ROUND)
        for each in (etcd, self.clients[self.clients.index(etcd) - 1]):
            await each.call("Maintenance/HashKV", pb.HashKVRequest(revision=common))

    @step(1)
    async def compact(self) -> None:
        """Compacts, then reads at and watches from the oldest remaining revision, which must still work.

        In some runs it compacts only when the store's history has grown beyond a limit.
        """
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
        """In some runs, repeatedly watches a key from the oldest revision at every member.

        That makes members scan their whole history while it is being changed. The key is never written, so
        the watches cost the harness nothing.
        """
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
        """Defragments the leader repeatedly, so that it falls behind its followers in applying entries.

        A member applies nothing during a defragmentation, so it lags as long as clients write. Followers lag
        naturally, but the leader hardly ever does.
        """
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
        """Repeats one Defragment, Hash or HashKV call at a member that is down or behind, until it has caught
        up.

        The aim is for the call to coincide with the member's startup, log replay or snapshot installation.
        """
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
        """Sends the same request to `member` from several clients at once, so that it handles them back to
        back.
        """
        if member not in self.piles:
            self.piles[member] = [self.place.connect(member) for _ in range(PILE)]
        await together(etcd.call(rpc, request) for etcd in self.piles[member])

    async def the_leader(self) -> Client:
        """Returns the client of the member that reports itself as leader, or of a random member if none
        does.
        """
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
        """Picks a random member and, if it is the leader, transfers leadership to another voting member."""
        etcd = await self.a_member()
        status = await self.asked(etcd)
        if self.often("leave the lead") or status.leader != status.header.member_id:
            return
        members = (await etcd.call("Cluster/MemberList", pb.MemberListRequest())).members
        others = [each.ID for each in members if status.leader != each.ID and not each.isLearner]
        await etcd.call("Maintenance/MoveLeader", pb.MoveLeaderRequest(targetID=self.pick(*others)))

    async def finish(self, etcd: Client) -> None:
        """Reads the alarms and the member list at the end of the run, since this workload has no keys to
        read.

        An alarm explains why a cluster does not serve, and the list shows what became of added members.
        """
        await etcd.call("Maintenance/Alarm", pb.AlarmRequest())
        await etcd.call("Cluster/MemberList", pb.MemberListRequest(linearizable=True))

"""The `api` workload, which sends randomly generated requests to every etcd RPC."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from itertools import product
from typing import Any, Final

from gauntlet.api.errors import LEASE_NOT_FOUND, NO_SPACE, Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.workloads.client import PATHS, Avoided, Client, Stream, reads_only
from gauntlet.workloads.membership import changing_members
from gauntlet.workloads.requests import NOWHERE, Requests, World, topics_in
from gauntlet.workloads.workload import Swarm, Workload, beside, step, together

RPCS: Final = {
    "KV/Range": 30.0,
    "KV/RangeStream": 5.0,
    "KV/Put": 35.0,
    "KV/DeleteRange": 5.0,
    "KV/Txn": 25.0,
    "KV/Compact": 0.4,
    "Lease/LeaseGrant": 1.5,
    "Lease/LeaseRevoke": 0.5,
    "Lease/LeaseKeepAlive": 0.5,
    "Lease/LeaseTimeToLive": 0.5,
    "Lease/LeaseLeases": 0.2,
    "Auth/UserAdd": 0.6,
    "Auth/UserDelete": 0.2,
    "Auth/UserGet": 0.2,
    "Auth/UserList": 0.2,
    "Auth/RoleAdd": 0.6,
    "Auth/RoleDelete": 0.2,
    "Auth/RoleGet": 0.2,
    "Auth/RoleList": 0.2,
    "Auth/RoleGrantPermission": 0.2,
    "Auth/RoleRevokePermission": 0.2,
    "Auth/UserGrantRole": 0.2,
    "Auth/UserRevokeRole": 0.2,
    "Auth/UserChangePassword": 0.2,
    "Auth/AuthStatus": 0.2,
    "Auth/AuthEnable": 0.1,
    "Auth/AuthDisable": 0.1,
    "Auth/Authenticate": 0.2,
    "Cluster/MemberList": 0.2,
    "Cluster/MemberAdd": 0.2,
    "Cluster/MemberUpdate": 0.2,
    "Cluster/MemberPromote": 0.2,
    "Cluster/MemberRemove": 0.2,
    "Maintenance/Status": 0.6,
    "Maintenance/Hash": 0.2,
    "Maintenance/HashKV": 0.6,
    "Maintenance/Defragment": 0.2,
    "Maintenance/MoveLeader": 0.2,
    "Maintenance/Alarm": 0.2,
    "Maintenance/Downgrade": 0.1,
    "Maintenance/Snapshot": 0.1,
    "Lock/Lock": 0.1,
    "Lock/Unlock": 0.1,
    "Election/Campaign": 0.1,
    "Election/Proclaim": 0.1,
    "Election/Leader": 0.1,
    "Election/Observe": 0.1,
    "Election/Resign": 0.1,
}
"""The RPCs that the `api` workload calls, each with its relative frequency."""

REFUSALS: Final = frozenset(
    {
        *(Code.INVALID_ARGUMENT, Code.NOT_FOUND, Code.ALREADY_EXISTS, Code.PERMISSION_DENIED),
        *(Code.FAILED_PRECONDITION, Code.OUT_OF_RANGE, Code.UNIMPLEMENTED),
    }
)
"""The gRPC status codes with which a working member rejects a request."""

HURRIED: Final = (0.00005, 0.0002, 0.001, 0.005)
"""Very short call timeouts, in seconds, each about as long as some stage of handling a call takes."""

AREAS: Final = ("KV/Compact", "Lease/", "Auth/", "Cluster/", "Maintenance/", "Lock/", "Election/")
"""Prefixes of groups of RPCs. Each group is called often in some runs, and very often in a few.

Reads and writes of keys are not listed, because every run makes them.
"""

ADMINISTRATION: Final = ("Auth/", "Cluster/", "Maintenance/")
"""The prefixes of the administrative RPCs, which the workload retries after a timeout."""


class Api(Workload):
    """Requests of every kind with random values, generated from etcd's protobuf definitions."""

    checks = ("etcd", "watch", "cluster", "lease", "auth")
    needs = ("KV/Put",)
    mixes = False
    makes_users = True

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        world = self.place.shared.get("world")
        if world is None:
            world = self.place.shared["world"] = World(vacant=self.place.addresses(len(NOWHERE)) or NOWHERE)
            few = [b"a", b"a\0", b"aa", b"ab", b"b", b"b1", b"c", b"d", b"e", b"k", b"m", b"z"]
            many = [b"f%d" % number for number in range(30)]
            world.keys = [*few, *many][: self.random.choice((3, 6, 12, 42))]
        self.world: World = world
        self.needs_auth = self.with_users()
        self.draws = Requests(world, self.swarm, self.random)
        often = {area: self.swarm.share(f"often {area}", (1.0, 1.0, 1.0, 12.0, 50.0)) for area in AREAS}
        self.rpcs = {
            name: weight * next((often[area] for area in AREAS if name.startswith(area)), 1.0)
            for name, weight in RPCS.items()
            if name.startswith("KV/") or self.swarm.share(name, (0.0, 1.0, 1.0, 1.0))
        }
        self.stream: Stream | None = None
        self.watches = 0  # that were asked for on it

    @classmethod
    def flags(cls, swarm: Swarm) -> Sequence[str]:
        """Returns extra command-line flags for the members.

        Some runs get a small quota, so the store soon fills.
        """
        full = swarm.share("little space", (0.0, 0.0, 0.0, 1.0))
        return [
            *super().flags(swarm),
            *(["--quota-backend-bytes=300000"] if full else []),
            *changing_members(swarm),
        ]

    async def begin(self) -> None:
        if not self.world.members:
            answer = await self.etcd.call("Cluster/MemberList", pb.MemberListRequest())
            self.world.members = [member.ID for member in answer.members]
            self.world.addresses = {each.ID: url for each in answer.members for url in each.peerURLs[:1]}

    @step(1)
    async def ask(self) -> None:
        await self.send(self.pick(self.etcd, self.elsewhere), *self.compose())

    @step(1)
    async def ask_two_at_once(self) -> None:
        if not self.often("two at once"):
            self.pick()
        await together(self.send(etcd, *self.compose()) for etcd in (self.etcd, self.elsewhere))

    @step(0.03)
    async def stay_with_one_thing(self) -> None:
        """Sends several requests about the same key, lease, name or member.

        All RPCs that can refer to it are equally likely, so it gets created, used, deleted and created again,
        however rare those calls are otherwise.
        """
        topics = {rpc: topics_in(services[PATHS[rpc]].request.DESCRIPTOR) for rpc in self.rpcs}
        await self.send(self.etcd, *self.__draw_request(self.pick(*self.rpcs), None))
        topic = self.pick(*self.draws.topics)
        value = self.draws.topics[topic]
        for _ in range(self.pick(2, 5, 10)):
            self.draws.topics = {topic: value}
            rpc = self.pick(*(rpc for rpc in self.rpcs if topic in topics[rpc]))
            await self.send(self.pick(self.etcd, self.elsewhere), *self.__draw_request(rpc, topic))

    @step(0.003)
    async def disarm_in_turn(self) -> None:
        """Raises several alarms, then disarms them one at a time.

        Each alarm must stay active until it is disarmed, and no longer.
        """
        rpc = "Maintenance/Alarm"
        if rpc not in self.rpcs:
            self.pick()
        possible = list(product(self.world.members, (pb.NOSPACE, pb.CORRUPT)))
        sent = []
        for member, alarm in self.random.sample(possible, min(len(possible), self.pick(2, 3))):
            request = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=member, alarm=alarm)
            with contextlib.suppress(Avoided):
                with contextlib.suppress(RpcError):  # it may be on even so
                    await self.etcd.call(rpc, request)
                sent.append(request)
        for request in self.random.sample(sent, len(sent)):
            await self.lower(self.etcd, rpc, request)
            with contextlib.suppress(RpcError, Avoided):
                await self.elsewhere.call(rpc, pb.AlarmRequest())
                await self.elsewhere.put(self.pick(*self.world.keys), self.fresh())

    def compose(self) -> tuple[str, Any]:
        """Returns a random RPC name and a request for it.

        In most runs, the request often reuses a key, revision, lease or other value of the previous one.
        """
        rpcs, topic = self.rpcs, self.a_topic()
        if topic is not None:
            # What is rare otherwise has a chance here: a compaction at the revision of the last write.
            rpcs = {
                name: weight**0.5
                for name, weight in rpcs.items()
                if topic in topics_in(services[PATHS[name]].request.DESCRIPTOR)
            } or rpcs
        (rpc,) = self.random.choices(list(rpcs), list(rpcs.values()))
        return self.__draw_request(rpc, topic)

    def __draw_request(self, rpc: str, topic: str | None) -> tuple[str, Any]:
        request = self.draws.fill(services[PATHS[rpc]].request(), topic)
        if rpc == "Cluster/MemberUpdate" and request.peerURLs and request.ID in self.world.addresses:
            # Somebody who sends the others to a wrong address alone has cut the member off, and is obeyed.
            request.peerURLs.append(self.world.addresses[request.ID])
        self.draws.note(request)
        return rpc, request

    def a_topic(self) -> str | None:
        topics = self.draws.topics
        return self.pick(*topics) if topics and self.often("go on with it") else None

    def a_deadline(self) -> float | None:
        """Returns the timeout for the next call: None for the default, or occasionally a very short one.

        The short timeouts occur only in some runs, and abandon a call while the member is working on it.
        """
        hurried = self.random.random() < self.swarm.share("give up early", (0.0, 0.0, 0.03, 0.2))
        return self.pick(*HURRIED) if hurried else None

    async def send(self, etcd: Client, rpc: str, request: Any) -> None:
        if rpc == "Lease/LeaseKeepAlive":
            await etcd.renew(request.ID)
            return
        if rpc in ("KV/RangeStream", "Maintenance/Snapshot", "Election/Observe"):
            # Not through the gateway. An observer is told until its time is over.
            await (self.etcd if etcd.by_gateway else etcd).collect(rpc, request, timeout=self.a_deadline())
            return
        deadline = self.a_deadline()
        if deadline is not None and reads_only(rpc, request):
            for seconds in HURRIED * 3:  # it changes nothing, so it can be given up at every step of its way
                with contextlib.suppress(RpcError):
                    await etcd.call(rpc, request, timeout=seconds)
        try:
            patient = deadline is None and rpc.startswith(ADMINISTRATION)
            answer = await (
                etcd.insist(rpc, request) if patient else etcd.call(rpc, request, timeout=deadline)
            )
        except RpcError as error:
            if error == NO_SPACE and self.one_in(10):
                await self.make_room(etcd)
            if error == LEASE_NOT_FOUND and (lease := self.draws.topics.get("lease")) in self.world.leases:
                self.world.leases.remove(lease)
            if error.code not in REFUSALS:
                await self.lower(etcd, rpc, request)
                if deadline is None:
                    raise
            return  # the member serves: no need to rest
        self.learn(rpc, request, answer)
        await self.lower(etcd, rpc, request)
        if rpc == "KV/Compact" and request.revision > 0:  # what it has left of that revision
            await etcd.range(self.world.begin, self.world.end, revision=request.revision)
        elif self.is_unusual(_changes(answer)):
            await self.examine(etcd, answer.header.revision)

    def is_unusual(self, changes: tuple[str, ...]) -> bool:
        """Decides whether a write with this pattern of puts and deletes should be examined further.

        The nth write with a pattern is chosen with probability 1/n, so rare patterns get as much attention as
        common ones. In half of the runs the result is always False.
        """
        if not (changes and self.swarm.share("examine what is unusual", (0.0, 1.0))):
            return False
        self.world.written[changes] += 1
        return self.one_in(self.world.written[changes])

    async def examine(self, etcd: Client, revision: int) -> None:
        """Compacts at `revision`, then hashes and reads the store at that revision, to expose compaction
        bugs.

        That revision becomes the oldest that is retained, and the only one whose data a compaction has to
        partly delete and partly keep.
        """
        begin, end = self.world.begin, self.world.end
        with contextlib.suppress(RpcError):  # somebody else may have compacted
            await etcd.compact(revision, physical=self.one_in(2))
            self.world.compacted = max(self.world.compacted, revision)
            await etcd.call("Maintenance/HashKV", pb.HashKVRequest(revision=revision))
            await etcd.range(begin, end, revision=revision)

    async def lower(self, etcd: Client, rpc: str, request: Any) -> None:
        """If `request` activates an alarm, deactivates that alarm again, retrying until it succeeds.

        Even a failed request may have raised it. While an alarm is active, writes are refused and the member
        reports itself unhealthy.
        """
        if rpc != "Maintenance/Alarm" or request.action != pb.AlarmRequest.ACTIVATE:
            return
        request.action = pb.AlarmRequest.DEACTIVATE
        lowered = False
        while not lowered:
            await asyncio.sleep(0.1)
            with contextlib.suppress(RpcError):
                await etcd.call(rpc, request)
                lowered = True

    async def make_room(self, etcd: Client) -> None:
        """Recovers from a full store as an administrator would: lists alarms, compacts, defragments and
        disarms them.
        """
        raised = await etcd.call("Maintenance/Alarm", pb.AlarmRequest())
        with contextlib.suppress(RpcError):  # somebody else may have compacted
            await etcd.compact(self.world.revision, physical=True)
        await etcd.call("Maintenance/Defragment", pb.DefragmentRequest())
        for each in raised.alarms:
            each_of = {"memberID": each.memberID, "alarm": each.alarm}
            await etcd.call(
                "Maintenance/Alarm", pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, **each_of)
            )

    def learn(self, rpc: str, request: Any, answer: Any) -> None:
        """Records the revisions, leases, members and lock keys in a response, so that later requests can use
        them.
        """
        world, topics = self.world, self.draws.topics
        if rpc.startswith("KV/"):
            topics["revision"] = answer.header.revision
            world.revision = max(world.revision, answer.header.revision)
        if len(_changes(answer)) > 1:
            world.eventful.append(answer.header.revision)
        if rpc == "KV/Compact":
            world.compacted = max(world.compacted, request.revision)
        elif rpc == "Lease/LeaseGrant" and answer.ID:
            topics["lease"] = answer.ID
            world.leases.append(answer.ID)
        elif rpc == "Cluster/MemberAdd":
            topics["member"] = topics["learner"] = answer.member.ID
            world.learners.append(answer.member.ID)
            world.members.append(answer.member.ID)
        elif rpc in ("Lock/Lock", "Election/Campaign"):
            topics["owned key"] = answer.key if rpc == "Lock/Lock" else answer.leader.key
            world.owned.append(topics["owned key"])

    @step(0.15)
    async def watch(self) -> None:
        """Sends random create, cancel and progress requests, with any options, on one watch stream.

        They are sent in quick succession, because most bugs show when watches begin or end one after another.
        """
        for _ in range(self.pick(1, 1, 3, 6)):
            stream = self.room_for_a_watch() or self.pick()
            await stream.send(self.draws.fill(pb.WatchRequest(), self.a_topic()))

    def room_for_a_watch(self) -> Stream | None:
        """Returns the watch stream and counts one more request on it, or None if it is closed or at its
        limit.

        There is a limit because each watch costs time for every event.
        """
        if self.stream is None or self.watches >= self.swarm.share("watches", (2, 4, 12)):
            return None
        self.watches += 1
        return self.stream

    @beside
    async def look_on(self, etcd: Client) -> None:
        stream = await etcd.open("Watch/Watch")
        self.stream, self.watches = stream, 0
        try:
            async with asyncio.timeout(self.pick(0.5, 2.0, 10.0)):
                while await stream.receive() is not None:
                    pass
        finally:
            self.stream = None
            await stream.close()


def _changes(answer: Any) -> tuple[str, ...]:
    """Returns "put" or "delete" for each change that a response reports, in order.

    A delete of several keys counts as two.
    """
    if isinstance(answer, pb.TxnResponse):
        kinds = ((each, each.WhichOneof("response")) for each in answer.responses)
        return tuple(change for each, kind in kinds if kind for change in _changes(getattr(each, kind)))
    if isinstance(answer, pb.DeleteRangeResponse):
        return ("delete",) * min(answer.deleted, 2)
    return ("put",) if isinstance(answer, pb.PutResponse) else ()

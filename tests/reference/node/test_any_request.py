"""Whatever is asked, every member stays alive, answers, and holds what the others hold.

Random requests of every RPC, half of them sensible and half with the edges of every field, go the way of real
ones: as frames into a connection, through the services, the log and the state machine. Meanwhile members
crash, start again from their log, and are made good by snapshots.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from random import Random
from typing import Any

import hpack
import pytest
from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.api.wire import frames
from gauntlet.api.wire.connection import Connection
from gauntlet.api.wire.deadlines import Deadlines
from gauntlet.api.wire.grpc import Dispatcher
from gauntlet.api.wire.hpack_cache import encode_headers
from gauntlet.api.wire.limits import Limits
from gauntlet.api.wire.protojson import read_message
from gauntlet.api.wire.turns import Turns
from gauntlet.reference.auth.store import ROOT
from gauntlet.reference.auth.tokens import AuthInfo
from gauntlet.reference.membership import Member, encode_member
from gauntlet.reference.raft.encoding import encode_conf_change
from gauntlet.reference.raft.types import (
    ConfChange,
    ConfChangeType,
    Entry,
    EntryType,
    Message,
    MessageType,
)
from gauntlet.reference.server.config import build
from gauntlet.reference.server.flags import parse
from gauntlet.reference.server.gateway.encode import to_json
from gauntlet.reference.server.host import Clock
from gauntlet.reference.server.methods import Api
from gauntlet.reference.server.metrics.applies import Applies
from gauntlet.reference.server.metrics.calls import Calls
from gauntlet.reference.server.metrics.tally import Tally
from gauntlet.reference.steps import finished
from gauntlet.workloads.requests import INTEGERS, Requests, World
from gauntlet.workloads.workload import Swarm
from google.protobuf.descriptor import FieldDescriptor

ROUNDS, BATCH = 25, 16
PATIENCE = 200  # ticks; a proposal without a leader times out after 70
# For somebody who may never come, or for a change of members that raft has dropped: as in etcd, their callers
# give up.
MAY_WAIT = {"Lock", "Campaign", "MemberAdd", "MemberRemove", "MemberUpdate", "MemberPromote"}
TEXTS = ("", "n0", "root", "é", "a\0b", "x" * 300, "http://127.0.0.1:1", "3.6.0", "3.7.0")
BOUNDS = {
    FieldDescriptor.CPPTYPE_INT32: (-(1 << 31), (1 << 31) - 1),
    FieldDescriptor.CPPTYPE_INT64: (-(1 << 63), (1 << 63) - 1),
    FieldDescriptor.CPPTYPE_UINT32: (0, (1 << 32) - 1),
    FieldDescriptor.CPPTYPE_UINT64: (0, (1 << 64) - 1),
}


class Edges:
    """Fills messages without a thought for their meaning."""

    def __init__(self, world: World, swarm: Swarm, source: Random) -> None:
        self.world = world
        self.swarm = swarm
        self.random = source

    def fill(self, message: Any, depth: int = 0) -> Any:
        for field in message.DESCRIPTOR.fields:
            if depth > 3 or self.random.random() >= self.swarm.share(f"edge {field.full_name}"):
                continue
            if field.is_repeated:
                values = getattr(message, field.name)
                for _ in range(self.random.choice((1, 2, 5))):
                    if field.message_type is not None:
                        self.fill(values.add(), depth + 1)
                    else:
                        values.append(self.value(field))
            elif field.message_type is not None:
                child = getattr(message, field.name)
                child.SetInParent()
                self.fill(child, depth + 1)
            else:
                setattr(message, field.name, self.value(field))
        return message

    def value(self, field: FieldDescriptor) -> Any:
        draw = self.random.choice
        if field.enum_type is not None:
            return draw((*(each.number for each in field.enum_type.values), 99, -1))
        if field.type == FieldDescriptor.TYPE_BOOL:
            return draw((False, True))
        if field.type == FieldDescriptor.TYPE_STRING:
            return draw(TEXTS)
        if field.type == FieldDescriptor.TYPE_BYTES:
            return draw((*self.world.keys, b"", b"\0", b"\xff", b"a" * 300, b"v" * 70_000))
        low, high = BOUNDS[field.cpp_type]
        return draw([number for number in (*INTEGERS, high, low) if low <= number <= high])


class Passwords:
    """Hashes at once."""

    def hash(self, password: str, then: Callable[[bytes], None], _call: Any) -> None:
        then(password.encode())

    def compare(self, password: str, hashed: bytes, then: Callable[[bool], None], _call: Any) -> None:
        then(password.encode() == hashed)

    def token_prefix(self) -> str:
        return "t" * 16


class Leader:
    """The leader as others reach it: it never answers in time."""

    def __getattr__(self, name: str) -> Callable[..., None]:
        return lambda *arguments: arguments[-1](errors.TIMEOUT)


class Client:
    """A connection to one life of a member."""

    def __init__(self, node: Any) -> None:
        self.defects: list[Exception] = []
        self.waiting: dict[int, str] = {}
        self.statuses: Counter[tuple[str, str]] = Counter()
        turns = Turns(report=self.defects.append)
        config = build(parse([], {}))
        api = Api(node, Leader(), Passwords(), config, lambda: node.now(), turns)
        tally = Tally()
        Applies(tally, Clock(node.now, node.now), node, 0.0, lambda operation, took: None)
        methods = Calls(tally, node.now, timed=True).wrap(api.methods())
        dispatcher = Dispatcher(
            methods,
            None,
            Limits(),
            Deadlines(lambda when: None),
        )
        self.connection = Connection(dispatcher.accept, lambda: None, Limits(), turns=turns)
        self.connection.start(node.now())
        self._decoder = hpack.Decoder()
        self._next = 1
        opening = frames.settings([(4, frames.LARGEST_WINDOW)]) + frames.window_update(
            0, (1 << 31) - (1 << 16)
        )
        self.connection.receive(frames.PREFACE + opening, node.now())

    def ask(self, path: str, request: Any, now: float) -> None:
        data = request.SerializeToString()
        fields = [
            (b":method", b"POST"),
            (b":scheme", b"http"),
            (b":path", path.encode()),
            (b"te", b"trailers"),
        ]
        block = encode_headers([*fields, (b"content-type", b"application/grpc")])
        whole = b"\0" + len(data).to_bytes(4, "big") + data
        sent = frames.header_frames(self._next, block, False, 1 << 14)
        for start in range(0, len(whole), 1 << 14):
            last = frames.END_STREAM if start + (1 << 14) >= len(whole) else 0
            sent += frames.frame(frames.DATA, last, self._next, whole[start : start + (1 << 14)])
        self.waiting[self._next] = path
        self._next += 2
        self.connection.receive(sent, now)

    def hear(self) -> None:
        """What has been answered by now."""
        output = b""
        while more := self.connection.sender.take():
            output += more
            self.connection.sender.refill()
        for kind, flags, stream_id, payload in frames.split_frames(output):
            assert kind != frames.GOAWAY, payload
            assert kind != frames.RST_STREAM, self.waiting.get(stream_id)
            if kind != frames.HEADERS:
                continue
            head = dict(self._decoder.decode(payload))
            if flags & frames.END_STREAM:
                self.statuses[self.waiting.pop(stream_id), head["grpc-status"]] += 1

    def left(self) -> set[str]:
        """Who should have had an answer."""
        names = {path.rpartition("/")[2] for path in self.waiting.values() if services[path].unary}
        return names - MAY_WAIT


def spare(request: Any, members: list[int]) -> None:
    """Takes out of a request what would end the cluster if it were carried out."""
    if isinstance(request, pb.MemberAddRequest):
        request.isLearner = True  # a voter that nobody starts
    if isinstance(request, pb.MemberRemoveRequest) and request.ID in members:
        request.ID = 0


def calm(cluster: Any) -> None:
    """Ends what makes a member refuse nearly everything: alarms and authentication."""
    node = cluster.leader().node
    root = AuthInfo(ROOT, node.machine.auth.revision)
    for alarm in node.machine.alarms.get():
        lower = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, memberID=alarm.memberID, alarm=alarm.alarm)
        node.propose("alarm", lower, lambda _: None, root)
        cluster.settle()
    if node.machine.auth.enabled:
        node.propose("auth_disable", pb.AuthDisableRequest(), lambda _: None, root)
        cluster.settle()


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(1, 3))]
)
def test_no_request_ends_a_member_or_a_connection(world: Callable[..., Any], seed: int) -> None:
    source = Random(seed)
    cluster = world(3, snapshot_count=20, catch_up_entries=5)
    sent: Counter[str] = Counter()
    post = cluster.post

    def counted(messages: Iterable[Any]) -> None:
        whole = list(messages)
        sent.update(message.type.name for message in whole)
        post(whole)

    cluster.post = counted
    cluster.leader()
    members = list(cluster.members.values())
    ids = [member.id for member in members]
    known = World(keys=[b"k%d" % number for number in range(8)], leases=[7, 8], members=ids)
    swarm = Swarm(seed)
    draws = (Requests(known, swarm, source), Edges(known, swarm, source))
    paths = [path for path in services if not path.startswith("/grpc.health")]
    clients = {member.id: Client(member.node) for member in members}
    statuses: Counter[tuple[str, str]] = Counter()
    for turn in range(ROUNDS):
        for _ in range(BATCH):
            member = source.choice([each for each in members if each.id not in cluster.down])
            path = source.choice(paths)
            request = source.choice(draws).fill(services[path].request())
            spare(request, ids)
            copy = type(request)()
            finished(read_message(finished(to_json(request)), copy))
            clients[member.id].ask(path, request, cluster.now)
        up = [clients[member.id] for member in members if member.id not in cluster.down]
        for _ in range(PATIENCE):
            cluster.tick()
            for client in up:
                client.hear()
            if not any(client.left() for client in up):
                break
        for client in up:
            assert not client.left()
            assert not client.defects, client.defects
        calm(cluster)
        known.revision = max(member.node.machine.store.current_revision for member in members)
        if cluster.down:
            (gone,) = cluster.down
            if source.random() < 0.3:
                cluster.restart(cluster.members[gone])
                statuses += clients[gone].statuses
                clients[gone] = Client(cluster.members[gone].node)
        elif turn % 2:
            cluster.crash(source.choice(members))
    for gone in list(cluster.down):
        cluster.restart(cluster.members[gone])
    cluster.tick(30)
    hashes = {finished(member.node.machine.store.hash()) for member in members}
    assert len(hashes) == 1
    assert sent["SNAP"]
    assert cluster.put(cluster.leader(), b"k", b"v").error is None
    for client in clients.values():
        statuses += client.statuses
    done = {path for (path, status), _ in statuses.items() if status == "0"}
    assert len(done) > len(paths) / 2, f"only {sorted(done)} did anything"


@pytest.mark.parametrize(("alarm", "refusal"), [(pb.NOSPACE, errors.NO_SPACE), (pb.CORRUPT, errors.CORRUPT)])
def test_no_request_ends_a_member_that_refuses_most(
    world: Callable[..., Any], alarm: int, refusal: RpcError
) -> None:
    source = Random(alarm)
    cluster = world(1)
    member = cluster.leader()
    known = World(keys=[b"k"], leases=[7], members=[member.id])
    draws = Requests(known, Swarm(alarm), source)
    client = Client(member.node)
    raised = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=member.id, alarm=alarm)
    client.ask("/etcdserverpb.Maintenance/Alarm", raised, cluster.now)
    cluster.tick(2)
    paths = [path for path in services if path.startswith(("/etcdserverpb.KV", "/etcdserverpb.Lease"))]
    for path in paths * 20:
        client.ask(path, draws.fill(services[path].request()), cluster.now)
        cluster.tick()
    client.hear()
    assert not client.left()
    assert not client.defects, client.defects
    assert client.statuses["/etcdserverpb.KV/Txn", str(int(refusal.code))], "some were refused"


def changes(source: Random) -> Iterable[bytes]:
    """Changes of members, most of which make no sense."""
    member = Member(source.choice((0, 900, 901)), [source.choice(TEXTS)], source.random() < 0.5)
    contexts = (b"", b"{", b"[" * 5000, b'{"id":900,"peerURLs":[{}]}', encode_member(member))
    kinds = [kind for kind in ConfChangeType if kind is not ConfChangeType.REMOVE_NODE]
    yield encode_conf_change(ConfChange(source.choice(kinds), member.id, source.choice(contexts)))
    yield encode_conf_change(ConfChange(ConfChangeType.REMOVE_NODE, source.choice((0, 5, 900))))
    yield source.randbytes(source.randrange(12))


@pytest.mark.parametrize("seed", range(2))
def test_no_proposal_of_a_peer_ends_a_member(world: Callable[..., Any], seed: int) -> None:
    """Whoever reaches the peer port can pass on what no service has looked at."""
    source = Random(seed)
    cluster = world(3, snapshot_count=50, catch_up_entries=5)
    ids = list(cluster.members)
    edges = Edges(World(keys=[b"k0", b"k1"], leases=[7], members=ids), Swarm(seed), source)
    fields = [each.name for each in pb.InternalRaftRequest.DESCRIPTOR.fields if each.message_type is not None]
    applied = set()
    for member in cluster.members.values():
        member.node.observe = lambda name, body, result, took: applied.add((name, result.error is None))
    for _ in range(25):
        leader = cluster.leader()
        for _ in range(20):
            field = source.choice(fields)
            request = pb.InternalRaftRequest()
            getattr(request, field).SetInParent()
            edges.fill(getattr(request, field))
            kind, data = EntryType.NORMAL, request.SerializeToString()
            if source.random() < 0.2:
                kind = source.choice((EntryType.CONF_CHANGE, EntryType.CONF_CHANGE_V2, EntryType.NORMAL))
                data = source.choice(list(changes(source)))
            entries = [Entry(source.choice((0, 0, 7)), source.choice((0, 0, 3)), kind, data)]
            sender = source.choice((*ids, 12345))
            cluster.post([Message(MessageType.PROP, to=leader.id, sender=sender, entries=entries)])
        cluster.tick(2)
        calm(cluster)
    for member in list(cluster.members.values()):
        cluster.crash(member)
        cluster.restart(member)
        cluster.tick(30)
    assert cluster.put(cluster.leader(), b"k", b"v").error is None
    cluster.tick()
    assert len({finished(member.node.machine.store.hash()) for member in cluster.members.values()}) == 1
    assert len({name for name, done in applied if done}) > 10, applied

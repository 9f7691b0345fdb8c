"""Whatever comes to the peer port, the member answers it, lives on, and can be started again."""

from __future__ import annotations

import asyncio
from collections import Counter
from pathlib import Path
from random import Random
from typing import Any

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.http1_client import HttpClientConnection
from gauntlet.api.wire.origin import Origin
from gauntlet.reference.apply import Applied
from gauntlet.reference.formats.raftpb import encode_message
from gauntlet.reference.raft.types import ConfState, Entry, EntryType, Message, MessageType, Snapshot
from gauntlet.reference.request import encode_request
from gauntlet.reference.server.member import Member
from gauntlet.reference.server.peers.codec import snapshot_head
from gauntlet.reference.steps import finished
from support.one_member import alone, run_member

PUT = encode_request("put", pb.PutRequest(key=b"k"), 1)
REQUESTS = 1500
PATHS = (
    *(("POST", path) for path in ("/raft/snapshot", "/leases", "/leases/internal", "/members/promote/7")),
    *(("GET", path) for path in ("/members/hashkv", "/raft/stream/msgapp/7", "/raft/stream/message/x")),
)


def draw_message(source: Random, member: Member) -> Message:
    """Each field is right, nearly right, or as large as it can be."""
    log, term = member.node.raft.raft.log, member.node.term
    last = (1 << 64) - 1
    ids = (0, 7, member.member_id, member.member_id, last, last - 1)
    indices = (0, 1, log.committed, log.last_index, log.last_index, log.last_index + 1, last)
    terms = (0, term, term, term, term + 1, last)

    def entry(index: int) -> Entry:
        return Entry(
            source.choice(terms),
            source.choice((index, index, *indices)),
            source.choice((EntryType.NORMAL, *EntryType)),
            source.choice((b"", PUT, PUT, source.randbytes(9))),
        )

    message = Message(
        source.choice([*MessageType]),
        source.choice((member.member_id, *ids)),
        source.choice(ids),
        source.choice(terms),
        source.choice(terms),
        source.choice(indices),
        commit=source.choice(indices),
        reject=source.random() < 0.3,
        reject_hint=source.choice(indices),
        context=source.choice((b"", bytes(8), b"\xff" * 8, b"CampaignTransfer")),
    )
    message.entries = [entry(message.index + 1 + at) for at in range(source.choice((0, 1, 1, 3)))]
    if source.random() < 0.3:
        state = ConfState([source.choice(ids)], [source.choice(ids)])
        message.snapshot = Snapshot(source.choice(indices), source.choice(terms), state, b"data")
    # What etcd's members, too, must take from their leader, or stop.
    if message.type is MessageType.HEARTBEAT:
        message.commit = min(message.commit, log.last_index)
    if message.type is MessageType.APP:
        for each in message.entries:
            each.type, each.data = EntryType.NORMAL, PUT
    return message


def draw_request(source: Random, member: Member) -> tuple[str, str, bytes]:
    message = draw_message(source, member)
    method, path, body = "POST", "/raft", encode_message(message)
    if source.random() < 0.3:
        method, path = source.choice(PATHS)
        if path == "/raft/snapshot":
            body = snapshot_head(message) + source.randbytes(30)
    if source.random() < 0.3:
        at = source.randrange(len(body) + 1)
        body = body[:at] + source.choice((b"", source.randbytes(4), b"\xff" * 9 + body[at:]))
    return method, path, body


@pytest.mark.parametrize("seed", [0, pytest.param(1, marks=pytest.mark.nightly)])
def test_no_message_ends_a_member(tmp_path: Path, port: Any, seed: int) -> None:
    source = Random(seed)
    flags = alone(tmp_path, port(), port(), "--heartbeat-interval=10", "--election-timeout=100")
    hashes: list[int] = []

    async def put(member: Member) -> None:
        """Somebody may have taken the lead from it: then it takes it back."""
        while True:
            done: asyncio.Future[Applied] = asyncio.get_running_loop().create_future()
            member.node.propose("put", pb.PutRequest(key=b"mine"), done.set_result)
            if (await done).error is None:
                return

    async def attack(member: Member) -> None:
        defects: list[Any] = []
        asyncio.get_running_loop().set_exception_handler(lambda _, context: defects.append(context))
        statuses: Counter[int] = Counter()
        origin = Origin.parse(member.config.listen_peer_urls[0])
        connection = await HttpClientConnection.open(origin)
        for _ in range(REQUESTS):
            method, path, body = draw_request(source, member)
            headers = member._peers.identity.headers()
            if source.random() < 0.1:
                headers[source.choice(list(headers))] = source.choice(("", "7", "f" * 99))
            if not connection.reusable:
                connection.close()
                connection = await HttpClientConnection.open(origin)
            answer = await connection.fetch(method, path, headers, body, timeout=30)
            statuses[answer.status] += 1
            assert not member.driver.ended
        connection.close()
        assert not defects, defects
        assert {204, 400, 403, 404, 412} <= statuses.keys(), statuses
        await put(member)
        hashes.append(finished(member.node.machine.store.hash()))

    run_member(flags, attack)

    async def again(member: Member) -> None:
        hashes.append(finished(member.node.machine.store.hash()))

    run_member(flags, again)
    assert hashes[0] == hashes[1]


def test_a_length_that_nobody_sends_is_refused_at_once(tmp_path: Path, port: Any) -> None:
    async def work(member: Member) -> None:
        origin = Origin.parse(member.config.listen_peer_urls[0])
        for path, body in (("/raft", None), ("/raft/snapshot", b"\xff" * 8)):
            headers = member._peers.identity.headers()
            if body is None:
                headers["Content-Length"] = str(1 << 50)
            connection = await HttpClientConnection.open(origin)
            answer = await connection.fetch("POST", path, headers, body, timeout=30)
            assert answer.status == 400
            connection.close()

    run_member(alone(tmp_path, port(), port()), work)

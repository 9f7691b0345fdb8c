"""The contract of ports.Network, for each network that a member's driver runs on: the peer transport, and the
one in memory that members in one process have."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from math import inf
from typing import Any

import pytest
from gauntlet.reference.backend import MemoryBackend
from gauntlet.reference.cluster import Cluster
from gauntlet.reference.raft.types import ConfState, Message, MessageType, Snapshot
from gauntlet.reference.server.host import Clock
from gauntlet.reference.server.peers.transport import PeerTransport
from support import until
from support.memory_disk import Image
from support.memory_network import Mail, MemoryNetwork

A, B = 0xA1, 0xB2


class RealPair:
    def __init__(self, listeners: dict[int, Any], heard: dict[int, Any]) -> None:
        self._listeners = listeners
        self.heard = heard
        self.urls = {member: [listener.url] for member, listener in listeners.items()}
        self.networks: dict[int, PeerTransport] = {}

    @property
    def now(self) -> float:
        return time.monotonic()

    async def start(self, member: int) -> None:
        network = self.networks[member] = PeerTransport(
            member_id=member,
            cluster=Cluster(MemoryBackend(), id=7),
            local_urls=self.urls[member],
            loop=asyncio.get_running_loop(),
            handler=self.heard[member],
            clock=Clock(time.monotonic, time.time),
        )
        await self._listeners[member].open(network.http_handler)
        await network.start()

    async def stop(self, member: int) -> None:
        await self.networks[member].stop()
        await self._listeners[member].close()

    async def run(self, enough: Callable[[], object]) -> None:
        await until(enough)


class MemoryPair(Mail):
    def __init__(self, heard: dict[int, Any]) -> None:
        super().__init__()
        self.heard = heard
        self.urls = {member: [f"http://127.0.0.1:{member}"] for member in heard}

    async def start(self, member: int) -> None:
        self.down.discard(member)
        MemoryNetwork(self, member, self.heard[member])

    async def stop(self, member: int) -> None:
        self.down.add(member)

    async def run(self, enough: Callable[[], object]) -> None:
        self.now += 1
        self.deliver()
        assert enough()


Pair = RealPair | MemoryPair


def vote(index: int = 1) -> Message:
    return Message(MessageType.VOTE, to=B, sender=A, term=2, index=index)


async def connect(pair: Pair) -> float:
    """Makes A and B peers; returns since when A is connected."""
    a = pair.networks[A]
    a.add_peer(B, pair.urls[B])
    pair.networks[B].add_peer(A, pair.urls[A])
    await pair.run(lambda: a.connected_since(B) < inf)
    if isinstance(a, PeerTransport):
        await pair.run(lambda: len(a.peers()[B].streams) == 4)
    return a.connected_since(B)


async def send_snapshot(pair: Pair) -> bool:
    """From A to B; returns what A is told. Either way the database is released."""
    database, reports = Image(b"state"), pair.heard[A].snapshot_reports
    snapshot = Snapshot(9, 2, ConfState([A, B]))
    pair.networks[A].send_snapshot(
        Message(MessageType.SNAP, to=B, sender=A, term=2, snapshot=snapshot), database
    )
    assert not reports, "from inside the call"
    await pair.run(lambda: reports and database.released)
    ((member, ok),) = reports
    assert member == B
    return bool(ok)


async def messages_arrive_later_and_in_order(pair: Pair) -> None:
    await connect(pair)
    sent = [vote(index) for index in range(20)]
    pair.networks[A].send(sent)
    assert not pair.heard[B].messages
    await pair.run(lambda: pair.heard[B].messages == sent)


async def a_snapshot_arrives_with_its_database(pair: Pair) -> None:
    await connect(pair)
    assert await send_snapshot(pair)
    assert [(message.snapshot.index, data) for message, data in pair.heard[B].snapshots] == [(9, b"state")]


async def strangers_get_nothing(pair: Pair) -> None:
    pair.networks[A].send([vote(1)])
    assert not await send_snapshot(pair)
    assert pair.networks[A].connected_since(B) == inf
    await connect(pair)
    pair.networks[A].send([vote(2)])
    await pair.run(lambda: pair.heard[B].messages)
    assert (pair.heard[B].messages, pair.heard[B].snapshots) == ([vote(2)], [])


async def a_stranger_who_dials_can_be_answered(pair: Pair) -> None:
    pair.networks[A].add_peer(B, pair.urls[B])
    pair.networks[A].send([vote()])
    await pair.run(lambda: pair.heard[B].messages)
    pair.networks[B].send([Message(MessageType.VOTE_RESP, to=A, sender=B, term=2)])
    await pair.run(lambda: pair.heard[A].messages)


async def a_connection_ends_with_the_peer_and_begins_anew(pair: Pair) -> None:
    assert pair.now <= await connect(pair) <= pair.now
    await pair.stop(B)
    await pair.run(lambda: pair.networks[A].connected_since(B) == inf)
    restarted = pair.now
    await pair.start(B)
    assert restarted <= await connect(pair) <= pair.now


async def losses_are_reported(pair: Pair) -> None:
    await pair.stop(B)
    pair.networks[A].add_peer(B, pair.urls[B])
    pair.networks[A].send([vote()])
    assert not pair.heard[A].unreachable, "from inside the call"
    await pair.run(lambda: B in pair.heard[A].unreachable)
    assert not await send_snapshot(pair)


async def a_peer_that_stays_keeps_its_connection(pair: Pair) -> None:
    a, since = pair.networks[A], await connect(pair)
    a.add_peer(B, pair.urls[B])
    a.update_peer(B, pair.urls[B])
    for urls in ([], ["nonsense"]):
        with pytest.raises(ValueError, match="URL"):
            a.update_peer(B, urls)
        a.replace({B: urls})
    a.replace(pair.urls)
    assert (a.connected_since(A), a.connected_since(B)) == (inf, since)


async def a_peer_that_goes_loses_its_connection(pair: Pair) -> None:
    a, since = pair.networks[A], await connect(pair)
    a.remove_peer(B)
    assert a.connected_since(B) == inf
    assert await connect(pair) > since
    a.replace({})
    assert a.connected_since(B) == inf


@pytest.mark.parametrize("kind", ["real", "memory"])
@pytest.mark.parametrize(
    "rule",
    [
        messages_arrive_later_and_in_order,
        a_snapshot_arrives_with_its_database,
        strangers_get_nothing,
        a_stranger_who_dials_can_be_answered,
        a_connection_ends_with_the_peer_and_begins_anew,
        losses_are_reported,
        a_peer_that_stays_keeps_its_connection,
        a_peer_that_goes_loses_its_connection,
    ],
)
def test_contract(rule: Any, kind: str, listener: Any, recorder: Any) -> None:
    async def go() -> None:
        heard = {A: recorder(), B: recorder()}
        async with listener() as at_a, listener() as at_b, AsyncExitStack() as stack:
            pair = RealPair({A: at_a, B: at_b}, heard) if kind == "real" else MemoryPair(heard)
            for member in heard:
                await pair.start(member)
                stack.push_async_callback(pair.stop, member)
            await rule(pair)

    asyncio.run(go())

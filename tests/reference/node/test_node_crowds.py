"""What one client has by the ten thousand comes and goes without keeping others waiting."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import SimpleNamespace
from typing import Any

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.turns import Turns
from gauntlet.api.wire.types import Context
from gauntlet.reference.services.auth import AuthService
from gauntlet.reference.services.base import checked_stream
from gauntlet.reference.services.guard import Guard
from gauntlet.reference.services.maintenance import SNAPSHOT_BACKLOG, MaintenanceService
from gauntlet.reference.services.watch import CANCELLED_AT_ONCE, WatchService

MakeWorld = Callable[..., Any]
CROWD = 20_000


@contextmanager
def little_time() -> Iterator[None]:
    """One second of CPU, where a search through all of them for each takes five and more."""
    began = time.process_time()
    yield
    assert time.process_time() - began < 1.0


class Silent:
    """A stream whose client has gone quiet."""

    backlog = 0

    def __init__(self, peer: str = "", **metadata: str) -> None:
        self.context = Context(metadata, peer)
        self.sent: list[Any] = []

    def send(self, message: Any, rest: Any = None) -> None:
        self.sent.append(message)

    def finish(self, error: Any = None) -> None: ...

    def on_drain(self, callback: Any) -> None: ...


@pytest.fixture
def cluster(world: MakeWorld) -> Any:
    return world(1)


@pytest.fixture
def node(cluster: Any) -> Any:
    return cluster.leader().node


def test_streams_that_want_a_leader(node: Any) -> None:
    watch = checked_stream(node, WatchService(node, Guard(node), 600.0, 1 << 20).watch)
    streams = [watch(Silent(hasleader="true")) for _ in range(CROWD)]
    with little_time():
        for stream in reversed(streams):
            stream.on_cancel()
    assert not node.leadership.on_loss


def test_callers_who_wait_for_an_entry_that_never_comes(cluster: Any, node: Any) -> None:
    """Any name with a number behind it may be a token."""
    far = node.machine.applied_index + 1_000_000
    heard: list[int] = []
    give_up = [node.when_index_applied(far + n, lambda _: heard.append(0)) for n in range(CROWD)]
    node.when_index_applied(node.machine.applied_index + 2, lambda _: heard.append(2))
    node.when_index_applied(node.machine.applied_index + 1, lambda _: heard.append(1))
    with little_time():
        for _ in range(500):
            cluster.put(cluster.leader(), b"k", b"v")
        for forget in reversed(give_up):
            forget()
    assert heard == [1, 2]
    assert not node._applied_waiters


def test_the_watchers_of_a_stream_go_in_steps(node: Any) -> None:
    """Those that are still there when the stream is not deliver to nobody."""
    now, later = [0.0], []

    def clock() -> float:
        now[0] += 1.0  # each look takes longer than a turn has
        return now[0]

    stream = Silent()
    service = WatchService(node, Guard(node, turns=Turns(clock, later.append)), 600.0, 1 << 20)
    receiver = service.watch(stream)
    for _ in range(3 * CANCELLED_AT_ONCE):
        receiver.on_message(pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k")))
    told = len(stream.sent)
    receiver.on_cancel()
    assert len(node.machine.watches) == 2 * CANCELLED_AT_ONCE
    node.machine.watches.notify(2, [node.machine.store.put(b"k", b"v")])
    while later:
        later.pop(0)()
    assert len(node.machine.watches) == 0
    assert len(stream.sent) == told


def test_a_connection_has_one_copy_of_the_store_at_a_time(cluster: Any) -> None:
    leader = cluster.leader()
    later: list[Any] = []
    maintenance = MaintenanceService(
        leader.node, Guard(leader.node, turns=Turns(call_soon=later.append)), "", 0
    )
    views = []
    copy_database = leader.node.copy_database
    leader.node.copy_database = lambda then: views.append(0) or copy_database(then)
    slow = [Silent("a:1") for _ in range(3)]
    for stream in slow:
        stream.backlog = SNAPSHOT_BACKLOG
    copies = [maintenance.snapshot(stream) for stream in slow]
    for copy in copies:
        copy.on_message(pb.SnapshotRequest())
    assert len(views) == 1
    other = Silent("b:1")
    maintenance.snapshot(other).on_message(pb.SnapshotRequest())
    assert len(views) == 2
    cluster.settle()
    assert len(other.sent) > 1
    copies[1].on_cancel()
    copies[0].on_cancel()
    while later:
        later.pop(0)()
    assert len(views) == 3


def test_passwords_of_who_has_gone_are_not_looked_at(cluster: Any) -> None:
    """Each takes a twentieth of a second, and anybody may ask for a hundred thousand."""
    node = cluster.leader().node
    asked: list[str] = []
    passwords = SimpleNamespace(hash=lambda password, then, call: asked.append(password))
    service = AuthService(node, Guard(node), passwords)  # type: ignore[arg-type]  # all that is asked of it here
    waiting: list[Any] = []
    for number in range(3):
        context = Context()
        context.in_line = waiting.append
        request = pb.AuthUserAddRequest(name="u", password=str(number))
        service.user_add(context, request, lambda answer: None)
    assert (asked, len(waiting)) == ([], 3)
    waiting[2]()
    assert asked == ["2"]

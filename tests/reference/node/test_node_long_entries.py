"""Entries about very many keys: the member does everything else meanwhile, and nobody sees half of one."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from math import inf
from typing import Any

import pytest
from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference import apply, membership
from gauntlet.reference.driver import LONGEST_CYCLE
from gauntlet.reference.mvcc import operations
from gauntlet.reference.mvcc.decoded import decode
from gauntlet.reference.steps import finished

MakeWorld = Callable[..., Any]
KEYS = 60
LEASE = 7
ALL = {"key": b"k", "range_end": b"l"}

put = pb.RequestOp(request_put=pb.PutRequest(key=b"new"))
delete = pb.DeleteRangeRequest(**ALL)
LONG: dict[str, Any] = {
    "delete_range": delete,
    "txn": decode(pb.TxnRequest(success=[put, pb.RequestOp(request_delete_range=delete)])),
    "lease_revoke": pb.LeaseRevokeRequest(ID=LEASE),
}


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apply, "APPLIED_AT_ONCE", 10)
    monkeypatch.setattr(operations, "DELETED_AT_ONCE", 5)


def slow_down(member: Any) -> None:
    """Each look at the clock takes the time of a whole turn: one step is all that is done at once."""
    clock, passed = member.node._clock, count(step=2 * LONGEST_CYCLE)
    member.node._clock = lambda: clock() + next(passed)


def filled(world: MakeWorld, members: int, **options: Any) -> tuple[Any, Any]:
    """A cluster with many keys under one lease, and its leader. All members are slow."""
    cluster = world(members, **options)
    leader = cluster.leader()
    assert cluster.ask(leader, lease_grant=pb.LeaseGrantRequest(ID=LEASE, TTL=10_000)).error is None
    for number in range(KEYS):
        cluster.ask(leader, put=pb.PutRequest(key=b"k%02d" % number, lease=LEASE))
    for member in cluster.members.values():
        slow_down(member)
    return cluster, leader


def halfway(cluster: Any, member: Any) -> None:
    """Runs until the member has deleted some of the keys."""
    index = member.node.machine.store.index
    while len(index) >= KEYS:
        assert cluster.turn()
    assert len(index) > KEYS // 2
    assert member.node.applying


def hashes(cluster: Any) -> set[Any]:
    return {finished(member.node.machine.store.hash()) for member in cluster.members.values()}


@pytest.mark.parametrize("name", LONG)
def test_others_come_between(world: MakeWorld, name: str) -> None:
    cluster, leader = filled(world, 3)
    node, store = leader.node, leader.node.machine.store
    told: list[tuple[int, int]] = []
    node.machine.watches.watch(
        b"k", b"l", 0, lambda _, revision, events: told.append((revision, len(events))) or True
    )
    answers: list[Any] = []
    whole: list[int] = []
    node.propose(name, LONG[name], answers.append)
    halfway(cluster, leader)
    node.propose("put", pb.PutRequest(key=b"k"), answers.append)
    node.when_whole(lambda: whole.append(node.machine.snapshot().index))
    before, applied = store.current_revision, node.machine.applied_index
    leader.driver.tick()
    leader.turn()
    beats = {message.to for message in cluster.mail if message.type.name == "HEARTBEAT"}
    assert beats == set(cluster.members) - {leader.id}
    assert store.range(b"k", b"l").count == len(store.range(b"k", b"l").kvs) == KEYS
    assert (answers, told, whole) == ([], [], [])

    cluster.settle()
    assert [answer.revision for answer in answers] == [before + 1, before + 2]
    assert told == [(before + 1, KEYS), (before + 2, 1)]
    assert whole[0] > applied
    assert [kv.key for kv in store.range(b"k", b"l").kvs] == [b"k"]
    assert len(hashes(cluster)) == 1
    assert cluster.leader() is leader


def test_a_member_that_ends_halfway_begins_the_entry_again(world: MakeWorld) -> None:
    cluster, leader = filled(world, 3, snapshot_count=20)
    leader.node.propose("delete_range", delete, lambda _: None)
    halfway(cluster, leader)
    cluster.crash(leader)
    cluster.restart(leader)
    cluster.leader()
    cluster.tick(20)
    assert leader.node.machine.store.range(b"k", b"l").count == 0
    assert len(hashes(cluster)) == 1


def test_a_follower_waits_for_the_state_until_there_is_a_whole_one(world: MakeWorld) -> None:
    cluster, leader = filled(world, 3, snapshot_count=10, catch_up_entries=1)
    away = next(member for member in cluster.members.values() if member is not leader)
    cluster.crash(away)
    for _ in range(20):
        cluster.put(leader, b"other", b"")
    leader.node.propose("delete_range", delete, lambda _: None)
    halfway(cluster, leader)
    sent = []
    send, leader.peers.send_snapshot = (
        leader.peers.send_snapshot,
        lambda *snap: sent.append(snap) or send(*snap),
    )
    cluster.restart(away)
    while leader.node.applying:
        assert not sent
        leader.driver.tick()
        cluster.turn()
    cluster.tick(20)
    assert sent
    assert len(hashes(cluster)) == 1


def test_a_snapshot_takes_the_place_of_an_entry_half_applied(world: MakeWorld) -> None:
    cluster, leader = filled(world, 3, snapshot_count=10, catch_up_entries=1)
    behind = next(member for member in cluster.members.values() if member is not leader)
    leader.node.propose("delete_range", delete, lambda _: None)
    halfway(cluster, behind)
    cluster.down.add(behind.id)  # it stands still, and goes on
    for _ in range(20):
        cluster.put(leader, b"other", b"")
    cluster.down.remove(behind.id)
    half: list[bool] = []
    node, persisted = behind.node, behind.node.persisted

    def watched() -> None:
        if node.installing:
            half.append(node._long is not None)
        persisted()

    node.persisted = watched
    for _ in range(200):
        leader.driver.tick()
        cluster.turn()
    assert half[0]
    cluster.tick(20)
    assert len(hashes(cluster)) == 1


def test_a_change_of_members_from_before_a_snapshot_does_not_come_on_top_of_it(world: MakeWorld) -> None:
    cluster = world(3, snapshot_count=10, catch_up_entries=1)
    leader = cluster.leader()
    behind = next(member for member in cluster.members.values() if member is not leader)
    node, go_on = behind.node, behind.node.apply
    node.apply = lambda until: go_on(until) if node.installing else None  # as slow as that
    learner = membership.Member(200, ["http://127.0.0.1:2200"], is_learner=True)
    leader.node.propose_conf_change(membership.add_change(learner), lambda _: None)
    while not node.applying:
        assert cluster.turn()
    cluster.down.add(behind.id)
    leader.node.propose_conf_change(membership.remove_change(learner.id), lambda _: None)
    for _ in range(20):
        cluster.put(leader, b"other", b"")
    cluster.down.remove(behind.id)
    for _ in range(50):
        leader.driver.tick()
        cluster.turn()
    assert node.durable_snapshot
    assert node.raft.configuration == leader.node.raft.configuration


def test_reads_do_not_pile_up_at_a_member_that_is_far_behind(world: MakeWorld) -> None:
    cluster = world(1)
    member = cluster.leader()
    member.node.apply = lambda until: None
    member.node.propose("put", put.request_put, lambda _: None)
    while not member.node.applying:
        assert cluster.turn()
    answers: list[Any] = []
    member.node.read(answers.append)
    for _ in range(10):
        cluster.turn()
        cluster.now += 1
        member.driver.tick()
    assert answers == [errors.TIMEOUT]


def test_a_put_waits_for_one_long_entry_at_most(world: MakeWorld) -> None:
    cluster, leader = filled(world, 3)
    answered: list[str] = []
    looks = pb.TxnRequest(compare=[pb.Compare(**ALL, result=pb.Compare.GREATER)], success=[put])
    for _ in range(5):
        leader.node.propose("txn", decode(looks), lambda result: answered.append(result.error or "long"))
    leader.turn()
    leader.node.propose("put", pb.PutRequest(key=b"a"), lambda result: answered.append(result.error or "put"))
    cluster.settle()
    assert answered == ["long", "put", *["long"] * 4]


def test_writes_meanwhile_do_not_give_it_more_of_each_turn(world: MakeWorld) -> None:
    cluster, leader = filled(world, 1)
    leader.node.propose("delete_range", delete, lambda _: None)
    halfway(cluster, leader)
    while leader.node.applying and len(leader.node.machine.store.index) > 1:
        leader.node.propose("put", pb.PutRequest(key=b"a"), lambda _: None)
        leader.turn()
        assert len(leader.calls.soon) <= 1


def test_the_database_is_copied_between_two_long_entries(world: MakeWorld) -> None:
    cluster, leader = filled(world, 3)
    node = leader.node
    looks = pb.TxnRequest(compare=[pb.Compare(**ALL, result=pb.Compare.GREATER)], success=[put])
    for member in cluster.members.values():
        if member is not leader:
            member.node.propose("txn", decode(looks), lambda _: None)
    while not node.applying:
        assert cluster.turn()
    first = node.machine.applied_index + 1
    assert node.commit_index == first + 1
    copies: list[Any] = []
    whole: list[int] = []
    node.copy_database(copies.append)
    node.when_whole(lambda: whole.append(node.machine.applied_index))
    cluster.settle()
    assert (len(copies), whole) == (1, [first])


def test_a_copy_also_waits_for_a_snapshot_that_arrives_meanwhile(world: MakeWorld) -> None:
    cluster, leader = filled(world, 3, snapshot_count=10, catch_up_entries=1)
    behind = next(member for member in cluster.members.values() if member is not leader)
    leader.node.propose("delete_range", delete, lambda _: None)
    halfway(cluster, behind)
    node, persisted = behind.node, behind.node.persisted
    copies: list[Any] = []
    node.copy_database(copies.append)
    cluster.down.add(behind.id)
    for _ in range(20):
        cluster.put(leader, b"other", b"")
    cluster.down.remove(behind.id)
    overtaken: list[bool] = []

    def after_a_slow_write() -> None:
        if node.installing:
            overtaken.append(node._long is not None)
            node.apply(inf)
        persisted()

    node.persisted = after_a_slow_write
    for _ in range(50):
        leader.driver.tick()
        cluster.turn()
    assert overtaken[0]
    assert len(copies) == 1

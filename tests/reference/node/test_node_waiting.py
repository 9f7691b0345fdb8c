"""Who waits for a node's answer: what becomes of proposals and reads when leaders fail, hang or change."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest
from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.turns import SHARE, Turns
from gauntlet.api.wire.types import Context
from gauntlet.reference import membership
from gauntlet.reference.services.base import Service
from gauntlet.reference.services.guard import Guard

MakeWorld = Callable[..., Any]


def propose(member: Any, key: bytes) -> list[Any]:
    answers: list[Any] = []
    member.node.propose("put", pb.PutRequest(key=key, value=b"v"), answers.append)
    return answers


def others(cluster: Any, member: Any) -> list[Any]:
    return [each for each in cluster.members.values() if each is not member]


def without_a_leader(cluster: Any) -> Any:
    """A member that was leader and has given up, alone."""
    leader = cluster.leader()
    for member in others(cluster, leader):
        cluster.crash(member)
    cluster.tick(40)
    assert not leader.node.leader
    return leader


def test_a_follower_does_not_forward_what_only_a_leader_may_propose(world: MakeWorld) -> None:
    cluster = world(3)
    leader = cluster.leader()
    answers: list[Any] = []
    others(cluster, leader)[0].node.propose("put", pb.PutRequest(key=b"k"), answers.append, as_leader=True)
    cluster.tick(5)
    assert [answer.error for answer in answers] == [errors.NOT_LEADER]
    assert leader.node.machine.store.range(b"k", b"").count == 0


def test_what_was_answered_as_timed_out_is_never_proposed_later(world: MakeWorld) -> None:
    cluster = world(3)
    member = without_a_leader(cluster)
    answers = [propose(member, b"k%d" % number) for number in range(100)]
    cluster.tick(100)
    assert {answer.error for (answer,) in answers} == {errors.TIMEOUT}
    for each in others(cluster, member):
        cluster.restart(each)
    cluster.leader()
    late = propose(member, b"late")
    cluster.tick(5)
    assert late[0].error is None
    assert member.node.machine.store.range(b"\0", b"\0").count == 1


def test_a_long_entry_that_timed_out_is_never_proposed_later(
    world: MakeWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("gauntlet.reference.apply.APPLIED_AT_ONCE", 1)
    cluster = world(3)
    for key in (b"a", b"b"):
        cluster.put(cluster.leader(), key, b"v")
    member = without_a_leader(cluster)
    assert (
        cluster.ask(member, delete_range=pb.DeleteRangeRequest(key=b"a", range_end=b"c")).error
        == errors.TIMEOUT
    )
    for each in others(cluster, member):
        cluster.restart(each)
    cluster.leader()
    cluster.tick(5)
    assert cluster.read(member, b"a") == b"v"


def test_what_waits_for_a_leader_is_proposed_when_there_is_one(world: MakeWorld) -> None:
    cluster = world(3)
    member = without_a_leader(cluster)
    answers = propose(member, b"k")
    for each in others(cluster, member):
        cluster.restart(each)
    cluster.leader()
    cluster.tick(5)
    assert answers[0].error is None


def test_a_membership_change_that_was_given_up_is_never_proposed(world: MakeWorld) -> None:
    cluster = world(3)
    member = without_a_leader(cluster)
    answers: list[Any] = []
    learner = membership.Member(999, ["http://127.0.0.1:9"], is_learner=True)
    give_up = member.node.propose_conf_change(membership.add_change(learner), answers.append)
    cluster.tick(10)
    give_up()
    for each in others(cluster, member):
        cluster.restart(each)
    cluster.leader()
    cluster.tick(20)
    assert answers == []
    assert member.node.machine.cluster.member(999) is None


def test_a_linearizable_read_waits_until_its_index_is_applied(world: MakeWorld) -> None:
    cluster = world(3)
    leader = cluster.leader()
    cluster.tick(2)
    follower = others(cluster, leader)[0]
    cluster.holds = lambda message: message.to == follower.id and message.type.name == "APP"
    assert cluster.put(leader, b"k", b"v").error is None
    released: list[Any] = []
    follower.node.read(released.append)
    cluster.tick(3)
    assert (released, cluster.held != []) == ([], True)
    cluster.let_go()
    cluster.tick(3)
    assert released == [None]
    assert follower.node.machine.store.range(b"k", b"").count == 1


def unanswered_read(cluster: Any) -> tuple[Any, list[Any]]:
    """A follower and what its read hears; the leader's answers are held."""
    follower = others(cluster, cluster.leader())[0]
    cluster.holds = lambda message: message.type.name == "READ_INDEX_RESP"
    released: list[Any] = []
    follower.node.read(released.append)
    cluster.settle()
    assert (released, len(cluster.held)) == ([], 1)
    return follower, released


def test_a_read_whose_answer_is_lost_asks_again(world: MakeWorld) -> None:
    cluster = world(3)
    _, released = unanswered_read(cluster)
    cluster.holds = lambda message: False
    cluster.tick(6)
    assert released == [None]


def test_a_read_without_any_answer_times_out(world: MakeWorld) -> None:
    cluster = world(3)
    _, released = unanswered_read(cluster)
    cluster.tick(100)
    assert released == [errors.TIMEOUT]


def test_the_answer_to_an_earlier_read_releases_no_later_one(world: MakeWorld) -> None:
    cluster = world(3)
    follower, _ = unanswered_read(cluster)
    (earlier,) = cluster.held
    cluster.let_go()
    cluster.holds = lambda message: message.to == follower.id and message is not earlier
    assert cluster.put(cluster.leader(), b"k", b"v").error is None
    found: list[int] = []
    follower.node.read(lambda _: found.append(follower.node.machine.store.range(b"k", b"").count))
    cluster.post([earlier])
    cluster.settle()
    cluster.let_go()
    assert found == [1]


@pytest.mark.parametrize("asked", [False, True])
def test_everybody_who_waits_is_answered_when_the_member_stops(world: MakeWorld, asked: bool) -> None:
    cluster = world(3)
    follower = others(cluster, cluster.leader())[0]
    cluster.holds = lambda message: True
    answers: list[Any] = []
    follower.node.read(answers.append)
    put = propose(follower, b"k")
    if asked:
        cluster.settle()
    follower.node.stop()
    assert answers == [errors.STOPPED]
    assert put[0].error == errors.STOPPED


def test_a_read_under_way_hears_of_a_new_leader(world: MakeWorld) -> None:
    """Whether the old leader's answer still holds cannot be known."""
    cluster = world(3)
    leader = cluster.leader()
    follower = others(cluster, leader)[0]
    cluster.holds = lambda message: message.type.name in ("READ_INDEX", "READ_INDEX_RESP")
    answers: list[Any] = []
    follower.node.read(answers.append)
    cluster.settle()
    cluster.crash(leader)
    cluster.leader()
    assert answers == [errors.LEADER_CHANGED]


def test_a_short_absence_is_made_good_from_the_log(world: MakeWorld) -> None:
    cluster = world(3, snapshot_count=10, catch_up_entries=50)
    leader = cluster.leader()
    absent = others(cluster, leader)[0]
    cluster.crash(absent)
    for number in range(40):
        cluster.put(leader, b"k", b"%d" % number)
    cluster.restart(absent)
    sent: list[str] = []
    post = cluster.post
    cluster.post = lambda messages: post([sent.append(m.type.name) or m for m in messages])
    cluster.tick(10)
    assert cluster.read(absent, b"k") == b"39"
    assert "SNAP" not in sent


def test_a_leader_deposed_during_its_write_sends_its_messages_once(world: MakeWorld) -> None:
    cluster = world(3)
    leader = cluster.leader()
    cluster.tick(2)
    cluster.holds = lambda message: True
    propose(leader, b"k")
    sent: list[Any] = []
    cluster.post = sent.extend
    new = others(cluster, leader)[0]
    heartbeat = cluster.message("HEARTBEAT", to=leader.id, sender=new.id, term=leader.node.term + 1)
    leader.turn(during_the_write=lambda: leader.node.step(heartbeat))
    appended = [message for message in sent if message.type.name == "APP"]
    assert len(appended) == len({message.to for message in appended}) == 2


def test_a_leader_deposed_during_its_write_knows_before_the_write_ends(world: MakeWorld) -> None:
    cluster = world(3)
    leader = cluster.leader()
    cluster.tick(2)
    propose(leader, b"k")
    new = others(cluster, leader)[0]
    known = []

    def stalled() -> None:
        leader.node.step(cluster.message("HEARTBEAT", to=leader.id, sender=new.id, term=leader.node.term + 1))
        leader.node.tick()
        known.append(leader.node.leader)

    leader.turn(during_the_write=stalled)
    assert known == [new.id]


def test_others_are_heard_while_a_backlog_is_applied(world: MakeWorld) -> None:
    """What is committed is applied in pieces, and after some time the loop has its turn."""
    cluster = world(1)
    member = cluster.leader()
    clock, passed = member.node._clock, count(step=0.015)
    member.node._clock = lambda: clock() + next(passed)
    answers = [propose(member, b"k%d" % number) for number in range(40)]
    turns = 0
    while not all(answers):
        before = sum(map(bool, answers))
        member.turn()
        turns += 1
        assert sum(map(bool, answers)) - before <= 4
    assert turns > 4


def test_a_lone_member_leads_at_once_though_it_has_much_to_apply(world: MakeWorld) -> None:
    """Raft knows that the entry which made it a voter is applied; the others may wait."""
    cluster = world(1)
    member = cluster.leader()
    for number in range(40):
        cluster.put(member, b"k%d" % number, b"")
    cluster.crash(member)
    cluster.restart(member)
    clock, passed = member.node._clock, count(step=0.015)
    member.node._clock = lambda: clock() + next(passed)
    member.turn()
    assert member.node.applying
    member.node.raft.campaign()
    assert member.node.raft.role.name != "FOLLOWER"


def test_reads_that_are_released_together_do_not_take_more_than_a_turn_has(world: MakeWorld) -> None:
    """Ten reads of everything, released in one go, once took a leader longer than an election time-out."""
    cluster = world(1)
    node = cluster.leader().node
    now = 0.0
    later: list[Callable[[], None]] = []
    service = Service(node, Guard(node, turns=Turns(lambda: now, later.append)))
    served = 0

    def serve() -> None:
        nonlocal now, served
        now += SHARE / 2
        served += 1

    for _ in range(10):
        service.when_linearizable(Context(), serve, lambda answer: None)
    cluster.settle()
    turns = [served]
    while later:
        later.pop(0)()
        turns.append(served - sum(turns))
    assert sum(turns) == 10
    assert max(turns) <= 2


def test_a_released_read_is_not_served_for_a_client_that_has_gone_or_takes_no_answers(
    world: MakeWorld,
) -> None:
    cluster = world(1)
    node = cluster.leader().node
    service = Service(node, Guard(node))
    served: list[str] = []
    put_off: list[Callable[[], None]] = []
    gone, slow = Context(), Context()
    slow.output = SimpleNamespace(behind=True, put_off=put_off.append)
    service.when_linearizable(gone, lambda: served.append("gone"), lambda answer: None)
    service.when_linearizable(slow, lambda: served.append("slow"), lambda answer: None)
    gone.cancel()
    cluster.settle()
    assert not served
    put_off.pop()()
    assert served == ["slow"]

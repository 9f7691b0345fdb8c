"""Refusals and time-outs of the node that a healthy cluster never shows, each with its exact error."""

from __future__ import annotations

import math
from collections.abc import Callable, Generator
from itertools import count
from types import SimpleNamespace
from typing import Any

import pytest
from gauntlet.api import errors
from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.turns import Turns
from gauntlet.api.wire.types import Context, Method
from gauntlet.reference.mvcc.checks import MAX_TXN_DEPTH
from gauntlet.reference.server.health import Health
from gauntlet.reference.server.metrics.calls import Calls
from gauntlet.reference.server.metrics.collector import MemberCollector
from gauntlet.reference.server.metrics.families import text
from gauntlet.reference.server.metrics.tally import Tally
from gauntlet.reference.server.release import VERSION
from gauntlet.reference.services import kv
from gauntlet.reference.services.base import Quota, Service
from gauntlet.reference.services.downgrade import DowngradeService
from gauntlet.reference.services.guard import Guard
from gauntlet.reference.services.maintenance import MaintenanceService

MakeWorld = Callable[..., Any]


def proposed(member: Any) -> list[Any]:
    """Where the answer to a put will be."""
    answers: list[Any] = []
    member.node.propose("put", pb.PutRequest(key=b"k"), answers.append)
    return answers


def answered(cluster: Any, answers: list[Any]) -> Any:
    for _ in range(200):
        if answers:
            return answers[0].error
        cluster.tick()
    raise AssertionError("no answer")


def a_follower(cluster: Any) -> Any:
    leader = cluster.leader()
    return next(member for member in cluster.members.values() if member is not leader)


def lose_proposals(cluster: Any) -> None:
    """What followers pass on to the leader is lost on its way; everything else arrives."""
    post = cluster.post
    cluster.post = lambda messages: post(m for m in messages if m.type.name != "PROP")


def test_a_proposal_that_was_lost_times_out(world: MakeWorld) -> None:
    cluster = world(3)
    follower = a_follower(cluster)
    cluster.tick(50)  # the election is long over
    lose_proposals(cluster)
    assert answered(cluster, proposed(follower)) == errors.TIMEOUT


def test_a_proposal_to_a_leader_that_was_dialed_since_blames_the_connection(world: MakeWorld) -> None:
    cluster = world(3)
    follower = a_follower(cluster)
    cluster.tick(50)
    lose_proposals(cluster)
    follower.peers.connected_since = lambda _member: math.inf
    assert answered(cluster, proposed(follower)) == errors.TIMEOUT_DUE_TO_CONNECTION_LOST


def test_a_proposal_before_an_election_blames_the_old_leader(world: MakeWorld) -> None:
    cluster = world(3)
    leader = cluster.leader()
    follower = a_follower(cluster)
    cluster.tick(50)
    cluster.crash(leader)
    lose_proposals(cluster)
    assert answered(cluster, proposed(follower)) == errors.TIMEOUT_DUE_TO_LEADER_FAIL


def test_a_member_far_behind_its_commits_takes_no_more(
    world: MakeWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """etcd gives this text no code, so clients see it as Unknown."""
    cluster = world(1)
    leader = cluster.leader()
    assert cluster.put(leader, b"k", b"v").error is None
    monkeypatch.setattr("gauntlet.reference.node.MAX_APPLY_GAP", -1)
    error = answered(cluster, proposed(leader))
    assert (error.code, error.message) == (Code.UNKNOWN, errors.REQUEST_TOO_MANY_REQUESTS.message)
    assert error.definite


def test_a_downgrade_before_the_cluster_has_a_version(world: MakeWorld) -> None:
    """A real leader decides on the version within a moment; here nobody does."""
    node = world(1).leader().node
    assert node.machine.cluster.version is None
    answers: list[Any] = []
    request = pb.DowngradeRequest(action=pb.DowngradeRequest.VALIDATE, version="3.6.0")
    DowngradeService(node, Guard(node)).downgrade(Context(), request, answers.append)
    assert answers == [errors.CLUSTER_VERSION_UNAVAILABLE]


def test_what_nobody_knows_of_a_request_stays_out_of_the_log(world: MakeWorld) -> None:
    """Groups a hundred deep can still be read as a field of the request, but not one message deeper."""
    cluster = world(3)
    leader = cluster.leader()
    unknown = b"\xa3\x06" * 100 + b"\xa4\x06" * 100
    request = pb.PutRequest.FromString(pb.PutRequest(key=b"k", value=b"v").SerializeToString() + unknown)
    assert cluster.ask(leader, put=request).error is None
    cluster.tick(20)
    leader.start()
    cluster.tick(50)
    for member in cluster.members.values():
        assert member.node.machine.store.range(b"k", b"").kvs[0].value == b"v"


def test_the_deepest_txn_that_is_taken_can_be_read_back(world: MakeWorld) -> None:
    """A deeper one would end every member that reads it from its log, at every start."""
    cluster = world(3)
    leader = cluster.leader()
    service = kv.KvService(leader.node, Guard(leader.node), Quota(leader.node, 1 << 30), 128)
    answers: list[Any] = []

    def ask(depth: int) -> None:
        txn = pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=b"k", value=b"v"))])
        for _ in range(depth - 1):
            txn = pb.TxnRequest(success=[pb.RequestOp(request_txn=txn)])
        service.txn(Context(), txn, answers.append)

    ask(MAX_TXN_DEPTH)
    cluster.tick(2)
    assert isinstance(answers[0], bytes | pb.TxnResponse)
    with pytest.raises(RpcError) as refused:
        ask(MAX_TXN_DEPTH + 1)
    assert refused.value == errors.TOO_MANY_OPS
    for member in cluster.members.values():
        cluster.restart(member)
    assert cluster.read(cluster.leader(), b"k") == b"v"


def test_nothing_is_done_for_a_client_that_has_left(world: MakeWorld) -> None:
    cluster = world(1)
    node = cluster.leader().node
    now = count(step=0.1)  # each step takes all the time of a turn
    later: list[Callable[[], None]] = []
    service = Service(node, Guard(node, turns=Turns(lambda: next(now), later.append)))
    steps: list[str] = []
    answers: list[Any] = []

    def work(name: str) -> Generator[None, None, Any]:
        for _ in range(5):
            steps.append(name)
            yield
        return pb.HashResponse()

    stays, leaves = Context(), Context()
    service.run(stays, work("stays"), answers.append)
    service.run(leaves, work("leaves"), answers.append)
    leaves.cancel()
    while later:
        later.pop(0)()
    assert answers == [pb.HashResponse()]
    assert steps.count("stays") == 5
    assert steps.count("leaves") <= 1


def test_an_alarm_without_a_name_hides_nothing(world: MakeWorld) -> None:
    """Status, /health and /metrics go on and show its number."""
    cluster = world(1)
    node = cluster.leader().node
    raised = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=7, alarm=99)
    assert cluster.ask(cluster.leader(), alarm=raised).error is None
    answers: list[Any] = []
    status = MaintenanceService(node, Guard(node), VERSION, 1 << 30).status
    status(Context(), pb.StatusRequest(), answers.append)
    assert answers[0].errors == ["memberID:7 alarm:99"]
    tally, path = Tally(), "/etcdserverpb.KV/Range"
    request: Any = SimpleNamespace(query={})
    responder: Any = SimpleNamespace(send=lambda status, body, **_: answers.append((status, body)))
    Health(node, tally).health(request, responder)
    assert answers[1] == (503, b'{"health":"false","reason":"ALARM 99"}\n')
    calls = Calls(tally, node.now, timed=False)
    calls.wrap({path: Method(path, pb.RangeRequest, pb.RangeResponse, unary=lambda *_: None)})
    collector = MemberCollector(node, tally, calls, dict, version=VERSION, quota=0, features={})
    assert b'alarms{alarm_type="99",server_id="7"} 1' in text(collector.collect())


def test_an_entry_that_passes_the_quota_raises_the_alarm_before_its_answer(world: MakeWorld) -> None:
    cluster = world(1)
    node = cluster.leader().node
    node.machine._quota = 1  # the file has grown since the request was let in
    heard: list[Any] = []
    put = pb.PutRequest(key=b"k")
    node.propose("put", put, lambda got: heard.extend((got.error, node.machine.alarms.active(pb.NOSPACE))))
    cluster.settle()
    assert heard == [errors.NO_SPACE, True]


def test_an_alarm_action_without_a_name_lowers_nothing(world: MakeWorld) -> None:
    cluster = world(1)
    leader = cluster.leader()
    cluster.ask(leader, alarm=pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, alarm=pb.NOSPACE))
    assert (
        cluster.ask(leader, alarm=pb.AlarmRequest(action=-1, alarm=pb.NOSPACE)).error.code
        is Code.INVALID_ARGUMENT
    )
    assert leader.node.machine.alarms.active(pb.NOSPACE)

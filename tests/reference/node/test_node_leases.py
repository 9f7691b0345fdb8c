"""Leases across changes of the leader, with and without the feature gates that are about them."""

from __future__ import annotations

from collections.abc import Callable
from types import SimpleNamespace
from typing import Any

import pytest
from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import leasepb, membershippb
from gauntlet.api.wire.types import Context
from gauntlet.reference import lease_expirer
from gauntlet.reference import node as node_module
from gauntlet.reference.apply import Applied
from gauntlet.reference.services.base import Quota
from gauntlet.reference.services.guard import Guard
from gauntlet.reference.services.lease import LeaseService

MakeWorld = Callable[..., Any]
TTL = 1000
INTERVAL = 300  # seconds between checkpoints
ELECTION = 1.0  # seconds that a new leader adds
CHECKPOINTS = {"lease_checkpoints": True}
PERSISTENT = {"lease_checkpoints": True, "persist_checkpoints": True}


class Elsewhere:
    """The leader, as a follower reaches it: nobody here asks it."""

    def renew(self, lease_id: int, then: Callable[[int | RpcError], None]) -> None:
        raise AssertionError("renewed elsewhere")

    def time_to_live(self, request: pb.LeaseTimeToLiveRequest, then: Callable[[Any], None]) -> None:
        raise AssertionError("looked up elsewhere")


def renew(cluster: Any, member: Any, lease_id: int) -> int | RpcError:
    answers: list[int | RpcError] = []
    guard = Guard(member.node)
    LeaseService(member.node, guard, Quota(member.node, 1 << 30), Elsewhere()).local_renew(
        lease_id, answers.append
    )
    cluster.settle()
    assert len(answers) == 1
    return answers[0]


def grant(cluster: Any, **machine: Any) -> Any:
    """A leader with a lease of TTL seconds."""
    leader = cluster.leader()
    cluster.tick(2)
    request = pb.LeaseGrantRequest(ID=7, TTL=TTL)
    assert cluster.ask(leader, lease_grant=request).error is None
    return leader


def left(cluster: Any, member: Any) -> float:
    return float(member.node.machine.lessor.remaining(7, cluster.now))


def pass_time(cluster: Any, seconds: float) -> None:
    """Lets time go by in one step, with a few heartbeats before and after: nobody loses the leader."""
    cluster.now += seconds
    for _ in range(2):
        for member in cluster.members.values():
            member.node.tick()
            # Everybody has stood still together: the leader is only believed to have stalled.
            cluster.settle()
    cluster.tick(3)


def depose(cluster: Any, leader: Any) -> Any:
    """Somebody else leads."""
    cluster.crash(leader)
    successor = cluster.leader()
    cluster.tick(1)
    assert successor is not leader
    return successor


def test_without_checkpoints_a_new_leader_gives_the_whole_ttl(world: MakeWorld) -> None:
    cluster = world(3)
    leader = grant(cluster)
    pass_time(cluster, INTERVAL + 1)
    assert left(cluster, leader) == pytest.approx(TTL - INTERVAL, abs=10)
    assert left(cluster, depose(cluster, leader)) == pytest.approx(TTL + ELECTION, abs=5)


def test_a_dropped_change_of_members_renews_no_lease(world: MakeWorld) -> None:
    """Raft logs an empty entry in its place, as a new leader does."""
    cluster = world(3)
    leader = grant(cluster)
    pass_time(cluster, INTERVAL)
    applied = leader.node.machine.applied_index
    leader.node.raft.propose(b"")
    cluster.tick(2)
    assert leader.node.machine.applied_index == applied + 1
    assert left(cluster, leader) == pytest.approx(TTL - INTERVAL, abs=10)


def test_with_checkpoints_a_new_leader_goes_on_where_the_old_one_was(world: MakeWorld) -> None:
    cluster = world(3, machine=CHECKPOINTS)
    leader = grant(cluster)
    pass_time(cluster, INTERVAL + 1)
    for member in cluster.members.values():
        assert member.node.machine.lessor.lookup(7).remaining_ttl == pytest.approx(TTL - INTERVAL, abs=10)
    successor = depose(cluster, leader)
    assert left(cluster, successor) == pytest.approx(TTL - INTERVAL + ELECTION, abs=10)
    # Renewing gives the whole TTL again, here and, because the remainder is cleared in the log, everywhere.
    assert renew(cluster, successor, 7) == TTL
    cluster.tick(2)
    assert left(cluster, successor) == pytest.approx(TTL, abs=5)
    assert {
        m.node.machine.lessor.lookup(7).remaining_ttl for m in cluster.members.values() if m is not leader
    } == {0}
    cluster.restart(leader)
    cluster.tick(20)
    assert left(cluster, depose(cluster, successor)) == pytest.approx(TTL + ELECTION, abs=5)


def test_a_renewal_whose_remainder_could_not_be_cleared_is_none(world: MakeWorld) -> None:
    """Whoever is told TTL must have it with the next leader too."""
    cluster = world(3, machine=CHECKPOINTS)
    leader = grant(cluster)
    pass_time(cluster, INTERVAL + 1)
    assert leader.node.machine.lessor.lookup(7).remaining_ttl
    answers: list[Any] = []
    service = LeaseService(leader.node, Guard(leader.node), Quota(leader.node, 1 << 30), Elsewhere())
    cluster.holds = lambda message: True
    service.local_renew(7, answers.append)
    cluster.tick(200)
    assert isinstance(answers[0], RpcError)


def stored_remainder(member: Any) -> int:
    backend = member.node.machine.backend
    return int(leasepb.Lease.FromString(backend.get("lease", (7).to_bytes(8, "big"))).RemainingTTL)


@pytest.mark.parametrize(
    ("version", "machine", "stored"),
    [
        ("3.5.0", CHECKPOINTS, False),
        ("3.5.0", PERSISTENT, True),
        ("3.6.0", CHECKPOINTS, True),
        (None, CHECKPOINTS, False),
    ],
)
def test_what_is_stored_of_a_checkpoint(
    world: MakeWorld, version: str | None, machine: dict[str, bool], stored: bool
) -> None:
    cluster = world(3, machine=machine)
    leader = grant(cluster)
    if version is not None:
        request = membershippb.ClusterVersionSetRequest(ver=version)
        assert cluster.ask(leader, cluster_version_set=request).error is None
    pass_time(cluster, INTERVAL + 1)
    for member in cluster.members.values():
        assert member.node.machine.lessor.lookup(7).remaining_ttl > 0
        assert (stored_remainder(member) > 0) == stored


def test_keep_alive_waits_for_what_is_committed_unless_it_is_fast(world: MakeWorld) -> None:
    for fast in (True, False):
        cluster = world(1, fast_keep_alive=fast)
        leader = grant(cluster)
        node = leader.node
        answers: list[Any] = []
        service = LeaseService(node, Guard(node), Quota(node, 1 << 30), Elsewhere())
        node.commit_index += 1  # something is committed that is not applied yet
        service.local_renew(7, answers.append)
        assert answers == ([TTL] if fast else [])
        service.local_renew(8, answers.append)  # it may be in what is not applied yet
        assert len(answers) == fast
        assert cluster.put(leader, b"k", b"v").error is None
        assert answers[-2:] == [TTL, errors.LEASE_NOT_FOUND]


@pytest.mark.parametrize("obstacle", [None, "stall", "checkpoint", "gate", "auth", "follower", "expiry"])
def test_a_lease_is_renewed_at_once_only_without_an_obstacle(world, obstacle):
    cluster = world(3, machine=CHECKPOINTS, fast_keep_alive=obstacle != "gate")
    node = grant(cluster).node
    cluster.tick(30)
    if obstacle == "follower":
        node = next(member.node for member in cluster.members.values() if member.node is not node)
    guard, lease = Guard(node), node.machine.lessor.lookup(7)
    if obstacle == "stall":
        cluster.now += 1.0
    elif obstacle == "checkpoint":
        lease.remaining_ttl = INTERVAL
    elif obstacle == "auth":
        guard.store.enabled = True
    elif obstacle == "expiry":
        lease.expiry = node.now()
    expiry = lease.expiry
    ttl = LeaseService(node, guard, Quota(node, 1 << 30), Elsewhere()).renew_at_once(7)
    assert (ttl, lease.expiry) == ((None, expiry) if obstacle else (TTL, node.now() + TTL))


def test_a_renewal_does_not_overtake_one_that_waits(world):
    cluster = world(1)
    leader = grant(cluster)
    node, sent = leader.node, []
    stream = SimpleNamespace(context=Context(), send=sent.append)
    receiver = LeaseService(node, Guard(node), Quota(node, 1 << 30), Elsewhere()).keep_alive(stream)
    node.commit_index += 1  # the unknown lease may be in this entry
    for lease_id in (7, 8, 7):
        receiver.on_message(pb.LeaseKeepAliveRequest(ID=lease_id))
    assert cluster.put(leader, b"k", b"v").error is None
    assert [(response.ID, response.TTL) for response in sent] == [(7, TTL), (8, 0), (7, TTL)]


def test_thousands_of_renewals_that_had_to_wait_are_answered_in_their_order(world: MakeWorld) -> None:
    cluster = world(1)
    node = grant(cluster).node
    sent: list[pb.LeaseKeepAliveResponse] = []
    stream: Any = SimpleNamespace(context=Context(), send=sent.append, finish=sent.append)
    receiver = LeaseService(node, Guard(node), Quota(node, 1 << 30), Elsewhere()).keep_alive(stream)
    cluster.now += 1.0  # a leader that stood still asks first whether it still leads
    for lease_id in (7, 8) * 2000:
        receiver.on_message(pb.LeaseKeepAliveRequest(ID=lease_id))
    receiver.on_half_close()
    assert not sent
    node.tick()
    cluster.settle()
    assert [(one.ID, one.TTL) for one in sent[:-1]] == [(7, TTL), (8, 0)] * 2000
    assert sent[-1] is None  # finished


def test_a_thousand_leases_run_out_within_a_second(world: MakeWorld) -> None:
    cluster = world(1)
    leader = cluster.leader()
    cluster.tick(2)
    for number in range(1, 1001):
        leader.node.propose("lease_grant", pb.LeaseGrantRequest(ID=number, TTL=2), lambda _: None)
    cluster.settle()
    cluster.tick(19)
    assert len(leader.node.machine.lessor) == 1000
    cluster.tick(12)
    assert len(leader.node.machine.lessor) == 0


def test_a_lease_that_is_granted_again_does_not_end_with_the_one_before(world: MakeWorld) -> None:
    """Its predecessor has run out, and waits behind others to be revoked."""
    cluster = world(1)
    leader = cluster.leader()
    cluster.tick(2)
    count = 3 * lease_expirer.MAX_PENDING_REVOKES
    for number in range(1, count + 1):
        cluster.ask(leader, lease_grant=pb.LeaseGrantRequest(ID=number, TTL=2))
    cluster.now += 5
    leader.node.tick()
    for request in (pb.LeaseRevokeRequest(ID=count), pb.LeaseGrantRequest(ID=count, TTL=60)):
        name = "lease_grant" if isinstance(request, pb.LeaseGrantRequest) else "lease_revoke"
        leader.node.propose(name, request, lambda _: None)
    cluster.settle()
    cluster.tick(5)
    assert leader.node.machine.lessor.ids() == [count]


def test_revoking_has_priority_where_the_gate_says_so(
    world: MakeWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_module, "MAX_APPLY_GAP", 5)
    monkeypatch.setattr(node_module, "MAX_PRIORITY_GAP", 10)
    for priority in (False, True):
        cluster = world(1, priority_requests=priority)
        node = grant(cluster).node
        refused: dict[tuple[str, int], bool] = {}
        for gap in (6, 11):
            node.commit_index = node.machine.applied_index + gap
            for name, request in (
                ("put", pb.PutRequest(key=b"k")),
                ("lease_revoke", pb.LeaseRevokeRequest(ID=99)),
            ):
                answers: list[Applied] = []
                node.propose(name, request, answers.append)
                refused[name, gap] = bool(answers) and answers[0].error == node_module.TOO_MANY_REQUESTS
        assert refused == {
            ("put", 6): True,
            ("lease_revoke", 6): not priority,
            ("put", 11): True,
            ("lease_revoke", 11): True,
        }


def test_a_deposed_leader_has_no_lease_revoked_by_the_next(
    world: MakeWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What ran out while it was cut off lives on with the next leader, who gives every lease its time anew.
    Found by the simulator, and in etcd by issue 15247."""
    monkeypatch.setattr(lease_expirer, "MAX_PENDING_REVOKES", 100)
    cluster = world(3)
    old = cluster.leader()
    leases = set(range(1, 31))
    for lease_id in leases:  # from now on one runs out with every tick
        request = pb.LeaseGrantRequest(ID=lease_id, TTL=3)
        assert cluster.ask(old, lease_grant=request).error is None
        cluster.tick()
    alive = set(old.node.machine.lessor.ids())
    assert len(alive) > 20

    # The old leader is alone until it gives up.
    while old.node.raft.role.name == "LEADER":
        cluster.now += 0.1
        old.node.tick()
        while old.turn():
            pass
        cluster.mail.clear()
    cluster.down.add(old.id)
    new = cluster.leader()
    cluster.down.discard(old.id)
    cluster.tick(10)

    assert set(new.node.machine.lessor.ids()) == alive


def test_a_leader_that_stood_still_says_nothing_of_leases_on_its_own(world: MakeWorld) -> None:
    """Its first tick does not make it the leader again. Found by the simulator, with seed 500120."""
    cluster = world(3)
    old = grant(cluster)
    (lease_id,) = old.node.machine.lessor.ids()
    cluster.down.add(old.id)
    assert cluster.ask(cluster.leader(), lease_revoke=pb.LeaseRevokeRequest(ID=lease_id)).error is None
    old.node.tick()
    answers: list[object] = []
    service = LeaseService(old.node, Guard(old.node), Quota(old.node, 1 << 30), Elsewhere())
    service.local_renew(lease_id, answers.append)
    service.local_time_to_live(pb.LeaseTimeToLiveRequest(ID=lease_id), answers.append)
    cluster.down.clear()
    cluster.tick(10)
    assert answers == [errors.NOT_LEADER] * 2


def test_no_lease_expires_in_the_first_tick_after_a_stall(world: MakeWorld) -> None:
    cluster = world(1)
    leader = cluster.leader()
    assert cluster.ask(leader, lease_grant=pb.LeaseGrantRequest(ID=1, TTL=3)).error is None
    cluster.now += 10
    cluster.tick()
    assert leader.node.machine.lessor.ids() == [1]
    cluster.tick(10)
    assert leader.node.machine.lessor.ids() == []


def pass_on(cluster: Any, leader: Any, **requests: Any) -> None:
    """A follower's requests reach the leader's log, and no further."""
    follower = next(each for each in cluster.members.values() if each is not leader)
    for name, request in requests.items():
        follower.node.propose(name, request, lambda _: None)
    follower.turn()
    while cluster.mail:
        leader.node.step(cluster.mail.pop())


def run_out(cluster: Any, leader: Any) -> None:
    (lease_id,) = leader.node.machine.lessor.ids()
    while leader.node.machine.lessor.lookup(lease_id).expiry > cluster.now + 0.15:
        cluster.tick()
    cluster.now += 0.2
    leader.node.tick()


def test_the_end_of_a_lease_spares_the_next_with_its_id(world: MakeWorld) -> None:
    """A hunt found this in etcd."""
    cluster = world(3)
    leader = cluster.leader()
    cluster.ask(leader, lease_grant=pb.LeaseGrantRequest(ID=7, TTL=2))
    run_out(cluster, leader)
    again = pb.LeaseGrantRequest(ID=7, TTL=60)
    pass_on(cluster, leader, lease_revoke=pb.LeaseRevokeRequest(ID=7), lease_grant=again)
    cluster.tick(5)
    assert leader.node.machine.lessor.lookup(7).ttl == 60


def test_refused_revocations_keep_no_lease_alive(world: MakeWorld) -> None:
    cluster = world(3)
    leader = cluster.leader()
    cluster.ask(leader, lease_grant=pb.LeaseGrantRequest(ID=7, TTL=2))
    cluster.ask(leader, put=pb.PutRequest(key=b"k", lease=7))
    cluster.ask(leader, auth_user_add=pb.AuthUserAddRequest(name="root", options={"no_password": True}))
    cluster.ask(leader, auth_user_grant_role=pb.AuthUserGrantRoleRequest(user="root", role="root"))
    cluster.ask(leader, auth_enable=pb.AuthEnableRequest())
    revoke = pb.LeaseRevokeRequest(ID=7)
    assert cluster.ask(leader, lease_revoke=revoke).error is not None
    run_out(cluster, leader)
    pass_on(cluster, leader, lease_revoke=revoke)
    for _ in range(30):
        leader.node.propose("lease_revoke", revoke, lambda _: None)
        cluster.turn()
    assert leader.node.machine.lessor.ids() == []


def test_no_revocation_waits_behind_a_transfer_that_fails(world: MakeWorld) -> None:
    cluster = world(3)
    leader = cluster.leader()
    *_, away = (each for each in cluster.members.values() if each is not leader)
    cluster.ask(leader, lease_grant=pb.LeaseGrantRequest(ID=7, TTL=2))
    cluster.tick(15)
    cluster.crash(away)
    leader.node.transfer_leadership(away.id, lambda _: None)
    cluster.tick(9)
    leader.node.tick()  # it gives up
    again = pb.LeaseGrantRequest(ID=7, TTL=60)
    pass_on(cluster, leader, lease_revoke=pb.LeaseRevokeRequest(ID=7), lease_grant=again)
    cluster.tick(5)
    assert leader.node.machine.lessor.lookup(7).ttl == 60

"""What applying an entry does between the parts of the state: keys, leases, users, alarms, watchers."""

from __future__ import annotations

import random
from collections.abc import Callable
from typing import Any

import pytest
from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.auth.tokens import AuthInfo
from gauntlet.reference.formats.varint import encode, field_bytes
from gauntlet.reference.request import Request, decode_request
from gauntlet.reference.steps import finished
from gauntlet.workloads.requests import Requests, World
from gauntlet.workloads.workload import Swarm
from support.node_messages import check_txn

MakeReplica = Callable[..., Any]


def grant(replica: Any, *lease_ids: int) -> None:
    for lease_id in lease_ids:
        assert replica.apply(lease_grant=pb.LeaseGrantRequest(ID=lease_id, TTL=60)).error is None


def revoke(replica: Any, lease_id: int) -> None:
    assert replica.apply(lease_revoke=pb.LeaseRevokeRequest(ID=lease_id)).error is None


@pytest.mark.parametrize("depth", [50, 120])
def test_a_txn_that_etcd_committed_is_carried_out_however_deep(replica: MakeReplica, depth: int) -> None:
    txn = pb.TxnRequest(success=[{"request_put": {"key": b"a", "value": b"1"}}]).SerializeToString()
    for _ in range(depth):
        txn = field_bytes(b"\x12", field_bytes(b"\x22", txn))  # success: request_txn
    member = replica()
    entry = field_bytes(b"\x32", txn) + pb.InternalRaftRequest(header={"ID": 1}).SerializeToString()
    assert member.machine.apply(1, 1, decode_request(entry), 0.0).error is None
    assert member.keys() == [b"a"]


# ---- leases and keys

PUT_AGAIN = {
    "without its lease": ({}, []),
    "with another lease": ({"lease": 2}, [2]),
    "with the same": ({"lease": 1}, [1]),
    "keeping it": ({"ignore_lease": True}, [1]),
}


@pytest.mark.parametrize("name", PUT_AGAIN)
@pytest.mark.parametrize("inside_a_txn", [False, True])
def test_a_key_belongs_to_the_lease_of_its_last_put(
    replica: MakeReplica, name: str, inside_a_txn: bool
) -> None:
    fields, leases = PUT_AGAIN[name]
    state = replica()
    grant(state, 1, 2)
    state.put(b"k", lease=1)
    put = pb.PutRequest(key=b"k", value=b"again", **fields)
    if inside_a_txn:
        state.apply(txn=pb.TxnRequest(success=[pb.RequestOp(request_put=put)]))
    else:
        state.apply(put=put)
    for lease_id in (1, 2):
        before = state.keys()
        revoke(state, lease_id)
        assert (before, state.keys()) == ([b"k"], [] if lease_id in leases else [b"k"])
        if lease_id in leases:
            return


def test_a_deleted_key_leaves_its_lease(replica: MakeReplica) -> None:
    state = replica()
    grant(state, 1)
    state.put(b"k", lease=1)
    state.apply(delete_range=pb.DeleteRangeRequest(key=b"k"))
    state.put(b"k")
    revoke(state, 1)
    assert state.keys() == [b"k"]


@pytest.mark.parametrize("by", ["restart", "snapshot"])
def test_leases_know_their_keys_however_the_state_came(replica: MakeReplica, by: str) -> None:
    state = replica()
    grant(state, 1)
    state.put(b"a", lease=1)
    state.put(b"b")
    if by == "restart":
        heir = state.restarted()
    else:
        heir = replica()
        heir.install(state)
    assert heir.machine.applied_index == state.machine.applied_index
    revoke(heir, 1)
    assert heir.keys() == [b"b"]


def test_a_revoked_lease_is_one_revision(replica: MakeReplica) -> None:
    state = replica()
    grant(state, 1)
    for key in (b"a", b"b", b"c"):
        state.put(key, lease=1)
    before = state.machine.store.current_revision
    revoke(state, 1)
    assert (state.keys(), state.machine.store.current_revision) == ([], before + 1)


# ---- alarms


def alarm(replica: Any, kind: int, action: int = pb.AlarmRequest.ACTIVATE) -> None:
    request = pb.AlarmRequest(action=action, memberID=1, alarm=kind)
    assert replica.apply(alarm=request).error is None


REQUESTS: dict[str, Any] = {
    "put": pb.PutRequest(key=b"new", value=b"v"),
    "txn": pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=b"new"))]),
    "lease_grant": pb.LeaseGrantRequest(ID=2, TTL=60),
    "range": pb.RangeRequest(key=b"k"),
    "delete_range": pb.DeleteRangeRequest(key=b"k"),
    "lease_revoke": pb.LeaseRevokeRequest(ID=1),
    "compaction": pb.CompactionRequest(revision=2),
}
GROWS = {"put", "txn", "lease_grant"}


@pytest.mark.parametrize("name", REQUESTS)
@pytest.mark.parametrize("kind", [pb.CORRUPT, pb.NOSPACE])
def test_what_an_alarm_refuses_until_it_is_lowered(replica: MakeReplica, name: str, kind: int) -> None:
    state = replica()
    grant(state, 1)
    state.put(b"k", lease=1)
    alarm(state, kind)
    refusal = errors.CORRUPT if kind == pb.CORRUPT else errors.NO_SPACE
    before = (state.keys(), state.machine.store.current_revision)
    answer = state.apply(**{name: REQUESTS[name]})
    if kind == pb.CORRUPT or name in GROWS:
        assert answer.error == refusal
        assert (state.keys(), state.machine.store.current_revision) == before
    else:
        assert answer.error is None
    alarm(state, kind, pb.AlarmRequest.DEACTIVATE)
    assert state.put(b"k2").error is None


def test_a_nested_put_needs_space_too(replica: MakeReplica) -> None:
    state = replica()
    alarm(state, pb.NOSPACE)
    assert state.apply(txn=nested(2)).error == errors.NO_SPACE
    assert state.keys() == []


# ---- users


def with_users(replica: MakeReplica) -> Any:
    """root, and `ann`, who may read and write [a, b)."""
    state = replica()
    for name in ("root", "ann"):
        user = pb.AuthUserAddRequest(name=name, hashedPassword="aGFzaA==")
        assert state.apply(auth_user_add=user).error is None
        assert state.apply(auth_role_add=pb.AuthRoleAddRequest(name=name)).error is None
        role = pb.AuthUserGrantRoleRequest(user=name, role=name)
        assert state.apply(auth_user_grant_role=role).error is None
    permission = {"permType": 2, "key": b"a", "range_end": b"b"}
    granted = pb.AuthRoleGrantPermissionRequest(name="ann", perm=permission)
    assert state.apply(auth_role_grant_permission=granted).error is None
    assert state.apply(auth_enable=pb.AuthEnableRequest()).error is None
    return state


def test_a_key_is_put_under_a_lease_only_by_who_may_write_all_its_keys(replica: MakeReplica) -> None:
    state = with_users(replica)
    grant(state, 1, 2)
    assert state.put(b"secret", user="root", lease=1).error is None
    assert state.put(b"a1", user="ann", lease=1).error == errors.PERMISSION_DENIED
    assert state.put(b"a1", user="ann", lease=2).error is None
    refused = state.apply("ann", lease_revoke=pb.LeaseRevokeRequest(ID=1))
    assert refused.error == errors.PERMISSION_DENIED
    assert state.keys() == [b"a1", b"secret"]


def test_a_lease_is_judged_again_when_rights_change(replica: MakeReplica) -> None:
    state = with_users(replica)
    grant(state, 1)
    granted = pb.AuthRoleGrantPermissionRequest(name="ann", perm={"permType": 2, "key": b"x"})
    assert state.apply("root", auth_role_grant_permission=granted).error is None
    for key in (b"a1", b"x", b"a2"):
        assert state.put(key, user="ann", lease=1).error is None
    revoked = pb.AuthRoleRevokePermissionRequest(role="ann", key=b"x")
    assert state.apply("root", auth_role_revoke_permission=revoked).error is None
    assert state.apply("ann", lease_revoke=pb.LeaseRevokeRequest(ID=1)).error == errors.PERMISSION_DENIED


def test_an_entry_applied_in_steps_needs_the_same_rights(replica: MakeReplica) -> None:
    state = with_users(replica)
    state.put(b"secret", user="root")
    machine = state.machine
    everything = pb.DeleteRangeRequest(key=b"\0", range_end=b"\0")
    request = Request("delete_range", everything, AuthInfo("ann", machine.auth.revision))
    applied = finished(machine.apply_in_steps(machine.applied_index + 1, 1, request))
    assert (applied.error, state.keys()) == (errors.PERMISSION_DENIED, [b"secret"])


@pytest.mark.parametrize("change", ["password", "deleted"])
def test_tokens_end_when_their_user_changes(replica: MakeReplica, change: str) -> None:
    state = with_users(replica)
    auth = state.machine.auth

    def token(name: str) -> str:
        request = pb.InternalAuthenticateRequest(name=name, simple_token="x" * 16)
        return str(state.apply(authenticate=request).response.token)

    anns, roots = token("ann"), token("root")
    assert auth.tokens.info(anns, auth.revision, 0.0) is not None
    request: dict[str, Any] = {
        "password": {
            "auth_user_change_password": pb.AuthUserChangePasswordRequest(name="ann", hashedPassword="bmV3")
        },
        "deleted": {"auth_user_delete": pb.AuthUserDeleteRequest(name="ann")},
    }[change]
    assert state.apply("root", **request).error is None
    assert auth.tokens.info(anns, auth.revision, 0.0) is None
    assert auth.tokens.info(roots, auth.revision, 0.0) is not None


@pytest.mark.parametrize("hashed", ["é", "=", "abc", "\0", "a" * 5])
def test_a_password_hash_that_is_none_is_refused(replica: MakeReplica, hashed: str) -> None:
    """Clients may send a hash of their own: what the log holds must never end a member."""
    state = with_users(replica)
    request = pb.AuthUserChangePasswordRequest(name="ann", hashedPassword=hashed)
    assert state.apply("root", auth_user_change_password=request).error is not None


# ---- watchers


def test_watchers_go_on_across_an_installed_snapshot(replica: MakeReplica) -> None:
    leader, follower = replica(), replica()
    for state in (leader, follower):
        state.put(b"k", b"1")
    seen: list[tuple[int, bytes]] = []

    def sink(watcher: Any, revision: int, events: Any) -> bool:
        seen.extend((event.kv.mod_revision, event.kv.value) for event in events)
        return True

    follower.machine.watches.watch(b"k", b"", 0, sink)
    for value in (b"2", b"3"):
        leader.put(b"k", value)
    follower.install(leader)
    while follower.machine.watches.sync():
        pass
    follower.put(b"k", b"4")
    assert seen == [(3, b"2"), (4, b"3"), (5, b"4")]


# ---- whatever clients may send


def nested(depth: int) -> pb.TxnRequest:
    """A put within so many txns. Built as bytes: some can be written and not read."""
    body = pb.TxnRequest(success=[pb.RequestOp(request_put=pb.PutRequest(key=b"k"))]).SerializeToString()
    for _ in range(depth - 1):
        operation = b"\x22" + encode(len(body)) + body
        body = b"\x12" + encode(len(operation)) + operation
    return pb.TxnRequest.FromString(body)


def test_no_txn_is_too_deep_for_the_log(replica: MakeReplica) -> None:
    """One that gets past the checks is applied by every member, and after every restart."""
    state = replica()
    refused = []
    for depth in range(1, 51):
        request = nested(depth)
        try:
            check_txn(request)
        except RpcError as error:
            refused.append((depth, error))
            continue
        entry = pb.InternalRaftRequest.FromString(pb.InternalRaftRequest(txn=request).SerializeToString())
        assert state.apply(txn=entry.txn).error is None
    assert refused == [(50, errors.TOO_MANY_OPS)]


CLIENTS = [
    *("range", "put", "delete_range", "txn", "compaction", "lease_grant", "lease_revoke", "alarm"),
    *(each.name for each in pb.InternalRaftRequest.DESCRIPTOR.fields if each.name.startswith("auth")),
]


@pytest.mark.parametrize("seed", range(4))
def test_nothing_that_clients_send_raises(replica: MakeReplica, seed: int) -> None:
    """An exception would end every member, and again after each restart."""
    source = random.Random(seed)
    state, twin = replica(), replica()
    world = World(keys=[b"a", b"b", b"bb", b"\xff"], leases=[1, 2, 3], members=[1])
    requests = Requests(world, Swarm(seed), source)
    for _ in range(400):
        name = source.choice(CLIENTS)
        body = requests.fill(getattr(pb.InternalRaftRequest(), name))
        user = source.choice(("", "root", "n1"))
        one, other = (member.apply(user, **{name: body}) for member in (state, twin))
        assert (one.response, one.error) == (other.response, other.error)
        world.revision = state.machine.store.current_revision
    assert finished(state.machine.store.hash()) == finished(twin.machine.store.hash())
    assert finished(state.restarted().machine.store.hash_kv()) == finished(state.machine.store.hash_kv())

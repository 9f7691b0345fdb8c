"""Who may use a lease: who may use each of its keys, however many they are."""

from __future__ import annotations

from random import Random

import pytest
from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import authpb
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.apply_auth import Permissions
from gauntlet.reference.auth.store import AuthStore
from gauntlet.reference.auth.tokens import NOBODY, AuthInfo, SimpleTokens
from gauntlet.reference.backend import MemoryBackend
from gauntlet.reference.lease import Lessor

LEASE = 7
USERS = ("alice", "bob", "root")


def switched_on() -> tuple[AuthStore, Lessor, Permissions]:
    store, lessor = AuthStore(MemoryBackend(), SimpleTokens()), Lessor(MemoryBackend(), 2)
    for name in USERS:
        store.add_user(pb.AuthUserAddRequest(name=name, options={"no_password": True}))
        store.add_role(name)
        store.grant_role(name, name)
    store.enable()
    lessor.grant(LEASE, 60, 0.0)
    return store, lessor, Permissions(store, lessor)


def grant(store: AuthStore, name: str, key: bytes, end: bytes, kind: int) -> None:
    permission = authpb.Permission(key=key, range_end=end, permType=kind)
    store.grant_permission(pb.AuthRoleGrantPermissionRequest(name=name, perm=permission))


def verdict(check: object, *arguments: object) -> RpcError | None:
    try:
        check(*arguments)  # type: ignore[operator]  # one of the two checks
    except RpcError as error:
        return error
    return None


@pytest.mark.parametrize(
    "seed", [0, 1, 2, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(3, 10))]
)
def test_it_is_as_if_each_key_was_looked_at_each_time(seed: int) -> None:
    source = Random(seed)
    store, lessor, permissions = switched_on()
    seen = set()
    for _ in range(400):
        key = b"%d" % source.randrange(30)
        act = source.randrange(12)
        if act < 5:
            lessor.attach(LEASE, key)
        elif act < 8:
            lessor.detach(LEASE, key)
        elif act == 8 and source.random() < 0.3:
            end = source.choice((b"", b"3", b"\0"))
            grant(store, source.choice(USERS), key, end if end > key else b"", source.randrange(3))
        for name in USERS:
            caller = AuthInfo(name, store.revision - (source.random() < 0.1))
            for all_of_it, one in (
                (permissions.check_lease_writes, store.check_write),
                (permissions.check_lease_reads, store.check_read),
            ):
                each = [verdict(one, caller, key) for key in sorted(lessor.lookup(LEASE).keys)]
                expected = next((error for error in each if error is not None), None)
                if name == "root":
                    expected = None
                assert verdict(all_of_it, caller, LEASE) == expected
                seen.add(expected and expected.message)
    assert len(seen) == 3
    lessor.attach(LEASE, b"k")
    assert verdict(permissions.check_lease_writes, NOBODY, LEASE) == errors.USER_EMPTY


def test_only_what_was_attached_since_is_looked_at(monkeypatch: pytest.MonkeyPatch) -> None:
    store, lessor, permissions = switched_on()
    grant(store, "alice", b"a", b"b", authpb.Permission.READWRITE)
    for number in range(1000):
        lessor.attach(LEASE, b"a%d" % number)
    looked: list[bytes] = []
    check = AuthStore.check_write
    monkeypatch.setattr(
        AuthStore, "check_write", lambda self, who, key: looked.append(key) or check(self, who, key)
    )
    alice, bob = (AuthInfo(name, store.revision) for name in ("alice", "bob"))
    for number in range(100):
        permissions.check_put(alice, pb.PutRequest(key=b"ab%d" % number, lease=LEASE))
        lessor.attach(LEASE, b"ab%d" % number)
        assert verdict(permissions.check_lease_writes, bob, LEASE) == errors.PERMISSION_DENIED
    assert len(looked) < 2000

"""The auth check: who was answered, who was refused, and what was told of users and roles."""

from __future__ import annotations

from typing import Any

import pytest
from gauntlet.checkers.registry import by_name
from porcupine.search import Verdict
from support.history_lines import Line, answer, call, kv, message, run_of, watcher


def auth(rpc: str, at: float, response: Line | None = None, **request: Any) -> Line:
    return call(f"Auth/{rpc}", at, message(**request), answer(1, **(response or {})))


def of_ann(line: Line) -> Line:
    return {**line, "user": "ann"}


def allow(at: float, kind: str = "READWRITE") -> Line:
    return auth("RoleGrantPermission", at, name="reader", perm={"permType": kind, "key": "a"})


def turned_down(password: str) -> Line:
    said = "etcdserver: authentication failed, invalid user ID or password"
    return call("Auth/Authenticate", 2, {"name": "ann", "password": password}, error=said)


ANN = auth("UserAdd", 0, name="ann", password="one")
SET_UP = [
    auth("UserAdd", 0, name="root"),
    auth("RoleAdd", 0, name="reader"),
    auth("UserGrantRole", 0.1, user="root", role="root"),
    auth("AuthEnable", 0.7),
    ANN,
]
READER = auth("UserGrantRole", 0.2, user="ann", role="reader")
READ = of_ann(call("KV/Range", 2, {"key": "a"}, answer(1)))
REFUSED = of_ann(call("KV/Range", 2, {"key": "a"}, error="etcdserver: permission denied"))
CHANGED = auth("UserChangePassword", 1, name="ann", password="two")
TAKEN = auth("RoleRevokePermission", 1, role="reader", key="a")
LOST = {**call("Auth/RoleRevokePermission", 1, {"role": "reader", "key": "a"})}


def role(*permissions: Line) -> Line:
    return auth("RoleGet", 2, {"perm": list(permissions)}, role="reader")


WATCH = [
    of_ann(line)
    for line in watcher(
        {"key": "a"}, (1, {"created": True}), (2, answer(2, events=[{"kv": kv("a", "1", 2, 2, 1)}]))
    )
]
KEYS = of_ann(call("Lease/LeaseTimeToLive", 2, {"ID": 7, "keys": True}, answer(2, ID=7, TTL=5, keys=["a"])))
OFF_AND_ON = [auth("AuthDisable", 0.4) | {"member": "m2"}, auth("AuthEnable", 0.7) | {"member": "m2"}]
STALE_READ = of_ann(call("KV/Range", 2, {"key": "a", "serializable": True}, answer(1)))

WRONG = {
    "watched without the right": [READER, WATCH],
    "answered without the right": [READER, READ],
    "refused despite the right": [READER, allow(0.5), REFUSED],
    "told of a right that was gone": [allow(0.5), TAKEN, role({"key": "a"})],
    "told of a right that was replaced": [allow(0.5, "READ"), allow(1, "WRITE"), role({"key": "a"})],
    "answered by a right that was replaced": [READER, allow(0.5, "READ"), allow(1, "WRITE"), READ],
    "did not tell of a right": [allow(0.5), role({"key": "a"})],  # to write
    "permission for no key": [
        auth("RoleGrantPermission", 0.5, name="reader", perm={"key": "b", "range_end": "a"})
    ],
    "logged in with an old password": [ANN, CHANGED, auth("Authenticate", 2, name="ann", password="one")],
    "logged in with a wrong password": [ANN, auth("Authenticate", 2, name="ann", password="nonsense")],
    "refused despite the password": [ANN, turned_down("one")],
}
RIGHT = {
    "the old password is refused": [ANN, CHANGED, turned_down("one")],
    "a password that came hashed": [
        auth("UserAdd", 0, name="ann", hashedPassword="JDJh"),
        auth("Authenticate", 2, name="ann", password="any"),
    ],
    "authentication was switched off": [READER, auth("AuthDisable", 1), READ, auth("AuthStatus", 3)],
    "a member is behind, and it is on again": [READER, *OFF_AND_ON, STALE_READ, WATCH, REFUSED],
    "watched with the right": [READER, allow(0.5), WATCH],
    "told the keys of a lease with the right": [READER, allow(0.5), KEYS],
    "answered with the right": [READER, allow(0.5), READ],
    "refused without the right": [READER, REFUSED],
    "a permission is replaced by the next": [
        allow(0.5),
        allow(1, "WRITE"),
        role({"key": "a", "permType": "WRITE"}),
    ],
    "a revocation whose answer was lost, not done": [
        allow(0.5),
        LOST,
        role({"key": "a", "permType": "READWRITE"}),
    ],
    "a revocation whose answer was lost, done": [allow(0.5), LOST, role()],
    "a user is gone, with the password": [ANN, auth("UserDelete", 1, name="ann"), auth("UserList", 2)],
    "a permission for all keys from one on": [
        auth("RoleGrantPermission", 0.5, name="reader", perm={"key": "b", "range_end": "\0"})
    ],
    "a key, and the range that holds only it, are two permissions": [
        allow(0.5, "READ"),
        auth("RoleGrantPermission", 0.7, name="reader", perm={"key": "a", "range_end": "a\0"}),
        TAKEN,
        role({"key": "a", "range_end": "a\0"}),
    ],
    "the new password": [ANN, CHANGED, auth("Authenticate", 2, name="ann", password="two")],
}


@pytest.mark.parametrize("label", WRONG)
def test_contradictions_are_found(label: str) -> None:
    found = by_name("auth")(run_of(*WRONG[label]))
    assert found.verdict is Verdict.INVALID
    assert label in found.details["labels"]


@pytest.mark.parametrize("label", RIGHT)
def test_what_can_be_explained_is_valid(label: str) -> None:
    found = by_name("auth")(run_of(*RIGHT[label]))
    assert found.verdict is Verdict.VALID, found.summary


def test_rights_count_again_when_authentication_is_on_again() -> None:
    assert by_name("auth")(run_of(READER, *OFF_AND_ON, READ)).verdict is Verdict.INVALID


def test_a_member_that_has_caught_up_knows_that_it_is_on_again() -> None:
    caught_up = call("KV/Range", 1.2, {"key": "b"}, answer(1))
    assert by_name("auth")(run_of(READER, *OFF_AND_ON, caught_up, STALE_READ)).verdict is Verdict.INVALID


def test_a_user_who_is_gone_is_not_listed() -> None:
    gone = [ANN, auth("UserDelete", 1, name="ann"), auth("UserList", 2, {"users": ["ann"]})]
    assert by_name("auth")(run_of(*gone)).verdict is Verdict.INVALID
    assert by_name("auth")(run_of(ANN, auth("UserList", 2))).verdict is Verdict.INVALID


def test_the_keys_of_a_lease_are_told_only_to_their_readers() -> None:
    assert by_name("auth")(run_of(READER, allow(0.5, "WRITE"), KEYS)).verdict is Verdict.INVALID


@pytest.mark.parametrize(("kind", "verdict"), [("READ", Verdict.INVALID), ("WRITE", Verdict.VALID)])
def test_a_lease_is_revoked_only_by_who_may_write_its_keys(kind: str, verdict: Verdict) -> None:
    events = [{"kv": kv("a", "1", 2, 2, 1, 7)}, {"type": "DELETE", "kv": {"key": "a", "mod_revision": 3}}]
    everything = {"key": "\0", "range_end": "\0", "start_revision": 2}
    store = watcher(everything, (0, {"created": True}), (3, answer(3, events=events)))
    revoke = of_ann(call("Lease/LeaseRevoke", 2, {"ID": 7}, answer(3)))
    assert by_name("auth")(run_of(READER, allow(0.5, kind), store, revoke)).verdict is verdict


@pytest.mark.parametrize(("later", "verdict"), [(1, Verdict.INVALID), (2, Verdict.VALID)])
def test_an_invalid_token_stays_invalid(later: int, verdict: Verdict) -> None:
    early = of_ann(call("KV/Range", 1, {"key": "a"}, error="etcdserver: invalid auth token"))
    run = run_of(SET_UP, READER, allow(0.5), {**early, "token": 1}, {**READ, "token": later})
    run.direct = True
    assert by_name("auth")(run).verdict is verdict


def test_a_token_that_was_refused_as_the_time_of_a_call_ran_out_may_be_taken_later() -> None:
    early = of_ann(call("KV/Range", 1, {"key": "a"}, error="etcdserver: invalid auth token"))
    run = run_of(SET_UP, READER, allow(0.5), {**early, "token": 1, "hurried": True}, {**READ, "token": 1})
    run.direct = True
    assert by_name("auth")(run).verdict is Verdict.VALID


@pytest.mark.parametrize(("reached", "which"), [(1, "a new key"), (2, "keys")])
def test_a_key_is_new_to_a_member_that_may_not_have_had_it(reached: int, which: str) -> None:
    everything = {"key": "\0", "range_end": "\0", "start_revision": 2}
    events = answer(2, events=[{"kv": kv("a", "1", 2, 2, 1, 7)}])
    store = watcher(everything, (0, {"created": True}), (2.5, events))
    before, after = (call("KV/Range", at, {"key": "b"}, answer(each)) for at, each in ((1, reached), (3, 2)))
    found = by_name("auth")(run_of(READER, store, before, KEYS, after))
    assert found.details["labels"] == {f"told {which} of a lease without the right": 1}


def test_a_promise_that_a_known_bug_broke_is_not_kept() -> None:
    run = run_of(READER, READ)
    run.known = lambda _finding, _operations: "etcd#1"
    found = by_name("auth")(run)
    assert found.verdict is Verdict.VALID
    assert found.details["guarantees"]["denied"]["state"] == "broken by a known bug"
    assert found.summary.endswith("known bugs found: etcd#1, which broke: denied")

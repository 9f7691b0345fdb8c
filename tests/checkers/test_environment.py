"""An excuse needs a cause that can have had that effect, on that member, at that time. And it is counted."""

import random
from dataclasses import replace

import pytest
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.registry import FAILED, judge_one
from support.history_lines import SECOND, answer, call, fault, kv, run_of, stream, watcher


def judged(check, *lines, faults=(), elections=(), **more):
    """m1 leads, unless `leaders` says otherwise."""
    changes = [round(at * SECOND) for at in (-9, *elections)]
    known = {"direct": True, "flags": (), "leader_changes": changes, "leaders": [(-SECOND, "m1")]}
    result = judge_one(check, replace(run_of(*lines), faults=list(faults), **known | more))
    assert FAILED not in result.details, result.summary
    return result


def in_term(term, revision=1, **fields):
    return {"header": {"revision": revision, "raft_term": term}, **fields}


def grant(at, ttl=2, id=7):
    return call("Lease/LeaseGrant", at, {"ID": id, "TTL": ttl}, in_term(2, ID=id, TTL=ttl), took=0.001)


def still_there(at, id=7):
    return call("KV/Put", at, {"key": "a", "lease": id}, in_term(2, 2))


def test_windows_agree_with_a_count_of_every_moment():
    rng = random.Random(1)
    for _ in range(300):
        starts = [rng.randrange(40) for _ in range(rng.randrange(5))]
        spans = [Span(start, start + rng.randrange(8), str(number)) for number, start in enumerate(starts)]
        windows, start, length = Windows(spans), rng.randrange(45), rng.randrange(1, 12)
        met = sorted(each for each in spans if each.start <= start + length and each.end >= start)
        assert windows.cause(start, start + length) == (met[0].cause if met else "")
        free = [at for at in range(start, 99) if not any(each.start <= at < each.end for each in spans)]
        end = free[length - 1] + 1
        assert windows.after(start, length) == max(
            [end, *(e for s, e in zip(windows.starts, windows.ends, strict=True) if s == end)]
        )


# ---- a lease that stays ----

EVERY_EIGHT = range(3, 60, 8)


@pytest.mark.parametrize(
    "faults",
    [
        [fault("clients", "client>m1", at, at + 7) for at in EVERY_EIGHT],
        [fault("lag", "m3", 2, 59)],
        [fault("requests", "m1", 2, 59)],
        [fault("pause", "m1", at, at + 1) for at in EVERY_EIGHT],
        [{"kind": "client", "targets": ["client>m3"], "start_ns": 2 * SECOND, "end_ns": 59 * SECOND}],
    ],
)
def test_a_fault_that_cannot_keep_a_lease_does_not_excuse_it(faults):
    assert judged("lease", grant(1), still_there(60), faults=faults).verdict == "invalid"


@pytest.mark.parametrize(
    "cause",
    [
        fault("pause", "m1", 2, 59),
        fault("lag", "m1", 2, 59),
        fault("partition", "m1>m2", 2, 59),
        fault("", "client>m3", 2, 59) | {"effects": None, "kind": "client"},
    ],
)
def test_one_that_can_does(cause):
    assert judged("lease", grant(1), still_there(60), faults=[cause]).verdict == "valid"


def test_writes_show_that_a_partition_did_not_keep_the_leader_from_revoking():
    writes = [call("KV/Put", at / 2, {"key": "b"}, in_term(2, 2)) for at in range(4, 118)]
    cut = fault("partition", "m1>m2", 2, 59)
    assert judged("lease", grant(1), writes, still_there(60), faults=[cut]).verdict == "invalid"


@pytest.mark.parametrize(
    ("flags", "at", "verdict"),
    [
        ((), 9, "valid"),
        ((), 20, "invalid"),
        (["--election-timeout=15000"], 20, "valid"),
        (["--election-timeout=15000"], 30, "invalid"),
        (None, 20, "unknown"),
        (None, 70, "invalid"),
    ],
)
def test_a_new_leader_adds_its_election_timeout(flags, at, verdict):
    assert judged("lease", grant(1), still_there(at), elections=[2], flags=flags).verdict == verdict


def test_other_clients_leases_may_be_in_the_backlog():
    result = judged("lease", grant(1), still_there(60), own_prefix=b"a")
    assert result.details["guarantees"]["ends"]["state"] == "not proven"


@pytest.mark.parametrize(
    ("leases", "at", "shrinking", "verdict"),
    [
        (3000, 11, False, "valid"),
        (300, 11, True, "invalid"),
        (3000, 30, True, "unknown"),
        (3000, 30, False, "invalid"),
    ],
)
def test_a_backlog_takes_its_time(leases, at, shrinking, verdict):
    many = [grant(1, id=id) for id in range(7, 7 + leases)]
    gone = call("Lease/LeaseTimeToLive", at - 1, {"ID": 8}, answer(1, ID=8, TTL=-1))
    assert judged("lease", many, still_there(at), [gone] * shrinking).verdict == verdict


# ---- a keep-alive after the revocation ----


def renewed_too_late(later_term):
    renewal = stream(
        "Lease/LeaseKeepAlive", (11, "request", {"ID": 7}), (11.1, "response", in_term(2, ID=7, TTL=60))
    )
    revoke = call("Lease/LeaseRevoke", 10, {"ID": 7}, in_term(2))
    return grant(9, 60), revoke, renewal, call("KV/Put", 12, {"key": "b"}, in_term(later_term, 2))


@pytest.mark.parametrize(("later_term", "verdict"), [(2, "invalid"), (3, "valid")])
def test_terms_show_whether_the_leader_can_have_been_deposed(later_term, verdict):
    cut = fault("partition", "m1>m2", 5, 15)
    result = judged("lease", *renewed_too_late(later_term), faults=[cut], elections=[14])
    assert result.verdict == verdict
    final = result.details["guarantees"]["final"]
    assert (final["judged"], final["excused"]) == ((1, 0) if verdict == "invalid" else (0, 1))
    if verdict == "valid":
        assert (final["state"], final["excuses"]) == ("not exercised", {"partition on m1": 1})
        assert "observations could not be judged (most common cause: partition on m1)" in result.summary


def test_a_fault_that_declares_nothing_excuses_it_whatever_the_terms():
    mine = fault("", "m3", 5, 8) | {"effects": None, "kind": "network"}
    assert judged("lease", *renewed_too_late(2), faults=[mine]).verdict == "valid"


def test_a_suppressed_violation_is_counted():
    result = judged("lease", *renewed_too_late(2), known=lambda _finding, _operations: "a bug")
    assert result.details["guarantees"]["final"]["suppressed"] == 1


# ---- errors ----


def failed(at, code, text, rpc="KV/Range"):
    return call(rpc, at, {"key": "a"}, error="x") | {"error": {"code": code, "message": text}}


@pytest.mark.parametrize(
    ("cause", "verdict"),
    [
        (fault("restart", "m1", 4, 6), "valid"),
        (fault("", "m3", 1, 2) | {"effects": None}, "valid"),
        (fault("restart", "m2", 4, 6), "invalid"),
        (fault("restart", "m1", 1, 2), "invalid"),
        (fault("restart", "m1", 1, 9) | {"spans": {"m1": [SECOND, 2 * SECOND]}}, "invalid"),
        (fault("clients", "client>m1", 4, 6), "invalid"),
        (fault("partition", "m1>m2", 4, 6), "invalid"),
    ],
)
def test_an_internal_error_needs_a_fault_of_its_member(cause, verdict):
    fine = call("KV/Range", 0, {"key": "a"}, answer(1))
    assert (
        judged("responses", fine, failed(5, "INTERNAL", "index out of range"), faults=[cause]).verdict
        == verdict
    )


@pytest.mark.parametrize(
    ("code", "text", "passes"),
    [
        ("UNKNOWN", "etcdserver: leader changed", True),
        ("UNKNOWN", "rpc error: code = Unavailable desc = etcdserver: no leader", True),
        ("UNKNOWN", "database is locked", True),
        ("UNKNOWN", "lease revoke is not supported", True),
        ("INTERNAL", "unexpected EOF", True),
        ("INTERNAL", "etcdserver: leader changed", False),
        ("INTERNAL", "nil pointer in leaderLoop", False),
        ("UNKNOWN", "nil pointer: no leader", False),
        ("UNKNOWN", "no such column: typeof", False),
        ("UNKNOWN", "unsupported operand type", False),
        ("UNKNOWN", "deadlock: database is locked by a slow connection", False),
        ("DATA_LOSS", "context canceled", False),
    ],
)
@pytest.mark.parametrize("rpc", ["KV/Range", "Lock/Lock"])
def test_an_error_matches_a_whole_message_under_its_code(rpc, code, text, passes):
    assert (judged("responses", failed(5, code, text, rpc)).verdict != "invalid") is passes


@pytest.mark.parametrize(("removed", "verdict"), [(1, "valid"), (2, "invalid")])
def test_a_removal_excuses_only_the_member_that_was_removed(removed, verdict):
    removal = call("Cluster/MemberRemove", 1, {"ID": removed}, {"header": {"member_id": 1}})
    assert judged("responses", removal, failed(500, "INTERNAL", "index out of range")).verdict == verdict


def test_a_txn_may_be_too_deep_although_a_wider_one_was_served():
    deep = {}
    for _ in range(50):
        deep = {"success": [{"request_txn": deep}]}
    wide = {"success": [{"request_range": {"key": "a"}}] * 60}
    served = call("KV/Txn", 1, wide, answer(1, succeeded=True, responses=[{"response_range": {}}] * 60))
    refused = call("KV/Txn", 2, deep, error="etcdserver: too many operations in txn request")
    assert judged("responses", served, refused).verdict == "valid"


def test_a_malformed_request_does_not_show_that_a_token_was_taken():
    user = {"user": "ann", "token": 5}
    refused = call("KV/Range", 3, {"key": "a"}, error="etcdserver: invalid auth token") | user
    begun = (
        call("Auth/AuthEnable", 1, {}, answer(1)),
        call("KV/Range", 2, {"key": "a"}, error="etcdserver: user name is empty"),
    )
    for error, found in (("key is not provided", False), ("permission denied", True)):
        later = call("KV/Range", 4, {}, error=f"etcdserver: {error}") | user
        codes = {each["code"] for each in judged("auth", *begun, refused, later).findings}
        assert ("token-refused-then-accepted" in codes) is found


def test_a_word_of_the_lock_service_is_no_cause():
    assert (
        judged("responses", failed(5, "UNKNOWN", "mutex: session is expired", "Lock/Lock")).verdict == "valid"
    )
    assert judged("responses", failed(5, "UNKNOWN", "nil lease in session", "Lock/Lock")).verdict == "invalid"


# ---- observers ----


@pytest.mark.parametrize(
    ("shown", "verdict"),
    [
        ([2, 3, 4, 6], "valid"),
        ([3, 4, 6], "valid"),
        ([2, 3], "valid"),
        ([2, 4, 6], "invalid"),
        ([2, 3, 6], "invalid"),
    ],
)
def test_an_observer_misses_no_value_of_its_leader(shown, verdict):
    values = {revision: kv("e/1", str(revision), revision, 2, revision - 1) for revision in (2, 3, 4)}
    values[6] = kv("e/2", "6", 6, 6, 1)
    events = {revision: {"kv": pair} for revision, pair in values.items()}
    events[5] = {"type": "DELETE", "kv": {"key": "e/1", "mod_revision": 5}}
    told = ((at, answer(at, events=[events[at]])) for at in sorted(events))
    store = watcher(
        {"key": "\0", "range_end": "\0", "start_revision": 1}, (1, answer(1, created=True)), *told
    )
    messages = ((at + 0.5, "response", answer(at, kv=values[at])) for at in shown)
    result = judged("election", store, stream("Election/Observe", (0, "request", {"name": "e"}), *messages))
    assert result.verdict == verdict
    assert {each["code"] for each in result.findings} <= {"observation-missed"}

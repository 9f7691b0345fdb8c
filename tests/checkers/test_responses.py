"""Errors and cancellations with a cause and without, lists of leases, and the limits of known bugs."""

from __future__ import annotations

from dataclasses import replace

import pytest
from gauntlet.api import errors
from gauntlet.api.messages import services
from gauntlet.checkers.decoding.line_types import check_types
from gauntlet.checkers.registry import FAILED, judge_one
from gauntlet.checkers.responses.errors import CAUSES
from gauntlet.harness.known_bugs.matching import affecting, recognise
from support.history_lines import answer, call, kv, run_of, stream, watcher

PUT = {"key": "a", "value": "1"}
THREE = {"success": [{"request_put": {"key": key}} for key in "abc"]}
ETCD = recognise(affecting(["3.7.4"]))


def codes(check, *lines, flags=(), direct=True, known=None, faults=()):
    run = replace(run_of(*lines), direct=direct, known=known, faults=faults, flags=flags)
    result = judge_one(check, run)
    assert FAILED not in result.details, result.summary
    return {each["code"] for each in result.findings}


def failed(rpc, request, error):
    return call(rpc, 5, request, error="x") | {"error": {"code": error.code.name, "message": error.message}}


@pytest.mark.parametrize(
    ("rpc", "request_", "error", "before", "options"),
    [
        ("KV/Put", PUT, errors.USER_EMPTY, call("Auth/AuthEnable", 1, {}), {}),
        ("KV/Put", PUT, errors.PERMISSION_DENIED, [], {"direct": False}),
        ("KV/Put", PUT, errors.NO_SPACE, [], {"flags": ["--quota-backend-bytes=300000"]}),
        ("KV/Put", PUT, errors.CORRUPT, [], {"flags": None}),
        ("KV/Put", PUT, errors.REQUEST_TOO_LARGE, [], {"flags": ["--max-request-bytes", "20"]}),
        ("KV/Txn", THREE, errors.TOO_MANY_OPS, [], {"flags": ["ETCD_MAX_TXN_OPS=2"]}),
        ("KV/Compact", {"revision": 2}, errors.COMPACTED, call("KV/Compact", 1, {"revision": 2}), {}),
        (
            "Auth/RoleAdd",
            {"name": "r"},
            errors.ROLE_ALREADY_EXIST,
            call("Auth/RoleAdd", 1, {"name": "r"}),
            {},
        ),
        ("KV/Put", PUT, errors.RpcError(errors.Code.INTERNAL, "broken"), [], {"direct": False}),
        ("Lock/Lock", {"name": "a"}, errors.RpcError(errors.Code.UNKNOWN, "nil"), [], {"direct": False}),
        (
            "KV/Put",
            PUT,
            errors.RpcError(errors.Code.RESOURCE_EXHAUSTED, "larger than max"),
            [],
            {"flags": None},
        ),
    ],
)
def test_an_error_needs_its_cause(rpc, request_, error, before, options):
    assert codes("responses", failed(rpc, request_, error)) == {"error-without-cause"}
    assert not codes("responses", before, failed(rpc, request_, error), **options)


@pytest.mark.parametrize(
    "error", [errors.TIMEOUT, errors.NO_LEADER, errors.REQUEST_TOO_MANY_REQUESTS, errors.PROPOSAL_DROPPED]
)
def test_a_slow_machine_is_cause_enough(error):
    for code in (error.code, errors.Code.UNKNOWN):
        assert not codes("responses", failed("KV/Put", PUT, errors.RpcError(code, error.message)))


def test_without_authentication_only_a_certificate_can_be_outdated():
    change, stale = (
        call("Auth/UserAdd", 1, {"name": "u"}),
        failed("KV/Range", {"key": "a"}, errors.AUTH_OLD_REVISION),
    )
    assert not codes("responses", change, stale, flags=["--client-cert-auth"])
    assert codes("responses", change, stale) == {"error-without-cause"}
    assert codes("responses", stale, flags=["--client-cert-auth"]) == {"error-without-cause"}


def test_a_gateway_may_lack_a_route():
    for text, found in (("Not Found", set()), ("no such key", {"error-without-cause"})):
        assert (
            codes("responses", failed("KV/Put", PUT, errors.RpcError(errors.Code.NOT_FOUND, text))) == found
        )


def test_the_causes_are_of_errors_that_etcd_has():
    assert CAUSES.keys() <= {each.message.rpartition(": ")[2] for each in errors.KNOWN}


def test_a_watch_ends_only_for_a_cause():
    begun = (0, "request", {"create_request": {"key": "a"}}), (1, "response", answer(1, created=True))
    asked, cancelled = (2, "request", {"cancel_request": {}}), (3, "response", answer(1, canceled=True))
    ended, refused = (3, "ended", {"code": "OK", "message": ""}), (1, answer(1, created=True, canceled=True))
    assert not codes("responses", stream("Watch/Watch", *begun, asked, cancelled))
    assert codes("responses", stream("Watch/Watch", *begun, cancelled)) == {"watch-cancelled-without-cause"}
    assert codes("responses", stream("Watch/Watch", *begun, ended)) == {"stream-ended-without-cause"}
    assert codes("responses", watcher({"key": "b"}, refused)) == {"watch-refused-without-cause"}
    assert not codes("responses", watcher({"key": "b", "range_end": "a"}, refused))


def by(member, revision, **fields):
    return {"header": {"member_id": member, "revision": revision}, **fields}


GRANT = call("Lease/LeaseGrant", 1, {"ID": 7, "TTL": 60}, by(1, 1, ID=7, TTL=60))


def test_a_list_without_a_revoked_lease_is_not_blamed_when_that_lease_comes_back():
    def codes_with_a_list_at(moment):
        revocations = [call("Lease/LeaseRevoke", at, {"ID": 7}, by(1, 1)) for at in (3, 7)]
        lines = [GRANT, *revocations, call("Lease/LeaseLeases", moment, {}, by(1, 1))]
        return codes("lease", *sorted(lines, key=lambda line: line["call_ns"]))

    assert codes_with_a_list_at(5) == {"lease-came-back"}
    assert "lease-not-listed" in codes_with_a_list_at(2)


def test_only_a_member_that_lags_may_omit_a_lease():
    assert codes("lease", GRANT, call("Lease/LeaseLeases", 2, {}, by(1, 1))) == {"lease-not-listed"}
    assert not codes("lease", GRANT, call("Lease/LeaseLeases", 2, {}, by(2, 1)))


@pytest.mark.parametrize(("keys", "found"), [([], set()), (["a"], {"wrong-lease-keys"})])
def test_an_overwritten_key_leaves_its_lease(keys, found):
    assert found == codes(
        "lease",
        watcher({"key": "\0", "range_end": "\0", "start_revision": 1}),
        GRANT,
        call("KV/Put", 2, {**PUT, "lease": 7}, by(1, 2)),
        call("KV/Put", 3, PUT, by(1, 3)),
        call(
            "Lease/LeaseTimeToLive",
            4,
            {"ID": 7, "keys": True},
            by(1, 3, ID=7, TTL=57, grantedTTL=60, keys=keys),
        ),
        call("KV/Range", 5, {"key": "b"}, by(1, 3)),
    )


@pytest.mark.parametrize("check", ["etcd", "lease"])
def test_a_put_needs_a_granted_lease(check):
    put = call("KV/Put", 2, {**PUT, "lease": 7}, answer(2))
    assert codes(check, put) == {"lease-never-granted"}
    assert not codes(check, GRANT, put)
    assert not codes(check, put, direct=False)


def test_a_refused_renewal_is_no_expiry():
    renewal = stream("Lease/LeaseKeepAlive", (62, "request", {"ID": 7}), (63, "response", answer(1, ID=7)))
    gone = call("Lease/LeaseTimeToLive", 62, {"ID": 7}, answer(1, ID=7, TTL=-1))
    assert [judge_one("lease", run_of(GRANT, each)).details["expired"] for each in (renewal, gone)] == [0, 1]


A, B, C = (kv(key, "", at, at, 1, 7) for key, at in zip("abc", (4, 3, 2), strict=True))


@pytest.mark.parametrize(
    ("options", "kvs", "excused"),
    [
        ({"sort_target": "MOD", "limit": 1}, [B], True),
        ({"sort_target": "MOD", "limit": 1}, [A], False),
        ({"sort_target": "MOD"}, [], False),
        ({"keys_only": True, "limit": 1}, [A | {"lease": 0}], True),
        ({"keys_only": True, "limit": 1}, [A | {"lease": 8}], False),
        ({"keys_only": True}, [A | {"lease": 0}], False),
    ],
)
def test_a_known_bug_explains_only_its_own_range(options, kvs, excused):
    puts = [call("KV/Put", at, {"key": key, "lease": 7}, answer(at)) for at, key in enumerate("cba", 2)]
    response = answer(4, kvs=kvs, count=3, more="limit" in options)
    read = call("KV/Range", 5, {"key": "a", "range_end": "z", **options}, response)
    assert codes("etcd", GRANT, puts, read)
    assert bool(codes("etcd", GRANT, puts, read, known=ETCD)) is not excused


@pytest.mark.parametrize(
    ("confirmed", "header", "watches", "excused"),
    [(4, 3, 1, True), (4, 1, 1, True), (1, 1, 1, False), (2.5, 2, 1, False), (4, 3, 5, False)],
)
def test_only_a_race_explains_a_missing_previous_value(confirmed, header, watches, excused):
    puts = [call("KV/Put", at, PUT, answer(at)) for at in (2, 3)]
    sent = (confirmed, answer(header, created=True)), (5, answer(3, events=[{"kv": kv("a", "1", 3, 2, 2)}]))
    watchers = [watcher({"key": "a", "prev_kv": True, "start_revision": 3}, *sent) for _ in range(watches)]
    assert codes("watch", puts, *watchers, known=ETCD) == (set() if excused else {"missing-prev-kv"})


@pytest.mark.parametrize(
    ("operation", "bugs"),
    [
        ({"request_put": {"key": "a", "prev_kv": True}}, ["etcd#21681"]),
        ({"request_txn": {"success": [{"request_put": {"key": "b"}}]}}, ["CVE-2026-33343"]),
        ({"request_put": {"key": "b", "prev_kv": True}}, []),
    ],
)
def test_a_known_bug_explains_only_the_permission_that_it_skips(operation, bugs):
    run = run_of(
        call("Auth/UserGrantRole", 1, {"user": "u", "role": "r"}, {}),
        call("Auth/RoleGrantPermission", 2, {"name": "r", "perm": {"key": "a", "permType": "WRITE"}}, {}),
        call("KV/Txn", 3, {"success": [operation]}, answer(2, succeeded=True)) | {"user": "u"},
    )
    result = judge_one("auth", replace(run, known=recognise(affecting(["3.6.8"]))))
    assert (list(result.known_bugs), bool(result.findings)) == (bugs, not bugs)


def with_one_field(descriptor, outer=()):
    """For each field at any depth: a message in which it has its type, and one in which it is a float."""
    for field in descriptor.fields if descriptor not in outer else ():
        right = {field.TYPE_BOOL: True, field.TYPE_STRING: "x", field.TYPE_BYTES: {"base64": ""}}
        pairs = [("NAME" if field.enum_type else right.get(field.type, 1), 0.5)]
        if field.message_type:
            pairs = [({}, 0.5), *with_one_field(field.message_type, (*outer, descriptor))]
        for pair in pairs:
            yield [{field.name: [each] if field.is_repeated else each} for each in pair]


@pytest.mark.parametrize("side", ["request", "response"])
def test_every_field_of_the_api_has_its_type(side):
    for info in (each for path, each in services.items() if "Health" not in path):
        for right, wrong in with_one_field(getattr(info, side).DESCRIPTOR):
            check_types({side: right})
            with pytest.raises(ValueError, match="wrong type"):
                check_types({side: wrong})


def test_an_absent_key_has_no_empty_value():
    request = {"compare": [{"key": "a", "target": "VALUE"}]}
    assert codes("etcd", call("KV/Txn", 1, request, answer(1, succeeded=True))) == {"txn-wrong-branch"}
    assert not codes("etcd", call("KV/Txn", 1, request, answer(1)))


def at_member(rpc, at, member, revision=1, term=2, request=None, **fields):
    header = {"cluster_id": 9, "member_id": member, "revision": revision, "raft_term": term}
    return call(rpc, at, request or {}, {"header": header, **fields}) | {"member": f"m{member}"}


def status(at, member, *header, **fields):
    return at_member("Maintenance/Status", at, member, *header, **fields)


def write(at, member, revision):
    return at_member("KV/Put", at, member, revision, request=PUT)


def members(at, *numbers):
    listed = [{"ID": each, "name": f"m{each}", "peerURLs": [f"http://m{each}:1"]} for each in numbers]
    return at_member("Cluster/MemberList", at, 1, request={"linearizable": True}, members=listed)


def killed(name):
    return [
        {"kind": "process", "restarts": True, "targets": [name], "start_ns": 2 * 10**9, "end_ns": 3 * 10**9}
    ]


def test_a_restart_explains_a_lower_term_only_until_the_member_writes():
    writes, faults = [write(4, 1, 2), write(5, 1, 3)], killed("m1")
    assert codes("responses", status(1, 1, 1, 4), writes, faults=faults) == {"term-went-back"}
    assert not codes("responses", status(1, 1, 1, 3), writes, faults=faults)  # it was not synced
    assert not codes("responses", status(1, 1, 1, 4), status(4, 1), faults=faults)
    assert not codes("responses", status(1, 2, 1, 4), writes, faults=faults)  # an isolated candidate


def test_the_terms_of_a_status_differ_only_while_it_catches_up():
    assert codes("responses", status(1, 1, raftTerm=5)) == {"wrong-status"}
    assert not codes("responses", status(1, 1, raftTerm=5), status(2, 2, 1, 5))


@pytest.mark.parametrize(
    ("check", "before", "after", "code"),
    [
        ("responses", status(1, 1, raftIndex=9), status(5, 1, raftIndex=8), "wrong-status"),
        ("responses", write(1, 1, 1), at_member("KV/Range", 5, 1, 1, 0, {"key": "a"}), "incomplete-header"),
        ("lease", GRANT, at_member("Lease/LeaseLeases", 3.5, 1), "lease-not-listed"),
    ],
)
def test_only_its_own_restart_sets_a_member_back(check, before, after, code):
    lines = members(0, 1, 2), before, after, at_member("Lease/LeaseRevoke", 6, 1, request={"ID": 7})
    assert codes(check, *lines, faults=killed("m2")) == {code}
    assert not codes(check, *lines, faults=killed("m1"))
    assert codes(check, *lines[:2], write(3.1, 1, 1), *lines[2:], faults=killed("m1")) == {code}


def test_what_was_applied_is_committed_at_every_member_that_has_a_later_write():
    lines = status(1, 1, raftIndex=5, raftAppliedIndex=9), write(2, 1, 2)
    assert codes("responses", *lines, status(3, 2, 2, raftIndex=8)) == {"wrong-status"}
    assert not codes("responses", *lines, status(3, 2, 2, raftIndex=10))
    assert not codes("responses", *lines, status(3, 2, 1, raftIndex=8))
    assert codes("responses", *lines, status(3, 1, 2, raftIndex=10, raftAppliedIndex=8)) == {"wrong-status"}


def test_an_unanswered_addition_explains_only_its_own_member():
    add = call("Cluster/MemberAdd", 2, {"isLearner": True, "peerURLs": ["http://m3:1"]})
    assert not codes("cluster", add, members(3, 1, 2), members(4, 1, 2, 3))
    assert codes("cluster", add, members(3, 1), members(4, 1, 2)) == {"member-not-listed"}
    assert not codes("responses", status(1, 1), add, status(3, 3, isLearner=True))
    assert codes("responses", status(1, 1), add, status(3, 1, isLearner=True)) == {"wrong-status"}


@pytest.mark.parametrize(
    ("rev", "value", "found"), [(2, "v", set()), (3, "w", {"granted-without-key", "wrong-leader-value"})]
)
def test_an_election_reports_keys_of_the_store(rev, value, found):
    sent = (0.5, answer(1, created=True)), (2, answer(2, events=[{"kv": kv("e/7", "v", 2, 2, 1, 7)}]))
    leader = {"name": "e", "key": "e/7", "lease": 7, "rev": rev}
    assert found == codes(
        "responses",
        watcher({"key": "\0", "range_end": "\0", "start_revision": 1}, *sent),
        call("Election/Campaign", 1, {"name": "e", "lease": 7, "value": "v"}, answer(2, leader=leader)),
        call("Election/Leader", 3, {"name": "e"}, answer(2, kv=kv("e/7", value, 2, 2, 1, 7))),
    )


def test_a_leader_is_not_newer_than_its_header():
    line = call("Election/Leader", 3, {"name": "e"}, answer(2, kv=kv("e/7", "v", 99, 2, 1, 7)))
    assert codes("responses", line) == {"wrong-leader-value"}


@pytest.mark.parametrize("change", [{}, {"isLearner": False}, {"peerURLs": ["http://a:1", "http://b:1"]}])
def test_a_member_is_added_as_requested(change):
    request = {"isLearner": True, "peerURLs": ["http://a:1"]}
    line = call("Cluster/MemberAdd", 1, request, answer(1, member=request | change))
    assert codes("responses", line) == ({"response-contradicts-request"} if change else set())

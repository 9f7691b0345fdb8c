"""An error that was due must be returned, and one that was returned must have applied."""

from dataclasses import replace

import pytest
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.model.specification import Model
from gauntlet.checkers.registry import by_name, judge
from gauntlet.harness.known_bugs.matching import affecting, recognise
from support.history_lines import answer, call, kv, run_of, watcher

A1, A2 = kv("a", "1", 2, 2, 1), kv("a", "2", 3, 2, 2)
LEASED = kv("b", "", 4, 4, 1, lease=7)
COMPACT = call("KV/Compact", 3, {"revision": 3}, answer(3))
GRANT = call("Lease/LeaseGrant", 3, {"ID": 7, "TTL": 60}, answer(3, ID=7, TTL=60))
REVOKE = call("Lease/LeaseRevoke", 4, {"ID": 7}, answer(3))
ATTACH = call("KV/Put", 4, {"key": "b", "lease": 7}, answer(4))
OLD = {"request_range": {"key": "a", "revision": 2}}
NEW = {"request_range": {"key": "a"}}
PUT = {"request_put": {"key": "b"}}
FALSE = [{"key": "a", "target": "VERSION", "version": 9}]


def run_after_two_puts(lines, events=(), watched=True):
    everything = {"key": "\0", "range_end": "\0", "start_revision": 1}
    every = [(1.2, {"kv": A1}), (2.2, {"kv": A2}), *events]
    told = [(at, answer(event["kv"]["mod_revision"], events=[event])) for at, event in every]
    run = run_of(
        call("KV/Range", 0.5, {"key": "a"}, answer(1)),
        call("KV/Put", 1, {"key": "a", "value": "1"}, answer(2)),
        call("KV/Put", 2, {"key": "a", "value": "2"}, answer(3)),
        *lines,
        watcher(everything, (0.1, answer(1, created=True)), *told) if watched else [],
    )
    run.direct, run.flags = True, []
    return run


def codes(run, check="etcd"):
    return {finding["code"] for finding in by_name(check)(run).findings}


def served(request, *responses, revision=3, succeeded=True):
    return call("KV/Txn", 6, request, answer(revision, succeeded=succeeded, responses=list(responses)))


def failed(rpc, request, error):
    return call(rpc, 6, request, error=error.message)


def nested(operation):
    return {"request_txn": {"success": [operation]}}


READ_OLD = {"response_range": {"kvs": [A1], "count": 1}}
WRONG = {
    "txn reads a compacted revision": (
        "read-of-compacted-revision",
        COMPACT,
        served({"success": [OLD]}, READ_OLD),
    ),
    "nested txn reads a compacted revision": (
        "read-of-compacted-revision",
        COMPACT,
        served({"success": [nested(OLD)]}, {"response_txn": {"succeeded": True, "responses": [READ_OLD]}}),
    ),
    "a revision is served after it was refused as compacted": (
        "read-of-compacted-revision",
        call("KV/Compact", 3, {"revision": 3}),
        call("KV/Range", 4, OLD["request_range"], error=c.COMPACTED.message),
        served({"success": [OLD]}, READ_OLD),
    ),
    "txn reads a future revision": (
        "range-of-future-revision",
        served({"success": [{"request_range": {"key": "a", "revision": 4}}]}, READ_OLD),
    ),
    "compaction of the future": ("missing-error", call("KV/Compact", 3, {"revision": 900}, answer(3))),
    "compaction backwards": ("missing-error", COMPACT, call("KV/Compact", 4, {"revision": 2}, answer(3))),
    "one compaction twice at once": ("missing-error", COMPACT, COMPACT | {"client": 2}),
    "empty key": ("missing-error", call("KV/Range", 3, {}, answer(3))),
    "empty key in the other branch": ("missing-error", served({"failure": [nested({"request_put": {}})]})),
    "unknown sort order": ("missing-error", call("KV/Range", 3, {"key": "z", "sort_order": 7}, answer(3))),
    "operation without a request": ("put-ignored-missing-key", served({"failure": [{}]})),
    "too many operations": ("missing-error", served({"failure": [NEW] * 129})),
    "too large": ("missing-error", served({"failure": [{"request_put": {"key": "b" * 2_000_000}}]})),
    "two puts of a key in the other branch": (
        "txn-changed-key-twice",
        served({"failure": [PUT, nested(PUT)]}),
    ),
    "TTL too large": (
        "missing-error",
        call("Lease/LeaseGrant", 3, {"TTL": 10**10}, answer(3, ID=7, TTL=10**10)),
    ),
    "lease that was never granted": (
        "lease-never-granted",
        call("Lease/LeaseRevoke", 3, {"ID": 7}, answer(3)),
    ),
    "revoked twice": (
        "lease-came-back",
        GRANT,
        *(call("Lease/LeaseRevoke", at, {"ID": 7}, answer(3)) for at in (4, 5)),
    ),
    "revoked twice at once": ("lease-came-back", GRANT, REVOKE, REVOKE | {"client": 2}),
    "a revision is served after a txn was refused for it": (
        "read-of-compacted-revision",
        call("KV/Compact", 3, {"revision": 3}),
        call("KV/Txn", 4, {"success": [OLD]}, error=c.COMPACTED.message),
        served({"success": [OLD]}, READ_OLD),
    ),
    "compacted by a compaction of the future": (
        "false-compacted",
        call("KV/Compact", 3, {"revision": 900}),
        failed("KV/Range", OLD["request_range"], c.COMPACTED),
    ),
    "a header of the future": (
        "revision-without-write",
        call("KV/Compact", 3, {"revision": 900}, answer(900)),
    ),
    "no lease is granted": ("wrong-lease-id", call("Lease/LeaseGrant", 3, {"TTL": 9}, answer(3, TTL=9))),
    "compacted in the other branch": (
        "false-compacted",
        COMPACT,
        failed("KV/Txn", {"compare": FALSE, "success": [OLD], "failure": [NEW]}, c.COMPACTED),
    ),
    "future in the other branch": (
        "false-future-revision",
        failed("KV/Txn", {"failure": [{"request_range": {"key": "a", "revision": 9}}]}, c.FUTURE_REVISION),
    ),
    "lease in the other branch": (
        "error-without-cause",
        failed("KV/Txn", {"failure": [{"request_put": {"key": "b", "lease": 7}}]}, c.LEASE_NOT_FOUND),
    ),
    "first compaction refused": ("false-compacted", failed("KV/Compact", {"revision": 2}, c.COMPACTED)),
    "valid request refused": ("error-without-cause", failed("KV/Put", {"key": "a"}, c.EMPTY_KEY)),
    "empty nested txn refused": (
        "false-key-not-found",
        failed("KV/Txn", {"success": [{"request_txn": {}}]}, c.KEY_NOT_FOUND),
    ),
}
RIGHT = {
    "operation without a request": [failed("KV/Txn", {"success": [nested({})]}, c.KEY_NOT_FOUND)],
    "unknown sort target": [failed("KV/Range", {"key": "a", "sort_target": 9}, c.INVALID_SORT)],
    "compacted in the branch taken": [
        COMPACT,
        failed("KV/Txn", {"compare": FALSE, "success": [NEW], "failure": [nested(OLD)]}, c.COMPACTED),
    ],
    "either of two errors": [
        failed("KV/Put", {"key": "z", "lease": 7, "ignore_value": True}, error)
        for error in (c.KEY_NOT_FOUND, c.LEASE_NOT_FOUND)
    ],
    "compaction that timed out": [
        call("KV/Compact", 3, {"revision": 3}),
        served({"success": [OLD]}, READ_OLD),
        call("KV/Range", 7, OLD["request_range"], error=c.COMPACTED.message),
    ],
    "grant that timed out": [
        call("Lease/LeaseGrant", 3, {"ID": 7, "TTL": 60}),
        call("Lease/LeaseRevoke", 4, {"ID": 7}, error=c.LEASE_NOT_FOUND.message),
        call("Lease/LeaseRevoke", 5, {"ID": 7}, answer(3)),
    ],
}
watched_or_not = pytest.mark.parametrize("watched", [True, False])


@watched_or_not
@pytest.mark.parametrize("name", WRONG)
def test_no_etcd_responds_like_this(name, watched):
    code, *lines = WRONG[name]
    assert codes(run_after_two_puts(lines, watched=watched)) == {code}


@watched_or_not
@pytest.mark.parametrize("name", RIGHT)
def test_etcd_may_respond_like_this(name, watched):
    assert judge(run_after_two_puts(RIGHT[name], watched=watched), ["etcd", "responses"])[0] == "valid"


def test_limits_that_are_not_known_demand_no_error():
    run = run_after_two_puts(WRONG["too many operations"][1:])
    assert codes(replace(run, flags=None)) == set()
    assert codes(replace(run, flags=["--max-txn-ops=200"])) == set()
    assert codes(replace(run, flags=None, model=Model(max_txn_ops=100))) == {"missing-error"}


@pytest.mark.parametrize(
    ("txn", "found"),
    [
        ({"success": [OLD, PUT]}, {"read-of-compacted-revision"}),
        ({"success": [NEW, PUT], "failure": [{"request_put": {}}]}, {"missing-error"}),
        ({"success": [NEW, PUT]}, set()),
    ],
)
def test_an_indeterminate_write_that_was_due_an_error_has_no_effect(txn, found):
    run = run_after_two_puts([COMPACT, call("KV/Txn", 4, txn)], [(5, {"kv": kv("b", "", 4, 4, 1)})])
    assert codes(run) == found
    run.known = recognise(affecting(["3.6.17"]))
    assert codes(run) == found - {"read-of-compacted-revision"}  # etcd#18667


def test_another_client_of_a_shared_cluster_may_grant_the_lease():
    lines = [GRANT, REVOKE, REVOKE | {"call_ns": 5 * 10**9, "return_ns": 6 * 10**9}]
    assert codes(replace(run_after_two_puts(lines), own_prefix=b"a")) == set()


def test_the_lock_service_deletes_whatever_key_it_is_given():
    gone = {"type": "DELETE", "kv": {"key": "a", "mod_revision": 4}}
    for key, found in (("a", set()), ("b", {"unrequested-write"})):
        assert (
            codes(run_after_two_puts([call("Lock/Unlock", 3, {"key": key}, answer(4))], [(4, gone)])) == found
        )


def test_what_is_certain_of_a_used_store():
    txn = {"compare": [{"key": "k", "result": "GREATER"}], "success": [PUT]}
    wrote = call("KV/Txn", 1, txn, answer(5, succeeded=True, responses=[{"response_put": {}}]))
    assert codes(run_of(wrote, call("KV/Put", 1, {"key": "a"}, answer(5)))) == {
        "two-writes-with-one-revision"
    }
    leases_expired = (call("KV/Range", at, {"key": "a"}, answer(at)) for at in (10, 400))
    assert by_name("etcd")(run_of(*leases_expired)).verdict == "unknown"


DELETED = {"type": "DELETE", "kv": {"key": "b", "mod_revision": 5}}
AGAIN = call("KV/Put", 6, {"key": "b", "lease": 7}, answer(6)), (6.2, {"kv": kv("b", "", 6, 6, 1, lease=7)})


@pytest.mark.parametrize(
    ("lines", "events", "found"),
    [
        (
            [call("Lease/LeaseRevoke", 5, {"ID": 7}, answer(5)), AGAIN[0]],
            [(5.2, DELETED), AGAIN[1]],
            "lease-came-back",
        ),
        (
            [call("KV/Range", 4.5, {"key": "z"}, answer(4)), AGAIN[0]],
            [(5, DELETED), AGAIN[1]],
            "lease-came-back",
        ),
        ([call("Lease/LeaseRevoke", 5, {"ID": 7}, answer(4))], [], "key-outlived-lease"),
        (
            [call("Lease/LeaseGrant", 5, {"ID": 7, "TTL": 9}, answer(4, ID=7, TTL=9))],
            [],
            "lease-granted-twice",
        ),
        (
            [
                failed("Lease/LeaseRevoke", {"ID": 7}, c.LEASE_NOT_FOUND),
                call("KV/Range", 7, {"key": "z"}, answer(4)),
            ],
            [],
            "error-without-cause",
        ),
    ],
    ids=[
        "put after a revocation",
        "put after an expiry",
        "key stays",
        "granted twice",
        "not found with a key",
    ],
)
def test_a_lease_with_a_key(lines, events, found):
    assert codes(run_after_two_puts([GRANT, ATTACH, *lines], [(4.2, {"kv": LEASED}), *events])) == {found}


@pytest.mark.parametrize(
    ("branch", "bugs"),
    [
        ([PUT, {"request_delete_range": {"key": "a", "range_end": "\0"}}], {"etcd#22395"}),
        ([nested(PUT), nested({"request_delete_range": {"key": "b"}})], {"etcd#16380"}),
        ([nested({"request_delete_range": {"key": "b"}}), nested(PUT)], set()),
        ([PUT, PUT, {"request_delete_range": {"key": "a", "range_end": "\0"}}], set()),
    ],
)
def test_only_the_collisions_that_etcd_overlooks_are_its_bugs(branch, bugs):
    run = run_after_two_puts([served({"failure": branch})])
    run.known = recognise(affecting(["3.7.4"]))
    result = by_name("etcd")(run)
    assert (result.known_bugs.keys(), result.verdict) == (bugs, "valid" if bugs else "invalid")


@pytest.mark.parametrize("known", [True, False])
def test_a_txn_that_etcd_overlooks_may_lose_its_response(known):
    again = kv("a", "3", 4, 4, 1)
    branch = [
        {"request_delete_range": {"key": "a", "range_end": "\0"}},
        {"request_put": {"key": "a", "value": "3"}},
    ]
    lines = [
        call("KV/Txn", 4, {"success": branch}),
        call("KV/Range", 6, {"key": "a"}, answer(4, kvs=[again], count=1)),
    ]
    run = run_after_two_puts(lines, watched=False)
    run.known = recognise(affecting(["3.7.4"] if known else []))
    result = by_name("etcd")(run)
    expected = ({"etcd#22395"}, "valid") if known else (set(), "invalid")
    assert (result.known_bugs.keys(), result.verdict) == expected


@pytest.mark.parametrize("then", [{"key": "a"}, {"key": "\0", "range_end": "\0"}])
def test_the_first_write_timed_out(then):
    lines = call("KV/Put", 1, {"key": "a"}), call("KV/DeleteRange", 2, then, answer(3, deleted=1))
    assert by_name("etcd")(run_of(*lines)).verdict == "valid"


@pytest.mark.parametrize(("applied", "found"), [(3000, set()), (3001, {"write-applied-twice"})])
def test_thousands_of_equal_writes_timed_out(applied, found):
    lines = [call("KV/Put", 3 + number, {"key": "b"}) for number in range(3000)]
    events = [(4000, {"kv": kv("b", "", 4 + number, 4, 1 + number)}) for number in range(applied)]
    assert codes(run_after_two_puts(lines, events)) == found


def test_a_write_gives_way_to_a_revision_that_only_it_can_have_made():
    """The delete of a range could have made revision 4, and is the only one that can have made 6."""
    lines = [
        call("KV/DeleteRange", 3, {"key": "a", "range_end": "c"}),
        call("KV/Txn", 3.1, {"success": [{"request_delete_range": {"key": "a", "range_end": "b"}}]}),
        call("KV/Put", 5, {"key": "b"}, answer(5)),
    ]
    gone = [{"type": "DELETE", "kv": {"key": key, "mod_revision": at}} for key, at in (("a", 4), ("b", 6))]
    events = [(4, gone[0]), (5.2, {"kv": kv("b", "", 5, 5, 1)}), (6, gone[1])]
    assert codes(run_after_two_puts(lines, events)) == set()


def test_the_order_of_the_checks_changes_nothing():
    def results(names):
        run = run_after_two_puts([call("KV/Put", 3, {"key": "b"})], [(4, {"kv": kv("b", "", 4, 4, 1)})])
        return {result.name: result.to_json() for result in judge(run, names)[1]}

    names = ["stats", "responses", "lease", "watch", "etcd"]
    assert results(names) == results(names[::-1])
    assert results(names)["stats"]["details"]["outside_faults"]["seen"] == 1

"""A write's own response outweighs what watchers were sent of its revision."""

from __future__ import annotations

import pytest
from gauntlet.checkers.registry import judge_one
from gauntlet.checkers.timeline.known import known_store
from porcupine.search import Verdict
from support.history_lines import answer, call, kv, run_of, watcher

ALL = {"key": "\0", "range_end": "\0", "start_revision": 2}
PUT_A = {"kv": kv("a", "1", 2, 2, 1)}
PUT_B = {"kv": kv("b", "2", 3, 3, 1)}
DELETE_A = {"type": "DELETE", "kv": {"key": "a", "mod_revision": 3}}
FIRST_PUT = call("KV/Put", 1, {"key": "a", "value": "1"}, answer(2))
TXN = {"success": [{"request_put": {"key": "b", "value": "2"}}, {"request_delete_range": {"key": "a"}}]}
RESPONSE = answer(
    3, succeeded=True, responses=[{"response_put": {}}, {"response_delete_range": {"deleted": 1}}]
)


def sent(client, *events):
    return watcher(
        ALL, (0.1, answer(1, created=True)), (3, answer(3, events=[PUT_A, *events])), client=client
    )


@pytest.mark.parametrize("right", [0, 1, 2])
def test_watchers_that_miss_a_delete_do_not_outvote_the_response(right):
    watchers = [sent("right", PUT_B, DELETE_A) for _ in range(right)] + [
        sent("wrong", PUT_B) for _ in range(3)
    ]
    run = run_of(FIRST_PUT, call("KV/Txn", 2, TXN, RESPONSE), *watchers)
    assert judge_one("etcd", run).verdict is Verdict.VALID
    findings = judge_one("watch", run).findings
    assert {record["client"] for finding in findings for record in finding["records"]} == {"wrong"}


def test_without_a_response_every_watcher_has_a_vote():
    watchers = [sent("many", PUT_B, DELETE_A) for _ in range(3)] + [sent("few", PUT_B) for _ in range(2)]
    known = known_store(run_of(FIRST_PUT, call("KV/Txn", 2, TXN), *watchers))
    assert ([change.key for change in known.store.changes[3]], known.disputed) == ([b"b", b"a"], [3])


def test_an_election_tells_what_revisions_did_that_no_watcher_saw():
    leader = {"name": "e", "key": "e/7", "rev": 3, "lease": 7}
    run = run_of(
        watcher(ALL, (0.1, answer(1, created=True)), (1.5, answer(2, events=[PUT_A]))),
        call("KV/Put", 1, {"key": "a", "value": "1"}),
        call("Lease/LeaseGrant", 2, {"ID": 7, "TTL": 60}, answer(2, ID=7, TTL=60)),
        call("Election/Campaign", 3, {"name": "e", "lease": 7, "value": "v"}, answer(3, leader=leader)),
        call("Election/Proclaim", 3.5, {"leader": leader, "value": "w"}, answer(4)),
        call("Lease/LeaseRevoke", 4, {"ID": 7}, answer(5)),
        call("KV/Put", 5, {"key": "b", "value": "2"}, answer(6)),
    )
    assert judge_one("etcd", run).verdict is Verdict.VALID
    changes = [change for revision in (3, 4, 5) for change in known_store(run).store.changes[revision]]
    assert [(key, kv and kv.value) for key, kv in changes] == [(b"e/7", b"v"), (b"e/7", b"w"), (b"e/7", None)]

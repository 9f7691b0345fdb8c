"""The revisions in the responses of locks and elections count for real time, like those of reads."""

import pytest
from gauntlet.checkers.registry import judge_one
from support.history_lines import answer, call, kv, run_of

LEADER = {"name": "l", "key": "l/9", "rev": 2, "lease": 9}
CALLS = {
    "Lock/Lock": ({"name": "l", "lease": 9}, {"key": "l/9"}),
    "Lock/Unlock": ({"key": "l/9"}, {}),
    "Election/Campaign": ({"name": "l", "lease": 9}, {"leader": LEADER}),
    "Election/Proclaim": ({"leader": LEADER, "value": "v"}, {}),
    "Election/Leader": ({"name": "l"}, {"kv": kv("l/9", "", 2, 2, 1, 9)}),
    "Election/Resign": ({"leader": LEADER}, {}),
}


def is_stale(*lines):
    put = call("KV/Put", 0.0, {"key": "a", "value": "1"}, answer(5), took=9)
    return "stale-response" in {
        finding["code"] for finding in judge_one("etcd", run_of(put, *lines)).findings
    }


def recipe(rpc, at, revision):
    request, fields = CALLS[rpc]
    return call(rpc, at, request, answer(revision, **fields))


def read(at, revision):
    return call("KV/Range", at, {"key": "b"}, answer(revision))


@pytest.mark.parametrize("rpc", CALLS)
@pytest.mark.parametrize(("at", "revision", "expected"), [(2.0, 4, True), (2.0, 5, False), (1.05, 4, False)])
def test_no_later_response_has_an_older_revision(rpc, at, revision, expected):
    assert is_stale(recipe(rpc, 1.0, 5), read(at, revision)) is expected
    assert is_stale(read(1.0, 5), recipe(rpc, at, revision)) is expected

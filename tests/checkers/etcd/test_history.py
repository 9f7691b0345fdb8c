"""Lines of a history become calls and watches, whole; a line that makes no sense is named by its number."""

from __future__ import annotations

import json
import random
from typing import Any

import pytest
from gauntlet.api.messages.plain import plain
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.calls import Other
from gauntlet.checkers.history import read
from gauntlet.checkers.store.check import check_etcd
from porcupine.history import HistoryError, Outcome
from porcupine.search import Verdict
from support.history_lines import answer, call, in_order, kv, run_of, stream
from support.random_calls import RandomCalls, Wire

RPCS = {
    c.Range: "KV/Range",
    c.Put: "KV/Put",
    c.Delete: "KV/DeleteRange",
    c.Txn: "KV/Txn",
    c.Grant: "Lease/LeaseGrant",
    c.Revoke: "Lease/LeaseRevoke",
    c.Compact: "KV/Compact",
}


def test_messages_become_the_calls_that_were_made() -> None:
    chooser = RandomCalls(random.Random("history"), revision=9)
    asked = [chooser.next() for _ in range(400)]
    lines = [call(RPCS[type(each)], at, plain(Wire().request(each))) for at, each in enumerate(asked)]
    assert [operation.call for operation in run_of(*lines).history] == asked


def test_errors_that_the_store_explains_are_answers() -> None:
    put = {"key": "a", "lease": 9}
    refused, turned_away, lost = run_of(
        call("KV/Put", 0, put, error=c.LEASE_NOT_FOUND.message),
        call("KV/Put", 1, put, error="etcdserver: permission denied"),
        call("KV/Put", 2, put),
    ).history
    assert (refused.outcome, refused.response) == (Outcome.OK, c.LEASE_NOT_FOUND)
    assert turned_away.outcome is Outcome.FAILED
    assert lost.outcome is Outcome.UNKNOWN


def test_calls_that_no_model_knows_stay_as_they_are() -> None:
    (operation,) = run_of(call("Maintenance/HashKV", 0, {"revision": 9}, answer(9, hash=1))).history
    assert operation.call == Other("Maintenance/HashKV", {"revision": 9})
    assert operation.response == answer(9, hash=1)


def test_keep_alives_of_one_stream_are_answered_in_turn() -> None:
    asked = [(at, "request", {"ID": lease}) for at, lease in ((0.0, 7), (0.1, 8), (0.6, 7))]
    told = [(0.3, "response", answer(1, ID=7, TTL=5)), (0.4, "response", answer(1, ID=8))]
    first, second, lost = run_of(
        stream("Lease/LeaseKeepAlive", *asked, *told, (0.9, "ended", {"code": "UNAVAILABLE", "message": ""}))
    ).history
    assert (first.call, first.response) == (c.KeepAlive(7), c.KeepAliveAnswer(1, 7, 5))
    assert second.response == c.KeepAliveAnswer(1, 8, 0)
    assert lost.outcome is Outcome.UNKNOWN


def test_a_stream_of_a_range_is_one_snapshot() -> None:
    pieces = [
        {"range_response": answer(3, kvs=[kv("a", "1", 2, 2, 1)])},
        {"range_response": {"kvs": [kv("b", "1", 3, 3, 1)], "count": 2}},
    ]

    def judged(*more: tuple[float, str, Any]) -> Any:
        return run_of(
            call("KV/Put", 0, {"key": "a", "value": "1"}, answer(2)),
            call("KV/Put", 1, {"key": "b", "value": "1"}, answer(3)),
            stream("KV/RangeStream", (2.0, "request", {"key": "a", "range_end": "z"}), *more),
        )

    told = [(2.1 + number / 10, "response", piece) for number, piece in enumerate(pieces)]
    whole = judged(*told, (2.5, "ended", {"code": "OK", "message": ""}))
    assert whole.history[-1].response.count == 2  # type: ignore[union-attr]  # the answer of a range
    assert check_etcd(whole).verdict is Verdict.VALID
    half = judged(told[0], (2.5, "ended", {"code": "OK", "message": ""}))
    assert check_etcd(half).verdict is Verdict.INVALID
    broken = judged(told[0], (2.5, "ended", {"code": "UNAVAILABLE", "message": "cut"}))
    assert broken.history[-1].outcome is Outcome.FAILED


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"outcome": "great"}, "outcome is 'great', not one of"),
        ({"call_ns": "now"}, "Expected `int`, got `str` - at `$.call_ns`"),
        ({"return_ns": ""}, "$.return_ns"),
        ({"response": {"header": {"revision": []}}}, "$.response.header.revision"),
        ({"request": {"key": {"base64": "@"}}}, "base64"),
        ({"request": {"key": 4}}, "int"),
        ({"response": None}, "NoneType"),
        ({"rpc": "KV/Range", "request": {"key": "a", "sort_order": "UP"}}, "'UP' is missing"),
    ],
)
def test_a_broken_line_is_named(change: dict[str, Any], reason: str) -> None:
    good = json.loads(in_order([call("KV/Put", 0, {"key": "a"}, answer(2))])[0])
    with pytest.raises(HistoryError) as caught:
        read([json.dumps(good), json.dumps({**good, **change})])
    assert caught.value.line == 2
    assert reason in str(caught.value)


def test_a_call_that_is_there_twice_is_refused():
    (line,) = in_order([call("KV/Put", 0, {"key": "a"}, answer(2))])
    with pytest.raises(HistoryError, match="it repeats the call of line 1"):
        read([line, line])


def test_a_line_loses_nothing_that_python_can_write() -> None:
    told = [2**70 + 1, "half of a pair: \udc80", float("inf")]
    lines = [
        {"client": 1, "object": "set", "call": ["add", each], "call_ns": 1, "return_ns": 2, "outcome": "ok"}
        for each in told
    ]
    assert [each.call for each in read(map(json.dumps, lines)).objects] == [("add", each) for each in told]

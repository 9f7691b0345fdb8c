"""The exports of gauntlet.checkers in release 00ec67c. This file passes on that release too."""

from __future__ import annotations

import json
from random import Random
from typing import Any

import pytest
from gauntlet.checkers import by_name, election, etcd, judge, lease, lock, watch
from gauntlet.checkers.etcd import records
from gauntlet.checkers.records import Run, load
from gauntlet.checkers.txn import check_transactions
from porcupine import Verdict, check

both = pytest.mark.parametrize(("right", "verdict"), [(True, Verdict.VALID), (False, Verdict.INVALID)])


def lines(*operations: tuple[str, str | None, Any, Any]) -> list[str]:
    """(op, key, args, response), one after the other. Without a response the outcome is unknown."""
    return [
        json.dumps(
            {"id": at, "client": at, "op": op, "key": key, "args": args, "response": response}
            | {"call_ns": 10 * at, "return_ns": 10 * at + 5, "outcome": "ok" if response else "unknown"}
        )
        for at, (op, key, args, response) in enumerate(operations)
    ]


@both
@pytest.mark.parametrize("seed", range(3))
def test_the_whole_store(seed: int, right: bool, verdict: Verdict) -> None:
    random, steps = Random(seed), []
    for revision in range(2, 30):
        key, value = random.choice("ab"), str(revision)
        steps.append(("put", key, {"value": value}, random.choice([None, {"revision": revision}])))
        kv = {"key": key, "value": value if right or revision != 20 else "x", "mod_revision": revision}
        steps.append(("range", key, {}, {"revision": revision, "kvs": [kv]}))
    operations = records.read(lines(*steps))
    judgement = etcd.decide(operations)
    assert judgement.verdict is verdict
    assert (judgement.order == operations) is right
    assert check(etcd.with_expiries(operations), etcd.Etcd()).verdict is verdict
    assert etcd.check_values(operations) is verdict
    assert etcd.check_etcd(Run(operations)).verdict is verdict
    for each in operations:
        assert records.decode_call(records.encode_call(each.call)) == each.call
        if each.is_ok:
            assert records.decode_answer(each.call, records.encode_answer(each.response)) == each.response


@both
def test_registers(right: bool, verdict: Verdict) -> None:
    seen = {"revision": 2, "value": "1", "mod_revision": 2} if right else {"revision": 1, "mod_revision": 0}
    run = load(lines(("put", "k", {"value": "1"}, {"revision": 2}), ("get", "k", {}, seen)))
    _, results = judge(run, ["linearizable", "revisions", "etcd"])
    assert [each.verdict for each in results[:3]] == [verdict] * 3


@both
def test_objects(right: bool, verdict: Verdict) -> None:
    seen, append = [1] if right else [], {"txn": [["append", "x", 1]]}
    read = ("txn", None, {"txn": [["r", "x", None]]}, {"txn": [["r", "x", seen]]})
    assert check_transactions(load(lines(("txn", None, append, append), read))).verdict is verdict
    run = load(lines(("add", "s", {"element": 1}, {"revision": 2}), ("read", "s", {}, {"elements": seen})))
    assert by_name("set")(run).verdict is verdict


@both
def test_watches(right: bool, verdict: Verdict) -> None:
    event = watch.Event(2, "k", "1" if right else "2", True, 2, 1, 0)
    received = [watch.Delivery("created", 1, 2, 1), watch.Delivery("events", 9, 3, 2, [event], [None])]
    watchers = [watch.Watcher(1, "w", "m1", watch.Request("k"), 0, 1, received)]
    assert watch.read_watches(map(json.dumps, watch.write_watches(watchers))) == watchers
    assert watch.judge_watchers(watchers, [(2, [watch.Effect("k", "1")])], complete=True).verdict is verdict
    run = load(lines(("put", "k", {"value": "1"}, {"revision": 2})))
    run.watches = watchers
    assert watch.check_watch(run).verdict is verdict


def test_robustness_watches() -> None:
    [watcher] = watch.read_robustness_watches(['{"Request": {"Key": "k"}, "Responses": null}\n'], 1)
    assert watcher.request.key == watch.shown_value(b"k")
    assert watch.shown_value(b"k" * 20).startswith("fnv32a:")


@both
def test_leases(right: bool, verdict: Verdict) -> None:
    history = lines(
        ("lease_grant", None, {"ttl": 60}, {"revision": 1, "id": 7, "ttl": 60}),
        ("lease_time_to_live", None, {"id": 7}, {"revision": 1, "ttl": 59 if right else -1}),
    )
    assert lease.check_leases(load(history)).verdict is verdict
    bounds = lease.Bounds(1, 2, 3, 0.02)
    assert bounds.drift == 0.02
    assert lease.judge_leases(records.read(history), bounds=bounds).verdict is verdict


@both
@pytest.mark.parametrize(
    ("op", "judged"), [("lock", lock.judge_locks), ("campaign", election.judge_elections)]
)
def test_a_holder_has_its_key(op: str, judged: Any, right: bool, verdict: Verdict) -> None:
    run = load(lines((op, "l", {"lease": 7}, {"revision": 3, "key": "l/7", "create_revision": 3})))
    calls = lock.recipes(run.history)
    assert [(each.call, each.response) for each in lock.recipes(calls)] == [(calls[0].call, (3, b"l/7", 3))]
    created = watch.Effect("l/7" if right else "other", "", 3, 1, 7)
    effects = [(2, [watch.Effect("k", "")]), (3, [created])]
    assert judged(calls, lock.World([], effects)).verdict is verdict

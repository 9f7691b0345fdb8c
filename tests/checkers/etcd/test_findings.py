"""What is said about a wrong history of a store that nobody watched: the label, and the operations."""

from __future__ import annotations

import json
from typing import Any

import pytest
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.words import call_words
from gauntlet.checkers.registry import judge_one
from porcupine.search import Verdict
from support.history_lines import Line, answer, call, kv, run_of, watcher


def put(at: int, value: str, revision: int, key: str = "a") -> Line:
    return call("KV/Put", at, {"key": key, "value": value}, answer(revision))


def get(at: int, revision: int, *kvs: Line) -> Line:
    return call("KV/Range", at, {"key": "a"}, answer(revision, kvs=list(kvs), count=len(kvs)))


def swap(at: int, expected: int, response: Line) -> Line:
    compare = {"key": "a", "target": "MOD", "mod_revision": expected}
    then, otherwise = {"request_put": {"key": "a", "value": "3"}}, {"request_range": {"key": "a"}}
    return call("KV/Txn", at, {"compare": [compare], "success": [then], "failure": [otherwise]}, response)


ONE, TWO = put(1, "1", 2), put(2, "2", 3)
NEW = get(0, 1)  # the store was new
CASES: dict[str, tuple[list[Any], str, list[int]]] = {
    "an older revision": ([ONE, TWO, get(3, 2, kv("a", "1", 2, 2, 1))], "stale answer", [1, 2, 3]),
    "without the newest write": (
        [ONE, TWO, get(3, 3, kv("a", "1", 2, 2, 1))],
        "range gave a wrong value and mod_revision and version",
        [2, 3],
    ),
    "gone without a delete": ([ONE, get(2, 2)], "range counted wrong", [1, 2]),
    "a value that nobody wrote": (
        [ONE, get(3, 3, kv("a", "x", 3, 2, 2))],
        "range gave a wrong value and mod_revision and version",
        [1, 2],
    ),
    "a revision that nobody took": ([ONE, put(2, "2", 4, "b")], "revision that nobody took", []),
    "one revision for two writes": ([ONE, put(2, "2", 2, "b")], "two writes with one revision", [1, 2]),
    "a write counted twice": ([ONE, get(2, 2, kv("a", "1", 2, 2, 2))], "range gave a wrong version", [1, 2]),
    "a wrong create_revision": (
        [ONE, TWO, get(3, 3, kv("a", "2", 3, 3, 2))],
        "range gave a wrong create_revision",
        [2, 3],
    ),
    "a swap that should have been refused": (
        [ONE, TWO, swap(3, 2, answer(4, succeeded=True, responses=[{"response_put": {}}]))],
        "txn took the wrong branch",
        [3],
    ),
    "the answer to another request": (
        [ONE, swap(2, 7, answer(2, responses=[{"response_delete_range": {"deleted": 1}}]))],
        "txn answered another kind of operation",
        [2],
    ),
    "another number of deleted keys": (
        [ONE, call("KV/DeleteRange", 2, {"key": "a", "range_end": "z"}, answer(3, deleted=2))],
        "delete counted wrong",
        [2],
    ),
    "a value kept of a key that was not there": (
        [call("KV/Put", 1, {"key": "a", "ignore_value": True}, answer(2))],
        "put kept what was not there",
        [1],
    ),
    "a revision still to come": (
        [ONE, call("KV/Range", 2, {"key": "b", "revision": 3}, answer(2))],
        "range of a revision still to come",
        [2],
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_labels(name: str) -> None:
    lines, label, operations = CASES[name]
    result = judge_one("etcd", run_of(NEW, *lines))
    assert result.verdict is Verdict.INVALID, result.summary
    assert result.explanation is not None
    labels = {each["label"]: each["operations"] for each in result.details["findings"]}
    assert labels.get(label) == operations, labels
    json.dumps(result.to_json())


def test_a_store_that_held_something_before_is_not_accused() -> None:
    """Two writes without an answer might have led there from a new one; it was older all the same."""
    old = get(0, 3, kv("a", "old", 3, 3, 1))
    lost = [call("KV/Put", at, {"key": "b", "value": "x"}) for at in (0, 1)]
    for more in ([], lost):
        assert judge_one("etcd", run_of(old, *more)).verdict is Verdict.VALID
    changed = get(2, 3, kv("a", "new", 3, 3, 1))
    assert judge_one("etcd", run_of(old, *lost, changed)).verdict is Verdict.INVALID


def test_nothing_answered_proves_nothing() -> None:
    assert judge_one("etcd", run_of(call("KV/Put", 0, {"key": "a"}))).verdict is Verdict.UNKNOWN


def test_long_values_are_told_by_their_size() -> None:
    put = c.Put(b"a", b"v" * 5000)
    assert call_words(put) == f"put(a, '{'v' * 30}... (5000 bytes)')"


def test_a_write_that_only_left_another_version_is_not_blamed_for_its_branch() -> None:
    created = {
        "compare": [{"key": "a", "target": "MOD"}],
        "success": [{"request_put": {"key": "a", "value": "1"}}],
    }
    txn = call("KV/Txn", 1, created, answer(2, succeeded=True, responses=[{"response_put": {}}]))
    told = (0.1, answer(1, created=True)), (2, answer(2, events=[{"kv": kv("a", "1", 2, 2, 0)}]))
    whole = watcher({"key": "\0", "range_end": "\0", "start_revision": 2}, *told)
    everything = call("KV/Range", 0, {"key": "\0", "range_end": "\0"}, answer(1), took=0.0)
    assert judge_one("etcd", run_of(everything, whole, txn)).details["labels"] == {
        "write left wrong numbers": 1
    }


def test_keys_with_control_characters_can_be_read() -> None:
    assert call_words(c.Put(b"a\0", b"1")).startswith(r"put(a\x00, ")

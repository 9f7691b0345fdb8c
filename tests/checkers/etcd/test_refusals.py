"""Refusals that the store contradicts, as far as anybody knows what it did."""

from __future__ import annotations

import pytest
from gauntlet.checkers.registry import by_name
from porcupine.search import Verdict
from support.history_lines import Line, answer, call, kv, run_of, watcher

LATER = call("KV/Range", 0.8, {"key": "b"}, answer(2))
KEPT = call("KV/Put", 0.4, {"key": "a"})
LOST = call("KV/DeleteRange", 0.4, {"key": "a"})


@pytest.mark.parametrize(
    ("others", "verdict"),
    [([LOST, LATER], Verdict.INVALID), ([LOST], Verdict.VALID), ([KEPT], Verdict.INVALID)],
)
def test_a_key_can_have_gone_at_a_revision_that_nobody_was_told_of(
    others: list[Line], verdict: Verdict
) -> None:
    """As when the member ends. A later answer from revision 2 says that there was no such revision; or nobody
    had asked for it."""
    keep = {"key": "a", "ignore_value": True}
    everything = {"key": "\0", "range_end": "\0", "start_revision": 2}
    told = [(0.0, answer(1, created=True)), (0.3, answer(2, events=[{"kv": kv("a", "1", 2, 2, 1)}]))]
    run = run_of(
        call("KV/Put", 0.1, {"key": "a", "value": "1"}, answer(2)),
        call("KV/Put", 0.5, keep, error="etcdserver: key not found"),
        *others,
        watcher(everything, *told),
    )
    assert by_name("etcd")(run).verdict is verdict


@pytest.mark.parametrize(("least", "verdict"), [(1, Verdict.INVALID), (2, Verdict.VALID)])
def test_a_txn_is_refused_for_what_it_would_have_done(least: int, verdict: Verdict) -> None:
    """It keeps the value of `a`, which is there, or of `b`, which is not."""
    compare = {"key": "a", "target": "MOD", "result": "GREATER", "mod_revision": least}
    keep = [[{"request_put": {"key": key, "ignore_value": True}}] for key in ("a", "b")]
    txn = {"compare": [compare], "success": keep[0], "failure": keep[1]}
    run = run_of(
        call("KV/Put", 0.1, {"key": "a", "value": "1"}, answer(2)),
        call("KV/Txn", 0.5, txn, error="etcdserver: key not found"),
        LATER,
    )
    assert by_name("etcd")(run).verdict is verdict


def test_an_answer_from_the_past_is_no_evidence_against_a_refusal() -> None:
    run = run_of(
        call("KV/Put", 0.1, {"key": "a", "value": "1"}, answer(2)),
        call("KV/DeleteRange", 0.3, {"key": "a"}, answer(3, deleted=1)),
        call("KV/Put", 0.5, {"key": "a", "ignore_value": True}, error="etcdserver: key not found"),
        call("KV/Txn", 0.8, {}, answer(2, succeeded=True)),
    )
    assert by_name("etcd")(run).details["labels"] == {"stale answer": 1}


@pytest.mark.parametrize(
    ("at", "asked", "verdict"),
    [
        (0.8, {"revision": 2}, Verdict.INVALID),
        (0.8, {"revision": 3}, Verdict.VALID),
        (0.8, {"revision": 2, "serializable": True}, Verdict.VALID),  # its member may be behind
        (0.5, {"revision": 2}, Verdict.VALID),  # at the same time
    ],
)
def test_a_compacted_revision_is_refused_even_where_all_of_it_is_left(
    at: float, asked: dict[str, int], verdict: Verdict
) -> None:
    run = run_of(
        call("KV/Put", 0.1, {"key": "a", "value": "1"}, answer(2)),
        call("KV/Put", 0.3, {"key": "b", "value": "1"}, answer(3)),
        call("KV/Compact", 0.5, {"revision": 3}, answer(3)),
        call("KV/Range", at, {"key": "a", **asked}, answer(3, kvs=[kv("a", "1", 2, 2, 1)], count=1)),
    )
    assert by_name("etcd")(run).verdict is verdict

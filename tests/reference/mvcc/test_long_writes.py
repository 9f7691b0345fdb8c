"""Writes in steps: the same as in one go, and nobody sees half of one."""

from __future__ import annotations

from collections.abc import Callable
from itertools import count
from random import Random
from typing import Any

import pytest
from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.backend import MemoryBackend
from gauntlet.reference.mvcc import long_reads, operations, txn
from gauntlet.reference.mvcc.decoded import decode
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.steps import Steps, finished
from support import node_messages

ALL = {"key": b"\0", "range_end": b"\0"}
RANGES = ({"key": b"k05", "range_end": b"k30"}, {"key": b"k20", "range_end": b"\0"}, {"key": b"k07"}, ALL)


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(long_reads, "STEP", 4)
    monkeypatch.setattr(operations, "DELETED_AT_ONCE", 3)


def filled(seed: int) -> Store:
    """Forty keys, some of them deleted, some put again."""
    source, store = Random(seed), Store(MemoryBackend())
    for _ in range(120):
        change = store.write()
        key = b"k%02d" % source.randrange(40)
        if source.random() < 0.8:
            change.put(key, b"%d" % source.randrange(9))
        else:
            change.delete_range(key, b"")
        change.end()
    return store


def some_txn(source: Random) -> pb.TxnRequest:
    """Whose ranges are long, among them reads of what it has just written."""

    def compare() -> pb.Compare:
        result = source.choice((pb.Compare.GREATER, pb.Compare.EQUAL))
        return pb.Compare(**source.choice(RANGES), target=source.choice((0, 1, 2)), result=result)

    def operation(number: int) -> pb.RequestOp:
        kind = source.randrange(4)
        if kind == 0:
            return pb.RequestOp(request_put=pb.PutRequest(key=b"new%d" % number, value=b"v", prev_kv=True))
        if kind == 1:
            delete = pb.DeleteRangeRequest(**source.choice(RANGES), prev_kv=source.random() < 0.5)
            return pb.RequestOp(request_delete_range=delete)
        more: Any = source.choice(
            ({}, {"limit": 3}, {"count_only": True}, {"revision": 60}, {"sort_target": 4, "sort_order": 2})
        )
        return pb.RequestOp(request_range=pb.RangeRequest(**source.choice(RANGES), **more))

    inner = pb.TxnRequest(compare=[compare()], success=[operation(10)], failure=[operation(11)])
    operations_ = [operation(number) for number in range(4)]
    return pb.TxnRequest(
        compare=[compare() for _ in range(source.randrange(2))],
        success=[*operations_, pb.RequestOp(request_txn=inner), operation(5)],
        failure=operations_,
    )


def everything_seen(store: Store) -> list[Any]:
    """What clients can read, in one go and in steps."""
    answers: list[Any] = [store.current_revision, finished(store.hash_kv()).hash]
    for fields in (*RANGES, {**ALL, "count_only": True}, {**ALL, "limit": 5}, {**ALL, "revision": 70}):
        request = pb.RangeRequest(**fields)
        answers += [operations.range_body(store, request), finished(long_reads.range_body(store, request))]
        assert answers[-1] == answers[-2]
    read = pb.TxnRequest(success=[pb.RequestOp(request_range=pb.RangeRequest(**ALL))])
    answers.append(finished(node_messages.read(store, read)))
    answers.append(finished(store.changes(1, 1000)))
    answers += [store.index.first(b"\0", b"\0", store.bound(0), 9), store.range(b"k05", b"").entries]
    return answers


def carried_out(steps: Steps[Any], between: Callable[[], object]) -> tuple[Any, int]:
    count = 0
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value, count
        count += 1
        between()


@pytest.mark.parametrize("seed", range(20))
def test_what_is_read_later_is_what_was_there(seed: int) -> None:
    """However much is written, deleted and compacted before an answer is complete."""
    source = Random(seed)
    at_once, in_steps = filled(seed), filled(seed)
    for request in (some_txn(source), pb.DeleteRangeRequest(**source.choice(RANGES), prev_kv=True)):
        late: list[txn.Late] = []
        if isinstance(request, pb.TxnRequest):
            expected, _ = finished(txn.write(at_once, decode(request), lambda _: False))
            response, _ = finished(txn.write(in_steps, decode(request), lambda _: False, late))
        else:
            expected, _ = finished(txn.delete_range(at_once, request))
            response, _ = finished(txn.delete_range(in_steps, request, late))
        for number in range(9):
            in_steps.put(b"k%02d" % source.randrange(40), b"later%d" % number)
        finished(txn.delete_range(in_steps, pb.DeleteRangeRequest(key=b"k1", range_end=b"k2")))
        in_steps.compact(in_steps.current_revision).step(1000)
        finished(txn.complete(in_steps, response, late))
        assert response.encoded() == expected.encoded()
        at_once, in_steps = filled(seed + 100), filled(seed + 100)


def test_an_answer_that_tells_the_same_again_and_again_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(txn, "_SPARE", 1_000_000)
    store = Store(MemoryBackend())
    store.put(b"k", b"v" * 20_000)
    get = pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))
    some = pb.RequestOp(request_txn=pb.TxnRequest(success=[get] * 20))
    late: list[txn.Late] = []
    response, _ = finished(txn.write(store, decode(pb.TxnRequest(success=[some] * 2)), lambda _: False, late))
    finished(txn.complete(store, response, late))
    late.clear()
    response, _ = finished(
        txn.write(store, decode(pb.TxnRequest(success=[some] * 20)), lambda _: False, late)
    )
    with pytest.raises(RpcError) as refused:
        finished(txn.complete(store, response, late))
    assert refused.value == txn.TOO_LARGE
    assert len(response.encoded()) < 1_200_000


def test_a_long_txn_does_not_show_at_the_next_revision() -> None:
    store = filled(0)
    begun = txn.delete_range(store, pb.DeleteRangeRequest(**ALL))
    next(begun)
    for read in (operations.range_keys, long_reads.is_long):
        with pytest.raises(RpcError) as refused:
            read(store, pb.RangeRequest(**ALL, revision=store.current_revision + 1))
        assert refused.value == errors.FUTURE_REV


@pytest.mark.parametrize("seed", range(10))
def test_nobody_sees_half_a_txn(seed: int) -> None:
    request = some_txn(Random(seed))
    at_once, in_steps = filled(seed), filled(seed)
    expected, changes = finished(txn.write(at_once, decode(request), lambda _: False))
    before = everything_seen(in_steps)
    looks = count()

    def look() -> None:
        if next(looks) % 6 == 1:
            assert everything_seen(in_steps) == before

    (response, changes_too), steps = carried_out(txn.write(in_steps, decode(request), lambda _: False), look)
    assert steps > 1
    assert response.encoded() == expected.encoded()
    assert changes_too == changes
    assert everything_seen(in_steps) == everything_seen(at_once)
    assert finished(in_steps.hash()) == finished(at_once.hash())


def test_compactions_go_on_beside_a_long_delete() -> None:
    """They free what an earlier entry has made unreachable."""
    store, other = filled(1), filled(1)
    job = store.compact(100)
    other.compact(100).step(1000)
    request = pb.DeleteRangeRequest(**ALL, prev_kv=True)
    (response, _), steps = carried_out(txn.delete_range(store, request), lambda: job.step(9))
    assert steps > 5
    assert response.encoded() == finished(txn.delete_range(other, request))[0].encoded()
    job.step(1000)
    assert finished(store.hash_kv()) == finished(other.hash_kv())
    assert finished(store.hash()) == finished(other.hash())

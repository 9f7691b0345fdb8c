"""Reads in steps say what reads in one go would have said, whatever happens between the steps."""

from __future__ import annotations

from collections.abc import Callable, Generator
from itertools import product
from random import Random
from typing import Any

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.backend import MemoryBackend
from gauntlet.reference.mvcc import long_reads, operations
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.steps import finished
from support import node_messages

ALL = {"key": b"\0", "range_end": b"\0"}


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(long_reads, "STEP", 4)


def filled(source: Random, changes: int = 160) -> Store:
    store = Store(MemoryBackend())
    for _ in range(changes):
        change(store, source)
    return store


def change(store: Store, source: Random) -> None:
    key = b"k%02d" % source.randrange(40)
    if source.random() < 0.8:
        put = pb.PutRequest(key=key, value=b"%d" % source.randrange(9), lease=source.choice((0, 7)))
        operations.put(store, put, lambda _: True)
    else:
        finished(node_messages.delete_range(store, pb.DeleteRangeRequest(key=key)))


def finish[T](steps: Generator[None, None, T], between: Callable[[], object] = lambda: None) -> tuple[T, int]:
    """What the steps come to, and how many there were."""
    count = 0
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return end.value, count
        count += 1
        between()


def answer(body: tuple[bytes, int]) -> pb.RangeResponse:
    response = pb.RangeResponse.FromString(body[0])
    response.header.revision = body[1]
    return response


def requests(source: Random) -> list[pb.RangeRequest]:
    every = product(
        ((b"\0", b"\0"), (b"k05", b"k33"), (b"k05", b""), (b"k33", b"k05")),
        (0, 60, 110),
        (0, 1, 4, 9, 1000),
        (pb.RangeRequest.NONE, pb.RangeRequest.ASCEND, pb.RangeRequest.DESCEND),
        range(5),
        ({}, {"keys_only": True}, {"count_only": True}, {"min_mod_revision": 20, "max_create_revision": 90}),
    )
    return [
        pb.RangeRequest(
            key=key, range_end=end, revision=at, limit=limit, sort_order=order, sort_target=target, **more
        )
        for (key, end), at, limit, order, target, more in source.sample(list(every), 250)
    ]


@pytest.mark.parametrize("seed", range(4))
def test_a_range_is_that_of_its_first_moment(seed: int) -> None:
    source = Random(seed)
    store = filled(source)
    for request in requests(source):
        expected = answer(operations.range_body(store, request))
        body, _ = finish(long_reads.range_body(store, request), lambda: change(store, source))
        assert answer(body) == expected, request


@pytest.mark.parametrize("seed", range(4))
def test_a_txn_that_reads_is_of_one_moment(seed: int) -> None:
    source = Random(seed)
    store = filled(source)
    asked = requests(source)
    for _ in range(60):
        compares = [
            pb.Compare(
                target=source.randrange(5),
                result=source.choice((pb.Compare.EQUAL, pb.Compare.GREATER, pb.Compare.NOT_EQUAL)),
                key=b"k%02d" % source.randrange(50),
                range_end=source.choice((b"", b"k30", b"\0")),
            )
            for _ in range(source.randrange(3))
        ]
        reads = [pb.RequestOp(request_range=source.choice(asked)) for _ in range(4)]
        inner = pb.TxnRequest(compare=compares[:1], success=reads[:1], failure=reads[1:2])
        request = pb.TxnRequest(
            compare=compares, success=reads, failure=[*reads[2:], pb.RequestOp(request_txn=inner)]
        )
        expected, _ = finished(node_messages.write(store, request, lambda _: False))
        response, _ = finish(node_messages.read(store, request), lambda: change(store, source))
        assert response == expected, request


def test_compactions_that_overtake_a_read() -> None:
    """They free nothing while somebody reads who began before them."""
    source = Random(1)
    store = filled(source)
    jobs = []

    def overtake() -> None:
        operations.put(store, pb.PutRequest(key=b"k%02d" % source.randrange(40)), lambda _: True)
        jobs.append(store.compact(store.current_revision))
        assert not jobs[0].step(1000)

    ranges = (
        *({}, {"keys_only": True}, {"limit": 25}, {"sort_target": "VALUE", "sort_order": "DESCEND"}),
        *({"revision": 100}, {"revision": 100, "limit": 25}),
    )
    for fields in ranges:
        jobs.clear()
        request = pb.RangeRequest(**ALL, **fields)
        expected = answer(operations.range_body(store, request))
        body, steps = finish(long_reads.range_body(store, request), overtake)
        assert steps > 5
        assert answer(body) == expected
        store = filled(source)
    some = pb.Compare(key=b"k01", range_end=b"k09", target="VERSION", result="GREATER", version=0)
    reads = [pb.RequestOp(request_range=pb.RangeRequest(**ALL, **fields)) for fields in ranges]
    every = pb.TxnRequest(compare=[some], success=reads, failure=reads)
    jobs.clear()
    expected = finished(node_messages.write(store, every, lambda _: False))[0]
    response, steps = finish(node_messages.read(store, every), overtake)
    assert response == expected
    assert jobs[0].step(1000)  # nobody reads any more
    given_up = node_messages.read(store, every)
    next(given_up)
    store.put(b"k", b"")
    job = store.compact(store.current_revision)
    for _ in range(99):
        assert not job.step(1000)
    del given_up
    while not job.step(1000):
        pass


def test_only_what_has_many_keys_to_look_at_is_long() -> None:
    store = filled(Random(2))

    def is_long(**fields: Any) -> bool:
        return long_reads.is_long(store, pb.RangeRequest(**fields))

    assert is_long(**ALL)
    assert is_long(**ALL, limit=1, sort_order=pb.RangeRequest.DESCEND)
    assert is_long(**ALL, limit=1, revision=5)
    assert not is_long(**ALL, count_only=True, revision=5)
    assert not is_long(**ALL, count_only=True)
    assert not is_long(**ALL, limit=1)
    assert not is_long(key=b"k01")
    assert not is_long(key=b"k01", range_end=b"k03")

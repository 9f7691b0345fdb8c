"""Pages agree with a model that copies every revision, and their cost does not grow with their range."""

from __future__ import annotations

import sys
from random import Random
from typing import Any

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.reference.backend import MemoryBackend
from gauntlet.reference.mvcc import keyindex, keylog, long_reads, operations
from gauntlet.reference.mvcc.store import Store, WriteTxn
from gauntlet.reference.steps import Steps, finished

KEYS = [b"\0", *(b"k%02d" % number for number in range(30)), b"k30" * 50, b"\xff"]
State = dict[bytes, mvccpb.KeyValue]


class ModelledStore:
    """Makes the same random changes to a store and to a list of its states by revision."""

    def __init__(self, source: Random) -> None:
        self.source = source
        self.store = Store(MemoryBackend())
        self.states: list[State] = [{}, {}]

    def write(self, txn: WriteTxn, state: State) -> None:
        source, revision = self.source, len(self.states)
        place = source.randrange(len(KEYS))
        key = KEYS[place]
        if source.random() < 0.2:
            deleted = KEYS[place : place + source.choice((1, 1, 2, 12))]
            txn.delete_range(key, deleted[-1] + b"\0")
            for name in deleted:
                state.pop(name, None)
            return
        value, lease = source.randbytes(source.choice((0, 3, 3000))), source.choice((0, 7, -1))
        txn.put(key, value, lease)
        last = state.get(key, mvccpb.KeyValue(create_revision=revision))
        state[key] = mvccpb.KeyValue(
            key=key,
            value=value,
            lease=lease,
            mod_revision=revision,
            create_revision=last.create_revision,
            version=last.version + 1,
        )

    def commit(self, txn: WriteTxn, state: State) -> None:
        if txn.end():
            self.states.append(state)

    def advance(self) -> None:
        """Writes a revision, and may begin or continue a compaction."""
        store = self.store
        txn, state = store.write(), dict(self.states[-1])
        self.write(txn, state)
        self.commit(txn, state)
        if self.source.random() < 0.03 and store.compact_revision < store.current_revision:
            store.compact(self.source.randint(store.compact_revision + 1, store.current_revision))
        if store.compactions:
            store.compactions[0].step(20)

    def interleaved(self, steps: Steps[Any]) -> Any:
        """Returns the result of a read, and changes the store between its steps."""
        while True:
            try:
                next(steps)
            except StopIteration as end:
                return end.value
            self.advance()

    def request(self, **fields: Any) -> pb.RangeRequest:
        source, store = self.source, self.store
        oldest = max(store.compact_revision, 1)
        return pb.RangeRequest(
            key=source.choice(KEYS),
            range_end=source.choice((b"", b"\0", b"\0", b"l", source.choice(KEYS))),
            revision=source.choice((0, oldest, source.randint(oldest, store.current_revision))),
            limit=source.choice((-1, 0, 1, 2, 4, 9, 2**63 - 1)),
            keys_only=source.random() < 0.5,
            **fields,
        )

    def expected(self, request: pb.RangeRequest, uncommitted: State | None = None) -> pb.RangeResponse:
        state = self.states[request.revision or -1]
        if uncommitted is not None and not request.revision:
            state = uncommitted
        end = {b"": request.key + b"\0", b"\0": b"\xff\xff"}.get(request.range_end, request.range_end)
        keys = sorted(key for key in state if request.key <= key < end)
        if request.count_only:
            return pb.RangeResponse(count=len(keys))
        if request.sort_order == pb.RangeRequest.DESCEND:
            keys.reverse()
        pairs = [state[key] for key in keys if state[key].mod_revision >= request.min_mod_revision]
        more = 0 < request.limit < len(pairs)
        response = pb.RangeResponse(kvs=pairs[: request.limit] if more else pairs, more=more, count=len(keys))
        if request.keys_only:
            for pair in response.kvs:
                pair.value = b""
        return response


@pytest.fixture(params=range(6))
def model(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> ModelledStore:
    monkeypatch.setattr(long_reads, "STEP", 4)
    monkeypatch.setattr(keylog, "CHUNK", 2 + request.param)
    monkeypatch.setattr(keyindex, "_FEW", 2)
    return ModelledStore(Random(request.param))


def test_pages_across_writes_compactions_and_restarts(model: ModelledStore) -> None:
    for number in range(200):
        model.advance()
        if number % 40 == 0:
            model.store = Store(MemoryBackend(model.store.backend.view()))
        recent = {"min_mod_revision": max(1, model.store.current_revision - 30)}
        fields = model.source.choice(({}, {}, {"count_only": True}, {"sort_order": "DESCEND"}, recent))
        request = model.request(**fields)
        body = model.expected(request).SerializeToString()
        assert operations.range_body(model.store, request)[0] == body, request
        assert model.interleaved(long_reads.range_body(model.store, request))[0] == body, request


def test_messages_of_a_stream(model: ModelledStore) -> None:
    for _ in range(200):
        model.advance()
        request = model.request()
        expected = model.expected(request)
        page = model.interleaved(long_reads.read_page(model.store, request, request.limit))
        assert pb.RangeResponse(kvs=page.response.kvs, more=page.more, count=page.total) == expected, request


def test_pages_inside_and_beside_an_open_txn(model: ModelledStore) -> None:
    for _ in range(40):
        txn, state = model.store.write(), dict(model.states[-1])
        late = []
        for _ in range(4):
            model.write(txn, state)
            request = model.request()
            beside, _ = finished(long_reads.range_body(model.store, request))
            assert beside == model.expected(request).SerializeToString(), request
            inside = model.expected(request, state).SerializeToString()
            assert finished(long_reads.range_in(txn, request)) == inside, request
            late.append((long_reads.range_in(txn.now(), request), inside))
        model.commit(txn, state)
        for steps, inside in late:
            assert model.interleaved(steps) == inside


def lines_executed(steps: Steps[Any]) -> int:
    lines = 0

    def trace(*_: object) -> Any:
        nonlocal lines
        lines += 1
        return trace

    previous = sys.gettrace()
    sys.settrace(trace)
    try:
        finished(steps)
    finally:
        sys.settrace(previous)
    return lines


@pytest.fixture(scope="module")
def stores() -> list[Store]:
    """Returns a store, and one with ten times the keys. The last quarter of each is deleted."""
    found = []
    for count in (4 * keylog.CHUNK, 40 * keylog.CHUNK):
        store = Store(MemoryBackend())
        for number in range(count):
            store.put(b"k%05d" % number, b"v")
        txn = store.write()
        txn.delete_range(b"k%05d" % (count * 3 // 4), b"l")
        txn.end()
        found.append(store)
    return found


@pytest.mark.parametrize("revision", [0, 2000])
@pytest.mark.parametrize("fields", [{}, {"keys_only": True}, {"count_only": True}])
def test_ten_times_the_range_costs_about_the_same(stores: list[Store], revision: int, fields: Any) -> None:
    request = pb.RangeRequest(key=b"k", range_end=b"l", limit=500, revision=revision, **fields)
    for read in (long_reads.range_body, lambda store, request: long_reads.read_page(store, request, 500)):
        for store in stores:
            finished(read(store, request))  # builds what is cached
        small, large = (lines_executed(read(store, request)) for store in stores)
        assert large < 1.5 * small


def test_a_compaction_frees_deleted_keys(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(keylog, "CHUNK", 4)
    store, key = Store(MemoryBackend()), Random(0).randbytes(9)
    references = sys.getrefcount(key)
    for _ in range(9):
        txn = store.write()
        txn.put(key, b"")
        txn.delete_range(key, b"")
        txn.end().clear()
    store.put(b"other", b"")
    assert sys.getrefcount(key) > references
    assert store.compact(store.current_revision).step()
    assert sys.getrefcount(key) == references

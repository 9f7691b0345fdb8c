"""The backend: order, ranges, frozen copies, and a database that follows."""

from __future__ import annotations

from gauntlet.reference.backend import (
    BUCKETS,
    KEY,
    LEASE,
    META,
    Backend,
    MemoryBackend,
    load,
)
from gauntlet.reference.formats.bolt.reader import Reader
from hypothesis import given
from hypothesis import strategies as st
from support.bolt_files import new_file


def filled(pairs: dict[bytes, bytes]) -> MemoryBackend:
    backend = MemoryBackend()
    for key, value in pairs.items():
        backend.put(KEY, key, value)
    return backend


def contents(backend: Backend) -> dict[str, list[tuple[bytes, bytes]]]:
    return {name: backend.range(name, b"", b"") for name in BUCKETS}


small_keys = st.binary(max_size=3)
steps = st.lists(
    st.tuples(st.sampled_from(["put", "put", "delete"]), small_keys, st.binary(max_size=4)),
    max_size=300,
)


@given(steps, small_keys, small_keys, st.integers(0, 5))
def test_behaves_like_a_sorted_dictionary(
    done: list[tuple[str, bytes, bytes]], start: bytes, end: bytes, limit: int
) -> None:
    backend = MemoryBackend()
    model: dict[bytes, bytes] = {}
    for step, key, value in done:
        if step == "put":
            backend.put(KEY, key, value)
            model[key] = value
        else:
            backend.delete(KEY, key)
            model.pop(key, None)
    expected = sorted((k, v) for k, v in model.items() if k >= start and (not end or k < end))
    assert backend.range(KEY, start, end) == expected
    assert backend.range(KEY, start, end, limit) == (expected[:limit] if limit else expected)
    assert backend.count(KEY) == len(model)
    assert all(backend.get(KEY, key) == model.get(key) for _, key, _ in done)
    assert (backend.sizes().file == 0) == (not model)


def test_many_deletes_keep_the_order() -> None:
    backend = filled({b"%05d" % number: b"v" for number in range(2000)})
    for number in range(0, 2000, 2):
        backend.delete(KEY, b"%05d" % number)
    for number in range(3, 2000, 4):
        backend.delete(KEY, b"%05d" % number)
    backend.put(KEY, b"00002", b"again")
    left = sorted([*range(1, 2000, 4), 2])
    assert [int(key) for key, _ in backend.range(KEY, b"", b"")] == left
    assert [int(key) for key, _ in backend.range(KEY, b"00002", b"", 3)] == [2, 5, 9]


def test_size_follows_what_is_stored() -> None:
    backend = filled({b"a": b"1234"})
    one = backend.sizes().file
    backend.put(KEY, b"a", b"12345678")
    assert backend.sizes().file == one + 4
    backend.put(LEASE, b"b", b"")
    backend.delete(KEY, b"a")
    backend.delete(KEY, b"a")
    backend.delete(LEASE, b"b")
    assert backend.sizes().file == 0


def test_a_frozen_copy_does_not_see_later_writes() -> None:
    backend = filled({b"a": b"1", b"b": b"2"})
    view = backend.view()
    backend.put(KEY, b"a", b"changed")
    backend.delete(KEY, b"b")
    backend.put(META, b"c", b"new")
    assert contents(MemoryBackend(view)) == contents(filled({b"a": b"1", b"b": b"2"}))


@given(st.lists(steps, max_size=5))
def test_a_database_follows_by_what_has_changed(rounds: list[list[tuple[str, bytes, bytes]]]) -> None:
    backend = MemoryBackend()
    file, database = new_file()
    for number, done in enumerate(rounds, 1):
        for step, key, value in done:
            if step == "put":
                backend.put(KEY, key, value)
            else:
                backend.delete(KEY, key)
        backend.commit(number, 1)
        assert backend.changed
        file.carry_out(database.commit(backend.take_changes()))
        backend.commit(number, 1)
        assert not backend.changed
        assert backend.take_changes() == {}
        copy = load(Reader(file.read))
        assert contents(copy) == contents(backend)
        assert copy.position() == (number, 1)

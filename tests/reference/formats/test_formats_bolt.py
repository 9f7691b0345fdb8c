"""A database file against a model: after every commit, after every crash, and while others read."""

from __future__ import annotations

import random
from copy import deepcopy

import pytest
from gauntlet.reference.formats.bolt.database import Database, Write, empty_file
from gauntlet.reference.formats.bolt.pages import (
    BRANCH,
    HEADER,
    CorruptFileError,
    encode_leaf,
    is_altered,
    sealed,
)
from gauntlet.reference.formats.bolt.reader import Reader, read_metas
from support.bolt_files import Changes, Contents, MemoryFile, after_a_crash, contents, new_file


@pytest.mark.parametrize("page_bytes", [1024, 4096, 16384])
@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("commits", [25, pytest.param(60, marks=pytest.mark.nightly)])
def test_commits_follow_a_model(seed: int, page_bytes: int, commits: int) -> None:
    """Small pages make deep trees."""
    changes = Changes(seed)
    file, database = new_file(page_bytes)
    before: Contents = {}
    for number in range(commits):
        file.carry_out(database.commit(changes.next()))
        assert contents(file.data) == changes.model, f"commit {number}"
        newest, older = read_metas(file.read)
        assert newest.txid == older.txid + 1
        last = Reader(file.read, older)
        assert {name: dict(last.pairs(name)) for name in last.buckets} == before
        assert not last.damage
        before = deepcopy(changes.model)
        assert database.size == newest.end * page_bytes == len(file.data)
        if number % 20 == 19:
            database = Database(file.read)


@pytest.mark.parametrize("seed", range(3))
def test_no_branch_has_a_single_child(seed: int) -> None:
    """bbolt's own check lets one pass, and bbolt ends the process when it has to merge it."""
    changes = Changes(seed)
    file, database = new_file(1024)
    branches = 0
    for _ in range(100):
        file.carry_out(database.commit(changes.next()))
        reader = Reader(file.read)
        for tree in reader.buckets.values():
            for page in (page for level in tree.levels[1:] for page in level.pages):
                _, kind, elements, _ = HEADER.unpack(file.read(page * 1024, HEADER.size))
                assert kind == BRANCH
                assert elements > 1
                branches += 1
    assert branches > 100


def test_space_is_used_again() -> None:
    """A bucket that is written over and over does not make the file longer, and a page is free or reached."""
    file, database = new_file()
    for number in range(300):
        batch = {"key": {b"%d" % key: b"%d" % number * 100 for key in range(100)}}
        file.carry_out(database.commit(batch))
    assert len(file.data) < 100 * 4096
    reached = sum(Reader(file.read).used)
    assert database.size_in_use == reached * 4096


@pytest.mark.parametrize("seed", range(2))
def test_a_crash_leaves_the_state_before_or_after(seed: int) -> None:
    """The power goes after every single write; of what was not synced, some sectors are there."""
    changes, chance = Changes(seed), random.Random(seed)
    file, database = new_file()
    file.carry_out(database.commit(changes.next()))
    images = 0
    for _ in range(25):
        durable, old = bytes(file.data), deepcopy(changes.model)
        commit = database.commit(changes.next())
        for written in range(1, len(commit.pages) + 1):
            for image in after_a_crash(durable, commit.pages[:written], chance):
                assert contents(image) == old
                images += 1
        for write in commit.pages:
            file.write(write)
        for image in after_a_crash(bytes(file.data), [commit.meta], chance):
            assert contents(image) in (old, changes.model)
            images += 1
        file.write(commit.meta)
        # The sector of the newest meta page rots: the one before counts, and is whole.
        rotten = MemoryFile(file.data)
        rotten.write(Write(commit.meta.offset + 40, b"\xff\0\xff"))
        assert contents(rotten.data) == old
    assert images > 250


def test_the_crash_test_bites() -> None:
    """Without the sync between the pages and the meta page a crash may lose everything."""
    changes, chance = Changes(1), random.Random(1)
    file, database = new_file()
    bad = 0
    for _ in range(30):
        durable = bytes(file.data)
        commit = database.commit(changes.next())
        for image in after_a_crash(durable, [*commit.pages, commit.meta], chance):
            try:
                contents(image)
            except CorruptFileError:
                bad += 1
        file.carry_out(commit)
    assert bad


def test_a_pinned_state_stays() -> None:
    """Each reader gets the file as it was when it began, however many commits come between; and the file does
    not keep what none of them needs."""
    changes, chance = Changes(7), random.Random(7)
    file, database = new_file()
    readers = []
    largest = 0
    for _ in range(300):
        file.carry_out(database.commit(changes.next()))
        largest = max(largest, database.size_in_use)
        if chance.random() < 0.1:
            readers.append((database.pin(), bytearray(), deepcopy(changes.model)))
        for reader in list(readers):
            pin, data, model = reader
            data += pin.read(len(data), 8192)
            if len(data) == pin.size:
                assert contents(data) == model
                assert len(read_metas(MemoryFile(data).read)) == 2
                pin.release()
                readers.remove(reader)
    assert database.size < 12 * largest


def test_damage_is_named_and_the_rest_is_read() -> None:
    file, database = new_file()
    pairs: dict[bytes, bytes | None] = {b"%06d" % number: bytes(100) for number in range(2000)}
    file.carry_out(database.commit({"key": pairs, "meta": {b"a": b"b"}}))
    leaf = Reader(file.read).buckets["key"].levels[0]
    lost = leaf.pages[5]
    file.write(Write(lost * 4096, b"\xff" * 10))
    reader = Reader(file.read)
    (damage,) = reader.damage
    assert (damage.page, damage.bucket) == (lost, "key")
    assert (damage.start, damage.end) == (leaf.keys[5], leaf.keys[6])
    found = dict(reader.pairs("key"))
    assert found == {key: value for key, value in pairs.items() if not damage.start <= key < damage.end}
    with pytest.raises(CorruptFileError, match=f"page {lost}: it says that it is page"):
        Database(file.read)
    file.data[:8192] = bytes(8192)
    with pytest.raises(CorruptFileError, match="neither"):
        Reader(file.read)


def test_a_file_cut_off_anywhere_is_no_crash() -> None:
    changes = Changes(3)
    file, database = new_file()
    for _ in range(20):
        file.carry_out(database.commit(changes.next()))
    for size in range(0, len(file.data), 1500):
        with pytest.raises(CorruptFileError):
            contents(file.data[:size])


@pytest.mark.parametrize("stride", [7, pytest.param(1, marks=pytest.mark.nightly)])
def test_a_flipped_bit_changes_nothing_or_is_noticed(stride: int) -> None:
    """Seed 710095. Bits behind the meta pages, which have bbolt's own checksum. A stride of 7 reaches every
    byte."""
    size = 1024
    data = bytearray(empty_file(size))

    def read(offset: int, length: int) -> bytes:
        return bytes(data[offset : offset + length])

    contents = {"inline": {b"a": b"b"}, "key": {b"k1": b"v" * 300, b"k2": b"w" * 300, b"k3": b"x" * 1100}}
    commit = Database(read).commit(contents)
    for offset, written in [*commit.pages, commit.meta]:
        data[offset : offset + len(written)] = written
    for bit in range(2 * size * 8, len(data) * 8, stride):
        data[bit >> 3] ^= 1 << (bit & 7)
        reader = Reader(read)
        found = {name: dict(reader.pairs(name)) for name in reader.buckets}
        assert reader.damage or found == contents, f"byte {bit >> 3}, bit {bit & 7}"
        data[bit >> 3] ^= 1 << (bit & 7)


def test_a_value_that_looks_like_a_checksum_is_no_damage() -> None:
    """bbolt may fill a page to its end with what a client gave it."""
    value = sealed(b"v", 1024 - len(encode_leaf([(b"k", b"")])))
    assert not is_altered(encode_leaf([(b"k", value)]))

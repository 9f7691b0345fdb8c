"""The key index: generations, reads at a revision, and what a compaction keeps."""

from __future__ import annotations

import pytest
from gauntlet.reference.mvcc import revision
from gauntlet.reference.mvcc.keyindex import CREATED, PAIR, VERSION, KeyIndex

# A history is written as changes in order: a number is a put at that revision, a negative one a tombstone.
# Lives: 2..6, 8..9 (created and deleted again), 12 on.
LIVES = [2, 4, -6, 8, -9, 12, 15]


def change(index: KeyIndex, main: int, sub: int = 0, key: bytes = b"k") -> None:
    """The key stands for the pair."""
    last = index.current(key)
    if main < 0:
        index.add(key, (revision.tombstone_of(-main, sub), 0, 0, key))
    elif last is None:
        index.add(key, (revision.key_of(main, sub), main, 1, key))
    else:
        index.add(key, (revision.key_of(main, sub), last[CREATED], last[VERSION] + 1, key))


def index_of(changes: list[int]) -> KeyIndex:
    index = KeyIndex()
    for main in changes:
        change(index, main)
    return index


def at(index: KeyIndex, main: int) -> tuple[int, int, int] | None:
    """(mod revision, create revision, version) at a revision."""
    found, count = index.read(b"k", b"", revision.bound_after(main), 0)
    assert count == len(found)
    return next(((revision.main_of(rev), created, version) for rev, created, version, _ in found), None)


def stored(index: KeyIndex) -> list[int]:
    """The revisions that the index still knows."""
    return [revision.main_of(rev) for rev, *_ in index.history(b"k")]


@pytest.mark.parametrize(
    ("main", "expected"),
    [
        (1, None),
        (2, (2, 2, 1)),
        (3, (2, 2, 1)),
        (4, (4, 2, 2)),
        (5, (4, 2, 2)),
        (6, None),
        (7, None),
        (8, (8, 8, 1)),
        (9, None),
        (11, None),
        (12, (12, 12, 1)),
        (14, (12, 12, 1)),
        (15, (15, 12, 2)),
        (99, (15, 12, 2)),
    ],
)
def test_reads_at_a_revision(main: int, expected: tuple[int, int, int] | None) -> None:
    assert at(index_of(LIVES), main) == expected


COMPACTIONS = [
    # at, what stays in the index, what a hash at that revision counts at or before it
    (1, [2, 4, 6, 8, 9, 12, 15], None),
    (2, [2, 4, 6, 8, 9, 12, 15], 2),
    (3, [2, 4, 6, 8, 9, 12, 15], 2),
    (4, [4, 6, 8, 9, 12, 15], 4),
    (5, [4, 6, 8, 9, 12, 15], 4),
    (6, [6, 8, 9, 12, 15], None),
    (7, [8, 9, 12, 15], None),
    (8, [8, 9, 12, 15], 8),
    (9, [9, 12, 15], None),
    (10, [12, 15], None),
    (12, [12, 15], 12),
    (14, [12, 15], 12),
    (15, [15], 15),
    (20, [15], 15),
]


@pytest.mark.parametrize(("main", "left", "hashed"), COMPACTIONS)
def test_what_a_compaction_keeps(main: int, left: list[int], hashed: int | None) -> None:
    index = index_of(LIVES)
    before = {later: at(index, later) for later in range(main, 25)}
    kept = index.kept_for_hash(b"k", main)
    assert (None if kept is None else revision.main_of(kept)) == hashed
    oldest = index.compact(b"k", main)
    assert stored(index) == left
    assert revision.main_of(oldest) == left[0]
    assert {later: at(index, later) for later in range(main, 25)} == before
    assert index.compact(b"k", main) == oldest


def test_a_key_without_generations_leaves_the_index() -> None:
    index = index_of([2, -3])
    assert index.live_keys(b"a", b"z") == []
    index.compact(b"k", 3)
    assert stored(index) == [3]  # a watch from 3 on still has to see the delete
    index.compact(b"k", 4)
    assert not index.history(b"k")
    change(index, 9)
    assert at(index, 9) == (9, 9, 1)
    assert len(index) == 1


def test_a_long_history() -> None:
    index = index_of(list(range(2, 100)))
    assert all(at(index, main) == (main, 2, main - 1) for main in range(2, 100))
    for main in (10, 95):
        index.compact(b"k", main)
        assert stored(index) == list(range(main, 100))


def test_put_and_delete_in_one_revision() -> None:
    index = KeyIndex()
    change(index, 5, 0)
    change(index, -5, 1)
    assert at(index, 5) is None
    change(index, 5, 2)
    assert at(index, 5) == (5, 5, 1)
    index.compact(b"k", 5)
    assert at(index, 5) == (5, 5, 1)


def test_compacting_at_a_delete_and_put_of_one_revision_keeps_the_put() -> None:
    """Upstream 3.7.1 deletes the put from its database here, and crashes at the next read."""
    index = index_of([2])
    change(index, -3, 0)
    change(index, 3, 1)
    assert index.compact(b"k", 3) == revision.tombstone_of(3, 0)
    assert at(index, 3) == (3, 3, 1)


def test_restoring_from_the_middle_of_a_generation() -> None:
    changes = [
        (revision.key_of(10), b"k", 4, 7),
        (revision.tombstone_of(11), b"gone", 0, 0),
        (revision.key_of(12), b"k", 4, 8),
        (revision.tombstone_of(13), b"k", 0, 0),
        (revision.key_of(14), b"k", 14, 1),
    ]
    index = KeyIndex((key, (rev, created, version, key)) for rev, key, created, version in changes)
    assert at(index, 10) == (10, 4, 7)
    assert at(index, 12) == (12, 4, 8)
    assert at(index, 13) is None
    assert at(index, 14) == (14, 14, 1)
    assert index.live_keys(b"\x00", b"\x00") == [b"k"]


@pytest.mark.parametrize(
    ("key", "end", "now", "then"),
    [
        (b"b", b"", [b"b"], [b"b"]),
        (b"c", b"", [], [b"c"]),
        (b"x", b"", [], []),
        (b"a", b"c", [b"a", b"b"], [b"a", b"b"]),
        (b"a", b"d", [b"a", b"b"], [b"a", b"b", b"c"]),
        (b"b", b"\x00", [b"b", b"d"], [b"b", b"c"]),
        (b"\x00", b"\x00", [b"a", b"b", b"d"], [b"a", b"b", b"c"]),
        (b"c", b"a", [], []),
        (b"b", b"b", [], []),
    ],
)
def test_ranges_now_and_then(key: bytes, end: bytes, now: list[bytes], then: list[bytes]) -> None:
    index = KeyIndex()
    for main, name in enumerate([b"a", b"b", b"c"], 2):
        change(index, main, key=name)
    change(index, -5, key=b"c")
    change(index, 6, key=b"d")
    assert index.live_keys(key, end) == now
    assert index.count(key, end) == len(now)
    for bound, keys in ((b"", now), (revision.bound_after(6), now), (revision.bound_after(4), then)):
        for limit in (0, 1, 2):
            found, count = index.read(key, end, bound, limit)
            assert ([entry[PAIR] for entry in found], count) == (keys[: limit or None], len(keys))
            assert index.first(key, end, bound, limit) == found

"""Comparisons of ranges: what each key by itself would say, and no key is looked at twice."""

from __future__ import annotations

from random import Random
from typing import Any

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.backend import MemoryBackend
from gauntlet.reference.mvcc import compares, long_reads, operations
from gauntlet.reference.mvcc.decoded import Compare
from gauntlet.reference.mvcc.store import Past, Store
from gauntlet.reference.steps import finished

FIELDS = ("version", "create_revision", "mod_revision", "value", "lease")


def filled(source: Random, keys: int) -> Store:
    store = Store(MemoryBackend())
    for _ in range(3 * keys):
        key = b"k%03d" % source.randrange(keys)
        store.put(key, b"%d" % source.randrange(3), source.randrange(3))
    return store


def some_compare(source: Random, keys: int) -> pb.Compare:
    target = source.choice((0, 0, 1, 2, 3, 4, 9))
    wanted: dict[str, Any] = {}
    if target < len(FIELDS):
        number = source.choice((0, 1, 2, source.randrange(3 * keys)))
        wanted[FIELDS[target]] = b"%d" % number if target == 3 else number
    start = b"k%03d" % source.randrange(keys)
    end = source.choice((b"\0", b"k%03d" % source.randrange(keys), start + b"\0", b"k", b"z"))
    return pb.Compare(
        key=source.choice((start, start, b"\0")),
        range_end=end,
        target=target,
        result=source.choice((0, 1, 2, 3, 7)),
        **wanted,
    )


def of_each_key(store: Store, compare: pb.Compare) -> bool:
    """The rule, as it is documented."""
    keys = [found.key for found in store.range(compare.key, compare.range_end).kvs]
    alone = pb.Compare()
    alone.CopyFrom(compare)
    alone.range_end = b""
    verdicts = []
    for alone.key in keys or [b"nobody"]:
        verdicts.append(operations.holds(store, Compare.of(alone)))
    return all(verdicts)


@pytest.mark.parametrize("seed", range(10))
def test_a_range_is_compared_key_by_key(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(long_reads, "STEP", 3)
    source = Random(seed)
    keys = source.choice((1, 7, 60))
    store = filled(source, keys)
    asked = [some_compare(source, keys) for _ in range(source.choice((1, 3, 200)))]
    judged = finished(compares.judge(Past(store), map(Compare.of, asked)))
    assert [judged[Compare.of(each)] for each in asked] == [of_each_key(store, each) for each in asked]
    assert len(set(judged.values())) == 2 or len(asked) < 200


def test_each_key_is_looked_at_once(monkeypatch: pytest.MonkeyPatch) -> None:
    store = filled(Random(1), 100)
    seen: list[bytes] = []
    read = Past.range

    def counted(self: Past, key: bytes, end: bytes, *more: Any) -> Any:
        found = read(self, key, end, *more)
        seen.extend(kv.key for kv in found.kvs)
        return found

    monkeypatch.setattr(Past, "range", counted)
    asked = [pb.Compare(key=b"k%03d" % n, range_end=b"\0", result="GREATER") for n in range(0, 90, 3)]
    finished(compares.judge(Past(store), map(Compare.of, asked)))
    assert seen == sorted(set(seen))
    assert len(seen) == store.index.count(b"k000", b"\0")

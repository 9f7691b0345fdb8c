"""The store at every revision."""

from __future__ import annotations

import random

import pytest
from gauntlet.checkers.etcd.calls import KV
from gauntlet.checkers.model.state import Change
from gauntlet.checkers.timeline.store import Store


@pytest.mark.parametrize(
    "seed", [0, 1, 2, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(3, 10))]
)
def test_a_wide_range_holds_what_each_of_its_keys_does(seed: int) -> None:
    """Read at any revision, in any order, while revisions come and are taken back."""
    rng = random.Random(seed)
    keys = sorted(b"%d" % number for number in range(200))
    store = Store(1, [KV(key, b"", 1, 1, 1, 0) for key in rng.sample(keys, 20)])
    for _ in range(600):
        revision = store.last + 1
        kvs = (KV(key, rng.randbytes(2), 1, revision, 1, 0) for key in rng.sample(keys, rng.randint(1, 3)))
        store.take(revision, [Change(kv.key, rng.choice([kv, None])) for kv in kvs])
        if rng.random() < 0.05:
            store.back(max(1, store.last - rng.randint(1, 4)))
        start, end = rng.choice([(b"0", b"9"), (b"1", b"2"), (b"15", b"7")])
        at = max(1, store.last - rng.choice([0, 0, 1, 5, 300]))
        due = [kv for key in keys if start <= key < end and (kv := store.get(key, at)) is not None]
        assert store.range(start, end, at) == due

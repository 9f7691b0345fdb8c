"""A bucket holds what a dictionary would, in order, and its copies stay as they were."""

from __future__ import annotations

from random import Random

import pytest
from gauntlet.reference import bucket
from gauntlet.reference.bucket import Bucket


@pytest.mark.parametrize(
    "seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.nightly) for seed in range(2, 5))]
)
def test_buckets_and_their_copies_against_dictionaries(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(bucket, "CHUNK", 6)
    random = Random(seed)
    first = {b"%03d" % number: b"first" for number in range(10, 200, 3)}
    both = [(Bucket(first.items()), first)]
    for step in range(4000):
        ours, model = random.choice(both[-2:])
        key, end = (b"%03d" % random.randrange(200) for _ in range(2))
        if step % 500 == 0:
            both.append((ours.copy(), dict(model)))
        if random.random() < (0.9 if step < 1500 else 0.05):
            model[key] = b"%d" % step
            ours.put(key, model[key])
        else:
            assert (ours.delete(key) < 0) == (model.pop(key, None) is not None)
        assert (ours.get(end), len(ours)) == (model.get(end), len(model))
        limit = random.choice((0, 1, 12))
        within = [pair for pair in sorted(model.items()) if key <= pair[0] < end]
        assert ours.range(key, end, limit) == within[: limit or None]
    for ours, model in both:
        assert list(ours.pairs()) == ours.range(b"", b"", 0) == sorted(model.items())

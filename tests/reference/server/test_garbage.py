"""A member frees cycles however long they have lived, and does not go through its store again and again."""

from __future__ import annotations

import gc
import weakref
from collections.abc import Iterator

import pytest
from gauntlet.reference.server.garbage import GROWTH, LATEST, Collector


class Cycle:
    def __init__(self) -> None:
        self.me = self


@pytest.fixture(autouse=True)
def as_before() -> Iterator[None]:
    thresholds = gc.get_threshold()
    yield
    gc.unfreeze()
    gc.set_threshold(*thresholds)


def test_old_garbage_is_freed_while_the_store_stays_below_its_largest_size() -> None:
    now = [0.0]
    collector = Collector(lambda: now[0], 3 * GROWTH)
    for stored in (0, 3 * GROWTH, 0):
        cycle = Cycle()
        alive = weakref.ref(cycle)
        now[0] += LATEST
        collector.look(stored, busy=True)
        del cycle
        now[0] += LATEST
        collector.look(stored, busy=True)
        assert alive() is None


def test_what_the_store_has_grown_by_is_not_looked_at_again() -> None:
    collector = Collector(lambda: 0.0, 0)
    keys = [b"key"]
    assert any(each is keys for each in gc.get_objects())
    collector.look(GROWTH, busy=False)
    assert not any(each is keys for each in gc.get_objects())


def test_the_store_of_a_snapshot_is_set_aside_in_place_of_the_old_one() -> None:
    old = Cycle()
    alive = weakref.ref(old)
    collector = Collector(lambda: 0.0, GROWTH)
    del old
    keys = [b"key"]
    collector.replaced(GROWTH)
    collector.look(GROWTH, busy=False)
    assert alive() is None
    assert not any(each is keys for each in gc.get_objects())

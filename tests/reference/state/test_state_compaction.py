"""A compaction through the log: what it leaves to later steps, and what not."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.reference.steps import finished

MakeReplica = Callable[..., Any]


def filled(replica: MakeReplica, puts: int, batch: int) -> Any:
    state = replica(compaction_batch=batch)
    for number in range(puts):
        state.put(b"k%d" % (number % 3))
    return state


def compact(state: Any, revision: int) -> None:
    assert state.apply(compaction=pb.CompactionRequest(revision=revision)).error is None


def test_a_small_compaction_is_over_when_it_is_answered(replica: MakeReplica) -> None:
    state = filled(replica, 10, batch=1000)
    compact(state, 5)
    assert not state.machine.store.compactions
    compact(state, 7)
    # So the second knows every change since the first, and its hash is kept.
    result = finished(state.machine.store.hash_kv(7))
    assert (result.compact_revision, result.hash_revision) == (5, 7)


@pytest.mark.parametrize("batch", [1, 2, 3, 4, 7])
def test_a_large_one_goes_on_in_steps(replica: MakeReplica, batch: int) -> None:
    state, at_once = filled(replica, 40, batch), filled(replica, 40, batch=1000)
    compact(state, 30)
    compact(at_once, 30)
    assert state.machine.store.compactions
    steps = 0
    while state.machine.store.compactions:
        state.machine.compact_some()
        steps += 1
    assert steps >= 29 // batch  # the revisions 2 to 30
    assert finished(state.machine.store.hash_kv(30)).hash == finished(at_once.machine.store.hash_kv(30)).hash
    assert state.machine.backend.sizes() == at_once.machine.backend.sizes()


def test_a_snapshot_is_taken_over_with_its_compaction_under_way(replica: MakeReplica) -> None:
    """Whoever gets the data of a snapshot goes on where the sender was, and gives up its own compaction."""
    sender, at_once, taker = (filled(replica, puts, batch) for puts, batch in ((40, 5), (40, 1000), (7, 5)))
    compact(taker, 6)
    (given_up,) = taker.machine.store.compactions
    compact(sender, 30)
    compact(at_once, 30)
    taker.install(sender)
    assert given_up.done
    assert taker.machine.applied_index == sender.machine.applied_index
    while taker.machine.store.compactions:
        taker.machine.compact_some()
    assert finished(taker.machine.store.hash_kv(0)).hash == finished(at_once.machine.store.hash_kv(0)).hash
    assert taker.machine.backend.count("key") == at_once.machine.backend.count("key")


def test_a_compaction_at_zero_does_not_hide_the_present_hash(replica: MakeReplica) -> None:
    state = filled(replica, 10, batch=1000)
    before = finished(state.machine.store.hash_kv(0))
    compact(state, 0)
    assert finished(state.machine.store.hash_kv(0)).hash == before.hash

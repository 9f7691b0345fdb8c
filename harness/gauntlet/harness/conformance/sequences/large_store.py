"""Steps that build and test a store larger than etcd's internal batch sizes, as of etcd 3.7."""

from __future__ import annotations

from collections.abc import Iterator
from random import Random
from typing import Final

from gauntlet.harness.conformance.sequences.random_values import LONG_TTL
from gauntlet.harness.conformance.sequences.steps import COMPACTED, NOW, Step, Wait, call, watch
from gauntlet.workloads.client import compare, put

RECORDS: Final = 10_000
"""etcd's batch size in records for defragmenting, for loading the index at a start, and for backend commits.

A compaction removes 1,000 at a time, and RangeStream begins with 10.
"""
REVISIONS: Final = 1000  # that a watcher which is behind gets at a time
WATCHERS: Final = 512  # that catch up at a time
NEEDS_DEFAULTS: Final = ("quota-backend-bytes", "compaction-batch-limit")
"""The etcd flags that must keep their defaults for the sequence with a large store.

With a low quota the store cannot be filled, and in small batches its compaction takes minutes.
"""
_PUTS_IN_A_TXN: Final = 125
_BEGIN, _END, _BUSY = b"z/", b"z0", b"z-busy"
_CATCH_UP_SECONDS: Final = 0.4


def fill(random: Random, lease: int) -> Iterator[list[Step]]:
    """Yields groups of writes that fill the store with keys in random order. Every tenth key has a lease.

    The keys without a lease alone exceed one of etcd's batches.
    """
    yield [call("Lease/LeaseGrant", ID=lease, TTL=LONG_TTL), call("KV/Put", key=_BUSY)]
    yield [call("KV/Compact", revision=NOW)]
    numbers = list(range(RECORDS * 10 // 9 + random.randrange(10, 300)))
    random.shuffle(numbers)
    for start in range(0, len(numbers), _PUTS_IN_A_TXN):
        puts = [
            put(b"%b%d" % (_BEGIN, number), b"%d" % (number % 7), lease=0 if number % 10 else lease)
            for number in numbers[start : start + _PUTS_IN_A_TXN]
        ]
        yield [call("KV/Txn", success=puts)]
    for _ in range(REVISIONS // 50):
        yield [call("KV/Put", key=_BUSY, value=b"%d" % random.randrange(10**6)) for _ in range(51)]


def read(lease: int) -> list[Step]:
    """Returns steps that read every live record, and watch every revision of the frequently written key.

    They end with a write, whose event would prove that a missing earlier event was lost.
    """
    everything = {"key": _BEGIN, "range_end": _END}
    return [
        call("KV/Range", **everything),
        call("KV/Range", **everything, count_only=True),
        call("KV/Range", **everything, limit=3, sort_target="MOD", sort_order="DESCEND"),
        call("KV/Txn", compare=[compare(_BEGIN, "mod", "<", NOW - REVISIONS - 25, _END)]),
        call("Lease/LeaseTimeToLive", ID=lease, keys=True),
        watch(key=_BUSY, start_revision=COMPACTED),
        Wait(_CATCH_UP_SECONDS),
        call("KV/Put", key=_BUSY),
    ]


def stream() -> list[Step]:
    return [call("KV/RangeStream", key=_BEGIN, range_end=_BEGIN + b"3")]


def crowd() -> list[Step]:
    """Returns steps that create more unsynced watchers than etcd catches up in one batch."""
    key = _BUSY + b"/crowd"
    watchers = [watch(key=key, start_revision=NOW)] * (WATCHERS + 8)
    return [call("KV/Put", key=key), *watchers, Wait(_CATCH_UP_SECONDS), call("KV/Put", key=key)]


def discard(lease: int) -> Iterator[list[Step]]:
    """Yields groups of steps that delete much of the large store and then compact it.

    They revoke `lease` and delete a large range. The compaction is still running when its response arrives.
    """
    yield [call("Lease/LeaseRevoke", ID=lease)]
    yield [call("KV/DeleteRange", key=b"z", range_end=b"zz")]
    yield [call("KV/Put", key=_BUSY), call("KV/Compact", revision=NOW)]

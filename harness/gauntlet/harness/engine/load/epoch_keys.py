"""Manages the keys of workloads that restart in each epoch, below a new prefix each time.

Old keys are kept while they fit a budget; beyond that, a sample is kept. They are read between any two
epochs, so a key that disappears without an event is noticed however long ago it was written.
"""

from __future__ import annotations

import re
import zlib
from collections import Counter
from collections.abc import Iterator, Sequence
from contextlib import suppress
from itertools import groupby
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import Avoided, Client

KEPT_KEYS: Final = 2000
KEPT_BYTES: Final = 500_000
_EPOCH: Final = "e"  # before its number, in keys
_NEIGHBOURS: Final = 8  # keys of one directory that are kept together, so that few deletes remove the rest


def epoch_prefix(prefix: str, number: int) -> str:
    """Returns the key prefix of the epoch with this number, which is 0 for a run without epochs."""
    return f"{prefix}/{_EPOCH}{number}" if number else prefix


async def make_room(client: Client, store: pb.RangeResponse, prefix: str, compact: bool) -> None:
    """Keeps the store small in a long run, by deleting surplus keys from its earlier parts (epochs).

    `store` is a read of the keys, and `prefix` is the run's key prefix. Old keys are kept up to a fixed
    number and size. With `compact`, the store is then compacted. Errors are ignored, because the deletion is
    repeated after the next epoch.
    """
    with suppress(RpcError, Avoided):
        for begin, end in surplus(store.kvs, prefix):
            await client.delete(begin, end)
        if compact:
            await client.compact(store.header.revision)


def surplus(kvs: Sequence[Any], prefix: str) -> Iterator[tuple[bytes, bytes]]:
    """Yields the key ranges to delete so that the keys from a long run's earlier parts (epochs) stay within a
    fixed number and size.

    `kvs` has all key-value pairs in key order, and `prefix` is the run's key prefix. Which keys are kept does
    not depend on their age, and every directory (a key up to its last slash) keeps a few before any keeps
    many.
    """
    ours = re.compile(re.escape(f"{prefix}/{_EPOCH}".encode()) + rb"\d+/").match
    before: Counter[bytes] = Counter()

    def rank(kv: Any) -> tuple[int, int]:
        directory = kv.key.rpartition(b"/")[0]
        before[directory] += 1
        return (before[directory] - 1) // _NEIGHBOURS, zlib.crc32(directory)

    doomed, keys, size = set(), 0, 0
    for kv in sorted((kv for kv in kvs if ours(kv.key)), key=rank):
        if keys < KEPT_KEYS and size + kv.ByteSize() <= KEPT_BYTES:
            keys, size = keys + 1, size + kv.ByteSize()
        else:
            doomed.add(kv.key)

    def doomed_epoch(key: bytes) -> bytes | None:
        """Groups neighbouring keys into ranges to delete: returns None for a key that is kept, and otherwise
        the key prefix of the part of the run (epoch) that wrote it.

        A deleted range must stay within one epoch, because the new epoch's keys may sort between two old
        ones.
        """
        return found[0] if key in doomed and (found := ours(key)) else None

    for goes, run in groupby((kv.key for kv in kvs), doomed_epoch):
        if goes:
            together = list(run)
            yield together[0], together[-1] + b"\0"

"""The keys of workloads that start again in each epoch, below a prefix of its own.

Old keys stay while they fit a budget; beyond that, a sample does. Every border reads them, so a key that goes
without an event is noticed however long ago it was written.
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
    """number: 0 for a run without epochs."""
    return f"{prefix}/{_EPOCH}{number}" if number else prefix


async def make_room(client: Client, store: pb.RangeResponse, prefix: str, compact: bool) -> None:
    """Deletes the keys that earlier epochs left beyond the budget. What fails now, the next border does."""
    with suppress(RpcError, Avoided):
        for begin, end in surplus(store.kvs, prefix):
            await client.delete(begin, end)
        if compact:
            await client.compact(store.header.revision)


def surplus(kvs: Sequence[Any], prefix: str) -> Iterator[tuple[bytes, bytes]]:
    """Ranges of the keys to delete, among all pairs in the order of their keys. Which stay does not depend on
    their age, and every directory has a few before any has many."""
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
        """A range stays within one epoch's keys: those that the new one writes may sort between two."""
        return found[0] if key in doomed and (found := ours(key)) else None

    for goes, run in groupby((kv.key for kv in kvs), doomed_epoch):
        if goes:
            together = list(run)
            yield together[0], together[-1] + b"\0"

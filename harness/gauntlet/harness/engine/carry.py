"""What one epoch of a long run hands on to the next: the whole store, at one revision.

An epoch ends with a read of all keys at every member, which its checks hold against its history. The next
history begins with that response, and its store watch with the revision after it. So no revision lies between
two epochs, and a key that goes without an event is noticed however long ago it was written.

Each epoch writes below a prefix of its own. Old keys stay while they fit a budget; beyond that, a sample
does.
"""

from __future__ import annotations

import asyncio
import re
import zlib
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import groupby
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages.plain import plain
from gauntlet.harness.engine.aftermath import READ_ATTEMPTS
from gauntlet.harness.engine.recorder import Recorder
from gauntlet.workloads.client import Avoided, Client

KEPT_KEYS: Final = 2000
KEPT_BYTES: Final = 500_000
READ_SECONDS: Final = 15.0
_EPOCH: Final = "e"  # before its number, in keys
_NEIGHBOURS: Final = 8  # keys of one directory that are kept together, so that few deletes remove the rest


def epoch_prefix(prefix: str, number: int) -> str:
    return f"{prefix}/{_EPOCH}{number}"


@dataclass(frozen=True, slots=True)
class Carried:
    """The response of `member` to `request`. `as_root`: whether clients have to log in. `later`: a write that
    followed it in its epoch."""

    member: str
    request: pb.RangeRequest
    response: pb.RangeResponse
    as_root: bool
    later: pb.TxnRequest | None = None

    @property
    def revision(self) -> int:
        return int(self.response.header.revision)

    def record(self, recorder: Recorder, client: int) -> None:
        """As the first lines of a history."""
        about = {"client": client, "member": self.member, "call_ns": 0, "return_ns": 0, "carried": True}
        read = {"rpc": "KV/Range", "request": plain(self.request), "response": plain(self.response)}
        recorder.write({"id": recorder.number(), **about, **read, "outcome": "ok"})
        if self.later is not None:
            write = {"rpc": "KV/Txn", "request": plain(self.later), "outcome": "unknown"}
            recorder.write({"id": recorder.number(), **about, **write})

    async def make_room(self, client: Client, prefix: str, compact: bool) -> None:
        """Deletes the keys that earlier epochs left beyond the budget. What fails now, the next epoch
        does."""
        with suppress(RpcError, Avoided):
            for begin, end in surplus(self.response.kvs, prefix):
                await client.delete(begin, end)
            if compact:
                await client.compact(self.revision)


async def read_store(
    clients: Mapping[str, Client], scope: tuple[bytes, bytes], as_root: bool
) -> Carried | None:
    """Asks every member. None if none responds."""
    request = pb.RangeRequest(key=scope[0], range_end=scope[1])

    async def ask(member: str) -> Carried | None:
        for _ in range(READ_ATTEMPTS):
            with suppress(RpcError, Avoided):
                response = await clients[member].call("KV/Range", request, timeout=READ_SECONDS)
                return Carried(member, request, response, as_root)
        return None

    read = filter(None, await asyncio.gather(*map(ask, clients)))
    return max(read, key=lambda each: each.revision, default=None)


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
    for goes, run in groupby((kv.key for kv in kvs), doomed.__contains__):
        if goes:
            together = list(run)
            yield together[0], together[-1] + b"\0"

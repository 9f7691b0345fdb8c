"""Simple probes for stale reads, for stores that may lack some of etcd's calls or behave differently in them.

They follow the rules of chase.py, but make only one kind of test: they write a unique value, and immediately
read its key at the other members. So a stale response shows in its value alone.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from contextlib import suppress
from typing import Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.workloads.chase import Chase, Chaser
from gauntlet.workloads.client import Avoided, compare, get, put

MOST_READS: Final = 8  # that one probe has in flight at one member


class PlainChaser(Chaser):
    """A probe that writes a fresh value at one member, and reads it at once at all others."""

    async def begin(self) -> None:
        await super().begin()
        self._revisions: dict[str, int] = defaultdict(int)  # at which each key was last seen to change
        self._being_written: set[str] = set()
        self._reads: Counter[str] = Counter()  # in flight, by member

    def _next_chase(self) -> Chase:
        return self._write_and_read

    async def _write_and_read(self) -> None:
        """Writes a unique value at this probe's member and, if that succeeds, reads the key at all other
        members.

        A key has one write at a time, so that the probe's own writes never conflict.
        """
        key = self._a_key()
        if key in self._being_written or not self._probing.plain_writes:
            return
        self._being_written.add(key)
        try:
            is_written = await self._write(key)
        finally:
            self._being_written.remove(key)
        if is_written:
            for member in self._other_than(self._home):
                if self._reads[member] < MOST_READS:
                    self._tasks.create_task(self._read_key(member, key))

    async def _write(self, key: str) -> bool:
        """Writes a unique value to `key` by a put or a txn, and returns whether it was written."""
        writes = self._probing.plain_writes
        rpc = writes[0]
        try:
            if rpc == "KV/Txn":
                return await self._update(key)
            await self._at(self._home, lambda etcd: etcd.put(key, self.fresh()))
        except RpcError as error:
            if error.code is Code.UNIMPLEMENTED and rpc in writes:
                writes.remove(rpc)
            raise
        return True

    async def _update(self, key: str) -> bool:
        """Writes `key` in a txn that compares its mod revision, as Kubernetes' API server does.

        Returns whether the comparison held.
        """
        unchanged, write = compare(key, "mod", "=", self._revisions[key]), put(key, self.fresh())
        response = await self._at(self._home, lambda etcd: etcd.txn([unchanged], [write], [get(key)]))
        found = (kv.mod_revision for part in response.responses for kv in part.response_range.kvs)
        self._revisions[key] = response.header.revision if response.succeeded else next(found, 0)
        return response.succeeded

    async def _read_key(self, member: str, key: str) -> None:
        self._reads[member] += 1
        try:
            with suppress(RpcError, TimeoutError, Avoided):  # the history has the error
                await self._at(member, lambda etcd: etcd.range(key))
        finally:
            self._reads[member] -= 1

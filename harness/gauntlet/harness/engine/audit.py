"""The look at a member after an episode: all that it knows is read before anything overwrites it.

The checks judge what it says. The audit itself only notices when members are plainly out of step, so that the
run can end with the episode that did the damage.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from typing import Any, Final

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.engine.clients import ClientPool
from gauntlet.harness.engine.durable_state import DurableState
from gauntlet.harness.engine.load import Load
from gauntlet.harness.engine.prepare import PreparedRun
from gauntlet.workloads.client import Avoided, Client
from gauntlet.workloads.watch_group import watching

MOST_KEYS: Final = 200  # that are read
MOST_REPLAYED: Final = 300  # revisions
TRIED_KEYS: Final = 4  # of each workload, by each user


class Audit:
    """scope: the keys that the run may touch."""

    def __init__(
        self,
        run: PreparedRun,
        load: Load,
        clients: ClientPool,
        durable: DurableState,
        scope: tuple[bytes, bytes],
    ) -> None:
        self._load, self._pool, self._durable, self._scope = load, clients, durable, scope
        self._key = f"{run.prefix}/audit"
        self._whole = run.target.whole and not run.plan.profile
        self._hashes = self._whole and not run.plan.confined
        self._clients = {member: self._connect(member) for member in run.target.members}
        self._guests: dict[str, Client] = {}  # who log in as one user after the other
        self._newest = self._oldest = 1
        self.found_damage = False
        self.is_complete = True  # whether every call of the latest audit has succeeded

    def _connect(self, member: str) -> Client:
        self._load.hidden.append((client := self._pool.connect(member)).number)
        return client

    def note(self, line: Mapping[str, Any]) -> None:
        """Gets every line of the history."""
        if header := line.get("response", {}).get("header") if "rpc" in line else None:
            self._newest = max(self._newest, int(header.get("revision", 0)))

    @contextmanager
    def _noting_failures(self) -> Iterator[None]:
        try:
            yield
        except Avoided:
            pass
        except (RpcError, TimeoutError):
            self.is_complete = False

    async def read(self, member: str) -> None:
        """Writes nothing."""
        etcd, acknowledged = self._clients[member], self._newest
        self.is_complete = True
        with self._noting_failures():
            if not self._whole:
                await self._load.writers[0].finish(etcd)
                return
            self.found_damage |= (
                await etcd.range(*self._scope, limit=MOST_KEYS)
            ).header.revision < acknowledged
            await self._read_as_each_user(member)

    async def _read_as_each_user(self, member: str) -> None:
        keys = [key for load in self._load.writers if load.makes_users for key in load.keys[:TRIED_KEYS]]
        for user, password in self._pool.users:
            if member not in self._guests:
                self._guests[member] = self._connect(member)
            self._guests[member].be(user, password)
            for key in keys:
                with suppress(RpcError):
                    await self._guests[member].range(key)

    async def finish(self, member: str) -> None:
        """Its history, up to one more write; what it keeps beside its keys; and the hashes of all members."""
        etcd = self._clients[member]
        with self._noting_failures():
            if self._whole:
                await self._compare()
                await self._replay(etcd)
                await self._durable.read(etcd)
                await self._compare()

    async def _replay(self, etcd: Client) -> None:
        start = max(self._oldest, self._newest - MOST_REPLAYED) if self._hashes else self._newest
        async with watching(etcd) as group:
            await group.add(*self._scope, start_revision=start)
            await group.reach((await etcd.put(self._key, str(self._newest))).header.revision)

    async def _compare(self) -> None:
        async def state(etcd: Client, revision: int) -> tuple[int, int]:
            response = await etcd.call("Maintenance/HashKV", pb.HashKVRequest(revision=revision))
            return response.compact_revision, response.hash

        if not self._hashes:
            return
        acknowledged, clients = self._newest, list(self._clients.values())
        reads = await asyncio.gather(*(etcd.range(self._key) for etcd in clients), return_exceptions=True)
        seen = [read for read in reads if isinstance(read, pb.RangeResponse)]
        self.found_damage |= any(read.header.revision < acknowledged for read in seen)
        self.found_damage |= len({kv.mod_revision for read in seen for kv in read.kvs}) > 1
        revision = min((read.header.revision for read in seen), default=0)
        states = await asyncio.gather(*(state(etcd, revision) for etcd in clients), return_exceptions=True)
        hashes = {found for found in states if isinstance(found, tuple)}
        self.found_damage |= len(hashes) > len(dict(hashes))
        self._oldest = max([self._oldest, *dict(hashes)])

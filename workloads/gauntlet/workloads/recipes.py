"""The two ways to a lock or to leadership: etcd's services, and the recipe that its Go client carries out
itself, with txns and watches. Both make the same keys, so contenders of both kinds stand in one queue.

The recipe (package `concurrency` of etcd's client):
1. Put the key `name/lease`, unless it is there. Its create revision is the token.
2. While there is an older key below the name, watch the youngest of them until it is deleted.
3. For a lock, read the own key: it may have gone with its lease meanwhile.

Each of its calls is in the history, and so is what they mean together (`gauntlet.checkers.lock.records`).
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import v3electionpb, v3lockpb
from gauntlet.workloads.client import Avoided, Client, compare, delete, get, put

PATIENCE: Final = 10.0  # seconds that a contender waits for its turn
LONG_TTL: Final = 60  # seconds; a key with such a lease keeps the others waiting to the end of most runs
RECIPE: Final = "recipe"


async def revoke_abandoned(etcd: Client, lease: int) -> None:
    """Takes out of the queue what a failed step may have left there. Fails only if a retry could help."""
    try:
        await etcd.revoke(lease)
    except Avoided:
        pass
    except RpcError as error:
        if error.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED):
            raise


@dataclass(slots=True)
class Contender:
    """One lease under one name. `token` is 0 until it has had its turn."""

    etcd: Client
    name: str
    lease: int
    token: int = 0

    @property
    def key(self) -> str:
        return f"{self.name}/{self.lease:x}"

    @property
    def holds(self) -> pb.Compare:
        """What fences a write."""
        return compare(self.key, "create", "=", self.token)


class ByService(Contender):
    async def lock(self) -> bool:
        """False if its lease was over when its turn came."""
        wanted = v3lockpb.LockRequest(name=self.name.encode(), lease=self.lease)
        held = await self.etcd.call("Lock/Lock", wanted, timeout=PATIENCE)
        for own in (await self.etcd.range(held.key)).kvs:
            self.token = own.create_revision
        return bool(self.token)

    async def unlock(self) -> None:
        await self.etcd.call("Lock/Unlock", v3lockpb.UnlockRequest(key=self.key.encode()))

    async def campaign(self, value: str) -> None:
        request = v3electionpb.CampaignRequest(
            name=self.name.encode(), lease=self.lease, value=value.encode()
        )
        self.token = (await self.etcd.call("Election/Campaign", request, timeout=PATIENCE)).leader.rev

    async def proclaim(self, value: str) -> None:
        request = v3electionpb.ProclaimRequest(leader=self._leader(), value=value.encode())
        await self.etcd.call("Election/Proclaim", request)

    async def resign(self) -> None:
        await self.etcd.call("Election/Resign", v3electionpb.ResignRequest(leader=self._leader()))

    def _leader(self) -> v3electionpb.LeaderKey:
        return v3electionpb.LeaderKey(
            name=self.name.encode(), key=self.key.encode(), rev=self.token, lease=self.lease
        )


class ByRecipe(Contender):
    async def lock(self) -> bool:
        """False if its lease was over when its turn came."""
        async with self.etcd.operation(RECIPE, self.name, "lock", self.lease) as done:
            await self._wait_for_its_turn("")
            own = await self.etcd.range(self.key)
            done.happened = bool(own.kvs)
            done.answer = [own.header.revision, self.key, self.token]
        return done.happened

    async def unlock(self) -> None:
        async with self.etcd.operation(RECIPE, self.name, "unlock", self.key) as done:
            done.answer = [(await self.etcd.delete(self.key)).header.revision]

    async def campaign(self, value: str) -> None:
        async with self.etcd.operation(RECIPE, self.name, "campaign", self.lease, value) as done:
            done.answer = [await self._wait_for_its_turn(value), self.key, self.token]

    async def proclaim(self, value: str) -> None:
        async with self.etcd.operation(RECIPE, self.name, "proclaim", self.key, self.token, value) as done:
            answer = await self.etcd.txn([self.holds], [put(self.key, value, lease=self.lease)])
            done.happened, done.answer = answer.succeeded, [answer.header.revision]

    async def resign(self) -> None:
        async with self.etcd.operation(RECIPE, self.name, "resign", self.key, self.token) as done:
            done.answer = [(await self.etcd.txn([self.holds], [delete(self.key)])).header.revision]

    async def _wait_for_its_turn(self, value: str) -> int:
        """Steps 1 and 2; gives the revision of the first. Who gives up leaves the queue."""
        deadline = asyncio.get_running_loop().time() + PATIENCE
        absent = compare(self.key, "create", "=", 0)
        made = await self.etcd.txn([absent], [put(self.key, value, lease=self.lease)], [get(self.key)])
        self.token = made.header.revision
        for own in made.responses[0].response_range.kvs:
            self.token = own.create_revision
        try:
            while (ahead := await self._youngest_ahead()).kvs:
                await self._deleted(ahead.kvs[0].key, ahead.header.revision, deadline)
        except (RpcError, TimeoutError):
            with suppress(RpcError):
                await self.etcd.delete(self.key)
            raise
        return made.header.revision

    async def _youngest_ahead(self) -> pb.RangeResponse:
        order = {"sort_target": pb.RangeRequest.CREATE, "sort_order": pb.RangeRequest.DESCEND}
        return await self.etcd.range(
            f"{self.name}/", f"{self.name}0", limit=1, max_create_revision=self.token - 1, **order
        )

    async def _deleted(self, key: bytes, revision: int, deadline: float) -> None:
        """Also returns when the watch ends. TimeoutError."""
        now = asyncio.get_running_loop().time
        if now() >= deadline:
            raise TimeoutError
        create = pb.WatchCreateRequest(key=key, start_revision=revision)
        stream = await self.etcd.open("Watch/Watch", pb.WatchRequest(create_request=create))
        try:
            while (told := await stream.receive(max(0.0, deadline - now()))) is not None:
                if told.canceled or any(event.type == event.DELETE for event in told.events):
                    return
        finally:
            await stream.close()

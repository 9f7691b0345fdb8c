"""The two ways to acquire a lock or leadership: etcd's services, and the client-side recipe of its Go client.

The recipe uses txns and watches. Both ways create the same keys, so contenders of both kinds share one queue.

The recipe (package `concurrency` of etcd's client):

1. Put the key `name/lease`, unless it exists. Its create revision is the fencing token.
2. While there is an older key below the name, watch the newest such key until it is deleted.
3. For a lock, read the contender's own key, which may have expired with its lease meanwhile.

The history records each call, and also the operation that they form (`gauntlet.checkers.lock.records`).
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
    """Revokes `lease`, to remove a key that a failed step may have left in a lock's or an election's queue.

    Raises RpcError only if a retry could help.
    """
    try:
        await etcd.revoke(lease)
    except Avoided:
        pass
    except RpcError as error:
        if error.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED):
            raise


@dataclass(slots=True)
class Contender:
    """A client that competes with one lease for the lock or election `name`.

    `token` is its fencing token, the create revision of its key. It is 0 until the contender has had its
    turn.
    """

    etcd: Client
    name: str
    lease: int
    token: int = 0

    @property
    def key(self) -> str:
        return f"{self.name}/{self.lease:x}"

    @property
    def holds(self) -> pb.Compare:
        """The txn comparison that fences a write: it holds while this contender's key has its original create
        revision.
        """
        return compare(self.key, "create", "=", self.token)


class ByService(Contender):
    async def lock(self) -> bool:
        """Acquires the lock through etcd's Lock service. Returns False if the lease had ended by then."""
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
        """Acquires the lock with the Go client's recipe. Returns False if the lease had ended by then."""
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
        """Puts this contender's key with `value`, then waits until all older keys of the lock or election are
        gone.

        Returns the revision of the txn that put the key. If the wait fails or times out, it deletes the key
        to leave the queue.
        """
        deadline = asyncio.get_running_loop().time() + PATIENCE
        absent = compare(self.key, "create", "=", 0)
        made = await self.etcd.txn([absent], [put(self.key, value, lease=self.lease)], [get(self.key)])
        self.token = made.header.revision
        for own in made.responses[0].response_range.kvs:
            self.token = own.create_revision
        try:
            while (ahead := await self._youngest_ahead()).kvs:
                await self._deleted(ahead.kvs[0].key, ahead.header.revision, deadline)
        except RpcError, TimeoutError:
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
        """Watches `key` from `revision` until it is deleted or the watch ends.

        Raises TimeoutError at `deadline`.
        """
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

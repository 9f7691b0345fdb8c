"""Multiplexes the lease keep-alives of many clients onto a few streams to the member.

Rules:
1. Clients with the same credentials share one stream, because a member checks who may renew a lease.
2. Renewals are sent in rounds. All requests for a lease that arrive during one round become one request of
   the next. So a client's response always comes from a renewal made after its request, and it can rely on the
   TTL.
3. No lease is renewed unless a client asks.
4. A member ends the stream at the first renewal that it refuses. That error goes to the clients that renewed
   this lease, and the other renewals are resent on a new stream. A renewal whose connection was lost is
   resent once.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from gauntlet.api.errors import KNOWN, Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.client_connection import ClientStream, Metadata
from gauntlet.proxy.calls import Client
from gauntlet.proxy.cluster import Cluster
from gauntlet.proxy.tasks import Tasks

KEEP_ALIVE = "/etcdserverpb.Lease/LeaseKeepAlive"

Round = dict[int, asyncio.Future[bytes | RpcError]]


class KeepAlives:
    def __init__(self, cluster: Cluster, tasks: Tasks) -> None:
        self._cluster = cluster
        self._tasks = tasks
        self._renewers: dict[Metadata, Renewer] = {}

    async def serve(self, client: Client) -> None:
        renewer = self._renewers.get(client.metadata)
        if renewer is None:
            renewer = self._renewers[client.metadata] = Renewer(self._cluster, client.metadata, self._tasks)
        renewer.clients += 1
        try:
            while (request := await client.receive()) is not None:
                client.stream.send(await renewer.renew(request.ID))
        finally:
            renewer.clients -= 1
            if not renewer.clients:
                self._renewers.pop(client.metadata).close()


class Renewer:
    """Renews leases over one keep-alive stream to the member, shared by clients with the same credentials."""

    def __init__(self, cluster: Cluster, metadata: Metadata, tasks: Tasks) -> None:
        self.clients = 0
        self._cluster = cluster
        self._metadata = metadata
        self._stream: ClientStream | None = None
        self._next: Round = {}
        self._asked = asyncio.Event()
        self._task = tasks.start(self._run())

    async def renew(self, lease: int) -> bytes:
        """Renews `lease` in the next round.

        Returns the encoded LeaseKeepAliveResponse, or raises RpcError.
        """
        if lease not in self._next:
            self._next[lease] = asyncio.get_running_loop().create_future()
            self._asked.set()
        answer = await asyncio.shield(self._next[lease])
        if isinstance(answer, RpcError):
            raise answer.fresh()
        return answer

    def close(self) -> None:
        self._task.cancel()
        if self._stream is not None:
            self._stream.cancel()

    async def _run(self) -> None:
        while await self._asked.wait():
            self._asked.clear()
            unanswered, self._next = self._next, {}
            while unanswered:
                reused = self._stream is not None  # it may have ended long ago
                try:
                    await self._send(unanswered)
                except RpcError as error:
                    self._stream = None
                    if error in KNOWN and error.code is not Code.UNAVAILABLE:
                        unanswered.pop(next(iter(unanswered))).set_result(error)
                    elif not reused:
                        while unanswered:
                            unanswered.popitem()[1].set_result(error)

    async def _send(self, unanswered: Round) -> None:
        if self._stream is None:
            self._stream = await self._cluster.stream(KEEP_ALIVE, self._metadata)
        with suppress(RpcError):  # `receive` raises it too
            for lease in unanswered:
                self._stream.post(pb.LeaseKeepAliveRequest(ID=lease).SerializeToString())
        for lease in list(unanswered):
            answer = await self._stream.receive()
            if answer is None:
                raise RpcError(Code.UNAVAILABLE, "the member ended the keep-alive stream")
            unanswered.pop(lease).set_result(answer)

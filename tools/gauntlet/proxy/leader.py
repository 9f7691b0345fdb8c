"""Ends the client streams that require a leader when the member has no leader.

An idle watch or keep-alive stream has no stream of its own to the member. So the proxy opens one empty watch
stream, which also requires a leader, to detect the loss of the leader for all of them.
"""

from __future__ import annotations

import asyncio

from gauntlet.api.errors import NO_LEADER, RpcError
from gauntlet.api.wire.client_connection import RECONNECT_SECONDS
from gauntlet.proxy.calls import REQUIRE_LEADER, Client, Streaming
from gauntlet.proxy.cluster import WATCH, Cluster


class LeaderMonitor:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._clients: set[Client] = set()
        self._needed = asyncio.Event()

    async def guard(self, serve: Streaming, client: Client) -> None:
        """Runs `serve(client)`.

        If the client requires a leader, its stream fails when the member has none.
        """
        if REQUIRE_LEADER in client.metadata:
            self._clients.add(client)
            self._needed.set()
        try:
            await serve(client)
        finally:
            self._clients.discard(client)
            if not self._clients:
                self._needed.clear()

    async def run(self) -> None:
        while await self._needed.wait():
            try:
                stream = await self._cluster.stream(WATCH, (REQUIRE_LEADER,))
                await stream.receive()
            except RpcError as error:
                if error == NO_LEADER:
                    for client in self._clients:
                        client.fail(error)
            await asyncio.sleep(RECONNECT_SECONDS)

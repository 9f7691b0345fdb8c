"""Ends the streams that require a leader when the member has none.

An idle watch or keep-alive stream has no stream of its own at the member. One empty watch stream, which
requires a leader too, stands in for all of them.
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
        """Serves the client, under observation if it asks for that."""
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

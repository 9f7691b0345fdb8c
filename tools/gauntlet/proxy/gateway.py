"""The gateway: passes each TCP connection to one member, unread. TLS is between client and member.

Rules:
1. Of the active endpoints, those of the lowest priority are used: at random by weight, or in turn if none has
   a weight (RFC 2782).
2. An endpoint that cannot be dialed becomes inactive, and the client is connected to the next. An inactive
   endpoint is checked every --retry-delay, and is also tried when no active one accepts a client's
   connection.
3. Neither side is read faster than the other accepts the data. Each direction is closed independently.
"""

from __future__ import annotations

import asyncio
import random
import socket
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing
from itertools import count

from gauntlet.api.srv import Endpoint
from gauntlet.api.wire.listening import open_socket
from gauntlet.api.wire.origin import Origin
from gauntlet.proxy.endpoints import DIAL_SECONDS, as_url, find
from gauntlet.proxy.tasks import Tasks
from gauntlet.reference.server.log import Logger
from gauntlet.reference.server.settings import FlagValues, tls_settings
from gauntlet.reference.server.tls import client_context

CHUNK_BYTES = 64 << 10
ZERO_RETRY_DELAY = 300.0  # seconds that --retry-delay=0 means to etcd
ZERO_WEIGHT = 0.01

Connection = tuple[asyncio.StreamReader, asyncio.StreamWriter]


@asynccontextmanager
async def serving(flags: FlagValues, log: Logger) -> AsyncIterator[None]:
    """Runs a TCP gateway for the duration of the block.

    Raises UsageError for bad flags, and OSError if the listen address is in use.
    """
    tls = tls_settings(FlagValues({"trusted-ca-file": flags.text("trusted-ca-file")}))
    endpoints = await find(flags, "http", client_context(tls.client, tls), log)
    gateway = Gateway(endpoints, log)
    async with Tasks() as tasks:

        def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            tasks.start(gateway.serve((reader, writer))).add_done_callback(lambda _: writer.close())

        listener = open_socket(as_url(flags.text("listen-addr"), "listen-addr"))
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        with closing(await asyncio.start_server(accept, sock=listener)):
            tasks.start(gateway.check_inactive(flags.seconds("retry-delay") or ZERO_RETRY_DELAY))
            log.info("ready to proxy client requests", endpoints=[each.url for each in endpoints])
            yield


class Gateway:
    def __init__(self, endpoints: Sequence[Endpoint], log: Logger) -> None:
        self._endpoints = endpoints
        self._inactive: set[Endpoint] = set()
        self._turns = count()
        self._log = log

    async def serve(self, client: Connection) -> None:
        """Relays a client's connection to a member.

        Returns when the caller should close the client's connection.
        """
        untried = list(self._endpoints)
        while untried:
            endpoint = self._pick([each for each in untried if each not in self._inactive] or untried)
            untried.remove(endpoint)
            if member := await self._dial(endpoint):
                with closing(member[1]):
                    await asyncio.gather(_copy(client, member), _copy(member, client))
                return

    async def check_inactive(self, seconds: float) -> None:
        while True:
            await asyncio.sleep(seconds)
            for endpoint in list(self._inactive):
                if member := await self._dial(endpoint):
                    member[1].close()

    def _pick(self, endpoints: Sequence[Endpoint]) -> Endpoint:
        priority = min(each.priority for each in endpoints)
        best = [each for each in endpoints if each.priority == priority]
        if any(each.weight for each in best):
            return random.choices(best, [each.weight or ZERO_WEIGHT for each in best])[0]
        return best[next(self._turns) % len(best)]

    async def _dial(self, endpoint: Endpoint) -> Connection | None:
        origin = Origin.parse(endpoint.url)
        try:
            async with asyncio.timeout(DIAL_SECONDS):
                if origin.scheme.startswith("unix"):
                    member = await asyncio.open_unix_connection(origin.host)
                else:
                    member = await asyncio.open_connection(origin.host, origin.port)
        except OSError as error:
            if endpoint not in self._inactive:
                self._inactive.add(endpoint)
                self._log.warn(
                    "deactivated endpoint", address=origin.authority, error=str(error) or "timed out"
                )
            return None
        if endpoint in self._inactive:
            self._inactive.remove(endpoint)
            self._log.info("activated", address=origin.authority)
        member[1].get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        return member


async def _copy(source: Connection, destination: Connection) -> None:
    reader, writer = source[0], destination[1]
    try:
        while data := await reader.read(CHUNK_BYTES):
            writer.write(data)
            await writer.drain()
        writer.write_eof()
    except OSError:
        source[1].transport.abort()
        writer.transport.abort()

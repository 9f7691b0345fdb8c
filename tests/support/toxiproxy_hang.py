"""Provokes the real Toxiproxy's deadlock, as examples/toxiproxy-hang does, on a server that `Links` use."""

from __future__ import annotations

import asyncio
import select
import socket
from collections.abc import Awaitable, Callable, Mapping
from contextlib import closing, suppress

from gauntlet.harness.faults import Effect, Fault
from gauntlet.harness.targets.links import CLIENT, Link, Links, Toxic
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.toxiproxy import Toxiproxy, ToxiproxyUnreachable

from support import DEADLINE

HOST = "127.0.0.1"
SLICER = Toxic("slicer", "downstream", {"average_size": 4000, "size_variation": 0, "delay": 0})
LIMIT = Toxic("bandwidth", "downstream", {"rate": 1_000_000})
DELAY = Toxic("latency", "downstream", {"latency": 1, "jitter": 0})
SHORT_TIMEOUT = 1.0  # seconds that a test waits for the request that it hangs


async def deadlock(
    links: Links, name: str, toxics: Mapping[str, Toxic], change: Callable[[Link], Awaitable[object]]
) -> Link:
    """Makes a link with these toxics, by their holders, and fills a connection of it that nobody reads. Then
    it awaits the change, and closes that connection once the change holds the proxy's lock."""
    with socket.create_server((HOST, 0)) as listener, closing(PortPool()) as ports:
        address = f"{HOST}:{listener.getsockname()[1]}"
        link = await links.create(CLIENT, "client", name, address, f"{HOST}:{ports.take()}")
        for holder, toxic in toxics.items():
            await links.poison(holder, [link], [toxic])
        listener.settimeout(DEADLINE)
        with (
            socket.create_connection(link.listen) as client,
            (await asyncio.to_thread(listener.accept))[0] as upstream,
        ):
            await asyncio.to_thread(_fill, upstream, links._api)
            requests = links._api._requests
            usual, requests._timeout = requests._timeout, SHORT_TIMEOUT
            changing = asyncio.ensure_future(change(link))
            try:
                locked = False
                while not (locked or changing.done()):
                    locked = await asyncio.to_thread(_is_locked, links._api, link)
            finally:
                requests._timeout = usual  # the request that hangs is under way
                client.close()
                await changing
    return link


def _fill(upstream: socket.socket, api: Toxiproxy) -> None:
    """Sends until the server takes no more, although it has had the time to respond to a request."""
    upstream.settimeout(0.1)
    sent = -1
    while sent:
        sent = 0
        api.version()
        with suppress(TimeoutError):
            while True:
                sent += upstream.send(bytes(1 << 16))


def _is_locked(api: Toxiproxy, link: Link) -> bool:
    """Whether a request about the link stays unanswered while a later one is served: a busy machine would
    delay both."""
    with (
        suppress(OSError, ToxiproxyUnreachable),  # the server is being replaced already
        socket.create_connection((api.host, api.port)) as asking,
        closing(Toxiproxy(api.host, api.port, DEADLINE)) as other,
    ):
        asking.sendall(f"GET /proxies/{link.name} HTTP/1.0\r\n\r\n".encode())
        for _ in range(2):
            other.version()
            if select.select([asking], [], [], 0.1)[0]:
                return False
        return True
    return False


class Deadlock(Fault):
    """Heals a sliced link so that Toxiproxy deadlocks. It excuses nothing itself."""

    kind = "client"
    needs = "network"
    causes = (Effect.REQUESTS,)

    async def start(self) -> None:
        await super().start()
        links = self.target.links
        await deadlock(links, self.id, {self.id: SLICER}, lambda _link: links.release(self.id))

    async def took_effect(self) -> bool:
        return True

    async def heal(self) -> None:
        await self.target.links.release(self.id)

    def words(self) -> str:
        return "a sliced link healed"

"""Regularly reads a store's oldest available revision, in runs where other clients may compact.

Each successful read is recorded, and gives an upper bound on the compacted revision. So the checks still
detect a false "compacted" error (`gauntlet.checkers.timeline.compactions`).
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable
from typing import Final

from gauntlet.api.errors import COMPACTED, RpcError
from gauntlet.workloads.client import Client

EVERY: Final = 0.25  # seconds


class CompactionProbe:
    def __init__(self, clients: Iterable[Client], key: bytes) -> None:
        self._clients = deque(clients)
        self._key = key
        self._revisions: deque[int] = deque()  # one of each look, as far as they may still be readable

    async def run(self) -> None:
        """Reads the oldest available revision at regular intervals, until cancelled."""
        while True:
            await asyncio.sleep(EVERY)
            await self.look()

    async def look(self) -> None:
        """Reads at the oldest remembered revision that is not compacted, and remembers the current revision.

        After any error other than "compacted", the next call uses another member.
        """
        revisions, skipped = self._revisions, 1
        while True:
            try:
                response = await self._clients[0].range(self._key, revision=revisions[0] if revisions else 0)
            except RpcError as error:
                if error != COMPACTED or not revisions:
                    self._clients.rotate()
                    return
                for _ in range(min(skipped, len(revisions))):
                    revisions.popleft()
                skipped *= 2
            else:
                revisions.append(response.header.revision)
                return

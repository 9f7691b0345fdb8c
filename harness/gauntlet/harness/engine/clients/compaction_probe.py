"""Recorded reads of the oldest revision that a store still has, for runs in which others may compact.

Each one that succeeds shows how far the store was compacted at most, so that a false claim of a compaction is
still found (`gauntlet.checkers.timeline.compactions`).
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
        """Reads at the oldest revision that it has noted and that is not compacted, and notes the current
        revision.

        After any other error than a compaction, the next call uses another member.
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

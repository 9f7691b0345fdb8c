"""Alternates between benchmark targets in the way that release 0.4.0 did. This is used only for comparisons
with that release's baselines.

Outside its turns, a target's members and load generators are suspended, and its clock is paused. Requests
stay in flight. The members' timers and disks go on meanwhile, so a stall looks shorter than it is, and a
member may react to the time that it has missed.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from itertools import cycle
from typing import Final

import psutil
from gauntlet.harness.bench.pausable_clock import Clock
from gauntlet.harness.tools.cancel_safe_asyncio import ended, raise_errors

SHORTEST_TURN: Final = 0.2  # seconds; etcd commits its database every 0.1
RESPONSES_PER_TURN: Final = 20
LONGEST_SUSPENSION: Final = 0.8  # seconds; less than the default election timeout


@dataclass(frozen=True)
class Participant:
    """The member and load generator processes of one benchmark target, which are suspended and resumed
    together with its measurement clock.
    """

    processes: Collection[psutil.Process]
    clock: Clock

    def suspend(self) -> None:
        for process in self.processes:
            with suppress(psutil.NoSuchProcess):
                process.suspend()
        self.clock.pause()

    def resume(self) -> None:
        self.clock.resume()
        for process in self.processes:
            with suppress(psutil.NoSuchProcess):
                process.resume()


def turn_seconds(response_seconds: Sequence[float]) -> float | None:
    """Returns how long each target runs before the next gets its turn, given each target's response time
    without load.

    Returns None if they cannot alternate, because each would be suspended for too long.
    """
    seconds = max(SHORTEST_TURN, RESPONSES_PER_TURN * max(response_seconds, default=0.0))
    if seconds * (len(response_seconds) - 1) > LONGEST_SUSPENSION:
        return None
    return seconds


@asynccontextmanager
async def alternating(participants: Sequence[Participant], seconds: float) -> AsyncIterator[None]:
    """Runs one participant at a time during the block, for `seconds` each, and suspends the others. All are
    resumed when the block ends, even on an error.
    """

    async def rotate() -> None:
        for participant in cycle(participants):
            participant.resume()
            await asyncio.sleep(seconds)
            participant.suspend()

    if len(participants) < 2:
        yield
        return
    rotation = asyncio.create_task(rotate())
    try:
        for participant in participants:
            participant.suspend()
        yield
        raise_errors([rotation])
    finally:
        rotation.cancel()
        for participant in participants:
            participant.resume()
        await ended(rotation)

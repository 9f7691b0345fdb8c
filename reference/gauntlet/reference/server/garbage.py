"""When a member's process looks for cyclic garbage. That stops everything, for up to a microsecond an object.

Rules:

- The code, and the store that was read at the start, are never looked at.
- Requests live until they are applied, so a busy member mostly finds live ones: it waits for MANY new
  objects. A member that has time looks as soon as there are FEW, and nobody notices.
- What has survived is looked at again only when the process has grown by a quarter. That takes the longer the
  more keys were added since the start, and is of no use while memory does not grow.
"""

from __future__ import annotations

import asyncio
import gc
import resource
from collections.abc import Callable

FEW, MANY = 1000, 50_000
GROWTH = 1.25
INTERVAL = 0.05  # seconds
_NEVER = 1 << 30


def collect_garbage(busy: Callable[[], bool]) -> None:
    """From now on, for as long as the running loop lives."""
    loop = asyncio.get_running_loop()

    def look(allowed: float) -> None:
        if (peak := _peak_memory()) > allowed:
            gc.collect()
            allowed = GROWTH * peak
        elif gc.get_count()[0] > FEW and not busy():
            gc.collect(1)
        loop.call_later(INTERVAL, look, allowed)

    gc.freeze()
    gc.set_threshold(MANY, 5, _NEVER)
    gc.enable()
    look(GROWTH * _peak_memory())


def _peak_memory() -> int:
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss

"""When a member's process looks for cyclic garbage. That stops everything, for up to a microsecond an object.

Rules:

- Requests live until they are applied, so a busy member mostly finds live ones: it waits for MANY new
  objects. A member that has time looks as soon as there are FEW, and nobody notices.
- What has survived is looked at again now and then, for a thousandth of the time.
- The code and the store are no garbage, and going through a million keys takes a fifth of a second. So all
  that lives is set aside: at the start, and whenever the store is larger by GROWTH than it ever was.
  Cycles among that, such as the transports of open connections, are not freed; the quota bounds how often.
- The one exception follows a large snapshot from the leader: then everything is looked at once.
- Protobuf returns all free memory to the system now and then, in the middle of a request: 16 ms for 260 MB.
  So there is never much of it. What a shrinking log leaves is returned as soon as it is SHRUNK bytes.
"""

from __future__ import annotations

import gc
from collections.abc import Callable

from gauntlet.api.memory import return_free_memory

FEW, MANY = 1000, 50_000  # objects
GROWTH = 10_000  # revisions
SHRUNK = 4 << 20
INTERVAL = 0.05  # seconds between two looks
SOONEST, LATEST = 5.0, 60.0  # seconds between two full collections
_NEVER = 1 << 30


class Collector:
    """Takes over from Python's own schedule. `stored`: the revisions in the store."""

    def __init__(self, clock: Callable[[], float], stored: int) -> None:
        self._clock = clock
        self._set_aside = stored
        self._longest_log = 0  # since memory was last returned
        self._full_at = clock() + SOONEST
        if stored > FEW:
            # The collector forgets a tuple only after those in it, and never one that was set aside unseen.
            gc.collect(0)
        gc.freeze()
        gc.set_threshold(MANY, 5, _NEVER)
        gc.enable()

    def replaced(self, stored: int) -> None:
        """A leader's store has taken the place of the one that was set aside."""
        if stored >= GROWTH:
            gc.unfreeze()
            self._set_aside = 0

    def follow_log(self, growth: int) -> None:
        """To be called every INTERVAL, with the bytes that the log in memory has gained since the start."""
        if growth <= self._longest_log - SHRUNK:
            return_free_memory()
            self._longest_log = growth
        self._longest_log = max(self._longest_log, growth)

    def look(self, stored: int, busy: bool) -> None:
        """To be called every INTERVAL."""
        now = self._clock()
        grown = stored >= self._set_aside + GROWTH
        if grown or now >= self._full_at:
            gc.collect()
            self._full_at = now + min(LATEST, max(SOONEST, 1000 * (self._clock() - now)))
            if grown:
                gc.freeze()
                self._set_aside = stored
        elif gc.get_count()[0] > FEW and not busy:
            gc.collect(0)
            gc.collect(1)  # forgets the tuples whose tuples the first look has forgotten

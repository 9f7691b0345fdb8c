"""Schedules a member's cyclic garbage collections, which pause it for up to a microsecond per object.

Rules:
- Requests live until they are applied, so a busy member would mostly find live objects: it waits for MANY new
  objects. An idle member collects as soon as there are FEW, when the pause goes unnoticed.
- Full collections of the surviving objects take a thousandth of the time.
- The code and the store are not garbage, and traversing a million keys takes a fifth of a second. So all live
  objects are frozen (`gc.freeze`): at startup, and whenever the store is larger by GROWTH than it ever was.
  Cycles among them, such as the transports of open connections, are not freed; the quota bounds how often
  that happens.
- The one exception follows a large snapshot from the leader: then all objects are examined one time.
- Protobuf occasionally returns all free memory to the system in the middle of a request: 16 ms for 260 MB. To
  keep free memory small, what a shrinking log releases is returned as soon as it reaches SHRUNK bytes.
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
    """Runs garbage collections in place of Python's own schedule. `stored` counts the store's revisions."""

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
        """Lets Python's garbage collector examine all objects again after a large snapshot has replaced the
        store.

        The old store was exempt from collections (`gc.freeze`). `stored` is the number of revisions in the
        new store.
        """
        if stored >= GROWTH:
            gc.unfreeze()
            self._set_aside = 0

    def follow_log(self, growth: int) -> None:
        """Returns free memory to the system once the in-memory raft log has shrunk by SHRUNK bytes.

        Call it every INTERVAL, with the bytes that the log has gained since startup.
        """
        if growth <= self._longest_log - SHRUNK:
            return_free_memory()
            self._longest_log = growth
        self._longest_log = max(self._longest_log, growth)

    def look(self, stored: int, busy: bool) -> None:
        """Runs a garbage collection if one is due.

        Call it every INTERVAL, with the store's count of revisions.
        """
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

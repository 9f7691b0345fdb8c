"""Decides when to compact automatically, in the two modes of --auto-compaction-mode. It reads no clock.

Rules (etcd's v3compactor):

- Periodic, with period P: ten times within P, or within an hour where P is longer, the revision is sampled.
  Once P has passed, the store is compacted at the revision of P ago; from then on every P, at most every
  hour. A compaction that failed is tried again at the next sample. Nothing is done where the revision did not
  move.
- By revision, keeping R: every five minutes at the present revision less R, if that moved.
- Only a leader compacts; the other members keep sampling.
"""

from __future__ import annotations

from typing import Protocol

HOUR = 3600.0
NOTES = 10
REVISION_INTERVAL = 300.0


class Compactor(Protocol):
    interval: float
    """Seconds between two calls of `due`."""

    def due(self, now: float, revision: int, leads: bool) -> int | None:
        """Returns the revision to compact at, or None if no compaction is due."""

    def compacted(self, now: float, revision: int) -> None:
        """Records that the compaction at `revision` succeeded, or had been done already."""


class Periodic:
    """The periodic mode of automatic compaction, which keeps `period` seconds of history.

    Times are in seconds; the constructor's `now` is when the compactor starts.
    """

    def __init__(self, period: float, now: float) -> None:
        within = min(period, HOUR)
        self.interval = within / NOTES
        self._period = period
        self._wait = period
        self._kept = int(period / self.interval + 1e-9) + 1
        self._notes: list[int] = []
        self._last_success = now
        self._last_revision = 0

    def due(self, now: float, revision: int, leads: bool) -> int | None:
        oldest = self._notes[0] if self._notes else None
        self._notes.append(revision)
        del self._notes[: -self._kept]
        if oldest is None or not leads or oldest == self._last_revision:
            return None
        # Timers may be early by less than a clock's tick.
        if now - self._last_success < self._wait - 1e-3:
            return None
        self._wait = min(self._period, HOUR)
        return oldest

    def compacted(self, now: float, revision: int) -> None:
        self._last_revision = revision
        self._last_success = now


class ByRevision:
    interval = REVISION_INTERVAL

    def __init__(self, retention: int) -> None:
        self._retention = retention
        self._last_revision = 0

    def due(self, now: float, revision: int, leads: bool) -> int | None:
        at = revision - self._retention
        return at if leads and at > 0 and at != self._last_revision else None

    def compacted(self, now: float, revision: int) -> None:
        self._last_revision = revision

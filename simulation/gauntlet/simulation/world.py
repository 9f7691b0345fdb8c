"""The core of the simulator: the virtual clock, the queue of future events, and seeded randomness.

Rules:
1. Time is a whole number of nanoseconds. It jumps from one event to the next, so waiting costs nothing.
2. Events of the same moment run in the order in which they were scheduled. The event loops that they woke
   then run, in the order in which they were woken.
3. All randomness comes from the seed, with a separate stream for each purpose, so that an extra draw from one
   stream does not affect the others.
4. Everything that could distinguish two runs is recorded (what arrives, what is written), and `digest` is its
   hash. So equal digests mean equal runs.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable
from hashlib import blake2b
from random import Random
from typing import Any

SECOND = 1_000_000_000
NOTES = 1000  # that are hashed together
EPOCH = 1_767_225_600.0  # the wall clocks' 0: 2026-01-01, in seconds since 1970


class World:
    def __init__(self, seed: int) -> None:
        self.seed = seed
        self.now = 0
        self.happened = 0  # events so far
        self._later: list[tuple[int, int, Callable[..., object], tuple[Any, ...]]] = []
        self.checkpoints: list[tuple[float, str]] = []  # seconds, and the digest by then
        self._number = 0
        self._turns: deque[Callable[[], None]] = deque()
        self._hash = blake2b(digest_size=16)
        self._notes: list[bytes] = []  # not yet hashed

    def random(self, purpose: str) -> Random:
        return Random(f"{self.seed}:{purpose}")

    @property
    def seconds(self) -> float:
        return self.now / SECOND

    # What will happen.

    def at(self, moment: int, happen: Callable[..., object], *arguments: Any) -> None:
        """Schedules `happen(*arguments)` for the simulated time `moment` (ns), which must not be in the
        past.
        """
        self._number += 1
        heapq.heappush(self._later, (moment, self._number, happen, arguments))

    def after(self, delay: int, happen: Callable[..., object], *arguments: Any) -> None:
        self.at(self.now + delay, happen, *arguments)

    def soon(self, turn: Callable[[], None]) -> None:
        """Schedules `turn` for the current simulated moment, after all other events of that moment."""
        self._turns.append(turn)

    def run(self, until: int | None, enough: Callable[[], object]) -> None:
        """Runs events in order until `enough()` is true, the time `until` is reached, or no events are left.

        `until` is in ns, and events at exactly that time still run.
        """
        later, turns, pop = self._later, self._turns, heapq.heappop
        while not enough():
            if turns:
                turns.popleft()()
                continue
            if not later or (until is not None and later[0][0] > until):
                if until is not None and until > self.now:
                    self.now = until
                return
            moment = self.now = later[0][0]
            while later and later[0][0] == moment:
                _, _, happen, arguments = pop(later)
                self.happened += 1
                happen(*arguments)

    # What has happened.

    def note(self, what: bytes) -> None:
        """Adds `what`, with the current simulated time, to the hash that identifies the run (`digest`)."""
        notes = self._notes
        notes += (b"%d:%d:" % (self.now, len(what)), what)
        if len(notes) > NOTES:
            self._hash.update(b"".join(notes))
            notes.clear()
            self.checkpoints.append((self.seconds, self._hash.hexdigest()[:8]))

    @property
    def digest(self) -> str:
        self._hash.update(b"".join(self._notes))
        self._notes.clear()
        return self._hash.hexdigest()

"""Limits the time that each turn (iteration) of the event loop spends on clients' requests. PURE.

Rules:
- All work for clients draws on one budget: SHARE seconds a turn. So peers, the disk and timers are served
  every few hundredths of a second, whatever the client load.
- The budget is given out in slices of SLICE seconds. Long work calls `begin`, checks now and then whether the
  slice is `spent`, and queues the remainder with `later`, first in, first out.
- Small requests do not wait behind large ones: work that waits for its first slice has its own queue, apart
  from that of work which continues.
- Queued work comes first in the next turn, but each queue gets no more than LEFT_OVER seconds: the rest is
  for new input. This keeps turns short for a put, which takes several from the socket to the disk, the other
  members and back.
- Long slices make large batches, which cost least. But a client that sends one request at a time waits for
  every one of those turns. For FAVOR seconds after such a request (`favor`), all durations but SHARE are
  multiplied by BRIEF.
- An exception ends only the work that raised it, and is reported.

In simulated time work takes no time, so one slice does all there is to do.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from functools import partial
from math import inf

SHARE = 0.02
LEFT_OVER = 0.004
SLICE = 0.002
FAVOR = 0.05
BRIEF = 0.15

Work = Callable[[], None]


def _nothing_later(_: Work) -> None:
    """Does nothing. This is the default `call_soon`: without a clock, no work is left for a later turn."""


def _raise(error: Exception) -> None:
    raise error


class Turns:
    """The time budget for client work in each turn of the event loop, with queues for deferred work.

    `clock` returns seconds, `call_soon` schedules a callback for the loop's next turn, and `report` gets
    unexpected exceptions.
    """

    __slots__ = ("_begun", "_call_soon", "_clock", "_end", "_favor_until", "_until", "_waiting", "report")

    def __init__(
        self,
        clock: Callable[[], float] = lambda: 0.0,
        call_soon: Callable[[Work], object] = _nothing_later,
        report: Callable[[Exception], None] = _raise,
    ) -> None:
        """Creates the limit on how long each iteration of the event loop works on clients' requests.

        With the default clock no time passes, so all work runs at once.
        """
        self._clock = clock
        self._call_soon = call_soon
        self._end: float | None = None  # of this turn's budget; None before anybody has asked
        self._until = inf  # the end of the piece under way
        self._favor_until = -inf
        self._waiting: deque[Work] = deque()  # for a first piece
        self._begun: deque[Work] = deque()
        self.report = report

    def begin(self) -> bool:
        """Starts a time slice and returns True, or returns False if this turn's time budget is used up."""
        now = self._clock()
        end = self._end
        if end is None:
            self._end = now + SHARE
            self._call_soon(self._next)
        elif now >= end:
            return False
        self._until = now + (SLICE * BRIEF if now < self._favor_until else SLICE)
        return True

    def favor(self) -> None:
        """Makes the event loop work in shorter time slices for the next FAVOR seconds, to lower the latency
        of a client that is waiting for a single small request.
        """
        self._favor_until = self._clock() + FAVOR

    def spent(self) -> bool:
        """Returns whether the current time slice is used up."""
        return self._clock() >= self._until

    def later(self, work: Work, *, begun: bool = False) -> None:
        """Queues `work` to run in a time slice of a later turn of the event loop.

        `begun` means that it continues work which has already had a slice. Such work has a separate queue.
        """
        (self._begun if begun else self._waiting).append(work)
        if self._end is None:
            self.begin()

    def run(self, steps: Iterator[object]) -> None:
        """Iterates over `steps`: at once as far as the time budget allows, and the rest in later turns of the
        loop.
        """
        until = self._until
        if self.begin():
            self._advance(steps)
            self._until = min(until, self._until)  # a piece that this is part of gets no longer by it
        else:
            self.later(partial(self._advance, steps))

    def _advance(self, steps: Iterator[object]) -> None:
        try:
            for _ in steps:
                if self.spent():
                    self.later(partial(self._advance, steps), begun=True)
                    return
        except Exception as error:  # the node goes on, whatever was wrong with one request
            self.report(error)

    def _next(self) -> None:
        """Starts a new turn of the event loop: resets the time budget and runs queued work."""
        self._end = None
        for waiting in (self._waiting, self._begun):
            if waiting:
                self._catch_up(waiting)

    def _catch_up(self, waiting: deque[Work]) -> None:
        now = self._clock()
        end = now + (LEFT_OVER * BRIEF if now < self._favor_until else LEFT_OVER)
        for _ in range(len(waiting)):
            self.begin()
            work = waiting.popleft()
            try:
                work()
            except Exception as error:  # the others are not to blame
                self.report(error)
            if self._clock() >= end:
                return

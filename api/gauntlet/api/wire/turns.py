"""What one turn of the event loop may do for clients, and what waits for the next. PURE.

Rules:

- Everything that clients make the server do draws on one budget: SHARE seconds a turn. So peers, the disk and
  the clock are heard every few hundredths of a second, whatever clients ask for.
- It is given out in pieces of SLICE seconds. Who has much to do asks `begin`, then now and then whether the
  piece is `spent`, and leaves what remains for `later`, in the order of asking.
- Who asks for little does not stand behind those who ask for much: what waits for its first piece has a queue
  of its own, apart from that of work which goes on.
- What waited comes first in the next turn, but each queue gets no more than LEFT_OVER seconds: the rest is
  for what has just arrived. A put takes several turns from the socket to the disk, the other members and
  back, and all are as short as that.
- Long pieces make large batches, which cost least. But a client that asks for one thing at a time waits for
  every one of those turns. For FAVOR seconds after it has asked (`favor`), all but SHARE is BRIEF times as
  long.
- A piece that raises ends only itself, and is reported.

In simulated time work takes no time: a piece does all there is to do.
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
    """Where no time passes, nothing is left for later."""


def _raise(error: Exception) -> None:
    raise error


class Turns:
    """`clock` in seconds; `call_soon` calls something in the loop's next turn; `report` hears of defects."""

    __slots__ = ("_begun", "_call_soon", "_clock", "_end", "_favor_until", "_until", "_waiting", "report")

    def __init__(
        self,
        clock: Callable[[], float] = lambda: 0.0,
        call_soon: Callable[[Work], object] = _nothing_later,
        report: Callable[[Exception], None] = _raise,
    ) -> None:
        """Without a clock there is one turn, and time for everything."""
        self._clock = clock
        self._call_soon = call_soon
        self._end: float | None = None  # of this turn's budget; None before anybody has asked
        self._until = inf  # the end of the piece under way
        self._favor_until = -inf
        self._waiting: deque[Work] = deque()  # for a first piece
        self._begun: deque[Work] = deque()
        self.report = report

    def begin(self) -> bool:
        """Whether there is time for another piece in this turn."""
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
        """Somebody has asked for little, and waits for it."""
        self._favor_until = self._clock() + FAVOR

    def spent(self) -> bool:
        """Whether the piece under way has had its time."""
        return self._clock() >= self._until

    def later(self, work: Work, *, begun: bool = False) -> None:
        """Calls `work` as a piece of another turn, after everything of its kind that waits already. `begun`:
        it goes on with what has had a piece."""
        (self._begun if begun else self._waiting).append(work)
        if self._end is None:
            self.begin()

    def run(self, steps: Iterator[object]) -> None:
        """Goes through `steps`: at once as far as there is time, and then in later turns."""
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
        """A turn begins."""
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

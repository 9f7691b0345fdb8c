"""Who sends the next request, and from when its time counts. No clock and no socket.

Rules:
1. An open loop plans its operations at an even pace and starts each when its time has come, whatever became
   of those before. Its time counts from the plan: a server that stands still for a second is charged with all
   that should have been served in it, as its users would.
2. A closed loop has so many callers. Each starts its next operation when its last has ended, and the time
   counts from then. So it says how much a server does for so many callers, and nothing of how long others
   wait.
3. An operation is one request, or several of which the next may follow from the last answer.
4. What ends within the window makes the rate. What was planned for the window makes the latencies of an open
   loop, and what was under way in it those of a closed one, whenever it ends.
5. An operation that is refused or gets no response was never served: its latency is NEVER. After a refusal
   the caller rests for REST seconds, or a server that is down would see more callers than any other.
6. When the write budget is spent, the window ends.
7. If a closed loop takes turns, a caller whose operation ends after the turn waits for the next turn.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass, field
from functools import partial
from math import inf
from typing import Final, Protocol

from gauntlet.api.errors import RpcError
from gauntlet.harness.bench.histogram import LONGEST_US
from gauntlet.harness.confinement.guard import OverBudget

REST: Final = 0.1
NEVER: Final = LONGEST_US / 1e6  # seconds
SLOT: Final = 0.02  # seconds that share a point in the chart of latency over time
MOST: Final = 20_000
"""Operations under way in an open loop, at which it sends no more: the server does not keep up."""

NOT_SENT: Final = "not sent: too many under way"
NO_RESPONSE: Final = "no answer"

Answer = bytes | RpcError
Operation = Generator[tuple[str, bytes], bytes, None]
"""Yields paths and requests, and is sent the answers. An error ends it."""


class Calls(Protocol):
    """What carries requests: an `Http2Channel`, or something on top of one."""

    def call(self, path: str, request: bytes, done: Callable[[Answer], None]) -> None:
        """`done` is called later, once. RpcError when nothing is sent."""


class Scheduler(Protocol):
    """What an event loop has of these; seconds."""

    def time(self) -> float: ...
    def call_at(self, when: float, callback: Callable[[], object]) -> object: ...


@dataclass(frozen=True, slots=True)
class Window:
    """In the scheduler's time. From `start` on there is load, from `begin` to `end` it counts."""

    start: float
    begin: float
    end: float


@dataclass(slots=True)
class Tally:
    """What became of the operations."""

    window: Window
    planned: bool  # do latencies go by the plan, or by the end?
    latencies: list[float] = field(default_factory=list)  # seconds
    operations: int = 0  # that ended well, whenever
    within: int = 0  # that ended well within the window
    errors: Counter[str] = field(default_factory=Counter)
    slowest: dict[int, float] = field(default_factory=dict)
    """The longest latency of the operations that started in each SLOT, counted from the window's `begin`."""
    kinds: dict[str, list[float]] = field(default_factory=dict)
    """The latencies again, by kind, for a load that has several kinds of operation."""
    overtime: float = 0.0
    """The seconds for which operations were still under way after their turn, added up."""

    def ended(self, planned: float, now: float, error: str = "", kind: str = "") -> None:
        if error:
            self.errors[error] += 1
            self.refused(planned, now, kind)
            return
        self.operations += 1
        if self.window.begin <= now < self.window.end:
            self.within += 1
        self._record(planned, now, now - planned, kind)

    def refused(self, planned: float, now: float, kind: str = "") -> None:
        """Records an operation whose errors have been counted already."""
        self._record(planned, now, NEVER, kind)

    def _record(self, planned: float, now: float, latency: float, kind: str) -> None:
        window = self.window
        if window.begin <= (planned if self.planned else now) and planned < window.end:
            self.latencies.append(latency)
            if kind:
                self.kinds.setdefault(kind, []).append(latency)
        slot = int((planned - window.begin) // SLOT)
        if latency > self.slowest.get(slot, 0.0):
            self.slowest[slot] = latency

    def cut_short(self, now: float) -> None:
        window = self.window
        self.window = Window(window.start, min(window.begin, now), min(window.end, now))


class Loop:
    """An open loop where there is a rate, else a closed one."""

    def __init__(
        self,
        operation: Callable[[], Operation],
        calls: Sequence[Calls],
        scheduler: Scheduler,
        window: Window,
        over: Callable[[], object],
        *,
        callers: int = 0,
        rate: float = 0.0,
        takes_turns: bool = False,
        kind: Callable[[], str] = str,
    ) -> None:
        """callers: of a closed loop, spread over `calls`. rate: operations a second of an open one, on
        `calls` in turn. `over` is called when nothing is under way and nothing more will be, in this turn.
        `kind` returns that of the operation which has just begun."""
        self.tally = Tally(window, bool(rate))
        self.operation = operation
        self.kind = kind
        self.scheduler = scheduler
        self.under_way: set[_Caller] = set()
        self.again_until = window.end  # when callers make no next operation any more
        if rate or takes_turns:
            self.again_until = -inf
        self._turn_end = inf
        self._waiting: list[Calls] = []  # those of the callers that wait for the next turn
        self._calls = calls
        self._over = over
        self._rate = rate
        self._started = 0
        self._planning = bool(rate)  # are operations of the plan still to start?
        if rate:
            scheduler.call_at(window.start, self._due)
        for number in range(callers):
            scheduler.call_at(window.start, partial(self.add_caller, calls[number % len(calls)]))
        scheduler.call_at(window.end, self.check)

    def begin_turn(self, until: float) -> None:
        """Lets the callers begin operations until that time."""
        self.again_until = self._turn_end = until
        waiting, self._waiting = self._waiting, []
        for calls in waiting:
            self.add_caller(calls)
        self.scheduler.call_at(until, self.check)

    def wait_for_turn(self, calls: Calls, now: float) -> None:
        """Keeps a caller whose operation has ended after the turn."""
        if self._turn_end < inf:
            self.tally.overtime += now - self._turn_end
            self._waiting.append(calls)

    def give_up(self) -> None:
        """Nobody waits any longer for what is under way."""
        now = self.scheduler.time()
        for caller in self.under_way:
            self.tally.ended(caller.planned, now, NO_RESPONSE, caller.kind)
        self.under_way.clear()

    def cut_short(self, caller: _Caller) -> None:
        """This caller's request was not sent, and no further operation begins."""
        self.under_way.remove(caller)
        self.stop()

    def stop(self) -> None:
        """Ends the window now. What is under way may still end."""
        self.tally.cut_short(self.scheduler.time())
        self.again_until, self._planning = -inf, False
        self.check()

    def add_caller(self, calls: Calls) -> None:
        if (now := self.scheduler.time()) < self.again_until:
            _Caller(self, calls, now)
        else:
            self._waiting.append(calls)

    def check(self) -> None:
        end = min(self._turn_end, self.tally.window.end)
        if not (self.under_way or self._planning) and self.scheduler.time() >= end:
            self._over()

    def _due(self) -> None:
        """Starts what should have left by now, `_started` telling how much has."""
        window, now = self.tally.window, self.scheduler.time()
        while (planned := window.start + self._started / self._rate) <= now and planned < window.end:
            if len(self.under_way) >= MOST:
                self.tally.ended(planned, now, NOT_SENT)
            else:
                _Caller(self, self._calls[self._started % len(self._calls)], planned)
            self._started += 1
        self._planning = self._planning and planned < window.end
        if self._planning:
            self.scheduler.call_at(planned, self._due)


class _Caller:
    """Makes an operation, whose time counts from `planned`; in a closed loop more, until one fails."""

    __slots__ = ("_calls", "_loop", "_steps", "kind", "planned")

    def __init__(self, loop: Loop, calls: Calls, planned: float) -> None:
        self._loop = loop
        self._calls = calls
        loop.under_way.add(self)
        self._begin(planned)

    def _begin(self, planned: float) -> None:
        self.planned, self._steps = planned, self._loop.operation()
        first = next(self._steps)
        self.kind = self._loop.kind()
        self._send(first)

    def _send(self, step: tuple[str, bytes]) -> None:
        try:
            self._calls.call(step[0], step[1], self._answered)
        except RpcError as error:
            scheduler = self._loop.scheduler
            scheduler.call_at(scheduler.time(), partial(self._answered, error))
        except OverBudget:
            self._loop.cut_short(self)

    def _answered(self, answer: Answer) -> None:
        loop = self._loop
        if self not in loop.under_way:  # given up
            return
        now = loop.scheduler.time()
        if isinstance(answer, bytes):
            try:
                self._send(self._steps.send(answer))
                return
            except StopIteration:
                loop.tally.ended(self.planned, now, "", self.kind)
            if now < loop.again_until:
                self._begin(now)
                return
            loop.wait_for_turn(self._calls, now)
        else:
            loop.tally.ended(self.planned, now, f"{answer.code.name}: {answer.message}", self.kind)
            if now < loop.again_until:
                loop.scheduler.call_at(now + REST, partial(loop.add_caller, self._calls))
            else:
                loop.wait_for_turn(self._calls, now)
        loop.under_way.remove(self)
        loop.check()

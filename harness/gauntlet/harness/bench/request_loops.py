"""A benchmark's open and closed loops: when requests are sent, and how their latency is measured.

The module has no clock or socket of its own.

Rules:
1. An open loop schedules its operations at an even pace and starts each on time, whether or not earlier ones
   have ended. Latency counts from the scheduled time: a server that stalls for a second delays every
   operation that was due in that second, as its users would see it.
2. A closed loop has a fixed number of callers. Each starts its next operation when its last has ended, and
   latency counts from then. This measures the throughput for that many callers, but not how long other
   clients would wait.
3. An operation is one request, or several, each of which may depend on the previous response.
4. The rate counts the operations that end within the measurement window. The latencies are those of the
   operations that were scheduled in the window (open loop) or in flight during it (closed loop), whenever
   they end.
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
from gauntlet.harness.confinement.request_allow_list import OverBudget

REST: Final = 0.1
NEVER: Final = LONGEST_US / 1e6  # seconds
SLOT: Final = 0.02  # seconds that share a point in the chart of latency over time
MOST: Final = 20_000
"""The number of operations in flight at which an open loop stops sending, as the server does not keep up."""

NOT_SENT: Final = "not sent: too many under way"
NO_RESPONSE: Final = "no answer"

Answer = bytes | RpcError
Operation = Generator[tuple[str, bytes], bytes]
"""A generator that yields (gRPC path, request) pairs and is sent each response. An RPC error ends it."""


class Calls(Protocol):
    """A transport for unary calls: an `Http2Channel`, or a wrapper around one."""

    def call(self, path: str, request: bytes, done: Callable[[Answer], None]) -> None:
        """Sends a request, and later calls `done` once with the response or the error.

        Raises RpcError if nothing is sent.
        """


class Scheduler(Protocol):
    """The clock and timer methods of an asyncio event loop. Times are in seconds."""

    def time(self) -> float: ...
    def call_at(self, when: float, callback: Callable[[], object]) -> object: ...


@dataclass(frozen=True, slots=True)
class Window:
    """The times of a measurement, on the scheduler's clock.

    The load starts at `start`, and is measured from `begin` to `end`.
    """

    start: float
    begin: float
    end: float


@dataclass(slots=True)
class Tally:
    """The counts, latencies and errors of a load loop's operations."""

    window: Window
    planned: bool  # do latencies go by the plan, or by the end?
    latencies: list[float] = field(default_factory=list)  # seconds
    operations: int = 0  # that ended well, whenever
    within: int = 0  # that ended well within the window
    errors: Counter[str] = field(default_factory=Counter)
    slowest: dict[int, float] = field(default_factory=dict)
    """The longest latency of the operations that started in each time slot, by slot number.

    A slot lasts SLOT seconds, and they are counted from the window's `begin`.
    """
    kinds: dict[str, list[float]] = field(default_factory=dict)
    """The latencies grouped by kind, for a load that has several kinds of operation."""
    overtime: float = 0.0
    """The total seconds for which operations were still in flight after the end of their turn: the stretch
    for which a benchmark measures one target before it switches to the next.
    """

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
        """Records an operation that was due at `planned` and refused at `now` as never served.

        It gets the longest latency, NEVER. Its errors have been counted already.
        """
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
    """Issues a load's operations: as an open loop if a rate is given, else as a closed loop."""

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
        """Schedules the start of the load.

        A closed loop has `callers` callers, spread over `calls`. An open loop starts `rate` operations a
        second, on each of `calls` in turn. `over` is called when no operation is in flight and no more will
        start in this turn. `kind` returns the kind of the operation that has just begun.
        """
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
        """Resumes the load for one turn, in which the callers begin operations until the time `until`.

        A turn is the stretch for which a benchmark measures one target before it switches to the next.
        """
        self.again_until = self._turn_end = until
        waiting, self._waiting = self._waiting, []
        for calls in waiting:
            self.add_caller(calls)
        self.scheduler.call_at(until, self.check)

    def wait_for_turn(self, calls: Calls, now: float) -> None:
        """Parks a benchmark's caller, which sends on `calls`, until its target is measured again.

        Targets are measured in alternating turns, and the caller's operation ended at `now`, after its turn.
        """
        if self._turn_end < inf:
            self.tally.overtime += now - self._turn_end
            self._waiting.append(calls)

    def give_up(self) -> None:
        """Stops waiting for the operations in flight, and records them as having got no response."""
        now = self.scheduler.time()
        for caller in self.under_way:
            self.tally.ended(caller.planned, now, NO_RESPONSE, caller.kind)
        self.under_way.clear()

    def cut_short(self, caller: _Caller) -> None:
        """Stops the benchmark's load because it has written as much as it may (its write budget).

        `caller`, whose request was blocked for that reason, is dropped.
        """
        self.under_way.remove(caller)
        self.stop()

    def stop(self) -> None:
        """Ends the measurement window now. Operations in flight may still complete."""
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
        """Starts the open loop's operations that are due and not yet started, and schedules the next call."""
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
    """Performs an operation, whose latency counts from the time `planned`.

    In a closed loop it goes on with further operations until one fails.
    """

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

"""The jobs that load generator processes receive, and the results that they send back."""

from __future__ import annotations

import asyncio
import os
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from multiprocessing.connection import Connection
from typing import Final, NamedTuple, Protocol

from gauntlet.harness.bench.etcd_connections import User
from gauntlet.harness.bench.histogram import LONGEST_US, Histogram
from gauntlet.harness.bench.loads import Sizes
from gauntlet.harness.bench.pausable_clock import Clock
from gauntlet.harness.bench.request_loops import Tally, Window
from gauntlet.harness.confinement.request_allow_list import Guard
from gauntlet.harness.tools.cancel_safe_asyncio import ended, readable
from gauntlet.harness.transport.tls import Tls

GRACE: Final = 5.0  # seconds that answers may still come after the end
POLL_SECONDS: Final = 0.02


@dataclass(frozen=True, slots=True)
class Job:
    """One generator process's share of a benchmark load. `load` is a name in LOADS, or a workload class as
    MODULE:CLASS.
    """

    load: str
    sizes: Sizes
    endpoints: tuple[str, ...]  # HOST:PORT; connections take them in turn
    tls: Tls | None
    connections: int
    callers: int  # of a closed loop
    rate: float = 0.0  # operations a second; then the loop is open
    guard: Guard | None = None  # on an external cluster
    budget: int = 0  # bytes of the guard's that all processes may write
    user: User | None = None  # who logs in if the cluster asks for a token
    takes_turns: bool = False
    limit: int = 0  # operations in the window, after which it ends; 0: any number


class Turn(NamedTuple):
    """A load generator's report on one short turn of a benchmark: the number of operations, and the total
    seconds that its callers ran past the end of the turn.
    """

    operations: int
    overtime: float


@dataclass(frozen=True, slots=True)
class Measured:
    latencies: bytes  # a histogram of microseconds in HdrHistogram's own form
    operations: int  # altogether
    within: int  # that ended in the window
    errors: Counter[str]
    cpu: float  # seconds of this process
    busy: float  # of the time: 1.0 when it had no time left
    window: Window  # as it ended
    slowest: Mapping[int, float]  # as in `Tally`
    kinds: Mapping[str, bytes]  # as in `Tally`, in the form of `latencies`
    guard: Guard | None = None  # that of the job, afterwards


class Callers(Protocol):
    """The interface through which a load generator controls the concurrent clients of a running load, and
    reads their counters. `Loop` is one implementation.
    """

    tally: Tally

    def begin_turn(self, until: float) -> None: ...
    def stop(self) -> None: ...


def histogram(encoded: bytes | None = None) -> Histogram:
    """Returns a histogram of latencies in microseconds: empty, or decoded from `encoded`."""
    found = Histogram()
    if encoded is not None:
        found.decode_and_add(encoded)
    return found


def encoded(latencies: Sequence[float]) -> bytes:
    """Returns the latencies, given in seconds, as an encoded HdrHistogram of microseconds."""
    found = histogram()
    for us, count in Counter(max(1, round(latency * 1e6)) for latency in latencies).items():
        found.record_value(min(us, LONGEST_US), count)
    return found.encode()


async def run_callers(
    job: Job, callers: Callers, idle: asyncio.Event, pipe: Connection, clock: Clock
) -> None:
    """Runs a benchmark's concurrent clients (`callers`), and returns when the load is over.

    If the job alternates between targets in short turns, each turn is started and reported over `pipe`. The
    callers set `idle` when they have finished a turn or the whole load.
    """
    tally = callers.tally

    async def until_idle() -> None:
        waiting = asyncio.create_task(idle.wait())
        try:
            while clock.time() < tally.window.end + GRACE and not await clock.wait([waiting], POLL_SECONDS):
                if clock.load_is_over or 0 < job.limit <= tally.within:
                    callers.stop()
        finally:
            await ended(waiting)

    if not job.takes_turns:
        await until_idle()
        return
    while True:
        await readable(pipe)
        os.set_blocking(pipe.fileno(), True)  # which uvloop has undone
        if (until := pipe.recv()) is None:
            return
        operations, overtime = tally.operations, tally.overtime
        idle.clear()
        callers.begin_turn(until)
        await until_idle()
        pipe.send(Turn(tally.operations - operations, tally.overtime - overtime))


def measured(tally: Tally, cpu: float, now: float) -> Measured:
    """Builds a generator process's report from its counters. `cpu` is the CPU seconds that this process has
    spent on the load up to `now`.
    """
    busy = cpu / max(now - tally.window.start, 1e-3)
    return Measured(
        encoded(tally.latencies),
        tally.operations,
        tally.within,
        tally.errors,
        cpu,
        busy,
        tally.window,
        tally.slowest,
        {kind: encoded(latencies) for kind, latencies in tally.kinds.items()},
    )

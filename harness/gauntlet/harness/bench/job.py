"""What a load generator process is asked to do, and what it reports."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from gauntlet.harness.bench.channel import User
from gauntlet.harness.bench.clock import Clock
from gauntlet.harness.bench.histogram import LONGEST_US, Histogram
from gauntlet.harness.bench.loads import Sizes
from gauntlet.harness.bench.loops import Tally, Window
from gauntlet.harness.confinement.guard import Guard
from gauntlet.harness.transport.tls import Tls

GRACE: Final = 5.0  # seconds that answers may still come after the end
POLL_SECONDS: Final = 0.02


@dataclass(frozen=True, slots=True)
class Job:
    """This process's share of a load; `load` is a name of LOADS, or a workload class as MODULE:CLASS."""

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


@dataclass(frozen=True, slots=True)
class Measured:
    latencies: bytes  # a histogram of microseconds in HdrHistogram's own form
    operations: int  # altogether
    within: int  # that ended in the window
    errors: Counter[str]
    cpu: float  # seconds of this process
    busy: float  # of the time: 1.0 when it had no time left
    window: Window | None = None  # as it ended
    guard: Guard | None = None  # that of the job, afterwards
    slowest: Mapping[int, float] = field(default_factory=dict)  # as in `Tally`


def histogram(encoded: bytes | None = None) -> Histogram:
    """Of microseconds."""
    found = Histogram()
    if encoded is not None:
        found.decode_and_add(encoded)
    return found


def encoded(latencies: Sequence[float]) -> bytes:
    """latencies: seconds."""
    found = histogram()
    for us, count in Counter(max(1, round(latency * 1e6)) for latency in latencies).items():
        found.record_value(min(us, LONGEST_US), count)
    return found.encode()


async def wait_for_load(
    callers: Sequence[asyncio.Future[Any]], tally: Tally, clock: Clock, stop: Callable[[], None]
) -> None:
    """Returns when the callers are done or their grace is over. Calls `stop` if the harness ends the load."""
    while clock.time() < tally.window.end + GRACE and not await clock.wait(callers, POLL_SECONDS):
        if clock.load_is_over:
            stop()


def measured(tally: Tally, cpu: float, now: float) -> Measured:
    """cpu: seconds that the load has cost this process, up to now."""
    busy = cpu / max(now - tally.window.start, 1e-3)
    return Measured(
        encoded(tally.latencies),
        tally.operations,
        tally.within,
        tally.errors,
        cpu,
        busy,
        tally.window,
        slowest=tally.slowest,
    )

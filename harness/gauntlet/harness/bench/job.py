"""What a load generator process is asked to do, and what it reports."""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from gauntlet.harness.bench.histogram import LONGEST_US, Histogram
from gauntlet.harness.bench.loads import Sizes
from gauntlet.harness.bench.loops import Tally, Window
from gauntlet.harness.confinement.guard import Guard
from gauntlet.harness.transport.tls import Tls

GRACE: Final = 5.0  # seconds that answers may still come after the end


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


def measured(tally: Tally, cpu: float) -> Measured:
    """cpu: seconds that the load has cost this process, up to now."""
    busy = cpu / max(time.monotonic() - tally.window.start, 1e-3)
    return Measured(
        encoded(tally.latencies), tally.operations, tally.within, tally.errors, cpu, busy, tally.window
    )

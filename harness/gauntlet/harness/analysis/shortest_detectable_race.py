"""Measures a run's time resolution: how short a race can be and still show in its history."""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from statistics import median
from typing import Final

from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.history import Run
from gauntlet.checkers.run import CARRIED
from gauntlet.harness.analysis.cluster_facts_for_checks import Cluster
from gauntlet.harness.records.schema import FaultRecord, Resolution
from porcupine.history import Operation

_MS: Final = 1_000_000


def resolution_of(run: Run, cluster: Cluster, sharp_phases: Sequence[FaultRecord]) -> Resolution | None:
    """Measures how soon after each write other members were read, which limits the races that the run could
    detect.

    Uses the successful calls of the load, and returns None if there are none. If there were `sharp_phases`
    (pauses of the load in which probes look for short races), only the writes during those count.
    """
    if run.load is None:
        return None
    served = [
        operation
        for operation in run.history
        if operation.is_ok and isinstance(operation.call, c.REQUESTS)
        if operation.call_time_ns < run.load.end_ns and CARRIED not in operation.tags
    ]
    latencies = [_end(call) - call.call_time_ns for call in served if call.client in run.load.clients]
    if not latencies:
        return None
    sharp = [
        Span(phase.start_ns, phase.end_ns or phase.start_ns)
        for phase in sharp_phases
        if not (phase.evidence.refused or phase.evidence.error)
    ]
    writes = [operation for operation in served if c.effective(c.answer_of(operation))]
    if sharp:
        phases = Windows(sharp)
        writes = [write for write in writes if phases.touches(_end(write), _end(write))]
    gaps = sorted(_gaps(writes, served))
    return Resolution(
        sharp_phases=len(sharp),
        writes=len(writes),
        read_after_ms=round(median(gaps) / _MS, 2) if gaps else None,
        soonest_tenth_ms=round(gaps[len(gaps) // 10] / _MS, 2) if gaps else None,
        median_call_ms=round(median(latencies) / _MS, 1),
        own_delay_ms=cluster.members.own_delay_ms,
    )


def of_epochs(epochs: Sequence[Resolution]) -> Resolution | None:
    """Combines the time resolutions of a long run's epochs by taking the median of each time.

    If some epochs had sharp phases (pauses of the load in which probes look for short races), only the reads
    of those epochs count.
    """

    def middle(values: Iterable[float | None]) -> float | None:
        known = [value for value in values if value is not None]
        return round(median(known), 2) if known else None

    if not epochs:
        return None
    sharpest = [epoch for epoch in epochs if epoch.sharp_phases] or epochs
    return Resolution(
        sharp_phases=sum(epoch.sharp_phases for epoch in sharpest),
        writes=sum(epoch.writes for epoch in sharpest),
        read_after_ms=middle(epoch.read_after_ms for epoch in sharpest),
        soonest_tenth_ms=middle(epoch.soonest_tenth_ms for epoch in sharpest),
        median_call_ms=round(median(epoch.median_call_ms for epoch in epochs), 1),
        own_delay_ms=middle(epoch.own_delay_ms for epoch in epochs),
    )


def _gaps(writes: Iterable[Operation], served: Iterable[Operation]) -> Iterator[int]:
    """Yields the ns from each write's response until the next linearizable read at each other member."""
    reads: dict[object, list[int]] = defaultdict(list)  # by member, in the order of their calls
    for operation in served:
        call = c.call_of(operation)
        if not (c.writes(call) or c.is_serializable(call)):
            reads[operation.tags.get("member")].append(operation.call_time_ns)
    for write in writes:
        for member, calls in reads.items():
            place = bisect_right(calls, _end(write))
            if member != write.tags.get("member") and place < len(calls):
                yield calls[place] - _end(write)


def _end(operation: Operation) -> int:
    return operation.return_time_ns or operation.call_time_ns

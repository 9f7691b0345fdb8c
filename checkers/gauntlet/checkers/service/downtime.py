"""The outages of a cluster: the times in which it served no call that needs a quorum.

Rules:
1. Writes, grants, compactions and linearizable reads need one. A status or a serializable read does not.
2. An outage lies between two successes in a row. It lasts from the first call that waited or failed there to
   the end of the last, so a time in which nobody asked is none.
3. Its resolution is the time in which nobody asked: at its two ends together, or in its longest pause.
4. The final checks ask one member at a time, and do not count.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from itertools import pairwise
from typing import Final, NamedTuple

from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import UNLIMITED, Run, error_of, once
from porcupine.history import Operation

SHORTEST_NS: Final = 500_000_000  # of an outage
_WAITED_NS: Final = 200_000_000  # a call that took so long was held up, however it ended
_UNSERVED: Final = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "INTERNAL", "DATA_LOSS", "UNKNOWN")
_WITH_A_QUORUM: Final = (c.Range, c.Put, c.Delete, c.Txn, c.Grant, c.Revoke)


class Outage(NamedTuple):
    start_ns: int
    end_ns: int
    resolution_ns: int

    @property
    def seconds(self) -> float:
        return (self.end_ns - self.start_ns) / 1e9


@once
def outages(run: Run) -> list[Outage]:
    until = min(run.end_ns, run.load.end_ns if run.load else UNLIMITED)
    served, held_up = [run.begin_ns], []
    for operation in run.history:
        start, end = operation.call_time_ns, operation.return_time_ns or operation.call_time_ns
        if start > until or end < run.begin_ns or not _needs_a_quorum(operation):
            continue
        if operation.is_ok and not isinstance(operation.response, c.Refused):
            served.append(end)
        has_failed = error_of(operation).get("code") in _UNSERVED and not operation.tags.get("hurried")
        if has_failed or end - start >= _WAITED_NS:
            held_up.append(Span(start, end))
    waits = Windows(held_up)
    served.sort()
    served += waits.ends[-1:]  # for an outage that never ended
    found = (_between(*gap, waits) for gap in pairwise(served) if gap[1] - gap[0] >= SHORTEST_NS)
    return [outage for outage in found if outage and outage.end_ns - outage.start_ns >= SHORTEST_NS]


def _needs_a_quorum(operation: Operation) -> bool:
    return isinstance(operation.call, _WITH_A_QUORUM) and not c.is_serializable(operation.call)


def _between(served: int, served_again: int, waits: Windows) -> Outage | None:
    within = slice(bisect_right(waits.ends, served), bisect_left(waits.starts, served_again))
    starts, ends = waits.starts[within], waits.ends[within]
    if not starts:
        return None
    start, end = max(served, starts[0]), min(served_again, ends[-1])
    pauses = (later - earlier for earlier, later in zip(ends, starts[1:], strict=False))
    return Outage(start, end, max([start - served + served_again - end, *pauses]))


def figures(run: Run) -> dict[str, float]:
    """Returns the total and the longest outage with their resolutions, in seconds."""
    found = outages(run)
    longest = max(found, key=lambda outage: outage.seconds, default=Outage(0, 0, 0))
    return {
        "outage_seconds": round(sum((outage.seconds for outage in found), 0.0), 3),
        "outage_resolution_seconds": round(sum(outage.resolution_ns for outage in found) / 1e9, 3),
        "longest_outage_seconds": round(longest.seconds, 3),
        "longest_outage_resolution_seconds": round(longest.resolution_ns / 1e9, 3),
    }

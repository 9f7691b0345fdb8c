"""Finds a cluster's outages: the periods in which it accepted no write, or served no call that needs a
quorum.

Rules:
1. A write is a put, or a transaction with one. Deletes, grants and linearizable reads need a quorum too, but
   a store can serve those and still take no write. A status or a serializable read needs none.
2. An outage lies between two successes in a row. It lasts from the first call that waited or failed there to
   the end of the last, so a period without requests is not an outage.
3. Its resolution is the time without requests: at its two ends together, or in its longest pause.
4. A write that waits says nothing of the cluster once a later one has been served.
5. A write is also served if its request or its user explains the refusal, or an alarm that the run has
   raised, or a small quota that it has set. On an external cluster, a user who could write must stay able to.
6. A write of Gauntlet's own does not count as served where the load's writes at that member, before and after
   it, got no response or were refused, and no fault explains that.
7. The final checks ask one member at a time, and do not count.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import accumulate, pairwise
from typing import Final, NamedTuple

from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import puts
from gauntlet.checkers.facts import DEFAULT_QUOTA
from gauntlet.checkers.run import UNLIMITED, Run, error_of, once
from gauntlet.checkers.service.refusals import ANSWERS
from gauntlet.checkers.timeline.alarms import alarms_of
from gauntlet.checkers.timeline.presence import Window
from porcupine.history import Operation

SHORTEST_NS: Final = 500_000_000  # of an outage
_WAITED_NS: Final = 200_000_000  # a call that took so long was held up, however it ended
_UNSERVED: Final = ("UNAVAILABLE", "DEADLINE_EXCEEDED", "INTERNAL", "DATA_LOSS", "UNKNOWN")
_DENIED: Final = ("PERMISSION_DENIED", "UNAUTHENTICATED")
_TOO_MANY_REQUESTS: Final = "etcdserver: too many requests"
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
    total = _silences(run)
    of_writes = _of_writes(run, [call for call in _calls(run) if any(puts(call.call))], total)
    found: list[Outage] = []
    for outage in sorted([*total, *of_writes], key=lambda outage: (outage.start_ns, -outage.end_ns)):
        if not found or outage.end_ns > found[-1].end_ns:  # else it is a part of the one before
            found.append(outage)
    return found


@once
def _silences(run: Run) -> list[Outage]:
    """Returns the outages in which not even a linearizable read was served."""
    calls = list(_calls(run))
    served = [_span(call).end for call in calls if _succeeded(call)]
    return _outages(run, served, (_span(call) for call in calls if _has_failed(call) or _has_waited(call)))


def seconds_with_a_quorum(run: Run, outage: Outage) -> float:
    """Returns the seconds of an outage in which only writes failed, while the endpoints still served calls
    that need a quorum.

    For the rest of the outage, the endpoints may have been cut off from a working cluster.
    """
    silent = (
        min(outage.end_ns, silence.end_ns) - max(outage.start_ns, silence.start_ns)
        for silence in _silences(run)
    )
    return outage.seconds - sum(max(0, overlap) for overlap in silent) / 1e9


def longest_gap_ns(run: Run, start_ns: int, end_ns: int) -> int:
    """Returns the longest time between these two moments in which no write was acknowledged."""
    written = _write_times(run)
    within = written[bisect_right(written, start_ns) : bisect_left(written, end_ns)]
    return max(later - earlier for earlier, later in pairwise([start_ns, *within, end_ns]))


@once
def _write_times(run: Run) -> list[int]:
    return sorted(_span(call).end for call in _calls(run) if _succeeded(call) and any(puts(call.call)))


def usual_error(run: Run, outage: Outage) -> str:
    """Returns the error with which members responded most often during the outage, or an empty text."""
    during = (call for call in _calls(run) if outage.start_ns <= _span(call).end <= outage.end_ns)
    messages = (str(error_of(call).get("message")) for call in during)
    counts = Counter(message for message in messages if message.startswith("etcdserver: "))
    return max(counts, key=counts.__getitem__, default="")


def _of_writes(run: Run, writes: list[Operation], total: list[Outage]) -> list[Outage]:
    """Returns the outages in which no write was served. An outage of all calls (from `total`) is merged into
    a write outage that it adjoins.
    """
    served, held_up, writers = [], [], set()
    stand_ins = _stand_ins(run, writes)
    for write in writes:
        if write.id in stand_ins:
            continue
        user, code = write.tags.get("user"), error_of(write).get("code")
        is_locked_out = code in _DENIED and user in writers and not run.direct
        if write.is_ok:
            writers.add(user)
        is_served = not is_locked_out and (
            write.is_ok or code in ANSWERS or _is_refused_on_purpose(run, write)
        )
        is_refused = is_locked_out or error_of(write).get("message") in (
            c.NO_SPACE_MESSAGE,
            _TOO_MANY_REQUESTS,
        )
        if is_served:
            served.append(_span(write))
        if _has_waited(write) or (not is_served and (is_refused or _has_failed(write))):
            held_up.append(_span(write))
    served.sort()
    starts = [span.start for span in served]
    first_end = [*accumulate((span.end for span in reversed(served)), min, initial=UNLIMITED)][::-1]
    waits = [Span(span.start, min(span.end, first_end[bisect_left(starts, span.start)])) for span in held_up]
    alone = Windows(waits)
    for start, end, _ in total:
        if alone.touches(start - _WAITED_NS, end + _WAITED_NS):
            waits.append(Span(start, end))
    return _outages(run, [span.end for span in served], waits)


def _stand_ins(run: Run, writes: list[Operation]) -> set[int]:
    """Returns the IDs of the harness's own successful writes that would hide an outage, and so are not
    counted.

    They are those before and after which the workload's writes to the same member failed, with no injected
    fault to explain it.
    """
    if run.load is None:
        return set()
    faults = environment(run).windows(Effect)
    found: set[int] = set()
    since_a_failure: dict[object, list[int]] = {}  # by member, while the load's last write there has failed
    for write in sorted(writes, key=lambda write: write.call_time_ns):
        member = write.tags.get("member")
        if write.client not in run.load.clients:
            if write.is_ok and member in since_a_failure:
                since_a_failure[member].append(write.id)
            continue
        between = since_a_failure.pop(member, [])
        error = error_of(write)
        is_unanswered = error.get("code") == "DEADLINE_EXCEEDED" and _has_failed(write)
        is_refused = error.get("message") in (c.NO_SPACE_MESSAGE, _TOO_MANY_REQUESTS)
        if (is_unanswered or is_refused) and not faults.touches(*_span(write)[:2]):
            found.update(between)
            since_a_failure[member] = []
    return found


def is_full_on_purpose(*, is_managed: bool, quota_bytes: int, has_raised_the_alarm: bool) -> bool:
    """Returns whether the run itself caused NOSPACE errors, by raising the alarm or setting a small quota, so
    that the refused writes are no outage.

    `is_managed` means that Gauntlet started the cluster. A quota of 0 means unknown. This is called during
    the run, and by the check afterwards. Only the check knows when an alarm ended.
    """
    return has_raised_the_alarm or (is_managed and 0 < quota_bytes < DEFAULT_QUOTA)


def _is_refused_on_purpose(run: Run, write: Operation) -> bool:
    return error_of(write).get("message") == c.NO_SPACE_MESSAGE and is_full_on_purpose(
        is_managed=run.direct,
        quota_bytes=environment(run).settings.quota_bytes,
        has_raised_the_alarm=alarms_of(run).may_be_requested("NOSPACE", Window(*_span(write)[:2])),
    )


def _calls(run: Run) -> Iterator[Operation]:
    """Yields the calls from which outages are measured: those that need a quorum.

    It leaves out the checks at the end of the run, and calls that belong to another part (epoch) of a long
    run.
    """
    until = min(run.end_ns, run.load.end_ns if run.load else UNLIMITED)
    for operation in run.history:
        if not isinstance(operation.call, _WITH_A_QUORUM) or c.is_serializable(operation.call):
            continue
        if operation.call_time_ns <= until and _span(operation).end >= run.begin_ns:
            yield operation


def _span(operation: Operation) -> Span:
    return Span(operation.call_time_ns, operation.return_time_ns or operation.call_time_ns)


def _succeeded(operation: Operation) -> bool:
    return operation.is_ok and not isinstance(operation.response, c.Refused)


def _has_failed(operation: Operation) -> bool:
    return error_of(operation).get("code") in _UNSERVED and not operation.tags.get("hurried")


def _has_waited(operation: Operation) -> bool:
    return (operation.return_time_ns or 0) - operation.call_time_ns >= _WAITED_NS


def _outages(run: Run, successes: list[int], held_up: Iterable[Span]) -> list[Outage]:
    waits = Windows(held_up)
    served = sorted([run.begin_ns, *successes])
    served += waits.ends[-1:]  # for an outage that never ended
    found = (_between(*gap, waits) for gap in pairwise(served) if gap[1] - gap[0] >= SHORTEST_NS)
    return [outage for outage in found if outage and outage.end_ns - outage.start_ns >= SHORTEST_NS]


def _between(served: int, served_again: int, waits: Windows) -> Outage | None:
    within = slice(bisect_right(waits.ends, served), bisect_left(waits.starts, served_again))
    starts, ends = waits.starts[within], waits.ends[within]
    if not starts:
        return None
    start, end = max(served, starts[0]), min(served_again, ends[-1])
    pauses = (later - earlier for earlier, later in zip(ends, starts[1:], strict=False))
    return Outage(start, end, max([start - served + served_again - end, *pauses]))


def figures(run: Run) -> dict[str, float]:
    """Returns the total and the longest outage time in seconds, each with its resolution (the time without
    requests, which limits its accuracy).
    """
    found = outages(run)
    longest = max(found, key=lambda outage: outage.seconds, default=Outage(0, 0, 0))
    return {
        "outage_seconds": round(sum((outage.seconds for outage in found), 0.0), 3),
        "outage_resolution_seconds": round(sum(outage.resolution_ns for outage in found) / 1e9, 3),
        "longest_outage_seconds": round(longest.seconds, 3),
        "longest_outage_resolution_seconds": round(longest.resolution_ns / 1e9, 3),
    }

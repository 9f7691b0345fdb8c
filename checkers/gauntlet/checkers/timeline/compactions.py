"""Computes lower and upper bounds on the store's compacted revision at each moment.

A compaction goes through the log. So once it is acknowledged, every later linearizable request sees it. A
linearizable read of revision R that succeeds shows that no member had compacted beyond R when it was called.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Sequence
from itertools import accumulate
from operator import itemgetter
from typing import Final

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import each_of
from porcupine.history import Operation

ANY: Final = 1 << 63  # beyond every revision


_Shown = tuple[int, int, Operation]  # when a response came, and the compacted revision that it shows


class Compactions:
    """Lower and upper bounds on the store's compacted revision over time, derived from a history.

    `inherited` is the highest revision to which the store may have been compacted before the history began.
    `by_others` is true if some compactions may be missing from the history.
    """

    def __init__(self, operations: Sequence[Operation], inherited: int, by_others: bool) -> None:
        self._bounds = [*(unrecorded(operations) if by_others else ()), (0, inherited)]
        self._requested: list[tuple[int, int]] = []
        shown: list[_Shown] = []
        self._first: dict[int, Operation] = {}  # by revision: the first that succeeded
        for operation in operations:
            call, response = operation.call, operation.response
            if isinstance(call, c.Compact) and (
                operation.is_unknown or isinstance(response, c.CompactAnswer)
            ):
                self._requested.append((operation.call_time_ns, call.revision))
                if operation.is_ok and call.revision > 0:  # a member that restarts may forget one at 0
                    shown.append((operation.return_time_ns or 0, call.revision, operation))
                    self._first.setdefault(call.revision, operation)
        possible = sorted([*self._bounds, *self._requested])
        self._called = [at for at, _ in possible]
        self._furthest = list(accumulate((revision for _, revision in possible), max))
        for operation in operations:
            if operation.response == c.COMPACTED:
                reached, returned = _implied(operation.call), operation.return_time_ns or 0
                if 0 < reached <= self.at_most(returned):  # else the error is the violation
                    shown.append((returned, reached, operation))
        shown.sort(key=itemgetter(0))
        self._returned = [at for at, _, _ in shown]
        self._reached = list(accumulate(shown, _further))

    def at_most(self, moment: int, revision: int = ANY) -> int:
        """Returns the highest revision to which the store may have been compacted by the time `moment`, given
        that the store had not passed `revision`. Returns -1 if there can have been no compaction.
        """
        place = bisect_right(self._called, moment)
        if (furthest := self._furthest[place - 1] if place else -1) <= revision:
            return furthest
        requested = (target for at, target in self._requested if at <= moment and target <= revision)
        return max([-1, *requested, *(min(bound, revision) for at, bound in self._bounds if at <= moment)])

    def at_least(self, operation: Operation) -> tuple[int, Operation | None]:
        """Returns the revision to which the store was certainly compacted when `operation` ran, and the
        operation that proves it. Returns (-1, None) if nothing is certain.
        """
        if c.is_serializable(c.call_of(operation)):
            return -1, None
        if isinstance(call := operation.call, c.Compact):
            first = self._first.get(call.revision, operation)
            if first is not operation:  # whichever came second has met the other
                return call.revision, first
        place = bisect_left(self._returned, operation.call_time_ns)
        return self._reached[place - 1][1:] if place else (-1, None)


def _implied(call: object) -> int:
    """Returns the lowest compacted revision at which `call` fails with the "compacted" error, or 0 if that
    error would imply no bound.
    """
    if isinstance(call, c.Compact):
        return call.revision
    reads = [part.revision for part in each_of(call) if isinstance(part, c.Range) and part.revision]
    return min(reads) + 1 if reads and min(reads) > 0 else 0


def _further(one: _Shown, other: _Shown) -> _Shown:
    return other if other[1] > one[1] else one


def unrecorded(operations: Iterable[Operation]) -> list[tuple[int, int]]:
    """Returns upper bounds for compactions that the history does not record, derived from successful reads of
    old revisions.

    Each bound is (ns, revision): from that time on, the store may be compacted up to that revision.
    """
    reads = (
        (each.call_time_ns, each.call.revision)
        for each in operations
        if isinstance(each.call, c.Range) and isinstance(each.response, c.RangeAnswer)
        if each.call.revision > 0 and not each.call.serializable
    )
    found, furthest = [], ANY
    for called, revision in sorted(reads, reverse=True):
        if revision < furthest:
            found.append((called, furthest))
            furthest = revision
    return [*found, (0, furthest)]

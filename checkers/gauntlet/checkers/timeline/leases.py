"""Determines when a lease had certainly ended, from requests that went through the Raft log. No rule here
relies on TTLs or elapsed time.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Iterable
from itertools import accumulate, pairwise
from typing import NamedTuple

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import leases_of
from gauntlet.checkers.timeline.presence import NEVER, Moment, moment
from porcupine.history import Operation


class _Latest(NamedTuple):
    """An index of operations sorted by a number (a return time or a revision), for finding the last-called
    operation among those below a given number.
    """

    numbers: list[int]
    called_last: list[Operation]

    @classmethod
    def of(cls, numbered: Iterable[tuple[int, Operation]]) -> _Latest:
        ordered = sorted(numbered, key=lambda pair: pair[0])
        called_last = accumulate((operation for _, operation in ordered), _later)
        return cls([number for number, _ in ordered], list(called_last))

    def below(self, number: int) -> list[Operation]:
        place = bisect_left(self.numbers, number)
        return self.called_last[place - 1 : place] if place else []


def _later(one: Operation, other: Operation) -> Operation:
    return other if other.call_time_ns > one.call_time_ns else one


class EndedLeases:
    """Finds proof in a history that a lease had ended before a given call.

    `operations` is the history plus an `Expire` for each expiry that the store shows. `shared` means that
    other clients grant leases too, and may choose any ID that the server has not chosen.
    """

    def __init__(self, operations: Iterable[Operation], shared: bool) -> None:
        grants: dict[int, list[Moment]] = defaultdict(list)
        gone: dict[int, list[Operation]] = defaultdict(list)
        chosen: set[int] = set()  # by the server
        for operation in operations:
            call, response = operation.call, operation.response
            if isinstance(response, c.GrantAnswer):
                grants[response.id].append(moment(operation))
                chosen.update([response.id] if isinstance(call, c.Grant) and not call.id else ())
            elif isinstance(call, c.Grant) and operation.is_unknown:
                grants[call.id].append(moment(operation))
            elif isinstance(response, c.RevokeAnswer) or response == c.LEASE_NOT_FOUND:
                named = leases_of(call)  # of several, any may be the one that is missing
                gone[named.pop() if len(named) == 1 else 0].append(operation)
        self._by_time, self._by_revision = {}, {}
        self._revoked_before: dict[int, Operation] = {}  # by id() of a revocation: the one before it
        for lease, ends in gone.items():
            if shared and lease not in chosen:
                continue
            revocations = (
                end for end in ends if isinstance(end.call, c.Revoke) and end.response != c.LEASE_NOT_FOUND
            )
            self._revoked_before |= {id(second): first for first, second in pairwise(revocations)}
            self._by_time[lease] = _Latest.of((end.return_time_ns or NEVER, end) for end in ends)
            self._by_revision[lease] = _Latest.of((c.answer_of(end).revision or NEVER, end) for end in ends)
        self._grants: dict[int, tuple[list[int], list[int]]] = {}  # their calls, and the last return so far
        for lease, moments in grants.items():
            calls, returns, _ = zip(*sorted(moments), strict=True)
            self._grants[lease] = list(calls), list(accumulate(returns, max))

    def before(self, lease: int, called: int, returned: int, revision: int = 0) -> Operation | None:
        """Returns an operation that proves the lease had ended before a call with these times and this header
        revision, with no grant of the lease possible in between. Returns None if there is no such proof.
        """
        if lease not in self._by_time:
            return None
        ends = self._by_time[lease].below(called) + self._by_revision[lease].below(revision)
        return next((end for end in ends if not self._granted(lease, end.call_time_ns, returned)), None)

    def revoked_too(self, operation: Operation) -> Operation | None:
        """Returns another successful revocation of the same grant of the lease that `operation` revoked, or
        None. The two revocations may overlap in time.
        """
        if (other := self._revoked_before.get(id(operation))) is None:
            return None
        (lease,), both = leases_of(operation.call), (operation, other)
        times = min(op.call_time_ns for op in both), max(op.return_time_ns or NEVER for op in both)
        return None if self._granted(lease, *times) else other

    def _granted(self, lease: int, since: int, until: int) -> bool:
        """Returns whether a grant of the lease may have taken effect between the times `since` and
        `until`.
        """
        calls, returns = self._grants.get(lease, ((), ()))
        place = bisect_right(calls, until)
        return bool(place) and returns[place - 1] >= since

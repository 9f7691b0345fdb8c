"""Bounds the store's revision at any time, from the revisions that clients observed."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from itertools import accumulate
from operator import itemgetter
from typing import Any

from gauntlet.checkers.etcd import calls as c
from porcupine.history import Operation

Seen = tuple[int, int, Operation | str]
"""A client's observation of a revision, as (time in ns, revision, operation or watcher that observed it)."""


class Shown:
    """An index of when clients observed which revisions, in responses and in watch events (`seen`). It bounds
    the store's revision at any time.
    """

    def __init__(self, operations: Iterable[Operation], seen: Iterable[Seen] = ()) -> None:
        shown, called = list(seen), []
        for operation in operations:
            revision = getattr(operation.response, "revision", None) or revision_of_a_recipe(operation)
            if operation.is_ok and revision and operation.return_time_ns is not None:
                shown.append((operation.return_time_ns, revision, operation))
                call = c.call_of(operation)
                empty = isinstance(call, c.Txn) and not (call.success or call.failure)  # it may be local
                if isinstance(call, c.REQUESTS) and not (empty or c.is_serializable(call)):
                    called.append((operation.call_time_ns, revision))
        shown.sort(key=itemgetter(0))
        self._times = [at for at, _, _ in shown]
        self._newest = list(accumulate(shown, _newer))
        # What was answered from the past says nothing of its time.
        called = sorted(
            (at, revision) for at, revision in called if (self.before(at) or (0, 0))[1] <= revision
        )
        self._calls = [at for at, _ in called]
        self._oldest = list(accumulate((revision for _, revision in reversed(called)), min))[::-1]

    def before(self, moment: int) -> Seen | None:
        """Returns the highest revision that any client had observed before `moment`, as (time, revision,
        source), or None if there is none.
        """
        place = bisect_left(self._times, moment)
        return self._newest[place - 1] if place else None

    def reached(self, moment: int) -> int:
        """Returns the highest revision that any client had observed before `moment`, or 0 if there is
        none.
        """
        place = bisect_left(self._times, moment)
        return self._newest[place - 1][1] if place else 0

    def first(self, revision: int) -> Seen | None:
        """Returns the first observation of `revision` or a higher one, as (time, revision, source), or None
        if there is none.
        """
        place = bisect_left(self._newest, revision, key=itemgetter(1))
        return self._newest[place] if place < len(self._newest) else None

    def last_without(self, revision: int) -> int:
        """Returns the latest time at which the store had certainly not reached `revision`: the call time of
        the last request that was served from a lower one, or 0.
        """
        place = bisect_left(self._oldest, revision)
        return self._calls[place - 1] if place else 0

    def after(self, moment: int) -> int:
        """Returns an upper bound on the store's revision at `moment`: the lowest revision from which a later
        call was served, or a huge number if there is no such call.
        """
        place = bisect_right(self._calls, moment)
        return self._oldest[place] if place < len(self._oldest) else 1 << 62


def revision_of_a_recipe(operation: Operation) -> int | None:
    """Returns the revision in the response to a call of a lock or an election, and None for any other."""
    call = operation.call
    if operation.is_ok and isinstance(call, c.Other) and call.rpc.startswith(("Lock/", "Election/")):
        response: Any = operation.response
        revision: int | None = response.get("header", {}).get("revision")
        return revision
    return None


def _newer(one: Seen, other: Seen) -> Seen:
    return other if other[1] > one[1] else one

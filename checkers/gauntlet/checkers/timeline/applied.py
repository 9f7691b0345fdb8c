"""How far behind a member can be in what it decides alone, by what it has shown.

A member responds to a linearizable read or to a write only when it has applied everything that was
acknowledged before that request was sent. etcd also checks the permissions of such a request only then. So a
fact that was certainly gone by that time is gone for this member too, until it restarts or is replaced.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from itertools import accumulate
from typing import Final

from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Run, error_of, once
from gauntlet.checkers.timeline.presence import BEGINNING, NEVER, Moment, moment
from porcupine.history import Operation

NOTHING: Final = BEGINNING.call


class Applied:
    def __init__(self, run: Run) -> None:
        self._environment = environment(run)
        shown: dict[object, list[tuple[int, int]]] = defaultdict(list)
        self._removals: list[Moment] = []
        # A load balancer changes members, and a gRPC proxy has a cache.
        is_one_process = run.facts is None or (run.knows_members and not run.facts.behind_proxy)
        for operation in run.history:
            call, back = operation.call, operation.return_time_ns or NEVER
            is_removal = isinstance(call, c.Other) and call.rpc == "Cluster/MemberRemove"
            if is_one_process and _was_up_to_date(operation):
                shown[operation.tags.get("member")].append((back, operation.call_time_ns))
            elif is_removal and (operation.is_ok or operation.is_unknown):
                self._removals.append(moment(operation))
        self._returns: dict[object, list[int]] = {}
        self._calls: dict[object, list[int]] = {}  # the latest among those that had returned by then
        for member, times in shown.items():
            times.sort()
            self._returns[member] = [back for back, _ in times]
            self._calls[member] = list(accumulate((call for _, call in times), max))

    def since(self, member: object, call: int, back: int) -> int:
        """Returns the time, in ns, before which every acknowledged change was known to the member from `call`
        to `back`. That is NOTHING if it has shown nothing, or may have forgotten it."""
        place = bisect_right(self._returns.get(member, ()), call)
        if not place:
            return NOTHING
        since = self._calls[member][place - 1]
        may_have_forgotten = (
            self._environment.restarts(str(member)).touches(since, back)
            or self._environment.windows({Effect.DAMAGE, Effect.UNDECLARED}).touches(since, back)
            or self.may_be_replaced(since, back)
        )
        return NOTHING if may_have_forgotten else since

    def may_be_replaced(self, start: int, end: int) -> bool:
        """Returns whether a member may have been removed in that time, so that its name is another's."""
        return any(removal.call <= end and start <= removal.back for removal in self._removals)


@once
def applied(run: Run) -> Applied:
    return Applied(run)


def _was_up_to_date(operation: Operation) -> bool:
    call = operation.call
    if isinstance(call, c.Other):
        return call.rpc == "Maintenance/Alarm" and operation.is_ok
    if not isinstance(call, (c.Range, c.Put, c.Delete, c.Grant, c.Revoke)) or c.is_serializable(call):
        return False
    if operation.is_ok:
        return not isinstance(operation.response, c.Refused)  # a malformed request is refused at once
    return isinstance(call, c.Range) and str(error_of(operation).get("message")).endswith("permission denied")

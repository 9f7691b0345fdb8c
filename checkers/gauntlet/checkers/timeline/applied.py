"""Bounds how stale a member's local state (users, alarms, membership) can be, from the responses it has
given.

A member responds to a linearizable read, or to a request that goes through the log, only when it has applied
everything that was acknowledged before that request was sent. etcd also checks the permissions of such a read
only then. So a value that was certainly gone by that time is gone for this member too, until it restarts or
is replaced. A member also knows the change that it has acknowledged itself.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from itertools import accumulate
from typing import Final, cast

from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import CARRIED, Run, error_of, once
from gauntlet.checkers.timeline.presence import BEGINNING, NEVER, Moment, moment
from porcupine.history import Operation

NOTHING: Final = BEGINNING.call
# Not MemberPromote, which a follower forwards to the leader.
_THROUGH_THE_LOG: Final = (
    *("Auth/", "Maintenance/Alarm"),
    *("Cluster/MemberAdd", "Cluster/MemberRemove", "Cluster/MemberUpdate"),
)


class Applied:
    def __init__(self, run: Run) -> None:
        self._run, self._environment = run, environment(run)
        shown: dict[str, list[tuple[int, int, int]]] = defaultdict(list)
        self._removals: list[tuple[int, Moment]] = []
        self._replacements: dict[str, Windows] = {}
        # A load balancer changes members, and a gRPC proxy has a cache.
        self.is_one_process = run.facts is None or (run.knows_members and not run.facts.behind_proxy)
        returns = sorted(moment(operation).back for operation in run.history if _is_about_facts(operation))
        for operation in run.history:
            call, sent, back = operation.call, operation.call_time_ns, operation.return_time_ns or NEVER
            if self.is_one_process and _was_up_to_date(operation) and CARRIED not in operation.tags:
                is_alone = (
                    _is_about_facts(operation)
                    and bisect_right(returns, back) - bisect_right(returns, sent) == 1
                )
                shown[str(operation.tags.get("member", ""))].append((back, back if is_alone else sent, sent))
            is_removal = isinstance(call, c.Other) and call.rpc == "Cluster/MemberRemove"
            if is_removal and (operation.is_ok or operation.is_unknown):
                self._removals.append((cast(c.Other, call).request.get("ID", 0), moment(operation)))
        self._returns: dict[str, list[int]] = {}
        # The latest `since` among the calls that had returned by then, and when that call was sent.
        self._known: dict[str, list[tuple[int, int]]] = {}
        for member, times in shown.items():
            times.sort()
            self._returns[member] = [back for back, _, _ in times]
            self._known[member] = list(accumulate(((since, sent) for _, since, sent in times), max))

    def since(self, member: str, call: int, back: int) -> int:
        """Bounds how stale the member's users, alarms and membership can be during a call from `call` to
        `back`.

        Returns a time, in ns: the member had applied every such change that was acknowledged before it.
        Returns NOTHING if no response of the member proves such a time, or if it may have lost its state
        since.
        """
        place = bisect_right(self._returns.get(member, ()), call)
        if not place:
            return NOTHING
        since, sent = self._known[member][place - 1]
        return NOTHING if self.may_have_forgotten(member, sent, back) else since

    def may_have_forgotten(self, member: str, start: int, end: int) -> bool:
        """Returns whether the member may have lost its memory or its files between `start` and `end`."""
        return (
            self._environment.restarts(member).touches(start, end)
            or self._environment.windows({Effect.DAMAGE, Effect.UNDECLARED}).touches(start, end)
            or self.may_be_replaced(member, start, end)
        )

    def may_be_replaced(self, member: str, start: int, end: int) -> bool:
        """Returns whether the member may have been removed between `start` and `end`, so that its name may
        refer to a new member.
        """
        if not self._removals:
            return False
        if member not in self._replacements:
            ids = {header.member_id for header in self._run.headers if header.member == member} - {0}
            own = (at for number, at in self._removals if number in ids or not ids)
            self._replacements[member] = Windows(Span(at.call, at.back) for at in own)
        return self._replacements[member].touches(start, end)


@once
def applied(run: Run) -> Applied:
    return Applied(run)


def _is_about_facts(operation: Operation) -> bool:
    call = operation.call
    return (
        operation.is_ok
        and isinstance(call, c.Other)
        and call.rpc.startswith(("Auth/", "Cluster/", "Maintenance/Alarm"))
    )


def _was_up_to_date(operation: Operation) -> bool:
    call = operation.call
    if isinstance(call, c.Other):
        is_ordered = call.rpc.startswith(_THROUGH_THE_LOG) or call.request.get("linearizable")
        return operation.is_ok and bool(is_ordered)
    if not is_ordered_by_the_log(call):
        return False
    if operation.is_ok:
        return not isinstance(operation.response, c.Refused)  # a malformed request is refused at once
    return isinstance(call, c.Range) and str(error_of(operation).get("message")).endswith("permission denied")


def is_ordered_by_the_log(call: object) -> bool:
    """Returns whether a response to this call proves that the member had caught up with the Raft log.

    That holds for a write, a linearizable read of keys, and a lease grant or revocation. etcd treats a txn
    without operations as serializable (`IsTxnSerializable`).
    """
    if isinstance(call, c.Txn) and not (call.success or call.failure):
        return False
    return isinstance(call, (*c.REQUESTS, c.Grant, c.Revoke)) and not c.is_serializable(call)

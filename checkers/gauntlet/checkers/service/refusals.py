"""Detects members that keep rejecting requests, so that such rejections do not count as availability.

A rejected request counts as served if the model explains the error. Other rejections of KV and lease calls
concern the caller or the member: a token, a permission, an alarm. Any single one may be correct. But if a
member gives a user only such errors for a kind of call, they count as service for a few seconds only.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator
from itertools import groupby
from typing import Final, NamedTuple

from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import seconds
from gauntlet.checkers.model.specification import TOO_LARGE
from gauntlet.checkers.run import error_of
from porcupine.history import Operation

ANSWERS: Final = frozenset(
    {
        *("INVALID_ARGUMENT", "NOT_FOUND", "ALREADY_EXISTS", "PERMISSION_DENIED"),
        *("FAILED_PRECONDITION", "OUT_OF_RANGE", "UNAUTHENTICATED"),
    }
)
"""The gRPC status codes with which a working member rejects a request."""
PATIENCE: Final = 5_000_000_000  # ns in which a client can log in again, and a member can catch up
TIMES: Final = 10  # calls: fewer may be chance

_REFUSING: Final = ANSWERS | {"RESOURCE_EXHAUSTED", "DATA_LOSS"}  # with the two of alarms
_OF_THE_REQUEST: Final = frozenset(error.message for error in (*c.REFUSALS, TOO_LARGE))


class _Kind(NamedTuple):
    """A class of calls that every member of a correct cluster treats alike: the call's type, its user, and
    whether it writes (an alarm rejects only writes).
    """

    call: type
    writes: bool
    user: object


class Refusals:
    """Finds streaks in which a member rejected every request of one kind from one user.

    `operations` is the whole history, sorted by call time. `outside` holds the workload's operations outside
    faults, and only their rejections count. `on_purpose` is true if the workload grants permissions itself.
    It then provokes denials, which the `auth` check judges.
    """

    def __init__(
        self, operations: Iterable[Operation], outside: Iterable[Operation], on_purpose: bool
    ) -> None:
        counting = {operation.id for operation in outside}
        self._served: dict[_Kind, list[int]] = defaultdict(list)
        self._streaks: list[tuple[_Kind, list[Operation]]] = []
        self._alarms: list[int] = []  # when clients raised them
        current: dict[tuple[object, _Kind], list[Operation]] = {}
        for operation in operations:
            call, member = operation.call, operation.tags.get("member")
            if isinstance(call, c.Other):
                if operation.is_ok and _raises_an_alarm(call):
                    self._alarms.append(operation.call_time_ns)
                continue
            kind = _Kind(type(call), c.writes(c.call_of(operation)), operation.tags.get("user"))
            if operation.is_ok and not isinstance(operation.response, c.Refused):
                current.pop((member, kind), None)
                self._served[kind].append(operation.call_time_ns)
            elif not _is_refusal(operation):
                continue
            elif _was_asked_for(operation, on_purpose):
                current.pop((member, kind), None)
            elif operation.id in counting:
                if (member, kind) not in current:
                    self._streaks.append((kind, current.setdefault((member, kind), [])))
                current[member, kind].append(operation)

    def lasting(self) -> set[int]:
        """Returns the IDs of rejected requests that do not count as served, because their streak of
        rejections had gone on too long.
        """
        return {
            operation.id
            for _, streak in self._streaks
            for operation in streak[TIMES:]
            if operation.call_time_ns - streak[0].call_time_ns > PATIENCE
        }

    def of_one_member(self) -> str | None:
        """Returns a message about a member that kept rejecting requests that other members served, or None if
        there is none. Learners are exempt.
        """
        for kind, streak in self._streaks_of_one_cause():
            first, last = streak[0].call_time_ns, streak[-1].call_time_ns
            if len(streak) < TIMES or last - first <= PATIENCE or "learner" in _message(streak[-1]):
                continue
            served = self._served[kind]
            if bisect_left(served, last) - bisect_left(served, first + PATIENCE) >= TIMES:
                return (
                    f"{streak[0].tags.get('member')} refused all {len(streak)} {kind.call.__name__.lower()} "
                    f"requests from {seconds(first)} to {seconds(last)} ({_message(streak[-1])}), while "
                    "other members served the same user"
                )
        return None

    def _streaks_of_one_cause(self) -> Iterator[tuple[_Kind, list[Operation]]]:
        """Yields the streaks of rejections, split wherever a client raised a NOSPACE alarm that explains the
        following ones.

        Between two alarms, the other members may have served requests while this member received none.
        """

        def alarms_before(refusal: Operation) -> int:
            if _message(refusal) != c.NO_SPACE_MESSAGE:
                return 0
            return bisect_left(self._alarms, refusal.call_time_ns)

        for kind, streak in self._streaks:
            for _, refusals in groupby(streak, alarms_before):
                yield kind, list(refusals)


def _raises_an_alarm(call: c.Other) -> bool:
    action, alarm = call.request.get("action"), call.request.get("alarm")
    return (call.rpc, action, alarm) == ("Maintenance/Alarm", "ACTIVATE", "NOSPACE")


def _message(operation: Operation) -> str:
    response = operation.response
    return response.message if isinstance(response, c.Refused) else str(error_of(operation).get("message"))


def _is_refusal(operation: Operation) -> bool:
    return isinstance(operation.response, c.Refused) or error_of(operation).get("code") in _REFUSING


def _was_asked_for(operation: Operation, on_purpose: bool) -> bool:
    """Returns whether a request's rejection is expected, and so is no sign of a broken member.

    It is if the request itself is at fault. With `on_purpose`, which says that the workload chooses the
    permissions, so is a denied permission or the rejection of a call without a user.
    """
    message = _message(operation)
    denied = message.endswith("permission denied") or not operation.tags.get("user")
    return message in _OF_THE_REQUEST or (on_purpose and denied)

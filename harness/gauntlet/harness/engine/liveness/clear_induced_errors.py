"""Handles persistent errors that clients may have caused on purpose and that a liveness trial runs into.

Rules:
1. If Gauntlet owns the cluster's state, it applies the remedy of etcd's maintenance guide, once: it disarms
   the alarm, after a compaction and a defragmentation if the quota is small. The error then counts like any
   other. A refused token is handled by the client, which logs in again.
2. Otherwise, or if clients have locked the run's own user out, the error is excused. The state behind it is
   replicated, so every member has to give the same error.
3. A store whose live data fills a small quota may go on refusing writes.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.facts import DEFAULT_QUOTA, Facts
from gauntlet.harness.engine.liveness.admin_rpc_probes import OF_THE_CLUSTER
from gauntlet.harness.engine.liveness.history_summary_for_audit import Observed
from gauntlet.harness.engine.liveness.service_probes import Services
from gauntlet.harness.engine.planning.nemesis_choice import choose_nemesis
from gauntlet.harness.plan import Plan
from gauntlet.workloads.client import Avoided

_OF_ALARMS: Final = {"NOSPACE": errors.NO_SPACE, "CORRUPT": errors.CORRUPT}
_OF_A_LOCKOUT: Final = (
    *(errors.PERMISSION_DENIED, errors.AUTH_FAILED, errors.INVALID_AUTH_TOKEN),
    *(errors.USER_EMPTY, errors.USER_NOT_FOUND, errors.AUTH_OLD_REVISION),
)
_OF_ONE_STATE: Final = ((errors.NO_SPACE,), (errors.CORRUPT,), OF_THE_CLUSTER, _OF_A_LOCKOUT)

Ask = Callable[[str], Awaitable[object]]


class Remedies:
    def __init__(self, plan: Plan, facts: Facts, services: Services, observed: Observed) -> None:
        self._services, self._observed = services, observed
        self._may_disarm = facts.managed and not choose_nemesis(plan).has_outside_calls
        self._quota = facts.bounds("quota_backend_bytes")[0]
        self._has_small_quota = 0 < self._quota < DEFAULT_QUOTA
        self._has_disarmed = False

    async def excuse(self, error: RpcError, ask: Ask, member: str) -> bool:
        """Returns whether the member was right to fail the request `ask` with this error.

        It may disarm an alarm before it returns False, so a retry of the request can succeed.
        """
        alarm = next((name for name, refusal in _OF_ALARMS.items() if _is(error, refusal)), "")
        may_be_full = alarm == "NOSPACE" and self._has_small_quota
        if alarm in self._observed.raised_alarms or may_be_full:
            if not self._may_disarm:
                return await self._is_the_same_everywhere(error, ask, member)
            with suppress(RpcError):
                if self._has_disarmed:
                    return may_be_full and await self._is_full()
                await self._disarm(member)
            return False
        if error in OF_THE_CLUSTER or (self._is_locked_out(member) and _is(error, *_OF_A_LOCKOUT)):
            return await self._is_the_same_everywhere(error, ask, member)
        return False

    async def _disarm(self, member: str) -> None:
        """Disarms the alarms through this member, after compacting and defragmenting if the quota is small.

        Every member is asked for its alarms first, so that the history shows if their lists differ.
        """
        clients, etcd = self._services.at.values(), self._services.at[member]
        lists = [(await client.call("Maintenance/Alarm", pb.AlarmRequest())).alarms for client in clients]
        if self._has_small_quota:
            with suppress(RpcError):  # it may be compacted there already
                await etcd.compact(self._observed.revision, physical=True)
            for client in clients:
                await client.call("Maintenance/Defragment", pb.DefragmentRequest())
        for member_id, alarm in sorted(
            {(alarm.memberID, alarm.alarm) for listed in lists for alarm in listed}
        ):
            if alarm == pb.NOSPACE or "CORRUPT" in self._observed.raised_alarms:
                request = pb.AlarmRequest(action=pb.AlarmRequest.DEACTIVATE, memberID=member_id, alarm=alarm)
                await etcd.call("Maintenance/Alarm", request)
        self._has_disarmed = True

    async def _is_full(self) -> bool:
        """Returns whether any member's database has reached half of the quota.

        A database file grows by doubling, so such a file can exceed the quota with the next write.
        """
        for client in self._services.at.values():
            if 2 * (await client.call("Maintenance/Status", pb.StatusRequest())).dbSize >= self._quota:
                return True
        return False

    async def _is_the_same_everywhere(self, error: RpcError, ask: Ask, member: str) -> bool:
        for other in self._services.at:
            if other != member and not await self._fails_alike(error, ask, other):
                return False
        return True

    async def _fails_alike(self, error: RpcError, ask: Ask, member: str) -> bool:
        """Returns whether this member also fails the request `ask`, for the same reason as `error`.

        It compares messages too, because an alarm has the same status code as overload, and a missing member
        the same as a missing leader. A request that the run may not send counts as failing alike.
        """
        try:
            await ask(member)
        except RpcError as other:
            if other in _OF_A_LOCKOUT and self._is_locked_out(member):
                return True
            return other.code is error.code and any(
                _is(error, *refusals) and _is(other, *refusals) for refusals in _OF_ONE_STATE
            )
        except Avoided:
            return True
        return False

    def _is_locked_out(self, member: str) -> bool:
        return self._observed.may_be_locked_out(self._services.at[member].user)


def _is(error: RpcError, *refusals: RpcError) -> bool:
    """Returns whether the error's message ends with the message of one of the refusals.

    The status code is ignored, because locks, elections and watches pass errors on under another code.
    """
    return any(error.message.endswith(refusal.message) for refusal in refusals)

"""Which alarms can have been raised when, by the requests that raise and disarm them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from functools import cached_property
from typing import Any, Final

from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import puts
from gauntlet.checkers.run import PROCESS, REBUILD, Run, once
from gauntlet.checkers.timeline.presence import Presence, moment

Alarm = tuple[int, str]  # the ID of a member, and NOSPACE or CORRUPT
ALL_ALARMS: Final = "NONE"
PAGES: Final = 32768  # bytes by which a put grows the database, at most, besides its own


def alarm_of(message: Mapping[str, Any]) -> Alarm:
    """Returns the alarm that a request or an entry of a response names."""
    return message.get("memberID", 0), message.get("alarm", ALL_ALARMS)


class Alarms:
    def __init__(self, run: Run) -> None:
        self._run = run
        self.requested: dict[Alarm, Presence] = defaultdict(Presence)
        for operation in run.history:
            call = operation.call
            if not (isinstance(call, c.Other) and call.rpc == "Maintenance/Alarm"):
                continue
            action, alarm = call.request.get("action"), alarm_of(call.request)
            if alarm[1] == ALL_ALARMS or not (operation.is_ok or operation.is_unknown):
                continue
            if action == "ACTIVATE":
                self.requested[alarm].given.append(moment(operation))
            elif action == "DEACTIVATE":
                self.requested[alarm].taken.append(moment(operation))
        self._restores = [
            operation.call_time_ns
            for operation in run.objects
            if (operation.tags.get("object"), operation.tags.get("key")) == (PROCESS, REBUILD)
        ]

    def possible(self, alarm: Alarm, call: int, back: int) -> bool:
        """Returns whether the alarm can have been raised at some moment from `call` to `back`."""
        if self._needs_no_request(alarm[1]):
            return True
        presence = self.requested.get(alarm, Presence())
        was_raised = presence.possible(0, back)
        # A restore brings back the alarms of its snapshot.
        is_restored = was_raised and any(restore <= back for restore in self._restores)
        return is_restored or presence.possible(call, back)

    def any_possible(self, kind: str, call: int, back: int) -> bool:
        """Returns whether any member may have had an alarm of this kind between `call` and `back`. It does
        not matter which member, because an alarm restricts the whole cluster."""
        alarms = [alarm for alarm in self.requested if alarm[1] == kind] or [(0, kind)]
        return any(self.possible(alarm, call, back) for alarm in alarms)

    def _needs_no_request(self, kind: str) -> bool:
        """Returns whether members, or clients outside the history, may have raised such an alarm."""
        if not self._run.alone:
            return True
        return self._may_be_full if kind == "NOSPACE" else environment(self._run).settings.compares_hashes

    @cached_property
    def _may_be_full(self) -> bool:
        run = self._run
        written = (len(put.key) + len(put.value) for operation in run.history for put in puts(operation.call))
        at_most = (32 << 20) + sum(4 * size + PAGES for size in written) + 4 * sum(run.omitted.values())
        return at_most > environment(run).settings.quota_bytes


@once
def alarms_of(run: Run) -> Alarms:
    return Alarms(run)

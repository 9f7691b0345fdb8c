"""Infers which alarms may have been active at each time, from the requests that raise, disarm and list
them.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from functools import cached_property
from typing import Any, Final

from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import puts
from gauntlet.checkers.run import Fields, Run, began_new, once
from gauntlet.checkers.timeline.presence import AT_ANY_TIME, UNKNOWN, Fact, Setting, Truth, Window, moment

Alarm = tuple[int, str]  # the ID of a member, and NOSPACE or CORRUPT
ALARM: Final = "Maintenance/Alarm"
ALL_ALARMS: Final = "NONE"
KINDS: Final = ("NOSPACE", "CORRUPT")
PAGES: Final = 32768  # bytes by which a put grows the database, at most, besides its own
ALLOCATED_AHEAD: Final = 32 << 20  # bytes: twice the AllocSize by which bbolt grows its file


def alarm_of(message: Mapping[str, Any]) -> Alarm:
    """Returns the (member ID, alarm type) of an Alarm request, or of one entry in an Alarm response."""
    return message.get("memberID", 0), message.get("alarm", ALL_ALARMS)


def alarms_in(response: Fields) -> set[Alarm]:
    return set(map(alarm_of, response.get("alarms", ())))


def asks_for(request: Fields, alarm: Alarm) -> bool:
    """Returns whether the response to this Alarm request would list `alarm` if that alarm were active."""
    if request.get("action", "GET") == "GET":
        return alarm_of(request)[1] in (ALL_ALARMS, alarm[1])
    return alarm_of(request) == alarm


class Alarms:
    """What a run's history shows about which etcd alarms were active when.

    `raised` has an entry for every alarm that a request or a response names. `requested` is the set of alarms
    that clients raised. `disarmed` lists each request to disarm an alarm, with its time.
    """

    def __init__(self, run: Run) -> None:
        self._run = run
        changes: dict[Alarm, list[Setting]] = defaultdict(list)
        for operation in run.history:
            call = operation.call
            if isinstance(call, c.Other) and call.rpc == ALARM and (operation.is_ok or operation.is_unknown):
                action, alarm = call.request.get("action"), alarm_of(call.request)
                if action in ("ACTIVATE", "DEACTIVATE") and alarm[1] != ALL_ALARMS:
                    changes[alarm].append((moment(operation), action == "ACTIVATE"))
        self.requested = {alarm for alarm, own in changes.items() if any(is_raised for _, is_raised in own)}
        at_first = UNKNOWN if run.continued else False
        self._by_requests = {alarm: Fact(at_first, own) for alarm, own in changes.items()}
        self.disarmed = [
            (alarm, at) for alarm, own in changes.items() for at, is_raised in own if not is_raised
        ]
        responses = [
            (moment(operation), request, alarms_in(got)) for operation, request, got in run.answered(ALARM)
        ]
        lists = [response for response in responses if response[1].get("action", "GET") == "GET"]

        def fact_of(alarm: Alarm, is_named: bool = True) -> Fact:
            own = changes[alarm] if is_named else []
            if self._needs_no_request(alarm[1]):
                own = [*own, (AT_ANY_TIME, True)]
            shown = [
                (at, is_named and alarm in listed)
                for at, request, listed in lists
                if asks_for(request, alarm)
            ]
            return Fact(False if began_new(run) else UNKNOWN, own, shown if run.direct else ())

        named = dict.fromkeys([*changes, *(alarm for *_, listed in responses for alarm in listed)])
        self.raised = {alarm: fact_of(alarm) for alarm in named}
        self._unnamed = {kind: fact_of((0, kind), is_named=False) for kind in KINDS}

    def any_raised(self, kind: str, window: Window) -> Truth:
        """Returns whether any member had an alarm of this kind. It does not matter which member, because an
        alarm restricts the whole cluster."""
        named = Truth.any(fact.holds(window) for alarm, fact in self.raised.items() if alarm[1] == kind)
        return named | Truth.at_most(self._unnamed[kind].holds(window).is_possible)

    def may_be_requested(self, kind: str, window: Window) -> bool:
        """Returns whether an alarm of this kind may have been on because the run had raised it."""
        facts = (fact for alarm, fact in self._by_requests.items() if alarm[1] == kind)
        return any(fact.holds(window).is_possible for fact in facts)

    def _needs_no_request(self, kind: str) -> bool:
        """Returns whether an alarm of this kind may have been raised without a request in the history, by a
        member or by an unrecorded client.
        """
        if not self._run.alone:
            return True
        return self._may_be_full if kind == "NOSPACE" else environment(self._run).settings.compares_hashes

    @cached_property
    def _may_be_full(self) -> bool:
        """Whether the database may have reached its quota, by a generous estimate of its size.

        Written bytes count four times, because a page may be half empty and is copied while it is rewritten.
        Data from earlier tests is bounded by the database sizes that members reported.
        """
        run = self._run
        written = (len(put.key) + len(put.value) for operation in run.history for put in puts(operation.call))
        at_most = ALLOCATED_AHEAD + sum(4 * size + PAGES for size in written) + 4 * sum(run.omitted.values())
        if not began_new(run):
            sizes = [status.get("dbSize", 0) for _, _, status in run.answered("Maintenance/Status")]
            if not sizes:
                return True
            at_most += max(sizes)
        return at_most > environment(run).settings.quota_bytes


@once
def alarms_of(run: Run) -> Alarms:
    return Alarms(run)

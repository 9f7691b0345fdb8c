"""Determines when a member may have restarted, and so may report older state than it did before."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from typing import Final

from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import ANY, Effect
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Header, Run

RECOVERY: Final = 10_000_000_000  # ns after a fault in which a member may still replay its log


class Restarts:
    """The times at which each member, identified by its ID, may have been restarting.

    A member whose name is in no member list may have been the target of any fault.
    """

    def __init__(self, run: Run, recovery: int = RECOVERY) -> None:
        self._recovery, self._environment = recovery, environment(run)
        listed = (each for _, _, got in run.answered("Cluster/MemberList") for each in got.get("members", ()))
        self._names = {each["ID"]: each["name"] for each in listed if {"ID", "name"} <= each.keys()}
        # A target that is no member's name may stand for any.
        names = set(self._names.values())
        unnamed = (cause for cause in self._environment.of({Effect.RESTART}) if cause.member not in names)
        self._of_any = Windows(Span(cause.start, cause.served, str(cause)) for cause in unnamed)
        written = {each.id for each in run.history if each.is_ok and c.effective(c.answer_of(each))}
        self.writes: dict[int, list[Header]] = defaultdict(list)
        """Maps each member ID to the response headers of the writes that it acknowledged, in order of
        arrival.
        """
        for each in sorted(run.headers, key=lambda each: each.back):
            if each.id in written and each.member_id:
                self.writes[each.member_id].append(each)

    def between(self, member: int, since: int, until: int) -> str:
        """Returns why the member may have restarted, or still have been recovering, between `since` and
        `until`, or "" if there is no reason. Acknowledging a new write ends a recovery.
        """
        writes, start = self.writes.get(member, []), since - self._recovery
        if place := bisect_left(writes, since, key=lambda each: each.back):
            start = max(start, writes[place - 1].call)
        own = self._environment.windows({Effect.RESTART}, self._names.get(member, ANY))
        return own.cause(start, until) or self._of_any.cause(start, until)

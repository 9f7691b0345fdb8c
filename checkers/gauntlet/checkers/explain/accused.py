"""Decides which member is to blame for a single finding (a violation).

Most findings list first what had been acknowledged, and last the response that contradicts it. They blame the
member that gave this response. No member is blamed if either of two responses could be the wrong one, or if
the check judges many operations together.
"""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Iterable
from operator import itemgetter
from typing import Final

from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Run
from gauntlet.checkers.verdict import Explanation
from porcupine.history import Operation

_OF_RECIPES: Final = ("lock", "election")
OF_RESPONSES: Final = ("etcd", "watch", "lease", "auth", "cluster", "responses", "liveness", *_OF_RECIPES)
"""The checks that judge single responses."""
_AFTER_A_PAUSE: Final = "-after-pause"  # ends the codes of what a deposed leader does as it wakes
_OF_MEMBERS: Final = ("logs", "members")
_OF_NO_RESPONSE: Final = (  # or of several, any of which may be the wrong one
    Code.NO_FAILOVER.id,
    Code.REFUSED_WRITE_APPLIED.id,
    Code.REVISION_WITHOUT_WRITE.id,
    Code.TWO_CLUSTER_IDS.id,
    Code.TWO_LEADERS_IN_TERM.id,
    Code.TWO_MEMBERS_WITH_ONE_ID.id,
    Code.TWO_WRITES_WITH_ONE_REVISION.id,
    Code.UNREQUESTED_WRITE.id,
    Code.WATCHERS_DISAGREE.id,
    Code.WRITE_APPLIED_TWICE.id,
)


def has_code(finding: Explanation, codes: Iterable[str]) -> bool:
    """Returns whether the finding's code is one of `codes`, or a variant that begins with one of them."""
    return finding.get("code", "").startswith(tuple(codes))


def wrong_operation(finding: Explanation) -> int | None:
    """Returns the ID of the finding's one operation whose response is wrong. Returns None if any of several
    could be wrong, or if the finding is about something else, such as a watch event or a log.
    """
    numbers = finding.get("operations") or []
    if "explained_operations" in finding:  # of a search, which names what it could not place
        unplaced = {expectation["operation"] for expectation in finding.get("expectations") or ()}
        return unplaced.pop() if len(unplaced) == 1 else None
    if not numbers or has_code(finding, _OF_NO_RESPONSE) or finding.get("guarantee") in ("", "hashes", None):
        return None
    if finding.get("check") in (*_OF_RECIPES, *_OF_MEMBERS, "watch", "liveness") or finding.get("records"):
        return None
    has_proof = has_code(finding, [Code.KEY_GONE_BEFORE_LEASE.id]) and len(numbers) > 2
    return numbers[-2] if has_proof else numbers[-1]


def names(text: str, member: str) -> bool:
    """Returns whether the text has the member's name as a word."""
    return re.search(rf"(?<![\w/.-]){re.escape(member)}(?![\w/-])", text) is not None


class Accuser:
    """Attributes findings to members, using which member served each line of a history. `members` holds all
    members that the run knows of, including those that joined later.
    """

    def __init__(self, run: Run, members: Iterable[str] = ()) -> None:
        self._leaders, self._environment = run.leaders, environment(run)
        self.operations: dict[int, Operation] = {operation.id: operation for operation in run.history}
        self._served_by = {header.id: header.member for header in run.headers}
        self._served_by |= {failure.id: failure.member for failure in run.failures}
        self._served_by |= {operation.id: member_of(operation) for operation in run.history}
        self.members = {*members, *self._served_by.values(), *(watch.member for watch in run.watches)} - {""}

    def involved(self, finding: Explanation) -> list[str]:
        """Returns the member that served each of the finding's operations, in order."""
        return [self._served_by.get(number, "") for number in finding.get("operations") or ()]

    def accused(self, finding: Explanation) -> str:
        """Returns the name of the member that is to blame for the finding, or "" if there is none. The
        finding must have its check's name under the key `check`.
        """
        if finding.get("check") not in (*OF_RESPONSES, *_OF_MEMBERS) or has_code(finding, _OF_NO_RESPONSE):
            return ""
        if finding["check"] in _OF_RECIPES and len(set(self.involved(finding))) > 1:
            return ""
        if finding.get("guarantee") == "hashes":  # only a majority tells which one is wrong
            return ""
        if finding["check"] == "lease" and finding.get("code", "").endswith(_AFTER_A_PAUSE):
            return self._deposed_asleep(finding.get("at_ns", 0))
        records = (record.get("member") for record in reversed(finding.get("records") or ()))
        for name in (finding.get("part"), *records):
            if name in self.members:
                return str(name)
        if numbers := finding.get("operations"):
            # That a key went too early is followed by the proof that its lease was still alive.
            has_proof = has_code(finding, [Code.KEY_GONE_BEFORE_LEASE.id]) and len(numbers) > 2
            return self._responsible(finding, numbers[-2] if has_proof else numbers[-1])
        named = [member for member in self.members if names(finding.get("text", ""), member)]
        return named[0] if len(named) == 1 else ""

    def _deposed_asleep(self, before: int) -> str:
        """Returns the last leader that may have been replaced during a pause or stall that began by the time
        `before`, or "" if there is none.
        """
        around, leadership = self._environment, self._environment.leadership
        causes = [
            cause
            for cause in (*around.of({Effect.PAUSE, Effect.STALL}), *around.stalls)
            if cause.start <= before and leadership.was_deposed(cause.member, cause.start, cause.end)
        ]
        return max(causes, key=lambda cause: cause.start).member if causes else ""

    def _responsible(self, finding: Explanation, number: int) -> str:
        """Returns the member that is responsible for the response to operation `number`.

        That is usually the member that served it. But the leader renews leases, reports their TTL and expires
        them, whichever member got the request.
        """
        operation = self.operations.get(number)
        if operation is not None and finding.get("check") == "lease":
            is_forwarded = isinstance(operation.call, (c.KeepAlive, c.TimeToLive))
            if is_forwarded or has_code(finding, [Code.LEASE_OUTLIVED_TTL.id]):
                place = bisect_right(self._leaders, finding.get("at_ns", 0), key=itemgetter(0))
                return self._leaders[place - 1][1] if place else ""
        return self._served_by.get(number, "")


def member_of(operation: Operation) -> str:
    return str(operation.tags.get("member") or "")

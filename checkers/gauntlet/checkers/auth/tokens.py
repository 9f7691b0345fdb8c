"""Who a caller was, and whether its token still counted.

A simple token lives in the memory of the members that applied its login. It ends with its TTL, a change of
its user's password, the user's deletion and AuthDisable. A signed token is also outdated by other changes.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from functools import cached_property
from itertools import accumulate
from typing import Final, NamedTuple

from gauntlet.checkers.auth.rights import LOGIN
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.environment.limits import token_lifetime_ns
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Fields, Run, once
from gauntlet.checkers.timeline.applied import applied
from gauntlet.checkers.timeline.attempts import Attempt
from gauntlet.checkers.timeline.presence import NEVER, Fact, Moment, Truth, Window, moment
from porcupine.history import Operation

SHORTEST_DEADLINE: Final = 10_000_000  # ns; a call with a shorter one is recorded as `hurried`


class Caller(NamedTuple):
    """`user` is empty if it is unknown or there is none. The history lacks the token of a stream."""

    user: str
    has_token: Truth

    @classmethod
    def of(cls, tags: Fields) -> Caller:
        user, token = tags.get("user", ""), tags.get("token")
        if token is None and user:
            return cls(user, Truth.MAYBE)
        return cls(user, Truth.YES) if token else cls("", Truth.NO)


class Token(NamedTuple):
    """`member` gave it; that is empty where logins at several members overlapped. `is_live` leaves out the
    TTL and what a member forgets."""

    issued: Moment
    member: str
    is_live: Fact


class Tokens:
    def __init__(self, run: Run) -> None:
        self._run = run
        self._logins: dict[str, list[Operation]] = defaultdict(list)
        # By user: the requests that may have ended its tokens. Those under None end everybody's.
        self._ends: dict[str | None, list[Operation]] = defaultdict(list)
        self._tokens: dict[tuple[str, int], Token | None] = {}
        for operation in run.history:
            call = operation.call
            if not (isinstance(call, c.Other) and (operation.is_ok or operation.is_unknown)):
                continue
            if call.rpc == LOGIN and operation.is_ok and operation.call_time_ns >= run.begin_ns:
                self._logins[call.request.get("name", "")].append(operation)
            elif call.rpc in ("Auth/UserChangePassword", "Auth/UserDelete"):
                self._ends[call.request.get("name", "")].append(operation)
            elif call.rpc == "Auth/AuthDisable":
                self._ends[None].append(operation)
        for logins in self._logins.values():
            logins.sort(key=_returned)

    def of(self, attempt: Attempt) -> Token | None:
        """Returns the token of the call, or None if the history does not have its login."""
        user, number = attempt.tags.get("user", ""), attempt.tags.get("token")
        if not (user and number and applied(self._run).is_one_process):
            return None
        if (user, number) not in self._tokens:
            self._tokens[user, number] = self._find(user, number)
        return self._tokens[user, number]

    def _find(self, user: str, number: int) -> Token | None:
        """Lines and tokens draw their numbers from one counter, and a token gets its own when its login
        returns. So that login has a lower number, and was still open when the call before the token began."""
        ids, calls = self._numbering
        place, all_logins = bisect_left(ids, number), self._logins[user]
        first = bisect_left(all_logins, calls[place - 1], key=_returned) if place else len(all_logins)
        logins = [login for login in all_logins[first:] if login.id < number]
        if not logins:
            return None
        issued = Moment(min(login.call_time_ns for login in logins), _returned(logins[-1]), logins[-1].id)
        members = {str(login.tags.get("member", "")) for login in logins}
        ends = (moment(end) for end in (*self._ends[user], *self._ends[None]))
        changes = [(issued, True), *((at, False) for at in ends if at.back > issued.call)]
        return Token(issued, members.pop() if len(members) == 1 else "", Fact(False, changes))

    @cached_property
    def _numbering(self) -> tuple[list[int], list[int]]:
        """The IDs of the calls in order, and the latest time of a call up to each."""
        calls = sorted((call.id, call.call_time_ns) for call in self._run.history if _is_unary(call))
        return [number for number, _ in calls], list(accumulate((time for _, time in calls), max))

    def may_be_rejected(self, attempt: Attempt) -> bool:
        """Returns whether the member may have called the token invalid. Another member than the one that gave
        it may have got the login inside a snapshot, which has no tokens. A member waits for the login's entry
        until the call's deadline (`isValidSimpleToken`)."""
        if not Caller.of(attempt.tags).has_token.is_possible:
            return False
        token, run, (start, end, _) = self.of(attempt), self._run, attempt.window
        if token is None or token.member != attempt.member:
            return True
        since = token.issued.call
        return (
            bool(attempt.tags.get("hurried"))
            or end - start >= SHORTEST_DEADLINE
            or not token.is_live.holds(attempt.window).is_certain
            or end - since >= token_lifetime_ns(run)
            or applied(run).may_have_forgotten(token.member, since, end)
            or environment(run).windows({Effect.CLOCK}).touches(since, end)
        )

    def may_end(self, user: str) -> bool:
        """Returns whether any request may have ended a token of the user."""
        return bool(self._ends[user] or self._ends[None])

    def has_ended(self, attempt: Attempt, window: Window) -> list[Operation]:
        """Returns the acknowledged requests that had ended the call's token before the window."""
        token = self.of(attempt)
        if (
            token is None
            or token.is_live.holds(window._replace(start=max(window.start, token.issued.back))).is_possible
        ):
            return []
        ends = (*self._ends[attempt.tags["user"]], *self._ends[None])
        return [
            end for end in ends if token.issued.back <= end.call_time_ns and moment(end).back <= window.start
        ]


def _returned(operation: Operation) -> int:
    return operation.return_time_ns or NEVER


def _is_unary(operation: Operation) -> bool:
    """The calls that are made of a stream's messages have the number of a later line."""
    return not isinstance(operation.call, c.KeepAlive) and "pieces" not in operation.tags


@once
def tokens_of(run: Run) -> Tokens:
    return Tokens(run)

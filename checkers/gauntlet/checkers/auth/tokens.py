"""Works out which user made a call, and whether the call's auth token was still valid.

A simple token lives in the memory of the members that applied its login. It ends with its TTL, a change of
its user's password, the user's deletion and AuthDisable. A signed token is also outdated by other changes.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable
from functools import cached_property
from itertools import accumulate
from operator import attrgetter
from typing import Final, NamedTuple

from gauntlet.checkers.auth.rights import LOGIN
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Fields, Run, once
from gauntlet.checkers.timeline.applied import applied
from gauntlet.checkers.timeline.attempts import Attempt
from gauntlet.checkers.timeline.presence import NEVER, Moment, Truth, Window, moment
from porcupine.history import Operation

SHORTEST_DEADLINE: Final = 10_000_000  # ns; a call with a shorter one is recorded as `hurried`


class Caller(NamedTuple):
    """The user who made a call, and whether the call carried an auth token.

    `user` is empty if it is unknown or there is none. The history does not record the token of a stream.
    """

    user: str
    has_token: Truth

    @classmethod
    def of(cls, tags: Fields) -> Caller:
        user, token = tags.get("user", ""), tags.get("token")
        if token is None and user:
            return cls(user, Truth.MAYBE)
        return cls(user, Truth.YES) if token else cls("", Truth.NO)


class Token(NamedTuple):
    """An auth token, described by the time of its login and the member that issued it.

    `member` is empty if logins at several members overlapped.
    """

    issued: Moment
    member: str


class _User:
    """One user's logins, sorted by ID, and the requests that may have invalidated its tokens, by call
    time.
    """

    def __init__(self, logins: Iterable[Operation], ends: Iterable[Operation]) -> None:
        self.logins = sorted(logins, key=attrgetter("id"))
        self.latest_returns = list(accumulate(map(_returned, self.logins), max))
        self.ends = sorted(ends, key=attrgetter("call_time_ns"))
        self.endings = Windows(Span(at.call, at.back) for at in map(moment, self.ends))


class Tokens:
    def __init__(self, run: Run) -> None:
        self._run = run
        logins: dict[str, list[Operation]] = defaultdict(list)
        ends: dict[str | None, list[Operation]] = defaultdict(list)  # those under None end everybody's
        for operation in run.history:
            call = operation.call
            if not (isinstance(call, c.Other) and (operation.is_ok or operation.is_unknown)):
                continue
            if call.rpc == LOGIN and operation.is_ok and operation.call_time_ns >= run.begin_ns:
                logins[call.request.get("name", "")].append(operation)
            elif call.rpc in ("Auth/UserChangePassword", "Auth/UserDelete"):
                ends[call.request.get("name", "")].append(operation)
            elif call.rpc == "Auth/AuthDisable":
                ends[None].append(operation)
        self._users = {name: _User(own, [*ends[name], *ends[None]]) for name, own in logins.items()}
        self._tokens: dict[tuple[str, int], Token | None] = {}

    def of(self, attempt: Attempt) -> Token | None:
        """Returns the auth token that the call used, or None if its login is not in the history."""
        user, number = attempt.tags.get("user", ""), attempt.tags.get("token")
        if not (user in self._users and number and applied(self._run).is_one_process):
            return None
        if (user, number) not in self._tokens:
            self._tokens[user, number] = self._find(user, number)
        return self._tokens[user, number]

    def _find(self, user: str, number: int) -> Token | None:
        """Finds the login that issued `user`'s token `number`, and returns the Token, or None if there is
        none.

        History lines and tokens draw their numbers from one counter, and a token gets its number when its
        login returns. So that login has a lower number, and was still open when the call before the token
        began.
        """
        ids, calls = self._numbering
        place, own = bisect_left(ids, number), self._users[user]
        if not place:
            return None
        first = bisect_left(own.latest_returns, calls[place - 1])
        earlier = own.logins[first : bisect_left(own.logins, number, key=attrgetter("id"))]
        logins = [login for login in earlier if _returned(login) >= calls[place - 1]]
        if not logins:
            return None
        issued = Moment(min(login.call_time_ns for login in logins), max(map(_returned, logins)))
        members = {str(login.tags.get("member", "")) for login in logins}
        return Token(issued, members.pop() if len(members) == 1 else "")

    @cached_property
    def _numbering(self) -> tuple[list[int], list[int]]:
        """A table that dates auth tokens, whose numbers come from the same counter as the IDs of calls.

        It is two parallel lists: the sorted IDs of the history's unary calls, and for each the latest time at
        which a call up to that ID began.
        """
        calls = sorted((call.id, call.call_time_ns) for call in self._run.history if _is_unary(call))
        return [number for number, _ in calls], list(accumulate((time for _, time in calls), max))

    def may_be_rejected(self, attempt: Attempt) -> bool:
        """Returns whether the member could legitimately have rejected the call's token as invalid.

        A member other than the issuer may have received the login inside a snapshot, which has no tokens. A
        member waits for the login's log entry only until the call's deadline (`isValidSimpleToken`).
        """
        if not Caller.of(attempt.tags).has_token.is_possible:
            return False
        token, run, (start, end, _) = self.of(attempt), self._run, attempt.window
        if token is None or token.member != attempt.member:
            return True
        since = token.issued.call
        return (
            bool(attempt.tags.get("hurried"))
            or end - start >= SHORTEST_DEADLINE
            or self._users[attempt.tags["user"]].endings.touches(since + 1, end)
            or end - since >= environment(run).settings.token_ns
            or applied(run).may_have_forgotten(token.member, since, end)
            or environment(run).windows({Effect.CLOCK}).touches(since, end)
        )

    def ended_by(self, attempt: Attempt, window: Window) -> list[Operation]:
        """Returns the acknowledged requests that had invalidated the call's token before `window` began."""
        if (token := self.of(attempt)) is None:
            return []
        ends, called = self._users[attempt.tags["user"]].ends, attrgetter("call_time_ns")
        between = ends[
            bisect_left(ends, token.issued.back, key=called) : bisect_left(ends, window.start, key=called)
        ]
        return [end for end in between if moment(end).back <= window.start]


def _returned(operation: Operation) -> int:
    return operation.return_time_ns or NEVER


def _is_unary(operation: Operation) -> bool:
    """Returns whether `operation` is a unary call, and not one derived from a stream's messages.

    The latter have the number of a later history line as their ID.
    """
    return not isinstance(operation.call, c.KeepAlive) and "pieces" not in operation.tags


@once
def tokens_of(run: Run) -> Tokens:
    return Tokens(run)

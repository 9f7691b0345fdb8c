"""When etcd's `--strict-reconfig-check` may refuse a change of members.

The member that gets the request decides alone (`mayAddMember`, `mayRemoveMember` and `mayPromoteMember`).

1. "not enough started members": the voters that have published a name would be no quorum after the change. A
   new voter has not started, and a promoted learner has. One started voter may always get a second.
2. "unhealthy cluster": too few voters have been connected to the member for five seconds, itself included.
   An addition needs a quorum of one voter more, also if it adds a learner, unless there is only one voter.
   A removal needs a quorum of one voter fewer, without counting on the one that leaves. Removing a learner
   needs nothing, and neither do updates and promotions.

The history does not show connections. Two voters count as connected only if both are as old as the cluster,
kept their URLs, and nothing has recently hit either of them or the link between them. Nor may either have
installed a snapshot, after which etcd replaces all its connections (`applySnapshot`).
"""

from __future__ import annotations

from typing import Final

from gauntlet.checkers.environment.description import SECOND, environment
from gauntlet.checkers.environment.effects import ANY, Cause, Effect
from gauntlet.checkers.run import Run, began_new
from gauntlet.checkers.timeline.applied import applied
from gauntlet.checkers.timeline.attempts import Attempt
from gauntlet.checkers.timeline.members import ADD, PROMOTE, REMOVE, members_of
from gauntlet.checkers.timeline.presence import Window

HEALTH_INTERVAL: Final = 5 * SECOND  # etcd's `HealthInterval`
CONNECTING: Final = 5 * SECOND  # until members that serve have also reached all their peers
UNNOTICED: Final = 35 * SECOND  # that a broken connection can last: etcd's first probe comes after 30 s
TIMEOUT: Final = 5 * SECOND  # of reads and writes between peers, which a machine that stalls can exceed
_HARMLESS: Final = (Effect.REQUESTS, Effect.CLIENTS)


def may_lack_started_voters(run: Run, attempt: Attempt) -> bool:
    """Returns whether etcd may rightly have refused the membership change with "not enough started members".

    It does so if the voters that have started would be no quorum after the change.
    """
    if attempt.rpc not in (ADD, REMOVE, PROMOTE) or attempt.request.get("isLearner"):
        return False
    members, window = members_of(run), attempt.local_window(run)
    voters = _possible_voters(run, window)
    if voters is None:
        return True
    if attempt.rpc == REMOVE:
        voters.discard(attempt.request.get("ID", 0))
    started = sum(
        (members[number].is_voter(window) & members[number].is_started.holds(window)).is_certain
        for number in voters
    )
    if attempt.rpc == REMOVE:
        return started < _quorum(len(voters))
    if attempt.rpc == PROMOTE:
        return not started or started + 1 < _quorum(len(voters) + 1)
    return started < _quorum(len(voters) + 1) and not started == len(voters) == 1


def may_lack_connections(run: Run, attempt: Attempt) -> bool:
    """Returns whether etcd may rightly have refused the membership change with "unhealthy cluster".

    It does so if too few voters for a quorum after the change were connected to the member that got the
    request.
    """
    if attempt.rpc not in (ADD, REMOVE):
        return False
    window = attempt.local_window(run)
    voters = _possible_voters(run, window)
    if attempt.rpc == ADD:
        return voters is None or (len(voters) != 1 and _connected(run, attempt) < _quorum(len(voters) + 1))
    removed = members_of(run)[attempt.request.get("ID", 0)]
    if (removed.is_present.holds(window) & removed.is_learner.holds(window)).is_certain:
        return False
    return voters is None or _connected(run, attempt) - 1 < _quorum(len(voters) - 1)


def may_miss_a_voter(run: Run, attempt: Attempt) -> bool:
    """Returns whether the member that got the request may have been disconnected from at least one voter."""
    voters = _possible_voters(run, attempt.local_window(run))
    return voters is None or _connected(run, attempt) < len(voters)


def _quorum(voters: int) -> int:
    return voters // 2 + 1


def _possible_voters(run: Run, window: Window) -> set[int] | None:
    """Returns the IDs of the members that may have been voters during the window, or None if there may be
    voters that no response names.
    """
    members = members_of(run)
    if members.unnamed.is_voter(window).is_possible:
        return None
    return {number for number, member in members.by_id.items() if member.is_voter(window).is_possible}


def _connected(run: Run, attempt: Attempt) -> int:
    """Returns a lower bound on how many voters the member that got the request counted as connected, itself
    included.
    """
    members, window, env = members_of(run), attempt.local_window(run), environment(run)
    since = attempt.window.start - HEALTH_INTERVAL - CONNECTING
    if since < 0 or not (began_new(run) and applied(run).is_one_process):
        return 0
    names = {
        name
        for number, member in members.by_id.items()
        if member.is_voter(window).is_certain and members.is_as_it_began(number)
        for name in sorted(members.names_of(number))[:1]
        if (snapshots := run.snapshots(name)) is not None
        if not any(since - UNNOTICED <= at <= window.end for at in snapshots)
    }
    recent = [
        cause
        for cause in (*env.causes, *(stall for stall in env.stalls if stall.end - stall.start >= TIMEOUT))
        if cause.effect not in _HARMLESS and cause.start <= window.end
        # A clock that was set back keeps the member's connections young.
        if cause.effect is Effect.CLOCK or cause.served + UNNOTICED >= since
    ]
    if attempt.member not in names:
        return 0
    peers = names - {attempt.member}
    return 1 + sum(not any(_parts(cause, attempt.member, peer) for cause in recent) for peer in peers)


def _parts(cause: Cause, member: str, peer: str) -> bool:
    """Returns whether `cause`, a disturbance, can break the connection between `member` and `peer`. A
    disturbance of a link names both of its ends.
    """
    if cause.effect in (Effect.UNDECLARED, Effect.MEMBERSHIP):
        return True
    return {cause.member, cause.peer} <= {member, peer, ANY}

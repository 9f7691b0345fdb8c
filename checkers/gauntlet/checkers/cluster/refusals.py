"""Predicts the errors that a request gets because of the cluster's membership, following etcd's
`ValidateConfigurationChange` and the checks that precede it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from gauntlet.checkers.cluster.reconfiguration import may_lack_connections, may_lack_started_voters
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.run import Run, began_new
from gauntlet.checkers.timeline.applied import NOTHING, applied
from gauntlet.checkers.timeline.attempts import Attempt, Refusals
from gauntlet.checkers.timeline.members import (
    ADD,
    NOT_A_LEARNER,
    PROMOTE,
    REMOVE,
    UPDATE,
    Member,
    Members,
    members_of,
    urls_of,
)
from gauntlet.checkers.timeline.presence import NEVER, Truth, Window

MOVE_LEADER: Final = "Maintenance/MoveLeader"
INVALID_URLS: Final = "given member URLs are invalid"
TOO_FEW_STARTED: Final = "re-configuration failed due to not enough started members"
UNHEALTHY: Final = "unhealthy cluster"
ID_TAKEN: Final = "member ID already exist"
NO_MEMBER: Final = "member not found"
URLS_TAKEN: Final = "Peer URLs already exists"  # a refusal that comes after the change was written to the log
TOO_MANY_LEARNERS: Final = "too many learner members in cluster"
BAD_TRANSFEREE: Final = "bad leader transferee"
NOT_FOR_LEARNERS: Final = "rpc not supported for learner"

_PLAIN_URL: Final = re.compile(r"https?://[a-z0-9.-]+:[0-9]+")  # etcd accepts it, and stores it unchanged


def member_refusals(run: Run, attempt: Attempt) -> Refusals:
    """Yields each error with which etcd can refuse a membership change or MoveLeader, paired with whether it
    applies to this request: yes, no or maybe.
    """
    members, window, request = members_of(run), attempt.window, attempt.request
    if attempt.rpc in (ADD, UPDATE):
        yield INVALID_URLS, Truth.at_most(not _are_plain(attempt))
    is_strict = environment(run).settings.strict_reconfig_check
    if is_strict is not False:
        yield TOO_FEW_STARTED, Truth.at_most(may_lack_started_voters(run, attempt))
        yield UNHEALTHY, Truth.at_most(is_strict is None or may_lack_connections(run, attempt))
    if attempt.rpc == ADD:
        is_repeated = Truth.at_most(_may_repeat_an_id(run, attempt))
        yield NO_MEMBER, is_repeated
        yield ID_TAKEN, is_repeated
        yield URLS_TAKEN, _urls_taken(members, attempt)
        yield TOO_MANY_LEARNERS, Truth.of(request.get("isLearner")) & _has_all_learners(run, window)
    elif attempt.rpc in (REMOVE, UPDATE):
        yield NO_MEMBER, ~members[request.get("ID", 0)].is_present.holds(window)
        if attempt.rpc == UPDATE:
            yield URLS_TAKEN, _urls_taken(members, attempt)
    elif attempt.rpc == PROMOTE:
        member, window = members[request.get("ID", 0)], _window_of_any_leader(run, window)
        yield NO_MEMBER, ~member.is_present.holds(window)
        yield NOT_A_LEARNER, ~member.is_learner.holds(window)
    elif attempt.rpc == MOVE_LEADER:
        member, window = members[request.get("targetID", 0)], attempt.local_window(run)
        yield BAD_TRANSFEREE, ~member.is_voter(window)


def may_be_a_learner(run: Run, attempt: Attempt) -> bool:
    """Returns whether the member may have refused the request because it was a learner.

    A learner serves only Status and serializable ranges (`isRPCSupportedForLearner`). So a member whose
    responses have shown how much of the log it has applied is known to be a voter.
    """
    is_serializable = attempt.rpc == "KV/Range" and c.is_serializable(attempt.call)
    if is_serializable or attempt.rpc == "Maintenance/Status":
        return False
    members, window = members_of(run), attempt.local_window(run)
    if window.start != NOTHING:
        return False
    requests = (
        operation
        for operation, request in members.requests[ADD]
        if request.get("isLearner") and (operation.is_ok or operation.is_unknown)
    )
    joined = min((operation.call_time_ns for operation in requests), default=NEVER)
    if not began_new(run) or joined > window.end:
        return not began_new(run)
    # A member that responded before the first learner was added is none, as long as it keeps its name.
    is_older = attempt.member in members.names_before(joined) and applied(run).is_one_process
    return (
        not is_older or bool(members.rebuilds) or applied(run).may_be_replaced(attempt.member, 0, window.end)
    )


def _are_plain(attempt: Attempt) -> bool:
    urls = attempt.request.get("peerURLs", ())
    return bool(urls) and all(map(_PLAIN_URL.fullmatch, urls))


def _everybody(members: Members) -> Iterator[Member]:
    yield from members.by_id.values()
    yield members.unnamed


def _may_repeat_an_id(run: Run, attempt: Attempt) -> bool:
    """Returns whether a MemberAdd may have generated a member ID that was used before. etcd computes the ID
    from the peer URLs and the current second (`computeMemberID`).
    """
    return not (began_new(run) and _are_plain(attempt)) or any(
        (operation.is_ok or operation.is_unknown)
        and operation.call_time_ns <= attempt.window.end
        and urls_of(request) == urls_of(attempt.request)
        for operation, request in members_of(run).requests[ADD]
    )


def _urls_taken(members: Members, attempt: Attempt) -> Truth:
    """Returns whether another member had one of the request's peer URLs. etcd compares them as text, so only
    plain ones are certainly equal."""
    if not _are_plain(attempt):
        return Truth.MAYBE
    urls, window = urls_of(attempt.request), attempt.window
    updated = members[attempt.request.get("ID", 0)] if attempt.rpc == UPDATE else None
    is_taken = Truth.any(
        member.is_present.holds(window) & member.peer_urls.holds(window, urls.intersection)
        for member in _everybody(members)
        if member is not updated
    )
    return is_taken & Truth.MAYBE if urls & members.respelled_urls else is_taken


def _has_all_learners(run: Run, window: Window) -> Truth:
    members = members_of(run)
    fewest, most = environment(run).settings.learners
    learners = [
        member.is_present.holds(window) & member.is_learner.holds(window) for member in _everybody(members)
    ]
    if sum(is_learner.is_certain for is_learner in learners) >= most:
        return Truth.YES
    return Truth.at_most(sum(is_learner.is_possible for is_learner in learners) >= fewest)


def _window_of_any_leader(run: Run, window: Window) -> Window:
    """Returns the time window with its start moved back to the stalest state that any voter may have had.

    A promotion is forwarded to a member that claims to be the leader, which first validates it against its
    own local state.
    """
    members, since = members_of(run), window.start
    if members.unnamed.is_present.holds(window).is_possible:
        return window._replace(start=NOTHING)
    for number, member in members.by_id.items():
        if member.is_voter(window).is_possible:
            for name in members.names_of(number) or [""]:
                since = min(since, applied(run).since(name, window.start, window.end))
    return window._replace(start=since)

"""Lists of members.

- learners: a learner becomes a voter by MemberPromote alone, and only one that serves: it can vote for
  nothing before it has started. A member that starts tells its addresses a moment after it can be promoted.
- members: a list of members, linearizable or in the answer to a change, has all that had been added and none
  that had been removed, and the change itself. An id is never used again. An update holds until the
  next, and one that was refused changes nothing. A disaster recovery removes all members but the one that
  it keeps.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from itertools import chain
from typing import Any, Final, cast

from gauntlet.checkers.cluster.evidence import WrongMembers
from gauntlet.checkers.cluster.headers import rebuilds
from gauntlet.checkers.cluster.report import error_text, fail, returned_at, who
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.environment.windows import Windows
from gauntlet.checkers.etcd.calls import (
    Other,
)
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.run import PROCESS, Fields, Run
from gauntlet.checkers.timeline.presence import BEGINNING, NEVER, Moment, Presence, moment
from porcupine.history import Operation

NOT_READY: Final = "can only promote a learner member which is in sync"
UPDATE: Final = "Cluster/MemberUpdate"
URLS_TAKEN: Final = "Peer URLs already exists"  # a refusal that comes after the change was written to the log


def judge_learners(run: Run, tally: Tally) -> None:
    shown: dict[int, Operation] = {}  # learner -> who was told of it first
    promoted: dict[int, int] = {}  # member -> when its promotion was first asked for
    asked = _of_cluster(run.history)
    answered = [(operation, call) for operation, call in asked if operation.is_ok]
    started: set[int] = set()
    listed: dict[int, int] = {}  # member -> when somebody last asked who was then told of it
    for operation, _ in answered:
        response: Any = operation.response
        for member in response.get("members", ()):
            listed[member.get("ID", 0)] = max(listed.get(member.get("ID", 0), 0), operation.call_time_ns)
            if member.get("clientURLs"):
                started.add(member.get("ID", 0))
    for operation, call in asked:
        number = call.request.get("ID", 0)
        # A follower asks the leader again and again, so of one that serves an earlier try may yet succeed.
        refused = number not in started and NOT_READY in error_text(operation)
        if call.rpc == "Cluster/MemberPromote" and (operation.is_ok or operation.is_unknown) and not refused:
            promoted.setdefault(number, operation.call_time_ns)
    for operation, call in sorted(answered, key=lambda pair: returned_at(pair[0])):
        response = operation.response
        for member in response.get("members", ()):
            number = member.get("ID", 0)
            if member.get("isLearner"):
                shown.setdefault(number, operation)
                continue
            before = shown.get(number)
            if before is None:
                continue
            tally.saw("learners")
            if promoted.get(number, returned_at(operation) + 1) > returned_at(operation):
                text = (
                    f"{who(before)} saw {number:x} as a learner, and {who(operation)} as a "
                    "voter; it was never promoted"
                )
                updates = [
                    each
                    for each, sent in asked
                    if (sent.rpc, sent.request.get("ID")) == (UPDATE, number)
                    and each.call_time_ns <= returned_at(operation)
                ]
                named = {each.id: each for each in (before, *updates[-1:], operation)}
                fail(tally, "learners", Code.LEARNER_BECAME_VOTER_BY_ITSELF, text, *named.values())
            elif call.rpc == "Cluster/MemberPromote" and number == call.request.get("ID", 0):
                start = _first_start(run, member, before)
                silent = number not in started and listed[number] > returned_at(operation)
                if silent if start is None else start > returned_at(operation):
                    text = f"{who(operation)} promoted {number:x}, which had never started"
                    fail(tally, "learners", Code.PROMOTED_LEARNER_THAT_NEVER_STARTED, text, operation)
            del shown[number]


def _first_start(run: Run, member: Fields, known: Operation) -> int | None:
    """When it was started, if somebody wrote that down. known: who was first told of the member."""
    starts = (
        each.call_time_ns
        for each in run.objects
        if each.tags.get("object") == PROCESS and each.tags.get("key") in member.get("peerURLs", ())
    )
    return next((at for at in starts if at > known.call_time_ns), None)


def _of_cluster(history: Iterable[Operation]) -> list[tuple[Operation, Other]]:
    return [
        (each, each.call)
        for each in history
        if isinstance(each.call, Other) and each.call.rpc.startswith("Cluster/")
    ]


def judge_members(run: Run, tally: Tally) -> None:
    asked = _of_cluster(run.history)
    there: dict[int, Presence] = defaultdict(Presence)
    lists: list[tuple[Operation, set[int]]] = []
    lost = NEVER if run.direct else BEGINNING.call  # since when there may be members whom others added
    for operation, call in asked:
        response: Any = operation.response
        if call.rpc == "Cluster/MemberAdd" and operation.is_ok:
            there[response.get("member", {}).get("ID", 0)].given.append(moment(operation))
        elif call.rpc == "Cluster/MemberRemove" and (operation.is_ok or operation.is_unknown):
            there[call.request.get("ID", 0)].taken.append(moment(operation))
        elif call.rpc == "Cluster/MemberAdd" and operation.is_unknown:
            lost = min(lost, operation.call_time_ns)
        if operation.is_ok and (call.rpc != "Cluster/MemberList" or call.request.get("linearizable")):
            lists.append((operation, {member.get("ID", 0) for member in response.get("members", ())}))
            _has_its_change(operation, call, response, tally)
    first = set().union(*(listed for operation, listed in lists if returned_at(operation) < lost))
    if run.alone:
        first |= set().union(*(listed for _, listed in lists)) - _added_unseen(run, asked, lost)
    for number in [each for each in there.keys() | first if not there[each].given]:
        if number in first:
            there[number].given.append(BEGINNING)
        else:
            del there[number]
    for rebuild in rebuilds(run):
        old = set().union(*(listed for each, listed in lists if returned_at(each) < rebuild.call_time_ns))
        for number, presence in there.items():
            if number in old and number != rebuild.response:
                presence.taken.append(moment(rebuild))
            elif not rebuild.response and presence.given[0].call < rebuild.call_time_ns:
                presence.given[:] = [moment(rebuild)]  # a restored member, who was not there before
    restarts = environment(run).windows({Effect.RESTART})
    refused = [operation for operation, call in asked if call.rpc == UPDATE and not operation.is_ok]
    if run.direct:  # else others may update them too
        _refused_updates(asked, [operation for operation, _ in lists], restarts, tally)
    if run.alone and not rebuilds(run):
        _undone_updates(asked, [operation for operation, _ in lists], refused, restarts, tally)
    for operation, listed in lists:
        begun, back = operation.call_time_ns, returned_at(operation)
        evidence = WrongMembers(operation, refused, restarts)
        for number, presence in there.items():
            tally.saw("members")
            if number in listed and not presence.possible(begun, back):
                text = f"{who(operation)} listed {number:x}, which had been removed"
                fail(tally, "members", Code.REMOVED_MEMBER_LISTED, text, operation, evidence=evidence)
            elif number not in listed and presence.certain(begun, back):
                text = f"{who(operation)} did not list {number:x}, which was a member"
                fail(tally, "members", Code.MEMBER_NOT_LISTED, text, operation, evidence=evidence)


def _added_unseen(run: Run, asked: Sequence[tuple[Operation, Other]], since: int) -> set[int]:
    """The members that may come from a MemberAdd without a response, the first of which was sent at `since`.
    Such a member has a peer URL of that request until it is updated."""
    urls = {
        url.strip().lower()
        for operation, call in asked
        if call.rpc == "Cluster/MemberAdd" and operation.is_unknown
        for url in call.request.get("peerURLs", ())
    }
    found = {call.request.get("ID", 0) for _, call in asked if call.rpc == UPDATE}
    for operation, _ in asked:
        response: Any = operation.response if operation.is_ok else {}
        for number, has in map(_with_urls, response.get("members", ())):
            if urls.intersection(map(str.lower, has)):
                found.add(number)
    return found - {each.member_id for each in run.headers if each.back < since}


def _refused_updates(
    asked: Sequence[tuple[Operation, Other]], lists: Sequence[Operation], restarts: Windows, tally: Tally
) -> None:
    """A member has the peer URLs with which it was first listed, or those of an update that may have been
    carried out."""
    refused: dict[tuple[int, frozenset[str]], list[Operation]] = defaultdict(list)
    given: set[tuple[int, frozenset[str]]] = set()
    for operation, call in asked:
        if call.rpc == UPDATE and (operation.is_ok or operation.is_unknown):
            given.add(_with_urls(call.request))
        elif call.rpc == UPDATE:
            refused[_with_urls(call.request)].append(operation)
    first: dict[int, int] = {}  # member -> when somebody was first told of it
    for operation in sorted(lists, key=returned_at):
        response: Any = operation.response
        for told in map(_with_urls, response.get("members", ())):
            number, urls = told
            if operation.call_time_ns <= first.setdefault(number, returned_at(operation)):
                given.add(told)
            elif told in refused and told not in given:
                by = next(
                    (each for each in refused[told] if URLS_TAKEN in error_text(each)), refused[told][0]
                )
                text = (
                    f"{who(by)} refused to give {number:x} the peer URLs {', '.join(sorted(urls))}; "
                    f"{who(operation)} reported that it has them"
                )
                # Only a refusal that comes after the change was logged has to do with earlier ones.
                logged = [*chain(*refused.values())] if URLS_TAKEN in error_text(by) else []
                evidence = WrongMembers(operation, logged, restarts)
                fail(tally, "members", Code.REFUSED_UPDATE_APPLIED, text, by, operation, evidence=evidence)


def _undone_updates(
    asked: Sequence[tuple[Operation, Other]],
    lists: Sequence[Operation],
    refused: Sequence[Operation],
    restarts: Windows,
    tally: Tally,
) -> None:
    """A member may have begun with any peer URLs, and has them until an update replaces them."""
    updates: dict[int, list[tuple[frozenset[str], Moment]]] = defaultdict(list)
    for operation, call in asked:
        if call.rpc == UPDATE and (operation.is_ok or operation.is_unknown):
            number, urls = _with_urls(call.request)
            updates[number].append((_normalized(urls), moment(operation)))
    of_refusals = {_with_urls(cast(Other, operation.call).request) for operation in refused}
    for operation in lists:
        response: Any = operation.response
        for number, urls in map(_with_urls, response.get("members", ())):
            if number not in updates or (number, urls) in of_refusals:  # those have a rule of their own
                continue
            presence = Presence([BEGINNING])
            for given, at in updates[number]:
                (presence.given if given == _normalized(urls) else presence.taken).append(at)
            tally.saw("members")
            if not presence.possible(operation.call_time_ns, returned_at(operation)):
                text = (
                    f"{who(operation)} listed {number:x} with the peer URLs {', '.join(sorted(urls))}, after"
                    " an update had replaced them"
                )
                evidence = WrongMembers(operation, refused, restarts)
                fail(tally, "members", Code.MEMBER_UPDATE_UNDONE, text, operation, evidence=evidence)


def _normalized(urls: Iterable[str]) -> frozenset[str]:
    return frozenset(url.strip().lower() for url in urls)


def _with_urls(member: Fields) -> tuple[int, frozenset[str]]:
    return member.get("ID", 0), frozenset(member.get("peerURLs", ()))


def _has_its_change(operation: Operation, call: Other, response: Any, tally: Tally) -> None:
    """Members are listed as they were right after the change that the answer is for."""
    change = call.rpc.removeprefix("Cluster/Member")
    number = response.get("member", call.request).get("ID", 0)
    member = next((each for each in response.get("members", ()) if each.get("ID", 0) == number), None)
    if change == "Remove":
        done = member is None
    elif change == "Update":
        done = member is not None and set(member.get("peerURLs", ())) == set(call.request.get("peerURLs", ()))
    elif change == "Promote":
        done = member is not None and not member.get("isLearner")
    else:
        done = change == "List" or member is not None
    tally.saw("members")
    if not done:
        text = f"{who(operation)} returned a list that lacks its own {change.lower()} of {number:x}"
        fail(tally, "members", Code.MEMBER_CHANGE_NOT_IN_RESPONSE, text, operation)

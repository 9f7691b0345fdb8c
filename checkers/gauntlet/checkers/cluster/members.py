"""Checks the member lists in responses, and the membership changes that were accepted.

- learners: a learner becomes a voter only through MemberPromote, and only if it is running, because it cannot
  vote before it has started. A starting member publishes its client URLs a moment after it becomes
  promotable. A voter never becomes a learner again.
- members: a list shows the members and peer URLs of some moment during its call, and the response to a change
  includes that change. A list that is not linearizable may be as stale as the member that served it. A change
  is accepted only if etcd should not have refused it with an error (`refusals.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, cast

from gauntlet.checkers.cluster.evidence import WrongMembers
from gauntlet.checkers.cluster.refusals import MOVE_LEADER, member_refusals
from gauntlet.checkers.cluster.refusals import URLS_TAKEN as URLS_TAKEN
from gauntlet.checkers.cluster.report import error_text, fail, returned_at, who
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.etcd.calls import Other
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.run import PROCESS, Fields, Run
from gauntlet.checkers.timeline.applied import NOTHING
from gauntlet.checkers.timeline.attempts import Attempt, due_error
from gauntlet.checkers.timeline.members import ADD, PROMOTE, REMOVE, UPDATE, Listing, members_of, urls_of
from gauntlet.checkers.timeline.presence import Window
from porcupine.history import Operation


def judge_learners(run: Run, tally: Tally) -> None:
    members = members_of(run)
    shown: dict[int, Operation] = {}  # learner -> who was told of it first
    started: set[int] = set()
    listed: dict[int, int] = {}  # member -> when somebody last asked who was then told of it
    for operation, entries, _ in members.listings:
        for number, member in entries.items():
            listed[number] = max(listed.get(number, 0), operation.call_time_ns)
            if member.get("clientURLs"):
                started.add(number)
    for operation, entries, _ in sorted(members.listings, key=lambda listing: returned_at(listing.operation)):
        call, back = cast(Other, operation.call), returned_at(operation)
        for number, member in entries.items():
            if member.get("isLearner"):
                shown.setdefault(number, operation)
                continue
            before = shown.pop(number, None)
            if before is None:
                continue
            tally.saw("learners")
            if all(promotion.call_time_ns > back for promotion in members.promotions(number)):
                text = (
                    f"{who(before)} saw {number:x} as a learner, and {who(operation)} as a "
                    "voter; it was never promoted"
                )
                updates = [update for update in _updates_of(run, number) if update.call_time_ns <= back]
                named = {each.id: each for each in (before, *updates[-1:], operation)}
                fail(tally, "learners", Code.LEARNER_BECAME_VOTER_BY_ITSELF, text, *named.values())
            elif call.rpc == PROMOTE and number == call.request.get("ID", 0):
                start = _first_start(run, member, before)
                silent = number not in started and listed[number] > back
                if silent if start is None else start > back:
                    text = f"{who(operation)} promoted {number:x}, which had never started"
                    fail(tally, "learners", Code.PROMOTED_LEARNER_THAT_NEVER_STARTED, text, operation)
    for operation, _, status in run.answered("Maintenance/Status"):
        if status.get("isLearner") and Attempt.of(operation).local_window(run).start != NOTHING:
            text = f"{who(operation)} called itself a learner, after it had served what only a voter serves"
            fail(tally, "learners", Code.WRONG_STATUS, text, operation)


def _first_start(run: Run, member: Fields, known: Operation) -> int | None:
    """Returns when the member's process was first started after `known` was called, or None if no such start
    was recorded. `known` is the first operation whose response listed the member.
    """
    starts = (
        each.call_time_ns
        for each in run.objects
        if each.tags.get("object") == PROCESS and each.tags.get("key") in member.get("peerURLs", ())
    )
    return next((at for at in starts if at > known.call_time_ns), None)


def _updates_of(run: Run, number: int) -> list[Operation]:
    return [update for update, request in members_of(run).requests[UPDATE] if request.get("ID", 0) == number]


def judge_members(run: Run, tally: Tally) -> None:
    members = members_of(run)
    refused = [update for update, _ in members.requests[UPDATE] if not update.is_ok]
    for listing in members.listings:
        operation, attempt = listing.operation, Attempt.of(listing.operation)
        window = attempt.window if listing.is_linearizable else attempt.local_window(run)
        if listing.is_linearizable:
            _has_its_change(operation, attempt.call, operation.response, tally)
        if window.start != NOTHING:  # else the member may be anywhere in its log
            _judge_list(run, listing, window._replace(own=None), refused, tally)
    for rpc in (ADD, REMOVE, UPDATE, PROMOTE, MOVE_LEADER) if run.private else ():
        for operation, _, _ in run.answered(rpc):
            _judge_change(run, operation, tally)


def _judge_change(run: Run, operation: Operation, tally: Tally) -> None:
    attempt = Attempt.of(operation)
    due = due_error(member_refusals(run, attempt))
    tally.saw("members")
    if due:
        text = f"{who(operation)} accepted {attempt.rpc} {dict(attempt.request)}, although {due!r} was due"
        fail(tally, "members", Code.MISSING_ERROR, text, operation)


def _judge_list(
    run: Run, listing: Listing, window: Window, refused: Sequence[Operation], tally: Tally
) -> None:
    operation = listing.operation
    evidence = WrongMembers(operation, refused, environment(run).windows({Effect.RESTART}))
    for number, member in members_of(run).by_id.items():
        tally.saw("members")
        entry, is_present = listing.members.get(number), member.is_present.holds(window)
        if entry is None:
            if is_present.is_certain:
                text = f"{who(operation)} did not list {number:x}, which was a member"
                fail(tally, "members", Code.MEMBER_NOT_LISTED, text, operation, evidence=evidence)
        elif not is_present.is_possible:
            text = f"{who(operation)} listed {number:x}, which had been removed or was not yet added"
            fail(tally, "members", Code.REMOVED_MEMBER_LISTED, text, operation, evidence=evidence)
        elif not member.peer_urls.can_be(urls_of(entry), window):
            _report_urls(run, entry, evidence, tally)
        elif entry.get("isLearner") and not member.is_learner.can_be(True, window):
            text = f"{who(operation)} listed {number:x} as a learner, although it was a voter"
            fail(tally, "learners", Code.WRONG_STATUS, text, operation)


def _report_urls(run: Run, entry: Fields, evidence: WrongMembers, tally: Tally) -> None:
    """Reports a member that is listed with peer URLs it cannot have had. The violation's code depends on
    their likely origin: a refused update, an update that was undone, or no request at all.
    """
    operation, number, urls = evidence.operation, entry.get("ID", 0), urls_of(entry)
    updates, words = _updates_of(run, number), ", ".join(sorted(urls))
    alike = [update for update in updates if urls_of(cast(Other, update.call).request) == urls]
    if alike and not any(update.is_ok or update.is_unknown for update in alike):
        by = next((update for update in alike if URLS_TAKEN in error_text(update)), alike[0])
        text = f"{who(operation)} listed {number:x} with the peer URLs {words}, which {who(by)} had refused"
        if URLS_TAKEN not in error_text(by):  # only a refusal that was logged has to do with earlier ones
            evidence = evidence._replace(refused=[])
        fail(tally, "members", Code.REFUSED_UPDATE_APPLIED, text, by, operation, evidence=evidence)
    elif updates:
        text = f"{who(operation)} listed {number:x} with the peer URLs {words}, which an update had replaced"
        fail(tally, "members", Code.MEMBER_UPDATE_UNDONE, text, operation, evidence=evidence)
    else:
        text = f"{who(operation)} listed {number:x} with the peer URLs {words}, which no request had given it"
        fail(tally, "members", Code.MEMBER_CHANGED_BY_ITSELF, text, operation)


def _has_its_change(operation: Operation, call: Other, response: Any, tally: Tally) -> None:
    """Checks that the member list in the response to a membership change includes that change."""
    change = call.rpc.removeprefix("Cluster/Member")
    number = response.get("member", call.request).get("ID", 0)
    member = next((each for each in response.get("members", ()) if each.get("ID", 0) == number), None)
    if change == "Remove":
        done = member is None
    elif change == "Update":
        done = member is not None and set(member.get("peerURLs", ())) == set(call.request.get("peerURLs", ()))
    elif change == "Promote":
        done = member is not None and not member.get("isLearner")
    elif change == "Add":
        done = member is not None and member.get("isLearner") == response.get("member", {}).get("isLearner")
    else:
        done = True
    tally.saw("members")
    if not done:
        text = f"{who(operation)} returned a list that lacks its own {change.lower()} of {number:x}"
        fail(tally, "members", Code.MEMBER_CHANGE_NOT_IN_RESPONSE, text, operation)

"""Predicates for the conditions that a run must have had before a known bug can explain a finding."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator, Sequence
from itertools import takewhile
from typing import Any, Final

from gauntlet.checkers.cluster.refusals import URLS_TAKEN
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import SECOND, environment
from gauntlet.checkers.environment.effects import ANY, NEVER, Effect
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import puts
from gauntlet.checkers.etcd.watches import Watcher
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.lock.records import Lock
from gauntlet.checkers.run import Failure, Run, error_of, once
from gauntlet.checkers.timeline.members import UPDATE, members_of
from gauntlet.harness.known_bugs import triggers_in_history
from gauntlet.harness.known_bugs.entry import Occasion, Precondition
from gauntlet.harness.known_bugs.logged_process_activity import Life
from porcupine.history import Operation

LAG: Final = 2 * SECOND  # by which a leader that serves may be behind in applying entries
UNSAVED: Final = 10 * SECOND  # after a defragmentation, in which an idle member may not save its index
_OF_TWO_VERSIONS: Final = (
    Code.TERM_WENT_BACK,
    *(
        Code.PHANTOM_EVENT,
        Code.REVISION_SPLIT,
        Code.WRONG_EVENT,
        Code.WATCHERS_DISAGREE,
        Code.LOST_WATCH_EVENT,
    ),
    *(Code.ACKNOWLEDGED_WRITE_MISSING, Code.WRITE_WRONG_METADATA, Code.UNREQUESTED_WRITE),
    *(Code.RANGE_WRONG_FIELD, Code.RANGE_EXTRA_KEY, Code.RANGE_MISSING_KEYS, Code.RANGE_WRONG_COUNT),
)
_INDEXES: Final = re.compile(r"consistent_index[ :(]+(\d+).*snapshot[_ ]index[ :(]+(\d+)")
_WAITING: Final = ("Lock/Lock", "Election/Campaign")


def in_code(_occasion: Occasion) -> bool:
    """Returns True. This is the precondition for known bugs that the violation's code alone identifies.

    The checks use such a specific code only where they have found the bug's circumstances, so nothing is left
    to verify. Otherwise they report the same symptom under a generic code (`gauntlet.checkers.known_bugs`).
    """
    return True


def replayed_a_refused_update(occasion: Occasion) -> bool:
    """Returns whether a violation fits etcd's known bug in which a restarted member applies a MemberUpdate
    that was logged but refused.

    A violation about a wrong member list is True at once, because its code already implies this. If a
    membership change got a wrong error, or none, the code is generic, so the history is searched for a
    refused update and a later restart.
    """
    if not occasion.finding.has(Code.ERROR_WITHOUT_CAUSE, Code.MISSING_ERROR):
        return True
    run, change = occasion.run, _last_operation(occasion)
    if change is None or not getattr(change.call, "rpc", "").startswith("Cluster/Member"):
        return False
    updates = (update for update, _ in members_of(run).requests[UPDATE])
    refusals = (
        update.call_time_ns for update in updates if URLS_TAKEN in str(error_of(update).get("message"))
    )
    refused, until = min(refusals, default=NEVER), change.return_time_ns or NEVER
    return refused < until and environment(run).windows({Effect.RESTART}).touches(refused, until)


def all_of(*preconditions: Precondition) -> Precondition:
    return lambda occasion: all(holds(occasion) for holds in preconditions)


def _until(occasion: Occasion) -> int:
    """Returns when the finding was seen, in ns, or `NEVER` for a finding from a log or from the end of the
    run.
    """
    return occasion.finding.at_ns or NEVER


def _member(occasion: Occasion) -> str:
    """Returns the member whose log or watcher the finding is about, or which responded last; otherwise
    `ANY`.
    """
    finding = occasion.finding
    if finding.has(Code.CRASH_IN_LOG, Code.DATA_RACE):
        return finding.part or ANY
    if watcher := _watcher(occasion):
        return watcher.member
    last = _last_operation(occasion)
    return ANY if last is None else str(last.tags.get("member", ANY))


def _last_operation(occasion: Occasion) -> Operation | None:
    ids = occasion.finding.operations
    return _operations_by_id(occasion.run).get(ids[-1]) if ids else None


@once
def _operations_by_id(run: Run) -> dict[int, Operation]:
    return {operation.id: operation for operation in run.history}


# ---- requests ----


def names(kind: triggers_in_history.Kind) -> Precondition:
    """Returns a precondition that holds if any of the finding's own operations is of the given kind."""
    return lambda occasion: any(map(kind, occasion.operations))


def ends_with(kind: triggers_in_history.Kind) -> Precondition:
    """Returns a precondition that holds if the finding's last operation, whose response is wrong, is of this
    kind.
    """
    return lambda occasion: any(map(kind, occasion.operations[-1:]))


def after(kind: triggers_in_history.Kind) -> Precondition:
    """Returns a precondition that holds if a request of this kind was sent to any member before the
    finding.
    """
    return lambda occasion: any(
        first.call_time_ns <= _until(occasion)
        for first in triggers_in_history.matching(occasion.run, kind)[:1]
    )


def sent_to_the_member(kind: triggers_in_history.Kind) -> Precondition:
    """Returns a precondition for a crash, which holds if the crashed member itself got a request of this
    kind.
    """
    return lambda occasion: any(
        _may_be_at(occasion.run, operation.tags.get("member"), _member(occasion))
        for operation in triggers_in_history.matching(occasion.run, kind)
    )


def _may_be_at(run: Run, one: object, other: object) -> bool:
    """Returns whether the two names can refer to the same member."""
    return one == other or ANY in (one, other) or not run.knows_members


def changed_a_key_twice(kind: triggers_in_history.Kind) -> Precondition:
    """Returns a precondition that holds if the finding is about a txn of this kind, or about events of a key
    that such a txn has put. For a crash, it is enough that such a txn was sent.
    """

    def holds(occasion: Occasion) -> bool:
        if occasion.operations:
            return kind(occasion.operations[-1])
        keys = {c.data(record["event"]["key"]) for record in occasion.finding.records if "event" in record}
        return any(
            not keys or any(put.key in keys for put in puts(txn.call))
            for txn in triggers_in_history.matching(occasion.run, kind)
        )

    return holds


def invalid_sort_option(occasion: Occasion) -> bool:
    due = occasion.finding.due
    return due is not None and due[0] == c.INVALID_SORT.message


def applied_without_its_caller(occasion: Occasion) -> bool:
    """Returns whether a member may have applied the txn with no client waiting for its response.

    etcd then skips the txn's ranges. This happens on the other members, after a timeout, and in a replay of
    the log.
    """
    gave_up = any(operation.is_unknown for operation in occasion.operations)
    return gave_up or may_lag(occasion)


def compacted_after(kind: triggers_in_history.Kind) -> Precondition:
    """Returns a precondition that holds if a request of this kind was sent and a compaction may have
    followed.
    """

    def holds(occasion: Occasion) -> bool:
        run, until = occasion.run, _until(occasion)
        since = min(
            (request.call_time_ns for request in triggers_in_history.matching(run, kind)), default=NEVER
        )
        follows = any(
            compaction.call_time_ns <= until
            and (not compaction.is_ok or since <= (compaction.return_time_ns or NEVER))
            for compaction in triggers_in_history.matching(run, triggers_in_history.compaction)
        )
        return since < until and (follows or run.others_compact)

    return holds


# ---- members ----


@once
def _is_single(run: Run) -> bool:
    """Returns whether the cluster is known to have had only one member."""
    if run.facts is not None and len(run.facts.members) > 1:
        return False
    return run.direct and _began_alone(run) and not _members_changed(run)


def _members_changed(run: Run) -> bool:
    by_request = triggers_in_history.matching(
        run, triggers_in_history.member_addition
    ) or triggers_in_history.matching(run, triggers_in_history.member_removal)
    return bool(by_request) or any(environment(run).of({Effect.MEMBERSHIP}))


def members_changed(occasion: Occasion) -> bool:
    return _members_changed(occasion.run)


def single_member(occasion: Occasion) -> bool:
    """Returns whether the cluster began with one member, which may then have been a quorum by itself."""
    return _began_alone(occasion.run)


@once
def _began_alone(run: Run) -> bool:
    joined = min(
        (
            added.call_time_ns
            for added in triggers_in_history.matching(run, triggers_in_history.member_addition)
        ),
        default=NEVER,
    )
    return len({header.member for header in run.headers if header.back < joined}) == 1


def may_lag(occasion: Occasion) -> bool:
    """Returns whether a member can be behind the acknowledged writes. It can unless it is the only member and
    has never restarted.
    """
    return not _is_single(occasion.run) or restarted(occasion)


def restarted(occasion: Occasion) -> bool:
    """Returns whether any member had restarted before the finding was seen."""
    return environment(occasion.run).windows({Effect.RESTART}).touches(0, _until(occasion))


def updated_a_removed_member(occasion: Occasion) -> bool:
    run = occasion.run
    updated, removed = (
        {
            triggers_in_history.request_of(operation).get("ID")
            for operation in triggers_in_history.matching(run, kind)
        }
        for kind in (triggers_in_history.member_update, triggers_in_history.member_removal)
    )
    removed_by_a_fault = any(environment(run).of({Effect.MEMBERSHIP}))
    return run.continued or bool(updated if removed_by_a_fault else updated & removed)


def promoted_before_the_leader_knew(occasion: Occasion) -> bool:
    """Returns whether a learner's promotion came before the leader had time to apply the learner's
    addition.
    """
    run = occasion.run
    delays = environment(run).leader_delays
    return any(
        added.call_time_ns <= (promotion.return_time_ns or NEVER)
        and promotion.call_time_ns < delays.after(added.return_time_ns or NEVER, LAG)
        for promotion in occasion.operations
        for added in triggers_in_history.matching(run, triggers_in_history.member_addition)
        if _may_have_added(added, triggers_in_history.request_of(promotion).get("ID"))
    )


def _may_have_added(addition: Operation, member_id: object) -> bool:
    response: Any = addition.response
    return addition.is_unknown or (addition.is_ok and response.get("member", {}).get("ID") == member_id)


def at_a_follower(occasion: Occasion) -> bool:
    """Returns whether a violation may have happened at a follower, which some known bugs require.

    That is so if one of its requests, or the failed test of whether a member serves after the faults, went to
    a member that is not known to have been the leader then.
    """

    def leader_at(moment: int) -> str:
        return next((leader for at, leader in reversed(occasion.run.leaders) if at <= moment), ANY)

    asked = [(operation.tags.get("member"), operation.call_time_ns) for operation in occasion.operations]
    if occasion.finding.has(Code.SERVICE_UNAVAILABLE):
        asked = [(occasion.finding.part, occasion.finding.at_ns)]
    return not occasion.run.knows_members or any(leader_at(moment) != member for member, moment in asked)


def crashed_before_it_served(occasion: Occasion) -> bool:
    """Returns whether the member may have crashed before it served clients, in a run with automatic
    compaction.
    """
    lives = occasion.lives.of(_member(occasion))
    early = not lives or any(life.has_crashed and not life.has_served for life in lives)
    return occasion.run.others_compact and early


def failed_at(site: str) -> Precondition:
    """Returns a precondition that holds if an injected error made a file operation of the finding's member
    fail, at a place in etcd's code whose name begins with `site`.
    """
    return lambda occasion: any(
        "error" in fault.get("params", ())
        and str(fault["params"].get("site")).startswith(site)
        and fault["evidence"]["applied"]
        and _member(occasion) in fault["targets"]
        for fault in occasion.run.faults
    )


# ---- snapshots ----


def _may_have_fallen_behind(occasion: Occasion) -> bool:
    """Returns whether a fault or a membership change may have left the finding's member behind the others.

    This is the fallback where the member's log does not show whether it received a snapshot.
    """
    run = occasion.run
    return bool(environment(run).behind(_member(occasion), 0, _until(occasion))) or _members_changed(run)


def _snapshots(occasion: Occasion, logged: Callable[[Life], bool]) -> bool:
    lives = occasion.lives.of(_member(occasion))
    return any(map(logged, lives)) if lives else _may_have_fallen_behind(occasion)


def got_a_snapshot(occasion: Occasion) -> bool:
    return _snapshots(occasion, lambda life: life.snapshots_received > 0)


def crashed_after_a_snapshot(occasion: Occasion) -> bool:
    return _snapshots(occasion, lambda life: life.has_crashed and life.snapshots_received > 0)


def crashed_with_two_snapshots(occasion: Occasion) -> bool:
    """Returns whether the member crashed after it received a snapshot while the previous one was not yet
    installed.
    """
    return _snapshots(
        occasion, lambda life: life.has_crashed and life.snapshots_received >= life.snapshots_installed + 2
    )


def rebuilt_its_index(occasion: Occasion) -> bool:
    """Returns whether the finding's member may have rebuilt its key index, by starting or by installing a
    snapshot.

    A start counts only after the compaction at the finding's revision.
    """
    run = occasion.run
    compactions = (
        operation.call_time_ns
        for operation in triggers_in_history.matching(run, triggers_in_history.compaction)
        if isinstance(operation.call, c.Compact) and operation.call.revision == occasion.finding.revision
    )
    since = 0 if run.others_compact else min(compactions, default=0)
    has_restarted = environment(run).restarts(_member(occasion)).touches(since, _until(occasion))
    return run.continued or has_restarted or got_a_snapshot(occasion)


def database_ahead_of_snapshot(occasion: Occasion) -> bool:
    """Returns whether the failed assertion in the log gives a consistent index above the snapshot's index.

    A database that is behind its snapshot has another cause.
    """
    for record in occasion.finding.records:
        if found := _INDEXES.search(record["message"]):
            return int(found[1]) > int(found[2])
    return False


def defragmented_beside_a_snapshot(occasion: Occasion) -> bool:
    """Returns whether the same member both got a defragmentation request and received a Raft snapshot."""
    members = {
        str(operation.tags.get("member"))
        for operation in triggers_in_history.matching(occasion.run, triggers_in_history.defragmentation)
    }
    if occasion.finding.has(Code.CRASH_IN_LOG):
        members &= {_member(occasion)}
    return any(life.snapshots_received for member in members for life in occasion.lives.of(member))


# ---- crashes and stalls ----


def crashed_in_a_defragmentation(occasion: Occasion) -> bool:
    """Returns whether a member was restarted during its defragmentation, or so soon afterwards that it may
    have committed nothing since.
    """
    around = environment(occasion.run)
    return any(
        around.restarts(str(request.tags.get("member"))).touches(
            request.call_time_ns, (request.return_time_ns or request.call_time_ns) + UNSAVED
        )
        for request in triggers_in_history.matching(occasion.run, triggers_in_history.defragmentation)
    )


def left_a_defragmentation_unfinished(occasion: Occasion) -> bool:
    """Returns whether the member's log shows a crash after a defragmentation that began and did not
    finish.
    """
    return any(
        life.has_crashed and life.unfinished_defragmentations > 0
        for life in occasion.lives.of(_member(occasion))
    )


def crashed_in_a_compaction(occasion: Occasion) -> bool:
    """Returns whether a member restarted and then logged that it resumed an interrupted compaction."""
    lives = (life for member in _members(occasion.run) for life in occasion.lives.of(member))
    return restarted(occasion) and any(life.resumed_a_compaction for life in lives)


@once
def _members(run: Run) -> set[str]:
    return {header.member for header in run.headers}


def read_during_a_pause(occasion: Occasion) -> bool:
    """Returns whether the finding's read came while a member was paused or stalled, or just as it resumed.

    Always False for a cluster of one member.
    """
    read = _last_operation(occasion)
    if read is None or triggers_in_history.change(read) or _is_single(occasion.run):
        return False
    around, since, until = environment(occasion.run), read.call_time_ns - LAG, read.return_time_ns or NEVER
    stood_still = (*around.of({Effect.PAUSE, Effect.STALL}), *around.stalls)
    return any(cause.start <= until and since <= cause.served for cause in stood_still)


def leader_had(effect: Effect) -> Precondition:
    """Returns a precondition that holds if the leader which the finding is about had a fault with this
    effect.

    Such a finding lists the faults that hit that leader meanwhile, with their effects.
    """
    return lambda occasion: any(effect in record.get("effects", ()) for record in occasion.finding.records)


# ---- watches ----


@once
def _watchers_by_name(run: Run) -> dict[str, Watcher]:
    return {watcher.name: watcher for watcher in run.watches}


def _watcher(occasion: Occasion) -> Watcher | None:
    return _watchers_by_name(occasion.run).get(occasion.finding.part or "")


def was_watched(occasion: Occasion) -> bool:
    """Returns whether the finding's member had watchers: a client's, or its own for locks and elections."""
    run, member = occasion.run, _member(occasion)
    by_clients = any(_may_be_at(run, watcher.member, member) for watcher in run.watches)
    return by_clients or sent_to_the_member(triggers_in_history.inner_watch)(occasion)


def progress_was_requested(occasion: Occasion) -> bool:
    """Returns whether the finding is about a watch progress notification that a client requested.

    Only those take a different path through etcd than events do. Periodic notifications do not.
    """
    lines = _requested_progress(occasion.run)
    return any(record.get("line") in lines for record in occasion.finding.records)


@once
def _requested_progress(run: Run) -> set[int]:
    return {delivery.line for watcher in run.watches for delivery in watcher.deliveries if delivery.requested}


def began_in_the_future(occasion: Occasion) -> bool:
    """Returns whether the watch asked for a revision that its member had not reached when it created the
    watch.
    """
    watcher = _watcher(occasion)
    return watcher is not None and watcher.request.start_revision > watcher.deliveries[0].revision


def compacted_past_the_event(occasion: Occasion) -> bool:
    """Returns whether a compaction had passed the lost event, or the start revision of a watcher that had
    received nothing yet. Such a watcher skips the events after the compaction too.
    """
    run, needed, watcher = occasion.run, occasion.finding.revision or 0, _watcher(occasion)
    if watcher and watcher.request.start_revision:
        received = (event.mod_revision for delivery in watcher.deliveries for event in delivery.events)
        if all(revision > needed for revision in received):
            needed = watcher.request.start_revision
    return run.others_compact or any(
        isinstance(operation.call, c.Compact)
        and operation.call.revision > needed
        and operation.call_time_ns <= _until(occasion)
        for operation in triggers_in_history.matching(run, triggers_in_history.compaction)
    )


# ---- lost entries ----


def cut_log(occasion: Occasion) -> bool:
    return _after_a_loss(occasion.finding, occasion.cuts)


def lost_rename(occasion: Occasion) -> bool:
    return _after_a_loss(occasion.finding, occasion.renames)


def _after_a_loss(finding: Finding, losses: Sequence[tuple[str, int]]) -> bool:
    """Returns whether the finding can result from one of the data losses, which are given as (member, ns).

    A finding without a time must be about a member that had a loss, unless it compares members or versions of
    the data.
    """
    if finding.has(*_OF_TWO_VERSIONS):  # it uses revisions and terms again, and these may name the first use
        return bool(losses)
    if finding.at_ns:
        return any(at_ns <= finding.at_ns for _, at_ns in losses)
    if finding.has(Code.MEMBERS_DIFFER):  # they are compared after all faults
        return bool(losses)
    of_it = any(member == finding.part for member, _ in losses)
    return of_it and finding.has(Code.CRASH_IN_LOG, Code.MEMBER_NOT_RECOVERED)


# ---- hashes ----


def of_a_hash(occasion: Occasion) -> bool:
    """Returns whether the finding, a revision that went back, is about the response to a `Hash` request."""
    last = _last_operation(occasion)
    return last is not None and triggers_in_history.hash_of_the_database(last)


# ---- locks and elections ----


def waiter_was_logged_in(occasion: Occasion) -> bool:
    return any(trial.get("logged_in") for trial in occasion.finding.records)


def had_to_wait(occasion: Occasion) -> bool:
    """Returns whether another client had contended for the lock, so that the caller's key could be deleted
    while the caller waited.
    """
    return any(
        isinstance(waiter.call, Lock) and _has_a_rival(occasion.run, waiter, waiter.call.name)
        for waiter in occasion.operations
    )


def _has_a_rival(run: Run, waiter: Operation, name: bytes) -> bool:
    """Returns whether another operation contended for the lock `name` before `waiter` returned, either
    through the lock service or by writing a key of the lock directly.
    """

    def contends(other: Operation) -> bool:
        if isinstance(other.call, c.Put | c.Txn):
            return any(put.key.startswith(name + b"/") for put in puts(other.call))
        return (
            triggers_in_history.inner_watch(other)
            and c.data(triggers_in_history.request_of(other).get("name", "")) == name
        )

    earlier = takewhile(lambda other: other.call_time_ns < (waiter.return_time_ns or NEVER), run.history)
    return any(other.id != waiter.id and contends(other) for other in earlier)


def another_caller_came_first(occasion: Occasion) -> bool:
    """Returns whether another client may have used the member's lock or election service before the refused
    one.

    The member's internal watch stream keeps the token of the client for which it was opened.
    """
    if occasion.finding.has(Code.SERVICE_UNAVAILABLE):
        return True  # Only strict runs and those of earlier releases have made this trial with a login.
    refused = occasion.operations[0]
    has_unseen_callers = occasion.run.continued or occasion.run.own_prefix is not None
    return has_unseen_callers or any(
        other.id != refused.id
        and other.call_time_ns < (refused.return_time_ns or NEVER)
        and _may_be_at(occasion.run, other.tags.get("member"), refused.tags.get("member"))
        for other in triggers_in_history.matching(occasion.run, triggers_in_history.inner_watch)
    )


def denied_watch(occasion: Occasion) -> bool:
    """Returns whether authentication may have denied a watch of the client that etcd embeds for locks and
    elections, which triggers a known bug in that member.

    Only a denial since the member's last restart counts, because a restart replaces the client. If the
    history is a later part of a long run, the denial may be older than the history, so any use of
    authentication is enough.
    """
    run, member = occasion.run, occasion.finding.part or ""
    if run.continued and _used_authentication(run):
        return True
    until = occasion.finding.at_ns or NEVER
    restarts = (each for each in environment(run).of({Effect.RESTART}, member) if each.start < until)
    started = max(
        (each.start for each in restarts if each.declared and each.exact and each.member), default=0
    )
    shown = (each.back for each in run.failures if each.member == member and _shows_a_denial(each))
    return any(started < at < until for at in (*shown, *_hidden_denials(run, member)))


def _used_authentication(run: Run) -> bool:
    switched = any("auth" in fault.get("checks", ()) for fault in run.faults)
    return switched or any("user" in operation.tags for operation in run.history)


def _shows_a_denial(failure: Failure) -> bool:
    """Returns whether a failed lock or election call shows that authentication denied the member's internal
    watch.

    The caller must have been logged in, which means that the watch had an earlier caller's credentials. For
    `Observe`, the stream just ends without an error.
    """
    if not failure.tags.get("user"):
        return False
    if failure.rpc == "Election/Observe":
        return failure.code == "OK"
    denied = failure.message.endswith(("user name is empty", "permission denied", "waiting for delete"))
    stale = failure.message.startswith("rpc error") and "auth" in failure.message
    return failure.rpc in _WAITING and (denied or stale)


def _hidden_denials(run: Run, member: str) -> Iterator[int]:
    """Yields the times, in ns, at which the member's internal watch may have been denied without any caller
    seeing it.

    Such a denial deadlocks the member's embedded client. It needs the end of a watch from before
    authentication was turned on, and a new watch. Both happen when an observer sees its first leader, or when
    a waiter leaves while a logged-in one is waiting.
    """

    def calls(*rpcs: str) -> list[Operation]:
        return [each for each in run.history if isinstance(each.call, c.Other) and each.call.rpc in rpcs]

    def back(operation: Operation) -> int:
        return operation.return_time_ns or NEVER

    waiters = [each for each in calls(*_WAITING) if each.tags.get("member") == member]
    observed = [each for each in calls("Election/Observe") if each.tags.get("member") == member]
    disables = [each for each in calls("Auth/AuthDisable") if each.is_ok]
    for on in calls("Auth/AuthEnable"):
        off = min((back(each) for each in disables if each.call_time_ns > on.call_time_ns), default=NEVER)
        earlier = {each.client for each in observed if back(each) < back(on)}
        for each in observed:
            if on.call_time_ns < back(each) < off and (each.client in earlier or not each.tags.get("user")):
                yield back(each)
        for left in (back(each) for each in waiters if each.call_time_ns < back(on) < back(each) < off):
            if any(each.tags.get("user") and each.call_time_ns < left < back(each) for each in waiters):
                yield left

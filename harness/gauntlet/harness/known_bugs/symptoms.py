"""Predicates for whether a finding has the symptom of a known bug."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.lock.records import Lock
from gauntlet.checkers.run import Fields, error_of
from gauntlet.checkers.txn.anomalies import NO_ORDER, STRICT_SERIALIZABLE, WRONG_REVISION, forbidden
from gauntlet.harness.known_bugs import triggers_in_history
from gauntlet.harness.known_bugs.entry import Shows
from gauntlet.workloads.client import OLD_TOKEN
from porcupine.history import Operation


def codes(*codes: Code) -> Shows:
    return lambda finding, _operations: finding.has(*codes)


def log(pattern: str) -> Shows:
    """Returns a predicate that matches a crash or data race in a member's log.

    The regular expression is searched in the message followed by the stack frames, written as
    `callee < caller`.
    """
    return lambda finding, _operations: (
        finding.has(Code.CRASH_IN_LOG, Code.DATA_RACE)
        and any(
            re.search(pattern, f"{each['message']} {' < '.join(each['frames'])}") for each in finding.records
        )
    )


# Wrong whatever a member's store holds, or not the store's doing.
_NOT_OF_LOST_ENTRIES: Final = (
    *(Code.RESPONSE_CONTRADICTS_REQUEST, Code.TXN_WRONG_INNER_REVISION, Code.RANGE_DUPLICATE_KEY),
    *(Code.RANGE_IGNORED_COUNT_ONLY, Code.UNWANTED_EVENT, Code.WATCH_CANCELLED_WITHOUT_CAUSE),
    *(Code.WATCH_REFUSED_WITHOUT_CAUSE, Code.RESPONSE_AFTER_CANCEL, Code.BROKEN_FRAGMENTS, Code.DATA_RACE),
    *(Code.SNAPSHOT_WRONG_LENGTH, Code.SNAPSHOT_WRONG_DIGEST, Code.NOT_OFFERED_BY_GATEWAY),
    *(Code.INCOMPLETE_HEADER, Code.TWO_CLUSTER_IDS, Code.TWO_MEMBERS_WITH_ONE_ID, Code.WRONG_LEASE_ID),
    *(Code.PERMISSION_FOR_NO_KEY, Code.REQUIRE_LEADER_IGNORED, Code.REPLACED_LEADER_DID_NOT_STEP_DOWN),
    *(Code.RETRY_APPLIED_TWICE, Code.WATCH_RESUMED_WITH_GAP),
    *(Code.WRITE_UNDER_LOST_LOCK, Code.WRITE_WITHOUT_LOCK),
)
_OF_LOST_ENTRIES: Final = frozenset(
    {
        *(code.id for code in set(Code).difference(_NOT_OF_LOST_ENTRIES)),  # mypy takes 10 s for `not in`
        *forbidden(STRICT_SERIALIZABLE),
        NO_ORDER,
        WRONG_REVISION,
    }
)


def lost_entries(finding: Finding, _operations: Sequence[Operation]) -> bool:
    """Returns whether a member's loss of log entries can cause a finding with this code.

    Always False for a user's own check, since the meaning of its codes is not known.
    """
    return finding.code in _OF_LOST_ENTRIES


def either(*symptoms: Shows) -> Shows:
    return lambda finding, operations: any(shows(finding, operations) for shows in symptoms)


def invalid_request_served(finding: Finding, _operations: Sequence[Operation]) -> bool:
    return finding.due is not None and finding.due[1] == "no error"


def refused_txn_applied(*errors: str) -> Shows:
    """Returns a predicate that matches a txn which was applied although it was refused with one of these
    errors, or although it timed out where such an error was expected.
    """

    def shows(finding: Finding, operations: Sequence[Operation]) -> bool:
        def failed(txn: Operation) -> bool:
            if txn.is_unknown:
                return finding.guarantee == "refusals" and bool(finding.due and finding.due[0] in errors)
            return finding.has(Code.REFUSED_WRITE_APPLIED) and error_of(txn).get("message") in errors

        return any(isinstance(operation.call, c.Txn) and failed(operation) for operation in operations)

    return shows


def _follows(operations: Sequence[Operation], first: tuple[type, ...], asked: tuple[type, ...]) -> bool:
    return (
        len(operations) == 2
        and isinstance(operations[0].call, first)
        and isinstance(operations[1].call, asked)
    )


def renewed_too_late(finding: Finding, operations: Sequence[Operation]) -> bool:
    return finding.has(Code.LEASE_CAME_BACK) and _follows(operations, (object,), (c.KeepAlive,))


def before_the_leader_knew(finding: Finding, operations: Sequence[Operation]) -> bool:
    """Returns whether a violation looks like the known etcd bug in which a lagging leader answers for a
    lease.

    Its keep-alive or time-to-live response ignores a grant or an end of the lease that another member had
    already reported.
    """
    early = finding.has(Code.LEASE_ENDED_EARLY, Code.LEASE_ENDED_EARLY_WITH_REUSED_ID)
    first = (object,) if finding.has(Code.LEASE_CAME_BACK) else (c.Grant,) if early else ()
    return _follows(operations, first, (c.KeepAlive, c.TimeToLive))


def lock_without_its_key(finding: Finding, operations: Sequence[Operation]) -> bool:
    return finding.has(Code.GRANTED_WITHOUT_KEY) and any(isinstance(each.call, Lock) for each in operations)


ABANDONED: Final = "removal of a waiter that gave up"  # the name of a trial, as members.json stores it

# The trials for which a member watches through a client inside itself.
OBSERVED: Final = "observation of an election"
NEXT_WAITER: Final = "lock for the next waiter"
NEXT_CANDIDATE: Final = "election of the next candidate"
NO_RESPONSE: Final = "no response"
STREAM_ENDED: Final = "the stream was ended"


def inner_watch_hangs(finding: Finding, _operations: Sequence[Operation]) -> bool:
    """Returns whether a violation looks like the known etcd bug in which a member's internal watch for locks
    and elections hangs.

    Gauntlet tests ordinary watches earlier, so those worked. A hang that a write ended does not count.
    """
    if finding.has(Code.OBSERVER_STALLED):
        return True
    return finding.has(Code.SERVICE_UNAVAILABLE) and any(
        each.get("service") in (OBSERVED, NEXT_WAITER, NEXT_CANDIDATE)
        and str(each.get("error")).startswith((NO_RESPONSE, "DEADLINE_EXCEEDED"))  # whichever limit is first
        and not each.get("helped")
        for each in finding.records
    )


def inner_watch_refused(finding: Finding, operations: Sequence[Operation]) -> bool:
    """Returns whether a lock or election call failed because the member's internal watch was refused.

    This is recognized by a gRPC status inside the error message, which only the reason for a cancelled watch
    has.
    """
    if finding.has(Code.SERVICE_UNAVAILABLE):
        return any(map(_is_refused_inside, finding.records))
    if not (finding.has(Code.TOKEN_REFUSED_THEN_ACCEPTED) and operations):
        return False
    waits = getattr(operations[0].call, "rpc", "") in ("Lock/Lock", "Election/Campaign")
    return waits and str(error_of(operations[0]).get("message")).startswith("rpc error: ")


def _is_refused_inside(trial: Fields) -> bool:
    """Returns whether a trial of a lock or election failed as it does when the member's internal watch is
    refused.

    A waiting caller then gets the reason as an error, while an `Observe` stream just ends.
    """
    if not trial.get("logged_in"):
        return False
    service, error = trial.get("service"), str(trial.get("error"))
    if service == OBSERVED:
        return error.endswith(STREAM_ENDED)
    is_passed_on = "rpc error: " in error and error.endswith(tuple(OLD_TOKEN))
    return service in (NEXT_WAITER, NEXT_CANDIDATE) and is_passed_on


def _is_failed_trial(finding: Finding, service: str) -> bool:
    return finding.has(Code.SERVICE_UNAVAILABLE) and any(
        trial.get("service") == service for trial in finding.records
    )


def waiter_stayed(finding: Finding, _operations: Sequence[Operation]) -> bool:
    return _is_failed_trial(finding, ABANDONED)


def promotion_hangs(finding: Finding, operations: Sequence[Operation]) -> bool:
    """Returns whether a violation looks like the known etcd bug in which, with authentication on, only the
    leader can promote a learner.

    Either MemberPromote requests got no response under load, or Gauntlet's own test request for a promotion
    failed.
    """
    if finding.has(Code.NEVER_ANSWERED):
        return any(map(triggers_in_history.promotion, operations))
    return _is_failed_trial(finding, "Cluster/MemberPromote request")

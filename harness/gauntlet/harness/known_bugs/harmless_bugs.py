"""The known etcd bugs that leave the data intact: behavior that etcd's documentation does not support."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from gauntlet.api.errors import UNHEALTHY
from gauntlet.checkers.cluster.reconfiguration import may_miss_a_voter
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import SECOND, environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.lease.check import bounds_of
from gauntlet.checkers.run import Failure
from gauntlet.checkers.timeline.attempts import Attempt
from gauntlet.checkers.timeline.known import known_store
from gauntlet.harness.known_bugs import symptoms
from gauntlet.harness.known_bugs.entry import KnownBug, Occasion
from gauntlet.harness.known_bugs.preconditions import got_a_snapshot
from gauntlet.harness.settings.etcd_settings_parser import DEAD_STREAM_SECONDS
from porcupine.history import Operation

ENDLESS_TTL: Final = (
    9_223_372_036  # s: Go's longest duration, for a lease whose time its member does not count
)


def _endless_ttl(finding: Finding, operations: Sequence[Operation]) -> bool:
    response = operations[-1].response if operations else None
    endless = isinstance(response, c.TimeToLiveAnswer) and response.ttl == ENDLESS_TTL
    return endless and finding.has(Code.TTL_TOO_LONG, Code.TTL_TOO_LONG_AFTER_MEMBER_CHANGE)


def _leader_was_changing(occasion: Occasion) -> bool:
    """Returns whether the response may be from a leader that had stepped down, or had not yet taken over the
    leases.
    """
    around, settle = environment(occasion.run), bounds_of(occasion.run).settle
    operation = occasion.operations[-1]
    called, returned = operation.call_time_ns, operation.return_time_ns or operation.call_time_ns
    if not around.leadership.observed:
        return True
    if around.stale_leader(str(operation.tags.get("member")), called, returned, settle):
        return True
    return any(
        election.start <= returned and called <= around.leader_delays.after(election.end, settle)
        for election in around.leadership.elections
    )


def _ended_token_served(finding: Finding, operations: Sequence[Operation]) -> bool:
    """Returns whether the finding is that a member accepted a token which was invalidated through another
    member.

    The operations are the request that invalidated the token, and the request that was served with it.
    """
    if not (finding.has(Code.SERVED_WITHOUT_LOGIN) and len(operations) == 2):
        return False
    end, served = operations
    return end.tags.get("member") != served.tags.get("member")


def _says_unhealthy_without_cause(finding: Finding, _operations: Sequence[Operation]) -> bool:
    return finding.has(Code.ERROR_WITHOUT_CAUSE) and UNHEALTHY.message in finding.text


def _keeps_saying_unhealthy(finding: Finding, operations: Sequence[Operation]) -> bool:
    if not finding.has(Code.SERVICE_UNAVAILABLE):
        return _says_unhealthy_without_cause(finding, operations)
    return any(
        trial.get("service", "").startswith("Cluster/") and trial.get("error", "").endswith(UNHEALTHY.message)
        for trial in finding.records
    )


def _refusal_in(occasion: Occasion) -> Failure | None:
    return next(
        (failure for failure in occasion.run.failures if failure.id in occasion.finding.operations), None
    )


def _added_without_one_voter(occasion: Occasion) -> bool:
    """Returns whether the refused request is a MemberAdd at a member that may have lacked a connection to a
    voter.

    The affected releases demand a connection to every voter (`isConnectedFullySince`).
    """
    refusal = _refusal_in(occasion)
    if refusal is None or refusal.rpc != "Cluster/MemberAdd":
        return False
    return may_miss_a_voter(occasion.run, Attempt.of_failure(refusal))


def _peer_request_failed(occasion: Occasion) -> bool:
    """Returns whether a request from the finding's member to a peer had failed, according to the member's
    log.

    Without the log, any fault that breaks connections between members counts as such a failure.
    """
    if occasion.finding.has(Code.ERROR_WITHOUT_CAUSE) and (refusal := _refusal_in(occasion)):
        lives = occasion.lives.of(refusal.member)
        restarts = environment(occasion.run).of({Effect.RESTART}, refusal.member)
        is_last = all(cause.start < refusal.called for cause in restarts)
        return any(life.had_a_peer_request_fail for life in (lives[-1:] if is_last else lives))
    lives = occasion.lives.of(occasion.finding.part or "")
    if lives and not occasion.run.continued:
        return lives[-1].had_a_peer_request_fail
    return any(environment(occasion.run).of({Effect.RESTART, Effect.PARTITION, Effect.UNDECLARED}))


def _had_no_stream_after_a_power_loss(occasion: Occasion) -> bool:
    """Returns whether a violation matches the known etcd bug in which a member, restarted after a power loss,
    drops Raft messages because its peers have not reconnected their streams.

    The violation's requests must have come soon after that power loss. The peers keep reading their dead
    streams until a keep-alive probe closes them.
    """
    calls = [operation.call_time_ns for operation in occasion.operations]
    return bool(calls) and any(
        any(life.dropped_messages_without_a_stream for life in occasion.lives.of(cause.member))
        for cause in environment(occasion.run).of({Effect.RESTART})
        if cause.fault == "power"
        and cause.start <= min(calls)
        and max(calls) <= cause.end + DEAD_STREAM_SECONDS * SECOND
    )


def _hash_of_the_compacted_revision(occasion: Occasion) -> bool:
    """Returns whether the finding is about a HashKV that was refused as compacted, at exactly the compacted
    revision.
    """
    run = occasion.run
    return any(
        0 < failure.request.get("revision", 0) == known_store(run).compactions.at_most(failure.back)
        for failure in run.failures
        if failure.id in occasion.finding.operations
        and (failure.rpc, failure.message) == ("Maintenance/HashKV", c.COMPACTED.message)
    )


ODDITIES: Final[tuple[KnownBug, ...]] = (
    KnownBug(
        "etcd#17642",
        "a lease reports a TTL of 292 years while the leader changes",
        "3.4-3.4.32 3.5-3.5.14",
        _endless_ttl,
        _leader_was_changing,
    ),
    # The fix reads the TTL first, and asks afterwards whether the member counts the lease's time.
    KnownBug(
        "TTL during a takeover",
        "a lease reports a TTL of 292 years if a new leader takes it over during the call",
        "3.4.32-3.5 3.5.14-",
        _endless_ttl,
        _leader_was_changing,
    ),
    KnownBug(
        "token outlives a snapshot",
        "a member that learns of a new password from a snapshot still accepts the user's old simple tokens",
        "3.4-",
        _ended_token_served,
        got_a_snapshot,
    ),
    KnownBug(
        "etcd#14523",
        "after one request to a peer has failed, a member can keep refusing changes of members as unhealthy",
        "3.4-",
        _keeps_saying_unhealthy,
        _peer_request_failed,
    ),
    KnownBug(
        "etcd#21667",
        "no member can be added while one is down, although the cluster would keep its quorum",
        "3.4-3.5.30 3.6-3.6.11 3.7-3.7.0-beta.0",
        _says_unhealthy_without_cause,
        _added_without_one_voter,
    ),
    KnownBug(
        "ignored read timeout",
        "peers keep their dead streams from a member that has lost power, so it drops messages under load",
        "3.5-3.5.37 3.6-3.6.18 3.7-3.7.5 3.8-3.8.0",  # 3.8.0-alpha.0 is older than the fix
        symptoms.codes(Code.RESPONSES_LOST),
        _had_no_stream_after_a_power_loss,
    ),
    KnownBug(
        "etcd#14325",
        "HashKV refuses the revision at which the store was compacted",
        "3.4-3.4.27 3.5-3.5.10 3.6-3.6.0-rc.0",
        symptoms.codes(Code.ERROR_WITHOUT_CAUSE),
        _hash_of_the_compacted_revision,
    ),
)

"""The circumstances in which etcd's leases are known to end at the wrong time."""

from __future__ import annotations

from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.lease.rules import SECOND, EndedEarly, Outlived, Timeline, TooShort


def ended_early(evidence: EndedEarly, finding: Finding) -> Code | None:
    line, call, back, renewal = evidence
    if renewal is not None and renewal.operation.id in line.lease.overslept:
        return Code.RENEWAL_LOST_AFTER_PAUSE
    if any(
        first - SECOND < back and call < _last_revocation(line, last) for first, last in line.bounds.woken
    ):
        return Code(finding.label).variant("AFTER_PAUSE")
    return Code(finding.label).variant("WITH_REUSED_ID") if _granted_at_an_end(line, call, back) else None


def _last_revocation(line: Timeline, woken: int) -> int:
    """Returns until when a leader that was deposed in a pause, and woke at that time, may revoke the lease.

    `revokeExpiredLeases` proposes 16 revocations at a time. If those are lost, the rest follow when they have
    timed out, without a new check of the leadership. These are of leases that the member knew as it woke.
    """
    bounds = line.bounds
    if line.grants and line.grants[0].call > woken:
        return woken + bounds.settle
    return woken + max(bounds.settle, bounds.retry + SECOND)


def _granted_at_an_end(line: Timeline, call: int, back: int) -> bool:
    """Did a client revoke an earlier lease with its ID about when that ran out, and grant this one? And was
    this one never seen again, once the leader had had the time to revoke the other?"""
    late, lease = line.bounds.late, line.lease
    earlier = (grant for grant in line.grants if grant.call <= call)
    if (grant := max(earlier, key=lambda grant: grant.call, default=None)) is None:
        return False
    since = min(back, grant.back + late)
    seen = (alive for alive in (*lease.alive, *lease.revokes) if alive.firm and alive.call >= since)
    if any(not line.may_be_granted(grant.back + 1, alive.back) for alive in seen):
        return False
    ends = (line.earliest_end(old) for old in lease.renewals if old.ttl and old.call < grant.call)
    return any(
        end <= back and abs(end - grant.call) < late and line.may_be_revoked(end - late, grant.back)
        for end in ends
    )


def outlived(evidence: Outlived, finding: Finding) -> Code | None:
    """A change of members should renew nothing."""
    line, until = evidence
    longest = int((line.ttl or 0) * SECOND * (1 + line.bounds.drift))
    changed = line.members.touches(until - longest - line.bounds.late - line.bounds.settle, until)
    return Code(finding.label).variant("AFTER_MEMBER_CHANGE") if changed else None


def too_short(evidence: TooShort, _finding: Finding) -> Code | None:
    """A deposed leader returned the TTL, or acknowledged the renewal."""
    calls = {evidence.operation.id, evidence.renewal.operation.id}
    return Code.TTL_TOO_SHORT_AFTER_PAUSE if calls & evidence.line.lease.overslept else None

"""Recognizes etcd's known bugs in which leases end at the wrong time.

A leader that is deposed while it is paused or stalled keeps its own timers until it learns of that
(`lessor.Demote`). Until then it acknowledges renewals that its successor never sees, reports TTLs by those
timers, and revokes the leases that have run out by them (`revokeExpiredLeases`). It does nothing to any other
lease.
"""

from __future__ import annotations

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.lease.evidence import NEVER, Deposal, is_frozen
from gauntlet.checkers.lease.rules import SECOND, EndedEarly, Outlived, Timeline, TooShort


def ended_early(evidence: EndedEarly, finding: Finding) -> Code | None:
    line, call, back, renewal = evidence
    was_in_vain = renewal is not None and renewal.operation.id in line.lease.overslept
    if was_in_vain and not _at_the_successor(line).certainly_alive(call, back):
        return Code.RENEWAL_LOST_AFTER_PAUSE
    if any(_may_have_revoked(deposal, line, back) for deposal in line.bounds.deposals):
        return Code(finding.label).variant("AFTER_PAUSE")
    return Code(finding.label).variant("WITH_REUSED_ID") if _granted_at_an_end(line, call, back) else None


def _at_the_successor(line: Timeline) -> Timeline:
    """Returns the lease's timeline as the new leader knows it, without the responses that may have come from
    a deposed leader.
    """
    return line.without(lambda operation: operation.id in line.lease.overslept)


def _end_at_the_deposed(deposal: Deposal, line: Timeline) -> int:
    """Returns the earliest time at which a lease runs out by the timer of a leader that was replaced while it
    was paused or stalled. `line` is the lease's history.

    That leader has seen the renewals from before it stopped, and may have applied a grant until the election.
    Returns NEVER if it cannot have had the lease.
    """
    lease, start = line.lease, deposal.standstill.start
    seen = (renewal for renewal in lease.renewals if renewal.sure and renewal.firm and renewal.back <= start)
    last = max(seen, key=lambda renewal: renewal.call, default=None)
    if last is None and not line.grants:
        return 0  # The lease is older than the history, and so is its timer.
    since = last.call if last else 0
    timers = [grant for grant in line.grants if since <= grant.back and grant.call <= deposal.election.end]
    if last is not None:
        timers.append(last)
    ended = max((gone.call for gone in lease.gone if gone.firm and gone.back < start), default=-NEVER)
    return min((line.earliest_end(timer) for timer in timers if timer.back >= ended), default=NEVER)


def _may_have_revoked(deposal: Deposal, line: Timeline, gone_by: int) -> bool:
    """Returns whether a deposed leader may have revoked the lease by `gone_by`: the lease ran out by that
    leader's own timer, and ended while that leader could still revoke it.

    The leader steps down within two election timeouts after it wakes, even in isolation. It proposes 16
    revocations at a time. If those are lost, the rest follow when they have timed out, without a new check of
    the leadership.
    """
    (standstill, election), bounds = deposal, line.bounds
    woken = standstill.end if is_frozen(standstill) else min(election.end, standstill.end)
    stepped_down = standstill.end + 2 * bounds.extension
    if gone_by <= woken - SECOND or _end_at_the_deposed(deposal, line) > min(gone_by, stepped_down):
        return False
    last_revocation = standstill.end + max(bounds.settle, bounds.retry + SECOND)
    return _last_sighting(line, gone_by) < last_revocation and not line.found_after(gone_by)


def _last_sighting(line: Timeline, before: int) -> int:
    """Returns the last time, up to `before`, at which the lease is known to have existed, or 0."""
    lease = line.lease
    moments = [
        *(grant.call for grant in line.grants if grant.sure),
        *(alive.call for alive in lease.alive if alive.firm),
        *(gone.call for gone in lease.gone if isinstance(gone.operation.call, c.Expire)),
    ]
    return max((moment for moment in moments if moment <= before), default=0)


def _granted_at_an_end(line: Timeline, call: int, back: int) -> bool:
    """Returns whether a lease that was found gone too early, by a request between the times `call` and
    `back`, may have been ended by the expiry of an earlier lease with the same ID. `line` is the history of
    that ID.

    That requires that a client revoked the earlier lease at about the time when it ran out and then granted
    this one, and that this one was never seen again once the leader had had time to revoke the earlier one.
    """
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
    """Returns the `AFTER_MEMBER_CHANGE` variant of the finding's code if a membership change may explain why
    the lease lived too long, or else None.

    etcd wrongly renews the leases that exist while it applies such a change.
    """
    line, until = evidence
    longest = int((line.ttl or 0) * SECOND * (1 + line.bounds.drift))
    granted = min((grant.call for grant in line.grants), default=-NEVER)
    since = max(until - longest - line.bounds.late, granted)
    changed = line.members.touches(since - line.bounds.settle, until)
    return Code(finding.label).variant("AFTER_MEMBER_CHANGE") if changed else None


def too_short(evidence: TooShort, _finding: Finding) -> Code | None:
    """Returns `TTL_TOO_SHORT_AFTER_PAUSE` if a deposed leader explains a remaining TTL that is too short, or
    else None.

    That leader either reported the TTL by its own timer, or acknowledged a renewal that its successor lacks.
    """
    line, question, renewal = evidence
    assert isinstance(question.response, c.TimeToLiveAnswer)
    back, ends = question.return_time_ns or question.call_time_ns, []
    if deposal := line.lease.overslept.get(question.id):
        ends.append(_end_at_the_deposed(deposal, line))
    if renewal.operation.id in line.lease.overslept:
        kept = _at_the_successor(line).certainly_alive(question.call_time_ns, back)
        ends.append(line.earliest_end(kept) if kept else 0)
    fits = any(question.response.ttl >= (end - back) // SECOND for end in ends)
    return Code.TTL_TOO_SHORT_AFTER_PAUSE if fits else None

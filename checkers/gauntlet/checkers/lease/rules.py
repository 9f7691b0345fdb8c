"""What etcd promises about a lease, checked against the evidence.

Source: etcd's API guarantees, the failure modes of its operations guide, and where they are silent its lease
package (release 3.7). With `r` a renewal (a grant or an answered keep-alive):

1. lives: a lease is not gone before its TTL after the last renewal. The TTL counts from a moment between
   call and return, so it is wrong only to be gone before r.call + TTL, if nobody revoked it.
2. ends: it is gone soon after. It may stay until the last renewal's return + TTL + `late` + the wait in
   the leader's backlog; an unanswered keep-alive may have renewed it. A new leader starts the TTL anew, and
   adds an election timeout. Time in which a fault keeps the leader from its work does not count. A leader
   that fails to hand over drops a revocation, and repeats it after its timeout of a request. Where nobody
   recorded the leader changes, one more is allowed for. Where the timeout or the backlog is unknown, or
   revocations are under way, a lease that stays is not proven to be wrong.
3. final: what is gone stays gone, until it is granted again.
4. unique: an id that is in use is not granted. Ids that the server chose never come twice.
5. ttl: answers are plausible: the TTL that was granted, no more than that left, and as much left as the last
   renewals allow; keys listed are keys that were attached. A server raises a TTL only to its minimum.
6. keys_go: the keys are gone when the lease is.
7. keys_stay: they do not go without it, as long as nobody deletes or overwrites them.
8. granted: in a new store that only the run uses, nobody is shown a lease that was not granted before.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import accumulate, pairwise
from operator import is_
from typing import Any, NamedTuple, cast

from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import as_answered, puts, within
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.lease.backlog import Backlog
from gauntlet.checkers.lease.evidence import (
    NEVER,
    Bounds,
    Evidence,
    Lease,
    Observation,
    Renewal,
    Touch,
    words,
)
from porcupine.history import Operation

SECOND = 1_000_000_000
SESSIONS = ("Lock/Lock", "Election/Campaign", "Election/Proclaim", "Election/Resign")


def last_called[Timed: (Observation, Touch)](items: Sequence[Timed]) -> list[Timed]:
    """Returns, for each prefix of `items` (which are sorted by end time), the item in that prefix with the
    latest call time.
    """
    found: list[Timed] = []
    for item in items:
        found.append(item if not found or item.call >= found[-1].call else found[-1])
    return found


class Timeline:
    """The history of one lease, indexed to answer when it was certainly alive and when it must have
    expired.
    """

    def __init__(
        self,
        lease: Lease,
        windows: Windows,
        bounds: Bounds,
        all_changes: bool = True,
        members: Windows | None = None,
        delays: Windows | None = None,
    ) -> None:
        self.lease = lease
        self.ttl = lease.ttl
        self.grants = lease.grants
        self.windows = windows  # when a new leader may have started the TTL anew
        self.delays = delays or Windows()  # when the leader may have done its work late
        self.backlog: Backlog | None = Backlog()  # None: other clients' leases may be in it
        self.bounds = bounds
        self.all_changes = all_changes  # does `windows` hold every leader change
        self.members = members or Windows(())  # when somebody asked for other members
        sure = sorted((each for each in lease.renewals if each.sure and each.ttl), key=lambda each: each.back)
        self._backs = [each.back for each in sure]
        # The renewal that keeps it longest, of those that had returned by then.
        self._longest = list(accumulate(sure, self._longer))
        self._revoked = sorted(lease.revokes, key=lambda each: each.back)
        self._revoked_backs = [each.back for each in self._revoked]
        calls = [each.call for each in reversed(self._revoked)]
        self._revoke_calls = list(accumulate(calls, min))[::-1]  # the earliest call from a return time on
        self._by_call = sorted(lease.renewals, key=lambda each: each.call)
        self._calls = [each.call for each in self._by_call]
        self._latest = list(accumulate(map(self._end, self._by_call), max))

    def without(self, left_out: Callable[[Operation], bool]) -> Timeline:
        """Returns a copy of the timeline without the evidence from the operations for which `left_out` is
        true.
        """
        lease = self.lease
        rest = replace(
            lease,
            renewals=[each for each in lease.renewals if not left_out(each.operation)],
            revokes=[each for each in lease.revokes if not left_out(each.operation)],
            alive=[each for each in lease.alive if not left_out(each.operation)],
            gone=[each for each in lease.gone if not left_out(each.operation)],
            answers=[each for each in lease.answers if not left_out(each)],
        )
        return self._with(rest, self.windows)

    def if_member_changes_renewed(self) -> Timeline:
        """Returns a copy of the timeline in which every membership change counts as an election, and so may
        restart the TTL.
        """
        changes = (Span(start, end + self.bounds.settle) for start, end, _ in self.members.spans)
        return self._with(self.lease, Windows([*self.windows.spans, *changes]))

    def _with(self, lease: Lease, windows: Windows) -> Timeline:
        line = Timeline(lease, windows, self.bounds, self.all_changes, self.members, self.delays)
        line.backlog = self.backlog
        return line

    def _longer(self, one: Renewal, other: Renewal) -> Renewal:
        return other if self.earliest_end(other) >= self.earliest_end(one) else one

    def earliest_end(self, renewal: Renewal) -> int:
        """Returns the earliest time at which the lease can expire after this renewal. If the member's clock
        was running slow, the lease loses the time by which the clock later jumps ahead.
        """
        lost = sum(
            by for start, end, by in self.bounds.leaps if start <= renewal.back and renewal.call <= end
        )
        return renewal.call + int((renewal.ttl or 0) * SECOND * (1 - self.bounds.drift)) - lost

    def _end(self, renewal: Renewal) -> int:
        ttl = renewal.ttl if renewal.ttl is not None else self.ttl
        if ttl is None or renewal.back == NEVER:
            return NEVER
        # The TTL of a grant counts from when the leader applies it.
        since = self.delays.after(renewal.back) if renewal.is_grant else renewal.back
        return min(NEVER, since + int(ttl * SECOND * (1 + self.bounds.drift)))

    def kept_by(self, call: int) -> Renewal | None:
        """Returns the renewal that keeps the lease alive longest, among the certain ones that had returned by
        the time `call`. Returns None if there is none.
        """
        place = bisect_left(self._backs, call + 1)
        return self._longest[place - 1] if place else None

    def may_be_revoked(self, after: int, before: int) -> bool:
        """Returns whether a client's revocation of the lease could have taken effect between the two
        times.
        """
        place = bisect_left(self._revoked_backs, after)
        return place < len(self._revoked) and self._revoke_calls[place] < before

    def certainly_alive(self, call: int, back: int) -> Renewal | None:
        """Returns the renewal that proves that the lease is alive from time `call` to time `back`, or None if
        there is no such proof.
        """
        renewal = self.kept_by(call)
        if renewal is None or self.earliest_end(renewal) <= back:
            return None
        return None if self.may_be_revoked(renewal.call, back) else renewal

    def runs_out(self, before: int) -> int:
        """Returns the latest time at which the lease's TTL runs out, given the renewals called before
        `before` and no leader change. Returns NEVER if that is unknown.
        """
        place = bisect_left(self._calls, before)
        sighted = self.lease.sighted is not None and self.lease.sighted.back <= before
        if not place or self.ttl is None or not (sighted or self.kept_by(before)):
            return NEVER  # it may be older than the history
        return self._latest[place - 1]

    def due(self, before: int, unknown: int = 0) -> int:
        """Returns the latest time at which the lease's TTL runs out, given the renewals called before the
        time `before` and that each new leader restarts the TTL.

        A new leader also adds an election timeout. `unknown` is the ns that it may add beyond the assumed
        one.
        """
        if (end := self.runs_out(before)) == NEVER:
            return NEVER
        anew = self.bounds.extension + unknown + int((self.ttl or 0) * SECOND * (1 + self.bounds.drift))
        for start, stop in zip(self.windows.starts, self.windows.ends, strict=True):
            if stop >= self._calls[0] and start <= self._deadline(end):
                end = max(end, self.delays.after(stop) + anew)
        return min(NEVER, end if self.all_changes else end + anew)

    def _deadline(self, due: int) -> int:
        deadline = self.delays.after(due, self.bounds.late + self.wait(due))
        for start, stop in self.bounds.transfers:
            if start <= deadline and (again := min(stop, deadline) + self.bounds.retry) > due:
                deadline = max(deadline, self.delays.after(again, SECOND + self.wait(due)))
        return deadline

    def wait(self, due: int) -> int:
        return self.backlog.wait(due, self.bounds.late) if self.backlog else 0

    def latest_end(self, before: int, unknown: int = 0) -> int:
        """Returns the last time at which the lease can still exist, given the renewals called before the time
        `before` and allowing for leader changes and a late revocation.

        `unknown` is the ns that each new leader may add to the TTL beyond the assumed election timeout.
        """
        return min(NEVER, self._deadline(self.due(before, unknown)))

    def extended(self, call: int, back: int) -> str:
        """Names the election or fault that may have given the lease more time than its last renewal did, for
        a request that lasted from time `call` to time `back`. Returns "" if there is none.

        A keep-alive cancels any earlier extension.
        """
        done = (
            each for each in reversed(self._by_call[: bisect_left(self._calls, call)]) if each.back < call
        )
        last = next((each.call for each in done if each.sure and each.firm), min(self._calls, default=0))
        since = last - self.bounds.extension
        return self.windows.cause(since, back) or self.delays.cause(last, back)

    def undisturbed(self, until: int) -> bool:
        """Returns whether the leader certainly did not change from the lease's grant to the time `until`."""
        return bool(self._calls) and not self.windows.touches(self._calls[0] - self.bounds.settle, until)

    def may_be_granted(self, after: int, before: int) -> bool:
        return any(grant.back >= after and grant.call <= before for grant in self.grants)

    def found_after(self, moment: int) -> bool:
        """Returns whether a put, txn or revocation called after `moment` shows that the lease still existed.

        These requests go through the Raft log. A request does not count if the lease may have been granted
        again in between.
        """
        return any(
            seen.firm and seen.call > moment and not self.may_be_granted(moment, seen.back)
            for seen in (*self.lease.alive, *self.lease.revokes)
            if isinstance(seen.operation.call, (c.Put, c.Txn, c.Revoke))
        )

    def seen_to_expire(self) -> bool:
        """Returns whether the lease was seen gone after its grant, without any revocation by a client.

        A refused keep-alive does not count: etcd refuses it once the TTL is over, whether or not the lease is
        ever removed.
        """
        return any(
            self.is_ours(each.call) and not self.may_be_revoked(0, each.back)
            for each in self.lease.gone
            if not isinstance(each.operation.call, c.KeepAlive)
        )

    def is_ours(self, call: int) -> bool:
        """Returns whether a grant within this history had been acknowledged by the time `call`. Until then,
        the ID may belong to a lease from before the history began.
        """
        return any(
            grant.sure and self.bounds.begin <= grant.call and grant.back <= call for grant in self.grants
        )


class EndedEarly(NamedTuple):
    """Evidence for a violation: a lease or its key was gone at some moment from `call` to `back`, although
    `renewal` should have kept it alive.
    """

    line: Timeline
    call: int
    back: int
    renewal: Renewal | None = None


class Outlived(NamedTuple):
    """Evidence for a violation: at the time `until`, a lease had lived longer, or had more time left, than
    its renewals allow.
    """

    line: Timeline
    until: int


class TooShort(NamedTuple):
    """Evidence for a violation: the response to `operation` reports a shorter remaining TTL than `renewal`
    guarantees.
    """

    line: Timeline
    operation: Operation
    renewal: Renewal


def credible(line: Timeline, tally: Tally) -> Timeline:
    """Checks keep-alive and time-to-live responses against the operations that went through the Raft log, and
    returns the timeline without the wrong responses.

    These responses come from the leader's memory. One that shows the lease gone too early (rule 1) or alive
    after its end (rule 3) is reported and dropped, because it would make every later correct response look
    wrong.
    """
    ended = min((each.back for each in line.lease.gone if each.firm), default=NEVER)
    for each in (*line.lease.gone, *line.lease.alive):
        if each.call > ended and (each.firm or each.excuse) and not line.may_be_granted(ended, each.back):
            tally.saw("final", excuse=each.excuse)
    logged = line.without(_from_memory)
    gone, alive = (
        [each for each in observations if _from_memory(each.operation)]
        for observations in (line.lease.gone, line.lease.alive)
    )
    wrong = {id(each.operation) for each in (*_lives(logged, gone, tally), *_final(logged, alive, tally))}
    line = line.without(lambda operation: id(operation) in wrong) if wrong else line
    while found := _renewed_after_its_revocation(line):
        revoke, late = found
        _came_back(line, revoke, late, tally)
        line = line.without(partial(is_, late.operation))
    return line


def _renewed_after_its_revocation(line: Timeline) -> tuple[Observation, Observation] | None:
    """Finds a keep-alive that wrongly succeeded after the lease's revocation, and returns (revocation,
    keep-alive) or None.

    A revocation that overlaps the grant may have ended an older lease with that ID, so a keep-alive after it
    may be right. If the lease is then gone too early, and nothing in the log shows that it outlived the
    revocation, the keep-alive is wrong.
    """
    lease = line.lease
    for gone, renewal in _renewed(line, lease.gone):
        if renewal.is_grant or gone.back >= line.earliest_end(renewal):
            continue
        before = (each for each in lease.revokes if each.firm and each.back < renewal.call)
        if (revoke := max(before, key=lambda each: each.call, default=None)) is None:
            continue
        grants = [each for each in line.grants if each.back >= revoke.call and each.call <= renewal.back]
        if len(grants) != 1 or grants[0].call > revoke.back:
            continue
        if line.without(partial(is_, revoke.operation)).certainly_alive(grants[0].call, grants[0].back):
            continue  # the id was not free without that revocation
        since = [each for each in lease.alive if revoke.back < each.call <= gone.back]
        if not any(each.firm and not _from_memory(each.operation) for each in since):
            return revoke, next(each for each in lease.alive if each.operation is renewal.operation)
    return None


def _from_memory(operation: Operation) -> bool:
    return isinstance(operation.call, (c.KeepAlive, c.TimeToLive))


def judge_lease(line: Timeline, tally: Tally) -> None:
    """Checks that one lease ends neither early nor late, stays gone, has a unique ID and reports plausible
    TTLs (rules 1 to 5 of this module).
    """
    lease = line.lease
    _lives(line, lease.gone, tally)
    tally.saw("lives", sum(1 for _ in _renewed(line, lease.gone)))
    tally.saw(
        "lives", sum(1 for each in lease.alive if each.firm and line.certainly_alive(each.call, each.back))
    )
    for each in (*lease.alive, *lease.gone):
        if each.excuse and _from_memory(each.operation) and line.certainly_alive(each.call, each.back):
            tally.saw("lives", excuse=each.excuse)
    _expiry(line, tally)
    _overslept(line, tally)
    _final(line, lease.alive, tally)
    if lease.revokes:  # one that succeeds has found the lease
        _final(line.without(_from_memory), lease.revokes, tally)
    _unique(line, tally)
    for grant in line.grants:
        _not_raised(line, grant, tally)
    for operation in lease.answers:
        _answer(line, operation, tally)
    for renewal in lease.renewals:
        if renewal.sure and not renewal.is_grant:
            _as_granted(line, renewal.operation, renewal.ttl, tally)


def _renewed(line: Timeline, observations: Iterable[Observation]) -> Iterator[tuple[Observation, Renewal]]:
    """Yields each reliable observation that the lease was gone although no client had revoked it, paired with
    the earlier renewal that keeps the lease alive longest.
    """
    for gone in observations:
        revoked = isinstance(gone.operation.call, c.Revoke) and gone.operation.response != c.LEASE_NOT_FOUND
        renewal = line.kept_by(gone.call) if gone.firm and not revoked else None
        if renewal is not None and not line.may_be_revoked(renewal.call, gone.back):
            yield gone, renewal


def _lives(line: Timeline, observations: Iterable[Observation], tally: Tally) -> list[Observation]:
    """Reports each observation that shows the lease gone before its TTL had run out, and returns those
    observations.
    """
    wrong = []
    for gone, renewal in _renewed(line, observations):
        if gone.back < line.earliest_end(renewal):
            accuse_early_end(line, renewal, gone, tally)
            wrong.append(gone)
    return wrong


def _overslept(line: Timeline, tally: Tally) -> None:
    """Reports a lease that ended early (rule 1) after a renewal by a deposed leader that did not yet know of
    its successor. That is a separate bug, and no other rule relies on such a renewal.
    """
    for renewal in (each for each in line.lease.renewals if each.overslept):
        for gone in line.lease.gone:
            early = gone.firm and renewal.back <= gone.call and gone.back < line.earliest_end(renewal)
            if early and not line.may_be_revoked(renewal.call, gone.back):
                accuse_early_end(line, renewal, gone, tally)
                return


def accuse_early_end(line: Timeline, renewal: Renewal, gone: Observation, tally: Tally) -> None:
    """Reports that the lease ended early (rule 1): `gone` shows it missing while `renewal` should have kept
    it alive.
    """
    text = (
        f"Lease {line.lease.id:x} was gone by {words(gone.operation)}, although "
        f"{words(renewal.operation)} gave it {renewal.ttl} s and no client revoked it."
    )
    evidence = EndedEarly(line, gone.call, gone.back, renewal)
    tally.accuse("lives", Code.LEASE_ENDED_EARLY, text, renewal.operation, gone.operation, evidence=evidence)


def _expiry(line: Timeline, tally: Tally) -> None:
    """Checks that the lease is gone soon after its TTL has run out (rule 2). An expiry counts as judged only
    if the lease was seen gone in time, without any allowance for elections or faults.
    """
    lease = line.lease
    for alive in lease.alive:
        _ends(line, alive, tally)
    for gone in _expiries(lease):  # its keys were still there when this began
        _ends(line, replace(gone, back=gone.call), tally)
    ends = (
        each.back for each in lease.gone if each.firm and not isinstance(each.operation.call, c.KeepAlive)
    )
    if (seen := min(ends, default=NEVER)) < NEVER and len(line.grants) == 1 and line.seen_to_expire():
        due = line.runs_out(seen)
        if seen <= due + line.bounds.late + line.wait(due) and due < NEVER:
            tally.saw("ends")
        elif any(each.call > due for each in (*lease.alive, *_expiries(lease))):
            cause = line.windows.cause(due - (line.ttl or 0) * SECOND, seen) or line.delays.cause(due, seen)
            tally.saw("ends", bool(cause), excuse=cause)


def _expiries(lease: Lease) -> Iterator[Observation]:
    return (each for each in lease.gone if isinstance(each.operation.call, c.Expire))


def _unproven(line: Timeline, at: int) -> str:
    """Returns why it may be correct that the lease still exists at time `at`, after its latest expected end,
    or "" if there is no such reason.
    """
    if at <= line.latest_end(at, line.bounds.unknown_extension):
        return "the members' election timeout is unknown"
    if line.backlog is None:
        return "other clients' leases may have been waiting for their revocation before it"
    shrinking = line.wait(line.due(at)) and line.backlog.was_shrinking(
        at - line.bounds.late, at + line.bounds.late
    )
    return "the leader was still revoking a backlog of leases" if shrinking else ""


def _ends(line: Timeline, alive: Observation, tally: Tally) -> None:
    if alive.call <= line.runs_out(alive.call) + line.bounds.late:
        return
    end = line.latest_end(alive.call)
    if alive.call <= end or line.may_be_granted(alive.call, alive.back):
        return
    if alive.excuse:
        tally.saw("ends", excuse=alive.excuse)
        return
    if why := _unproven(line, alive.call):
        over = (alive.call - line.runs_out(alive.call)) / SECOND
        tally.doubt("ends", f"lease {line.lease.id:x} outlived its TTL by {over:.1f} s, but {why}")
        return
    tally.saw("ends")
    last = max((each for each in line.lease.renewals if each.call < alive.call), key=lambda each: each.back)
    text = (
        f"Lease {line.lease.id:x} was still there for {words(alive.operation)}; the last that could renew it "
        f"was {words(last.operation)}, so that it should have been gone by {end / SECOND:.3f} s."
    )
    # An election may prolong a lease that a change of members has kept, long after that change.
    kept_by_a_change = alive.call <= line.if_member_changes_renewed().latest_end(alive.call)
    evidence = Outlived(line, end if kept_by_a_change else alive.call)
    tally.accuse("ends", Code.LEASE_OUTLIVED_TTL, text, last.operation, alive.operation, evidence=evidence)


def _final(line: Timeline, observations: Iterable[Observation], tally: Tally) -> list[Observation]:
    """Returns the observations that show the lease alive after it had ended, and reports the reliable
    (`firm`) ones as violations.
    """
    firm = sorted((each for each in line.lease.gone if each.firm), key=lambda each: each.back)
    backs = [each.back for each in firm]
    latest = last_called(firm)
    wrong = []
    for alive in observations:
        place = bisect_left(backs, alive.call)
        if not place:
            continue
        gone = latest[place - 1]
        if line.may_be_granted(gone.call, alive.back):
            continue
        wrong.append(alive)
        _came_back(line, gone, alive, tally)
    return wrong


def _came_back(line: Timeline, gone: Observation, alive: Observation, tally: Tally) -> None:
    if alive.firm:
        text = f"Lease {line.lease.id:x} was gone by {words(gone.operation)}, and there again for "
        text += f"{words(alive.operation)}."
        tally.accuse("final", Code.LEASE_CAME_BACK, text, gone.operation, alive.operation)


def _unique(line: Timeline, tally: Tally) -> None:
    grants = sorted((each for each in line.lease.grants if each.sure), key=lambda each: each.call)
    tally.saw("unique", len(grants))
    for one, other in pairwise(grants):
        first, second = one.operation, other.operation
        chosen = not getattr(second.call, "id", 0)
        if chosen:
            text = f"The id {line.lease.id:x} was given by {words(first)} and again by {words(second)}."
            tally.accuse("unique", Code.LEASE_ID_GIVEN_TWICE, text, first, second)
            continue
        back = max(one.back, other.back)  # either may have come first
        short = other.back < line.earliest_end(one) and one.back < line.earliest_end(other)
        if short and not line.may_be_revoked(one.call, back):
            text = f"Lease {line.lease.id:x} was granted by {words(second)} while it lived by {words(first)}."
            tally.accuse("unique", Code.LEASE_GRANTED_TWICE, text, first, second)
    for grant in grants:
        asked = getattr(grant.operation.call, "id", 0)
        if asked and asked != line.lease.id:
            text = f"{words(grant.operation)} asked for the id {asked:x} and got {line.lease.id:x}."
            tally.accuse("unique", Code.WRONG_LEASE_ID, text, grant.operation)


def _not_raised(line: Timeline, grant: Renewal, tally: Tally) -> None:
    """Checks that a grant's TTL is no longer than the requested TTL or the server's minimum (rule 5). The
    server chooses the TTL (rpc.proto), and all other rules use its choice.
    """
    most = max(cast(c.Grant, grant.operation.call).ttl, line.bounds.least_ttl)
    if (grant.ttl or 0) > most:
        text = f"Lease {line.lease.id:x}: {words(grant.operation)} gave it more than {most} s."
        tally.accuse("ttl", Code.WRONG_GRANTED_TTL, text, grant.operation)


def _as_granted(line: Timeline, operation: Operation, told: int | None, tally: Tally) -> bool:
    """Returns whether `told`, the full TTL that a response reports, can match a grant of the lease, and
    reports a violation if not (rule 5). Returns False without a report if `told` is None.
    """
    if told is None or not line.is_ours(operation.call_time_ns):
        return told is not None
    tally.saw("ttl", isinstance(operation.call, c.KeepAlive))
    # The answer that tells of a raised TTL may have been lost.
    if any(
        each.ttl == told or (not each.sure and (each.ttl or 0) <= told <= line.bounds.least_ttl)
        for each in line.grants
        if each.call <= (operation.return_time_ns or NEVER)
    ):
        return True
    grant = next(each for each in line.grants if each.sure)
    text = (
        f"Lease {line.lease.id:x}: {words(operation)} reports {told} s, but {words(grant.operation)} "
        f"gave it {grant.ttl} s."
    )
    tally.accuse("ttl", Code.WRONG_GRANTED_TTL, text, grant.operation, operation)
    return False


def _answer(line: Timeline, operation: Operation, tally: Tally) -> None:
    """Checks that a time-to-live response for an existing lease is plausible.

    The granted TTL must match a grant, the remaining TTL must fit the last renewals, and the listed keys must
    have been attached.
    """
    answer = operation.response
    assert isinstance(answer, c.TimeToLiveAnswer)
    about = f"Lease {line.lease.id:x}: {words(operation)}"
    back = operation.return_time_ns or operation.call_time_ns
    granted, ours = answer.granted_ttl, line.is_ours(operation.call_time_ns)
    grants = {each.ttl: each.operation for each in line.grants if each.ttl is not None}
    right = _as_granted(line, operation, granted, tally)
    kept = line.certainly_alive(operation.call_time_ns, back)
    if kept is not None:
        least = (line.earliest_end(kept) - back) // SECOND
        if answer.ttl < least:
            text = f"{about} leaves it less than {least} s, which {words(kept.operation)} gave it."
            short = TooShort(line, operation, kept)
            tally.accuse("ttl", Code.TTL_TOO_SHORT, text, kept.operation, operation, evidence=short)
    for key in answer.keys or () if ours else ():
        if key not in line.lease.keys:
            text = f"{about} lists the key {key!r}, which was never attached to it."
            tally.accuse("ttl", Code.KEY_NEVER_ATTACHED, text, operation)
    excuse = line.lease.excuses.get(operation.id) or line.extended(operation.call_time_ns, back)
    tally.saw("ttl", excuse=excuse)
    if excuse or not grants:
        if granted and answer.ttl > _most_under_an_excuse(line, operation, granted):
            text = f"{about} leaves it more than any change of the leader adds."
            tally.accuse("ttl", Code.TTL_TOO_LONG, text, operation, evidence=Outlived(line, back))
        return
    longest = granted if granted is not None and right else max(grants)
    most: float = longest
    if not line.all_changes:  # a new leader adds an election time-out to the whole TTL
        most += (line.bounds.extension + line.bounds.unknown_extension) / SECOND
    elif ours:
        end = _latest_start(line, back) + int(longest * SECOND * (1 + line.bounds.drift))
        most = min(most, (end - operation.call_time_ns) / SECOND)
    if answer.ttl > int(most):  # whole seconds, cut off towards zero, as etcd does
        text = f"{about} leaves it more than the {most:.3f} s that the last renewal allows."
        named = [grants[longest], operation] if longest in grants else [operation]
        tally.accuse("ttl", Code.TTL_TOO_LONG, text, *named, evidence=Outlived(line, operation.call_time_ns))


def _latest_start(line: Timeline, moment: int) -> int:
    """Returns the latest time at which the lease's TTL can have been started or restarted, as of `moment` and
    under an unchanged leader.

    The leader starts a grant's TTL when it applies the grant (etcd's `lessor.Grant`). It has done so once it
    shows a later revision or responds about the lease, and at most a grace period (`Bounds.late`) after a
    follower's response.
    """
    renewals = [each for each in line.lease.renewals if each.call <= moment]
    latest = max(each.back for each in renewals)
    grant = max((each for each in renewals if each.is_grant and each.sure), key=lambda each: each.back)
    if grant.applied is not None:
        told = (
            each.back
            for each in line.lease.alive
            if each.firm and each.call >= grant.back and _from_memory(each.operation)
        )
        latest = max(latest, min(grant.applied, grant.back + line.bounds.late, *told))
    return min(latest, moment)


def _most_under_an_excuse(line: Timeline, operation: Operation, granted: int) -> int:
    """Returns the most seconds that the response to `operation` may give a lease as its remaining TTL, if a
    new leader has restarted the `granted` TTL (etcd's `lessor.Promote`).

    That restart was no later than the last election or delay of the leader.
    """
    bounds, called = line.bounds, operation.call_time_ns
    back = operation.return_time_ns or called
    anew = granted * SECOND + bounds.extension + bounds.unknown_extension + bounds.spread
    if not line.all_changes or line.lease.excuses.get(operation.id):
        return anew // SECOND
    excused_until = max(line.windows.last_end(back), line.delays.last_end(back))
    slowed = sum(by for _, _, by in bounds.leaps)
    end = max(line.runs_out(back), excused_until + anew) + bounds.late + slowed
    return max(0, min(anew, end - called)) // SECOND


class Keys:
    """Checks that keys attached to a lease are deleted when it ends, and not before (rules 6 and 7 of this
    module).
    """

    def __init__(self, evidence: Evidence, lines: dict[int, Timeline], tally: Tally) -> None:
        self.evidence = evidence
        self.lines = lines
        self.tally = tally
        self._touched: dict[bytes, _Touches] = {}
        self._gone: dict[int, tuple[list[int], list[Observation]]] = {}
        leased = {key for line in lines.values() for key in line.lease.keys}
        for key in leased:
            wide = [touch for delete, touch in evidence.wide if within(key, delete.key, delete.end)]
            self._touched[key] = _Touches([*evidence.touches.get(key, ()), *wide])

    def judge(self) -> None:
        for read in self.evidence.reads:
            call, kvs = cast(c.Range, read.call), cast(c.RangeAnswer, read.response).kvs
            if not kvs and not call.end and call.key in self._touched:
                self._absent(read, call.key)
            for kv in kvs or ():
                if kv.key in self._touched:
                    self._present(read, kv)

    def _present(self, read: Operation, kv: c.KV) -> None:
        number = kv.lease
        if number is None:
            put = self._touched[kv.key].by_revision.get(kv.mod_revision or 0)
            number = put.lease if put is not None else 0
        line = self.lines.get(number)
        if not number or line is None:
            return
        back = read.return_time_ns or read.call_time_ns
        gone = self._gone_before(line.lease, read.call_time_ns)
        self.tally.saw("keys_go")
        if gone is not None and not line.may_be_granted(gone.call, back):
            text = (
                f"Lease {number:x} was gone by {words(gone.operation)}, but its key {kv.key!r} was still "
                f"there for {words(read)}."
            )
            self.tally.accuse("keys_go", Code.KEY_OUTLIVED_LEASE, text, gone.operation, read)
        else:
            _ends(
                line,
                Observation(read, read.call_time_ns, back, True, kv.key),
                self.tally,
            )

    def _gone_before(self, lease: Lease, call: int) -> Observation | None:
        if lease.id not in self._gone:
            firm = sorted((each for each in lease.gone if each.firm), key=lambda each: each.back)
            latest = last_called(firm)
            self._gone[lease.id] = [each.back for each in firm], latest
        backs, latest = self._gone[lease.id]
        place = bisect_left(backs, call)
        return latest[place - 1] if place else None

    def _absent(self, operation: Operation, key: bytes) -> None:
        call, back = operation.call_time_ns, operation.return_time_ns or operation.call_time_ns
        put = self._touched[key].last_before(call)
        if put is None or not put.lease or not put.operation.is_ok:
            return
        line = self.lines[put.lease]
        if self._touched[key].others(put, back) or line.may_be_revoked(put.call, back):
            return
        self.tally.saw("keys_stay")
        kept = line.certainly_alive(call, back)
        later = next((each for each in line.lease.alive if each.firm and each.call >= back), None)
        if kept is None and (later is None or line.may_be_granted(put.back, later.back)):
            return
        proof = kept.operation if kept is not None else later.operation if later is not None else operation
        text = (
            f"The key {key!r} was gone for {words(operation)}, although no client had deleted or "
            f"overwritten it since {words(put.operation)} and lease {put.lease:x} lived, by {words(proof)}."
        )
        label, evidence = Code.KEY_GONE_BEFORE_LEASE, EndedEarly(line, call, back, kept)
        self.tally.accuse("keys_stay", label, text, put.operation, operation, proof, evidence=evidence)


class _Touches:
    """The writes of one key."""

    def __init__(self, touches: Sequence[Touch]) -> None:
        self.by_revision = {
            each.revision: each for each in touches if each.revision is not None and each.lease
        }
        ordered = sorted(touches, key=lambda each: each.back)
        self._backs = [each.back for each in ordered]
        self._ordered = ordered
        self._newest = last_called(ordered)
        # From each return time on: the two earliest calls, so that one operation can be left out.
        self._earliest: list[list[Touch]] = []
        two: list[Touch] = []
        for touch in reversed(ordered):
            if len(two) < 2 or touch.call < two[1].call:
                two = sorted([*two, touch], key=lambda each: each.call)[:2]
            self._earliest.append(two)
        self._earliest.reverse()

    def last_before(self, call: int) -> Touch | None:
        """Returns the write with the latest call time among those that had returned before the time `call`,
        or None.
        """
        place = bisect_left(self._backs, call)
        return self._newest[place - 1] if place else None

    def others(self, put: Touch, before: int) -> bool:
        """Returns whether another write of the key could have taken effect after `put` and before the time
        `before`.
        """
        place = bisect_left(self._backs, put.call)
        if place == len(self._backs):
            return False
        return any(each is not put and each.call < before for each in self._earliest[place])


def grants_a_lease(call: c.Other) -> bool:
    """Returns whether the call makes the lock or election service grant a lease itself, which it does if the
    request names none.
    """
    return call.rpc.startswith(SESSIONS) and not call.request.get("leader", call.request).get("lease", 0)


def store_was_new(operations: Sequence[Operation]) -> bool:
    """Returns whether some response shows that the store started at revision 1, with no writes before the
    history.
    """
    answered = (each for each in operations if each.is_ok and not isinstance(each.call, c.Other))
    pairs = ((c.call_of(each), c.answer_of(each)) for each in answered)
    return any(c.shown_revision(call, answer) == 1 + c.effective(answer) for call, answer in pairs)


def strangers(operations: Sequence[Operation], tally: Tally, guarantee: str = "granted") -> None:
    """Reports each response that shows a lease that had never been granted, as a violation of `guarantee`.

    It does nothing unless the store was new when the history began.
    """
    if not store_was_new(operations):
        return
    answered = [each for each in operations if each.is_ok and not isinstance(each.call, c.Other)]
    granted: dict[int, int] = {}  # when it was first asked for; 0: any whose ID no response tells
    for operation in operations:
        call, answer = operation.call, operation.response
        if isinstance(call, c.Grant) and (operation.is_unknown or isinstance(answer, c.GrantAnswer)):
            number = answer.id if isinstance(answer, c.GrantAnswer) else call.id
        elif isinstance(call, c.Other) and grants_a_lease(call):
            number = 0
        else:
            continue
        granted[number] = min(operation.call_time_ns, granted.get(number, NEVER))
    for operation in answered:
        for number in _shown(operation.call, operation.response):
            tally.saw(guarantee)
            if min(granted.get(number, NEVER), granted.get(0, NEVER)) > (operation.return_time_ns or 0):
                text = f"{words(operation)} shows lease {number:x}, which was never granted."
                tally.accuse(guarantee, Code.LEASE_NEVER_GRANTED, text, operation)


def _shown(call: Any, answer: Any) -> Iterable[int]:
    """Returns the IDs of the leases whose existence this response proves."""
    if isinstance(answer, c.LeasesAnswer):
        return answer.ids
    if isinstance(answer, (c.KeepAliveAnswer, c.TimeToLiveAnswer)):
        return (call.id,) if answer.ttl > 0 else ()
    if isinstance(call, (c.Grant, c.Revoke)):
        return (call.id,) if isinstance(answer, c.RevokeAnswer) or answer == c.LEASE_EXISTS else ()
    return {put.lease for put in puts(as_answered(call, answer)) if put.lease} if c.effective(answer) else ()

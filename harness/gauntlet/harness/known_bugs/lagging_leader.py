"""The preconditions of the bugs in which a leader responds about a lease before it has applied an entry.

Such a finding has two operations. The first shows that the lease was granted or has ended, and the second, a
keep-alive or a question for its TTL, contradicts that. A lag explains this only for a short time, and only
until that leader has itself shown the change: a leader does not fall behind its own responses.
"""

from __future__ import annotations

from typing import Final

from gauntlet.checkers.environment.description import SECOND, environment
from gauntlet.checkers.environment.effects import NEVER, Effect
from gauntlet.checkers.environment.leadership import NOTICED
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.lease.check import bounds_of
from gauntlet.checkers.lease.evidence import Evidence, Lease, gather
from gauntlet.checkers.run import Run, once
from gauntlet.harness.known_bugs.entry import Occasion
from gauntlet.harness.known_bugs.preconditions import LAG
from porcupine.history import Operation

AFTERMATH: Final = 10 * SECOND  # after a fault or an election, in which another leader may still respond


def behind_an_end(occasion: Occasion) -> bool:
    """Returns whether a lagging leader may explain a response that treats an ended lease as alive.

    The leader may have responded before it applied the lease's end. `occasion` has the run and the
    violation's two operations: one that showed the end, and the keep-alive or TTL request. This is for etcd
    releases whose leader applies all committed entries before it reports a lease as gone.
    """
    end, question = occasion.operations
    return _may_lag(occasion.run, end, question, _showing_the_end(occasion.run, end, question))


def behind_a_grant_or_an_end(occasion: Occasion) -> bool:
    """Returns whether the leader may have responded about a lease before it applied the lease's grant or end.

    This is for releases whose leader also reports a lease as gone when it has yet to apply the grant.
    """
    run, (change, question) = occasion.run, occasion.operations
    if isinstance(change.call, c.Grant):
        return _may_lack_the_grant(run, change, question)
    grants = [grant.operation for grant in _lease_of(run, question).grants]
    witnesses = [
        witness
        for witness in _showing_the_end(run, change, question)
        if not (_is_forwarded(witness) and any(_may_lack_the_grant(run, grant, witness) for grant in grants))
    ]
    return _may_lag(run, change, question, witnesses)


def _may_lack_the_grant(run: Run, grant: Operation, question: Operation) -> bool:
    lease, witnesses = _lease_of(run, question), [grant]
    if len(lease.grants) == 1:  # otherwise a response may be about another lease with this ID
        witnesses += (seen.operation for seen in lease.alive)
    return _may_lag(run, grant, question, witnesses)


def _showing_the_end(run: Run, end: Operation, question: Operation) -> list[Operation]:
    """Returns the operations whose responses show that a lease has ended (expired or been revoked).

    `question` is a keep-alive or TTL request for that lease, and `end` is one such operation. The others are
    those that found the lease gone since its last grant.
    """
    lease = _lease_of(run, question)
    granted = max((grant.back for grant in lease.grants if grant.call <= _returned(question)), default=0)
    return [end, *(seen.operation for seen in lease.gone if seen.call > granted)]


def _may_lag(run: Run, change: Operation, question: Operation, witnesses: list[Operation]) -> bool:
    """Returns whether the leader may not yet have applied `change` when it responded to `question`.

    `witnesses` are the operations whose responses show the change.
    """
    if question.call_time_ns >= environment(run).leader_delays.after(change.return_time_ns or 0, LAG):
        return False
    earlier = (witness for witness in witnesses if _returned(witness) < question.call_time_ns)
    return not any(_are_from_one_leader(run, witness, question) for witness in earlier)


def _are_from_one_leader(run: Run, witness: Operation, question: Operation) -> bool:
    """Returns whether both responses came from the state of the same leader. Soon after a fault or an
    election, the terms must show that no other leader can have got either request."""
    begin, until = witness.call_time_ns, _returned(question)
    leader = next((name for at, name in reversed(run.leaders) if at <= until), None)
    if not (leader and run.knows_members and witness.is_ok):
        return False
    if not _is_forwarded(witness) and witness.tags.get("member") != leader:
        return False
    around, since = environment(run), begin - AFTERMATH
    if not (around.leadership.changes.touches(since, until) or around.windows(Effect).touches(since, until)):
        return True
    has_stayed = all(name == leader for at, name in run.leaders if until < at <= until + NOTICED)
    return has_stayed and all(
        around.leadership.is_current(str(operation.tags.get("member")), begin, until)
        for operation in filter(_is_forwarded, (witness, question))
    )


def _is_forwarded(operation: Operation) -> bool:
    """Returns whether the operation is a lease keep-alive or time-to-live request.

    The leader responds to those from its memory, whichever member gets them.
    """
    return isinstance(operation.call, c.KeepAlive | c.TimeToLive)


def _returned(operation: Operation) -> int:
    return operation.return_time_ns or NEVER


def _lease_of(run: Run, question: Operation) -> Lease:
    assert isinstance(question.call, c.KeepAlive | c.TimeToLive)
    return _evidence(run).of(question.call.id)


@once
def _evidence(run: Run) -> Evidence:
    return gather(run.history, environment(run), bounds_of(run))

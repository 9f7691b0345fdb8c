"""Collects from a history when each lease could have been renewed, and when it was seen alive or gone.

All of it is interval knowledge from the client's side: an operation took effect between its call and its
return. An operation of unknown outcome may still do so until `linger` after the client gave up. A call that
stays open renews no lease later than `linger` after it was made, not counting the time of faults.

Answers about leases come from the leader's memory, not from the log: a leader that was cut off may answer
from the past. So `firm` says of each observation whether it can be relied upon: revocations, puts and reads
went through the log or a quorum; keep-alives and time-to-live answers count unless that member's leader can
have been deposed (`Environment.stale_leader`).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple, cast

from gauntlet.checkers.environment.description import Environment
from gauntlet.checkers.environment.effects import Cause, Effect
from gauntlet.checkers.environment.windows import Span
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import puts
from gauntlet.checkers.guarantees import seconds
from porcupine.history import Operation

NEVER = 1 << 62


class Deposal(NamedTuple):
    """The replacement of a leader: it was paused or stalled (`standstill`), and another member won `election`
    meanwhile.
    """

    standstill: Cause
    election: Span


def is_frozen(standstill: Cause) -> bool:
    """Returns whether the member did nothing at all during the fault, as in a pause with exact times. A
    stalled member may run now and then.
    """
    return standstill.effect is Effect.PAUSE and standstill.exact


@dataclass(frozen=True, slots=True)
class Bounds:
    """The timing tolerances of the lease check. Times are in ns.

    late: how long after its expiry a lease may still exist: the leader checks twice a second, and its
        revocation must be committed. The wait in its backlog is added to this.
    linger: how long an operation without a response may still take effect.
    settle: how long a deposed leader may go on responding from memory.
    drift: by how much the clocks of client and member may diverge, as a fraction of the elapsed time.
    leaps: from when to when a member's clock ran slow, and by how much it jumped ahead when it was corrected.
    deposals: the leaders that were replaced while they were paused or stalled.
    least_ttl: in seconds, the most to which servers raise a shorter TTL: one and a half election timeouts.
    extension: what a new leader adds to every lease: an election timeout.
    unknown_extension: how much more a new leader may add, where that timeout is unknown.
    spread: by how much a new leader may also postpone an expiry, so that not too many leases end at once.
    begin: the time from which the history has every call.
    retry: after how long the leader proposes a revocation again: its own request timeout.
    transfers: from when to when a leader may have dropped proposals during a failed leadership transfer.
    """

    late: int = 5_000_000_000
    linger: int = 10_000_000_000
    settle: int = 5_000_000_000
    least_ttl: int = 5
    drift: float = 0.01
    leaps: tuple[tuple[int, int, int], ...] = ()
    deposals: tuple[Deposal, ...] = ()
    extension: int = 5_000_000_000
    unknown_extension: int = 0
    begin: int = 0
    retry: int = 7_000_000_000
    transfers: tuple[tuple[int, int], ...] = ()
    spread: int = 300_000_000_000  # enough for 225,000 leases, where their number is unknown


@dataclass(slots=True)
class Observation:
    """Evidence from one operation that a lease existed, or was gone, at some moment between the times `call`
    and `back`. `firm` says whether the evidence is reliable.
    """

    operation: Operation
    call: int
    back: int
    firm: bool
    key: bytes | None = None  # the key that showed it
    excuse: str = ""  # why it is not firm


@dataclass(slots=True)
class Renewal:
    """A grant or keep-alive, which starts the lease's TTL (in seconds) at some moment between `call` and
    `back`.

    `overslept` means that the response may come from a leader that was deposed during a pause; the renewal is
    then not `sure`.

    A grant's TTL begins when the leader applies it, which can be after a follower's response. `applied` is
    the time by which the leader had done so, if the history shows that.
    """

    operation: Operation
    call: int
    back: int
    ttl: int | None  # None: not known
    sure: bool
    is_grant: bool
    overslept: bool = False
    firm: bool = True
    applied: int | None = None


@dataclass(slots=True)
class Lease:
    id: int
    renewals: list[Renewal] = field(default_factory=list)
    revokes: list[Observation] = field(default_factory=list)  # also those that may have happened
    alive: list[Observation] = field(default_factory=list)
    gone: list[Observation] = field(default_factory=list)
    answers: list[Operation] = field(default_factory=list)  # of time-to-live, for a lease that is there
    overslept: dict[int, Deposal] = field(default_factory=dict)  # by the id of a deposed leader's response
    keys: set[bytes] = field(default_factory=set)
    excuses: dict[int, str] = field(default_factory=dict)  # by the id of each of these answers
    sighted: Renewal | None = None  # stands for a grant without a response, when the lease was first seen

    @property
    def grants(self) -> list[Renewal]:
        return [renewal for renewal in self.renewals if renewal.is_grant]

    @property
    def ttl(self) -> int | None:
        """The longest TTL, in seconds, that the lease can have had under any of its grants, or None if no
        response showed one.
        """
        if self.sighted is None and not any(renewal.sure for renewal in self.renewals):
            return None
        return max(renewal.ttl or 0 for renewal in self.renewals)


@dataclass(slots=True)
class Touch:
    """An operation that wrote a key, or may have."""

    operation: Operation
    call: int
    back: int
    lease: int  # of a put that attached the key; 0 for anything else
    revision: int | None = None


@dataclass(slots=True)
class Evidence:
    leases: dict[int, Lease] = field(default_factory=dict)
    touches: dict[bytes, list[Touch]] = field(default_factory=dict)
    wide: list[tuple[c.Delete, Touch]] = field(default_factory=list)  # deletes of ranges
    reads: list[Operation] = field(default_factory=list)  # linearizable, and of all that was there

    def of(self, number: int) -> Lease:
        if number not in self.leases:
            self.leases[number] = Lease(number)
        return self.leases[number]


def back_of(operation: Operation, bounds: Bounds) -> int:
    """Returns the last time at which the operation can have taken effect, or NEVER if it never returned."""
    returned = operation.return_time_ns
    if operation.is_ok and returned is not None:
        return returned
    return NEVER if returned is None else returned + bounds.linger


def _renewed_by(operation: Operation, environment: Environment, bounds: Bounds) -> int:
    """Returns the last moment at which a call can have renewed a lease, if no response says when it did."""
    arrived = environment.requests_delayed.after(operation.call_time_ns, bounds.linger)
    return min(arrived, back_of(operation, bounds))


def gather(operations: Sequence[Operation], environment: Environment, bounds: Bounds) -> Evidence:
    """Collects the evidence about every lease and its keys from the operations of a run's history."""
    evidence = Evidence()
    for operation in operations:
        if isinstance(operation.call, c.Other):
            _session(operation, evidence, environment, bounds)
        elif operation.is_ok or operation.is_unknown:
            if isinstance(operation.call, c.REQUESTS):
                _key_calls(operation, evidence, bounds)
            else:
                _lease_call(operation, evidence, environment, bounds)
    return evidence


def _session(operation: Operation, evidence: Evidence, environment: Environment, bounds: Bounds) -> None:
    """Adds a call of the lock or election service to the evidence: the keys that it may write, and a possible
    renewal of its lease.

    These services begin with a session, which may renew its lease once, whatever the call's outcome. They
    orphan the session before they wait (`v3lock/lock.go`, `v3election/election.go`).
    """
    rpc, request = cast(c.Other, operation.call)
    about = request.get("leader", request)
    number = about.get("lease", 0)
    if rpc in ("Lock/Unlock", "Election/Resign", "Election/Proclaim"):  # they write whatever key is named
        key = c.data(about.get("key", ""))
        touch = Touch(operation, operation.call_time_ns, back_of(operation, bounds), 0)
        evidence.touches.setdefault(key, []).append(touch)
        if number and rpc == "Election/Proclaim":
            evidence.of(number).keys.add(key)
    if number and rpc.startswith(("Lock/", "Election/")):
        lease = evidence.of(number)
        renewed = _renewed_by(operation, environment, bounds)
        lease.renewals.append(Renewal(operation, operation.call_time_ns, renewed, None, False, False))
        if rpc in ("Lock/Lock", "Election/Campaign"):
            lease.keys.add(c.data(request.get("name", "")) + b"/%x" % number)


def _lease_call(operation: Operation, evidence: Evidence, environment: Environment, bounds: Bounds) -> None:
    call: Any = operation.call
    answer: Any = operation.response if operation.is_ok else None
    begin, back = operation.call_time_ns, back_of(operation, bounds)
    member = str(operation.tags.get("member"))
    excuse = environment.stale_leader(member, begin, back, bounds.settle)
    from_memory = Observation(operation, begin, back, not excuse, excuse=excuse)
    deposal = _deposal_behind(member, begin, back, environment, bounds)
    late = deposal is not None and environment.windows({Effect.PAUSE}, member).touches(begin, back)
    match call:
        case c.Grant():
            number = answer.id if isinstance(answer, c.GrantAnswer) else call.id
            if answer == c.LEASE_EXISTS:
                evidence.of(number).alive.append(Observation(operation, begin, back, True))
            elif number and not isinstance(answer, c.Refused):
                ttl = call.ttl if answer is None or answer.ttl is None else answer.ttl
                applied = environment.leadership.applied_by_the_leader(operation.id)
                grant = Renewal(operation, begin, back, ttl, operation.is_ok, True, applied=applied)
                evidence.of(number).renewals.append(grant)
        case c.KeepAlive():
            lease = evidence.of(call.id)
            if answer is None:
                renewed = _renewed_by(operation, environment, bounds)
                lease.renewals.append(Renewal(operation, begin, renewed, None, False, False))
            elif isinstance(answer, c.KeepAliveAnswer) and answer.ttl > 0:
                if deposal is not None:
                    lease.overslept[operation.id] = deposal
                lease.renewals.append(
                    Renewal(operation, begin, back, answer.ttl, not late, False, late, not excuse)
                )
                lease.alive.append(from_memory)
            else:
                lease.gone.append(from_memory)
        case c.Revoke():
            lease = evidence.of(call.id)
            if answer == c.LEASE_NOT_FOUND:
                lease.gone.append(Observation(operation, begin, back, True))
                return
            lease.revokes.append(Observation(operation, begin, back, operation.is_ok))
            if operation.is_ok:
                lease.gone.append(Observation(operation, begin, back, True))
        case c.Leases() if isinstance(answer, c.LeasesAnswer):  # of the member alone, which may be behind
            behind = environment.behind(member, begin - bounds.settle, back)
            for number in answer.ids:
                evidence.of(number).alive.append(Observation(operation, begin, back, False, excuse=behind))
        case c.TimeToLive() if isinstance(answer, c.TimeToLiveAnswer):
            lease = evidence.of(call.id)
            # Ran out and not yet revoked: a TTL of 0 or less, but still what was granted.
            if answer.granted_ttl or answer.ttl > 0:
                lease.alive.append(from_memory)
                lease.answers.append(operation)
                lease.excuses[operation.id] = excuse
                if deposal is not None:
                    lease.overslept[operation.id] = deposal
            elif answer.ttl < 0:
                lease.gone.append(from_memory)


def _deposal_behind(
    member: str, call: int, back: int, environment: Environment, bounds: Bounds
) -> Deposal | None:
    """Looks for a reason why the member's response about a lease may be stale: a leader that was replaced
    while paused or stalled may have answered from memory. Returns that replacement, or None.

    The member is that leader, or was paused too and forwards requests to the leader that it last knew. `call`
    and `back` are the times of the request and the response.
    """
    for deposal in bounds.deposals:
        standstill, election = deposal
        if election.start <= back and call <= standstill.served:
            has_paused = environment.windows({Effect.PAUSE}, member).touches(call, back)
            if has_paused or member == standstill.member:
                return deposal
    return None


def _key_calls(operation: Operation, evidence: Evidence, bounds: Bounds) -> None:
    call: Any = operation.call
    answer: Any = operation.response if operation.is_ok else None
    begin, back = operation.call_time_ns, back_of(operation, bounds)
    if isinstance(answer, c.Refused):
        leased = {put.lease: put.key for put in puts(call) if put.lease}
        if answer == c.LEASE_NOT_FOUND and len(leased) == 1:
            number, key = leased.popitem()
            evidence.of(number).gone.append(Observation(operation, begin, back, True, key))
        return
    if isinstance(call, c.Range):
        if isinstance(answer, c.RangeAnswer) and answer.kvs is not None and _leaves_nothing_out(call):
            evidence.reads.append(operation)
        return
    for write, taken in _writes(call, answer):
        revision = None if answer is None or not taken else answer.revision
        if isinstance(write, c.Delete):
            touch = Touch(operation, begin, back, 0, revision)
            if write.end:
                evidence.wide.append((write, touch))
            else:
                evidence.touches.setdefault(write.key, []).append(touch)
            continue
        lease = 0 if write.ignore_lease else write.lease
        attached = lease if taken else 0
        touch = Touch(operation, begin, back, attached, revision)
        evidence.touches.setdefault(write.key, []).append(touch)
        if lease:
            evidence.of(lease).keys.add(write.key)
            if taken and operation.is_ok:
                evidence.of(lease).alive.append(Observation(operation, begin, back, True, write.key))


def _leaves_nothing_out(call: c.Range) -> bool:
    return not (c.is_serializable(call) or call.revision or call.count_only or call.limit or call.filters)


def _writes(call: Any, answer: Any) -> Iterator[tuple[c.Put | c.Delete, bool]]:
    """Yields (put or delete, is_certain) for each write that the call may have made. `is_certain` says
    whether the write must have run if the call took effect.
    """
    if isinstance(call, (c.Put, c.Delete)):
        yield call, True
    elif isinstance(call, c.Txn):
        taken = answer.succeeded if isinstance(answer, c.TxnAnswer) else None
        for branch, chosen in ((call.success, True), (call.failure, False)):
            if taken is not None and taken is not chosen:
                continue
            for each in branch:
                for write, sure in _writes(each, None):
                    yield write, sure and taken is not None and not isinstance(each, c.Txn)


def words(operation: Operation) -> str:
    """Describes an operation for a violation's text: its request, client, member, times and response."""
    call: Any = operation.call
    answer: Any = operation.response if operation.is_ok else None
    match call:
        case c.Expire():
            begun, seen = (seconds(at) for at in (operation.call_time_ns, operation.return_time_ns or 0))
            return f"the end of all its keys at revision {answer.revision} ({begun} to {seen})"
        case c.Grant():
            what = f"grant of a lease for {call.ttl} s"
        case c.KeepAlive():
            what = f"keep-alive of lease {call.id:x}"
        case c.Revoke():
            what = f"revocation of lease {call.id:x}"
        case c.TimeToLive():
            what = f"time-to-live of lease {call.id:x}"
        case c.Leases():
            what = "list of leases"
        case c.Put():
            what = f"put of {call.key!r} with lease {call.lease:x}"
        case c.Range():
            what = f"read of {call.key!r}"
        case c.Other():
            what, answer = f"call of {call.rpc}", None
        case _:
            what = type(call).__name__.lower()
    member = operation.tags.get("member")
    where = f" on {member}" if member else ""
    said = f", returned {_said(answer)}" if answer is not None else f", {operation.outcome.value}"
    returned = operation.return_time_ns
    until = "no response" if returned is None else seconds(returned)
    return (
        f"the {what} by client {operation.client}{where} ({seconds(operation.call_time_ns)} to {until}{said})"
    )


def _said(answer: Any) -> str:
    match answer:
        case c.Refused():
            return repr(answer.message)
        case c.GrantAnswer():
            return f"id {answer.id:x}, TTL {answer.ttl}"
        case c.KeepAliveAnswer():
            return f"TTL {answer.ttl}"
        case c.TimeToLiveAnswer():
            return f"TTL {answer.ttl} of {answer.granted_ttl}"
        case c.LeasesAnswer():
            return f"{len(answer.ids)} leases"
        case c.RangeAnswer():
            return f"{len(answer.kvs or ())} keys at revision {answer.revision}"
    return f"at revision {answer.revision}"

"""The `lease` check. It judges grants, renewals, revocations, TTL queries, and the keys attached to
leases.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any

from gauntlet.checkers.check import checker
from gauntlet.checkers.environment.description import DEPOSES, LONGEST_ELECTION_MS, Environment, environment
from gauntlet.checkers.environment.effects import NEVER, Effect
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.etcd.calls import Grant, Other
from gauntlet.checkers.guarantees import Guarantee, Tally
from gauntlet.checkers.lease.backlog import EACH, Backlog
from gauntlet.checkers.lease.ends import Ends
from gauntlet.checkers.lease.evidence import Bounds, Deposal, Evidence, gather, is_frozen
from gauntlet.checkers.lease.listings import Listings
from gauntlet.checkers.lease.lost_grants import add_lost_grants
from gauntlet.checkers.lease.rules import (
    Keys,
    Timeline,
    credible,
    grants_a_lease,
    judge_lease,
    store_was_new,
    strangers,
)
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.known import Known, watched_store
from gauntlet.checkers.verdict import CheckResult
from porcupine.history import Operation

NAME = "lease"
MS = 1_000_000
CHANGES = frozenset(f"Cluster/Member{change}" for change in ("Add", "Remove", "Update", "Promote"))


def judge_leases(
    operations: Sequence[Operation],
    faults: Sequence[Mapping[str, Any]] = (),
    leader_changes: Sequence[int] | None = None,
    bounds: Bounds | None = None,
    store: Known | None = None,
    tally: Tally | None = None,
    run: Run | None = None,
) -> CheckResult:
    """Checks the lease guarantees on the operations of a history.

    `leader_changes` holds the times, in ns, at which new leaders were seen. It is None if they were not
    recorded, and one unseen change is then allowed for. `store` gives the store's contents, where a watch
    recorded them. `run` is for the rules that need to know the members.
    """
    bounds = bounds or (bounds_of(run) if run else Bounds())
    evidence, lines = timelines(operations, faults, leader_changes, bounds, run)
    tally = tally or Tally(GUARANTEES)
    if store is not None:
        inherited = store.store.range(*store.store.scope, store.store.first) if run and run.continued else ()
        for kv in inherited:
            if kv.lease in evidence.leases:
                evidence.of(kv.lease or 0).keys.add(kv.key)
        ends = Ends(store, evidence, operations)
        ends.add()
        ends.left_behind(tally)
    revoked = (each.back for lease in evidence.leases.values() for each in lease.gone if each.firm)
    due = [line.due(NEVER) for line in lines.values() if not line.lease.revokes]
    backlog = None if run and run.own_prefix is not None else Backlog(due, revoked)
    for line in lines.values():
        line.backlog = backlog
    lines = {number: credible(line, tally) for number, line in lines.items()}
    for line in lines.values():
        judge_lease(line, tally)
    Keys(evidence, lines, tally).judge()
    if run is None or run.alone:  # a grant takes no revision, so another store may hold leases at revision 1
        strangers(operations, tally)
    if run is not None:
        Listings(run, lines, tally).judge()
    expired = sum(line.seen_to_expire() for line in lines.values())
    details = {
        "leases": len(lines),
        "expired": expired,
        "renewals": sum(len(line.lease.renewals) for line in lines.values()),
        "seen_gone": sum(len(line.lease.gone) for line in lines.values()),
        "keys": len({key for line in lines.values() for key in line.lease.keys}),
        "bounds_ns": {"late": bounds.late, "linger": bounds.linger, "settle": bounds.settle},
        "drift": bounds.drift,
    }
    nothing = None if lines else "no lease was used: there is nothing to check"
    return tally.result(NAME, f"{len(lines)} leases, {expired} seen to expire", details, faults, nothing)


def bounds_of(run: Run) -> Bounds:
    """Returns the lease check's timing tolerances for the run, derived from the members' election timeout.
    etcd's own request timeout is 5 s plus two election timeouts.
    """
    usual = Bounds(begin=run.begin_ns, least_ttl=max(Bounds().least_ttl, run.model.min_ttl))
    election_ms = environment(run).settings.election_ms
    if election_ms is None:
        unknown = LONGEST_ELECTION_MS * MS - usual.extension
        return replace(
            usual, unknown_extension=unknown, least_ttl=math.ceil(1.5 * LONGEST_ELECTION_MS / 1000)
        )
    election = election_ms * MS
    return replace(
        usual,
        retry=5000 * MS + 2 * election,
        linger=max(usual.linger, 5000 * MS + 2 * election),
        settle=max(usual.settle, 3 * election),
        least_ttl=max(usual.least_ttl, math.ceil(1.5 * election_ms / 1000)),
        extension=election,
    )


def timelines(
    operations: Sequence[Operation],
    faults: Sequence[Mapping[str, Any]],
    leader_changes: Sequence[int] | None,
    bounds: Bounds,
    run: Run | None = None,
) -> tuple[Evidence, dict[int, Timeline]]:
    """Returns the evidence about all leases, and each lease's `Timeline` by its ID. `run`, if given, is the
    run that the first three arguments come from.
    """
    around = environment(run or Run(operations, faults=faults, leader_changes=leader_changes, direct=True))
    bounds = replace(_under_faults(bounds, around), transfers=_transfers(operations, bounds, around))
    evidence = gather(operations, around, bounds)
    if run is not None and run.alone and store_was_new(operations):
        add_lost_grants(evidence, operations, bounds, around.leader_delays)
        bounds = replace(bounds, spread=EACH * sum(map(_may_grant, operations)))
    members = Windows(
        Span(each.call_time_ns, each.return_time_ns or each.call_time_ns)
        for each in operations
        if isinstance(each.call, Other) and each.call.rpc in CHANGES
    )
    observed, more = around.leadership.observed, max(0, bounds.settle - bounds.extension)
    unseen = around.of({Effect.UNDECLARED, *(() if observed else DEPOSES)})
    renewing = [Span(each.start, each.served + more, str(each)) for each in unseen]
    windows = Windows([*around.leadership.elections, *renewing])
    lines = {
        number: Timeline(lease, windows, bounds, observed, members, around.leader_delays)
        for number, lease in evidence.leases.items()
    }
    return evidence, lines


def _may_grant(operation: Operation) -> bool:
    call = operation.call
    return isinstance(call, Grant) or (isinstance(call, Other) and grants_a_lease(call))


def _transfers(
    operations: Sequence[Operation], bounds: Bounds, around: Environment
) -> tuple[tuple[int, int], ...]:
    """Returns the (start, end) times in which a MoveLeader of unknown outcome may have been in progress.

    Raft abandons a leadership transfer after an election timeout. A successful transfer counts as an ordinary
    election.
    """
    return tuple(
        sorted(
            (each.call_time_ns, around.leader_delays.after(back, bounds.extension))
            for each in operations
            if isinstance(each.call, Other) and each.call.rpc == "Maintenance/MoveLeader" and each.is_unknown
            for back in [each.return_time_ns or each.call_time_ns + bounds.linger]
        )
    )


def _under_faults(bounds: Bounds, around: Environment) -> Bounds:
    leaps = tuple(
        (clock.start, clock.end, int(max(0, 1 - clock.rate) * (clock.end - clock.start)))
        for clock in around.of({Effect.CLOCK})
    )
    return replace(bounds, leaps=leaps, deposals=tuple(_deposals(around)))


def _deposals(around: Environment) -> Iterator[Deposal]:
    """Yields each pause or stall of a leader in which it may have been replaced."""
    leadership = around.leadership
    for standstill in (*around.of({Effect.PAUSE, Effect.STALL}), *around.stalls):
        start = standstill.start
        for election in sorted(leadership.elections):
            # Unless it is frozen from the start, the member may become the leader during the fault.
            before = Span(start, start if is_frozen(standstill) else max(start, election.start - 1))
            is_meanwhile = start < election.end and election.start <= standstill.end
            if is_meanwhile and leadership.while_leading(standstill.member, before):
                yield Deposal(standstill, election)


@checker(
    NAME,
    "A lease lives as long as it is kept alive, ends when it is not, and its keys go with it.",
    lives="a lease does not expire before its TTL has run out",
    ends=Guarantee(
        "a lease expires soon after its TTL has run out",
        "will be expired by the wall clock time to live (TTL)",
    ),
    final="a lease that has ended stays gone",
    unique="an ID in use is not granted again",
    ttl="the granted TTL, the remaining TTL and the listed keys are consistent with the history",
    keys_go="a lease's keys are deleted when it ends",
    keys_stay="a lease's keys do not disappear before it ends",
    listed="the list of leases and the keys of a lease are exact, as far as the member has applied the log",
    granted="every lease that appears was granted",
)
def check_leases(run: Run, tally: Tally) -> CheckResult:
    """Checks the lease guarantees on all of the run's leases."""
    store = watched_store(run)
    return judge_leases(run.history, run.faults, run.leader_changes, store=store, tally=tally, run=run)


GUARANTEES = tuple(check_leases.guarantees)

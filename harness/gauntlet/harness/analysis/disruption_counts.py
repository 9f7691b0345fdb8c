"""Counts what a run has put its cluster through: failovers, crashes and installed snapshots."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from gauntlet.checkers.environment.description import HOLDS, SECOND, environment
from gauntlet.checkers.environment.effects import ANY, OUTSIDE, Cause, Effect, causes_of
from gauntlet.checkers.etcd.calls import call_of, writes
from gauntlet.checkers.facts import Facts
from gauntlet.checkers.history import Run
from gauntlet.checkers.run import CARRIED
from gauntlet.checkers.service.downtime import longest_gap_ns
from gauntlet.harness.analysis.cluster_facts_for_checks import Cluster
from gauntlet.harness.faults.observers.outside_faults import ABSENT_SECONDS
from gauntlet.harness.records import earlier_releases
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.records.schema import Stall, WentThrough, stalls_of
from gauntlet.harness.text.member_log_parser import INSTALLS_SNAPSHOT, read_log

_STOP_A_LEADER: Final = frozenset((Effect.RESTART, Effect.PAUSE, Effect.STALL, Effect.UNDECLARED))
_SILENCE: Final = frozenset((Effect.RESTART, Effect.CLIENTS))  # a deposed leader still responds
_ELECTS: Final = " became "  # Raft logs this at the same level as a snapshot
_NOTICED_NS: Final = 300_000_000  # until the observer has seen the leader of a cluster that serves
_TRANSFER: Final = "Maintenance/MoveLeader"


class _Change(NamedTuple):
    """A change of leader: `old` had led since `led_ns`, and `new` was first seen to lead at `at_ns`."""

    old: str
    new: str
    led_ns: int
    at_ns: int


def went_through(directory: RunDirectory, run: Run, cluster: Cluster, facts: Facts) -> WentThrough:
    seen = [
        record
        for record in directory.leaders()
        if record.get("member") and isinstance(record.get("at_ns"), int)
    ]
    changes = [
        _Change(str(old["member"]), str(new["member"]), old["at_ns"], new["at_ns"])
        for old, new in pairwise(seen)
        if old["member"] != new["member"] and CARRIED not in new
    ]
    transfers = [
        operation
        for operation in (run.history if changes else ())
        if getattr(operation.call, "rpc", "") == _TRANSFER and operation.is_ok
    ]
    times = []
    can_lose_a_member = (
        not facts.managed or len(cluster.members.versions) > 2 or bool(cluster.members.quorums)
    )
    for change in changes if can_lose_a_member else ():
        was_asked_for = any(
            max(change.led_ns, change.at_ns - SECOND) <= transfer.call_time_ns <= change.at_ns
            for transfer in transfers
        )
        if not was_asked_for and (seconds := _failover_seconds(change, run, cluster)) is not None:
            times.append(seconds)
    replaced = len(changes) if seen else None
    if not run.leaders and run.leader_changes:  # a leader may have no endpoint, so only the terms tell
        replaced = max(len(changes), len(run.leader_changes) - 1)
    return WentThrough(
        failovers=len(times),
        longest_failover_seconds=max(times, default=None),
        leaders_replaced=replaced,
        crashes=_crashes(cluster),
        snapshots_installed=_snapshots(directory, facts),
        stalled=sorted({stall.stalled for stall in stalls_of(directory) if _has_no_cause(stall, run)}),
        longest_absence_seconds=_longest(_absences(directory, run, cluster)),
        writes_before_a_crash=_writes_before_a_crash(run, cluster),
    )


def in_total(epochs: Sequence[WentThrough]) -> WentThrough:
    def total(counts: Iterable[int | None]) -> int | None:
        known = [count for count in counts if count is not None]
        return sum(known) if known else None

    return WentThrough(
        failovers=sum(epoch.failovers for epoch in epochs),
        longest_failover_seconds=max(
            filter(None, (epoch.longest_failover_seconds for epoch in epochs)), default=None
        ),
        leaders_replaced=total(epoch.leaders_replaced for epoch in epochs),
        crashes=None
        if any(epoch.crashes is None for epoch in epochs)
        else total(epoch.crashes for epoch in epochs),
        snapshots_installed=total(epoch.snapshots_installed for epoch in epochs),
        stalled=sorted({member for epoch in epochs for member in epoch.stalled}),
        longest_absence_seconds=_longest(
            absence for epoch in epochs for absence in epoch.longest_absence_seconds.items()
        ),
        writes_before_a_crash=total(epoch.writes_before_a_crash for epoch in epochs),
    )


def _absences(directory: RunDirectory, run: Run, cluster: Cluster) -> Iterator[tuple[str, float]]:
    """Yields (member, seconds) for each period in which a member did not respond to status requests, and
    which no fault injected by the run explains.

    An unresponsive connection to a load balancer does not count as the absence of a member.
    """
    endpoints = cluster.members.examination.endpoints if cluster.members.examination else ()
    balancers = {endpoint.name for endpoint in endpoints if endpoint.leads_to_several}
    for stall in stalls_of(directory):
        if _has_no_cause(stall, run):
            yield stall.stalled, (stall.at_ns - stall.since_ns) / SECOND
    for fault in cluster.faults:
        if fault.kind == OUTSIDE and fault.end_ns and not _SILENCE.isdisjoint(fault.effects or ()):
            seconds = fault.measured.get(ABSENT_SECONDS, (fault.end_ns - fault.start_ns) / SECOND)
            yield from ((member, seconds) for member in fault.targets if member not in balancers)


def _longest(absences: Iterable[tuple[str, float]]) -> dict[str, float]:
    return {member: round(seconds, 3) for member, seconds in sorted(absences)}


def _failover_seconds(change: _Change, run: Run, cluster: Cluster) -> float | None:
    """Returns the failover time of a leader change: the longest gap between acknowledged writes, from the
    start of the fault until the remaining quorum accepted a write.

    If no write was being attempted, the period ends when the new leader was seen. The whole period would
    overstate the failover, because a leader that shuts down keeps leading for seconds after it has closed its
    port.

    Returns None if no fault or stall disabled the old leader, or if the quorum failed to serve.
    """
    trials = cluster.members.quorums
    served = {
        trial.fault: trial.at_ns
        for trial in trials
        if trial.served and change.old not in trial.members
        if trial.at_ns > change.led_ns and trial.at_ns - trial.seconds * SECOND <= change.at_ns
    }
    failed = {trial.fault for trial in trials if trial.has_failed}
    held = [(stall, stall.start, change.at_ns, change.at_ns) for stall in environment(run).stalls]
    for fault, record in zip(cluster.faults, run.faults, strict=True):
        if fault.graceful or fault.name in earlier_releases.GRACEFUL or fault.id in failed:
            continue
        until = served.get(fault.id, change.at_ns)
        elected = min(change.at_ns, until)
        leaves_a_quorum = 2 * len(fault.targets) < len(cluster.members.versions)
        for cause in causes_of(record):
            end = cause.end
            if cause.effect is Effect.RESTART and leaves_a_quorum:  # it comes back as a follower
                end = cause.served + _NOTICED_NS
            held.append((cause._replace(end=end), max(cause.start, fault.since_ns), elected, until))
    times = (
        round(longest_gap_ns(run, max(since, change.led_ns), until) / SECOND, 3)
        for cause, since, elected, until in held
        if since <= elected <= cause.end and _holds_the_leader(cause, change)
    )
    return max(times, default=None)


def _holds_the_leader(cause: Cause, change: _Change) -> bool:
    if cause.effect is Effect.PARTITION:
        return cause.hits(change.old) and cause.peer in (ANY, change.new)
    return cause.effect in _STOP_A_LEADER and cause.deposes and cause.hits(change.old)


def _crashes(cluster: Cluster) -> int | None:
    """Returns the number of member crashes in the run, injected or not, or None if it is unknown.

    It can be unknown for runs of earlier releases, which recorded neither the crashes that a fault caused nor
    when the fault took effect.
    """
    crashes = len(cluster.members.died)
    for fault in cluster.faults:
        if fault.carried or fault.evidence.refused or fault.evidence.error:
            continue
        if fault.in_force_ns is None and fault.name in earlier_releases.MAY_CRASH:
            return None
        if (
            fault.in_force_ns is None
            and fault.name in earlier_releases.CRASHES
            and fault.evidence.took_effect
        ):
            crashes += len(fault.targets)
        else:
            crashes += len(fault.evidence.crashed)
    return crashes


def _writes_before_a_crash(run: Run, cluster: Cluster) -> int | None:
    """Returns how many writes had been acknowledged by the last crash, or None if no crash has a time."""
    crashes = [death.at_ns for death in cluster.members.died if death.at_ns]
    crashes += (fault.since_ns for fault in cluster.faults if fault.evidence.crashed and not fault.carried)
    if not crashes:
        return None
    last = max(crashes)
    done = [
        operation for operation in run.history if operation.is_ok and (operation.return_time_ns or 0) <= last
    ]
    return len([operation for operation in done if writes(call_of(operation))])


def _snapshots(directory: RunDirectory, facts: Facts) -> int | None:
    """Returns how many snapshots the members installed, or None if their logs contain no Raft messages."""
    installed, has_raft_lines = 0, False
    for log in directory.members.glob("*.log"):
        if log.stem in facts.members:
            for line in read_log(log):
                has_raft_lines = has_raft_lines or _ELECTS in line.text
                if INSTALLS_SNAPSHOT in line.text and "lastindex" in line.text:  # the first of two such lines
                    installed += 1
    return installed if installed or has_raft_lines else None


def _has_no_cause(stall: Stall, run: Run) -> bool:
    faults = environment(run).windows({*HOLDS, Effect.UNDECLARED}, stall.stalled)
    return not (stall.carried or faults.touches(stall.since_ns, stall.at_ns))

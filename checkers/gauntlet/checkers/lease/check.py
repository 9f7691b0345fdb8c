"""The lease check: grants, renewals, revocations, questions, and the keys that are attached to leases."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

from gauntlet.checkers.check import checker
from gauntlet.checkers.etcd.calls import Other
from gauntlet.checkers.guarantees import Guarantee, Tally
from gauntlet.checkers.lease.ends import Ends
from gauntlet.checkers.lease.evidence import Bounds, Evidence, gather
from gauntlet.checkers.lease.listings import Listings
from gauntlet.checkers.lease.rules import Keys, Timeline, credible, judge_lease, strangers
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.known import Known, watched_store
from gauntlet.checkers.timeline.windows import Windows
from gauntlet.checkers.verdict import CheckResult
from porcupine.history import Operation

NAME = "lease"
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
    """operations: of a run's history. leader_changes: when new leaders were seen,
    ns; None when nobody wrote that down, and then one change that nobody saw is allowed for. store: what it
    held, where somebody watched it. run: for the rules that need to know its members."""
    bounds = bounds or Bounds()
    evidence, lines = timelines(operations, faults, leader_changes, bounds)
    tally = tally or Tally(GUARANTEES)
    if store is not None:
        ends = Ends(store, evidence, operations)
        ends.add()
        ends.left_behind(tally)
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


def timelines(
    operations: Sequence[Operation],
    faults: Sequence[Mapping[str, Any]],
    leader_changes: Sequence[int] | None,
    bounds: Bounds,
) -> tuple[Evidence, dict[int, Timeline]]:
    """What is known of each lease, by id."""
    leaps = tuple(
        _leap(each) for each in faults if (each.get("kind"), each.get("name")) == ("machine", "clock")
    )
    woken = tuple(span for each in faults if (span := _woken(each, leader_changes or ())))
    stalled = tuple(
        (member, at - bounds.noticed, each["end_ns"])
        for each in faults
        if each.get("name") == "stalled-disk"
        for member in each["targets"]
        for at in leader_changes or ()
        if each["start_ns"] < at < each["end_ns"]
    )
    bounds = replace(bounds, leaps=leaps, woken=woken, stalled=stalled)
    changes = [{"start_ns": at - bounds.noticed, "end_ns": at} for at in leader_changes or ()]
    windows = Windows([*faults, *changes])
    unsettled = Windows([*filter(_may_unseat, faults), *changes[1:]])  # the first leader deposed nobody
    evidence = gather(operations, unsettled, bounds, _asleep(faults))
    members = Windows(
        [
            {"start_ns": each.call_time_ns, "end_ns": each.return_time_ns or each.call_time_ns}
            for each in operations
            if isinstance(each.call, Other) and each.call.rpc in CHANGES
        ]
    )
    known = leader_changes is not None
    lines = {
        number: Timeline(lease, windows, bounds, known, members) for number, lease in evidence.leases.items()
    }
    return evidence, lines


def _woken(fault: Mapping[str, Any], leader_changes: Sequence[int]) -> tuple[int, int] | None:
    """A recovery goes on until its member has caught up, so that one woke at some time before the end."""
    if not fault.get("paused"):
        return None
    start, end = fault["start_ns"], fault["end_ns"]
    if not (deposed := [at for at in leader_changes if start < at < end]):
        return None
    return deposed[0] if fault.get("kind") == "recovery" else end, end


def _may_unseat(fault: Mapping[str, Any]) -> bool:
    """Can it leave a leader believing that it still is one? Not where members hear each other all along."""
    return fault.get("kind") != "client" and not fault.get("keeps_leader")


def _asleep(faults: Sequence[Mapping[str, Any]]) -> dict[str, Windows]:
    members = {member for each in faults for member in each.get("paused", ())}
    return {name: Windows([each for each in faults if name in each.get("paused", ())]) for name in members}


def _leap(clock: Mapping[str, Any]) -> tuple[int, int, int]:
    start, end = clock["start_ns"], clock["end_ns"]
    return start, end, int(max(0, 1 - clock["params"]["rate"]) * (end - start))


@checker(
    NAME,
    "A lease lives as long as it is kept alive, ends when it is not, and its keys go with it.",
    lives="a lease does not expire before its time",
    ends=Guarantee("it expires soon after its time", "will be expired by the wall clock time to live (TTL)"),
    final="a lease that has ended stays gone",
    unique="an ID in use is not granted again",
    ttl="the granted TTL, the remaining TTL and the listed keys are consistent with the history",
    keys_go="its keys are deleted with it",
    keys_stay="its keys are not deleted before it ends",
    listed="the list of leases and the keys of a lease are exact, as far as the member has applied the log",
    granted="every lease that appears was granted",
)
def check_leases(run: Run, tally: Tally) -> CheckResult:
    """The run's leases."""
    store = watched_store(run)
    return judge_leases(run.history, run.faults, run.leader_changes, store=store, tally=tally, run=run)


GUARANTEES = tuple(check_leases.guarantees)

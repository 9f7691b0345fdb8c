"""The check `cluster`: members' reports of terms, hashes, membership and alarms must be consistent.

The other modules of this package have the rules.
"""

from __future__ import annotations

from typing import Final

from gauntlet.checkers.check import checker
from gauntlet.checkers.cluster.alarms import judge_alarms
from gauntlet.checkers.cluster.backups import judge_backups
from gauntlet.checkers.cluster.hashes import (
    inherited_revisions,
    judge_compaction,
    judge_hashes,
    judge_snapshots,
)
from gauntlet.checkers.cluster.headers import by_cluster, judge_identity, judge_progress
from gauntlet.checkers.cluster.members import judge_learners, judge_members
from gauntlet.checkers.cluster.service import judge_leaders, judge_service
from gauntlet.checkers.guarantees import Tally
from gauntlet.checkers.run import Run
from gauntlet.checkers.timeline.presence import NEVER
from gauntlet.checkers.verdict import CheckResult

NAME: Final = "cluster"

_MEMBER_CHANGES = ("Cluster/MemberAdd", "Cluster/MemberRemove")


@checker(
    NAME,
    "What members say of themselves agrees: terms, hashes, members and alarms.",
    hashes="members at the same revision and compaction have the same hash, and none raises CORRUPT",
    terms="the term of a member never goes back",
    revisions="the revision in a member's headers never goes back; events may be one ahead, as in etcd",
    identity="all responses come from one cluster, and each member keeps its own ID",
    learners="a learner becomes a voter only by MemberPromote, and only if it has started",
    compaction="HashKV reports a compact revision no older than the last one that its member acknowledged",
    members="a linearizable list of members has all that were added, and none that was removed; the response "
    "to a change has the change; an acknowledged update stays, and one that was refused changes nothing",
    alarms="an alarm is reported until it is disarmed, and not after that; under NOSPACE no key is put and "
    "no lease granted",
    snapshots="a snapshot has the length and the digest that it states",
    backups="a snapshot has every write that its member had acknowledged, and the store's keys of that time",
    service="a member that serves other requests responds to every kind of request, and "
    "offers by JSON what it offers by gRPC",
    leaders="a replaced leader stops claiming to lead within five election timeouts, not counting pauses",
)
def check_cluster(run: Run, tally: Tally) -> CheckResult:
    """Checks that response headers and members' reports of hashes, membership and alarms are consistent."""
    judge_hashes(run, tally)
    judge_progress(run, tally)
    for headers in by_cluster(run):
        judge_identity(headers, run.knows_members, tally)
    judge_learners(run, tally)
    judge_compaction(run.history, range(1, NEVER) if run.others_compact else inherited_revisions(run), tally)
    judge_members(run, tally)
    judge_alarms(run, tally)
    judge_snapshots(run, tally)
    judge_backups(run, tally)
    if run.knows_members:
        judge_service(run, tally)
    if run.election_ms is not None:
        judge_leaders(run, run.election_ms, tally)
    asked = sum(tally.checked.values())
    nothing = None if asked else "no client requested cluster information"
    changes = sum(1 for rpc in _MEMBER_CHANGES for _ in run.answered(rpc))
    details = {"member_changes": changes}
    return tally.result(NAME, f"{asked} responses of members", details, run.faults, nothing)

"""Checks the Raft terms, log indexes and roles that members report in headers and Status responses.

etcd reports the term of the last entry that it applied ("the raft term when the request was applied",
rpc.proto), and other stores their current term. These rules hold for both.

1. While a member runs, its commit index and its applied index do not go back, and what it has applied is
   committed. (The check `cluster` has this rule for terms.)
2. A member that shows the revision of a write has committed all that any member had before that write.
3. A restarted member may report a lower term until it acknowledges a write. After that it lacks at most one
   term, which it had not synced.
4. The two terms of a status are read a moment apart. If they differ by more than one, the member was catching
   up with a term that other responses show too.
5. The leader is a member, and only a member that joined as a learner is one.

A disaster recovery starts another log, so nothing is compared across one.
"""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from heapq import nlargest
from typing import Final

from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Finding, Tally, seconds
from gauntlet.checkers.responses.conditions import Conditions, Wrong
from gauntlet.checkers.run import REBUILD, Header, Run, began_new
from gauntlet.checkers.timeline.presence import NEVER

STATUS: Final = "Maintenance/Status"
APPLY_NS: Final = 10_000  # no member commits and applies an entry in less
BATCH: Final = 1000  # entries that it may commit at once


def _rebuilds(run: Run) -> list[int]:
    return sorted(each.call_time_ns for each in run.objects if each.tags.get("key") == REBUILD)


def _by_log(run: Run) -> Iterable[list[Header]]:
    """Groups the response headers by Raft log, each group in order of arrival.

    Each disaster recovery starts a new log. Headers of calls that overlap a recovery are left out.
    """
    rebuilds = _rebuilds(run)
    logs: dict[int, list[Header]] = defaultdict(list)
    for each in sorted(run.headers, key=lambda each: each.back) if run.private else ():
        if (log := bisect_left(rebuilds, each.back)) == bisect_left(rebuilds, each.call):
            logs[log].append(each)
    return logs.values()


def judge_terms(conditions: Conditions, tally: Tally) -> None:
    """Checks the Raft terms in headers and Status responses, and records violations in `tally`.

    Stream messages have terms too, so the findings cite lines of the history instead of operations.
    """
    statuses = {each.id: status.get("raftTerm", 0) for each, _, status in conditions.run.answered(STATUS)}
    for log in _by_log(conditions.run):
        for code, header, what in _terms(log, statuses, conditions.restarts.writes):
            brief = f"{header.member or 'A member'} reported {what}"
            text = f"{brief} (#{header.id} in the history, at {seconds(header.back)})."
            tally.fail(Finding("fields", code, text, (), [header.id], header.back, brief=brief))


def _terms(
    log: list[Header], statuses: Mapping[int, int], writes: Mapping[int, list[Header]]
) -> Iterator[tuple[Code, Header, str]]:
    """Yields violations for impossible Raft terms in the response headers of one Raft log.

    Once a member has acknowledged writes, its term may be at most one below what it reported earlier, even
    after a restart. (etcd responds to a write before it records the write's term, so only the next write must
    show that term.) The terms in the header and the body of a Status response may differ by more than one
    only if another response reaches the higher term too.

    `statuses` has the term in each Status body, by the header's ID, and `writes` each member's acknowledged
    writes.
    """
    lines = {each.id for each in log if each.raft_term}
    for member, acknowledged in writes.items():
        own = [each for each in acknowledged if each.id in lines]
        if before := [each.call for each in own if each.back < own[-1].call]:
            most = max(each.raft_term for each in log if each.back >= before[-1])
            for each in log:
                if each.member_id == member and each.back < before[-1]:
                    term = max(each.raft_term, statuses.get(each.id, 0))
                    if term > most + 1:
                        yield Code.TERM_WENT_BACK, each, f"term {term}, and at most {most} after later writes"
    highest = nlargest(2, log, key=lambda each: each.raft_term)
    for header in (each for each in log if each.raft_term and statuses.get(each.id)):
        low, high = sorted((header.raft_term, statuses[header.id]))
        if high > low + 1 and all(each.raft_term < high for each in highest if each is not header):
            yield Code.WRONG_STATUS, header, f"the terms {low} and {high} in one status"


def indexes(conditions: Conditions) -> Wrong:
    """Yields violations for Status responses whose Raft commit or applied index went back or is impossible.

    While a member runs, neither index may decrease, and what it has applied must be committed. A member that
    shows a write's revision must have committed all that any member had before that write.
    """
    statuses = {each.id: (each, status) for each, _, status in conditions.run.answered(STATUS)}
    written = {each.id for some in conditions.restarts.writes.values() for each in some}
    for log in _by_log(conditions.run):
        writes = sorted((each.revision, each.call) for each in log if each.id in written and each.revision)
        reached = [(-1, 0)]  # when a status came, and the highest index so far
        # By member, since its last restart: when a status came, and what was committed and applied by then.
        seen: dict[int, list[tuple[int, int, int]]] = defaultdict(list)
        for header in (each for each in log if each.id in statuses):
            operation, status = statuses[header.id]
            committed, applied = status.get("raftIndex", 0), status.get("raftAppliedIndex", 0)
            member, highest = header.member_id, max(committed, applied)
            reached.append((header.back, max(highest, reached[-1][1])))
            if began_new(conditions.run) and highest > BATCH + header.back // APPLY_NS:
                yield (
                    Code.WRONG_STATUS,
                    operation,
                    f"{highest} entries, more than fit into the time of the run",
                )
            earlier = seen[member]
            if earlier and conditions.restarted(member, earlier[-1][0], header.back):
                earlier.clear()
            if conditions.restarted(member, header.call, header.back):
                continue
            # etcd reads the commit index first, so the applied index can pass it during the call.
            if committed and applied - committed > BATCH + (header.back - header.call) // APPLY_NS:
                yield (
                    Code.WRONG_STATUS,
                    operation,
                    f"{applied} entries applied and only {committed} committed",
                )
            place = bisect_left(earlier, (header.call,)) if member else 0
            _, was_committed, was_applied = earlier[place - 1] if place else (0, 0, 0)
            if committed and (place := bisect_left(writes, (header.revision + 1,))):
                sent = min(writes[place - 1][1], header.call)
                was_committed = max(was_committed, reached[bisect_left(reached, (sent,), 1) - 1][1])
            for name, now, was in (("commit", committed, was_committed), ("applied", applied, was_applied)):
                if now < was:
                    yield Code.WRONG_STATUS, operation, f"the {name} index {now}, after a status with {was}"
            earlier.append((header.back, highest if committed else 0, applied))


def roles(conditions: Conditions) -> Wrong:
    run = conditions.run
    rebuilds = _rebuilds(run)
    listed = {bisect_left(rebuilds, each.call_time_ns) for each, _ in conditions.listed}
    for operation, _, status in run.answered(STATUS):
        leader, back = status.get("leader", 0), operation.return_time_ns or NEVER
        all_known = listed.issuperset(range(bisect_left(rebuilds, back) + 1))  # a recovery drops members
        unknown = all_known and leader and leader not in conditions.first_seen
        if unknown and not conditions.requested("Cluster/MemberRemove", NEVER, ID=leader):
            yield Code.WRONG_STATUS, operation, f"the leader {leader:x}, which is no member"
        if status.get("isLearner") and not conditions.learner(
            status.get("header", {}).get("member_id", 0), back
        ):
            yield Code.WRONG_STATUS, operation, "isLearner, but it was never added as a learner"
    for operation, member in conditions.listed:
        if member.get("isLearner") and not conditions.learner(number := member.get("ID", 0), NEVER):
            yield (
                Code.WRONG_STATUS,
                operation,
                f"isLearner for {number:x}, which was never added as a learner",
            )

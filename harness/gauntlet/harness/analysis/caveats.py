"""The caveats of a verdict: what it does not cover, and problems of an external cluster that were found
outside the history.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from gauntlet.checkers.environment.effects import OUTSIDE
from gauntlet.harness.errors import counted, printable
from gauntlet.harness.records.external_cluster_status import (
    SLOW_DISK_REMEDY,
    UNSEEN_VOTERS,
    Examination,
    Severity,
    VoterState,
)
from gauntlet.harness.records.schema import FaultRecord, Hashes, Members, RequestedFault


def reservations(
    members: Members, faults: Sequence[FaultRecord], requested: Sequence[RequestedFault] = ()
) -> list[str]:
    """Returns the caveats to append to the verdict line, except those about the faults in `requested`, which
    are reported separately.
    """
    said = list(members.workload.ignored) if members.workload else []
    said += dict.fromkeys(fault.ignored for fault in faults if fault.ignored)
    if members.scenario and members.scenario.left_down:
        said.append(f"left down by the test, and so not examined: {', '.join(members.scenario.left_down)}")
    return [printable(clause) for clause in (*said, *_of_an_external_cluster(members, faults, requested))]


def _of_an_external_cluster(
    members: Members, faults: Sequence[FaultRecord], requested: Sequence[RequestedFault]
) -> list[str]:
    if (examination := members.examination) is None:
        return []
    last = members.last_examination or examination
    warnings = (*examination.problems_of(Severity.WARNING), *last.problems_of(Severity.WARNING))
    said = list(dict.fromkeys(problem.cause for problem in warnings if problem.remedy != SLOW_DISK_REMEDY))
    said += [problem.cause for problem in warnings if problem.remedy == SLOW_DISK_REMEDY][-1:]
    if members.last_examination and last.comparison:
        said += last.comparison.gaps
    could_lose, can_lose = examination.can_lose or 0, last.can_lose
    if can_lose is not None and can_lose < could_lose and not last.voters_that(VoterState.UNSEEN):
        said.append(
            f"the cluster could lose {counted(could_lose, 'voter')} before, and now {can_lose or 'none'}"
        )
    if risky := dict.fromkeys(fault.name for fault in faults if UNSEEN_VOTERS in fault.measured):
        said.append(f"under {', '.join(risky)} the quorum depended on a voter without an endpoint")
    if members.hashes:
        said += _not_compared(last if last.members else examination, members.hashes)
    injected = {fault.name for fault in faults if not (fault.evidence.refused or fault.unplanned)}
    refused = {fault.name: fault.evidence.refused for fault in faults if fault.evidence.refused}
    if injected:  # else the verdict itself is about them
        covered = injected | {request.name for request in requested}
        said += (f"{name} was refused: {why}" for name, why in refused.items() if name not in covered)
    outside = Counter(fault.words for fault in faults if fault.kind == OUTSIDE and not fault.carried)
    if outside:
        listed = (words if times == 1 else f"{words} {times} times" for words, times in outside.items())
        said.append(f"faults from outside the run: {', '.join(listed)}")
    return said


def _not_compared(examination: Examination, hashes: Hashes) -> Iterator[str]:
    if not examination.members:
        if len(hashes.members) < 2:
            yield "no members were compared, and the cluster does not list them"
        return
    others = [examination.name_of(member.id) for member in examination.members if member.id not in hashes.ids]
    if others and len(hashes.ids) < 2:
        yield f"no members were compared: {', '.join(others)} not examined"
    elif others:
        yield f"not examined: {', '.join(others)}"
    if len(hashes.ids) > 1 and hashes.by_keys:
        why = "HashKV needs the role root" if hashes.denied else "their hashes could not be had"
        yield f"members were compared only by the run's keys, because {why}"

"""Which known bugs a cluster has, which requests a run avoids for them, and which findings they explain."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from gauntlet.checkers.codes import Code
from gauntlet.checkers.guarantees import Finding, Known
from gauntlet.harness.known_bugs.table import CUT_LOG, KNOWN_BUGS, KnownBug
from gauntlet.harness.plan import Plan
from google.protobuf.message import Message
from porcupine.history import Operation


def affecting(versions: Iterable[str]) -> list[KnownBug]:
    """Those that at least one of these versions has."""
    there = list(versions)
    return [bug for bug in KNOWN_BUGS if any(map(bug.affects, there))]


def meets(bugs: Iterable[KnownBug]) -> Callable[[str, Message, str], bool]:
    """Would this request of that user ("" is nobody) end or spoil a cluster that has these bugs?"""
    every = [bug.asks for bug in bugs if bug.asks is not None and not bug.of_users]
    of_users = [bug.asks for bug in bugs if bug.asks is not None]

    def meets_one(rpc: str, request: Message, user: str) -> bool:
        return any(asks(rpc, request) for asks in (every if user in ("", "root") else of_users))

    return meets_one


def avoided(plan: Plan, versions: Iterable[str]) -> list[KnownBug]:
    """The bugs of these versions whose requests the run does not send."""
    spoiling = (bug for bug in affecting(versions) if bug.asks is not None)
    if plan.confined:  # the user may do everything that the guard admits, and nothing may harm the cluster
        return [bug for bug in spoiling if not bug.of_users]
    return [bug for bug in spoiling if not plan.strict or bug.reference in plan.avoid]


def failing(case: str, versions: Iterable[str]) -> KnownBug | None:
    """The bug by which one of these versions fails a conformance case."""
    return next((bug for bug in affecting(versions) if case in bug.cases), None)


def recognise(
    bugs: Sequence[KnownBug], faults: Iterable[str] = (), cuts: Sequence[tuple[str, int]] = ()
) -> Known:
    """Gives the reference of the bug that a finding shows, for `Run.known`. faults: those of the run; any
    that made a member stand still is called `pause`. cuts: (member, ns) of each CUT_LOG."""
    injected = set(faults)

    def name(finding: Finding, operations: Sequence[Operation]) -> str | None:
        had = injected | {CUT_LOG for cut in cuts if _may_follow(finding, *cut)}
        for bug in bugs:
            shows = bug.stalled if bug.stalled and "stalled-database" in had else bug.shows
            if shows and (not bug.faults or had.intersection(bug.faults)) and shows(finding, operations):
                return bug.reference
        return None

    return name


def _may_follow(finding: Finding, member: str, at_ns: int) -> bool:
    """From the log that this member cut then. What has no time of its own has to be about the member."""
    if finding.at_ns:
        return finding.at_ns >= at_ns
    if finding.has(Code.MEMBERS_DIFFER):  # they are compared after all faults
        return True
    return finding.part == member and finding.has(Code.CRASH_IN_LOG, Code.MEMBER_NOT_RECOVERED)

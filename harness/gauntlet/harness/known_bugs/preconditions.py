"""What a run must have had before a known bug can explain a finding."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import SECOND, environment
from gauntlet.checkers.environment.effects import NEVER, Effect
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.guarantees import Finding
from gauntlet.checkers.run import Failure, Run
from gauntlet.harness.known_bugs.entry import Occasion
from porcupine.history import Operation

LAG: Final = 2 * SECOND  # by which a leader that serves may be behind in applying entries
AFTERMATH: Final = 10 * SECOND  # in which a revocation that a stalled leader proposed arrives
_OF_TWO_VERSIONS: Final = (
    Code.TERM_WENT_BACK,
    *(
        Code.PHANTOM_EVENT,
        Code.REVISION_SPLIT,
        Code.WRONG_EVENT,
        Code.WATCHERS_DISAGREE,
        Code.LOST_WATCH_EVENT,
    ),
    *(Code.ACKNOWLEDGED_WRITE_MISSING, Code.WRITE_WRONG_METADATA, Code.UNREQUESTED_WRITE),
    *(Code.RANGE_WRONG_FIELD, Code.RANGE_EXTRA_KEY, Code.RANGE_MISSING_KEYS, Code.RANGE_WRONG_COUNT),
)
_WAITING: Final = ("Lock/Lock", "Election/Campaign")


def in_code(_occasion: Occasion) -> bool:
    """For a code that `gauntlet.checkers.known_bugs` gives only where it has found the bug's circumstances."""
    return True


def cut_log(occasion: Occasion) -> bool:
    return _after_a_loss(occasion.finding, occasion.cuts)


def lost_rename(occasion: Occasion) -> bool:
    return _after_a_loss(occasion.finding, occasion.renames)


def _after_a_loss(finding: Finding, losses: Sequence[tuple[str, int]]) -> bool:
    """What has no time of its own has to be about the member that had it."""
    if finding.has(*_OF_TWO_VERSIONS):  # it uses revisions and terms again, and these may name the first use
        return bool(losses)
    if finding.at_ns:
        return any(at_ns <= finding.at_ns for _, at_ns in losses)
    if finding.has(Code.MEMBERS_DIFFER):  # they are compared after all faults
        return bool(losses)
    of_it = any(member == finding.part for member, _ in losses)
    return of_it and finding.has(Code.CRASH_IN_LOG, Code.MEMBER_NOT_RECOVERED)


def of_a_hash(occasion: Occasion) -> bool:
    """The revision that went back is in the response to `Hash`."""
    hashes = (each.id for each, _, _ in occasion.run.answered("Maintenance/Hash"))
    return occasion.finding.operations[-1] in hashes


def leader_lagged(occasion: Occasion) -> bool:
    """The second call came before the leader had had the time to apply the first."""
    first, second = occasion.operations
    if _leader_had_applied(occasion.run, first, second.return_time_ns or NEVER):
        return False
    delays = environment(occasion.run).leader_delays
    return second.call_time_ns < delays.after(first.return_time_ns or 0, LAG)


def _leader_had_applied(run: Run, change: Operation, until: int) -> bool:
    """A leader cannot lag behind a grant or a revocation that it has acknowledged itself."""
    if not (run.knows_members and change.is_ok and isinstance(change.call, c.Grant | c.Revoke)):
        return False
    around, since = environment(run), change.call_time_ns - AFTERMATH
    if around.leadership.changes.touches(since, until) or around.windows(Effect).touches(since, until):
        return False
    leaders = [leader for at, leader in run.leaders if at <= until]
    return leaders[-1:] == [change.tags.get("member")]


def leader_stood_still(occasion: Occasion) -> bool:
    """It was deposed meanwhile, between the first call of the finding and the last."""
    around, until = environment(occasion.run), occasion.finding.at_ns
    since = min((each.call_time_ns for each in occasion.operations), default=until) - AFTERMATH
    return any(
        cause.start <= until
        and since <= cause.end
        and around.leadership.changes.touches(cause.start, cause.served)
        for cause in around.of({Effect.PAUSE, Effect.STALL})
    )


def denied_watch(occasion: Occasion) -> bool:
    """Of the member's own client, which a restart replaces."""
    run, member = occasion.run, occasion.finding.part or ""
    until = occasion.finding.at_ns or NEVER
    restarts = (each for each in environment(run).of({Effect.RESTART}, member) if each.start < until)
    started = max(
        (each.start for each in restarts if each.declared and each.exact and each.member), default=0
    )
    shown = (each.back for each in run.failures if each.member == member and _shows_a_denial(each))
    return any(started < at < until for at in (*shown, *_hidden_denials(run, member)))


def _shows_a_denial(failure: Failure) -> bool:
    """The caller was logged in, so the watch had the credentials of an earlier one. An observer is not told
    why its stream ends."""
    if not failure.tags.get("user"):
        return False
    if failure.rpc == "Election/Observe":
        return failure.code == "OK"
    denied = failure.message.endswith(("user name is empty", "permission denied", "waiting for delete"))
    stale = failure.message.startswith("rpc error") and "auth" in failure.message
    return failure.rpc in _WAITING and (denied or stale)


def _hidden_denials(run: Run, member: str) -> Iterator[int]:
    """The denial that deadlocks the client reaches no caller. It needs the end of a watch from before
    authentication was turned on, and a new one. An observer's first leader does both. Or a waiter leaves
    beside one who is logged in."""

    def calls(*rpcs: str) -> list[Operation]:
        return [each for each in run.history if isinstance(each.call, c.Other) and each.call.rpc in rpcs]

    def back(operation: Operation) -> int:
        return operation.return_time_ns or NEVER

    waiters = [each for each in calls(*_WAITING) if each.tags.get("member") == member]
    observed = [each for each in calls("Election/Observe") if each.tags.get("member") == member]
    disables = [each for each in calls("Auth/AuthDisable") if each.is_ok]
    for on in calls("Auth/AuthEnable"):
        off = min((back(each) for each in disables if each.call_time_ns > on.call_time_ns), default=NEVER)
        earlier = {each.client for each in observed if back(each) < back(on)}
        for each in observed:
            if on.call_time_ns < back(each) < off and (each.client in earlier or not each.tags.get("user")):
                yield back(each)
        for left in (back(each) for each in waiters if each.call_time_ns < back(on) < back(each) < off):
            if any(each.tags.get("user") and each.call_time_ns < left < back(each) for each in waiters):
                yield left

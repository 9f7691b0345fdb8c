"""Detects unexplained liveness failures: stalled watches, lost responses, and needless "unavailable" errors.

No rule goes by the clock alone. Time counts only in the ticks in which the same member promptly answered
other requests, so a slow machine, a pause or a partition adds nothing. Nor does it count while a fault of
clients may hold up a single connection.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Collection, Hashable, Sequence
from typing import Final, cast

from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import DEPOSES, environment
from gauntlet.checkers.environment.effects import ANY, NEVER, Effect
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.etcd.calls import Other, Range, data
from gauntlet.checkers.etcd.watches import Event, Watcher
from gauntlet.checkers.facts import Facts
from gauntlet.checkers.guarantees import Finding, Tally, seconds
from gauntlet.checkers.run import Failure, Fields, Run, error_of
from gauntlet.checkers.service import messages
from gauntlet.checkers.timeline.known import Known, watched_store
from gauntlet.checkers.timeline.writers import observed_writes
from porcupine.history import Operation

TICK: Final = 100_000_000  # ns; a prompt response takes no longer, beside the latency of a distant member
WATCH_TICKS: Final = 25
RESPONSE_TICKS: Final = 10
LOSSES: Final = 3  # of responses: fewer may be chance
APART: Final = 2_000_000_000  # ns between losses that count as several
NEARBY: Final = 3 * TICK
_ALWAYS_SERVED: Final = ("KV/", "Watch/", "Lease/", "Lock/", "Election/")
_WHILE_SERVING: Final = (  # after a deadline that the client chose, or under an alarm
    *("request timed out", "request cancel", "watch cancel"),
    *("database space exceeded", "database is locked", "database table is locked"),
)
_OF_A_HANDOVER: Final = ("raft proposal dropped", "not a primary lessor")  # while reads are served
_STREAMS: Final = ("Watch/Watch", "Lease/LeaseKeepAlive")


class Promptness:
    """Records the short time slices (ticks) in which each member responded promptly, to measure for how long
    it was demonstrably healthy.
    """

    def __init__(self, run: Run) -> None:
        ticks: dict[object, set[int]] = defaultdict(set)
        latency_ms = run.facts.latency_ms if isinstance(run.facts, Facts) else {}
        for each in run.history:
            local = isinstance(each.call, Other) or getattr(each.call, "serializable", False)
            prompt = TICK + latency_ms.get(str(each.tags.get("member")), 0) * 1_000_000
            if each.is_ok and not local and (each.return_time_ns or 0) - each.call_time_ns <= prompt:
                ticks[each.tags.get("member")].add(each.call_time_ns // TICK)
        self._ticks = {}
        self.held: dict[object, Windows] = defaultdict(Windows)
        """Maps each member to the time windows in which a fault may have delayed individual client
        connections.
        """
        for member, its in ticks.items():
            # TCP backs off for as long again as its packets were lost.
            causes = environment(run).of({Effect.CLIENTS}, str(member or ANY))
            held = self.held[member] = Windows(
                Span(each.start, 2 * each.end - each.start, str(each)) for each in causes
            )
            self._ticks[member] = sorted(tick for tick in its if not held.touches(tick * TICK, tick * TICK))

    def between(self, member: object, start_ns: int, end_ns: int) -> int:
        ticks = self._ticks.get(member, ())
        return bisect_left(ticks, end_ns // TICK) - bisect_right(ticks, start_ns // TICK)


def lost_responses(
    run: Run,
    clients: Collection[Hashable],
    prompt: Promptness,
    tally: Tally,
    snapshots: Callable[[str], Sequence[int]] = lambda _member: (),
) -> None:
    """Reports requests that keep timing out while their member promptly responds to others.

    Only reads of one key count, and writes that took effect, since Raft may drop a proposal.

    A member responds to a write when it applies the entry, so it never responds to a write that reaches it in
    a snapshot. `snapshots` returns the times at which a member installed a snapshot.
    """
    interrupted, applied = environment(run).interrupted, observed_writes(run)
    lost: list[Operation] = []
    for each in (each for each in run.history if each.client in clients):
        member, begun = str(each.tags.get("member", ANY)), each.call_time_ns
        back = each.return_time_ns or begun
        excuse = interrupted(member, begun, back)
        may_be_lost = not excuse and error_of(each).get("code") == "DEADLINE_EXCEEDED"
        if may_be_lost and each.id in applied and any(begun <= at <= back for at in snapshots(member)):
            excuse = "a recovery from a snapshot"
        if each.is_ok or _reached_a_member(each):
            tally.saw("responds", excuse=excuse)
        if may_be_lost and not excuse:
            owed = each.id in applied or (isinstance(each.call, Range) and not each.call.end)
            if owed and prompt.between(member, begun, back) >= RESPONSE_TICKS:
                lost.append(each)
    if len({each.call_time_ns // APART for each in lost}) >= LOSSES:
        text = (
            f"{len(lost)} requests got no response, while their member promptly responded to later ones."
            " No election and no fault of that member or its leader explains it."
        )
        tally.fail(Finding.of("responds", Code.RESPONSES_LOST, text, *lost[:LOSSES], brief=text[:-1]), *lost)


def _reached_a_member(operation: Operation) -> bool:
    """Returns False if the call was never sent because the client had no connection, and True otherwise."""
    return not str(error_of(operation).get("message")).startswith("failed to connect")


def needless_unavailability(run: Run, prompt: Promptness, tally: Tally) -> None:
    """Reports calls that were rejected at once, and streams that were ended, as unavailable by a healthy
    member.

    A member counts as healthy if it served other requests within `NEARBY` before and after. Losing a leader
    takes longer than that.
    """
    interrupted, handovers = environment(run).interrupted, _handovers(run)
    needless = [
        each
        for each in run.failures
        if each.rpc.startswith(_ALWAYS_SERVED) and _claims_unavailability(each, handovers)
        if each.rpc in _STREAMS or each.back - each.called <= TICK
        if not interrupted(each.member, each.called - NEARBY, each.back + NEARBY)
        if prompt.between(each.member, each.back - NEARBY, each.back)
        if prompt.between(each.member, each.back, each.back + NEARBY)
    ]
    if len({each.back // APART for each in needless}) >= LOSSES:
        first = needless[0]
        brief = f"{first.member} failed {first.rpc} with {first.message[:200]!r} while it was healthy"
        text = (
            f"{brief}. {len(needless)} requests failed like this, although their member promptly served"
            " others just before and after. No election or fault of that member or its leader explains it."
        )
        tally.fail(
            Finding("responds", Code.ERROR_WITHOUT_CAUSE, text, (), [first.id], first.back, brief=brief)
        )


def _handovers(run: Run) -> Windows:
    """Returns the time windows in which leadership may have been transferred or taken over.

    Raft drops proposals during a transfer, and aborts it after an election timeout. A leader that is stopping
    starts a transfer without any request.
    """
    around = environment(run)
    if not run.private or around.settings.election_ms is None:
        return Windows([Span(0, NEVER)])
    requests = (
        Span(operation.call_time_ns, operation.return_time_ns or NEVER)
        for operation in run.history
        if isinstance(operation.call, Other) and operation.call.rpc == "Maintenance/MoveLeader"
    )
    spans = (*requests, *around.leadership.elections, *around.windows(DEPOSES | {Effect.UNDECLARED}).spans)
    given_up = 2 * around.settings.election_ms * 1_000_000
    return Windows(Span(start, around.leader_delays.after(end, given_up)) for start, end, _ in spans)


def _claims_unavailability(failure: Failure, handovers: Windows) -> bool:
    if failure.tags.get("gateway") or failure.tags.get("hurried") or messages.is_a_lack(failure):
        return False
    if messages.text_of(failure) in _OF_A_HANDOVER and handovers.touches(failure.called, failure.back):
        return False
    claimed = messages.is_transient(failure) and messages.is_of_a_member(failure)
    return claimed and not messages.text_of(failure).startswith(_WHILE_SERVING)


def stalled_watches(run: Run, clients: Collection[Hashable], prompt: Promptness, tally: Tally) -> None:
    """Reports watches that stayed open but stopped receiving events while their member kept responding.

    Only watches of `clients`, which read their streams without delay, are judged. An event is due once the
    member has sent it to any watcher.
    """
    sent: dict[str, dict[Event, int]] = defaultdict(dict)  # member -> event -> when it was first received
    of_client: dict[Hashable, list[Watcher]] = defaultdict(list)
    for watcher in run.watches:
        first = sent[watcher.member]
        of_client[watcher.client].append(watcher)
        for delivery in watcher.deliveries:
            for event in delivery.events:
                first[event] = min(delivery.at_ns, first.get(event, delivery.at_ns))
    ordered = {member: sorted(events, key=_revision) for member, events in sent.items()}
    for watcher in run.watches:
        if watcher.client not in clients or (silence := _last_silence(watcher)) is None:
            continue
        member, (revision, since, until) = watcher.member, silence
        # A machine that loses power resets no connection, so a stream can outlast its server unnoticed.
        restarts = environment(run).windows({Effect.RESTART}, member)
        excuse = restarts.cause(since, until) or prompt.held[member].cause(since, until)
        tally.saw("delivers", excuse=excuse)
        until = min([until, *(span.start for span in restarts.spans if span.end >= since)])
        if prompt.between(member, since, until) < WATCH_TICKS:
            continue
        later = ordered[member][bisect_left(ordered[member], revision, key=_revision) :]
        if (owed := next(filter(watcher.request.wants, later), None)) is None:
            continue
        since = max(since, sent[member][owed], _backlog(of_client[watcher.client], sent[member], until))
        if prompt.between(member, since, until) >= WATCH_TICKS:
            text = (
                f"{watcher} stayed open until {seconds(until)} and never received {owed}. {member} had sent"
                f" that event to another watcher at {seconds(sent[member][owed])}, and kept responding."
            )
            tally.fail(Finding("delivers", Code.WATCH_STALLED, text, at_ns=until, part=watcher.name))


def stalled_observers(run: Run, clients: Collection[Hashable], prompt: Promptness, tally: Tally) -> None:
    """Reports election Observe streams that stayed open but received nothing more, although the leader
    changed and their member kept responding.
    """
    own = set(map(str, clients))
    for last in (each for each in run.history if "open_until" in each.tags):
        member, since = str(last.tags.get("member")), last.call_time_ns
        until = cast(int, last.tags["open_until"])
        if str(last.client).partition("/")[0] not in own or (known := watched_store(run)) is None:
            continue
        restarts = environment(run).windows({Effect.RESTART}, member)
        tally.saw("delivers", excuse=restarts.cause(since, until) or prompt.held[member].cause(since, until))
        until = min([until, *(span.start for span in restarts.spans if span.end >= since)])
        middle = (since + until) // 2
        if until <= since or not (news := _news(last, known, middle)):
            continue
        if min(prompt.between(member, news, middle), prompt.between(member, middle, until)) >= WATCH_TICKS:
            text = (
                f"An observer on {member} stayed open until {seconds(until)}, and was shown nothing after"
                f" {seconds(since)}, although the leader had changed by {seconds(news)} and {member} kept"
                " responding."
            )
            tally.fail(Finding("delivers", Code.OBSERVER_STALLED, text, (), [last.id], middle, member))


def _news(last: Operation, known: Known, moment: int) -> int:
    """Returns the time from which an election's Observe stream should have sent another message after `last`.

    That is when the leader key in `last` was seen to have changed, according to `known`, the store's
    reconstructed contents. Returns 0 if it is not known to have changed by `moment`, or if the election had
    no leader at `moment`.
    """
    call, response = cast(Other, last.call), cast(Fields, last.response)
    key, made = data(response.get("kv", {}).get("key", "")), response.get("kv", {}).get("mod_revision", 0)
    name, revision = data(call.request.get("name", "")), known.shown.reached(moment)
    if not (
        known.tells(made, key)
        and known.tells(revision, key)
        and known.store.range(name + b"/", name + b"0", revision)
    ):
        return 0
    first = 0
    while (revision := known.store.changed(key, revision) or 0) > made:
        first, revision = revision, revision - 1
    shown = known.shown.first(first) if first else None
    return max(shown[0], last.call_time_ns) if shown else 0


def _revision(event: Event) -> int:
    return event.mod_revision


def _last_silence(watcher: Watcher) -> tuple[int, int, int] | None:
    """Describes the wait between a watch's last message and its end, as (first revision still awaited, start
    time, end time). Returns None if there is no such wait to judge.
    """
    revision, since = watcher.request.start_revision, 0
    for each in watcher.deliveries if not watcher.request.from_negative else ():
        if each.kind in ("closed", "error", "canceled"):
            return (revision, since, min(each.at_ns, watcher.left_ns or each.at_ns)) if since else None
        if each.kind != "created" or not revision:
            revision = max(revision, 1 + (each.events[-1].mod_revision if each.events else each.revision))
        since = each.at_ns
    return None


def _backlog(watchers: Sequence[Watcher], sent: dict[Event, int], until: int) -> int:
    """Returns when these watchers' connection was last seen working off a backlog, up to `until`, or 0 if
    never.

    Newer events may have been queued behind it, so their delay is no stall. A backlog shows as an event that
    arrives well after its time in `sent`, when any watcher of the member first received it.
    """
    deliveries = (each for watcher in watchers for each in watcher.deliveries if each.events)
    late = (each.at_ns for each in deliveries if each.at_ns - sent.get(each.events[0], 0) > 5 * TICK)
    return max((at for at in late if at <= until), default=0)

"""Finds changes in watched key ranges that an application process missed or learned of late.

A *view* is what one process watches with the same range and filters. It begins with the list before its first
watch, or else with that watch. A restarted process starts afresh.

Rules:
1. A process learns of a change by its event on any watch, or by reading the key. What the store claimed to
   have delivered, by a later event or a progress notification, counts too: a lost event is the store's fault.
2. A change is skipped once a watch of the view starts after it, and no other still waits for it. Never to
   learn of it is a violation, or a note where a correct application could have sent the same requests.
3. To learn of a skipped change only by luck, from the list before a later watch, is a note. The list that
   the fault `hold-watch` forces at the end of a run does not count, or it would excuse every earlier gap.
4. To learn of a change only after a long delay is a note. Time counts while the process could reach a quorum
   and has not ended its watch.
"""

from __future__ import annotations

from bisect import bisect_right
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property
from itertools import accumulate
from typing import Final, NamedTuple

from gauntlet.checkers.application.knowledge import Change, Knowledge, Read, Watch
from gauntlet.checkers.application.traffic import Traffic
from gauntlet.checkers.codes import Code
from gauntlet.checkers.environment.description import SECOND, environment
from gauntlet.checkers.environment.effects import Effect
from gauntlet.checkers.environment.outages import unnoticed_silences
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.etcd.watches import Watcher, order
from gauntlet.checkers.etcd.words import text
from gauntlet.checkers.guarantees import Finding, Tally, active, listed, seconds
from gauntlet.checkers.run import Process
from gauntlet.checkers.timeline.known import NEVER

GUARANTEE: Final = "resumed"
HOLD_WATCH: Final = "hold-watch"
LIST_NS: Final = 2 * SECOND  # for a process that watches first to send its list request
LATE_NS: Final = 10 * SECOND  # etcd takes about half of that to cancel a watch that requires a leader
UNRELATED_NS: Final = 60 * SECOND  # after so long without an attempt, a watch may have another purpose
FIX: Final = (
    "Usual fix: resume from the revision after the last event received. If that revision is compacted, list"
    " the keys again and watch from the revision after the list's."
)
_FIX_AFTER_LIST: Final = "Usual fix: watch from the revision after the one in the list's header."
_MAY_BE_SEVERAL: Final = (
    "These may be different clients of the test: name each with endpoints_of() to have it judged."
)
_WHY_LATE: Final = {
    Code.SILENT_CONNECTION_KEPT: "Its connection had gone silent, as when a host dies, and it did not notice."
    " Usual fix: turn on keep-alive pings (clientv3: DialKeepAliveTime), or give the watch a timeout.",
    Code.CUT_OFF_MEMBER_WATCHED: "Its watch stayed on a member that was cut off. Usual fix: require a leader"
    " (clientv3: WithRequireLeader), and watch on another member when that fails.",
    Code.CHANGE_LEARNED_LATE: "If that is too long, use all endpoints, and shorten pings and back-offs.",
}


class UnnamedClients:
    """Marks a finding that a watch skipped changes as uncertain, because the test did not name its clients.

    Such clients cannot be told apart. One watch ending and a later one starting further on is a violation
    only if both belong to the same client.
    """


class _Delay(NamedTuple):
    """The time from `since_ns` to `until_ns` during which a process had not yet learned of `change`.

    `counted_ns` is the part for which the process itself is responsible.
    """

    counted_ns: int
    since_ns: int
    until_ns: int
    change: Change


def stale_views(traffic: Traffic, tally: Tally) -> Iterator[Finding]:
    """Yields a violation for each watch of the application that skipped changes.

    Counts, notes and undecidable cases are recorded in `tally`, with a note on the longest delay of each
    cause.
    """
    delays: list[Finding] = []
    for view in _views(traffic):
        yield from view.gaps(tally)
        delays += view.delays()
    longest = {note.code: note for note in sorted(delays, key=lambda note: note.late_ns)}
    for note in _kept_connections(traffic):
        longest.setdefault(note.code, note)
    for note in longest.values():
        tally.remark(note)


def _views(traffic: Traffic) -> Iterator[_View]:
    changes: dict[bytes, list[Change]] = defaultdict(list)
    for revision, changed in traffic.store.changes.items():
        for key, kv in changed:
            changes[key].append(Change(revision, key, kv is None))
    watchers: dict[Process, list[Watcher]] = defaultdict(list)
    for watcher in sorted(traffic.run.watches, key=lambda watcher: watcher.call_ns):
        if (process := traffic.process(watcher.client)) is not None:
            watchers[process].append(watcher)
    for process, own in watchers.items():
        knowledge = Knowledge(traffic, process, own)
        by_range = defaultdict(list)
        for watch in knowledge.watches:
            request = watch.watcher.request
            by_range[request.key, request.range_end, request.noput, request.nodelete].append(watch)
        for attempts in by_range.values():
            if any(watch.created_ns < NEVER for watch in attempts):
                yield _View(knowledge, attempts, changes)


def _kept_connections(traffic: Traffic) -> Iterator[Finding]:
    """Yields a note for each connection that went silent without the application noticing.

    This applies even if no watched key changed meanwhile.
    """
    code = Code.SILENT_CONNECTION_KEPT
    for name in sorted({process.name for process in traffic.run.processes.values()}):
        for start, end, _ in unnoticed_silences(traffic.run, name):
            brief = f"{name} waited for {(end - start) / SECOND:.0f} s, while new connections worked"
            yield Finding(GUARANTEE, code, f"{brief}. {_WHY_LATE[code]}", at_ns=start, brief=brief)


class _View:
    """One process's successive watches of the same range and filters, analyzed for missed and late changes.

    `attempts` are all those watches in order, and `watches` the ones that the store accepted.
    """

    def __init__(
        self, knowledge: Knowledge, attempts: Sequence[Watch], changes: Mapping[bytes, Sequence[Change]]
    ) -> None:
        self.knowledge, self.traffic, self.attempts = knowledge, knowledge.traffic, attempts
        self.watches = [watch for watch in attempts if watch.created_ns < NEVER]
        # These two hold, for each place in `watches`, the greatest start so far, and the furthest before it.
        self._starts = list(accumulate((watch.start for watch in self.watches), max))
        self._furthest: list[Watch | None] = [None, *accumulate(self.watches, _further)]
        self._skipped: dict[int, list[Change]] = defaultdict(list)  # by the place of the watch that did it
        self._delays: list[_Delay] = []
        for change in sorted(self._owed(changes)):
            self._follow(change)

    def _owed(self, changes: Mapping[bytes, Sequence[Change]]) -> Iterator[Change]:
        first = self.watches[0]
        request = first.watcher.request
        for key in self.traffic.store.keys(order(request.key), order(request.range_end)):
            read = self._last_list(key, first)
            known = min(first.start - 1, read.revision if read else NEVER)
            of_key = changes.get(key, ())
            since = bisect_right(of_key, known, key=lambda change: change.revision)
            yield from filter(first.wants, of_key[since:])

    def _keeps_values(self, key: bytes) -> bool:
        """Returns whether the process listed a range containing `key`, with values, before its first
        watch.
        """
        read = self.knowledge.last_list(key, self.watches[0].call_ns, with_values=True)
        return bool(read and read.end)

    def _last_list(self, key: bytes, watch: Watch) -> Read | None:
        return self.knowledge.last_list(key, watch.call_ns, self._keeps_values(key))

    def _first_read(self, change: Change) -> Read | None:
        return self.knowledge.first_read(change, self._keeps_values(change.key))

    def _forced_from_ns(self, watch: Watch) -> int:
        """Returns the time from which the application's reads no longer make up for changes that `watch`
        skipped.

        That is when the first `hold-watch` fault after the watch's creation began, since that fault forces
        the process to read its keys again. The result is NEVER if there is no such fault, or if the process
        polls anyway.
        """
        if self._polls:
            return NEVER
        starts = (fault["start_ns"] for fault in self.traffic.run.faults if fault.get("name") == HOLD_WATCH)
        return min((start for start in starts if start > watch.created_ns + LIST_NS), default=NEVER)

    def _follow(self, change: Change) -> None:
        """Finds out when the process learned of the change, and records it if that is late or never."""
        since = max(self.traffic.seen_ns(change.revision), self.watches[0].call_ns)
        learned = self.knowledge.event_ns(change)
        if learned - since <= LATE_NS:
            return
        read = self._first_read(change)
        if learned == NEVER:
            place = bisect_right(self._starts, change.revision)
            if (furthest := self._furthest[place]) and furthest.reached >= change.revision:
                return
            if place < len(self.watches) and not (
                read and read.call_ns <= self.watches[place].created_ns + LIST_NS
            ):
                if not self._is_skipped(change, self.watches[place]):
                    return
                self._skipped[place].append(change)
                if not (read and self._polls):
                    return  # `gaps` reports it
        until = min(learned, read.return_ns if read else NEVER, self._end_ns)
        if until - since > LATE_NS:
            counted = until - since - self._excused.within(since, until)
            if counted > LATE_NS and not self.knowledge.wrote(change.revision):
                self._delays.append(_Delay(counted, since, until, change))

    def _is_skipped(self, change: Change, new: Watch) -> bool:
        run, request, wrote = self.traffic.run, new.watcher.request, self.knowledge.wrote
        if new.call_ns < run.begin_ns or new.created_ns + LIST_NS > run.end_ns:
            return False  # the list may be in another epoch
        if new is self.watches[0] and self._is_own(change):
            return False
        # The response to a write gives a revision to watch from, as a read does.
        follows_its_write = request.start_revision and (wrote(new.start - 1) or wrote(new.start))
        if follows_its_write and (not request.range_end or wrote(change.revision)):
            return False
        return not any(
            0 < other.start <= change.revision and other.ended_ns > new.call_ns and other.wants(change)
            for other in self.knowledge.watches
        )

    def _is_own(self, change: Change) -> bool:
        """Returns whether the application process needs no watch event for `change`, being responsible for
        it.

        That is so if it made the change, overwrote it before watching, or wrote the leased key that the
        change deletes.
        """
        store, wrote = self.traffic.store, self.knowledge.wrote
        if wrote(change.revision) or wrote(store.changed(change.key, self.watches[0].start - 1) or 0):
            return True
        before = store.get(change.key, change.revision - 1)
        return bool(change.deleted and before and before.lease and wrote(before.mod_revision or 0))

    @cached_property
    def _end_ns(self) -> int:
        """The time at which the application process stopped watching this key range, or else the run ended.

        Whether the process watches again after that is left to the check of its recovery.
        """
        last_call = self.traffic.known.shown.last_without(NEVER)
        responses = (delivery.at_ns for watch in self.attempts for delivery in watch.watcher.deliveries[-1:])
        return min(self._open.ends[-1], max(last_call, *responses))

    @cached_property
    def _open(self) -> Windows:
        return Windows(Span(watch.call_ns, watch.ended_ns) for watch in self.attempts)

    @cached_property
    def _excused(self) -> Windows:
        """The time windows that do not count when measuring how late an application process learned of a
        change.

        In them it could not reach a quorum, or had no watch by its own choice.
        """
        broken = {watch.ended_ns for watch in self.attempts if watch.is_broken}
        pauses = map(Span, self._open.ends, self._open.starts[1:], strict=False)
        chosen = (pause for pause in pauses if pause.start not in broken)
        return Windows([*self.knowledge.unreachable.spans, *chosen])

    @cached_property
    def _polls(self) -> bool:
        """Whether the process keeps listing the range while it watches, as when it uses events only as a
        signal.
        """
        reads = self.knowledge.reads_of(order(self.watches[0].watcher.request.key))
        return sum(read.is_list and self._open.touches(read.call_ns, read.call_ns) for read in reads) > 1

    def delays(self) -> Iterator[Finding]:
        """Yields a note on the longest delay with which the process learned of a change, for each cause of
        delay.
        """
        name = self.knowledge.process.name
        for code, delay in {self._cause(delay): delay for delay in sorted(self._delays)}.items():
            counted, since, until, (revision, key, _) = delay
            brief = f"{name} was stale for {counted / SECOND:.0f} s while a quorum served"
            story = (
                f"{brief}: it lacked the change of {text(key)} at revision {revision} from {seconds(since)}"
                f" to {seconds(until)}. {_WHY_LATE[code]}"
            )
            at_ns = (since + until) // 2
            yield Finding(
                GUARANTEE, code, story, at_ns=at_ns, revision=revision, late_ns=counted, brief=brief
            )

    def _cause(self, delay: _Delay) -> Code:
        """Returns the code of the cause, such as a silent connection, that explains most of `delay`."""
        for code, windows in self._causes.items():
            if 2 * windows.within(delay.since_ns, delay.until_ns) > delay.counted_ns:
                return code
        return Code.CHANGE_LEARNED_LATE

    @cached_property
    def _causes(self) -> dict[Code, Windows]:
        run = self.traffic.run
        cut_off = (
            Span(max(cut.start, watch.created_ns), min(cut.served, watch.ended_ns))
            for watch in self.watches
            for cut in environment(run).of({Effect.PARTITION}, watch.watcher.member)
        )
        return {
            Code.SILENT_CONNECTION_KEPT: Windows(unnoticed_silences(run, self.knowledge.process.name)),
            Code.CUT_OFF_MEMBER_WATCHED: Windows(span for span in cut_off if span.start < span.end),
        }

    def gaps(self, tally: Tally) -> Iterator[Finding]:
        """Yields a violation for each watch that the application restarted at too late a revision, missing
        changes.

        A gap that a correct application could also have is only noted in `tally`.
        """
        tally.saw(GUARANTEE, sum(watch.call_ns >= self.traffic.run.begin_ns for watch in self.watches))
        noted = set()
        for place, skipped in self._skipped.items():
            old, new = self._furthest[place], self.watches[place]
            forced = self._forced_from_ns(new)
            never = [change for change in skipped if not _is_before(self._first_read(change), forced)]
            if self._polls and not never:
                continue
            if excuse := self._excuse(old, new, never):
                if excuse not in noted:
                    tally.remark(self._finding(old, new, never or skipped, excuse))
                noted.add(excuse)
            elif self.traffic.is_unnamed(self.knowledge.process):
                yield replace(self._finding(old, new, never, _MAY_BE_SEVERAL), evidence=UnnamedClients())
            elif self.traffic.known.tells(never[0].revision):
                yield self._finding(old, new, never)
            else:
                tally.doubt(GUARANTEE, f"a watch skipped revision {never[0].revision}, which is not known")

    @cached_property
    def _skips_by_choice(self) -> bool:
        """Whether the process skipped changes even with no fault active.

        That is, it ended a watch itself and then watched the range again without a start revision.
        """
        return any(
            not (old.is_broken or new.watcher.request.start_revision)
            and not active(self.traffic.run.faults, old.ended_ns, new.created_ns)
            for old, new in ((self._furthest[place], self.watches[place]) for place in self._skipped)
            if old
        )

    def _excuse(self, old: Watch | None, new: Watch, never: Sequence[Change]) -> str:
        """Returns why the application may be correct although its watch `new` skipped changes, or "".

        `old` is the preceding watch, and `never` are the skipped changes that the process never learned of.
        """
        if self._skips_by_choice:
            return "It skips changes of these keys without any fault too."
        if old and not old.is_broken:
            return "It ended the first watch itself, so the two may be unrelated."
        keys, forced = {change.key for change in never}, self._forced_from_ns(new)
        if never and all(_is_before(self.knowledge.first_read(change), forced) for change in never):
            return "It asked for a count, the names or a few of these keys, which may not have been enough."
        if all(
            any(new.call_ns < read.call_ns < forced for read in self.knowledge.reads_of(key)) for key in keys
        ):
            return "It asked for these keys later, and its view was stale until then."
        read = self._last_list(never[0].key, new)
        ends = [watch.ended_ns for watch in self.attempts if watch.ended_ns <= new.call_ns]
        last = max([read.return_ns if read else 0, *ends])
        if new.call_ns - last - self.knowledge.unreachable.within(last, new.call_ns) > UNRELATED_NS:
            return "The two are far apart, so they may be unrelated."
        if not old and read and new.watcher.request.range_end and not read.end:
            return "It read single keys, and may keep no copy of the range."
        if (
            not old
            and read
            and (not read.has_values or (read.more and not self.knowledge.is_continued(read)))
        ):
            return "It read only names or a first page, and may keep no copy of the range."
        if not (old or self.attempts[-1].is_broken) and self.knowledge.called_after(self._end_ns + LIST_NS):
            return "It went on without the watch, and may have waited for the next change only."
        if not self._carried_on(old, new, never[0].key):
            return "It may have stopped before it could list the keys again."
        return ""

    def _carried_on(self, old: Watch | None, new: Watch, key: bytes) -> bool:
        """Returns whether the process ran long enough after opening the watch `new` to have listed `key`
        again.
        """
        if self._polls and self._end_ns < new.created_ns + LATE_NS:
            return False
        deadline = new.created_ns + LIST_NS
        if self.knowledge.called_after(deadline):
            return True
        reads = self.knowledge.reads_of(key)
        if old and any(old.call_ns < read.call_ns < old.ended_ns for read in reads):
            return False  # it watches first and lists then, and a paused process still receives events
        return new.reached >= new.start or new.ended_ns > deadline

    def _finding(self, old: Watch | None, new: Watch, missed: Sequence[Change], excuse: str = "") -> Finding:
        name, first, count = self.knowledge.process.name, missed[0], len(missed)
        read = self._last_list(first.key, new)
        if old and not (read and read.revision >= old.reached and read.call_ns > old.ended_ns):
            reason = old.end and ("compacted" if old.end.compact_revision else old.end.reason)
            brief, fix = f"{name} resumed a watch at revision {new.start} instead of {old.reached + 1}", FIX
            before = (
                f"{name} watched {old.watcher.request} on {old.watcher.member} and got as far as revision"
                f" {old.reached}. That watch ended at {seconds(old.ended_ns)} ({reason or 'closed'})."
                f" At {seconds(new.call_ns)} it watched again"
            )
        else:
            assert read is not None
            brief = f"{name} listed keys at revision {read.revision}, watched them from {new.start}"
            fix = _FIX_AFTER_LIST
            before = (
                f"{name} listed keys at revision {read.revision}. At {seconds(new.call_ns)} it watched"
                f" {new.watcher.request}"
            )
        start = "from" if new.watcher.request.start_revision else "without a start revision, and so from"
        changes = listed(f"{text(change.key)} at revision {change.revision}" for change in missed)
        story = f"{before} on {new.watcher.member}, {start} revision {new.start}. It missed {changes}."
        return Finding(
            GUARANTEE,
            Code.WATCH_RESUMED_WITH_GAP,
            " ".join(filter(None, (story, excuse, fix))),
            [{"watcher": watch.watcher.name, "line": watch.watcher.line} for watch in (old, new) if watch],
            [author.id for author in self.traffic.authors[first.revision][-1:]],
            new.created_ns,
            revision=first.revision,
            brief=f"{brief}, and missed {count} change{'s' if count > 1 else ''}",
        )


def _is_before(read: Read | None, moment: int) -> bool:
    return read is not None and read.call_ns < moment


def _further(one: Watch, later: Watch) -> Watch:
    return later if later.reached >= one.reached else one

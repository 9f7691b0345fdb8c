"""Watches that a process resumed past changes which it never learned of.

The protocol does not say which watch continues which. Among the watches of one process with the same range
and filters, a new one counts as continuing the one that got furthest, if that has ended. A restarted process
starts afresh. What the store claimed to have delivered, by a later event or a progress notification, counts
as delivered: lost events are the store's.

A change between the two watches is missed unless the process got it on any other watch, or read the key
again, before the new watch or just after it. A gap is only a note where a correct application could have
sent the same requests.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from functools import cached_property
from typing import Any, Final, NamedTuple

from gauntlet.checkers.application.traffic import Traffic
from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import within
from gauntlet.checkers.etcd.watches import Delivery, Watcher, order, span, text_of
from gauntlet.checkers.etcd.words import text
from gauntlet.checkers.guarantees import Finding, Tally, active, listed, seconds
from gauntlet.checkers.run import Process
from gauntlet.checkers.timeline.known import NEVER
from porcupine.history import Operation

GUARANTEE: Final = "resumed"
LIST_NS: Final = 2 * 10**9  # for a process that watches first to send its list request
UNRELATED_NS: Final = 60 * 10**9  # after so long without an attempt, a watch may have another purpose
FIX: Final = (
    "Usual fix: resume from the revision after the last event received. If that revision is compacted, list"
    " the keys again and watch from the revision after the list's."
)
_BY_CHOICE: Final = "It skips changes of these keys without any fault too."


class _Watch(NamedTuple):
    """A watch that the store accepted. It delivered the revisions from `start` to `reached`."""

    watcher: Watcher
    start: int
    reached: int
    created_ns: int
    end: Delivery | None


class _Read(NamedTuple):
    """A process learned the state of these keys at `revision`, which is 0 if it only tried to."""

    key: bytes
    end: bytes
    revision: int
    call_ns: int


class _Change(NamedTuple):
    key: bytes
    revision: int


def watch_gaps(traffic: Traffic, tally: Tally) -> Iterator[Finding]:
    """The violations. Counts, notes and doubts go to the tally."""
    watchers: dict[Process, list[Watcher]] = defaultdict(list)
    for watcher in sorted(traffic.run.watches, key=lambda each: each.call_ns):
        if (process := traffic.process(watcher.client)) is not None:
            watchers[process].append(watcher)
    for process, own in watchers.items():
        yield from _Observer(traffic, process, own).gaps(tally)


class _Observer:
    """What one process learned of the store."""

    def __init__(self, traffic: Traffic, process: Process, watchers: list[Watcher]) -> None:
        self.traffic = traffic
        self.process = process
        self.watchers = watchers
        self.calls = traffic.calls.get(process, [])

    def gaps(self, tally: Tally) -> Iterator[Finding]:
        """Compares each watch with the one that it continues."""
        gaps = []
        furthest: dict[object, _Watch] = {}
        for new in filter(None, map(_accepted, self.watchers)):
            old = furthest.setdefault(_subject(new.watcher), new)
            if new.reached >= old.reached:
                furthest[_subject(new.watcher)] = new
            if old is new or _ended_ns(old.watcher) > new.watcher.call_ns or self._at_a_border(new):
                continue
            tally.saw(GUARANTEE)
            if missed := self._missed(old, new):
                gaps.append((old, new, missed))
        skipping = {_subject(new.watcher) for old, new, _ in gaps if self._skips_by_choice(old, new)}
        noted = set()
        for old, new, missed in gaps:
            subject = _subject(new.watcher)
            if excuse := _BY_CHOICE if subject in skipping else self._excuse(old, new, missed):
                if (subject, excuse) not in noted:
                    tally.remark(self._finding(old, new, missed, f"{excuse} {FIX}"))
                noted.add((subject, excuse))
            elif self.traffic.known.tells(missed[0].revision):
                yield self._finding(old, new, missed, FIX)
            else:
                tally.doubt(GUARANTEE, f"a watch skipped revision {missed[0].revision}, which is not known")

    def _skips_by_choice(self, old: _Watch, new: _Watch) -> bool:
        """Did it leave a watch with no fault in force, and take the range up again from then on?"""
        calm = not active(self.traffic.run.faults, _ended_ns(old.watcher), new.created_ns)
        return calm and _left(old) and not new.watcher.request.start_revision

    def _at_a_border(self, new: _Watch) -> bool:
        """Is its start, or the list that may follow it, in another epoch?"""
        run = self.traffic.run
        return new.watcher.call_ns < run.begin_ns or new.created_ns + LIST_NS > run.end_ns

    @cached_property
    def _delivered(self) -> set[_Change]:
        deliveries = (each for watcher in self.watchers for each in watcher.deliveries)
        return {_Change(order(event.key), event.mod_revision) for each in deliveries for event in each.events}

    @cached_property
    def _reads(self) -> dict[tuple[bytes, bytes], list[_Read]]:
        found = defaultdict(list)
        for each in self.calls:
            for read in _reads(each, each.call, each.response):
                found[read.key, read.end].append(read)
        return found

    @cached_property
    def _ranges(self) -> list[tuple[bytes, bytes]]:
        return [(key, end) for key, end in self._reads if end]

    def _reads_of(self, key: bytes) -> Iterator[_Read]:
        for keys in ((key, b""), *(each for each in self._ranges if within(key, *each))):
            yield from self._reads.get(keys, ())

    def _missed(self, old: _Watch, new: _Watch) -> list[_Change]:
        store, request = self.traffic.store, new.watcher.request
        skipped = (
            (_Change(key, revision), kv is None)
            for revision in range(max(old.reached, store.first) + 1, min(new.start, store.last + 1))
            for key, kv in store.changes.get(revision, ())
            if _wants(new.watcher, key, kv is None)
        )
        # The response to a write gives a revision to watch from, as a read does.
        own_writes = request.start_revision and (self._wrote(new.start - 1) or self._wrote(new.start))
        return [
            change
            for change, deleted in skipped
            if change not in self._delivered
            and not self._read_again(change, new.created_ns + LIST_NS)
            and not (own_writes and (not request.range_end or self._wrote(change.revision)))
            and not self._awaited(change, deleted, new.watcher.call_ns)
        ]

    @cached_property
    def _lifetimes(self) -> list[tuple[int, int, Watcher]]:
        """Of each watcher: when it ended, and its first revision (0 if it never got one)."""
        return [
            (
                _ended_ns(each),
                watch.start if (watch := _accepted(each)) else each.request.start_revision,
                each,
            )
            for each in self.watchers
        ]

    def _awaited(self, change: _Change, deleted: bool, at_ns: int) -> bool:
        """Was the process, at that time or later, still waiting for the change on some watch?"""
        return any(
            _wants(watcher, change.key, deleted)
            for ended, start, watcher in self._lifetimes
            if ended > at_ns and 0 < start <= change.revision
        )

    def _wrote(self, revision: int) -> bool:
        authors = self.traffic.authors.get(revision, ())
        return any(self.traffic.process(each.client) == self.process for each in authors)

    def _read_again(self, change: _Change, until_ns: int) -> bool:
        reads = self._reads_of(change.key)
        return any(read.revision >= change.revision and read.call_ns <= until_ns for read in reads)

    def _excuse(self, old: _Watch, new: _Watch, missed: list[_Change]) -> str:
        """Why the application may be correct anyway; empty if it is not."""
        if _left(old):
            return "It ended the first watch itself, so the two may be unrelated."
        asked_ns = new.watcher.call_ns
        recent = (each for ended, _, each in self._lifetimes if 0 <= asked_ns - ended <= UNRELATED_NS)
        if _subject(new.watcher) not in map(_subject, recent):
            return "The two watches are far apart, so they may be unrelated."
        keys = {change.key for change in missed}
        if all(any(read.call_ns > asked_ns for read in self._reads_of(key)) for key in keys):
            return "It asked for these keys later, and its view was stale until then."
        if not self._carried_on(old, new, missed[0].key):
            return "It may have stopped before it could list the keys again."
        return ""

    def _carried_on(self, old: _Watch, new: _Watch, key: bytes) -> bool:
        """Did the process use the new watch, and not just stop on its way to a list?"""
        deadline = new.created_ns + LIST_NS
        if self.calls and self.calls[-1].call_time_ns > deadline:
            return True
        if any(old.watcher.call_ns < read.call_ns < _ended_ns(old.watcher) for read in self._reads_of(key)):
            return False  # it watches first and lists then, and a paused process still receives events
        return new.reached >= new.start or _ended_ns(new.watcher) > deadline

    def _finding(self, old: _Watch, new: _Watch, missed: list[_Change], advice: str) -> Finding:
        name, first, count = self.process.name, missed[0], len(missed)
        changes = listed(f"{text(each.key)} at revision {each.revision}" for each in missed)
        reason = old.end and ("compacted" if old.end.compact_revision else old.end.reason)
        start = "from" if new.watcher.request.start_revision else "without a start revision, and so from"
        story = (
            f"{name} watched {old.watcher.request} on {old.watcher.member} and got as far as revision"
            f" {old.reached}. That watch ended at {seconds(_ended_ns(old.watcher))} ({reason or 'closed'})."
            f" At {seconds(new.watcher.call_ns)} it watched again on {new.watcher.member}, {start} revision"
            f" {new.start}. It missed {changes}. {advice}"
        )
        return Finding(
            GUARANTEE,
            Code.WATCH_RESUMED_WITH_GAP,
            story,
            [{"watcher": each.watcher.name, "line": each.watcher.line} for each in (old, new)],
            [each.id for each in self.traffic.authors[first.revision][-1:]],
            new.created_ns,
            revision=first.revision,
            brief=f"{name} resumed a watch at revision {new.start} instead of {old.reached + 1}, and missed"
            f" {count} change{'s' * (count > 1)}",
        )


def _left(watch: _Watch) -> bool:
    """Did the process end it itself?"""
    end = watch.end
    return end is None or end.kind == "closed" or (watch.watcher.left_ns or NEVER) < end.at_ns


def _subject(watcher: Watcher) -> object:
    request = watcher.request
    return request.key, request.range_end, request.noput, request.nodelete


def _end(watcher: Watcher) -> Delivery | None:
    return next((each for each in watcher.deliveries if each.kind in ("canceled", "error", "closed")), None)


def _ended_ns(watcher: Watcher) -> int:
    end = _end(watcher)
    return min(NEVER if end is None else end.at_ns, watcher.left_ns or NEVER)


def _accepted(watcher: Watcher) -> _Watch | None:
    created, end = next((each for each in watcher.deliveries if each.kind == "created"), None), _end(watcher)
    if created is None or (end is not None and end.line == created.line and not end.compact_revision):
        return None
    start = watcher.request.start_revision or created.revision + 1
    return _Watch(watcher, *(span(watcher) or (start, start - 1)), created.at_ns, end)


def _wants(watcher: Watcher, key: bytes, deleted: bool) -> bool:
    request = watcher.request
    return not (request.nodelete if deleted else request.noput) and request.covers(text_of(key))


def _reads(operation: Operation, call: object, answer: Any) -> Iterator[_Read]:
    """Of a call, or of a request within its transaction."""
    revision = getattr(operation.response, "revision", None) or 0
    if isinstance(call, c.Txn):
        for compare in call.compare:
            yield _Read(compare.key, compare.end, revision, operation.call_time_ns)
        if isinstance(answer, c.TxnAnswer):
            branch = call.success if answer.succeeded else call.failure
            for request, response in zip(branch, answer.answers or (), strict=False):
                yield from _reads(operation, request, response)
        else:
            for request in (*call.success, *call.failure):
                yield from _reads(operation, request, None)
    elif isinstance(call, c.Range):
        end = call.end
        # A page ends with its last key. A sorted query, such as for the oldest key, is about the whole range.
        paged = call.sort_target == "key" and call.sort_order != "descend"
        if isinstance(answer, c.RangeAnswer) and answer.more and answer.kvs and paged:
            end = answer.kvs[-1].key + b"\0"
        at = call.revision if revision and call.revision > 0 else revision
        yield _Read(call.key, end, at, operation.call_time_ns)

"""Tracks when an application process learned of each key change, by a watch event or by reading the key."""

from __future__ import annotations

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import accumulate
from typing import Any, NamedTuple

from gauntlet.checkers.application.traffic import Traffic
from gauntlet.checkers.environment.outages import without_quorum
from gauntlet.checkers.environment.windows import Span, Windows
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.requests import within
from gauntlet.checkers.etcd.watches import Delivery, Watcher, order, span, text_of
from gauntlet.checkers.run import Process
from gauntlet.checkers.timeline.known import NEVER
from porcupine.history import Operation


class Change(NamedTuple):
    revision: int
    key: bytes
    deleted: bool


class Watch(NamedTuple):
    """A watch that delivered the revisions from `start` to `reached`, going by its events and progress
    reports.

    `created_ns` is NEVER unless the store accepted it, and `start` is 0 if it never got a revision.
    """

    watcher: Watcher
    start: int
    reached: int
    created_ns: int
    end: Delivery | None

    @classmethod
    def of(cls, watcher: Watcher) -> Watch:
        deliveries, start = watcher.deliveries, watcher.request.start_revision
        created = next((delivery for delivery in deliveries if delivery.kind == "created"), None)
        end = next((last for last in deliveries if last.kind in ("canceled", "error", "closed")), None)
        if created is None or (end is not None and end.line == created.line and not end.compact_revision):
            return cls(watcher, start, 0, NEVER, end)
        start = start or created.revision + 1
        return cls(watcher, *(span(watcher) or (start, start - 1)), created.at_ns, end)

    @property
    def call_ns(self) -> int:
        return self.watcher.call_ns

    @property
    def ended_ns(self) -> int:
        return min(NEVER if self.end is None else self.end.at_ns, self.watcher.left_ns or NEVER)

    @property
    def is_broken(self) -> bool:
        """Whether the store or a connection failure ended the watch, rather than the watching process."""
        return self.end is not None and self.end.kind != "closed" and self.end.at_ns == self.ended_ns

    def wants(self, change: Change) -> bool:
        request = self.watcher.request
        is_filtered = request.nodelete if change.deleted else request.noput
        return not is_filtered and request.covers(text_of(change.key))


class Read(NamedTuple):
    """A read by which a process learned the state of a key range at `revision` (0 if it got no response).

    `is_list` is false for a comparison, a count or a query, from which no copy of the keys can be built.
    `has_values` is false if the read returned only a count, names, or a few keys in another order than by
    name. `more` is true for a page that is not the last.
    """

    call_ns: int
    return_ns: int
    key: bytes
    end: bytes
    revision: int
    is_list: bool
    has_values: bool = False
    more: bool = False


class _ReadsOfRange:
    def __init__(self, reads: Sequence[Read]) -> None:
        self.reads = reads
        self._newest = list(accumulate((read.revision for read in reads), max))
        self._lists = sorted((read for read in reads if read.is_list), key=lambda read: read.return_ns)

    @cached_property
    def with_values(self) -> _ReadsOfRange:
        return _ReadsOfRange([read for read in self.reads if read.has_values])

    def last_list(self, moment: int) -> Read | None:
        place = bisect_left(self._lists, moment, key=lambda read: read.return_ns)
        return self._lists[place - 1] if place else None

    def first_at(self, revision: int) -> Read | None:
        place = bisect_left(self._newest, revision)
        return self.reads[place] if place < len(self.reads) else None


class Knowledge:
    """What one application process has learned about the store from its watches and reads, and when.

    `watches` and `calls` are those of the process, in the order in which it sent them.
    """

    def __init__(self, traffic: Traffic, process: Process, watchers: Sequence[Watcher]) -> None:
        self.traffic, self.process = traffic, process
        self.watches = [Watch.of(watcher) for watcher in watchers]
        self.calls = traffic.calls.get(process, [])
        self._covering: dict[bytes, list[_ReadsOfRange]] = {}  # by key
        self._events: dict[tuple[int, bytes], int] = {}
        for delivery in (delivery for watcher in watchers for delivery in watcher.deliveries):
            for event in delivery.events:
                change = event.mod_revision, order(event.key)
                self._events[change] = min(delivery.at_ns, self._events.get(change, NEVER))

    def event_ns(self, change: Change) -> int:
        """Returns the time at which any watch of the process first delivered `change`, or NEVER."""
        return self._events.get((change.revision, change.key), NEVER)

    def first_read(self, change: Change, with_values: bool = False) -> Read | None:
        """Returns the process's first read of the changed key at the change's revision or later, or None."""
        reads = (
            of_range.first_at(change.revision) for of_range in self._ranges_with(change.key, with_values)
        )
        return min(filter(None, reads), default=None)

    def last_list(self, key: bytes, moment: int, with_values: bool = False) -> Read | None:
        """Returns the last list response covering `key` that the process received before `moment`, or
        None.
        """
        reads = (of_range.last_list(moment) for of_range in self._ranges_with(key, with_values))
        return max(filter(None, reads), default=None)

    def reads_of(self, key: bytes) -> Iterator[Read]:
        return (read for of_range in self._ranges_with(key) for read in of_range.reads)

    def is_continued(self, page: Read) -> bool:
        """Returns whether the process went on to request the keys after `page`, one page of a paginated
        list.
        """
        return any(read.call_ns >= page.return_ns for read in self.reads_of(page.end))

    def wrote(self, revision: int) -> bool:
        authors = self.traffic.authors.get(revision, ())
        return any(self.traffic.process(author.client) == self.process for author in authors)

    def called_after(self, moment: int) -> bool:
        return bool(self.calls) and self.calls[-1].call_time_ns > moment

    @cached_property
    def unreachable(self) -> Windows:
        """The time windows in which the process could not reach a quorum, extended to allow for its back-off.

        Each outage is extended by its own length, or until the process next requests a watch if that is
        sooner.
        """
        outages = without_quorum(self.traffic.run, self.process.name)
        asked = [*(watch.call_ns for watch in self.watches), NEVER]
        return Windows(
            Span(start, min(end + (end - start), asked[bisect_left(asked, end)]))
            for start, end in zip(outages.starts, outages.ends, strict=True)
        )

    def _ranges_with(self, key: bytes, with_values: bool = False) -> list[_ReadsOfRange]:
        if key not in self._covering:
            ranges = ((key, b""), *(keys for keys in self._wide_ranges if within(key, *keys)))
            self._covering[key] = [self._reads[keys] for keys in ranges if keys in self._reads]
        if with_values:
            return [of_range.with_values for of_range in self._covering[key]]
        return self._covering[key]

    @cached_property
    def _reads(self) -> dict[tuple[bytes, bytes], _ReadsOfRange]:
        found = defaultdict(list)
        for operation in self.calls:
            for read in _reads(operation, operation.call, operation.response):
                found[read.key, read.end].append(read)
        return {keys: _ReadsOfRange(reads) for keys, reads in found.items()}

    @cached_property
    def _wide_ranges(self) -> list[tuple[bytes, bytes]]:
        return [(key, end) for key, end in self._reads if end]


def _reads(operation: Operation, call: object, response: Any) -> Iterator[Read]:
    """Yields the key ranges that `call` reads, where `call` is the operation's request or a part of its
    txn.
    """
    revision = getattr(operation.response, "revision", None) or 0
    times = operation.call_time_ns, operation.return_time_ns or NEVER
    if isinstance(call, c.Txn):
        for compare in call.compare:
            yield Read(*times, compare.key, compare.end, revision, False)
        if isinstance(response, c.TxnAnswer):
            branch = call.success if response.succeeded else call.failure
            for request, inner in zip(branch, response.answers or (), strict=False):
                yield from _reads(operation, request, inner)
        else:
            for request in (*call.success, *call.failure):
                yield from _reads(operation, request, None)
    elif isinstance(call, c.Range):
        end = call.end
        # A page ends with its last key. A sorted query, such as for the oldest key, is about the whole range.
        paged = call.sort_target == "key" and call.sort_order != "descend"
        if isinstance(response, c.RangeAnswer) and response.more and response.kvs and paged:
            end = response.kvs[-1].key + b"\0"
        at = call.revision if revision and call.revision > 0 else revision
        is_summary = call.count_only or (call.limit and not paged)
        is_query = is_summary or call.filters or (call.end and call.limit == 1)
        has_values = not (is_summary or call.keys_only)
        yield Read(*times, call.key, end, at, bool(at) and not is_query, has_values, more=end != call.end)

"""Compares the events that each watcher received with what each revision changed.

Between the first revision that a watcher must receive and the last one that it has reached, it must have been
sent exactly the events of its filter, unaltered. That span runs:

- from the requested start revision; without one, from the server's revision when it responded "created" (or
  from the first event, if that is older);
- to the last event or progress notification, whichever is later. The revision in a response's header
  guarantees nothing, because a response may carry only the first part of the pending events. Nor does a
  revision whose last fragment never came.

An event that is missing in the span is reported under the guarantee that it violates: `atomic` when the rest
of its revision came; `bookmarkable` when a progress notification went past it; `compacted` when a compaction
lies between it and what came next, since then a notice was due; `resumable` when nothing came before it on a
watch with a start revision; else `reliable`. A wrong event violates `is_create`, `prev_kv` or, for anything
else, `content`.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence
from functools import cached_property
from operator import itemgetter

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd.watches import Delivery, Event, KeyValue, Watcher, span
from gauntlet.checkers.guarantees import Tally, seconds
from gauntlet.checkers.watch.event_log import Disagreement, EventLog, same
from gauntlet.checkers.watch.evidence import Context, Lost
from gauntlet.checkers.watch.single_watcher import agrees, report, told

_Place = tuple[int, str]
_place = itemgetter(0, 1)


def compare(watchers: Sequence[Watcher], log: EventLog, tally: Tally, context: Context) -> None:
    """Compares the events of all watchers with the event log, and records violations in `tally`.

    Without a history, the watchers are compared only with each other, and nothing is proven about events that
    none of them saw.
    """
    comparisons = {id(each): _Comparison(each, log, tally, context) for each in watchers}
    for disagreement in log.disagreements:
        _disagreement(disagreement, comparisons, tally)
    if len(watchers) > 1:
        tally.saw("agreement", sum(1 for _ in log.seen_by))
    for comparison in comparisons.values():
        comparison.judge()


def _disagreement(disagreement: Disagreement, comparisons: Mapping[int, _Comparison], tally: Tally) -> None:
    (one, event), (other, different) = disagreement.one, disagreement.other
    text = (
        f"{one} was sent {event} {_details(event)}, and {other} was sent {different} {_details(different)}."
    )
    evidence = [
        (comparisons[id(watcher)].index.of_event[id(each)], each)
        for watcher, each in (disagreement.one, disagreement.other)
    ]
    report(tally, "agreement", Code.WATCHERS_DISAGREE, text, other, *evidence)


def _details(event: Event) -> str:
    return f"(created at {event.create_revision}, version {event.version}, lease {event.lease})"


class _Index:
    """An index of the responses that one watcher received, by event and by revision.

    Once members have diverged, every event is a violation, so reporting one must not scan all responses.
    """

    def __init__(self, watcher: Watcher) -> None:
        self.of_event: dict[int, Delivery] = {}  # by the identity of the event
        self.of_revision: dict[int, Delivery] = {}
        self._events: list[tuple[int, Delivery]] = []
        # Each time that it got further: past which revision, by which delivery, after how many events.
        self._passed: list[tuple[int, Delivery, int]] = []
        for delivery in watcher.deliveries:
            if delivery.kind == "progress":
                self._pass(delivery.revision, delivery)
            for event in delivery.events:
                self.of_event.setdefault(id(event), delivery)
                self.of_revision.setdefault(event[0], delivery)
                self._pass(event[0] - 1, delivery)
                self._events.append((event[0], delivery))
        self.newest = max(self.of_revision, default=0)

    def _pass(self, revision: int, delivery: Delivery) -> None:
        if not self._passed or revision > self._passed[-1][0]:
            self._passed.append((revision, delivery, len(self._events)))

    def around(self, revision: int) -> tuple[Delivery | None, Delivery | None]:
        """Returns the last delivery with an event older than `revision`, and the first that went past
        `revision`.

        Either is None if the watcher received no such delivery.
        """
        place = bisect_left(self._passed, revision, key=itemgetter(0))
        passing, count = self._passed[place][1:] if place < len(self._passed) else (None, len(self._events))
        earlier = (self._events[at] for at in reversed(range(count)))
        return next((delivery for older, delivery in earlier if older < revision), None), passing


class _Comparison:
    def __init__(self, watcher: Watcher, log: EventLog, tally: Tally, context: Context) -> None:
        self.watcher = watcher
        self.log = log
        self.tally = tally
        self.context = context

    @cached_property
    def index(self) -> _Index:
        return _Index(self.watcher)

    def judge(self) -> None:
        expected: list[Event] = []
        reach = span(self.watcher)
        if reach is not None:
            revisions, events = self.log.select(self.watcher.request)
            expected = events[bisect_left(revisions, reach[0]) : bisect_right(revisions, reach[1])]
        got = [event for delivery in self.watcher.deliveries for event in delivery.events]
        # Without a history the order within a revision is whoever was told first.
        if got != expected and sorted(got, key=_place) != sorted(expected, key=_place):
            self._differences(got, expected)
        guarantee = "resumable" if self.watcher.request.start_revision else "reliable"
        self.tally.saw("content", len(got))
        self.tally.saw("reliable", len(expected))
        self.tally.saw(guarantee, 1 if reach is not None else 0)
        self._proof(reach)
        self._previous_values()

    def _proof(self, reach: tuple[int, int] | None) -> None:
        log = self.log
        if reach is None:
            return
        if not self.context.history:
            why = "without a history, events that no watcher saw are unknown"
            for guarantee in ("reliable", "resumable", "content"):
                self.tally.doubt(guarantee, why)
        elif not log.complete or min(reach[1], log.until) > log.last:
            # What was before the history began is not its to prove.
            where = f"{log.first} to {log.last}" if log.complete else "parts only"
            self.tally.doubt("reliable", f"the history accounts for the revisions {where}")

    # ---- differences ----

    def _differences(self, got: Sequence[Event], expected: Sequence[Event]) -> None:
        wanted: dict[_Place, Event] = {(event[0], event[1]): event for event in expected}
        here: set[_Place] = set()
        for event in got:
            place = (event[0], event[1])
            here.add(place)
            right = wanted.get(place)
            if right is None:
                right = self.log.at(event.key, event.mod_revision)
            if right is event or (right is not None and same(right, event)):
                continue
            if event.mod_revision in self.log.sure or self.log.accounts_for(event.mod_revision):
                self._wrong(event, right)
        missing = [event for place, event in wanted.items() if place not in here]
        for event in missing:
            self._missing(event)

    def _wrong(self, event: Event, right: Event | None) -> None:
        delivery = self.index.of_event[id(event)]
        sent = f"{self.watcher} was sent {event} {_details(event)} {told(delivery)}"
        if right is None:
            text = f"{sent}, but that revision changed no such key."
            report(
                self.tally,
                "content",
                Code.PHANTOM_EVENT,
                text,
                self.watcher,
                (delivery, event),
                revision=event[0],
            )
            return
        flags = same(event._replace(is_create=None, create_revision=None, version=None), right)
        guarantee = "is_create" if flags and event.is_create != right.is_create else "content"
        label = Code.WRONG_CREATE_FLAG if guarantee == "is_create" else Code.WRONG_EVENT
        text = f"{sent}; the history says {right} {_details(right)}."
        due = f"{right} {_details(right)}", f"{event} {_details(event)}"
        self._report(guarantee, label, text, (delivery, event), due)

    def _report(
        self,
        guarantee: str,
        label: str,
        text: str,
        evidence: tuple[Delivery, Event],
        due: tuple[str, str] | None = None,
    ) -> None:
        revision = evidence[1].mod_revision
        report(self.tally, guarantee, label, text, self.watcher, evidence, revision=revision, due=due)

    def _missing(self, event: Event) -> None:
        revision = event.mod_revision
        before, passing = self.index.around(revision)
        witness = self.log.seen_by.get((revision, event.key))
        source = f"{witness} was sent it" if witness is not None else "the history says that it happened"
        lost = f"{self.watcher} was never sent {event}, though {source}"
        evidence = [(each, None) for each in (before, passing) if each is not None]
        due = str(event), "nothing of that revision for this key"
        label = Code.LOST_WATCH_EVENT
        gone_on = self.index.newest > revision
        rest = self.index.of_revision.get(revision)
        if rest is not None:
            guarantee, label, evidence = "atomic", Code.REVISION_SPLIT, [(rest, None)]
            how = f"; it was sent other changes of that revision {told(rest)}"
        elif passing is not None and passing.kind == "progress":
            guarantee = "bookmarkable"
            how = f"; {told(passing)} it was notified of progress up to revision {passing.revision}"
            if not gone_on:  # it may have been on its way
                label = Code.PROGRESS_OVERTOOK_EVENT
        elif passing is not None and self._compacted(revision, passing):
            guarantee, label = "compacted", Code.SILENT_SKIP_OVER_COMPACTION
            how = f"; it went on {told(passing)} without a notice that the revision was compacted"
        else:
            first = before is None and bool(self.watcher.request.start_revision)
            guarantee = "resumable" if first else "reliable"
            how = "" if before is None else f"; it had been sent an earlier one {told(before)}"
            how += "" if passing is None else f" and went on with a later one {told(passing)}"
        saw = Lost(self.context, self.watcher, event, before, passing, gone_on or rest is not None)
        text = f"{lost}{how}."
        report(
            self.tally, guarantee, label, text, self.watcher, *evidence, revision=revision, due=due, saw=saw
        )

    def _compacted(self, revision: int, passing: Delivery) -> bool:
        later = [event[0] for event in passing.events if event[0] > revision]
        reached = min(later, default=passing.revision)
        return any(
            compaction.exact
            and revision < compaction.revision <= reached
            and compaction.call_ns <= passing.at_ns
            for compaction in self.context.compactions or ()
        )

    # ---- previous values ----

    def _previous_values(self) -> None:
        if not (self.watcher.request.prev_kv or self.watcher.may_have_previous):
            return
        log = self.log
        for delivery in self.watcher.deliveries:
            for event, prev in zip(delivery.events, delivery.prev, strict=True):
                if prev is None:
                    continue
                before = log.before(event.key, event.mod_revision)
                if before is not None and before.value is not None and agrees(prev, before):
                    continue
                shown = log.at(event.key, prev.mod_revision)
                if shown is not None and not agrees(prev, shown):
                    self._wrong_prev(delivery, event, prev, shown)
                elif (before is not None and before.mod_revision >= prev.mod_revision) or (
                    log.knows_before(event.key, event.mod_revision)
                ):
                    self._wrong_prev(delivery, event, prev, before)

    def _wrong_prev(self, delivery: Delivery, event: Event, prev: KeyValue, before: Event | None) -> None:
        was = "nothing at all" if before is None else str(before)
        text = (
            f"{self.watcher} was sent {event} at {seconds(delivery.at_ns)} (line {delivery.line}) with the "
            f"previous value {prev}; before it there was {was}."
        )
        report(
            self.tally,
            "prev_kv",
            Code.WRONG_PREV_KV,
            text,
            self.watcher,
            (delivery, event),
            revision=event[0],
        )

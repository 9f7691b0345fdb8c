"""Checks the watch guarantees that one watcher's own record can show, with no history or other watcher.

Source: etcd's API guarantees for watches, and its watch server (release 3.7). For every watcher:

1. filter: each event is of a key that was asked for and of a kind that was not filtered out.
2. ordered: events come in the order of their revisions.
3. unique: no event of a key and revision comes twice.
4. atomic: all events of a revision are in one list; the fragments of a response are one list, and nothing
   else comes between them.
5. bookmarkable: after a progress notification at revision P only events above P come, and P never falls.
6. resumable: a watch from revision S gets nothing older than S, nor a notification that would make it
   resume there.
7. is_create: create_revision = mod_revision just for the event that makes the key, whose version is 1.
8. prev_kv: only if asked for; older than the event; of the version before; none for a key that is made.
9. compacted: a watcher is cut off as compacted only when what it still needs lies below the compaction.
10. ended: nothing comes after the end, nor goes to the next watcher with that ID.
11. reliable: versions of a key are counted by one, so a version that is left out is a lost event; only for
    watchers without filter.

Rule 11 and the rest of 7 and 8 follow each key from event to event; where a history says what every revision
did, `compare` judges by that instead.
"""

from __future__ import annotations

from gauntlet.checkers.codes import Code
from gauntlet.checkers.etcd.watches import Delivery, Event, KeyValue, Watcher, event_json
from gauntlet.checkers.guarantees import Finding, Tally, seconds
from gauntlet.checkers.watch.evidence import Context, CutOff, NoPrevKV, Overtaken


def report(
    tally: Tally,
    guarantee: str,
    label: str,
    text: str,
    watcher: Watcher,
    *evidence: tuple[Delivery, Event | None],
    revision: int | None = None,
    due: tuple[str, str] | None = None,
    saw: object = None,
) -> None:
    """Records in `tally` that a watch guarantee was violated for `watcher`.

    Each item of `evidence` is a delivery that the watcher received, with the relevant event in it. `revision`
    is the revision of the change in question, `due` is (expected, actual), and `saw` becomes
    `Finding.evidence`.
    """
    records = [
        {
            "client": watcher.client,
            "watcher": watcher.id,
            "member": watcher.member,
            "line": delivery.line,
            "kind": delivery.kind,
            "at_ns": delivery.at_ns,
            "revision": delivery.revision,
            **({} if event is None else {"event": event_json(event)}),
        }
        for delivery, event in evidence
    ]
    at_ns = max((delivery.at_ns for delivery, _ in evidence), default=watcher.call_ns)
    tally.fail(Finding(guarantee, label, text, records, (), at_ns, watcher.name, revision, due, evidence=saw))


def told(delivery: Delivery) -> str:
    return f"at {seconds(delivery.at_ns)} (line {delivery.line})"


class SingleWatcher:
    """Checks one watcher's deliveries, in order, against the guarantees that need no other watcher."""

    def __init__(self, watcher: Watcher, tally: Tally, context: Context) -> None:
        self.watcher = watcher
        self.tally = tally
        self.context = context
        self.last = 0  # the greatest revision of an event so far
        self.last_in: Delivery | None = None
        self.mark: Delivery | None = None  # the last progress notification
        self.seen: dict[tuple[int, str], Delivery] | None = None  # kept once it is needed
        self._state: dict[str, tuple[Event, Delivery]] = {}
        self._covered: dict[str, bool] = {}
        self._had_prev = False  # has an event come with its previous value?

    def judge(self) -> None:
        ended: Delivery | None = None
        unfinished: Delivery | None = None
        events = 0
        if self.watcher.leftover is not None:
            self._leftover(*self.watcher.leftover)
        for delivery in self.watcher.deliveries:
            if ended is not None and delivery.kind in ("events", "progress", "created"):
                text = f"{self.watcher} was {ended.kind} {told(ended)} and got more {told(delivery)}."
                self._fail("ended", Code.RESPONSE_AFTER_CANCEL, text, (ended, None), (delivery, None))
            if unfinished is not None and delivery.kind in ("progress", "created", "canceled"):
                text = (
                    f"{self.watcher} got a {delivery.kind} {told(delivery)} before the rest of the "
                    f"response whose first fragments came {told(unfinished)}."
                )
                self._fail("atomic", Code.BROKEN_FRAGMENTS, text, (unfinished, None), (delivery, None))
            unfinished = None
            match delivery.kind:
                case "events":
                    self._events(delivery)
                    events += len(delivery.events)
                    unfinished = None if delivery.whole else delivery
                case "progress":
                    self._progress(delivery)
                case "canceled":
                    self._canceled(delivery)
                    ended = delivery
                case "error" | "closed":
                    ended = delivery
        for name in ("filter", "ordered", "unique", "atomic"):
            self.tally.saw(name, events)
        self.tally.saw("ended", 1 if ended is not None else 0)

    # ---- events ----

    def _events(self, delivery: Delivery) -> None:
        request = self.watcher.request
        covered, wanted = self._covered, request.filtered
        chain = not wanted and not self.context.history
        asks = request.prev_kv
        start = request.start_revision
        marked = self.mark.revision if self.mark is not None else 0
        floor = max(self.last, marked, start - 1)
        here = 0  # the revision whose keys in this delivery are in `keys`
        keys: set[str] = set()
        for place, (event, prev) in enumerate(zip(delivery.events, delivery.prev, strict=True)):
            revision, key = event[0], event[1]
            fits = covered.get(key)
            if fits is None:
                fits = covered[key] = request.covers(key)
            if not fits or (wanted and not request.wants(event)):
                self._misfit(delivery, event)
            if revision > floor:
                floor = here = revision
                keys = {key}
            elif revision == here and key not in keys:
                keys.add(key)
            else:
                self._out_of_place(delivery, place, marked, here)
                here = max(here, revision) if here else 0
            _, _, value, is_create, made, version, _ = event
            plain = version is not None and made is not None and made <= revision
            if not plain or prev is not None or asks or (value is not None and (version == 1) != is_create):
                self._flags(delivery, event, prev)
            if chain:
                self._follow(delivery, event, prev)
            if self.seen is not None:
                self.seen.setdefault((revision, key), delivery)
        self.tally.saw("is_create", len(delivery.events))
        if chain:
            self.tally.saw("reliable", len(delivery.events))
        if delivery.events:
            self.last, self.last_in = max(self.last, floor, here), delivery

    def _misfit(self, delivery: Delivery, event: Event) -> None:
        text = f"{self.watcher} was sent {event} {told(delivery)}, which it did not ask for."
        self._fail("filter", Code.UNWANTED_EVENT, text, (delivery, event))

    def _out_of_place(self, delivery: Delivery, place: int, marked: int, here: int) -> None:
        """Reports a watch event that is not newer than all before it, under the guarantee that it violates:
        as a duplicate, after a progress notification, before the start revision, split from its revision, or
        out of order.

        The event is `delivery.events[place]`. `marked` is the revision of the last progress notification, and
        `here` the newest revision that this delivery has brought so far, or 0.
        """
        event = delivery.events[place]
        revision = event.mod_revision
        first = self._seen_before(delivery, place)
        if first is not None:
            text = f"{self.watcher} was sent {event} {told(first)} and again {told(delivery)}."
            # All changes of a revision come in one list.
            label = Code.KEY_CHANGED_TWICE_IN_REVISION if first is delivery else Code.EVENT_SENT_TWICE
            self._fail("unique", label, text, (first, event), (delivery, event))
        elif revision <= marked and self.mark is not None:
            text = (
                f"{self.watcher} was notified {told(self.mark)} that it had all events up to revision "
                f"{self.mark.revision}, and was then sent {event} {told(delivery)}."
            )
            label, saw = Code.PROGRESS_OVERTOOK_EVENT, Overtaken(self.watcher, self.mark)
            self._fail("bookmarkable", label, text, (self.mark, None), (delivery, event), saw=saw)
        elif revision < self.watcher.request.start_revision:
            text = (
                f"{self.watcher} was sent {event} {told(delivery)}, older than the revision it starts from."
            )
            self._fail("resumable", Code.EVENT_BEFORE_START, text, (delivery, event))
        elif revision == self.last and revision != here and self.last_in is not None:
            text = (
                f"{self.watcher} was sent a part of revision {revision} {told(self.last_in)} and another "
                f"part, {event}, {told(delivery)}."
            )
            self._fail("atomic", Code.REVISION_SPLIT, text, (self.last_in, None), (delivery, event))
        else:
            before = self.last_in if revision <= self.last and self.last_in is not None else delivery
            text = f"{self.watcher} was sent {event} {told(delivery)} after events of later revisions."
            self._fail("ordered", Code.EVENTS_OUT_OF_ORDER, text, (before, None), (delivery, event))

    def _seen_before(self, delivery: Delivery, place: int) -> Delivery | None:
        if self.seen is None:
            self.seen = {}
            for earlier in self.watcher.deliveries:
                if earlier is delivery:
                    break
                for each in earlier.events:
                    self.seen.setdefault((each.mod_revision, each.key), earlier)
            for each in delivery.events[:place]:
                self.seen.setdefault((each.mod_revision, each.key), delivery)
        return self.seen.get(delivery.events[place][:2])

    # ---- flags and the value before ----

    def _flags(self, delivery: Delivery, event: Event, prev: KeyValue | None) -> None:
        revision, _, value, is_create, created, version, _ = event
        if value is not None and is_create is not None:
            first = None if version is None else version == 1
            if (first is not None and first != is_create) or (created is not None and created > revision):
                text = (
                    f"{self.watcher} was sent {event} {told(delivery)} with create_revision {created} and "
                    f"version {version}: the one says that the key was new, the other that it was not."
                )
                self._fail("is_create", Code.WRONG_CREATE_FLAG, text, (delivery, event))
        if prev is not None:
            self._had_prev = True
            why = self._bad_prev(event, prev)
            self.tally.saw("prev_kv")
            if why is not None:
                text = (
                    f"{self.watcher} was sent {event} {told(delivery)} with the previous value {prev}: {why}."
                )
                self._fail("prev_kv", Code.WRONG_PREV_KV, text, (delivery, event))
        elif self.watcher.request.prev_kv and not is_create and (value is None or is_create is not None):
            self._no_prev(delivery, event)

    def _bad_prev(self, event: Event, prev: KeyValue) -> str | None:
        if not (self.watcher.request.prev_kv or self.watcher.may_have_previous):
            return "it was not asked for"
        if event.is_create:
            return "a key that is made has none"
        if prev.mod_revision >= event.mod_revision:
            return "it is not older"
        if event.value is None:
            return None
        if None not in (prev.version, event.version) and (prev.version or 0) + 1 != event.version:
            return f"it is version {prev.version}, and the event makes version {event.version}"
        made, key_made = prev.create_revision, event.create_revision
        if made is not None and key_made is not None and made != key_made:
            return f"it was made at revision {made}, the key at {key_made}"
        return None

    def _no_prev(self, delivery: Delivery, event: Event) -> None:
        """Reports an event that lacks the requested previous value, unless a compaction explains it.

        Only a compaction up to the event's revision excuses the missing value (rpc.proto, `prev_kv`).
        """
        compactions = self.context.compactions
        if compactions is None:
            self.tally.doubt("prev_kv", "values are missing, and the compaction revision is unknown")
            return
        self.tally.saw("prev_kv")
        if not any(c.revision >= event.mod_revision and c.call_ns <= delivery.at_ns for c in compactions):
            text = f"{self.watcher} asked for previous values and was sent {event} {told(delivery)} without."
            saw = NoPrevKV(self.context, self.watcher, delivery, event, not self._had_prev)
            self._fail("prev_kv", Code.MISSING_PREV_KV, text, (delivery, event), saw=saw)

    # ---- one key, from event to event ----

    def _follow(self, delivery: Delivery, event: Event, prev: KeyValue | None) -> None:
        known = self._state.get(event.key)
        self._state[event.key] = (event, delivery)
        if known is None or event.mod_revision <= known[0].mod_revision:
            return
        before, earlier = known
        if (
            prev is None
            and before[3:5] == (False, event[4]) == event[3:5]
            and event[5] == (before[5] or 0) + 1
        ):
            return  # the plain case, and by far the most frequent
        gap = _gap(before, event, prev)
        if gap is not None:
            text = (
                f"{self.watcher} was sent {before} {told(earlier)} and then {event} {told(delivery)}, "
                f"but {gap}: it lost an event between them."
            )
            self._fail("reliable", Code.LOST_WATCH_EVENT, text, (earlier, before), (delivery, event))
            return
        if event.is_create and before.value is not None:
            text = f"{self.watcher} was sent {event} {told(delivery)} as new, but {before} was never deleted."
            self._fail("is_create", Code.WRONG_CREATE_FLAG, text, (earlier, before), (delivery, event))
        if event.value is not None and event.is_create is False and before.value is None:
            text = (
                f"{self.watcher} was sent {event} {told(delivery)} as not new, but it followed on {before}."
            )
            self._fail("is_create", Code.WRONG_CREATE_FLAG, text, (earlier, before), (delivery, event))
        if prev is not None and not _matches(prev, before):
            text = (
                f"{self.watcher} was sent {event} {told(delivery)} with the previous value {prev}, "
                f"but it had been sent {before} {told(earlier)}."
            )
            self._fail("prev_kv", Code.WRONG_PREV_KV, text, (earlier, before), (delivery, event))

    # ---- the rest ----

    def _leftover(self, delivery: Delivery, before: Watcher) -> None:
        event = next(iter(delivery.events), None)
        text = (
            f"{self.watcher} was sent {event or 'the notice of a compaction'} {told(delivery)}. That was due "
            f"to {before}, which had the same ID until it was cancelled."
        )
        self._fail("ended", Code.LEFTOVER_OF_CANCELLED_WATCH, text, (delivery, event))

    def _progress(self, delivery: Delivery) -> None:
        self.tally.saw("bookmarkable")
        if self.mark is not None and delivery.revision < self.mark.revision:
            text = (
                f"{self.watcher} was notified {told(self.mark)} of progress up to revision "
                f"{self.mark.revision}, and {told(delivery)} only up to {delivery.revision}."
            )
            self._fail("bookmarkable", Code.PROGRESS_WENT_BACK, text, (self.mark, None), (delivery, None))
        elif delivery.revision < self.last and self.last_in is not None:
            text = (
                f"{self.watcher} had been sent an event of revision {self.last} {told(self.last_in)} and was "
                f"notified {told(delivery)} of progress up to {delivery.revision} only."
            )
            self._fail("bookmarkable", Code.PROGRESS_WENT_BACK, text, (self.last_in, None), (delivery, None))
        start = self.watcher.request.start_revision
        if delivery.revision + 1 < start and not self._meant_for_others(delivery):
            text = (
                f"{self.watcher} was notified {told(delivery)} of progress up to revision "
                f"{delivery.revision}. A client that resumes after that gets events from before its start."
            )
            self._fail("resumable", Code.PROGRESS_BEFORE_START, text, (delivery, None))
        if self.mark is None or delivery.revision > self.mark.revision:
            self.mark = delivery

    def _meant_for_others(self, progress: Delivery) -> bool:
        """Returns whether a progress notification may have been meant only for other watches of the stream.

        A notification applies to a whole stream (rpc.proto), and may have been queued before this watch
        began. In that case it is no newer than the watch's "created" response.
        """
        created = self.watcher.deliveries[0]
        is_newer = created.kind == "created" and 0 < created.revision < progress.revision
        return self.watcher.early_progress and not is_newer

    def _canceled(self, delivery: Delivery) -> None:
        compacted = delivery.compact_revision
        if not compacted:
            return
        self.tally.saw("compacted")
        needs = max(self.last + 1 if self.last else 0, self.watcher.request.start_revision)
        if needs >= compacted:
            text = (
                f"{self.watcher} was cut off {told(delivery)} as compacted at revision {compacted}, but "
                f"it needed nothing below revision {needs}."
            )
            self._fail(
                "compacted", Code.NEEDLESS_COMPACTION_NOTICE, text, (delivery, None), saw=CutOff(self.watcher)
            )
            return
        known = self.context.compactions
        if known is None or any(c.revision >= compacted and c.call_ns <= delivery.at_ns for c in known):
            return
        text = (
            f"{self.watcher} was cut off {told(delivery)} as compacted at revision {compacted}, but "
            "no client had requested such a compaction."
        )
        self._fail("compacted", Code.UNREQUESTED_COMPACTION, text, (delivery, None))

    def _fail(
        self,
        guarantee: str,
        label: str,
        text: str,
        *evidence: tuple[Delivery, Event | None],
        saw: object = None,
    ) -> None:
        report(self.tally, guarantee, label, text, self.watcher, *evidence, saw=saw)


def _gap(before: Event, event: Event, prev: KeyValue | None) -> str | None:
    """Returns why another event of the key must lie between `before` and `event`, or None if none has to."""
    old, new = before.version, event.version
    if event.value is None:
        if before.value is None:
            return "a key cannot be deleted twice"
    elif old is not None and new is not None:
        if before.value is None and new > 1:
            return None if (event.create_revision or 0) <= before.mod_revision else f"its version is {new}"
        if before.value is not None and event.create_revision == before.create_revision and new > old + 1:
            return f"the version went from {old} to {new}"
        if before.value is not None and new == 1 and event.is_create:
            return "the key was recreated without having been deleted"
        if before.value is not None and (event.create_revision or 0) > before.mod_revision and new > 1:
            return "the key was recreated in the meantime"
        return None
    if prev is not None and before.mod_revision < prev.mod_revision < event.mod_revision:
        return f"the value before was of revision {prev.mod_revision}"
    return None


def _matches(prev: KeyValue, before: Event) -> bool:
    if before.value is None:
        return False
    return agrees(prev, before)


def agrees(prev: KeyValue, before: Event) -> bool:
    """Returns whether `prev` matches the state that the event `before` left, in all fields known in both."""
    if prev[:2] == (before.value, before.mod_revision) and prev[2:] == before[4:]:
        return True
    pairs = (
        (prev.value, before.value),
        (prev.mod_revision, before.mod_revision),
        (prev.create_revision, before.create_revision),
        (prev.version, before.version),
        (prev.lease, before.lease),
    )
    return all(a is None or b is None or a == b for a, b in pairs)

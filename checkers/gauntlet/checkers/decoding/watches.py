"""Decodes a watch stream into the individual watchers that it carries."""

from __future__ import annotations

from collections import deque
from typing import Any

from gauntlet.checkers.decoding.leftovers import return_leftovers
from gauntlet.checkers.decoding.lines import Decoded, failure_of
from gauntlet.checkers.decoding.messages import revision_of
from gauntlet.checkers.decoding.streams import Stream
from gauntlet.checkers.etcd import calls as c
from gauntlet.checkers.etcd.watches import Delivery, Event, KeyValue, Request, Watcher, text_of
from gauntlet.checkers.run import WATCH_CANCELLED, WATCH_REFUSED, Fields


class Watches(Stream):
    """Decodes one watch stream into its watchers. etcd creates them in the order in which they were
    requested.
    """

    def __init__(self, found: Decoded, first: Fields) -> None:
        super().__init__(found, first)
        self.asked: deque[Watcher] = deque()
        self.active: dict[int, Watcher] = {}
        self.ended: dict[int, Watcher] = {}
        self.cancelled: dict[int, Watcher] = {}  # those of `ended` whose ID is free
        self.heirs: list[tuple[Watcher, Watcher]] = []  # who got the ID of whom
        self.unfinished: dict[int, Delivery] = {}
        self.made = 0
        self.pending: deque[Fields] = deque()  # the requests of `asked`
        self.in_use: set[int] = set()  # a compaction ends a watch, and does not free its ID
        self.cancels: dict[int, int] = {}  # by ID: the line of the last request to cancel it
        self.progress_line: int | None = None  # of the last progress request

    def owes(self) -> bool:
        return bool(self.active or self.asked)

    def _note_cancel(self, record: Fields, response: Fields) -> None:
        identity = response.get("watch_id", 0)
        if response.get("created"):
            code, pending = WATCH_REFUSED, tuple(self.pending)  # a proxy may refuse out of turn
            provoked = any(each.get("watch_id") in self.in_use for each in pending)
        else:
            code, pending, watcher = WATCH_CANCELLED, (), self.active.get(identity)
            provoked = self.cancels.get(identity, -1) >= (watcher.line if watcher else 0)
            self.in_use.discard(identity)
        status = {"code": code, "message": response.get("cancel_reason", "")}
        request = {"pending": pending, "provoked": provoked}
        self.found.failures.append(failure_of(self.first, record, status, request))

    def take(self, record: Fields, number: int) -> None:
        at = record["at_ns"]
        if "response" in record:
            response = record["response"]
            if response.get("canceled") and not response.get("compact_revision"):
                self._note_cancel(record, response)
            self._told(response, at, number)
        elif "request" in record:
            create = record["request"].get("create_request")
            if create is not None:
                self.made += 1
                name = f"{record['stream']}.{self.made}"
                watcher = Watcher(
                    record["client"], name, record.get("member", ""), _watch(create), at, number
                )
                watcher.user = record.get("user")
                reused = create.get("watch_id") in self.cancels
                watcher.early_progress = self.progress_line is not None or reused
                self.asked.append(watcher)
                self.pending.append(create)
                self.found.watchers.append(watcher)
            cancel = record["request"].get("cancel_request")
            if "progress_request" in record["request"]:
                self.progress_line = number
            if cancel is not None:
                self.cancels[cancel.get("watch_id", 0)] = number
            if cancel is not None and (left := self.active.get(cancel.get("watch_id", 0))) is not None:
                left.left_ns = at
        else:
            ended = record.get("ended")
            reason = "" if ended is None else f"{ended['code']}: {ended['message']}"
            for watcher in (*self.active.values(), *self.asked):
                kind = "closed" if ended is None else "error"
                watcher.deliveries.append(Delivery(kind, at, number, reason=reason))
            self.active.clear()
            self.asked.clear()

    def end(self) -> None:
        for watcher, before in self.heirs:
            return_leftovers(watcher, before)

    def _told(self, response: Fields, at: int, number: int) -> None:
        identity, revision = response.get("watch_id", 0), revision_of(response) or 0
        if response.get("created"):
            if self.pending:
                self.pending.popleft()
            # One that nobody asked for is somebody who asked for nothing.
            watcher = self.asked.popleft() if self.asked else self._watcher(identity, at, number)
            watcher.deliveries.append(Delivery("created", at, number, revision))
            if response.get("canceled"):
                # Refused: the id, -1, is nobody's; a client can have chosen it for another watch.
                reason = response.get("cancel_reason", "")
                watcher.deliveries.append(Delivery("canceled", at, number, revision, reason=reason))
                return
            if identity in self.cancelled:
                self.heirs.append((watcher, self.cancelled.pop(identity)))
            self.active[identity] = watcher
            self.in_use.add(identity)
        if response.get("canceled"):
            was = self.active.pop(identity, None)
            watcher = self.ended[identity] = was or self._watcher(identity, at, number)
            compacted, reason = response.get("compact_revision", 0), response.get("cancel_reason", "")
            canceled = Delivery("canceled", at, number, revision, compact_revision=compacted, reason=reason)
            watcher.deliveries.append(canceled)
            if was is not None:
                self.cancelled[identity] = was
        elif response.get("events"):
            self._events(response, identity, at, number, revision)
        elif not response.get("created"):
            # -1 speaks for all watches of the stream, unless one has that id.
            all_of_them = identity == -1 and identity not in self.active
            for each in self._still_wanted() if all_of_them else [self._watcher(identity, at, number)]:
                each.deliveries.append(Delivery("progress", at, number, revision, requested=identity == -1))

    def _still_wanted(self) -> list[Watcher]:
        """Returns the active watchers to which the response to a progress request applies.

        After a cancel request, the server need not send a watcher any more events. So progress that is
        requested later says nothing about that watcher, even if it arrives before the cancellation is
        confirmed.
        """
        return [
            watcher
            for identity, watcher in self.active.items()
            if not watcher.line <= self.cancels.get(identity, -1) < (self.progress_line or 0)
        ]

    def _watcher(self, identity: int, at: int, number: int) -> Watcher:
        """Returns the watcher with the watch ID `identity`, whether active or ended.

        For an ID that never existed, creates a placeholder watcher with an empty request, dated to the time
        `at` and the history line `number`.
        """
        known = self.active.get(identity) or self.ended.get(identity)
        if known is None:
            name = f"{self.first['stream']}.id {identity}"
            known = self.ended[identity] = Watcher(
                self.first["client"], name, self.first.get("member", ""), Request("", ""), at, number
            )
            self.found.watchers.append(known)
        return known

    def _events(self, response: Fields, identity: int, at: int, number: int, revision: int) -> None:
        delivery = self.unfinished.pop(identity, None)
        if delivery is None:
            delivery = Delivery("events", at, number, revision)
            self._watcher(identity, at, number).deliveries.append(delivery)
        delivery.at_ns = at
        for each in response["events"]:
            delivery.events.append(_event(each))
            before = each.get("prev_kv")
            delivery.prev.append(None if before is None else _previous(before))
            kv = each.get("kv", {})
            if (each.get("type") == "DELETE" and len(kv) > 2) or (before or kv).get("key") != kv.get("key"):
                delivery.unusual += (each,)
        delivery.whole = not response.get("fragment")
        if not delivery.whole:
            self.unfinished[identity] = delivery


def _text(value: Any) -> str:
    """Converts a key or value from a history line to the text form that watchers store."""
    return value if type(value) is str else text_of(c.data(value))


def _watch(create: Fields) -> Request:
    filters = create.get("filters", ())
    return Request(
        _text(create.get("key", "")) or "\0",
        _text(create.get("range_end", "")),
        max(0, create.get("start_revision", 0)),
        "NOPUT" in filters,
        "NODELETE" in filters,
        create.get("prev_kv", False),
        create.get("progress_notify", False),
        create.get("fragment", False),
        create.get("start_revision", 0) < 0,
    )


def _event(event: Fields) -> Event:
    kv = event.get("kv", {})
    get = kv.get
    revision, key = get("mod_revision", 0), _text(get("key", ""))
    if event.get("type") == "DELETE":
        return Event(revision, key, None, False, 0, 0, 0)
    created = get("create_revision", 0)
    return Event(
        revision,
        key,
        _text(get("value", "")),
        created == revision,
        created,
        get("version", 0),
        get("lease", 0),
    )


def _previous(kv: Fields) -> KeyValue:
    get = kv.get
    return KeyValue(
        _text(get("value", "")),
        get("mod_revision", 0),
        get("create_revision", 0),
        get("version", 0),
        get("lease", 0),
    )

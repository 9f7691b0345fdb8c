"""The log of what each revision changed, against which watchers' events are compared.

It comes from the linearized history where there is one: a sequence of ``(revision, effects)``, one effect for
each key that the revision changed. Revisions that the history does not cover are filled in from the watchers
themselves: an event that one of them received, the others must have received too.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from gauntlet.checkers.etcd.watches import ALL_FROM, Event, Request, Watcher, order


class Effect(NamedTuple):
    """The change that one revision made to one key.

    A `value` of None means that the key was deleted. In the other fields, None means unknown.
    """

    key: str
    value: str | None
    create_revision: int | None = None
    version: int | None = None
    lease: int | None = None


Effects = Sequence[tuple[int, Sequence[Effect]]]


@dataclass(frozen=True, slots=True)
class Compaction:
    """A compaction at `revision` that may have happened at any time after `call_ns`. Unless it is `exact`,
    it may have been at any revision up to that one."""

    revision: int
    call_ns: int
    exact: bool = True


@dataclass(slots=True)
class Disagreement:
    """Two watchers that received different events for the same key and revision."""

    one: tuple[Watcher, Event]
    other: tuple[Watcher, Event]


def same(one: Event, other: Event) -> bool:
    """Returns whether two events agree in every field that is known in both."""
    return one == other or all(a is None or b is None or a == b for a, b in _known(one, other))


def _known(one: Event, other: Event) -> list[tuple[object, object]]:
    # A value of None is knowledge: the key was deleted.
    return [
        *zip(one[:2], other[:2], strict=True),
        ((one.value,), (other.value,)),
        *zip(one[3:], other[3:], strict=True),
    ]


class EventLog:
    """All known events in revision order, which can be looked up by key and by watch request.

    The history accounts for every revision from `first` to `last`, except the `guessed` ones. For all other
    revisions, the events come only from the watchers. If `first` is at most 2, the store was empty before it.
    """

    def __init__(
        self,
        effects: Effects | None,
        watchers: Sequence[Watcher],
        complete: bool = False,
        last: int = -1,
        guessed: Sequence[int] = (),
        inherited: Sequence[Event] = (),
        until: int = 1 << 62,
    ) -> None:
        """Builds the log of all events that watchers should see, from the history and else from the
        `watchers`.

        `effects` says what each revision changed, according to the history. `complete` means that it covers
        every revision between its first and last, except the `guessed` ones, whose changes are unknown and
        which are in order. `last` is the last revision that the history accounts for, used if there are no
        effects. For an epoch (a separately checked part) of a long run, `inherited` has each key's last event
        before the epoch, which a watcher may not have received yet, and `until` is the epoch's own last
        revision.
        """
        self._guessed, self.until = guessed, until
        self.sure: dict[int, tuple[Event, ...]] = {}
        for revision, changes in effects or ():
            self.sure[revision] = tuple(event_of(revision, change) for change in changes)
        self.last = max(self.sure, default=last)
        self.first = min(self.sure, default=self.last + 1)
        self.complete = complete and effects is not None
        self.seen_by: dict[tuple[int, str], Watcher] = {}
        self.disagreements: list[Disagreement] = []
        found: dict[tuple[int, str], Event] = {}
        for watcher in watchers:
            self._collect(watcher, found)
        for event in inherited:
            found.setdefault((event.mod_revision, event.key), event)
        events = [event for changes in self.sure.values() for event in changes]
        events += found.values()
        events.sort(key=_revision)
        self.events = events
        self.by_key: dict[str, list[Event]] = {}
        for event in events:
            self.by_key.setdefault(event.key, []).append(event)
        self._keys = sorted(self.by_key, key=order)
        self._orders = [order(key) for key in self._keys]
        self._selected: dict[tuple[str, str, bool, bool], tuple[list[int], list[Event]]] = {}

    def _collect(self, watcher: Watcher, found: dict[tuple[int, str], Event]) -> None:
        sure, seen_by = self.sure, self.seen_by
        for delivery in watcher.deliveries:
            for event in delivery.events:
                revision = event[0]
                if revision in sure or self.accounts_for(revision):
                    continue
                place = (revision, event[1])
                known = found.setdefault(place, event)
                if known is event:
                    seen_by[place] = watcher
                elif known != event and not same(known, event):
                    self.disagreements.append(Disagreement((seen_by[place], known), (watcher, event)))

    def accounts_for(self, revision: int) -> bool:
        """Returns whether the history shows what this revision changed, which may be nothing."""
        if revision in self.sure:
            return True
        return self.complete and self.first <= revision <= self.last and not self._guesses(revision, revision)

    def _guesses(self, first: int, last: int) -> bool:
        """Returns whether any revision from `first` to `last`, inclusive, has unknown changes."""
        place = bisect_left(self._guessed, first)
        return place < len(self._guessed) and self._guessed[place] <= last

    def select(self, request: Request) -> tuple[list[int], list[Event]]:
        """Returns (revisions, events) as parallel lists of all events that match the request's keys and
        filters.

        The request's start revision is ignored.
        """
        name = (request.key, request.range_end, request.noput, request.nodelete)
        chosen = self._selected.get(name)
        if chosen is None:
            events = self._covered(request)
            if request.filtered:
                events = [event for event in events if request.wants(event)]
            chosen = self._selected[name] = ([event[0] for event in events], events)
        return chosen

    def _covered(self, request: Request) -> list[Event]:
        if not request.range_end:
            return self.by_key.get(request.key, [])
        start = bisect_left(self._orders, order(request.key))
        end = len(self._keys)
        if request.range_end != ALL_FROM:
            end = bisect_left(self._orders, order(request.range_end))
        if (start, end) == (0, len(self._keys)):
            return self.events
        # Sorting is stable and the runs are sorted already, so this merges; by place, to keep a txn's order.
        return sorted((event for key in self._keys[start:end] for event in self.by_key[key]), key=_revision)

    def before(self, key: str, revision: int) -> Event | None:
        """Returns the key's last known event before `revision`, or None."""
        events = self.by_key.get(key, [])
        position = bisect_left(events, revision, key=_revision) - 1
        return events[position] if position >= 0 else None

    def at(self, key: str, revision: int) -> Event | None:
        events = self.by_key.get(key, [])
        position = bisect_right(events, revision, key=_revision) - 1
        return events[position] if position >= 0 and events[position][0] == revision else None

    def knows_before(self, key: str, revision: int) -> bool:
        """Returns whether the key's state just before `revision` is certain.

        It is if the history accounts for every revision since the key's last known event, or since the store
        was empty.
        """
        if not self.complete or revision - 1 > self.last:
            return False
        before = self.before(key, revision)
        if self._guesses(self.first if before is None else before.mod_revision + 1, revision - 1):
            return False
        return self.first <= 2 if before is None else before.mod_revision >= self.first


def _revision(event: Event) -> int:
    return event[0]


def event_of(revision: int, change: Effect) -> Event:
    if change.value is None:
        return Event(revision, change.key, None, False, 0, 0, 0)
    created = change.create_revision
    is_create = None if created is None else created == revision
    return Event(revision, change.key, change.value, is_create, created, change.version, change.lease)

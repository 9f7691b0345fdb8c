"""Delivers the store's changes to watchers in order, and lets slow watchers catch up.

A watcher is in one of four states:

    synced     has been given everything up to the present; `notify` gives it each commit as it happens
    unsynced   is behind: it began in the past, or missed a commit; `sync` reads the store for it
    blocked    its sink was full; it holds the undelivered events, and `sync` offers them again
    ended      cancelled, or told that the revision it needs next has been compacted

Rules (etcd's watchable store):
- A watcher gets every change of its keys from its start revision on, in order of revision, each once, and all
  changes of one revision together. Zero means from the next revision on; a start in the future waits.
- A watcher that needs a revision below the compaction revision is notified of that, once, and ends. The same
  holds if a compaction happens while it is catching up.
- A slow watcher never holds up the others, nor a commit. It continues from where it stopped.
- A commit notifies its watchers at once if they are at most WATCHERS_PER_TURN, fewer if it has many changes,
  and never if it has very many. Otherwise they become unsynced, and get many commits in one message. Since
  the hub delayed them, a compaction waits for them, unless a second one comes.
- Unsynced watchers take turns. One turn reads a bounded number of changes and serves all watchers whose next
  revision lies in that piece, so watchers near each other are served by one read.
- Progress is reported only for watchers that are synced and whose start revision has been reached (upstream
  once sent it to others too, which told clients that they had seen events that were still on their way).
- A change that filters hide counts as delivered. If the previous value is requested, an event carries the
  pair as it was one revision earlier, unless the key was just created or that revision is compacted.
- Every commit must be passed to `notify` before any other call to the hub.
- When the store is replaced by a snapshot, watchers that were synced continue from the revision they had
  reached.

Sinks: `sink(watcher, revision, events)` takes a batch or returns False, which changes nothing and means
"later". `revision` is for the response header: the store's when the batch was made. No events mean that the
watch has ended because of a compaction, at `watcher.compact_revision`. The same object may go to many
watchers, and is encoded once for all of them. A sink may cancel watchers, its own included.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from enum import Enum
from itertools import islice

from gauntlet.reference.mvcc.events import Events, event_of
from gauntlet.reference.mvcc.intervals import IntervalMap
from gauntlet.reference.mvcc.revision import is_tombstone, main_of
from gauntlet.reference.mvcc.store import Change, Past, Store
from gauntlet.reference.steps import Steps

Sink = Callable[["Watcher", int, Events], bool]
_Made = dict[tuple[tuple[int, ...], bool], Events]  # by the places of the changes, and prev_kv

_FROM_KEY = b"\x00"

# The most watchers that one commit, or one turn of `sync`, serves.
WATCHERS_PER_TURN = 128
# About how many events one turn of `sync` gives to all of them together.
EVENTS_PER_TURN = 20_000
# Changes of one commit that watchers are told of at once.
EVENTS_AT_ONCE = 1000


class EmptyWatchRangeError(ValueError):
    """Raised for a watch on a key range whose end is not after its start."""

    def __init__(self) -> None:
        super().__init__("mvcc: watcher range is empty")


def check_range(key: bytes, end: bytes) -> None:
    """Raises EmptyWatchRangeError if the watch range [key, end) is empty."""
    if end and end != _FROM_KEY and key >= end:
        raise EmptyWatchRangeError


class State(Enum):
    SYNCED = "synced"
    UNSYNCED = "unsynced"
    BLOCKED = "blocked"
    ENDED = "ended"


class Watcher:
    """The state of one watch on a key or range. Only the WatchHub changes its fields."""

    __slots__ = (
        "compact_revision",
        "end",
        "key",
        "next_revision",
        "no_delete",
        "no_put",
        "pending",
        "prev_kv",
        "sink",
        "spared",
        "start_revision",
        "state",
    )

    def __init__(self, key: bytes, end: bytes, start_revision: int, sink: Sink) -> None:
        self.key = key
        self.end = end
        self.start_revision = start_revision
        self.sink = sink
        self.no_put = False
        self.no_delete = False
        self.prev_kv = False
        self.next_revision = start_revision  # the first it has not been given
        self.state = State.ENDED
        self.pending: tuple[int, Events] | None = None  # what a full sink refused
        self.spared: Past | None = None  # while it is behind by the hub's choice: keeps what it needs
        self.compact_revision = 0  # not zero: ended, or about to, because of this compaction

    def wants(self, rev: bytes) -> bool:
        """Returns whether the change with revision key `rev` passes this watcher's put and delete filters."""
        if not (self.no_put or self.no_delete):
            return True
        return not (self.no_delete if is_tombstone(rev) else self.no_put)


class _Group:
    """A set of watchers in insertion order, indexed by the key or range that they watch."""

    def __init__(self) -> None:
        self.watchers: dict[Watcher, None] = {}
        self._by_key: dict[bytes, dict[Watcher, None]] = {}
        self._by_range: IntervalMap[Watcher] = IntervalMap()

    def add(self, watcher: Watcher) -> None:
        self.watchers[watcher] = None
        if watcher.end:
            self._by_range.add(watcher.key, _upper(watcher), watcher)
        else:
            self._by_key.setdefault(watcher.key, {})[watcher] = None

    def remove(self, watcher: Watcher) -> None:
        del self.watchers[watcher]
        if watcher.end:
            self._by_range.remove(watcher.key, _upper(watcher), watcher)
            return
        same_key = self._by_key[watcher.key]
        del same_key[watcher]
        if not same_key:
            del self._by_key[watcher.key]

    def watching(self, key: bytes) -> list[Watcher]:
        """Returns the watchers of `key` in a new list, because sinks may change the group during
        iteration.
        """
        found = list(self._by_key.get(key, ()))
        for members in self._by_range.containing(key):
            found.extend(members)
        return found


def _upper(watcher: Watcher) -> bytes | None:
    return None if watcher.end == _FROM_KEY else watcher.end


def _events(store: Store, changes: list[Change], places: list[int], previous: bool, made: _Made) -> Events:
    """Returns the watch events for the `changes` at the indices `places`, with prev_kv if `previous`.

    Results are cached in `made`, so watchers that get the same events share one object.
    """
    events = made.get(chosen := (tuple(places), previous))
    if events is None:
        fields = [event_of(changes[place], store if previous else None) for place in places]
        events = made[chosen] = Events.joined(b"".join(fields), len(fields))
    return events


class WatchHub:
    """Holds all watchers of one store and delivers the store's changes to them."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._synced = _Group()
        self._unsynced: dict[Watcher, None] = {}  # in order of their turns
        self._blocked: dict[Watcher, None] = {}
        self._notified = store.current_revision
        self._catching_up: Steps[None] | None = None
        self._made: tuple[object, _Made] | None = None
        """A cache of the events last built for watchers that catch up, with the position they were read from.

        Thousands of watchers may need the same events.
        """

    def __len__(self) -> int:
        return len(self._synced.watchers) + self.slow

    @property
    def slow(self) -> int:
        """The number of watchers that lag behind the store: still catching up, or blocked by a full
        receiver.
        """
        return len(self._unsynced) + len(self._blocked)

    @property
    def blocked(self) -> int:
        """The number of watchers whose events are held back because their receiver is full."""
        return len(self._blocked)

    @property
    def pending_events(self) -> int:
        """The number of undelivered events that blocked watchers hold."""
        return sum(len(watcher.pending[1]) for watcher in self._blocked if watcher.pending is not None)

    def watch(
        self,
        key: bytes,
        end: bytes,
        start_revision: int,
        sink: Sink,
        *,
        no_put: bool = False,
        no_delete: bool = False,
        prev_kv: bool = False,
    ) -> Watcher:
        """Adds a watcher and returns it. No event is delivered before this returns.

        An empty `end` watches one key; a single zero byte watches all keys from `key` on. Raises
        `EmptyWatchRangeError`.
        """
        check_range(key, end)
        watcher = Watcher(key, end, start_revision, sink)
        watcher.no_put, watcher.no_delete, watcher.prev_kv = no_put, no_delete, prev_kv
        following = self._store.current_revision + 1
        if start_revision == 0 or start_revision >= following:
            watcher.next_revision = max(following, start_revision)
            self._to_synced(watcher)
        else:
            self._to_unsynced(watcher)
        return watcher

    def cancel(self, watcher: Watcher) -> None:
        """Ends a watcher without calling its sink. Does nothing if it has already ended."""
        self._leave(watcher)
        watcher.state = State.ENDED
        watcher.pending = watcher.spared = None

    def notify_in_steps(self, revision: int, changes: list[Change]) -> Steps[None]:
        """Notifies the watchers of a commit of any size, yielding between steps.

        If the commit has very many changes, the watchers that it affects become unsynced and get them later.
        """
        if len(changes) > EVENTS_AT_ONCE and self._synced.watchers:
            now = Past(self._store)
            for start in range(0, len(changes), EVENTS_AT_ONCE):
                for key, _, rev, _ in changes[start : start + EVENTS_AT_ONCE]:
                    for watcher in self._synced.watching(key):
                        if watcher.next_revision <= revision and watcher.wants(rev):
                            self._outrun(watcher, revision, now)
                yield
            changes = []
        self.notify(revision, changes)

    def notify(self, revision: int, changes: list[Change]) -> None:
        """Gives the changes of a commit to the synced watchers."""
        self._notified = revision
        if not changes or not self._synced.watchers:
            return
        if len(changes) == 1:
            self._notify_of_one(revision, changes[0])
            return
        most = min(WATCHERS_PER_TURN, EVENTS_PER_TURN // len(changes))
        hits: dict[Watcher, list[int]] = {}
        crowded: Past | None = None
        for place, (key, _, rev, _) in enumerate(changes):
            for watcher in self._synced.watching(key):
                if watcher.next_revision > revision or not watcher.wants(rev):
                    continue
                if (places := hits.get(watcher)) is not None:
                    places.append(place)
                elif len(hits) < most:
                    hits[watcher] = [place]
                else:
                    crowded = crowded or Past(self._store)
                    self._outrun(watcher, revision, crowded)
        made: _Made = {}
        for watcher, places in hits.items():
            if crowded:
                self._outrun(watcher, revision, crowded)
            elif watcher.state is State.SYNCED:  # no earlier sink of this commit cancelled it
                watcher.next_revision = revision + 1
                self._offer(watcher, revision, _events(self._store, changes, places, watcher.prev_kv, made))

    def _notify_of_one(self, revision: int, change: Change) -> None:
        """Delivers a commit with a single change to the synced watchers. This is the common case of
        `notify`.
        """
        key, _, rev, _ = change
        watching = self._synced.watching(key)
        hits = [watcher for watcher in watching if watcher.next_revision <= revision and watcher.wants(rev)]
        crowded = Past(self._store) if len(hits) > min(WATCHERS_PER_TURN, EVENTS_PER_TURN) else None
        plain: Events | None = None
        with_previous: Events | None = None
        for watcher in hits:
            if crowded:
                self._outrun(watcher, revision, crowded)
            elif watcher.state is State.SYNCED:
                watcher.next_revision = revision + 1
                if watcher.prev_kv:
                    if with_previous is None:
                        with_previous = Events.joined(event_of(change, self._store), 1)
                    events = with_previous
                else:
                    if plain is None:
                        plain = Events.joined(event_of(change, None), 1)
                    events = plain
                self._offer(watcher, revision, events)

    def sync(self, limit: int = 1000) -> bool:
        """Runs one round of catch-up for blocked and unsynced watchers, reading about `limit` changes.

        Returns whether another round would find work now. Blocked watchers do not count if all their sinks
        are full.
        """
        room = self._retry()
        if self._catching_up is None and self._unsynced:
            self._catching_up = self._catch_up(limit)
        if self._catching_up is not None and next(self._catching_up, True):
            self._catching_up = None
        if not self._unsynced:
            self._made = None
        return bool(self._catching_up or self._unsynced or (room and self._blocked))

    def _retry(self) -> bool:
        """Tries again to deliver events to some of the watchers whose receivers were full. Returns whether
        any receiver accepted them.
        """
        room = False
        for watcher in list(islice(self._blocked, WATCHERS_PER_TURN)):
            pending = watcher.pending
            if watcher.state is not State.BLOCKED or pending is None:
                continue  # an earlier sink of this round cancelled it
            took = watcher.sink(watcher, *pending)
            room = room or took
            if watcher.state is not State.BLOCKED:
                continue
            self._leave(watcher)
            if not took:
                self._blocked[watcher] = None  # behind the others
            else:
                watcher.pending = None
                if watcher.compact_revision:
                    watcher.state = State.ENDED
                else:
                    self._rejoin(watcher)
        return room

    def _catch_up(self, limit: int) -> Steps[None]:
        """Reads about `limit` past changes from the store and delivers them to a batch of unsynced watchers.

        Yields between steps if a revision has very many changes.
        """
        chosen: dict[Watcher, Watcher] = {}  # each with the first that wants the same
        alike: dict[object, Watcher] = {}
        first = spared = None
        store = self._store
        for watcher in list(islice(self._unsynced, WATCHERS_PER_TURN)):
            if watcher.state is not State.UNSYNCED:
                continue  # the sink of one that ended here cancelled it
            self._review_spared(watcher)
            if watcher.next_revision < (watcher.spared or store).compact_revision:
                self._end_compacted(watcher)
                continue
            if first is None:
                first, spared = watcher.next_revision, watcher.spared
            if watcher.next_revision >= first:
                wish = (watcher.key, watcher.end, watcher.next_revision, watcher.no_put, watcher.no_delete)
                chosen[watcher] = alike.setdefault(wish, watcher)
        if first is None:
            return
        revision = store.current_revision
        fair = max(1, EVENTS_PER_TURN // len(chosen))
        changes, following = yield from store.changes(first, min(limit, fair))
        if first < (spared or store).compact_revision:
            return  # some of it may be missing
        origin = (store, first, store.compact_revision)
        made = self._made[1] if self._made is not None and self._made[0] == origin else {}
        self._made = (origin, made)
        hits: dict[Watcher, list[int]] = {}
        compared = given = 0
        distinct = _Group()
        for watcher in alike.values():
            distinct.add(watcher)
        for place, (key, _, rev, _) in enumerate(changes):
            watching = distinct.watching(key)
            for watcher in watching:
                if watcher.next_revision <= main_of(rev) and watcher.wants(rev):
                    hits.setdefault(watcher, []).append(place)
            compared += 1 + len(watching)
            if compared > EVENTS_PER_TURN:
                compared = 0
                yield
        for watcher, like in chosen.items():
            if given > EVENTS_PER_TURN:
                given = 0
                yield
            if watcher.state is not State.UNSYNCED or watcher.next_revision >= following:
                continue
            self._leave(watcher)
            watcher.next_revision = max(watcher.next_revision, following)
            self._rejoin(watcher)
            places = hits.get(like)
            if places is None:
                continue
            self._offer(watcher, revision, _events(store, changes, places, watcher.prev_kv, made))
            given += len(places)

    def _review_spared(self, watcher: Watcher) -> None:
        spared, store = watcher.spared, self._store
        if spared is None or (spared.store is store and not store.compactions):
            return
        if (
            spared.store is not store
            or sum(job.revision > watcher.next_revision for job in store.compactions) > 1
        ):
            watcher.spared = None
        elif spared.compact_revision < store.compact_revision <= watcher.next_revision:
            watcher.spared = Past(store)

    def _end_compacted(self, watcher: Watcher) -> None:
        revision = self._store.compact_revision
        watcher.compact_revision = revision
        if watcher.sink(watcher, revision, Events()):
            self.cancel(watcher)
        elif watcher.state is State.UNSYNCED:
            self._block(watcher, revision, Events())

    def progress_revision(self, watchers: Iterable[Watcher]) -> int | None:
        """Returns the revision for a progress notification: all `watchers` have been given everything up to
        it.

        Returns None if that is not certain for one of them, or if there are none. The caller must send the
        notification after the events that their sinks have accepted.
        """
        revision = self._store.current_revision
        if self._notified != revision:
            return None
        known = None
        for watcher in watchers:
            if watcher.state is not State.SYNCED or watcher.start_revision > revision:
                return None
            known = revision
        return known

    def open(self, store: Store) -> None:
        """Switches to a new store, as after a snapshot. Watchers continue from the revisions they had
        reached.
        """
        self._store = store
        reached = self._notified + 1
        self._notified = self._store.current_revision
        for watcher in list(self._synced.watchers):
            self._leave(watcher)
            watcher.next_revision = max(watcher.next_revision, reached)
            self._rejoin(watcher)

    def _offer(self, watcher: Watcher, revision: int, events: Events) -> None:
        if not watcher.sink(watcher, revision, events) and watcher.state is not State.ENDED:
            self._block(watcher, revision, events)

    # Moving between states.

    def _leave(self, watcher: Watcher) -> None:
        if watcher.state is State.SYNCED:
            self._synced.remove(watcher)
        elif watcher.state is State.UNSYNCED:
            del self._unsynced[watcher]
        elif watcher.state is State.BLOCKED:
            del self._blocked[watcher]

    def _outrun(self, watcher: Watcher, revision: int, now: Past) -> None:
        """Postpones an up-to-date watcher's events from `revision` on: it will catch up from the store later.

        It holds `now`, a frozen view of the store, so that a compaction cannot remove those events meanwhile.
        """
        self._synced.remove(watcher)
        watcher.next_revision, watcher.spared = revision, now
        self._to_unsynced(watcher)

    def _to_synced(self, watcher: Watcher) -> None:
        watcher.state, watcher.spared = State.SYNCED, None
        self._synced.add(watcher)

    def _to_unsynced(self, watcher: Watcher) -> None:
        watcher.state = State.UNSYNCED
        self._unsynced[watcher] = None

    def _rejoin(self, watcher: Watcher) -> None:
        if watcher.next_revision > self._store.current_revision:
            self._to_synced(watcher)
        else:
            self._to_unsynced(watcher)

    def _block(self, watcher: Watcher, revision: int, events: Events) -> None:
        self._leave(watcher)
        watcher.state, watcher.spared = State.BLOCKED, None
        watcher.pending = (revision, events)
        self._blocked[watcher] = None

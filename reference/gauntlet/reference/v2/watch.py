"""v2 watches (`wait=true`): delivers each event to the watchers that it concerns.

Rules (etcd 3.4, v2store):
- A watcher receives the events of its key, the removal of a directory above it and, if it is recursive, the
  events of all keys below it.
- It receives events of hidden keys below its own only when it asks for past events, and never a refresh.
- It gets one event, or with `stream` all of them, in order.
- A stream never skips an event. It is ended when its client does not keep up, or when the event has left the
  history window before this member saw it, as after a snapshot. The client then asks again with its index.
"""

from __future__ import annotations

import asyncio
from collections import Counter, deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from gauntlet.api.go_text import go_json
from gauntlet.api.wire.turns import Turns
from gauntlet.reference.apply import StateMachine
from gauntlet.reference.server.pacing import in_turns, next_change
from gauntlet.reference.steps import Steps
from gauntlet.reference.v2.encode import shown_event
from gauntlet.reference.v2.exchange import MAX_BACKLOG, Exchange
from gauntlet.reference.v2.form import MAX_DEPTH, MAX_KEY_BYTES
from gauntlet.reference.v2.layout import EMPTY_INDEX, EVENT_WINDOW, INDEX, Draft, event_key
from gauntlet.reference.v2.tree import Event, lineage
from sortedcontainers import SortedDict


class _Summary(NamedTuple):
    """The fields of a v2 event that decide which watchers receive it. `number` is the event's index."""

    number: int
    path: str
    removes_directory: bool


@dataclass(slots=True, eq=False)
class Watch:
    """One client's v2 watch request.

    `since` is the first event index that it wants. `allowed` returns whether its client may still read.
    """

    exchange: Exchange
    path: str
    recursive: bool
    stream: bool
    since: int
    allowed: Callable[[], bool]
    over: asyncio.Event = field(default_factory=asyncio.Event)

    def wants(self, event: _Summary) -> bool:
        return event.number >= self.since and (
            event.path == self.path
            or (self.recursive and event.path.startswith(self.path + "/"))
            or (event.removes_directory and self.path.startswith(event.path + "/"))
        )


class Watches:
    def __init__(self, machine: StateMachine, turns: Turns) -> None:
        self.count = 0
        self.actions: Counter[str] = Counter()
        """The events that this member has seen, by action."""
        self._machine = machine
        self._turns = turns
        self._by_path: SortedDict = SortedDict()  # path -> {watch: None}
        self._history: deque[_Summary] = deque(maxlen=EVENT_WINDOW)
        self._told = EMPTY_INDEX
        self._lost = 0  # the newest event that this member never saw
        self._created = 0  # the create revision of the index key

    async def serve(self, watch: Watch) -> None:
        """Sends matching events to the watch's client, past ones first, and returns when the watch has
        ended.
        """
        while watch.since <= self._told:
            line = await in_turns(self._turns, self._from_history(watch))
            if line is None or not watch.allowed():
                return
            if line:
                await watch.exchange.write(line)
                if not watch.stream:
                    return
        same_path = self._by_path.setdefault(watch.path, {})
        same_path[watch] = None
        self.count += 1
        try:
            await watch.over.wait()
        finally:
            self.count -= 1
            del same_path[watch]
            if not same_path:
                del self._by_path[watch.path]

    def _from_history(self, watch: Watch) -> Steps[bytes | None]:
        """Returns the next past event for a watch that is behind, as a JSON line, and advances the watch.

        Returns b"" if no past event matches, and None if the event may have been lost.
        """
        yield
        if watch.since <= max(self._lost, self._told - EVENT_WINDOW):
            return None
        found = next(filter(watch.wants, self._history), None)
        watch.since = (found.number if found else self._told) + 1
        if found is None:
            return b""
        event = _stored(Draft(self._machine.store), found.number)
        return _line(event) if event else None

    async def follow(self) -> None:
        """Delivers new events to the watchers, and then waits for the next change of the v2 index."""
        seen = await in_turns(self._turns, self._catch_up())
        if Draft(self._machine.store).stored(INDEX).mod_revision == seen:
            await next_change(self._machine.watches, INDEX)

    def _catch_up(self) -> Steps[int]:
        draft = Draft(self._machine.store)
        index, pair = draft.index, draft.stored(INDEX)
        if self._created not in (0, pair.create_revision) or index < self._told:
            # A v3 client has deleted v2's keys: the index begins anew.
            self._history.clear()
            self._told, self._lost = EMPTY_INDEX, 0
            yield from self._end_up_to(2**64)
        self._created = pair.create_revision
        while self._told < index:
            self._told = max(self._told + 1, index - EVENT_WINDOW)
            if event := _stored(draft, self._told):
                yield from self._tell(event)
            else:
                self._lost = self._told
                yield from self._end_up_to(self._told)
            yield
        return pair.mod_revision

    def _end_up_to(self, index: int) -> Steps[None]:
        for same_path in list(self._by_path.values()):
            for watch in list(same_path):
                if watch.since <= index:
                    watch.over.set()
                yield

    def _tell(self, event: Event) -> Steps[None]:
        self.actions[event["action"]] += 1
        if event["refresh"]:
            return
        path = event["node"]["key"]
        summary = _Summary(
            self._told, path, event["action"] in ("delete", "expire") and "dir" in event["node"]
        )
        self._history.append(summary)
        watched = [above for above in ("", *lineage(path)) if "/_" not in path[len(above) :]]
        if summary.removes_directory:
            watched += self._by_path.irange(path + "/", path + "0", inclusive=(True, False))
        line = b""
        for each in watched:
            for watch in list(self._by_path.get(each, ())):
                if watch.wants(summary) and not watch.over.is_set():
                    responder = watch.exchange.responder
                    able = responder.backlog <= 4 * MAX_BACKLOG and watch.allowed()
                    if able:
                        responder.write(line := line or _line(event))
                    if not (able and watch.stream):
                        watch.over.set()
                yield


def _stored(draft: Draft, index: int) -> Event | None:
    """Reads the v2 API's event with this index from `draft`, a view of the v3 store that holds v2's data.

    Returns None if the event has left the history or a v3 client overwrote it.
    """
    try:
        event: Event = draft.get(event_key(index))
        node = event["node"]
        # Telling of a key costs its length times its depth. An in-order key has one more level.
        possible = node["key"].count("/") <= MAX_DEPTH + 1 and len(node["key"]) <= 2 * MAX_KEY_BYTES
        return event if possible and node["modifiedIndex"] == index else None
    except ValueError, TypeError, KeyError, AttributeError, RecursionError:
        return None


def _line(event: Event) -> bytes:
    return go_json(shown_event(event)) + b"\n"

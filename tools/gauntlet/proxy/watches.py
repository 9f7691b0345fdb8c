"""The gRPC proxy's Watch service, in which watches of the same range share one watch at the member.

A *watcher* is a client's watch. A *broadcast* is a watch at the member, alone on its stream, and the watchers
that it serves. Both know the next revision that they need.

Rules:
1. Every watcher begins with a broadcast of its own, made with its client's credentials. So the member checks
   permission, range and compaction, and determines the current revision.
2. A broadcast that has caught up hands its watchers to another of the same range that has caught up and is
   not ahead of it. Watchers skip events that they have already received. No watcher waits while another
   catches up on old events.
3. Broadcasts ask for everything: previous values, progress, fragments. Each watcher gets what it asked for.
4. The watcher of a slow client leaves its broadcast, and nothing is buffered for it. When the client has
   caught up, the watcher resumes by rule 1 from where it was. So do the watchers of a broadcast whose member
   is lost. If that fails, the client's stream ends as Unavailable, upon which etcd's clients resume
   themselves.
5. A progress request goes to every broadcast of the stream. It is answered with the revision that all have
   reached, unless the client has seen a later one; then they are asked again. As from a member, there is no
   answer while a watcher is behind or has not reached its start.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import NamedTuple

from gauntlet.api.errors import NO_LEADER, Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.api.wire.client_connection import ClientStream
from gauntlet.proxy.calls import REQUIRE_LEADER, Client
from gauntlet.proxy.cluster import WATCH, Cluster
from gauntlet.proxy.metrics import Metrics
from gauntlet.proxy.namespace import Namespace
from gauntlet.proxy.tasks import Tasks

ALL_WATCHERS = -1
PROGRESS_ATTEMPTS = 20

_DUPLICATE_ID = "mvcc: duplicate watch ID provided on the WatchStream"
_PROGRESS = pb.WatchRequest(progress_request=pb.WatchProgressRequest()).SerializeToString()


class Topic(NamedTuple):
    """The parameters that clients' watches must have in common to share one watch at the member."""

    key: bytes
    range_end: bytes
    require_leader: bool


class View(NamedTuple):
    """The options of a client's watch that select and format its events.

    Each filter is the number of the event type that it hides.
    """

    filters: frozenset[int]
    prev_kv: bool
    fragment: bool


@dataclass(slots=True)
class Events:
    """The events of one watch response, encoded once for all watchers with the same filters and options.

    Each stream sends these shared bytes as the last field of its own message (the `Rest` protocol).
    """

    encoded: bytes
    count: int
    texts: dict[str, bytes] = field(default_factory=dict)

    def __len__(self) -> int:
        return self.count


@dataclass(slots=True, eq=False)
class Watcher:
    """One client's watch, and the shared watch at the member (`broadcast`) that feeds it.

    If `broadcast` is None, the watcher is waiting to resume, or it has `ended` and keeps its ID until the
    client cancels it.
    """

    owner: WatchStream
    id: int
    topic: Topic
    view: View
    progress_notify: bool
    start_revision: int
    next_revision: int
    broadcast: Broadcast | None = None
    ended: bool = False


class Watches:
    """The proxy's implementation of etcd's Watch service, which merges watches of the same range."""

    def __init__(self, cluster: Cluster, namespace: Namespace, metrics: Metrics, tasks: Tasks) -> None:
        self.namespace = namespace
        self.metrics = metrics
        self.tasks = tasks
        self.caught_up: dict[Topic, set[Broadcast]] = {}
        self._cluster = cluster
        metrics.watchers_coalescing.set_function(
            lambda: sum(len(each.watchers) - 1 for same in self.caught_up.values() for each in same)
        )

    async def serve(self, client: Client) -> None:
        await WatchStream(self, client).run()

    async def open(
        self, topic: Topic, revision: int, client: Client
    ) -> tuple[ClientStream, pb.WatchResponse]:
        """Creates a watch at the member.

        Returns its stream and the first response, which may be a refusal.
        """
        create = pb.WatchCreateRequest(
            key=topic.key,
            range_end=topic.range_end,
            start_revision=revision,
            prev_kv=True,
            progress_notify=True,
            fragment=True,
        )
        self.namespace.add(create)
        stream = await self._cluster.stream(WATCH, client.metadata)
        try:
            stream.post(pb.WatchRequest(create_request=create).SerializeToString())
            return stream, await _receive(stream)
        except BaseException:  # cancellation too: nobody else has the stream yet
            stream.cancel()
            raise


class Broadcast:
    def __init__(
        self, service: Watches, stream: ClientStream, first: Watcher, start: int, revision: int
    ) -> None:
        """Starts relaying the member's watch on `stream` to its first watcher.

        `start` is the requested start revision, and `revision` the member's revision when it created the
        watch.
        """
        self.watchers = {first: None}
        self.next_revision = first.next_revision
        self._service = service
        self._stream = stream
        self._topic = first.topic
        self._asked = False  # for progress
        self._started = start <= revision  # until then the member ignores progress requests
        self._task = service.tasks.start(self._run())
        first.broadcast = self
        self._merge(revision)

    def remove(self, watcher: Watcher) -> None:
        """Detaches `watcher` from this shared watch.

        Removing the last watcher closes the stream to the member.
        """
        del self.watchers[watcher]
        watcher.broadcast = None
        watcher.next_revision = max(watcher.next_revision, self.next_revision)
        if not self.watchers:
            self._task.cancel()
            self._stream.cancel()
            same = self._service.caught_up.get(self._topic, set())
            same.discard(self)
            if not same:
                self._service.caught_up.pop(self._topic, None)

    def ask_progress(self) -> None:
        self._asked = True
        if not self._stream.pending:  # else the member has not read the last one
            with suppress(RpcError):  # `_run` gets it too
                self._stream.post(_PROGRESS)

    async def _run(self) -> None:
        try:
            while self.watchers:
                fragments = [await _receive(self._stream)]
                while fragments[-1].fragment:
                    fragments.append(await _receive(self._stream))
                response = fragments[-1]
                self._started = True
                if response.canceled:
                    self._cancelled(response)
                elif response.events:
                    self._deliver(fragments)
                else:
                    self._progressed(response)
                self._merge(response.header.revision)
        except RpcError as error:
            for watcher in list(self.watchers):
                if error.code in (Code.UNAVAILABLE, Code.CANCELLED) and error != NO_LEADER:
                    watcher.owner.suspend(watcher)
                else:
                    self.remove(watcher)
                    watcher.owner.client.fail(error)

    def _deliver(self, fragments: Sequence[pb.WatchResponse]) -> None:
        for fragment in fragments:
            self._service.namespace.remove(fragment)
        first, last = fragments[0].events[0].kv.mod_revision, fragments[-1].events[-1].kv.mod_revision
        self.next_revision = first
        self._service.metrics.events_coalescing.inc(len(self.watchers) - 1)
        selected: dict[tuple[View, int], list[Events]] = {}
        for watcher in list(self.watchers):
            wanted = watcher.view, max(first, watcher.next_revision)
            if wanted not in selected:
                selected[wanted] = _select(fragments, *wanted)
            if selected[wanted]:
                watcher.owner.deliver(watcher, fragments[-1].header, selected[wanted])
        self.next_revision = last + 1

    def _progressed(self, response: pb.WatchResponse) -> None:
        self.next_revision = max(self.next_revision, response.header.revision + 1)
        if response.watch_id == ALL_WATCHERS:
            self._asked = False
        for watcher in self.watchers:
            if response.watch_id == ALL_WATCHERS:
                watcher.owner.progress_answered(watcher)
            elif watcher.progress_notify:
                watcher.owner.notify_progress(watcher, response.header)

    def _cancelled(self, response: pb.WatchResponse) -> None:
        for watcher in list(self.watchers):
            if watcher.next_revision >= response.compact_revision > self.next_revision:
                watcher.owner.suspend(watcher)  # it was ahead, and needs nothing that is gone
            else:
                self.remove(watcher)
                watcher.ended = True
                response.watch_id = watcher.id
                watcher.owner.client.stream.send(response)
                watcher.owner.progress_answered(watcher)

    def _merge(self, revision: int) -> None:
        """Merges this upstream watch into another of the same key range, so that the proxy needs fewer
        watches at the member.

        Its clients' watchers move over only if both have caught up and the other is not ahead. `revision` is
        the member's revision in its last response.
        """
        if not self.watchers or self.next_revision <= revision:
            return
        same = self._service.caught_up.setdefault(self._topic, set())
        same.add(self)
        others = (each for each in same if each is not self and (each._started or not self._started))
        other = next((each for each in others if each.next_revision <= self.next_revision), None)
        if other is not None:
            for watcher in list(self.watchers):
                self.remove(watcher)
                other.watchers[watcher] = None
                watcher.broadcast = other
            if self._asked:
                other.ask_progress()


class WatchStream:
    """Serves one client's Watch stream, and holds the watchers created on it."""

    def __init__(self, service: Watches, client: Client) -> None:
        self.client = client
        self._service = service
        self._watchers: dict[int, Watcher] = {}
        self._next_id = 0
        self._header = pb.ResponseHeader()  # the one with the newest revision that the client has seen
        self._suspended: asyncio.Queue[Watcher] = asyncio.Queue()
        self._unanswered: set[Watcher] = set()  # for which a progress request waits
        self._attempts = 0

    async def run(self) -> None:
        resuming = self._service.tasks.start(self._resume())
        try:
            while (request := await self.client.receive()) is not None:
                if request.HasField("create_request"):
                    await self._create(request.create_request)
                elif request.HasField("cancel_request"):
                    self._cancel(request.cancel_request.watch_id)
                elif request.HasField("progress_request"):
                    self._attempts = PROGRESS_ATTEMPTS
                    self._ask_progress()
            await resuming  # a client that has nothing more to ask still gets its events
        finally:
            resuming.cancel()
            for watcher in self._watchers.values():
                if watcher.broadcast is not None:
                    watcher.broadcast.remove(watcher)

    async def _create(self, request: pb.WatchCreateRequest) -> None:
        topic = Topic(request.key or b"\0", request.range_end, REQUIRE_LEADER in self.client.metadata)
        start = request.start_revision
        stream, response = await self._service.open(topic, start, self.client)
        if not response.canceled and request.watch_id and request.watch_id in self._watchers:
            response.watch_id, response.canceled, response.cancel_reason = ALL_WATCHERS, True, _DUPLICATE_ID
        if response.canceled:
            stream.cancel()
        else:
            response.watch_id = request.watch_id or self._free_id()
            view = View(frozenset(request.filters), request.prev_kv, request.fragment)
            now = response.header.revision
            watcher = Watcher(
                self, response.watch_id, topic, view, request.progress_notify, start, start or now + 1
            )
            self._watchers[watcher.id] = watcher
            Broadcast(self._service, stream, watcher, start, now)
        self._send(response)

    def _free_id(self) -> int:
        while self._next_id in self._watchers:
            self._next_id += 1
        self._next_id += 1
        return self._next_id - 1

    def _cancel(self, watch_id: int) -> None:
        if watcher := self._watchers.pop(watch_id, None):
            watcher.ended = True
            if watcher.broadcast is not None:
                watcher.broadcast.remove(watcher)
            self._send(pb.WatchResponse(header=self._header, watch_id=watch_id, canceled=True))
            self.progress_answered(watcher)

    def _send(self, response: pb.WatchResponse, events: Events | None = None) -> None:
        if response.header.revision >= self._header.revision:
            self._header = response.header
        self.client.stream.send(response, events)

    # Events, and rule 4.

    def deliver(self, watcher: Watcher, header: pb.ResponseHeader, fragments: Sequence[Events]) -> None:
        if self.client.slow:
            self.suspend(watcher)
            return
        for events in fragments:
            more = events is not fragments[-1]
            self._send(pb.WatchResponse(header=header, watch_id=watcher.id, fragment=more), events)

    def suspend(self, watcher: Watcher) -> None:
        assert watcher.broadcast is not None
        watcher.broadcast.remove(watcher)
        self._suspended.put_nowait(watcher)

    async def _resume(self) -> None:
        try:
            while watcher := await self._suspended.get():
                await self.client.drained()
                stream, response = await self._service.open(watcher.topic, watcher.next_revision, self.client)
                if watcher.ended:
                    stream.cancel()
                elif response.canceled:  # the token has expired, say
                    stream.cancel()
                    raise RpcError(
                        Code.UNAVAILABLE, f"the proxy cannot resume a watch: {response.cancel_reason}"
                    )
                else:
                    Broadcast(self._service, stream, watcher, watcher.next_revision, response.header.revision)
        except RpcError as error:
            self.client.fail(error)

    # Progress, and rule 5.

    def notify_progress(self, watcher: Watcher, header: pb.ResponseHeader) -> None:
        if header.revision >= max(watcher.start_revision, watcher.next_revision - 1) and not self.client.slow:
            self._send(pb.WatchResponse(header=header, watch_id=watcher.id))

    def _ask_progress(self) -> None:
        self._attempts -= 1
        self._unanswered = {watcher for watcher in self._watchers.values() if not watcher.ended}
        for broadcast in {watcher.broadcast for watcher in self._unanswered}:
            if broadcast is not None:
                broadcast.ask_progress()

    def progress_answered(self, watcher: Watcher) -> None:
        if watcher not in self._unanswered:
            return
        self._unanswered.remove(watcher)
        if self._unanswered:
            return
        live = [each for each in self._watchers.values() if not each.ended]
        reached = min(((each.broadcast or each).next_revision - 1 for each in live), default=0)
        if reached < self._header.revision:
            if self._attempts:
                self._ask_progress()
        elif all(each.start_revision <= reached for each in live):
            response = pb.WatchResponse(header=self._header, watch_id=ALL_WATCHERS)
            response.header.revision = reached
            self._send(response)


async def _receive(stream: ClientStream) -> pb.WatchResponse:
    data = await stream.receive()
    if data is None:
        raise RpcError(Code.UNAVAILABLE, "the member ended the watch stream")
    return pb.WatchResponse.FromString(data)


def _select(fragments: Sequence[pb.WatchResponse], view: View, revision: int) -> list[Events]:
    """Returns the encoded events from `revision` on that pass the filters of `view`.

    They are grouped as in the member's fragments if the view accepts fragments, and otherwise form one group.
    """
    groups = [
        [
            event if view.prev_kv else mvccpb.Event(type=event.type, kv=event.kv)
            for event in fragment.events
            if event.kv.mod_revision >= revision and event.type not in view.filters
        ]
        for fragment in fragments
    ]
    if not view.fragment:
        groups = [[event for group in groups for event in group]]
    return [
        Events(pb.WatchResponse(events=group).SerializeToString(), len(group)) for group in groups if group
    ]

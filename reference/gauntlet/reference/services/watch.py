"""The Watch service: a stream carries many watchers, and each receives its keys' changes in order.

Rules (etcd's watch server):
- A watcher's events never come before its `created` response.
- The response to a progress request has the watch ID -1 and covers all watchers of the stream. It is omitted
  unless each of them has received all events up to its revision.
- Periodic progress notifications are sent per watcher, only to those without an event since the last one.
- A response above the maximum request size is sent in fragments if the watcher asked for that.
- A watcher that a compaction has ended keeps its ID until the client cancels it, and that cancel request is
  answered like any other.
- A stream whose client reads too slowly gets nothing more until it has caught up. Its watchers wait without
  delaying other streams.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from functools import partial

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.api.wire.types import ServerStream
from gauntlet.reference.auth.tokens import NOBODY
from gauntlet.reference.formats.varint import MASK64, encode, field_uint
from gauntlet.reference.mvcc.events import Events
from gauntlet.reference.mvcc.watch import EmptyWatchRangeError, Watcher, check_range
from gauntlet.reference.node import Node
from gauntlet.reference.services.base import Service
from gauntlet.reference.services.guard import Guard
from gauntlet.reference.steps import Steps

# Bytes that may wait for a slow client before its watchers are held back.
MAX_BACKLOG = 4 * 1024 * 1024
CANCELLED_AT_ONCE = 500
ALL_WATCHERS = -1
# How Go writes the codes that a refused watch may have.
_GO_CODES = {
    errors.Code.INVALID_ARGUMENT: "InvalidArgument",
    errors.Code.PERMISSION_DENIED: "PermissionDenied",
    errors.Code.UNAUTHENTICATED: "Unauthenticated",
}
DUPLICATE_ID = "mvcc: duplicate watch ID provided on the WatchStream"


@dataclass(slots=True)
class Watch:
    """A stream's record of one watcher: its encoded ID, its options, and whether it has had recent events."""

    watcher: Watcher
    encoded_id: bytes  # as a field of a response
    fragment: bool
    progress: bool
    quiet: bool = True

    @property
    def told_compacted(self) -> bool:
        return self.watcher.compact_revision != 0


class WatchService(Service):
    """The handlers of etcd's Watch API.

    `progress_interval` is the number of seconds between progress notifications. `max_response` is the size in
    bytes above which a response is split into fragments.
    """

    def __init__(self, node: Node, guard: Guard, progress_interval: float, max_response: int) -> None:
        super().__init__(node, guard)
        self.progress_interval = progress_interval
        self.max_response = max_response
        self._streams: dict[WatchStream, None] = {}

    def watch(self, stream: ServerStream) -> WatchStream:
        receiver = WatchStream(self, stream)
        self._streams[receiver] = None
        return receiver

    def forget(self, stream: WatchStream) -> None:
        self._streams.pop(stream, None)

    def tick(self) -> None:
        """Sends the periodic progress notifications that are due on any watch stream."""
        now = self.node.now()
        for stream in list(self._streams):
            stream.progress_due(now)


class WatchStream:
    """One client's Watch stream, which handles the client's requests and sends its watchers' events."""

    def __init__(self, service: WatchService, stream: ServerStream) -> None:
        self._ended = False
        self._service = service
        self._node = service.node
        self._stream = stream
        self._watches: dict[int, Watch] = {}
        self._next_id = 0
        # Spread the notes of streams that began together over a tenth of the interval.
        spread = 1 + (service.node.next_id() & 0xFF) / 2560
        self._interval = service.progress_interval * spread
        self._next_progress = service.node.now() + self._interval
        stream.on_drain(service.node.wake)

    # What the client sends.

    def on_message(self, message: pb.WatchRequest) -> None:
        kind = message.WhichOneof("request_union")
        if kind == "create_request":
            self._create(message.create_request)
        elif kind == "cancel_request":
            self._cancel(message.cancel_request.watch_id)
        elif kind == "progress_request":
            live = (watch.watcher for watch in self._watches.values() if not watch.told_compacted)
            self._progress(ALL_WATCHERS, live)

    def on_half_close(self) -> None:
        """Does nothing: a client that has closed its sending side still receives its events."""

    def on_cancel(self) -> None:
        self._ended = True
        self._service.forget(self)
        watches, self._watches = self._watches, {}
        self._service.turns.run(self._cancel_all(watches))

    def _cancel_all(self, watches: dict[int, Watch]) -> Steps[None]:
        """Cancels all watchers of a closed stream in batches, because there may be a million.

        The events of watchers that are not cancelled yet are discarded.
        """
        for number, watch in enumerate(watches.values(), 1):
            self._node.machine.watches.cancel(watch.watcher)
            if number % CANCELLED_AT_ONCE == 0:
                yield

    def _create(self, request: pb.WatchCreateRequest) -> None:
        if request.start_revision < 0:
            self._refuse(errors.COMPACTED.message)
            return
        guard = self._service.guard
        if not guard.store.enabled:
            self._start(request)
            return
        asked = pb.RangeRequest(key=request.key or b"\x00", range_end=request.range_end)
        guard.allow(
            self._stream.context,
            lambda caller: guard.permissions.check_range(caller or NOBODY, asked),
            lambda: self._start(request),
            self._refuse_caller,
        )

    def _refuse_caller(self, error: RpcError) -> None:
        # The header of a call says code and message; of a watch only this text is left.
        self._refuse(f"rpc error: code = {_GO_CODES[error.code]} desc = {error.message}")

    def _start(self, request: pb.WatchCreateRequest) -> None:
        if self._ended:
            return
        key = request.key or b"\x00"
        try:
            check_range(key, request.range_end)
        except EmptyWatchRangeError as error:
            self._refuse(str(error))
            return
        watch_id = request.watch_id
        if watch_id == 0:
            while self._next_id in self._watches:
                self._next_id += 1
            watch_id = self._next_id
        elif watch_id in self._watches:
            self._refuse(DUPLICATE_ID)
            return
        watcher = self._node.machine.watches.watch(
            key,
            request.range_end,
            request.start_revision,
            partial(self._deliver, watch_id),
            no_put=pb.WatchCreateRequest.NOPUT in request.filters,
            no_delete=pb.WatchCreateRequest.NODELETE in request.filters,
            prev_kv=request.prev_kv,
        )
        # Only now: a refused watch uses up no id.
        if request.watch_id == 0:
            self._next_id += 1
        encoded_id = field_uint(b"\x10", watch_id & MASK64)
        self._watches[watch_id] = Watch(watcher, encoded_id, request.fragment, request.progress_notify)
        self._stream.send(pb.WatchResponse(header=self._service.header(), watch_id=watch_id, created=True))
        self._node.wake()

    def _refuse(self, reason: str) -> None:
        self._stream.send(
            pb.WatchResponse(
                header=self._service.header(),
                watch_id=ALL_WATCHERS,
                created=True,
                canceled=True,
                cancel_reason=reason,
            )
        )

    def _cancel(self, watch_id: int) -> None:
        watch = self._watches.pop(watch_id, None)
        if watch is None:
            return
        self._node.machine.watches.cancel(watch.watcher)
        self._stream.send(pb.WatchResponse(header=self._service.header(), watch_id=watch_id, canceled=True))

    # What the watchers have for the client.

    def _deliver(self, watch_id: int, watcher: Watcher, revision: int, events: Events) -> bool:
        if self._ended:
            return True
        if self._stream.backlog > MAX_BACKLOG:
            return False
        watch = self._watches[watch_id]
        watch.quiet = False
        service = self._service
        if watcher.compact_revision:
            ended = pb.WatchResponse(header=service.bare_header(), watch_id=watch_id, canceled=True)
            ended.compact_revision = watcher.compact_revision
            self._stream.send(ended)
            return True
        head = service.only_a_header(revision) + watch.encoded_id
        if watch.fragment and len(events) > 1 and len(head) + len(events.encoded) >= service.max_response:
            for fragment in fragments(
                pb.WatchResponse.FromString(head + events.encoded), service.max_response
            ):
                self._stream.send(fragment)
        else:
            self._stream.send(head, events)
        return True

    def progress_due(self, now: float) -> None:
        if now < self._next_progress:
            return
        self._next_progress = now + self._interval
        for watch_id, watch in self._watches.items():
            if watch.progress and not watch.told_compacted:
                if watch.quiet:
                    self._progress(watch_id, (watch.watcher,))
                watch.quiet = True

    def _progress(self, watch_id: int, watchers: Iterable[Watcher]) -> None:
        revision = self._node.machine.watches.progress_revision(watchers)
        if revision is not None:
            self._stream.send(pb.WatchResponse(header=self._service.header(revision), watch_id=watch_id))


def fragments(response: pb.WatchResponse, limit: int) -> Iterable[pb.WatchResponse]:
    """Splits the events of `response` into fragments below `limit` bytes each, unless one event alone is
    larger.
    """
    events = response.events
    head = pb.WatchResponse(header=response.header, watch_id=response.watch_id, fragment=True)
    size = empty = head.ByteSize()
    first = 0
    for place, event in enumerate(events):
        length = event.ByteSize()
        field = 1 + len(encode(length)) + length
        if place > first and size + field >= limit:
            yield _fragment(head, events[first:place])
            first, size = place, empty
        size += field
    head.fragment = False
    yield _fragment(head, events[first:])


def _fragment(head: pb.WatchResponse, events: Iterable[mvccpb.Event]) -> pb.WatchResponse:
    piece = pb.WatchResponse()
    piece.CopyFrom(head)
    piece.events.extend(events)
    return piece

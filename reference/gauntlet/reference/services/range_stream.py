"""RangeStream: a range as a stream of messages, each about as big as a request may be.

Rules (new in etcd 3.7):

- Sort orders other than ascending by key, and bounds on revisions, are refused: they would need the whole
  answer first.
- All messages show one revision: the one asked for, or that of the store when the first was read. One that
  is compacted away meanwhile ends the stream with COMPACTED.
- The first message holds up to ten pairs. The number doubles after a message below half of the size aimed
  at (the largest request), and halves after one above twice of it.
- Only the last message has a header, whose revision is that of the store at the first, and `more` and
  `count`, which are what a plain range would have said.
- Who calls is asked once, before the first message.
- Nothing is read ahead: the next chunk is read once the client has taken enough of what was sent. A chunk
  may have many pairs: they are read in steps.
- A sort target without an order is taken, as upstream's tests demand, and answered in one message. (Upstream
  sorts each chunk by itself, and may skip and repeat keys.)
"""

from __future__ import annotations

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.types import DEFECT, ServerStream
from gauntlet.reference.mvcc import checks, long_reads, operations
from gauntlet.reference.services.base import Service
from gauntlet.reference.steps import Steps

FIRST_CHUNK = 10  # pairs
# Bytes that may wait for a slow client before reading stops; above the wire's own low-water mark.
BACKLOG = 1024 * 1024

_NO_SORTING = RpcError(Code.UNIMPLEMENTED, "RangeStream does not support custom sort orders", definite=True)
_NO_FILTERS = RpcError(Code.UNIMPLEMENTED, "RangeStream does not support revision filters", definite=True)


def check_range_stream(request: pb.RangeRequest) -> None:
    """Raises the error that refuses a request which cannot be streamed."""
    checks.check_range(request)
    if request.sort_order and not operations.in_key_order(request):
        raise _NO_SORTING.fresh()
    if operations.has_filters(request):
        raise _NO_FILTERS.fresh()


def next_chunk(pairs: int, size: int, target: int) -> int:
    """How many pairs to read after a chunk of `pairs` pairs took `size` bytes, with `target` the aim."""
    if size < target // 2:
        return pairs * 2
    if size > target * 2:
        return max(1, pairs // 2)
    return pairs


class RangeStream:
    """One call: the receiver of its request, and the sender of what that asks for.

    `chunk_bytes` is the size a message is meant to have.
    """

    def __init__(self, service: Service, stream: ServerStream, chunk_bytes: int) -> None:
        self._service = service
        self._stream = stream
        self._chunk_bytes = chunk_bytes
        self._ended = False
        self._sending = False
        self._revision = 0
        self._sent = 0

    def on_message(self, message: pb.RangeRequest) -> None:
        try:
            check_range_stream(message)
        except RpcError as error:
            self._end(error)
            return
        self._request = message
        self._pairs = FIRST_CHUNK
        if message.serializable:
            self._begin(None)
        else:
            self._service.node.read(self._begin)

    def on_half_close(self) -> None:
        return

    def on_cancel(self) -> None:
        self._ended = True

    def _end(self, error: RpcError | None = None) -> None:
        if not self._ended:
            self._ended = True
            self._stream.finish(error)

    def _begin(self, error: RpcError | None) -> None:
        if self._ended:
            return
        if error is not None:
            self._end(error)
            return
        guard, request = self._service.guard, self._request
        guard.read(
            self._stream.context,
            lambda caller: guard.permissions.check_range(caller, request),
            self._serve,
            self._end,
        )

    def _serve(self) -> None:
        # A snapshot may put another store in its place; this one stays as it is.
        self._store = self._service.node.machine.store
        self._stream.on_drain(self._pump)
        self._pump()

    def _pump(self) -> None:
        if not self._sending:
            self._sending = True
            self._service.turns.run(self._send_more())

    def _send_more(self) -> Steps[None]:
        """As much as the client takes for now."""
        try:
            while not self._ended and self._stream.backlog < BACKLOG:
                yield from self._send_next()
                yield
        except RpcError as error:
            self._end(error)
        except Exception:
            self._end(DEFECT)
            raise
        self._sending = False

    def _send_next(self) -> Steps[None]:
        """Sends one message. Raises COMPACTED or FUTURE_REV."""
        request, store = self._request, self._store
        if not self._revision:
            self._revision = store.current_revision
            if request.revision <= 0:
                request.revision = self._revision
        if request.count_only:
            count = long_reads.count_keys(store, request)
            self._send_last(pb.RangeResponse(), count, more=False)
            return
        if not operations.in_key_order(request):
            body, _ = yield from long_reads.range_body(store, request)
            whole = pb.RangeResponse.FromString(body)
            self._send_last(whole, whole.count, whole.more)
            return
        limit = request.limit
        wanted = min(self._pairs, limit - self._sent) if limit else self._pairs
        # With a limit below zero there is none, and no chunks either.
        page = yield from long_reads.read_page(store, request, wanted)
        kvs = page.response.kvs
        count = self._sent + page.total
        self._sent += len(kvs)
        if page.more:
            request.key = kvs[-1].key + b"\x00"
        if not page.more or self._sent == limit:
            self._send_last(page.response, count, page.more)
        elif not self._ended:
            self._stream.send(pb.RangeStreamResponse(range_response=page.response))
            self._pairs = next_chunk(wanted, page.size, self._chunk_bytes)

    def _send_last(self, response: pb.RangeResponse, count: int, more: bool) -> None:
        if self._ended:  # meanwhile
            return
        response.header.CopyFrom(self._service.header(self._revision))
        response.more, response.count = more, count
        self._stream.send(pb.RangeStreamResponse(range_response=response))
        self._end()

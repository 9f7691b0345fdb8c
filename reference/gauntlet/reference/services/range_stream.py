"""The RangeStream RPC, which returns a range as a stream of messages, each about the maximum request size.

Rules (new in etcd 3.7):
- Sort orders other than ascending by key, and revision filters, are rejected: they would need the whole
  result first.
- All messages show one revision: the requested one, or the store's revision when the first message was read.
  If that revision is compacted meanwhile, the stream ends with COMPACTED.
- The first message holds up to ten pairs. The number doubles after a message below half of the target size
  (the maximum request size), and halves after a message above twice that size.
- Only the last message has a header, with the store's revision at the first message. It also has `more` and
  `count`, with the values that a plain range would return.
- The caller is authorized once, before the first message.
- Nothing is read ahead: the next chunk is read once the client has consumed enough of what was sent. A chunk
  may have many pairs, so it is read in steps.
- A sort target without an order is accepted, as upstream's tests demand, and answered in one message.
  (Upstream sorts each chunk by itself, and may skip and repeat keys.)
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
    """Raises an RpcError if the range request is invalid or cannot be streamed."""
    checks.check_range(request)
    if request.sort_order and not operations.in_key_order(request):
        raise _NO_SORTING.fresh()
    if operations.has_filters(request):
        raise _NO_FILTERS.fresh()


def next_chunk(pairs: int, size: int, target: int) -> int:
    """Returns how many key-value pairs the next chunk should have, to approach a size of `target` bytes.

    The previous chunk had `pairs` pairs and took `size` bytes.
    """
    if size < target // 2:
        return pairs * 2
    if size > target * 2:
        return max(1, pairs // 2)
    return pairs


class RangeStream:
    """One RangeStream call, which receives the request and sends the range in chunks.

    `chunk_bytes` is the target size of a message.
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
        """Sends chunks until the stream ends or the client's backlog is full."""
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

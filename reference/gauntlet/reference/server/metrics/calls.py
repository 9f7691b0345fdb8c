"""Counts and times client calls by wrapping the RPC handlers, for gRPC and the gateway alike."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from math import inf
from typing import Any

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.types import (
    Answer,
    Context,
    Method,
    Reply,
    Rest,
    ServerStream,
    StreamReceiver,
    UnaryHandler,
)
from gauntlet.reference.formats.varint import take
from gauntlet.reference.server.metrics.tally import APPLY_BOUNDS, Histogram, RpcTally, Tally
from gauntlet.reference.services.base import CLIENT_VERSION, is_text
from google.protobuf.message import Message

# What etcd calls a request that goes through its common path, by RPC; others are not timed there.
REQUEST_NAMES = {
    **{f"KV/{name}": name for name in ("Range", "Put", "DeleteRange", "Txn")},
    "KV/Compact": "Compaction",
    **{f"Lease/{name}": name for name in ("LeaseGrant", "LeaseRevoke")},
    "Maintenance/Alarm": "Alarm",
    **{f"Auth/{name}": name for name in ("AuthEnable", "AuthDisable", "AuthStatus", "Authenticate")},
    **{
        f"Auth/{part}{verb}": f"Auth{part}{verb}"
        for part, verbs in {
            "User": ("Add", "Get", "List", "Delete", "ChangePassword", "GrantRole", "RevokeRole"),
            "Role": ("Add", "Get", "List", "Delete", "GrantPermission", "RevokePermission"),
        }.items()
        for verb in verbs
    },
}
STREAM_FAILURES = {
    "/etcdserverpb.Watch/Watch": ("send", "watch"),
    "/etcdserverpb.Lease/LeaseKeepAlive": ("send", "lease-keepalive"),
    "/etcdserverpb.Maintenance/Snapshot": ("send", "snapshot"),
}
_OWN_TIMES = {
    "/etcdserverpb.Maintenance/Hash": "hash_times",
    "/etcdserverpb.Maintenance/HashKV": "hash_kv_times",
    "/etcdserverpb.Maintenance/Defragment": "defrag_times",
}
SETTLED_AT_ONCE = 1000
_ENCODED_OR_ERROR = (bytes, RpcError)


class Calls:
    """Wraps the handlers of an RPC method table to count and time the calls.

    `timed` keeps a latency histogram per method, for `--metrics=extensive`. `on_slow` is called with the
    method, seconds, request and response of a unary call that took longer than `slow_after` seconds; 0
    disables that.
    """

    def __init__(
        self,
        tally: Tally,
        clock: Callable[[], float],
        timed: bool,
        slow_after: float = 0.0,
        on_slow: Callable[[str, float, Any, Answer], None] | None = None,
    ) -> None:
        self.tally = tally
        self.clock = clock
        self.methods: dict[str, RpcTally] = {}
        self._unary: list[_Unary] = []
        self._timed = timed
        self.slow_after = slow_after if slow_after > 0 else inf
        self.on_slow = on_slow

    def wrap(self, methods: Mapping[str, Method]) -> dict[str, Method]:
        table: dict[str, Method] = {}
        for path, method in methods.items():
            rpc = self.methods[path] = RpcTally(self._timed)
            if method.unary is not None:
                counter = _Unary(self, path, method.unary, rpc)
                self._unary.append(counter)
                table[path] = replace(method, unary=counter.call)
                if path == "/etcdserverpb.KV/Txn":
                    table[path] = replace(method, unary=self._txn(path, method.unary, counter.call))
            else:
                table[path] = replace(method, stream=self._stream(method, rpc))
        return table

    def settle(self) -> None:
        """Adds the buffered durations of unary calls to the counters and histograms.

        Call it before a scrape.
        """
        for counter in self._unary:
            counter.settle()

    def _txn(self, path: str, handler: UnaryHandler, write: UnaryHandler) -> UnaryHandler:
        """Returns a Txn handler that counts read-only txns as a request type of their own.

        They are never applied, so their operations are counted here. Other txns go to `write`.
        """

        def read(context: Context, request: pb.TxnRequest, reply: Reply) -> None:
            def answer(result: Answer) -> None:
                if isinstance(result, bytes):
                    succeeded = result.startswith(b"\x10", take(result, 1)[1])  # the field behind the header
                    self.tally.ranges += (count := len(request.success if succeeded else request.failure))
                    self.tally.txns += count > 1
                reply(result)

            handler(context, request, answer)

        reads = _Unary(self, path, read, self.methods[path], "ReadonlyTxn")
        self._unary.append(reads)

        def call(context: Context, request: pb.TxnRequest, reply: Reply) -> None:
            for op in request.success[:]:
                if not op.HasField("request_range"):
                    return write(context, request, reply)
            if not all(op.HasField("request_range") for op in request.failure):
                return write(context, request, reply)
            return reads.call(context, request, reply)

        return call

    def _stream(self, method: Method, rpc: RpcTally) -> Callable[[ServerStream], StreamReceiver]:
        assert method.stream is not None
        handler = method.stream

        def counted(stream: ServerStream) -> StreamReceiver:
            counting = _Stream(stream, self.tally, self.clock, rpc, method.path)
            try:
                counting.receiver = handler(counting)
            except RpcError as error:
                counting.over(error.code)
                raise
            return counting

        return counted


class _Unary:
    """Counts and times the calls of one unary RPC handler.

    Most calls succeed: their durations are buffered, and added to the histograms a thousand at a time.
    """

    def __init__(self, calls: Calls, path: str, handler: UnaryHandler, rpc: RpcTally, name: str = "") -> None:
        self._name = name or REQUEST_NAMES.get(path.removeprefix("/etcdserverpb."))
        self._tally, self._clock = calls.tally, calls.clock
        self._slow_after, self._on_slow = calls.slow_after, calls.on_slow
        self._path = path
        self._handler = handler
        self._rpc = rpc
        self._recent: list[float] = []

    def call(self, context: Context, request: Any, reply: Reply) -> None:
        began = self._clock()
        self._rpc.started += 1
        self._tally.received_bytes += context.request_bytes
        versions = self._tally.unary_versions
        version = context.metadata.get(CLIENT_VERSION, "unknown")
        if version in versions:
            versions[version] += 1
        elif is_text(version):  # else the call is refused
            versions[version] = 1

        def answer(result: Answer) -> None:
            took = self._clock() - began
            if not isinstance(result, _ENCODED_OR_ERROR):
                result = result.SerializeToString()
            if isinstance(result, bytes):
                self._tally.sent_bytes += len(result)
                self._recent.append(took)
                if len(self._recent) >= SETTLED_AT_ONCE:
                    self.settle()
            else:
                self._rpc.over(result.code)
                for histogram in self._histograms(ok=False):
                    histogram.observe(took)
            if took > self._slow_after and self._on_slow is not None:
                self._on_slow(self._path, took, request, result)
            reply(result)

        try:
            self._handler(context, request, answer)
        except RpcError as error:
            answer(error)

    def settle(self) -> None:
        rpc, recent = self._rpc, self._recent
        rpc.received = rpc.started
        if recent:
            rpc.handled[0] = rpc.handled.get(0, 0) + len(recent)
            rpc.sent += len(recent)
            for histogram in self._histograms(ok=True):
                histogram.observe_all(recent)
            recent.clear()

    def _histograms(self, ok: bool) -> Iterator[Histogram]:
        """Yields the histograms that record the duration of a successful (`ok`) or failed call of this
        RPC.
        """
        tally, path, name = self._tally, self._path, self._name
        if self._rpc.times is not None:
            yield self._rpc.times
        if path in _OWN_TIMES:
            yield getattr(tally, _OWN_TIMES[path])
        if name is not None:
            yield tally.request_times.setdefault((name, ok), Histogram())
        if name == "Range":
            yield tally.range_times.setdefault(ok, Histogram(APPLY_BOUNDS))


class _Stream:
    """A proxy between a gRPC stream and its service that counts the messages in both directions.

    The proxy and its receiver reference each other until the stream ends.
    """

    def __init__(
        self, stream: ServerStream, tally: Tally, clock: Callable[[], float], rpc: RpcTally, path: str
    ) -> None:
        self.receiver: StreamReceiver | None = None
        self._stream = stream
        self._tally = tally
        self._clock = clock
        self._rpc = rpc
        self._path = path
        self._is_watch = path == "/etcdserverpb.Watch/Watch"
        self._over = False
        self._began = clock()
        self.context = stream.context
        self.on_drain = stream.on_drain
        rpc.started += 1
        tally.watch_streams += self._is_watch
        version = self.context.metadata.get(CLIENT_VERSION, "unknown")
        if is_text(version):
            tally.stream_versions[version] = tally.stream_versions.get(version, 0) + 1

    # The service's side.

    @property
    def backlog(self) -> int:
        return self._stream.backlog

    def send(self, message: Message | bytes, rest: Rest | None = None) -> None:
        tally, began = self._tally, self._clock()
        encoded = message if isinstance(message, bytes) else message.SerializeToString()
        self._rpc.sent += 1
        tally.sent_bytes += len(encoded) + (0 if rest is None else len(rest.encoded))
        self._stream.send(encoded, rest)
        if self._is_watch:
            self._watch_sent(message, rest, self._clock() - began)
        elif isinstance(message, pb.LeaseKeepAliveResponse):
            tally.leases_renewed += message.TTL > 0

    def _watch_sent(self, response: Any, rest: Rest | None, took: float) -> None:
        """Records the metrics of a watch response that took `took` seconds to send.

        `rest` has its events if they were encoded separately. Only then may `response` be bytes instead of a
        message.
        """
        tally = self._tally
        if events := len(response.events if rest is None else rest):
            tally.events += events
            tally.watch_sends.observe(took)
            tally.watch_sends_per_event.observe(took / events)
        elif response.created or response.canceled:
            tally.watch_controls.observe(took)
        else:
            tally.watch_progress.observe(took)

    def finish(self, error: RpcError | None = None) -> None:
        self.over(0 if error is None else error.code)
        self.receiver = None
        self._stream.finish(error)

    # The client's side.

    def on_message(self, message: Any) -> None:
        self._rpc.received += 1
        self._tally.received_bytes += message.ByteSize()
        assert self.receiver is not None
        self.receiver.on_message(message)

    def on_half_close(self) -> None:
        assert self.receiver is not None
        self.receiver.on_half_close()

    def on_cancel(self) -> None:
        self.over(Code.CANCELLED)
        receiver, self.receiver = self.receiver, None
        if receiver is not None:
            receiver.on_cancel()

    def over(self, code: int) -> None:
        if self._over:
            return
        self._over = True
        self._rpc.over(code)
        if self._rpc.times is not None:
            self._rpc.times.observe(self._clock() - self._began)
        self._tally.watch_streams -= self._is_watch
        if self._path == "/etcdserverpb.Maintenance/Snapshot":
            self._tally.client_snapshots.observe(self._clock() - self._began)
        failure = STREAM_FAILURES.get(self._path)
        if failure is not None and code not in (Code.OK, Code.CANCELLED):
            failures = self._tally.stream_failures
            failures[failure] = failures.get(failure, 0) + 1

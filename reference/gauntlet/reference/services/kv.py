"""KV: ranges, puts, deletes, txns, compactions.

A linearizable read waits until this member has caught up with the leader, then reads locally; a serializable
one reads at once. Everything that may change something goes through the log.
"""

from __future__ import annotations

from functools import partial

from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.types import Context, Reply, ServerStream
from gauntlet.reference.apply import Applied
from gauntlet.reference.mvcc import checks, long_reads, operations, txn
from gauntlet.reference.mvcc.decoded import Txn, decode, decode_in_steps
from gauntlet.reference.node import Node
from gauntlet.reference.quota import put_cost
from gauntlet.reference.services.base import Quota, Service
from gauntlet.reference.services.guard import Guard
from gauntlet.reference.services.range_stream import RangeStream
from gauntlet.reference.steps import Steps, finished

# Bytes of a txn whose operations are looked at in one go.
CHECKED_AT_ONCE = 32 << 10


class KvService(Service):
    def __init__(self, node: Node, guard: Guard, quota: Quota, max_txn_ops: int) -> None:
        super().__init__(node, guard)
        self._auth = guard.store
        self._quota = quota
        self._max_txn_ops = max_txn_ops

    def range(self, context: Context, request: pb.RangeRequest, reply: Reply) -> None:
        checks.check_range(request)
        if request.serializable:
            self._answer_range(context, request, reply)
        else:
            self.when_linearizable(context, partial(self._answer_range, context, request, reply), reply)

    def _answer_range(self, context: Context, request: pb.RangeRequest, reply: Reply) -> None:
        if not self._auth.enabled:
            self._serve_range(context, request, reply)
            return
        self.guard.read(
            context,
            lambda caller: self.guard.permissions.check_range(caller, request),
            lambda: self.guard.attempt(partial(self._serve_range, context, request, reply), reply),
            reply,
        )

    def _serve_range(self, context: Context, request: pb.RangeRequest, reply: Reply) -> None:
        """Reads a range from the local store and replies with it.

        The key-value pairs are sent in their stored encoding; only the header is newly encoded.
        """
        store = self.node.machine.store
        if request.range_end and long_reads.is_long(store, request):
            self.run(context, self._long_range(request), reply)
            return
        body, revision = operations.range_body(store, request)
        reply(self.only_a_header(revision) + body)

    def _long_range(self, request: pb.RangeRequest) -> Steps[bytes]:
        body, revision = yield from long_reads.range_body(self.node.machine.store, request)
        return self.only_a_header(revision) + body

    def range_stream(self, stream: ServerStream) -> RangeStream:
        return RangeStream(self, stream, self.node.config.max_request_bytes)

    def put(self, context: Context, request: pb.PutRequest, reply: Reply) -> None:
        checks.check_put(request)
        if self._quota.admits(put_cost(request), reply):
            self.propose(context, "put", request, reply)

    def delete_range(self, context: Context, request: pb.DeleteRangeRequest, reply: Reply) -> None:
        checks.check_delete(request)
        self._propose(context, "delete_range", request, reply)

    def txn(self, context: Context, request: pb.TxnRequest, reply: Reply) -> None:
        if context.request_bytes <= CHECKED_AT_ONCE:
            checks.check_txn(decoded := decode(request), self._max_txn_ops)
            self._serve_txn(context, decoded, reply)
            return

        def check() -> Steps[None]:
            decoded = yield from decode_in_steps(request)
            try:
                yield from checks.check_txn_in_steps(decoded, self._max_txn_ops)
            except RpcError as error:
                reply(error)
            else:
                self.guard.attempt(lambda: self._serve_txn(context, decoded, reply), reply)

        self.turns.run(check())

    def _serve_txn(self, context: Context, request: Txn, reply: Reply) -> None:
        if not request.read_only:
            if self._quota.admits(request.cost, reply):
                (self.propose if request.short else self._propose)(context, "txn", request, reply)
            return

        def read() -> None:
            if request.is_long(self.node.machine.store.index, long_reads.STEP):
                self.run(context, self._read_txn(request), reply)
            else:
                self.guard.attempt(lambda: reply(finished(self._read_txn(request))), reply)

        def serve() -> None:
            self.guard.read(
                context, lambda caller: self.guard.permissions.check_txn(caller, request), read, reply
            )

        if request.serializable:
            serve()
        else:
            self.when_linearizable(context, serve, reply)

    def _propose(
        self, context: Context, name: str, request: Txn | pb.DeleteRangeRequest, reply: Reply
    ) -> None:
        if self.node.machine.is_long(name, request):
            context.in_line(partial(self.propose, context, name, request, reply))
        else:
            self.propose(context, name, request, reply)

    def _read_txn(self, request: Txn) -> Steps[bytes]:
        outcome, revision = yield from txn.read(self.node.machine.store, request)
        return self.only_a_header(revision) + outcome.encoded()

    def compact(self, context: Context, request: pb.CompactionRequest, reply: Reply) -> None:
        def answer(result: Applied) -> None:
            if result.error is not None:
                reply(result.error)
                return
            response: pb.CompactionResponse = result.response
            response.header.revision = self.node.machine.store.current_revision
            self.fill(response.header)
            if request.physical and result.job is not None:
                self.node.when_compacted(result.job, lambda: reply(response))
            else:
                reply(response)

        self.guard.propose(context, "compaction", request, answer)

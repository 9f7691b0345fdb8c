"""Forwards calls that have a single request to a member, applying the namespace and the read cache."""

from __future__ import annotations

import asyncio
import math
from typing import Any

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import services
from gauntlet.api.wire.client_connection import Metadata
from gauntlet.proxy.cache import Cache
from gauntlet.proxy.calls import Client
from gauntlet.proxy.cluster import Cluster
from gauntlet.proxy.metrics import Metrics
from gauntlet.proxy.namespace import Namespace
from gauntlet.reference.server.settings import FlagValues
from google.protobuf.message import Message

_WITH_REVISION = (pb.RangeResponse, pb.PutResponse, pb.DeleteRangeResponse, pb.TxnResponse)


class Forwarder:
    def __init__(self, cluster: Cluster, namespace: Namespace, metrics: Metrics, flags: FlagValues) -> None:
        self._cluster = cluster
        self._namespace = namespace
        self._metrics = metrics
        self._max_request = int(flags.text("max-send-bytes")) or 2 << 20
        self._max_response = int(flags.text("max-recv-bytes")) or math.inf
        self._ordered = flags.truth("experimental-serializable-ordering")
        self.revision = 0  # the newest that was answered
        self._cache = Cache(asyncio.get_running_loop().time)
        metrics.cache_keys.set_function(self._cache.__len__)

    def admit(self, request: Message) -> None:
        """Raises RpcError if `request` exceeds --max-send-bytes.

        Call this before any code traverses the request.
        """
        _check_size(request, self._max_request, "trying to send")

    async def unary(self, path: str, request: Message, metadata: Metadata = ()) -> Any:
        """Serves a unary call from the cache or a member. Returns the response, or raises RpcError.

        Modifies `request` in place.
        """
        self.admit(request)
        if self._namespace.prefix:
            self._namespace.add(request)
            self.admit(request)
        if not (isinstance(request, pb.RangeRequest) and request.serializable):
            try:
                return await self._ask(path, request, metadata)
            finally:
                self._cache.invalidate(request)
        entry = self._cache.entry(request, metadata)
        if entry.response is not None and self._in_order(entry.response):
            self._metrics.cache_hits.inc()
            return entry.response
        self._metrics.cache_misses.inc()
        response = await self._ask(path, request, metadata)
        self._cache.fill(entry, response)
        return response

    async def _ask(self, path: str, request: Message, metadata: Metadata) -> Any:
        response = await self._cluster.call(path, request, metadata)
        if isinstance(response, _WITH_REVISION):
            if not self._in_order(response) and (reads := _serializable_reads(request)):
                for read in reads:
                    read.serializable = False
                response = await self._cluster.call(path, request, metadata)
            self.revision = max(self.revision, response.header.revision)
        _check_size(response, self._max_response, "grpc: received")
        self._namespace.remove(response)
        return response

    def _in_order(self, response: Any) -> bool:
        """Returns whether `response` is at least as new as all earlier ones, or True if ordering is not
        enforced.

        The first response never counts as in order, since the revisions served before a restart are unknown.
        """
        return not self._ordered or 0 < self.revision <= response.header.revision

    async def stream(self, path: str, client: Client) -> None:
        """Forwards a server-streaming call, reading responses from the member no faster than the client reads
        them.
        """
        request = await client.receive()
        self._namespace.add(request)
        stream = await self._cluster.stream(path, client.metadata)
        try:
            stream.post(request.SerializeToString())
            await stream.half_close()
            while (data := await stream.receive()) is not None:
                response = services[path].response.FromString(data)
                self._namespace.remove(response)
                client.stream.send(response)
                await client.drained()
        finally:
            stream.cancel()


def _check_size(message: Message, limit: float, verb: str) -> None:
    if (size := message.ByteSize()) > limit:
        raise RpcError(Code.RESOURCE_EXHAUSTED, f"{verb} message larger than max ({size} vs. {limit})")


def _serializable_reads(request: Message) -> list[pb.RangeRequest]:
    """Returns the reads of `request` if it has only serializable reads, and so is safe to repeat; otherwise
    [].
    """
    reads = [request] if isinstance(request, pb.RangeRequest) else []
    if isinstance(request, pb.TxnRequest):
        reads = [operation.request_range for operation in (*request.success, *request.failure)]
    return reads if all(read.serializable for read in reads) else []

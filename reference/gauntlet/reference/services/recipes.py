"""The building blocks of the Lock and Election services, whose calls each make several KV requests.

Rules (etcd 3.7, client/v3/concurrency, which upstream's server runs inside itself):
- Each participant has a key `<name>/<lease in hex>` attached to a lease. The key with the lowest create
  revision is first. A caller that gives no lease gets one of 60 s.
- Each participant waits for the deletion of the newest key that is older than its own, and then checks again.
  A deletion therefore wakes one waiter.
- The steps are ordinary requests with the caller's identity. So is the clean-up after a cancelled call. etcd
  sends that without an identity, so there it fails while authentication is on (its issue 13330).
- All errors are returned with the gRPC code Unknown.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.api.wire.types import Answer, Context, UnaryHandler
from gauntlet.reference.mvcc.events import Events
from gauntlet.reference.mvcc.watch import Watcher
from gauntlet.reference.services.kv import KvService
from gauntlet.reference.services.lease import LeaseService

SESSION_TTL = 60  # seconds

Failed = Callable[[RpcError], None]


def plain(error: RpcError) -> RpcError:
    """Returns `error` with the gRPC code Unknown, as the Lock and Election services report every error."""
    return RpcError(errors.Code.UNKNOWN, error.message, error.definite)


def oldest(prefix: bytes) -> pb.RangeRequest:
    """Returns a range request for the key under `prefix` that has the lowest create revision."""
    return pb.RangeRequest(
        key=prefix,
        range_end=prefix_end(prefix),
        limit=1,
        sort_order=pb.RangeRequest.ASCEND,
        sort_target=pb.RangeRequest.CREATE,
    )


def created_at(key: bytes, revision: int) -> pb.Compare:
    """Returns a txn comparison that holds if `key` has the create revision `revision`, or for 0 is absent."""
    return pb.Compare(key=key, target=pb.Compare.CREATE, result=pb.Compare.EQUAL, create_revision=revision)


class Steps:
    """Makes the KV, lease and watch requests of one Lock or Election call, as the caller in `context`.

    The first error is passed to `failed`, and no callback runs after that.
    """

    def __init__(self, kv: KvService, leases: LeaseService, context: Context, failed: Failed) -> None:
        self._kv = kv
        self._leases = leases
        self._context = context
        self._failed = failed
        self._watcher: Watcher | None = None
        self.over = False

    def afterwards(self) -> Steps:
        """Returns a new `Steps` with the same caller, for clean-up requests that outlive the call.

        Errors of these requests are ignored.
        """
        call = self._context
        context = Context(call.metadata, call.peer, None, call.transport_info)
        return Steps(self._kv, self._leases, context, lambda error: None)

    def fail(self, error: RpcError) -> None:
        if not self.over:
            self.end()
            self._failed(plain(error))

    def end(self) -> None:
        """Stops any watch, and ignores the responses to requests that are still pending."""
        self.over = True
        self.stop_watching()

    def stop_watching(self) -> None:
        watcher, self._watcher = self._watcher, None
        if watcher is not None:
            self._kv.node.machine.watches.cancel(watcher)

    def session(self, lease: int, then: Callable[[int], None]) -> None:
        """Calls `then` with the ID `lease`, or with the ID of a newly granted lease if `lease` is 0."""
        if lease:
            then(lease)
        else:
            request = pb.LeaseGrantRequest(TTL=SESSION_TTL)
            self._call(self._leases.grant, request, pb.LeaseGrantResponse, lambda response: then(response.ID))

    def range(self, request: pb.RangeRequest, then: Callable[[pb.RangeResponse], None]) -> None:
        self._call(self._kv.range, request, pb.RangeResponse, then)

    def txn(self, request: pb.TxnRequest, then: Callable[[pb.TxnResponse], None]) -> None:
        self._call(self._kv.txn, request, pb.TxnResponse, then)

    def delete(self, key: bytes, then: Callable[[pb.DeleteRangeResponse], None]) -> None:
        request = pb.DeleteRangeRequest(key=key)
        self._call(self._kv.delete_range, request, pb.DeleteRangeResponse, then)

    def watch(
        self,
        key: bytes,
        end: bytes,
        revision: int,
        then: Callable[[int, Events], bool],
    ) -> None:
        """Watches a key range from `revision` on, until `stop_watching` is called.

        `then` is called with the store's revision and the events. If it returns False, the same events are
        delivered again later.
        """

        def sink(watcher: Watcher, now: int, events: Events) -> bool:
            if self.over:
                return True
            if watcher.compact_revision:
                self._watcher = None
                self.fail(errors.COMPACTED)
                return True
            return then(now, events)

        self._watcher = self._kv.node.machine.watches.watch(key, end, revision, sink)
        self._kv.node.wake()

    def wait_deletes(self, prefix: bytes, revision: int, then: Callable[[], None]) -> None:
        """Calls `then` once no key below `prefix` is left that was created at or before `revision`."""
        request = pb.RangeRequest(
            key=prefix,
            range_end=prefix_end(prefix),
            limit=1,
            sort_order=pb.RangeRequest.DESCEND,
            sort_target=pb.RangeRequest.CREATE,
            max_create_revision=revision,
        )

        def found(response: pb.RangeResponse) -> None:
            if not response.kvs:
                then()
                return

            def changed(now: int, events: Events) -> bool:
                if any(event.type == mvccpb.Event.DELETE for event in events):
                    self.stop_watching()
                    self.range(request, found)
                return True

            self.watch(response.kvs[0].key, b"", response.header.revision, changed)

        self.range(request, found)

    def _call(
        self, handler: UnaryHandler, request: Any, response: type[Any], then: Callable[[Any], None]
    ) -> None:
        def answer(result: Answer) -> None:
            if self.over:
                return
            if isinstance(result, RpcError):
                self.fail(result)
            else:
                message = response.FromString(result) if isinstance(result, bytes) else result
                attempt(lambda: then(message), self._refused)

        attempt = self._kv.guard.attempt
        attempt(lambda: handler(self._context, request, answer), answer)

    def _refused(self, error: Answer) -> None:
        assert isinstance(error, RpcError)
        self.fail(error)

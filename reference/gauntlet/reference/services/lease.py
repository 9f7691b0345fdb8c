"""The Lease service. Grants and revocations go through the log; the leader serves keep-alives and look-ups.

A follower passes keep-alives and look-ups to the leader over the peer port, as etcd does. The header of a
keep-alive is taken before the renewal, so that its revision is never later than the lease's revocation.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection
from functools import partial
from itertools import islice
from typing import Protocol

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.types import Context, Reply, ServerStream
from gauntlet.reference.auth.tokens import AuthInfo
from gauntlet.reference.lease import RevokePendingError, choose_id
from gauntlet.reference.node import Node
from gauntlet.reference.quota import LEASE_COST
from gauntlet.reference.services.base import Quota, Service
from gauntlet.reference.services.guard import Guard, check_known
from gauntlet.reference.steps import Steps, in_order

LISTED_AT_ONCE = 2000  # keys, or leases

Renewed = Callable[[int | RpcError], None]
LookedUp = Callable[[pb.LeaseTimeToLiveResponse | RpcError], None]


class LeaderLeases(Protocol):
    """Forwards lease requests to the leader's peer URLs, until the leader responds or the request times
    out.
    """

    def renew(self, lease_id: int, then: Renewed) -> None: ...

    def time_to_live(self, request: pb.LeaseTimeToLiveRequest, then: LookedUp) -> None: ...


class LeaseService(Service):
    def __init__(self, node: Node, guard: Guard, quota: Quota, leader: LeaderLeases) -> None:
        super().__init__(node, guard)
        self._quota = quota
        self._leader = leader

    def grant(self, context: Context, request: pb.LeaseGrantRequest, reply: Reply) -> None:
        if request.ID == 0:
            request.ID = choose_id(self.node.next_id)
        if self._quota.admits(LEASE_COST, reply):
            self.guard.require_user(
                context, lambda: self.propose(context, "lease_grant", request, reply), reply
            )

    def revoke(self, context: Context, request: pb.LeaseRevokeRequest, reply: Reply) -> None:
        self.guard.require_user(context, lambda: self.propose(context, "lease_revoke", request, reply), reply)

    def leases(self, context: Context, request: pb.LeaseLeasesRequest, reply: Reply) -> None:
        """Replies with the IDs of all leases. The call is denied unless the caller may read every lease's
        keys.
        """
        lessor = self.node.machine.lessor

        def listed() -> Steps[pb.LeaseLeasesResponse]:
            response = pb.LeaseLeasesResponse(header=self.header())
            leases = yield from lessor.by_expiry()
            for number, lease in enumerate(leases, 1):
                response.leases.add().ID = lease.id
                if number % LISTED_AT_ONCE == 0:
                    yield
            return response

        def serve() -> None:
            self.run(context, listed(), reply)

        def check(caller: AuthInfo | None) -> None:
            known = check_known(caller)
            for lease_id in lessor.ids():
                self.guard.permissions.check_lease_reads(known, lease_id)

        self.guard.allow(context, check, serve, reply)

    def time_to_live(self, context: Context, request: pb.LeaseTimeToLiveRequest, reply: Reply) -> None:
        store = self.guard.store
        revision = store.revision

        def answer(result: pb.LeaseTimeToLiveResponse | RpcError) -> None:
            stale = request.keys and store.enabled and store.revision != revision
            if stale and not isinstance(result, RpcError):
                reply(errors.AUTH_OLD_REVISION)
                return
            if isinstance(result, RpcError):
                if result != errors.LEASE_NOT_FOUND:
                    reply(result)
                    return
                result = pb.LeaseTimeToLiveResponse(ID=request.ID, TTL=-1)
            self.fill(result.header)
            if result.keys and store.enabled:
                self._tell_keys(context, result, reply)
            else:
                reply(result)

        def looked_up(result: pb.LeaseTimeToLiveResponse | RpcError) -> None:
            if result is errors.NOT_LEADER:
                self._leader.time_to_live(request, answer)
            else:
                answer(result)

        def serve() -> None:
            self.local_time_to_live(request, looked_up)

        if request.keys:
            check = self.guard.permissions.check_lease_reads
            self.guard.allow(context, lambda caller: check(check_known(caller), request.ID), serve, reply)
        else:
            self.guard.require_user(context, serve, reply)

    def _tell_keys(self, context: Context, response: pb.LeaseTimeToLiveResponse, reply: Reply) -> None:
        """Replies with `response` if the caller may read all the keys in it, and else with an error.

        The keys come from the leader, and may be newer than those that this member checked before. etcd
        returns them unchecked.
        """

        def checked(caller: AuthInfo | None) -> Steps[pb.LeaseTimeToLiveResponse]:
            for number, key in enumerate(response.keys, 1):
                self.guard.store.check_read(check_known(caller), key)
                if number % LISTED_AT_ONCE == 0:
                    yield
            return response

        self.guard.identify(context, lambda caller: self.run_now(context, checked(caller), reply), reply)

    def local_time_to_live(self, request: pb.LeaseTimeToLiveRequest, then: LookedUp) -> None:
        """Looks up a lease's TTL on this member, once all committed entries are applied.

        `then` gets the response or an error, which is NOT_LEADER if this member is not the leader.
        """

        def look(error: RpcError | None) -> None:
            if error is not None:
                then(error)
                return
            lessor = self.node.machine.lessor
            try:
                left, granted = lessor.time_to_live(request.ID, self.node.now())
            except RpcError as refusal:
                then(refusal)
                return
            response = pb.LeaseTimeToLiveResponse(ID=request.ID, TTL=left, grantedTTL=granted)
            lease = lessor.lookup(request.ID)
            if request.keys and lease is not None:
                self.turns.run(with_keys(response, lease.keys))
            else:
                then(response)

        def with_keys(response: pb.LeaseTimeToLiveResponse, keys: Collection[bytes]) -> Steps[None]:
            ordered = iter((yield from in_order(keys)))
            while some := list(islice(ordered, LISTED_AT_ONCE)):
                response.keys.extend(some)
                yield
            then(response)

        self.node.ensure_leadership(
            lambda leading: self.node.when_applied(look) if leading else then(errors.NOT_LEADER)
        )

    def renew_at_once(self, lease_id: int) -> int | None:
        """Renews a lease and returns its TTL, if that needs no permission, no waiting and no other member.

        Otherwise it changes nothing and returns None, and `renew` has to be called.
        """
        node = self.node
        if self.guard.store.enabled or not node.config.fast_keep_alive:
            return None
        lessor, now = node.machine.lessor, node.now()
        if not (node.is_leader and node.has_not_stalled) or lessor.needs_clearing(lease_id, now):
            return None
        try:
            return lessor.renew(lease_id, now)
        except RpcError, RevokePendingError:
            return None

    def renew(self, context: Context, lease_id: int, then: Renewed) -> None:
        """Renews a lease, through the leader if necessary, and calls `then` with the TTL or an error.

        The caller needs permission to write the lease's keys.
        """
        if not self.guard.store.enabled:
            self._renew(lease_id, then)
            return
        check = self.guard.permissions.check_lease_writes
        self.guard.allow(
            context,
            lambda caller: check(check_known(caller), lease_id),
            lambda: self._renew(lease_id, then),
            then,
        )

    def _renew(self, lease_id: int, then: Renewed) -> None:
        def renewed(result: int | RpcError) -> None:
            if not isinstance(result, int) and result == errors.NOT_LEADER:
                # Or elected, but without an entry of its own term applied.
                self._leader.renew(lease_id, then)
            else:
                then(result)

        self.local_renew(lease_id, renewed)

    def local_renew(self, lease_id: int, then: Renewed) -> None:
        """Renews a lease in this member's lessor, and calls `then` with the TTL or an error such as
        NOT_LEADER.

        An unknown lease may be in an entry that is not applied yet, so the renewal first waits for such
        entries.
        """
        self.node.ensure_leadership(partial(self._renew_if_leading, lease_id, then))

    def _renew_if_leading(self, lease_id: int, then: Renewed, leading: bool) -> None:
        node = self.node
        if not leading:
            then(errors.NOT_LEADER)
        elif node.config.fast_keep_alive and node.machine.lessor.lookup(lease_id) is not None:
            self._renew_applied(lease_id, then, None)
        else:
            node.when_applied(partial(self._renew_applied, lease_id, then))

    def _renew_applied(
        self, lease_id: int, then: Renewed, error: RpcError | None, cleared: bool = False
    ) -> None:
        if error is not None:
            then(error)
            return
        node = self.node
        lessor, now = node.machine.lessor, node.now()
        if not cleared and lessor.needs_clearing(lease_id, now):
            node.lease_expirer.clear(
                lease_id, lambda done: self._renew_applied(lease_id, then, done.error, True)
            )
            return
        try:
            ttl = lessor.renew(lease_id, now)
        except RevokePendingError:
            lessor.when_revoked(lease_id, then)
        except RpcError as refusal:
            then(refusal)
        else:
            then(ttl)

    def keep_alive(self, stream: ServerStream) -> KeepAliveStream:
        return KeepAliveStream(self, stream)


class KeepAliveStream:
    """One LeaseKeepAlive stream, whose requests are answered one at a time, in order.

    A renewal may complete at once or later. `_renew` is therefore a loop, and a renewal that completes inside
    it only lets the loop continue. Thousands of leases that waited for a slow disk are thus renewed without
    recursion.
    """

    def __init__(self, service: LeaseService, stream: ServerStream) -> None:
        self._service = service
        self._stream = stream
        self._queue: deque[int] = deque()
        self._waiting = False  # for the answer to one renewal
        self._running = False
        self._queued = False  # for another turn
        self._half_closed = False
        self._ended = False

    def on_message(self, message: pb.LeaseKeepAliveRequest) -> None:
        lease_id = message.ID
        is_next = not (self._queue or self._waiting or self._ended)
        if is_next and (ttl := self._service.renew_at_once(lease_id)) is not None:
            response = self._response(lease_id)
            response.TTL = ttl
            self._stream.send(response)
        else:
            self._queue.append(lease_id)
            self._renew()

    def on_half_close(self) -> None:
        self._half_closed = True
        self._renew()

    def on_cancel(self) -> None:
        self._ended = True

    def _renew(self) -> None:
        """Renews the queued leases in order, until a renewal has to wait."""
        if self._running:
            return
        self._running = True
        turns = self._service.turns
        while self._queue and not (self._waiting or self._ended):
            lease_id = self._queue.popleft()
            response = self._response(lease_id)
            self._waiting = True
            self._service.renew(self._stream.context, lease_id, partial(self._renewed, response))
            if self._queue and turns.spent():
                if not self._queued:
                    self._queued = True
                    turns.later(self._renew_queued, begun=True)
                break
        self._running = False
        if self._half_closed and not (self._queue or self._waiting):
            self._end(None)

    def _response(self, lease_id: int) -> pb.LeaseKeepAliveResponse:
        """Returns a response with the current header, and no TTL yet."""
        header = self._service.only_a_header(self._service.node.machine.store.current_revision)
        response = pb.LeaseKeepAliveResponse.FromString(header)
        response.ID = lease_id
        return response

    def _renew_queued(self) -> None:
        self._queued = False
        self._renew()

    def _renewed(self, response: pb.LeaseKeepAliveResponse, result: int | RpcError) -> None:
        self._waiting = False
        if self._ended:
            return
        if isinstance(result, RpcError) and result != errors.LEASE_NOT_FOUND:
            self._end(result)
            return
        response.TTL = 0 if isinstance(result, RpcError) else result
        self._stream.send(response)
        self._renew()

    def _end(self, error: RpcError | None) -> None:
        if not self._ended:
            self._ended = True
            self._stream.finish(error)

"""--experimental-leasing-prefix: linearizable reads of single keys, answered by the proxy that owns the key.

The keys are those of the package `leasing` in etcd's Go client, which etcd's proxy uses too.

Rules:
1. The owner of KEY holds the claim PREFIX+KEY, an empty key under the lease of its session. It puts the claim
   in the txn that reads KEY. A key that has a lease is not claimed, because it can expire without a write.
2. No proxy writes a key that another has claimed. The writer sets the claim to REVOKE and waits for its
   deletion. The owner drops the key from its cache, and then deletes the claim. If the owner is dead, the
   claim expires with its lease.
3. The owner answers only while its lease must still exist, counted from when it asked for the last renewal.
4. The owner drops a key from its cache before it writes the key. The write fails if the claim has been put
   since, and a value is cached only by putting the claim. So an abandoned write cannot apply unnoticed later.
5. A key is not claimed while this proxy has a pending write to it, nor for BACKOFF_SECONDS after another
   writer asked for its release.
6. Only a member can check a token, so reads that carry one go to the member.
7. At MAX_KEYS or MAX_BYTES nothing more is claimed, and a new session replaces the next renewal.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import closing, suppress
from dataclasses import dataclass, field
from itertools import chain
from time import monotonic
from typing import Any

from gauntlet.api.errors import Code, RpcError
from gauntlet.api.keys import prefix_end
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import mvccpb
from gauntlet.api.wire.client_connection import RECONNECT_SECONDS, ClientStream, Metadata
from gauntlet.proxy.cluster import RANGE, WATCH, Cluster
from gauntlet.proxy.forward import Forwarder
from gauntlet.proxy.leases import Renewer
from gauntlet.proxy.namespace import Namespace
from gauntlet.proxy.tasks import Tasks
from gauntlet.reference.server.flags import UsageError
from gauntlet.reference.server.log import Logger
from google.protobuf.message import Message

TTL = 60  # seconds, as for etcd's sessions
TRUSTED_SHARE = 0.9  # of the TTL: the leader's clock may be faster than ours
BACKOFF_SECONDS = 2.0
REVOKE_SECONDS = 2.0  # for revoking the lease at the end of a session
MAX_KEYS = 10_000
MAX_BYTES = 64 << 20
MAX_GUARDS = 8  # they count towards --max-txn-ops, so more are merged into one range
REVOKE = b"REVOKE"

_TXN = "/etcdserverpb.KV/Txn"
_OPERATIONS = {"PutRequest": "put", "DeleteRangeRequest": "delete_range", "TxnRequest": "txn"}
_ANSWERED_FIELDS = {"key", "limit", "sort_order", "sort_target", "keys_only", "count_only"}

Span = tuple[bytes, bytes]
"""A range of ownership keys (claims), as its inclusive start and exclusive end."""


@dataclass(slots=True)
class _Claim:
    """The state of this proxy's claim to own a key, with the cached response for that key.

    The object is replaced when the key is dropped from the cache, so that a read in flight cannot fill it.
    """

    revision: int = 0  # at which this proxy last put it
    not_before: float = 0.0  # for the next attempt
    response: pb.RangeResponse | None = None


@dataclass(slots=True)
class _Session:
    lease: int = 0
    expires: float = 0.0
    claims: dict[bytes, _Claim] = field(default_factory=dict)
    size: int = 0  # bytes

    @property
    def full(self) -> bool:
        return len(self.claims) >= MAX_KEYS or self.size >= MAX_BYTES

    def forget(self, name: bytes, not_before: float = 0.0) -> None:
        if old := self.claims.get(name):
            self.size -= old.response.ByteSize() if old.response else 0
            self.claims[name] = _Claim(old.revision, max(not_before, old.not_before))


class Leasing:
    """Serves linearizable reads from a cache of the keys that this proxy owns, and revokes ownership for
    writes.

    Requests pass through it before the Forwarder, so the ownership keys (claims) lie inside the namespace, as
    with etcd's proxy.
    """

    def __init__(self, prefix: bytes, cluster: Cluster, namespace: Namespace, forwarder: Forwarder) -> None:
        if prefix_end(prefix) == b"\0":
            raise UsageError("--experimental-leasing-prefix needs a byte other than 0xFF")
        self._prefix = prefix
        self._cluster = cluster
        self._namespace = namespace
        self._forwarder = forwarder
        self._call = forwarder.unary
        self._session = _Session()
        self._writing: list[list[Span]] = []

    async def unary(self, path: str, request: Message, metadata: Metadata) -> Any:
        """Serves a unary gRPC call in the proxy, and returns the response.

        Reads may be answered from the cache of the keys that this proxy owns. Writes first make a key's owner
        drop it from its cache. Other calls are forwarded.
        """
        self._forwarder.admit(request)
        if isinstance(request, pb.RangeRequest):
            return await self._read(request, metadata)
        if spans := set(self._written(request)):
            if len(spans) > MAX_GUARDS:
                spans = {(min(start for start, _ in spans), max(end for _, end in spans))}
            return await self._write(request, sorted(spans), metadata)
        try:
            return await self._call(path, request, metadata)
        finally:
            if isinstance(request, pb.AuthEnableRequest):
                for name in self._session.claims:
                    self._session.forget(name)

    # Reading.

    async def _read(self, request: pb.RangeRequest, metadata: Metadata) -> Any:
        answerable = (
            request.key
            and not request.key.startswith(self._prefix)
            and all(each.name in _ANSWERED_FIELDS for each, _ in request.ListFields())
            and not any(name in ("token", "authorization") for name, _ in metadata)
        )
        response = await self._owned(request.key, metadata) if answerable else None
        if response is None:
            return await self._call(RANGE, request, metadata)
        pairs = () if request.count_only else response.kvs
        shown = pb.RangeResponse(header=response.header, kvs=pairs, count=response.count)
        for pair in shown.kvs if request.keys_only else ():
            pair.value = b""
        return shown

    async def _owned(self, key: bytes, metadata: Metadata) -> pb.RangeResponse | None:
        """Returns the range response for `key`, from the cache or from a txn that tries to take ownership of
        the key.

        Returns None if the caller must fall back to a plain read.
        """
        session, name, now = self._session, self._prefix + key, monotonic()
        old = session.claims.get(name) or _Claim()
        if now >= session.expires:
            return None
        if old.response is not None:
            old.response.header.revision = self._forwarder.revision
            return old.response
        written = (start <= name < end for start, end in chain.from_iterable(self._writing))
        if now < old.not_before or session.full or any(written):
            return None
        session.size += 0 if name in session.claims else len(name)
        claim = session.claims[name] = _Claim(old.revision, now + BACKOFF_SECONDS)
        try:
            answer = await self._call(_TXN, _claiming(key, name, session.lease), metadata)
        except RpcError:  # a cluster that takes no writes may still be read
            return None
        response: pb.RangeResponse = answer.responses[0].response_range
        response.header.CopyFrom(answer.header)
        if session.claims[name] is claim and _has_put(answer):
            session.claims[name] = _Claim(answer.header.revision, response=response)
            session.size += response.ByteSize()
        return response

    # Writing.

    def _written(self, request: Message) -> Iterator[Span]:
        if isinstance(request, pb.TxnRequest):
            for operation in chain(request.success, request.failure):
                for _, inner in operation.ListFields():
                    yield from self._written(inner)
        elif isinstance(request, pb.PutRequest | pb.DeleteRangeRequest):
            end = getattr(request, "range_end", b"") or request.key + b"\0"
            yield self._prefix + request.key, prefix_end(self._prefix) if end == b"\0" else self._prefix + end

    async def _write(self, request: Message, spans: list[Span], metadata: Metadata) -> Any:
        kind = _OPERATIONS[request.DESCRIPTOR.name]
        checked = 0  # all claims that were last put up to this revision are our own
        self._writing.append(spans)
        try:
            while True:
                txn = pb.TxnRequest()
                getattr(txn.success.add(), f"request_{kind}").CopyFrom(request)
                for start, end in spans:
                    bound = max(checked, self._forget(start, end)) + 1
                    txn.compare.add(
                        key=start,
                        range_end=end,
                        target=pb.Compare.MOD,
                        result=pb.Compare.LESS,
                        mod_revision=bound,
                    )
                    txn.failure.add(request_range={"key": start, "range_end": end})
                answer = await self._call(_TXN, txn, metadata)
                if answer.succeeded:
                    response = getattr(answer.responses[0], f"response_{kind}")
                    response.header.CopyFrom(answer.header)
                    return response
                for claim in chain.from_iterable(each.response_range.kvs for each in answer.responses):
                    if claim.lease not in (0, self._session.lease):
                        await self._revoke(claim, metadata)
                checked = answer.header.revision
        finally:
            self._writing.remove(spans)

    def _forget(self, start: bytes, end: bytes) -> int:
        """Drops the cached values of the claims (ownership keys) from `start` up to `end`.

        If the range is a single claim, returns the revision at which this proxy last put it; otherwise 0.
        """
        session = self._session
        if end == start + b"\0":
            session.forget(start)
            return session.claims.get(start, _Claim()).revision
        for name in session.claims:
            if start <= name < end:
                session.forget(name)
        return 0

    async def _revoke(self, claim: mvccpb.KeyValue, metadata: Metadata) -> None:
        """Asks the proxy that holds `claim`, an ownership key, to release it, and waits for the release.

        Afterwards the claim is deleted or has a new revision.
        """
        ask = pb.RequestOp(request_put=pb.PutRequest(key=claim.key, value=REVOKE, ignore_lease=True))
        answer = await self._call(_TXN, _while_it_exists(claim, ask), metadata)
        if answer.succeeded:
            deletion = pb.WatchCreateRequest(
                key=claim.key,
                start_revision=answer.header.revision + 1,
                filters=[pb.WatchCreateRequest.NOPUT],
            )
            stream = await self._watch(deletion, metadata)
            try:
                await self._next_events(stream)
            finally:
                stream.cancel()

    # The session.

    async def run(self, log: Logger) -> None:
        """Maintains a leasing session until cancelled, starting a new one whenever the last ends.

        Between sessions, reads go to the member.
        """
        while True:
            try:
                await self._hold_session(log)
            except RpcError as error:
                log.warn("cannot hold a leasing session", error=str(error))
                await asyncio.sleep(BACKOFF_SECONDS)

    async def _hold_session(self, log: Logger) -> None:
        asked = monotonic()
        lease = await self._call("/etcdserverpb.Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=TTL))
        session = self._session = _Session(lease.ID, asked + lease.TTL * TRUSTED_SHARE)
        log.info("began a leasing session", lease=f"{lease.ID:x}")
        try:
            async with Tasks() as tasks:
                jobs = self._renew(session, tasks), self._hand_over(session, lease.header.revision)
                await asyncio.wait([tasks.start(job) for job in jobs], return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._session = _Session()
            with suppress(RpcError, TimeoutError):  # then writers wait until it expires
                async with asyncio.timeout(REVOKE_SECONDS):
                    await self._call("/etcdserverpb.Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=lease.ID))
        await asyncio.sleep(RECONNECT_SECONDS)

    async def _renew(self, session: _Session, tasks: Tasks) -> None:
        """Keeps the session's lease alive.

        Returns when the lease is lost, a renewal is refused or the cache is full.
        """
        with closing(Renewer(self._cluster, (), tasks)) as renewer:
            while monotonic() < session.expires:
                await asyncio.sleep(max((session.expires - monotonic()) / 3, RECONNECT_SECONDS))
                if session.full:
                    return
                asked = monotonic()
                try:
                    left = pb.LeaseKeepAliveResponse.FromString(await renewer.renew(session.lease)).TTL
                    session.expires = asked + left * TRUSTED_SHARE
                except RpcError as error:
                    if error.code is not Code.UNAVAILABLE:
                        return

    async def _hand_over(self, session: _Session, revision: int) -> None:
        """Watches the claims (ownership keys) after `revision`, and releases those that other writers ask
        for.

        Returns when the watch cannot be resumed, since such requests could then be missed.
        """
        while True:
            claims = pb.WatchCreateRequest(
                key=self._prefix, range_end=prefix_end(self._prefix), start_revision=revision + 1
            )
            try:
                stream = await self._watch(claims, ())
                try:
                    while events := await self._next_events(stream):
                        await self._release(session, events)
                        revision = events[-1].kv.mod_revision
                finally:
                    stream.cancel()
                return
            except RpcError as error:
                if error.code is not Code.UNAVAILABLE:
                    return
            await asyncio.sleep(RECONNECT_SECONDS)

    async def _release(self, session: _Session, events: list[mvccpb.Event]) -> None:
        for event in events:
            claim = event.kv
            if claim.value == REVOKE:
                session.forget(claim.key, monotonic() + BACKOFF_SECONDS)
                if claim.lease == session.lease:
                    delete = pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=claim.key))
                    await self._call(_TXN, _while_it_exists(claim, delete))
            elif event.type == mvccpb.Event.DELETE:
                session.forget(claim.key)

    async def _watch(self, create: pb.WatchCreateRequest, metadata: Metadata) -> ClientStream:
        self._namespace.add(create)
        stream = await self._cluster.stream(WATCH, metadata)
        stream.post(pb.WatchRequest(create_request=create).SerializeToString())
        return stream

    async def _next_events(self, stream: ClientStream) -> list[mvccpb.Event]:
        """Waits for the next events on a watch stream and returns them, or [] if the member has ended the
        watch.
        """
        while (data := await stream.receive()) is not None:
            response = pb.WatchResponse.FromString(data)
            if response.events or response.canceled:
                self._namespace.remove(response)
                return list(response.events)
        return []


def _claiming(key: bytes, name: bytes, lease: int) -> pb.TxnRequest:
    """Builds a txn that reads `key` and tries to take ownership of it by putting the claim key `name`.

    The claim is put only if `key` has no lease, and if the claim either does not exist, or belongs to `lease`
    and no writer has asked for its release.
    """
    read = pb.RequestOp(request_range=pb.RangeRequest(key=key))
    put = pb.RequestOp(request_put=pb.PutRequest(key=name, lease=lease))
    ours = (
        pb.Compare(key=name, target=pb.Compare.LEASE, lease=lease),
        pb.Compare(key=name, target=pb.Compare.VALUE, value=b""),
    )
    claim = pb.TxnRequest(
        compare=[pb.Compare(key=name, target=pb.Compare.CREATE, create_revision=0)],
        success=[put],
        failure=[pb.RequestOp(request_txn=pb.TxnRequest(compare=ours, success=[put]))],
    )
    return pb.TxnRequest(
        compare=[pb.Compare(key=key, target=pb.Compare.LEASE, lease=0)],
        success=[read, pb.RequestOp(request_txn=claim)],
        failure=[read],
    )


def _has_put(answer: pb.TxnResponse) -> bool:
    return any(each.HasField("response_put") or _has_put(each.response_txn) for each in answer.responses)


def _while_it_exists(claim: mvccpb.KeyValue, operation: pb.RequestOp) -> pb.TxnRequest:
    same = pb.Compare(key=claim.key, target=pb.Compare.CREATE, create_revision=claim.create_revision)
    return pb.TxnRequest(compare=[same], success=[operation])

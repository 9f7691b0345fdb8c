"""The HTTP handlers of the peer port: the paths below /raft, /version and /members.

Every request below /raft, probes aside, must come from a compatible member of this cluster (see identity.py).
A message must also be from a member that has not been removed, and for this member. The status codes and
bodies are etcd's (rafthttp and etcdhttp, 3.7): the requesting member depends on them.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from datetime import UTC, datetime
from functools import partial
from typing import Protocol

from gauntlet.api.wire.http_types import HttpRequest, HttpResponder, send_error
from gauntlet.reference.cluster import Cluster
from gauntlet.reference.formats.raftpb import decode_message
from gauntlet.reference.formats.varint import DecodeError
from gauntlet.reference.membership import encode_members
from gauntlet.reference.ports import SnapshotSink
from gauntlet.reference.raft.types import Message, MessageType, Snapshot
from gauntlet.reference.server.health import version_page
from gauntlet.reference.server.host import Clock
from gauntlet.reference.server.metrics.tally import SnapshotTally
from gauntlet.reference.server.peers.codec import READ_LIMIT, CodecError, SnapshotDecoder
from gauntlet.reference.server.peers.identity import FROM_REMOVED, TO_MISMATCH, Identity, format_id, parse_id
from gauntlet.reference.server.peers.routes import Routes, json_error

TO_ANOTHER = "cannot process message to mismatch member"
UNKNOWN_SENDER = "unknown-snapshot-sender"
# Bytes of a snapshot that wait to be read by the node, above which the sender has to wait.
MOST_WAITING = 1 << 20


class Receiver(Protocol):
    """The part of the peer transport that the peer port's HTTP handlers call."""

    def deliver(self, message: Message, size: int) -> None: ...

    def begin_snapshot(self, message: Message, snapshot: Snapshot) -> SnapshotSink: ...

    def learn_remote(self, member_id: int, urls: Sequence[str]) -> None: ...

    def has_peer(self, member_id: int) -> bool: ...

    def attach(self, kind: str, member_id: int, responder: HttpResponder) -> None:
        """Uses this HTTP response from now on as the outgoing stream of type `kind` to the peer."""


class Endpoints:
    def __init__(self, identity: Identity, receiver: Receiver, cluster: Cluster, clock: Clock) -> None:
        self.clock = clock
        self._identity = identity
        self.receiver = receiver
        self._cluster = cluster
        self.headers = [("X-Etcd-Cluster-ID", format_id(identity.cluster_id))]
        self.received_snapshots: dict[str, SnapshotTally] = {}  # by sender

    def register(self, routes: Routes) -> None:
        routes.add("POST", "/raft", self.pipeline)
        routes.add("GET", "/raft/stream/", self.stream)
        routes.add("POST", "/raft/snapshot", self.snapshot)
        routes.add("GET", "/raft/probing", self.probing)
        routes.add("GET", "/version", version_page(self._cluster))
        routes.add("GET", "/members", self.members)

    # Messages.

    def pipeline(self, request: HttpRequest, responder: HttpResponder) -> None:
        if self._refuse(request, responder):
            return
        self._learn_sender(request)

        def process(body: bytes) -> None:
            try:
                message = decode_message(body)
            except DecodeError:
                send_error(responder, 400, "error unmarshalling raft message", self.headers)
                return
            refusal = self.objection(message)
            if refusal is not None:
                json_error(responder, 403, refusal, self.headers)
                return
            self.receiver.deliver(message, len(body))
            responder.send(204, headers=self.headers)

        def too_large() -> None:
            send_error(responder, 400, "error reading raft message", self.headers)

        request.read_body(process, READ_LIMIT, too_large)

    def objection(self, message: Message) -> str | None:
        """Returns the reason why a peer's message must not be passed to raft, or None if it may be."""
        if self._cluster.is_removed(message.sender):
            return FROM_REMOVED
        if message.to != self._identity.member_id:
            return TO_ANOTHER
        return None

    # Streams.

    def stream(self, request: HttpRequest, responder: HttpResponder) -> None:
        common = [("X-Server-Version", self._identity.version), *self.headers]
        if self._refuse(request, responder, common):
            return
        kind, _, sender = request.path.removeprefix("/raft/stream/").partition("/")
        if kind not in ("message", "msgapp") or "/" in sender:
            send_error(responder, 404, "invalid path", common)
            return
        member_id = parse_id(sender)
        if member_id is None:
            send_error(responder, 404, "invalid from", common)
            return
        if self._cluster.is_removed(member_id):
            send_error(responder, 410, "removed member", common)
            return
        if not self.receiver.has_peer(member_id):
            # A member that joined after what we have applied, or one of another cluster with our id.
            urls = request.headers.get("x-peerurls")
            if urls:
                self.receiver.learn_remote(member_id, urls.split(","))
            send_error(responder, 404, "error sender not found", common)
            return
        if request.headers.get("x-raft-to") != format_id(self._identity.member_id):
            send_error(responder, 412, TO_MISMATCH, common)
            return
        responder.start(200, common)
        self.receiver.attach(kind, member_id, responder)

    # Snapshots.

    def snapshot(self, request: HttpRequest, responder: HttpResponder) -> None:
        if self._refuse(request, responder):
            self.snapshots_of(UNKNOWN_SENDER).failed += 1
            return
        self._learn_sender(request)
        receiving = _Receiving(self, request, responder)
        responder.on_close(receiving.lost)
        request.on_data(receiving.data)
        request.on_end(receiving.end)

    def snapshots_of(self, sender: str) -> SnapshotTally:
        return self.received_snapshots.setdefault(sender, SnapshotTally())

    # The rest.

    def probing(self, request: HttpRequest, responder: HttpResponder) -> None:
        now = datetime.fromtimestamp(self.clock.wall(), UTC).isoformat().replace("+00:00", "Z")
        body = json.dumps({"OK": True, "Now": now}, separators=(",", ":")).encode()
        responder.send(200, body + b"\n", "text/plain; charset=utf-8")

    def members(self, request: HttpRequest, responder: HttpResponder) -> None:
        body = encode_members(self._cluster.members())
        responder.send(200, body, "application/json", self.headers)

    # Inside.

    def _refuse(
        self,
        request: HttpRequest,
        responder: HttpResponder,
        headers: Sequence[tuple[str, str]] | None = None,
    ) -> bool:
        reason = self._identity.refuses(request.headers)
        if reason is not None:
            send_error(responder, 412, reason, self.headers if headers is None else headers)
        return reason is not None

    def _learn_sender(self, request: HttpRequest) -> None:
        sender = parse_id(request.headers.get("x-server-from", ""))
        urls = request.headers.get("x-peerurls")
        if sender is not None and urls:
            self.receiver.learn_remote(sender, urls.split(","))


class _Receiving:
    """Receives one snapshot from a peer's HTTP request, no faster than the snapshot sink can write it.

    The request gets a single response: an error, or the sink's result.
    """

    def __init__(self, endpoints: Endpoints, request: HttpRequest, responder: HttpResponder) -> None:
        self._endpoints = endpoints
        self._request = request
        self._responder = responder
        self._decoder = SnapshotDecoder()
        self._sink: SnapshotSink | None = None
        self._sender = UNKNOWN_SENDER
        self._began = endpoints.clock.monotonic()
        self._waiting = 0
        self._over = False

    def data(self, data: bytes) -> None:
        if self._over:
            return
        try:
            database = self._decoder.feed(data)
        except (CodecError, DecodeError) as problem:
            self._fail(400, f"failed to decode raft message ({problem})")
            return
        if self._sink is None and self._decoder.message is not None:
            self._begin(self._decoder.message)
        if self._sink is not None and database:
            self._waiting += len(database)
            if self._waiting > MOST_WAITING:
                self._request.pause()
            self._sink.write(database, partial(self._taken, len(database)))

    def _taken(self, size: int) -> None:
        self._waiting -= size
        if self._waiting <= MOST_WAITING and not self._over:
            self._request.resume()

    def end(self) -> None:
        if self._over:
            return
        sink, self._sink = self._sink, None
        if sink is None:
            self._fail(400, "failed to decode raft message (unexpected EOF)")
            return
        self._over = True
        sink.finish(self._answer)

    def lost(self) -> None:
        self._over = True
        sink, self._sink = self._sink, None
        if sink is not None:
            sink.abort()
            self._tally.running -= 1
            self._tally.failed += 1

    @property
    def _tally(self) -> SnapshotTally:
        return self._endpoints.snapshots_of(self._sender)

    def _begin(self, message: Message) -> None:
        self._sender = format_id(message.sender)
        if message.type is not MessageType.SNAP or message.snapshot is None:
            self._fail(400, "wrong raft message type")
            return
        refusal = self._endpoints.objection(message)
        if refusal is not None:
            self._over = True
            json_error(self._responder, 403, refusal, self._endpoints.headers)
            return
        self._sink = self._endpoints.receiver.begin_snapshot(message, message.snapshot)
        self._tally.running += 1

    def _answer(self, problem: str | None) -> None:
        tally = self._tally
        tally.running -= 1
        if problem is not None:
            self._fail(500, f"failed to save KV snapshot ({problem})")
            return
        tally.done += 1
        tally.times.observe(self._endpoints.clock.monotonic() - self._began)
        self._responder.send(204, headers=self._endpoints.headers)

    def _fail(self, status: int, text: str) -> None:
        self._over = True
        self._tally.failed += 1
        send_error(self._responder, status, text, self._endpoints.headers)

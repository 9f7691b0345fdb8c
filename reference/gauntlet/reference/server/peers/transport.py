"""The peer transport: all connections to and from the other members, behind one object.

Rules (etcd's rafthttp, 3.7):

- A MsgApp goes on the msgapp stream, everything else on the message stream; if the msgapp stream is down the
  message stream is used, and if that is down, POST requests. A MsgSnap is a POST of its own, with the state.
- All messages of one `send` for one peer leave as one write per stream.
- Sending never blocks and does not guarantee delivery. Drops are reported to raft, but never from inside
  `send`.
- A sender that is not in the cluster as we know it becomes a `remote`: it can be answered by POST, so that a
  new member catches up before it is known everywhere. If a remote reports that this member has been removed,
  that is ignored.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Protocol

from gauntlet.api.wire.http_types import HttpHandler, HttpResponder
from gauntlet.api.wire.origin import Origin
from gauntlet.reference.cluster import Cluster
from gauntlet.reference.ports import DatabaseCopy, SnapshotSink
from gauntlet.reference.raft.types import Message, MessageType, Snapshot
from gauntlet.reference.server.host import Clock
from gauntlet.reference.server.metrics.tally import SnapshotTally
from gauntlet.reference.server.peers.endpoints import Endpoints
from gauntlet.reference.server.peers.identity import Identity, format_id
from gauntlet.reference.server.peers.links import Links
from gauntlet.reference.server.peers.pipeline import Reports, Requests
from gauntlet.reference.server.peers.reader import StreamReader
from gauntlet.reference.server.peers.routes import Routes
from gauntlet.reference.server.peers.status import PeerStatus, UrlPicker
from gauntlet.reference.server.peers.writer import StreamWriter
from gauntlet.reference.server.release import VERSION

log = logging.getLogger(__name__)

MAX_REMOTES = 64


class RaftHandler(Protocol):
    """The callbacks through which the peer transport passes messages and send results to the node.

    All are called from the event loop, and none may block.
    """

    def on_message(self, message: Message) -> None: ...

    def begin_snapshot(self, message: Message, snapshot: Snapshot) -> SnapshotSink:
        """Handles the arrival of a MsgSnap. Returns the sink for the database bytes that follow it."""

    def report_unreachable(self, member_id: int) -> None: ...

    def report_snapshot(self, member_id: int, ok: bool) -> None: ...


class Peer:
    """The connections to one other member: two streams in each direction, and individual HTTP requests."""

    def __init__(self, transport: PeerTransport, member_id: int, urls: Sequence[str]) -> None:
        self.member_id = member_id
        self.picker = UrlPicker(urls)
        self.status = PeerStatus(member_id, transport.clock)
        self._transport = transport
        unreachable = transport.reporter(member_id)
        reports = Reports(
            unreachable,
            lambda ok: transport.report_snapshot(member_id, ok),
            transport.removed,
        )
        identity, links = transport.identity, transport.links
        self.requests = Requests(identity, self.picker, self.status, reports, links)
        self.writers = {
            kind: StreamWriter(kind, self.status, transport.clock, unreachable, links.write_timeout)
            for kind in ("message", "msgapp")
        }
        self._readers = [
            StreamReader(
                kind,
                member_id,
                identity,
                self.picker,
                self.status,
                transport.deliver_all,
                transport.removed,
                links,
            )
            for kind in ("message", "msgapp")
        ]
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        for reader in self._readers:
            reader.start()
        self.requests.start_probing()
        self._beat()

    async def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        for writer in self.writers.values():
            writer.close()
        await asyncio.gather(self.requests.stop(), *(reader.stop() for reader in self._readers))

    def send(self, messages: Sequence[Message]) -> None:
        appends = self.writers["msgapp"]
        others = self.writers["message"]
        to_appends: list[Message] = []
        to_others: list[Message] = []
        for message in messages:
            if message.type is MessageType.APP and appends.working:
                to_appends.append(message)
            elif others.working:
                to_others.append(message)
            else:
                self._post(message)
        if to_appends:
            self.status.sent_appends += len(to_appends)
            appends.send(to_appends)
        if to_others:
            others.send(to_others)

    def _post(self, message: Message) -> None:
        if not self.requests.send(message):
            self._transport.reporter(self.member_id)()

    def _beat(self) -> None:
        self._timer = self._transport.loop.call_later(self._transport.links.heartbeat, self._beat)
        for writer in self.writers.values():
            writer.tick()


class PeerTransport:
    """Sends and receives raft messages over the connections to all other members.

    `links` configures the dialing; the caller owns the listener. `on_removed` is called, possibly many times,
    when a peer reports that this member has been removed from the cluster. `connected_since` and the peers'
    status use the monotonic time of `clock`.
    """

    def __init__(
        self,
        *,
        member_id: int,
        cluster: Cluster,
        local_urls: Sequence[str],
        loop: asyncio.AbstractEventLoop,
        handler: RaftHandler,
        clock: Clock,
        links: Links | None = None,
        on_removed: Callable[[], None] | None = None,
    ) -> None:
        self.identity = Identity(member_id, cluster.id, tuple(local_urls), VERSION, "3.0.0")
        self.loop = loop
        self.handler = handler
        self.links = links or Links()
        self.clock = clock.monotonic
        self._on_removed = on_removed
        self.routes = Routes()
        self._endpoints = Endpoints(self.identity, self, cluster, clock)
        self._endpoints.register(self.routes)
        self._peers: dict[int, Peer] = {}
        self._remotes: dict[int, Requests] = {}
        self._unreachable: set[int] = set()
        self._running = False
        self._stopping: set[asyncio.Task[None]] = set()

    # The node's side.

    @property
    def http_handler(self) -> HttpHandler:
        """The HTTP handler for the peer listener. Add more paths with `routes.add(method, path, handler)`."""
        return self.routes

    @property
    def received_snapshots(self) -> Mapping[str, SnapshotTally]:
        """The counters of the snapshots received since startup, by the sender's id."""
        return self._endpoints.received_snapshots

    async def start(self) -> None:
        self._running = True
        for peer in self._peers.values():
            peer.start()

    async def stop(self) -> None:
        self._running = False
        peers, self._peers = self._peers, {}
        remotes, self._remotes = self._remotes, {}
        await asyncio.gather(
            *(peer.stop() for peer in peers.values()), *(remote.stop() for remote in remotes.values())
        )
        if self._stopping:
            await asyncio.wait(set(self._stopping))

    def send(self, messages: Iterable[Message]) -> None:
        by_peer: dict[int, list[Message]] = {}
        for message in messages:
            if message.to:
                by_peer.setdefault(message.to, []).append(message)
        for member_id, batch in by_peer.items():
            peer = self._peers.get(member_id)
            if peer is not None:
                peer.send(batch)
            elif (remote := self._remotes.get(member_id)) is not None:
                for message in batch:
                    remote.send(message)
            else:
                log.debug("%d messages for %s, which is no peer", len(batch), format_id(member_id))

    def send_snapshot(self, message: Message, database: DatabaseCopy) -> None:
        """Sends a MsgSnap followed by the database in a POST request, no faster than the peer reads it.

        The outcome is passed to `report_snapshot`.
        """
        peer = self._peers.get(message.to)
        if peer is None:
            database.release()
            self.report_snapshot(message.to, False)
        else:
            peer.requests.send_snapshot(message, database)

    def add_peer(self, member_id: int, urls: Sequence[str]) -> None:
        """Adds a peer, unless it is known already or is this member. Raises ValueError for a bad URL."""
        if member_id in self._peers or member_id == self.identity.member_id:
            return
        _check(urls)
        peer = self._peers[member_id] = Peer(self, member_id, urls)
        remote = self._remotes.pop(member_id, None)
        if remote is not None:
            self._retire(remote.stop())
        if self._running:
            peer.start()

    def update_peer(self, member_id: int, urls: Sequence[str]) -> None:
        peer = self._peers.get(member_id)
        if peer is None:
            self.add_peer(member_id, urls)
        else:
            _check(urls)
            peer.picker.update(urls)

    def remove_peer(self, member_id: int) -> None:
        peer = self._peers.pop(member_id, None)
        if peer is not None:
            self._retire(peer.stop())

    def replace(self, peers: Mapping[int, Sequence[str]]) -> None:
        """Replaces the set of peers with `peers`, such as the membership in a received snapshot.

        A peer whose URLs are invalid keeps its old connection, or has none.
        """
        for member_id in [known for known in self._peers if known not in peers]:
            self.remove_peer(member_id)
        for member_id, urls in peers.items():
            peer = self._peers.get(member_id)
            if peer is None or peer.picker.urls != list(urls):
                with suppress(ValueError):
                    self.update_peer(member_id, urls)

    def peers(self) -> dict[int, PeerStatus]:
        return {member_id: peer.status for member_id, peer in self._peers.items()}

    def connected_since(self, member_id: int) -> float:
        """Returns the monotonic time at which the connection to a peer became active, or infinity if it is
        not.
        """
        peer = self._peers.get(member_id)
        return math.inf if peer is None else peer.status.active_since

    def longest_connected(self, candidates: Iterable[int]) -> int | None:
        """The candidate whose connection is the oldest; None when none of them is connected."""
        best = min(sorted(candidates), key=self.connected_since, default=None)
        return None if best is None or math.isinf(self.connected_since(best)) else best

    # What endpoints and peers call.

    def has_peer(self, member_id: int) -> bool:
        return member_id in self._peers

    def attach(self, kind: str, member_id: int, responder: HttpResponder) -> None:
        self._peers[member_id].writers[kind].attach(responder)

    def deliver(self, message: Message, size: int) -> None:
        peer = self._peers.get(message.sender)
        if peer is not None:
            peer.status.received(size)
        self.handler.on_message(message)

    def deliver_all(self, messages: list[Message]) -> None:
        for message in messages:
            objection = self._endpoints.objection(message)
            if objection is None:
                self.handler.on_message(message)
            else:
                log.warning("from %s: %s", format_id(message.sender), objection)

    def begin_snapshot(self, message: Message, snapshot: Snapshot) -> SnapshotSink:
        return self.handler.begin_snapshot(message, snapshot)

    def learn_remote(self, member_id: int, urls: Sequence[str]) -> None:
        known = member_id in self._peers or member_id in self._remotes
        if known or not self._running or member_id == self.identity.member_id:
            return
        try:
            _check(urls)
        except ValueError as problem:
            log.warning("the URLs of %s are of no use: %s", format_id(member_id), problem)
            return
        if len(self._remotes) >= MAX_REMOTES:
            self._retire(self._remotes.pop(next(iter(self._remotes))).stop())
        reports = Reports(
            self.reporter(member_id),
            lambda ok: self.report_snapshot(member_id, ok),
            lambda: None,  # it may be anybody
        )
        status = PeerStatus(member_id, self.clock)
        self._remotes[member_id] = Requests(self.identity, UrlPicker(urls), status, reports, self.links)

    def reporter(self, member_id: int) -> Callable[[], None]:
        def report() -> None:
            if not self._unreachable:
                self.loop.call_soon(self._report)
            self._unreachable.add(member_id)

        return report

    def removed(self) -> None:
        log.warning("a peer says that this member has been removed from the cluster")
        if self._on_removed is not None:
            self.loop.call_soon(self._on_removed)

    def report_snapshot(self, member_id: int, ok: bool) -> None:
        self.loop.call_soon(self.handler.report_snapshot, member_id, ok)

    # Inside.

    def _report(self) -> None:
        lost = sorted(self._unreachable)
        self._unreachable.clear()
        for member_id in lost:
            self.handler.report_unreachable(member_id)

    def _retire(self, stopping: Coroutine[Any, Any, None]) -> None:
        task = self.loop.create_task(stopping)
        self._stopping.add(task)
        task.add_done_callback(self._stopping.discard)


def _check(urls: Sequence[str]) -> None:
    if not urls:
        raise ValueError("a peer without URLs")
    for url in urls:
        Origin.parse(url)

"""HTTP requests to a peer outside the streams: raft messages while no stream is up, snapshots and probes.

Rules (etcd's rafthttp, 3.7):

- `POST /raft` carries one message. 204 means processed; 403 means that this member has been removed, or that
  the address is another member's now. When the connection breaks the message may have been processed, so a
  proposal is not sent again.
- At most `MAX_QUEUED` messages wait; when one more comes it is dropped and the peer reported unreachable.
- A snapshot goes on a connection of its own, and its outcome is reported to raft.
- `GET /raft/probing` every `PROBE_SECONDS` measures the round trip time.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine
from dataclasses import dataclass
from typing import Any

from gauntlet.api.wire.http1_client import HttpClientConnection, HttpClientError, HttpClientPool, HttpResponse
from gauntlet.api.wire.origin import Origin
from gauntlet.reference.formats.raftpb import encode_message
from gauntlet.reference.ports import DatabaseCopy
from gauntlet.reference.raft.types import Message, MessageType
from gauntlet.reference.server.peers.codec import snapshot_head
from gauntlet.reference.server.peers.identity import FROM_REMOVED, Identity
from gauntlet.reference.server.peers.links import Links
from gauntlet.reference.server.peers.reader import DIAL_TIMEOUT
from gauntlet.reference.server.peers.status import PeerStatus, UrlPicker

MAX_QUEUED = 64
WORKERS = 2
# A follower answers when it has read all of the database.
SNAPSHOT_ANSWER_TIMEOUT = 60.0
SLOWEST_READING = 2 << 20  # bytes a second
PROBE_SECONDS = 4.0


@dataclass(frozen=True, slots=True)
class Reports:
    """Callbacks that report a peer's events: it is unreachable, a snapshot ended, this member was removed.

    None of them is called from inside `PeerTransport.send`.
    """

    unreachable: Callable[[], None]
    snapshot: Callable[[bool], None]
    removed: Callable[[], None]


class Requests:
    """Sends one peer the HTTP requests outside the streams: raft messages, snapshots and probes.

    A sending task exists only while there is something to send.
    """

    def __init__(
        self,
        identity: Identity,
        picker: UrlPicker,
        status: PeerStatus,
        reports: Reports,
        links: Links,
    ) -> None:
        self._identity = identity
        self._picker = picker
        self._status = status
        self._reports = reports
        self._links = links
        self._pools: dict[str, HttpClientPool] = {}
        self._queue: deque[Message] = deque()
        self._workers = 0
        self._tasks: dict[asyncio.Task[None], None] = {}  # in order
        self._stopped = False

    def send(self, message: Message) -> bool:
        """Queue a message for POST /raft; False when it was dropped."""
        if self._stopped or len(self._queue) >= MAX_QUEUED:
            self._status.sent_failures += 1
            return False
        self._queue.append(message)
        if self._workers < WORKERS:
            self._workers += 1
            self._spawn(self._drain())
        return True

    def send_snapshot(self, message: Message, database: DatabaseCopy) -> None:
        if self._stopped:
            database.release()
            self._reports.snapshot(False)
        else:
            self._spawn(self._post_snapshot(message, database))

    def start_probing(self) -> None:
        self._spawn(self._probe())

    async def stop(self) -> None:
        self._stopped = True
        self._queue.clear()
        tasks = list(self._tasks)
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        for pool in self._pools.values():
            pool.close()
        self._pools.clear()

    def _spawn(self, work: Coroutine[Any, Any, None]) -> None:
        task = asyncio.get_running_loop().create_task(work)
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)

    async def _drain(self) -> None:
        try:
            while self._queue:
                await self._post(self._queue.popleft())
        finally:
            self._workers -= 1

    async def _post(self, message: Message) -> None:
        url = self._picker.pick()
        body = encode_message(message)
        headers = self._identity.headers()
        headers["Content-Type"] = "application/protobuf"
        # Raft bears every message twice but a proposal, which would be carried out twice.
        again = message.type is not MessageType.PROP
        try:
            answer = await self._pool(url).fetch(
                "POST", "/raft", headers, body, timeout=self._links.read_timeout, retry=again
            )
            self._judge(answer)
        except (HttpClientError, _Refused) as error:
            self._failed(url, f"message to it: {error}")
            return
        self._status.sent_bytes += len(body)
        self._status.activate()

    async def _post_snapshot(self, message: Message, database: DatabaseCopy) -> None:
        url = self._picker.pick()
        headers = self._identity.headers()
        headers["Content-Type"] = "application/octet-stream"
        sent = 0

        async def pieces() -> AsyncGenerator[bytes]:
            """Yields the snapshot request's body in chunks, read on demand so that only one is in memory."""
            nonlocal sent
            read: asyncio.Queue[bytes | OSError] = asyncio.Queue()
            piece: bytes | OSError = snapshot_head(message)
            while piece:
                if isinstance(piece, OSError):
                    raise piece
                sent += len(piece)
                yield piece
                database.read(read.put_nowait)
                piece = await read.get()
            self._status.awaited[connection.abort] = None

        tally = self._status.snapshots
        loop = asyncio.get_running_loop()
        began = loop.time()
        tally.running += 1
        ok = False
        try:
            origin = Origin.parse(url)
            links = self._links
            connection = await HttpClientConnection.open(
                origin, tls=links.tls, timeout=DIAL_TIMEOUT, local_host=links.local_host
            )
            try:
                answer = await connection.upload(
                    "POST",
                    origin.base + "/raft/snapshot",
                    headers,
                    pieces(),
                    stall_timeout=links.write_timeout,
                    answer_timeout=SNAPSHOT_ANSWER_TIMEOUT + database.size / SLOWEST_READING,
                )
            finally:
                self._status.awaited.pop(connection.abort, None)
                connection.abort()
            self._judge(answer)
            ok = True
        except (HttpClientError, _Refused, OSError) as error:
            self._failed(url, f"snapshot to it: {error}")
        finally:
            database.release()
            # Also when cancelled: raft stops sending to a peer until it hears how its snapshot went.
            self._reports.snapshot(ok)
            tally.running -= 1
            tally.failed += not ok
        if ok:
            tally.done += 1
            tally.times.observe(loop.time() - began)
            self._status.sent_bytes += sent
            self._status.activate()

    async def _probe(self) -> None:
        loop = asyncio.get_running_loop()
        while True:
            await asyncio.sleep(PROBE_SECONDS)
            url = self._picker.pick()
            started = loop.time()
            try:
                answer = await self._pool(url).fetch(
                    "GET",
                    "/raft/probing",
                    self._identity.headers(),
                    timeout=self._links.read_timeout,
                    retry=True,
                )
            except HttpClientError:
                continue
            if answer.status == 200:
                self._status.probed(loop.time() - started)

    def _judge(self, answer: HttpResponse) -> None:
        if answer.status == 204:
            return
        reason = answer.body.decode("utf-8", "replace").strip()
        if answer.status == 403 and FROM_REMOVED in reason:
            self._reports.removed()
        raise _Refused(f"status {answer.status}, {reason}")

    def _failed(self, url: str, reason: str) -> None:
        self._picker.failed(url)
        self._status.sent_failures += 1
        self._status.deactivate(reason)
        self._reports.unreachable()

    def _pool(self, url: str) -> HttpClientPool:
        pool = self._pools.get(url)
        if pool is None:
            for old in [known for known in self._pools if known not in self._picker.urls]:
                self._pools.pop(old).close()
            links = self._links
            pool = HttpClientPool(
                url,
                tls=links.tls,
                size=WORKERS,
                dial_timeout=DIAL_TIMEOUT,
                local_host=links.local_host,
            )
            self._pools[url] = pool
        return pool


class _Refused(Exception):
    pass

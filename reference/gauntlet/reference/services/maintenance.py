"""The Maintenance service: alarms, status, hashes, defragmentation, snapshots and leadership transfer."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator

from gauntlet.api import errors
from gauntlet.api.errors import RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.wire.types import DEFECT, Context, Reply, ServerStream
from gauntlet.reference.alarm import alarm_name
from gauntlet.reference.node import Node
from gauntlet.reference.ports import DatabaseCopy
from gauntlet.reference.services.base import Service
from gauntlet.reference.services.guard import Guard
from gauntlet.reference.steps import Steps

# Bytes of the backend in one message of the snapshot stream, and how many may wait for a slow reader.
SNAPSHOT_CHUNK = 32 * 1024
SNAPSHOT_BACKLOG = 256 * 1024


class MaintenanceService(Service):
    """The handlers of etcd's Maintenance API.

    `version` is the version that Status reports, and `quota` is the backend quota in bytes.
    """

    def __init__(self, node: Node, guard: Guard, version: str, quota: int) -> None:
        super().__init__(node, guard)
        self._version = version
        self._quota = quota
        self._copying: dict[str, dict[SnapshotStream, None]] = {}  # by peer, in order
        self._defragmenting: list[Reply] = []

    def alarm(self, context: Context, request: pb.AlarmRequest, reply: Reply) -> None:
        """Handles the Alarm RPC. Any user may list alarms, but only root may activate or deactivate them."""
        require = (
            self.guard.require_user if request.action == pb.AlarmRequest.GET else self.guard.require_root
        )
        require(context, lambda: self.propose(context, "alarm", request, reply), reply)

    def status(self, context: Context, request: pb.StatusRequest, reply: Reply) -> None:
        node = self.node
        machine = node.machine
        sizes = machine.backend.sizes()
        response = pb.StatusResponse(
            header=self.header(),
            version=self._version,
            leader=node.leader,
            raftIndex=node.commit_index,
            raftAppliedIndex=machine.applied_index,
            raftTerm=node.term,
            dbSize=sizes.file,
            dbSizeInUse=sizes.in_use,
            isLearner=machine.cluster.is_learner(node.config.member_id),
            dbSizeQuota=self._quota,
            storageVersion=node.storage_version(self._version) or "",
            downgradeInfo=pb.DowngradeInfo(
                enabled=machine.cluster.downgrade.enabled,
                targetVersion=machine.cluster.downgrade.target_version,
            ),
        )
        if not node.leader:
            response.errors.append(errors.NO_LEADER.message)
        for alarm in machine.alarms.get():
            member = f"memberID:{alarm.memberID} " if alarm.memberID else ""
            response.errors.append(f"{member}alarm:{alarm_name(alarm.alarm)}")
        reply(response)

    def hash(self, context: Context, request: pb.HashRequest, reply: Reply) -> None:
        def hashed(header: pb.ResponseHeader, steps: Steps[int]) -> Steps[pb.HashResponse]:
            return pb.HashResponse(header=header, hash=(yield from steps))

        def begin() -> None:
            self.run_now(context, hashed(self.header(), self.node.machine.store.hash()), reply)

        context.in_line(lambda: self.node.when_whole(begin))

    def hash_kv(self, context: Context, request: pb.HashKVRequest, reply: Reply) -> None:
        self.run(context, self._hash_kv(request.revision), reply)

    def _hash_kv(self, revision: int) -> Steps[pb.HashKVResponse]:
        result = yield from self.node.machine.store.hash_kv(revision)
        return pb.HashKVResponse(
            header=self.header(result.current_revision),
            hash=result.hash,
            compact_revision=result.compact_revision,
            hash_revision=result.hash_revision,
        )

    def defragment(self, context: Context, request: pb.DefragmentRequest, reply: Reply) -> None:
        """Defragments the database, while other requests continue to be served.

        All calls that arrive during one defragmentation share the next one.
        """
        self._defragmenting.append(reply)
        if len(self._defragmenting) == 1:
            self._defragment()

    def _defragment(self) -> None:
        served = self._defragmenting[:]

        def done(problem: str | None) -> None:
            del self._defragmenting[: len(served)]
            if self._defragmenting:
                self._defragment()
            failed = None if problem is None else RpcError(errors.Code.UNKNOWN, problem, definite=True)
            self.turns.run(reply(failed or pb.DefragmentResponse()) for reply in served)

        self.node.defragment(done)

    def move_leader(self, context: Context, request: pb.MoveLeaderRequest, reply: Reply) -> None:
        node = self.node
        if not node.is_leader:
            reply(errors.NOT_LEADER)
            return
        member = node.machine.cluster.member(request.targetID)
        if member is None or member.is_learner:
            reply(errors.BAD_LEADER_TRANSFEREE)
            return

        def done(error: RpcError | None) -> None:
            reply(error if error is not None else pb.MoveLeaderResponse())

        node.transfer_leadership(request.targetID, done)

    def snapshot(self, stream: ServerStream) -> SnapshotStream:
        return SnapshotStream(self, stream)

    def begin_copy(self, copy: SnapshotStream, peer: str) -> None:
        """Starts a snapshot stream, or queues it behind the earlier snapshot streams of the connection
        `peer`.

        A connection's streams run one at a time, because each holds a point-in-time copy of the whole store.
        """
        waiting = self._copying.setdefault(peer, {})
        waiting[copy] = None
        if len(waiting) == 1 or not peer:
            copy.begin()

    def end_copy(self, copy: SnapshotStream, peer: str) -> None:
        waiting = self._copying.get(peer, {})
        first = next(iter(waiting), None) is copy
        waiting.pop(copy, None)
        if not waiting:
            self._copying.pop(peer, None)
        elif first and peer:
            self.turns.later(next(iter(waiting)).begin)


class SnapshotStream:
    """Sends the database in chunks no faster than the reader takes them, then the SHA-256 of all of it."""

    def __init__(self, service: MaintenanceService, stream: ServerStream) -> None:
        self._service = service
        self._stream = stream
        self._ended = False
        self._reading = False
        self._database: DatabaseCopy | None = None

    def on_message(self, message: pb.SnapshotRequest) -> None:
        self._service.begin_copy(self, self._stream.context.peer)

    def begin(self) -> None:
        if not self._ended:
            self._service.node.copy_database(self._begin)

    def _begin(self, database: DatabaseCopy) -> None:
        if self._ended:
            database.release()
            return
        machine = self._service.node.machine
        self._database = database
        self._remaining = database.size
        self._digest = hashlib.sha256()
        self._version = machine.cluster.version or ""
        self._stream.on_drain(self._read)
        self._read()

    def on_half_close(self) -> None:
        return

    def on_cancel(self) -> None:
        self._end()

    def _end(self) -> None:
        self._ended = True
        if self._database is not None:
            self._database.release()
        self._service.end_copy(self, self._stream.context.peer)

    def _read(self) -> None:
        if not (self._ended or self._reading) and self._stream.backlog < SNAPSHOT_BACKLOG:
            assert self._database is not None
            self._reading = True
            self._database.read(lambda piece: self._service.turns.run(self._send(piece)))

    def _send(self, piece: bytes | OSError) -> Iterator[None]:
        if self._ended:
            return
        if isinstance(piece, OSError):
            self._end()
            self._stream.finish(DEFECT)
            raise piece
        if not piece:
            self._end()
            self._stream.send(pb.SnapshotResponse(blob=self._digest.digest(), version=self._version))
            self._stream.finish()
            return
        self._digest.update(piece)
        for start in range(0, len(piece), SNAPSHOT_CHUNK):
            blob = piece[start : start + SNAPSHOT_CHUNK]
            self._remaining -= len(blob)
            self._stream.send(
                pb.SnapshotResponse(remaining_bytes=self._remaining, blob=blob, version=self._version)
            )
            yield
            if self._ended:
                return
        self._reading = False
        self._read()

"""A member's stable storage, as the node's driver uses it: asynchronous writes to the log and the database.

Each of the two has a worker thread. A third writes snapshots from the leader, and a fourth reads copies of
the database.

The database must not contain an entry that the log could still lose, so its writes wait for all earlier
writes to the log.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from functools import partial

from gauntlet.reference.backend import Changes, MemoryBackend, Sizes, load
from gauntlet.reference.cluster import Cluster
from gauntlet.reference.formats.bolt.database import Pin
from gauntlet.reference.formats.bolt.database import Write as FileWrite
from gauntlet.reference.formats.bolt.reader import Reader
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.ports import DatabaseCopy, Write
from gauntlet.reference.raft.types import HardState, Snapshot
from gauntlet.reference.server.database import MemberDatabase, write_all
from gauntlet.reference.server.disk import FileDisk
from gauntlet.reference.server.host import Files, MakeWorker, Worker

Then = Callable[[], None]
_PIECE_BYTES = 256 << 10  # of a copy
_LEAST_WRITE = 32 << 10  # bytes of what is received: a network may deliver a few at a time
_SYNC_BYTES = 4 << 20  # of what is received, at most written and not yet synced


class StableStorage:
    """Writes a member's WAL, snapshots and database on worker threads. Implements `ports.Disk`.

    If a write fails, `on_failure` is called once, and nothing more is written.
    """

    def __init__(
        self,
        disk: FileDisk,
        database: MemberDatabase,
        files: Files,
        make_worker: MakeWorker,
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._disk = disk
        self._database = database
        self._files = files
        self._log = make_worker("disk", on_failure)
        self._keeper = make_worker("database", on_failure)
        self._receiver = make_worker("snapshots", on_failure)
        self._copier = make_worker("copies", on_failure)
        self._received = 0

    @property
    def sizes(self) -> Sizes:
        return self._database.sizes

    def write(self, write: Write, then: Then) -> None:
        snapshot = write.snapshot
        if snapshot is None:
            self._log.submit(partial(self._disk.save, write.hard_state, write.entries, True), then)
            return
        members = Cluster(snapshot.data.backend).in_v2_form()

        def mark() -> None:
            # This also makes the name of the received database durable, which lies in the same directory.
            self._disk.save_snapshot(replace(snapshot, data=members), write.hard_state, write.entries)
            self._disk.release(snapshot.index)

        def install() -> None:
            self._database.replace(self._database.received_file(snapshot.index))
            self._database.remove_received(snapshot.index)

        self._log.submit(mark, lambda: self._keeper.submit(install, then))

    def commit(self, changes: Changes, then: Then) -> None:
        self._behind_the_log(partial(self._database.commit, changes), then)

    def save_snapshot(self, snapshot: Snapshot, changes: Changes, then: Then) -> None:
        def mark() -> None:
            self._disk.save_snapshot(snapshot)
            self._disk.release(snapshot.index)

        def commit() -> None:
            self._database.commit(changes)
            self._database.remove_received(snapshot.index)

        self._behind_the_log(commit, lambda: self._log.submit(mark, then))

    def copy(self, changes: Changes, then: Callable[[DatabaseCopy], None]) -> None:
        copies: list[Copy] = []

        def make() -> None:
            self._database.commit(changes)
            pin, let_go = self._database.pin()
            copies.append(Copy(pin, self._copier, partial(self._keeper.submit, let_go, _nothing)))

        self._behind_the_log(make, lambda: then(copies[0]))

    def defragment(self, then: Callable[[str | None], None]) -> None:
        problems: list[str | None] = []
        self._keeper.submit(lambda: problems.append(self._database.defragment()), lambda: then(problems[0]))

    def receive(self, snapshot: Snapshot, then: Callable[[Store], None]) -> ReceivedSnapshot:
        self._received += 1
        return ReceivedSnapshot(snapshot, self._received, self._files, self._database, self._receiver, then)

    async def close(self, hard_state: HardState | None, changes: Changes | None) -> None:
        """Finishes all queued work, writes the final `hard_state` and `changes` if any, and closes the
        files.
        """
        await self._receiver.close()
        await self._copier.close()
        if hard_state is not None:
            self._log.submit(partial(self._disk.save, hard_state, (), True), _nothing)
        if changes:
            self.commit(changes, _nothing)
        await self._log.close()
        await self._keeper.close()
        self._database.close()
        self._disk.close()

    def _behind_the_log(self, work: Then, then: Then) -> None:
        self._log.submit(_nothing, lambda: self._keeper.submit(work, then))


def _nothing() -> None:
    return


class Copy:
    """Reads a pinned state of the database file in chunks, on `worker`. Implements `ports.DatabaseCopy`.

    After `release`, `let_go` is called once, when the worker has finished its last read.
    """

    def __init__(self, pin: Pin, worker: Worker, let_go: Then) -> None:
        self.size = pin.size
        self._pin = pin
        self._worker = worker
        self._let_go: Then | None = let_go
        self._offset = 0

    def read(self, then: Callable[[bytes | OSError], None], /) -> None:
        found: list[bytes | OSError] = []
        self._worker.submit(lambda: found.append(self._next()), lambda: then(found.pop()))

    def release(self) -> None:
        let_go, self._let_go = self._let_go, None
        if let_go is not None:
            self._worker.submit(_nothing, let_go)

    def _next(self) -> bytes | OSError:
        try:
            piece = self._pin.read(self._offset, _PIECE_BYTES)
        except OSError as error:
            return error
        self._offset += len(piece)
        return piece if piece or self._offset == self.size else OSError("the database is shorter than it was")


class ReceivedSnapshot:
    """Writes a leader's snapshot to a file as it arrives, then loads it. Implements `ports.SnapshotSink`.

    `number` makes the temporary file unique, since a leader may retry before its first attempt has ended.
    """

    def __init__(
        self,
        snapshot: Snapshot,
        number: int,
        files: Files,
        database: MemberDatabase,
        worker: Worker,
        then: Callable[[Store], None],
    ) -> None:
        self._snapshot = snapshot
        self._files = files
        self._clock, self._tally = database.clock, database.tally
        self._began = self._clock()
        self._path = database.received_file(snapshot.index)
        self._making = self._path.with_name(f"{self._path.name}.{number}.tmp")
        self._worker = worker
        self._then = then
        self._fd = -1
        self._size = self._synced = 0
        self._gathered = bytearray()
        self._store: Store | None = None
        self._problem: str | None = None

    def write(self, piece: bytes, taken: Then) -> None:
        self._gathered += piece
        if len(self._gathered) < _LEAST_WRITE:
            taken()
        else:
            self._write_gathered(taken)

    def _write_gathered(self, then: Then) -> None:
        piece, self._gathered = bytes(self._gathered), bytearray()
        self._worker.submit(partial(self._attempt, partial(self._write, piece)), then)

    def finish(self, answer: Callable[[str | None], None]) -> None:
        def over() -> None:
            store, self._store = self._store, None  # the worker holds its last task until the next
            if store is not None:
                self._then(store)
            answer(self._problem)

        if self._gathered:
            self._write_gathered(_nothing)
        self._worker.submit(partial(self._attempt, self._open), over)

    def abort(self) -> None:
        self._worker.submit(partial(self._attempt, self._remove), _nothing)

    def _attempt(self, work: Then) -> None:
        """Runs one step of receiving the snapshot. If it raises, records the problem and deletes the file.

        A bad snapshot is the sender's problem and must not crash this member. After a failure, steps are
        skipped.
        """
        if self._problem is None:
            try:
                work()
            except Exception as error:  # whatever the bytes say
                self._problem = f"it is damaged: {error}"
                self._remove()

    def _write(self, piece: bytes) -> None:
        if self._fd < 0:
            self._fd = self._files.open(self._making, create=True)
        write_all(self._files, self._fd, [FileWrite(self._size, piece)])
        self._size += len(piece)
        if self._size - self._synced >= _SYNC_BYTES:
            # What lies in the cache at the end would have to be written in one go, before the log's next.
            self._files.fdatasync(self._fd)
            self._synced = self._size

    def _open(self) -> None:
        backend = self._read()
        snapshot = self._snapshot
        index = backend.position()[0]
        if index < snapshot.index:
            raise ValueError(f"it ends at entry {index}, and not at {snapshot.index}")
        written = self._clock()
        self._files.fsync(self._fd)
        self._tally.received_fsync.observe(self._clock() - written)
        self._files.close(self._fd)
        self._fd = -1
        self._files.rename(self._making, self._path)
        self._tally.received_save.observe(self._clock() - self._began)
        self._store = Store(backend)

    def _read(self) -> MemoryBackend:
        if self._fd < 0:
            raise ValueError("it is empty")
        return load(Reader(lambda offset, length: self._files.pread(self._fd, length, offset)))

    def _remove(self) -> None:
        fd, self._fd = self._fd, -1
        if fd >= 0:
            self._files.close(fd)
            self._files.unlink(self._making)

"""The driver's disk in memory, for members that live in the test's own time."""

from __future__ import annotations

from collections.abc import Callable
from copy import copy

from gauntlet.reference.backend import Changes, MemoryBackend, Sizes, load
from gauntlet.reference.formats.bolt.reader import Reader
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.ports import DatabaseCopy, Recovered, Write
from gauntlet.reference.raft.types import Entry, HardState, Snapshot

from support.bolt_files import MemoryFile, new_file


class Image:
    """Implements ports.DatabaseCopy: bytes of its own."""

    def __init__(self, data: bytes) -> None:
        self.data = data
        self.size = len(data)
        self.released = False
        self._pieces = (data[start : start + (1 << 18)] for start in range(0, len(data), 1 << 18))

    def read(self, then: Callable[[bytes | OSError], None], /) -> None:
        then(next(self._pieces, b""))

    def release(self) -> None:
        self.released = True


def read(data: bytes) -> MemoryBackend:
    """What a database file holds."""
    return load(Reader(MemoryFile(data).read))


class MemoryDisk:
    """Implements ports.Disk. What it is asked for waits until `work` does it; `forget` loses what waits."""

    def __init__(self, state: HardState, log: list[Entry]) -> None:
        self.state = state
        self.log = log
        self.snapshot: Snapshot | None = None
        self.written: list[Write] = []
        self.commits = self.saved_bytes = 0
        self.file, self._database = new_file()
        self._waiting: list[tuple[Callable[[], None], Callable[[], None]]] = []

    @property
    def sizes(self) -> Sizes:
        return Sizes(self._database.size, self._database.size_in_use)

    def recovered(self) -> Recovered:
        state = copy(self.state)
        state.commit = max(state.commit, self.backend().position()[0])
        return Recovered(1, 1, state, self.snapshot, [copy(entry) for entry in self.log])

    def backend(self) -> MemoryBackend:
        """What the database holds now."""
        return read(self.file.data)

    def work(self, meanwhile: Callable[[], None] = lambda: None) -> bool:
        """True when there was something to do. `meanwhile` happens before each thing is done."""
        waiting, self._waiting = self._waiting, []
        for do, then in waiting:
            meanwhile()
            do()
            then()
        return bool(waiting)

    def forget(self) -> None:
        self._waiting.clear()

    def write(self, write: Write, then: Callable[[], None]) -> None:
        self._waiting.append((lambda: self._write(write), then))

    def commit(self, changes: Changes, then: Callable[[], None]) -> None:
        self._waiting.append((lambda: self._commit(changes), then))

    def save_snapshot(self, snapshot: Snapshot, changes: Changes, then: Callable[[], None]) -> None:
        def save() -> None:
            self._commit(changes)
            self.snapshot = snapshot
            self.log = [entry for entry in self.log if entry.index > snapshot.index]

        self._waiting.append((save, then))

    def copy(self, changes: Changes, then: Callable[[DatabaseCopy], None]) -> None:
        self._waiting.append((lambda: self._commit(changes), lambda: then(Image(bytes(self.file.data)))))

    def defragment(self, then: Callable[[str | None], None]) -> None:
        self._waiting.append((lambda: self._replace(self.backend()), lambda: then(None)))

    def receive(self, snapshot: Snapshot, then: Callable[[Store], None]) -> Received:
        return Received(snapshot, then)

    def _commit(self, changes: Changes) -> None:
        self.commits += 1
        commit = self._database.commit(changes)
        self.saved_bytes += sum(len(write.data) for write in commit.pages)
        self.file.carry_out(commit)

    def _replace(self, backend: MemoryBackend) -> None:
        self.file, self._database = new_file()
        self.file.carry_out(self._database.commit(backend.view()))

    def _write(self, write: Write) -> None:
        self.written.append(write)
        if write.snapshot is not None:
            self._replace(write.snapshot.data.backend)
            self.snapshot, self.log = write.snapshot, []
        if write.entries:
            first = write.entries[0].index
            self.log = [entry for entry in self.log if entry.index < first] + list(write.entries)
        if write.hard_state is not None:
            self.state = copy(write.hard_state)


class Received:
    """Implements ports.SnapshotSink: at once."""

    def __init__(self, snapshot: Snapshot, then: Callable[[Store], None]) -> None:
        self._index = snapshot.index
        self._then = then
        self._pieces: list[bytes] = []

    def write(self, piece: bytes, taken: Callable[[], None]) -> None:
        self._pieces.append(piece)
        taken()

    def finish(self, answer: Callable[[str | None], None]) -> None:
        try:
            backend = read(b"".join(self._pieces))
            if backend.position()[0] < self._index:
                raise ValueError("of an earlier entry")
        except ValueError as error:
            answer(str(error))
            return
        self._then(Store(backend))
        answer(None)

    def abort(self) -> None:
        self._pieces.clear()

"""The database of a member, `<data-dir>/member/snap/db`: a genuine bbolt file, as etcd and its tools read it.

Rules:

1. It holds the state at one entry of the log, and records that entry's index. Later entries are replayed from
   the log at startup.
2. A file appears whole or not at all: it is made under another name, synced and renamed.
3. A snapshot from the leader is kept as `INDEX.snap.db` until the log has recorded it; then it replaces the
   database. A member that crashes between these two steps does the replacement when it starts.
4. A reader of a pinned state keeps reading the file that was the database then, until it releases the pin.

One thread calls everything but `sizes` and `received_file`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import PurePath

from gauntlet.reference.backend import (
    CONSISTENT_INDEX,
    META,
    STORAGE_VERSION,
    Changes,
    MemoryBackend,
    Sizes,
    load,
)
from gauntlet.reference.formats.bolt.database import Database, Pin, Write, empty_file
from gauntlet.reference.formats.bolt.pages import PAGE_BYTES, CorruptFileError, Pair
from gauntlet.reference.formats.bolt.reader import Read, Reader
from gauntlet.reference.formats.varint import MASK64
from gauntlet.reference.formats.version import HEAD_BYTES, check_storage_version, format_of
from gauntlet.reference.ports import DiskFailedError
from gauntlet.reference.server.disk import CorruptDataError, DataDirLockedError
from gauntlet.reference.server.host import Files
from gauntlet.reference.server.metrics.tally import DiskTally

_PAIRS_A_COMMIT = 10_000


class File:
    """An open database file with a reference count. The last call of `retire` closes it."""

    def __init__(self, files: Files, path: PurePath) -> None:
        """Opens and locks the file. Raises DataDirLockedError if another process holds the lock."""
        self.files = files
        self._fd = files.open(path)
        self._readers = 1
        try:
            files.lock(self._fd)
        except BlockingIOError:
            self.retire()
            raise DataDirLockedError(f"the database {path} is used by another process") from None

    def read(self, offset: int, length: int) -> bytes:
        return self.files.pread(self._fd, length, offset)

    def write(self, writes: Iterable[Write], sync: bool) -> None:
        write_all(self.files, self._fd, writes)
        if sync:
            self.files.fdatasync(self._fd)

    def keep(self) -> None:
        self._readers += 1

    def retire(self) -> None:
        """Drops one reference, and closes the file at the last. The database itself holds one reference."""
        self._readers -= 1
        if not self._readers:
            self.files.close(self._fd)


class MemberDatabase:
    """A member's bbolt database file, `member/snap/db`.

    Of the constructor's arguments, `clock` times the writes, `tally` collects the disk metrics, and
    `sync=False` skips fsync.
    """

    sizes = Sizes(0, 0)

    def __init__(
        self,
        files: Files,
        clock: Callable[[], float],
        directory: PurePath,
        tally: DiskTally,
        *,
        sync: bool = True,
    ) -> None:
        self._files = files
        self.clock = clock
        self.tally = tally
        self._directory = directory
        self._path = directory / "db"
        self._sync = sync
        self._file: File | None = None
        self._source = self._path  # of what `read` gave

    def load(self, index: int) -> MemoryBackend:
        """Reads the database's contents, makes the file ready for commits, and returns the contents.

        `index` is the Raft index of the newest snapshot that the log records.
        """
        backend = self.read(index)
        self.resume(backend)
        return backend

    def read(self, index: int) -> MemoryBackend:
        """Returns the database's contents, or an empty backend if there is no database. Writes nothing.

        `index` is that of the newest snapshot that the log records. Raises CorruptDataError,
        DataDirLockedError or NewerFormatError.
        """
        with self._fatal("open"):
            names = self._files.listdir(self._directory)
            received, missing = self.received_file(index), self._path.name not in names
            behind = received.name in names and (missing or self._index() < index)
            self._source = received if behind else self._path
            if missing and not behind:
                return MemoryBackend()
            file = self._file = File(self._files, self._source)
            if format_of(self._source, file.read(0, HEAD_BYTES)) == 1:
                raise CorruptDataError(
                    f"{self._source} is a saved snapshot of format 1: use `gauntlet utl snapshot restore`"
                )
            reader = Reader(file.read)
            backend = load(reader)
            check_storage_version(self._source, backend.get(META, STORAGE_VERSION))
            self._database = Database(file.read, whole=reader)
            self._measure()
            return backend

    def exists(self) -> bool:
        with self._fatal("open"):
            return self._path.name in self._files.listdir(self._directory)

    def check_format(self) -> None:
        """Raises NewerFormatError if a later release wrote the database file."""
        self.close()
        with suppress(OSError):
            self._file = File(self._files, self._path)
            check_format(self._path, self._file.read)

    def resume(self, backend: MemoryBackend, *, rewrite: bool = False) -> None:
        """Makes the database file ready for commits.

        `backend` is what `read` returned or, with `rewrite`, the contents that are to replace the file's.
        """
        with self._fatal("open"):
            if rewrite or self._file is None:
                self._make(PAGE_BYTES, backend.pairs())
                self._take(File(self._files, self._path))
            elif self._source != self._path:
                self._files.rename(self._source, self._path)
                self._sync_directory()
            backend.follow(self.sizes)
        self.remove_received(MASK64)  # the database is further

    def received_file(self, index: int) -> PurePath:
        return self._directory / f"{index:016x}.snap.db"

    def remove_received(self, index: int) -> None:
        """Deletes the snapshot files that leaders sent and raft did not use, up to the applied `index`."""
        newest = self.received_file(index).name
        with self._fatal("clean up beside"):
            for name in self._files.listdir(self._directory):
                if name.endswith(".snap.db") and name <= newest:
                    self._files.unlink(self._directory / name)

    def commit(self, changes: Changes) -> None:
        if not changes:
            return
        file, database = self._opened()
        began = self.clock()
        with self._fatal("write"):
            commit = database.commit(changes)
            built = self.clock()
            file.write(commit.pages, self._sync)
            file.write([commit.meta], self._sync)
        ended = self.clock()
        self.tally.commit.observe(ended - began)
        self.tally.commit_spill.observe(built - began)
        self.tally.commit_write.observe(ended - built)
        self._measure()

    def pin(self) -> tuple[Pin, Callable[[], None]]:
        """Pins the database's current state for reading from any thread.

        Returns the pin and a release callback.
        """
        file, database = self._opened()
        file.keep()
        pin = database.pin()
        self.tally.open_reads += 1

        def let_go() -> None:
            pin.release()
            self.tally.open_reads -= 1
            file.retire()

        return pin, let_go

    def replace(self, path: PurePath) -> None:
        """Replaces the database with the file at `path`, by renaming that file."""
        with self._fatal("replace"):
            self._files.rename(path, self._path)
            self._sync_directory()
            self._take(File(self._files, self._path))

    def defragment(self) -> str | None:
        """Rewrites the database without free pages. Returns None, or the reason why it was left unchanged."""
        file, _ = self._opened()
        self.tally.defragmenting = True
        try:
            reader = Reader(file.read)
            self._make(reader.meta.page_bytes, {name: _whole(reader, name) for name in reader.buckets})
        except OSError as error:  # such as no room for two
            return f"{self._path} stays as it is: {error.strerror or error}"
        except CorruptFileError as error:
            return f"{self._path} is damaged: {error}"
        finally:
            self.tally.defragmenting = False
        with self._fatal("open"):
            self._take(File(self._files, self._path))
        return None

    def close(self) -> None:
        if self._file is not None:
            self._file.retire()
            self._file = None

    def _opened(self) -> tuple[File, Database]:
        assert self._file is not None, "not loaded"
        return self._file, self._database

    def _index(self) -> int:
        """Returns the consistent index in the database file: the index of the last entry applied to it."""
        file = File(self._files, self._path)
        try:
            return int.from_bytes(read_meta(Reader(file.read)).get(CONSISTENT_INDEX, b""), "big")
        finally:
            file.retire()

    def _take(self, file: File) -> None:
        self.close()
        self._file, self._database = file, Database(file.read)
        self._measure()

    def _measure(self) -> None:
        self.sizes = Sizes(self._database.size, self._database.size_in_use)

    def _make(self, page_bytes: int, buckets: Mapping[str, Iterable[Pair]]) -> None:
        making = self._directory / "db.tmp"
        fd = self._files.open(making, create=True)
        try:
            fill(self._files, fd, page_bytes, buckets)
            if self._sync:
                self._files.fsync(fd)
        except OSError, CorruptFileError:
            self._files.unlink(making)  # it may have taken the last room on the disk
            raise
        finally:
            self._files.close(fd)
        self._files.rename(making, self._path)
        self._sync_directory()

    def _sync_directory(self) -> None:
        if self._sync:
            fd = self._files.open_directory(self._directory)
            try:
                self._files.fsync(fd)
            finally:
                self._files.close(fd)

    @contextmanager
    def _fatal(self, doing: str) -> Iterator[None]:
        try:
            yield
        except CorruptFileError as error:
            raise CorruptDataError(
                f"corrupt database: {self._path}: {error} (`gauntlet utl salvage` saves what can be read)"
            ) from error
        except OSError as error:
            reason = error.strerror or error
            raise DiskFailedError(f"cannot {doing} the database: {self._path}: {reason}") from error


def read_meta(reader: Reader) -> dict[bytes, bytes]:
    return dict(reader.pairs(META)) if META in reader.buckets else {}


def check_format(path: PurePath, read: Read) -> None:
    """Raises NewerFormatError if a later release wrote the database.

    Reporting damage is left to later reads.
    """
    format_of(path, read(0, HEAD_BYTES))
    with suppress(CorruptFileError):
        check_storage_version(path, read_meta(Reader(read)).get(STORAGE_VERSION))


def _whole(reader: Reader, name: str) -> Iterator[Pair]:
    """Yields a bucket's key-value pairs, then raises CorruptFileError if some could not be read."""
    yield from reader.pairs(name)
    reader.check()


def fill(files: Files, fd: int, page_bytes: int, buckets: Mapping[str, Iterable[Pair]]) -> None:
    """Writes a bbolt database with the given buckets into an empty file. Nothing is synced."""
    write_all(files, fd, [Write(0, empty_file(page_bytes))])
    database = Database(lambda offset, length: files.pread(fd, length, offset))

    def add(changes: Changes) -> None:
        commit = database.commit(changes)
        write_all(files, fd, [*commit.pages, commit.meta])

    for name, pairs in buckets.items():
        batch: dict[bytes, bytes | None] = {}
        for key, value in pairs:
            batch[key] = value
            if len(batch) == _PAIRS_A_COMMIT:
                add({name: batch})
                batch = {}
        add({name: batch})
    add({})  # the older meta page counts when the newer is damaged: it must not lead to a part of this


def write_all(files: Files, fd: int, writes: Iterable[Write]) -> None:
    for offset, data in writes:
        left = memoryview(data)
        while left:
            written = files.pwrite(fd, left, offset)
            left, offset = left[written:], offset + written

"""A database file on this machine's disk, under the lock that etcd and its tools take on it."""

from __future__ import annotations

import os
import time
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Self

from gauntlet.reference.formats.bolt.database import Changes, Database
from gauntlet.reference.formats.bolt.pages import Pair
from gauntlet.reference.formats.bolt.reader import Reader
from gauntlet.reference.server.database import fill, write_all
from gauntlet.reference.server.system import SystemFiles

_RETRY_SECONDS = 0.05
_FILES = SystemFiles()


class UtlError(Exception):
    """What a command cannot do, in one line. `code` is the exit code."""

    def __init__(self, message: str, code: int = 1) -> None:
        super().__init__(message)
        self.code = code


def database_of(path: Path) -> Path:
    """The database of a data directory, or the file itself."""
    return path / "member" / "snap" / "db" if path.is_dir() else path


class DatabaseFile:
    """A context that lets go of the file."""

    def __init__(self, path: Path, patience: float, *, write: bool = False, create: bool = False) -> None:
        """UtlError where somebody else has it for `patience` seconds; 0 waits for ever."""
        import fcntl  # Windows lacks it, and must be able to import this module.

        flags = os.O_RDWR if write else os.O_RDONLY
        self._fd = os.open(path, flags | (os.O_CREAT | os.O_TRUNC if create else 0), 0o600)
        until = time.monotonic() + patience
        while True:
            try:
                fcntl.flock(self._fd, (fcntl.LOCK_EX if write else fcntl.LOCK_SH) | fcntl.LOCK_NB)
                return
            except BlockingIOError:
                if patience and time.monotonic() > until:
                    os.close(self._fd)
                    raise UtlError(f"{path} is in use: does its member run? (--timeout)") from None
            time.sleep(_RETRY_SECONDS)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        os.close(self._fd)

    @property
    def size(self) -> int:
        """In bytes."""
        return os.fstat(self._fd).st_size

    def read(self, offset: int, length: int) -> bytes:
        return os.pread(self._fd, length, offset)

    def change(self, reader: Reader, batch: Mapping[str, Changes]) -> None:
        """Also for whoever falls back on the older meta page. reader: what has read the file."""
        database = Database(self.read, whole=reader)
        for commit in map(database.commit, (batch, {})):
            for writes in (commit.pages, [commit.meta]):
                write_all(_FILES, self._fd, writes)
                _FILES.fdatasync(self._fd)

    def fill(self, page_bytes: int, buckets: Mapping[str, Iterable[Pair]]) -> None:
        """Makes an empty file a database with these buckets, and syncs it."""
        fill(_FILES, self._fd, page_bytes, buckets)
        _FILES.fsync(self._fd)


def whole(path: Path, file: DatabaseFile) -> Reader:
    """The file, read to the last leaf. UtlError names what is damaged, and what can be done."""
    reader = Reader(file.read)
    for name in reader.buckets:
        for _ in reader.leaves(name):
            pass
    complain(path, reader)
    return reader


def complain(path: Path, reader: Reader) -> None:
    """UtlError if there is damage."""
    if reader.damage:
        found = "\n".join(map(str, reader.damage))
        raise UtlError(
            f"{path} is damaged, in {len(reader.damage)} places:\n{found}\n"
            f"`gauntlet utl salvage {path} NEW` writes a new file with all that can still be read."
        )


def sync_directory(path: Path) -> None:
    fd = os.open(path, os.O_RDONLY)
    try:
        _FILES.fsync(fd)
    finally:
        os.close(fd)

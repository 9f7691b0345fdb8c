"""Opens a local database file under the file lock that etcd and its tools take on it."""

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
    """The failure of a `gauntlet utl` command, with a message for the user. `code` is the exit code."""

    def __init__(self, message: str, code: int = 1) -> None:
        super().__init__(message)
        self.code = code


def database_of(path: Path) -> Path:
    """Returns the path of the database file if `path` is a data directory, and else `path` itself."""
    return path / "member" / "snap" / "db" if path.is_dir() else path


class DatabaseFile:
    """An open and locked database file. As a context manager, it closes and unlocks the file on exit."""

    def __init__(self, path: Path, patience: float, *, write: bool = False, create: bool = False) -> None:
        """Opens and locks the file. Raises UtlError if it stays locked for `patience` seconds; 0 waits
        forever.
        """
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
        """The size of the file in bytes."""
        return os.fstat(self._fd).st_size

    def read(self, offset: int, length: int) -> bytes:
        return os.pread(self._fd, length, offset)

    def change(self, reader: Reader, batch: Mapping[str, Changes]) -> None:
        """Commits the changes in `batch` to the file and syncs it. `reader` is the Reader that has read the
        file.

        An empty second commit follows, so that a program that falls back on the older meta page sees them
        too.
        """
        database = Database(self.read, whole=reader)
        for commit in map(database.commit, (batch, {})):
            for writes in (commit.pages, [commit.meta]):
                write_all(_FILES, self._fd, writes)
                _FILES.fdatasync(self._fd)

    def fill(self, page_bytes: int, buckets: Mapping[str, Iterable[Pair]]) -> None:
        """Writes a database with the given buckets into the empty file, and syncs it."""
        fill(_FILES, self._fd, page_bytes, buckets)
        _FILES.fsync(self._fd)


def whole(path: Path, file: DatabaseFile) -> Reader:
    """Reads every leaf page of a database to verify it, and returns the Reader.

    Raises a UtlError that lists any damage and says how to salvage the file.
    """
    reader = Reader(file.read)
    for name in reader.buckets:
        for _ in reader.leaves(name):
            pass
    complain(path, reader)
    return reader


def complain(path: Path, reader: Reader) -> None:
    """Raises a UtlError that lists the damage that `reader` has found in the database, if there is any."""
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

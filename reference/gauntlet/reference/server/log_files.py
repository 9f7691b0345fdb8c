"""Where a log goes. Whatever becomes of that place, the member goes on: a pipe that nobody reads, a terminal
that was closed, a full disk.

Rules of --enable-log-rotation (those of the rotation etcd uses): a full file is renamed to `name-<time>.ext`,
perhaps compressed, and a new one begun; of the old ones only so many are kept, and none older than so many
days.
"""

from __future__ import annotations

import gzip
import io
import os
import re
import select
import threading
import time
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import TextIO

from gauntlet.reference.server.settings import LogRotation

MEGABYTE = 1024 * 1024
DAY = 86_400.0
STAMP = "%Y-%m-%dT%H-%M-%S.%f"
STAMPED = r"\d{4}-\d\d-\d\dT\d\d-\d\d-\d\d\.\d{3}"
PATIENCE_MS = 50  # with a reader that has kept up so far


class Output(io.TextIOBase):
    """A file, terminal, pipe or socket; it owns the descriptor. A reader that has stopped cannot stop the
    member, as it does etcd (its issue 22214). What is not taken goes out with a later line; beyond a
    megabyte, lines are dropped."""

    def __init__(self, fd: int) -> None:
        self._fd = fd
        self._waiting = bytearray()
        self._lock = threading.RLock()

    def write(self, text: str) -> int:
        waiting = self._waiting
        with self._lock, suppress(OSError):
            patience = 0 if waiting else PATIENCE_MS
            if len(waiting) < MEGABYTE:
                waiting += text.encode(errors="backslashreplace")
            room = select.poll()
            room.register(self._fd, select.POLLOUT)
            while waiting and not self.closed and room.poll(patience):
                del waiting[: os.write(self._fd, waiting[: select.PIPE_BUF])]
        return len(text)

    def close(self) -> None:
        if not self.closed:
            os.close(self._fd)
        super().close()


def standard(stream: TextIO) -> TextIO | Output:
    """For stderr or stdout."""
    try:
        return Output(os.dup(stream.fileno()))
    except OSError:  # a stream in memory has no descriptor
        return stream


def appending(path: str | Path) -> int:
    """A descriptor for an Output. OSError."""
    return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666)


class RotatingFile(Output):
    """Where a new file cannot be begun, the old one grows."""

    def __init__(self, fd: int, path: str, rotation: LogRotation) -> None:
        super().__init__(fd)
        self._path = Path(path)
        self._rotation = rotation

    def write(self, text: str) -> int:
        with self._lock, suppress(OSError):
            size = os.fstat(self._fd).st_size
            if size and size + len(text.encode(errors="replace")) > self._rotation.max_size * MEGABYTE:
                self._rotate()
        return super().write(text)

    def _rotate(self) -> None:
        now = datetime.now() if self._rotation.local_time else datetime.now(UTC)
        path = self._path
        old = path.with_name(f"{path.stem}-{now.strftime(STAMP)[:-3]}{path.suffix}")
        with suppress(FileNotFoundError):  # renamed by an attempt that could not begin the new one
            path.rename(old)
        full, self._fd = self._fd, appending(path)
        os.close(full)
        if self._rotation.compress:
            with old.open("rb") as source, gzip.open(f"{old}.gz", "wb") as target:
                target.writelines(source)
            old.unlink()
        self._forget()

    def _backups(self) -> list[Path]:
        """Oldest first."""
        path = self._path
        name = re.compile(rf"{re.escape(path.stem)}-{STAMPED}{re.escape(path.suffix)}(\.gz)?")
        return sorted(each for each in path.parent.iterdir() if name.fullmatch(each.name))

    def _forget(self) -> None:
        rotation, backups = self._rotation, self._backups()
        if rotation.max_backups:
            for old in backups[: -rotation.max_backups]:
                old.unlink()
            backups = backups[-rotation.max_backups :]
        if rotation.max_age:
            limit = time.time() - rotation.max_age * DAY
            for old in backups:
                if os.stat(old).st_mtime < limit:
                    old.unlink()

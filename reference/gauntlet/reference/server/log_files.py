"""Log outputs whose failure never stops the member: an unread pipe, a closed terminal, a full disk.

Rules of --enable-log-rotation (those of the rotation that etcd uses): a full file is renamed to
`name-<time>.ext`, optionally compressed, and a new one is started. Old files are deleted beyond a maximum
number and a maximum age in days.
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
    """A log stream to a file, terminal, pipe or socket that does not hang. It owns the descriptor.

    A stalled reader cannot block the member, as it blocks etcd (etcd issue 22214). Text that cannot be
    written is sent with a later line; beyond a megabyte of backlog, lines are dropped.
    """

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
    """Wraps stderr or stdout in an Output, which a stalled reader cannot block.

    Returns an in-memory stream as is.
    """
    try:
        return Output(os.dup(stream.fileno()))
    except OSError:  # a stream in memory has no descriptor
        return stream


def appending(path: str | Path) -> int:
    """Opens or creates a file for appending, and returns the descriptor for an Output. Raises OSError."""
    return os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT, 0o666)


class RotatingFile(Output):
    """A log file that is rotated at a size limit.

    If a new file cannot be created, the old one keeps growing.
    """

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
        """Returns the rotated log files, oldest first."""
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

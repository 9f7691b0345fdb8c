"""The files of one etcd process, on the simulated disk.

etcd memory-maps its database, so it works on a real directory. That is only a cache: it is written from the
simulated disk at every start, and every change to it is repeated on that disk.

Directory entries become durable when ext4 would have to commit its journal: with any fsync, with the
fdatasync of a file that has a new size or new blocks, and after five seconds.
"""

from __future__ import annotations

import errno
import os
import shutil
from contextlib import suppress
from pathlib import Path, PurePath
from typing import Final

from gauntlet.harness.targets.machine.unsynced_file import File
from gauntlet.simulation.etcd.sockets import Send
from gauntlet.simulation.files import DATA, Directory, FileSystem
from gauntlet.simulation.process import MS, Life

_BLOCK: Final = 4096
_COMMIT: Final = 5000 * MS  # the default of ext4
_LOOK_AGAIN: Final = 20 * MS  # at a disk that has stalled


def _directory(files: FileSystem, path: PurePath) -> Directory:
    directory = files.root
    for name in path.parts[1:]:
        if name not in directory.names:
            directory.change({name: Directory()})
            directory.sync()
        below = directory.names[name]
        assert isinstance(below, Directory)
        directory = below
    return directory


def copy_out(files: FileSystem, data: Path) -> None:
    """Replaces the real directory `data` with a copy of the simulated data directory."""

    def copy(node: File | Directory, path: Path) -> None:
        if isinstance(node, File):
            path.write_bytes(node.data)
            path.chmod(0o600)
            os.truncate(path, node.size)
        else:
            path.mkdir(0o700, parents=True)
            for name, below in node.names.items():
                copy(below, path / name)

    with suppress(FileNotFoundError):
        shutil.rmtree(data)
    copy(_directory(files, DATA), data)


def copy_in(files: FileSystem, data: Path, file: Path) -> None:
    """Copies one `file` from the real directory `data` to the simulated disk, after it was damaged or
    repaired.
    """
    _directory(files, DATA / file.parent.relative_to(data)).change({file.name: File(file.read_bytes())})
    files.sync_names()


class Disk:
    def __init__(self, life: Life, send: Send) -> None:
        self._files, self._loop, self._process, self._send = life.files, life.loop, life.process, send
        self._random = life.process.world.random(f"{life.name} disk")
        self._open: dict[int, int] = {}  # the simulated descriptor by the real one
        self._databases: set[int] = set()
        self._allocated: set[int] = set()
        self._commit_due = 0
        self.handlers = {
            b"o": self._opened,
            b"c": lambda fd, _number, _data: self._files.close(self._open.pop(fd)),
            b"w": self._wrote,
            b"t": self._truncated,
            b"s": lambda fd, id, _data: self._sync(self._open[fd], id, True),
            b"d": lambda fd, id, _data: self._sync(self._open[fd], id, self._open[fd] in self._allocated),
            b"e": lambda fd, _number, _data: self._files.fail_sync(self._open[fd]),
            b"m": self._made,
            b"u": self._removed,
            b"r": self._renamed,
            b"f": self._refused,
        }

    def _opened(self, fd: int, flags: int, name: bytes) -> None:
        path = _path(name)
        try:
            self._open[fd] = self._files.open(path, create=bool(flags & os.O_TRUNC))
        except IsADirectoryError:
            self._open[fd] = self._files.open_directory(path)
        except FileNotFoundError:
            self._open[fd] = self._files.open(path, create=True)
            self._allocated.add(self._open[fd])
            self._commit_in_time()
        if path.name == "db":
            self._databases.add(self._open[fd])

    def _wrote(self, fd: int, offset: int, data: bytes) -> None:
        fd = self._open[fd]
        if (offset + len(data) - 1) // _BLOCK > (self._files.written(fd) - 1) // _BLOCK:
            self._allocated.add(fd)
        self._files.pwrite(fd, data, offset)

    def _truncated(self, fd: int, size: int, _data: bytes) -> None:
        self._files.ftruncate(self._open[fd], size)
        self._allocated.add(self._open[fd])

    def _removed(self, _fd: int, _number: int, name: bytes) -> None:
        try:
            self._files.unlink(_path(name))
        except IsADirectoryError:
            self._files.rmdir(_path(name))
        self._commit_in_time()

    def _made(self, _fd: int, _number: int, name: bytes) -> None:
        self._files.mkdir(_path(name))
        self._commit_in_time()

    def _renamed(self, _fd: int, _number: int, names: bytes) -> None:
        self._files.rename(*map(_path, names.split(b"\0")))
        self._commit_in_time()

    def _commit_in_time(self) -> None:
        """Schedules a journal commit in five seconds, unless one is pending.

        The commit is the kernel's work, so it happens even if the process dies.
        """
        world = self._process.world
        if world.now >= self._commit_due:
            self._commit_due = world.now + _COMMIT
            world.after(_COMMIT, self._process.files.sync_names)

    def _refused(self, _fd: int, _number: int, _data: bytes) -> None:
        self._process.files.refused += 1

    def _sync(self, fd: int, id: int, metadata: bool) -> None:
        process, database = self._process, fd in self._databases
        time = process.disk_time("disk", self._random)
        if database and process.stalls.database_ms:
            process.stalls.held += 1
            time += process.stalls.database_ms * MS
        process.world.after(
            time, self._loop.call_soon, self._finish, fd, id, metadata, self._files.changes(fd)
        )

    def _finish(self, fd: int, id: int, metadata: bool, changes: int | None, held: bool = False) -> None:
        process, stalls = self._process, self._process.stalls
        if stalls.database if fd in self._databases else stalls.other_files:
            stalls.held += not held
            process.world.after(
                _LOOK_AGAIN, self._loop.call_soon, self._finish, fd, id, metadata, changes, True
            )
            return
        try:
            self._files.fsync(fd, changes)
        except OSError as error:
            closed_meanwhile = error.errno == errno.EBADF
            self._send(b"s", id, 0 if closed_meanwhile else error.errno or 0, b"")
            return
        if metadata:
            self._allocated.discard(fd)
            process.files.sync_names()
        self._send(b"s", id, 0, b"")


def _path(name: bytes) -> PurePath:
    return DATA / os.fsdecode(name)

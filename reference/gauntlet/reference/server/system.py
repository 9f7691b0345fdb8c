"""The real `Host` of a member's process: the system's clocks, files, threads, random bytes and sockets."""

from __future__ import annotations

import asyncio
import errno
import os
import random
import socket
import stat
import struct
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import PurePath
from queue import SimpleQueue
from typing import TYPE_CHECKING

from gauntlet.api.wire.listening import open_socket
from gauntlet.reference.server.host import Clock, Host

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry

_DIR_MODE = 0o700
_FILE_MODE = 0o600
_MACOS_OPEN_MAX = 10240

Work = Callable[[], None]


def real_host() -> Host:
    """Returns the Host that uses the real operating system.

    It also raises the limit on open files as far as allowed, since each connection needs one.
    """
    import resource  # Windows lacks it, and must be able to import this module.

    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    for limit in (hard, max(soft, _MACOS_OPEN_MAX)):
        with suppress(OSError, ValueError):  # macOS may name a hard limit that it does not grant
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            break
    clock = Clock(time.monotonic, time.time)
    return Host(
        clock, SystemFiles(), random.SystemRandom(), Thread, open_socket, PatientLookup(), _describe_process
    )


def notify_systemd() -> None:
    """Tells systemd that the member is ready, which a unit of Type=notify waits for. Raises OSError."""
    if address := os.environ.get("NOTIFY_SOCKET"):
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as sender:
            sender.setblocking(False)
            sender.sendto(b"READY=1", "\0" + address[1:] if address.startswith("@") else address)


def _describe_process(registry: CollectorRegistry) -> None:
    from gauntlet.reference.server.metrics.process import describe_process  # with the library, when asked for

    describe_process(registry)


def _full_sync(fd: int, /) -> None:
    """Makes a file durable. fsync on macOS leaves it in the drive's cache, so etcd uses F_FULLFSYNC there."""
    import fcntl  # Windows lacks it, and must be able to import this module.

    if hasattr(fcntl, "F_FULLFSYNC"):
        try:
            fcntl.fcntl(fd, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno != errno.ENOTSUP:  # as on an SMB mount
                raise
    os.fsync(fd)


class SystemFiles:
    """The operating system's real file operations. Implements `host.Files`."""

    close = staticmethod(os.close)
    if sys.platform != "win32":
        pread = staticmethod(os.pread)
        pwrite = staticmethod(os.pwrite)
    ftruncate = staticmethod(os.ftruncate)
    fdatasync = staticmethod(os.fdatasync if sys.platform == "linux" else _full_sync)
    fsync = staticmethod(_full_sync)
    rename = staticmethod(os.rename)
    unlink = staticmethod(os.unlink)
    listdir = staticmethod(os.listdir)
    rmdir = staticmethod(os.rmdir)

    def open(self, path: PurePath, /, *, create: bool = False) -> int:
        return os.open(path, os.O_RDWR | (os.O_CREAT | os.O_TRUNC if create else 0), _FILE_MODE)

    def open_directory(self, path: PurePath, /) -> int:
        return os.open(path, os.O_RDONLY | os.O_DIRECTORY)

    def mkdir(self, path: PurePath, /) -> None:
        os.mkdir(path, _DIR_MODE)

    def read(self, path: PurePath, /) -> bytes:
        with open(path, "rb") as file:
            data = file.read()
            # Reading ahead fills the cache in units of megabytes, and an append would dirty a whole one.
            if hasattr(os, "posix_fadvise"):
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
            return data

    def allocate(self, fd: int, size: int, /) -> None:
        try:
            if hasattr(os, "posix_fallocate"):
                os.posix_fallocate(fd, 0, size)
        except OSError as error:
            if error.errno not in (errno.EOPNOTSUPP, errno.EINVAL, errno.ENOSYS):
                raise
        if os.fstat(fd).st_size < size:
            os.ftruncate(fd, size)

    def lock(self, fd: int, /) -> None:
        """Takes an exclusive flock on a file or directory, without blocking.

        On Linux a file also gets an open file description lock. etcd uses the first on its database, and the
        second on its log.
        """
        import fcntl  # Windows lacks it, and must be able to import this module.

        fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        command = getattr(fcntl, "F_OFD_SETLK", None) if sys.platform == "linux" else None
        if command is not None and not stat.S_ISDIR(os.fstat(fd).st_mode):
            # struct flock: F_WRLCK, SEEK_SET, from 0 to the end, no process.
            fcntl.fcntl(fd, command, struct.pack("hhqqi4x", fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0))


class Thread:
    """Runs blocking jobs in order on a dedicated thread. Implements `host.Worker`."""

    def __init__(self, name: str, on_failure: Callable[[Exception], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._on_failure = on_failure
        self._queue: SimpleQueue[tuple[Work, Work] | None] = SimpleQueue()
        self._thread = threading.Thread(target=self._run, name=name, daemon=True)
        self._thread.start()

    def submit(self, work: Work, then: Work, /) -> None:
        self._queue.put((work, then))

    async def close(self) -> None:
        self._queue.put(None)
        await self._loop.run_in_executor(None, self._thread.join)

    def _run(self) -> None:
        while (item := self._queue.get()) is not None:
            work, then = item
            try:
                work()
            except Exception as error:  # whatever it was: what follows may build upon it
                self._loop.call_soon_threadsafe(self._on_failure, error)
                return
            self._loop.call_soon_threadsafe(then)


class PatientLookup:
    """Resolves host names for `Host.lookup`.

    Failed lookups are retried every second, for 30 seconds in all.
    """

    PATIENCE = 30.0
    RETRY = 1.0

    def __init__(
        self,
        lookup: Callable[[str], str] | None = None,
        monotonic: Callable[[], float] = time.monotonic,
        sleep: Callable[[float], None] = time.sleep,
    ) -> None:
        self._lookup = lookup or first_address
        self._monotonic = monotonic
        self._sleep = sleep
        self._until: float | None = None

    def __call__(self, host: str, /) -> str:
        while True:
            try:
                return self._lookup(host)
            except OSError:
                now = self._monotonic()
                self._until = self._until or now + self.PATIENCE
                if now >= self._until:
                    raise
            self._sleep(self.RETRY)


def first_address(host: str) -> str:
    """Resolves `host` and returns its first IP address. Raises OSError if the name is unknown."""
    return str(socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)[0][4][0])

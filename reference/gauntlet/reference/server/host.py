"""A member's access to its environment, bundled in one injected object, the `Host`.

Rules:
- Time, files, threads, randomness, name lookups and sockets come only from here and from the member's event
  loop, so everything a member does follows from its inputs. system.py has the real implementations; a
  simulator supplies its own, and drives the same member.
- The event loop's time is `clock.monotonic`.
- TLS's files and randomness, and the files that log lines go to, use the real machine: neither affects a
  member's messages.
"""

from __future__ import annotations

import socket
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import PurePath
from random import Random
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:
    from prometheus_client import CollectorRegistry


@dataclass(frozen=True, slots=True)
class Clock:
    """A member's monotonic and wall clocks: plain functions, since each request calls them several times."""

    monotonic: Callable[[], float]
    """Returns the seconds since an arbitrary moment. This is the event loop's time."""
    wall: Callable[[], float]
    """Returns the seconds since 1970.

    It may jump, so only times shown to people or used for certificates depend on it.
    """


class Files(Protocol):
    """The file system operations that a data directory needs. Open files and directories are descriptors.

    Written data survives a power loss once `fsync` or `fdatasync` has returned, and a name (created, renamed
    or removed) once `fsync` of its directory has. Until then any part of it may be lost.

    All methods raise OSError as the system does, with errno and, where a path was given, the path.
    """

    # An open file.

    def open(self, path: PurePath, /, *, create: bool = False) -> int:
        """Opens a file to be read and written. `create` makes it (mode 0600), or empties the one that is
        there."""

    def close(self, fd: int, /) -> None:
        """Closes a descriptor and releases its locks. Nothing is synced."""

    def pread(self, fd: int, length: int, offset: int, /) -> bytes:
        """Reads `length` bytes at `offset`, or fewer at the end of the file."""

    def pwrite(self, fd: int, data: bytes | memoryview, offset: int, /) -> int:
        """Writes `data` at `offset`. Returns the number of bytes written, which may be fewer than all."""

    def ftruncate(self, fd: int, size: int, /) -> None:
        """Sets the file's size. If the file grows, the new bytes are zeros."""

    def allocate(self, fd: int, size: int, /) -> None:
        """Preallocates the file to `size` bytes, filled with zeros. A longer file stays as it is."""

    def fdatasync(self, fd: int, /) -> None: ...

    def fsync(self, fd: int, /) -> None: ...

    def lock(self, fd: int, /) -> None:
        """Takes an exclusive lock on the file or directory.

        Raises BlockingIOError if it is already locked.
        """

    # By path.

    def read(self, path: PurePath, /) -> bytes: ...

    def rename(self, path: PurePath, target: PurePath, /) -> None:
        """Renames `path` to `target`, replacing a file there, or an empty directory if `path` is a
        directory.
        """

    def unlink(self, path: PurePath, /) -> None: ...

    # Directories.

    def open_directory(self, path: PurePath, /) -> int:
        """Opens a directory and returns a descriptor for `fsync`, `lock` and `close`."""

    def listdir(self, path: PurePath, /) -> list[str]:
        """Returns the names in a directory, in no particular order."""

    def mkdir(self, path: PurePath, /) -> None:
        """Creates a directory with mode 0700. Its parent must exist."""

    def rmdir(self, path: PurePath, /) -> None: ...


class Worker(Protocol):
    """Runs blocking jobs off the event loop, one after the other."""

    def submit(self, work: Callable[[], None], then: Callable[[], None], /) -> None:
        """Runs `work` off the event loop, and afterwards `then` in the loop.

        If `work` raises, the worker's `on_failure` is called in the loop instead, and no further job runs.
        """

    async def close(self) -> None:
        """Waits until all submitted jobs have run, or until a failure has stopped the worker."""


class MakeWorker(Protocol):
    def __call__(self, name: str, on_failure: Callable[[Exception], None], /) -> Worker:
        """Creates a worker. Call this in the event loop in which `on_failure` and every `then` are to run.

        The names are `disk` (the log), `database`, `snapshots` (those that the leader sends), `copies` (reads
        of the database for sending), `bcrypt` (passwords) and `names` (host name lookups).
        """


class OpenSocket(Protocol):
    def __call__(self, url: str, /, *, reuse_port: bool = False, reserve: int = 0) -> socket.socket:
        """Opens a listening socket for the event loop's `create_server`. Raises an OSError that names the
        URL.

        `reserve` is the number of file descriptors that connections to this socket must leave for other uses.
        """


@dataclass(frozen=True, slots=True)
class Host:
    """A member's environment, real or simulated: clock, files, randomness, workers, sockets, name lookup.

    A new Host is made each time the member starts.
    """

    clock: Clock
    files: Files
    random: Random
    """The member's source of all randomness.

    Clients' auth tokens are drawn from it, so on a real host it must be unpredictable.
    """
    make_worker: MakeWorker
    open_socket: OpenSocket
    lookup: Callable[[str], str]
    """Resolves a host name to its address. Raises OSError for an unknown name."""
    describe_process: Callable[[CollectorRegistry], None]
    """Adds the process's resource usage (memory, time, open files) to the registry of /metrics."""

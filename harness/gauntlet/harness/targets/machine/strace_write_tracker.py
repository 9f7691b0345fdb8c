"""Works out from strace's output what a process has written to its files, and which writes are durable.

It never guesses. Anything that may have made a write durable counts as having done so. A file is left alone
if the trace does not explain its content, or if it can be synced in a way that strace does not see.
"""

from __future__ import annotations

import array
import os
import re
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import BinaryIO, Final

from gauntlet.harness.targets.machine.restorable_file_backup import Copy
from gauntlet.harness.targets.machine.unsynced_file import Changes

_OPENS: Final = ("open", "openat", "openat2", "creat")
_WRITES: Final = ("write", "writev", "pwrite64", "pwritev", "pwritev2")
_READS: Final = ("read", "readv")  # whose data is of no interest
_SYNC_ALL: Final = ("sync", "syncfs", "msync")  # the last two, of more than they do
_UNSEEN: Final = ("io_uring_setup", "io_uring_enter", "io_submit")
_OTHERS: Final = ("dup", "dup2", "dup3", "fcntl", "lseek", "fsync", "fdatasync", "ftruncate", "fallocate")
CALLS: Final = ",".join(f"?{name}" for name in (*_OPENS, *_WRITES, *_READS, *_SYNC_ALL, *_UNSEEN, *_OTHERS))
OPTIONS: Final = (
    *("-f", "-qq", "-y", "-xx", "-s", "100000000", "-e", "signal=none"),
    *("-e", f"trace={CALLS}", "-e", f"raw={','.join(_READS)}"),
)
UNEXPLAINED: Final = "left alone (changed in a way that strace does not show, as by mmap)"
ASYNCHRONOUS: Final = "left alone (the process uses io_uring or AIO)"
SHARED: Final = "left alone (another process has it open)"
_GET_FLAGS, _SYNC_FLAG = 0x80086601, 8  # FS_IOC_GETFLAGS, and what `chattr +S` sets

_CALL: Final = re.compile(r"(\w+)\((.*)\) += (0x[0-9a-f]+|-?\d+)(?:<((?:\\x..)*)>)?")
_FILE: Final = re.compile(r"(\d+)<((?:\\x..)*)>")
_DATA: Final = re.compile(r'"((?:\\x..)*)"')


def _bytes(text: str) -> bytes:
    return bytes.fromhex(text.replace("\\x", ""))


@dataclass(slots=True)
class _Begun:
    """A system call that strace has reported as `<unfinished ...>`, and whose result follows on a later
    line.
    """

    text: str
    changes: dict[Path, int]  # of each file, before


@dataclass(slots=True)
class _Opened:
    """The state of an open file, which duplicates of a file descriptor share."""

    path: Path
    position: int
    appends: bool
    syncs: bool


class _File(Changes):
    """The durable content and the unsynced changes of one traced file.

    `safe` is the content that is certainly on disk. `size` is the size that the process sees. `doubt`, if not
    empty, says why a power loss must leave the file alone.
    """

    def __init__(self, path: Path, held: BinaryIO) -> None:
        import fcntl  # Windows lacks it, and must be able to import this module.

        super().__init__()
        self.safe, self.size, self.doubt = Copy(path), path.stat().st_size, ""
        flags = array.array("l", [0])
        with suppress(OSError):  # not every file system has them
            fcntl.ioctl(held, _GET_FLAGS, flags)
        self.always_synced = bool(flags[0] & _SYNC_FLAG or os.statvfs(path).f_flag & os.ST_SYNCHRONOUS)

    @property
    def is_synced(self) -> bool:
        return self.always_synced or not self._unsynced

    def explains(self, path: Path) -> bool:
        """Returns whether the file at `path` equals the durable content plus the traced, unsynced changes."""
        expected = self.safe.beside(path)
        for offset, data in self._unsynced:
            expected.change(offset, data)
        return expected.equals(path)

    def write(self, offset: int, data: bytes) -> None:
        self.size = max(self.size, offset + len(data))
        self._change(offset, data)

    def resize(self, size: int) -> None:
        self.size = size
        self._change(size, None)

    def _keep(self, offset: int, data: bytes | None) -> None:
        self.safe.change(offset, data)


@dataclass(slots=True)
class Files:
    """Tracks the writes and syncs of one process's files, from a moment at which all content counts as
    durable.
    """

    files: dict[Path, _File]
    opened: dict[int, _Opened]  # by file descriptor
    held: dict[Path, BinaryIO]  # open, so that a file that replaces one cannot get its inode number

    @classmethod
    def of(cls, pid: int, paths: Iterable[Path]) -> Files:
        """Captures the current content of the files and the process's descriptors. The process must be
        stopped.
        """
        held: dict[Path, BinaryIO] = {path: path.open("rb") for path in paths}
        found, process = cls({path: _File(path, held[path]) for path in held}, {}, held), Path(f"/proc/{pid}")
        for link in (process / "fd").iterdir():
            path, info = link.readlink(), (process / "fdinfo" / link.name).read_text().split()
            flags = int(info[3], 8)
            found.opened[int(link.name)] = _Opened(
                path, int(info[1]), bool(flags & os.O_APPEND), bool(flags & os.O_DSYNC)
            )
        if re.search(rb"\[(io_uring|aio)\]", (process / "maps").read_bytes()):
            found._doubt(ASYNCHRONOUS, held)
        found._doubt(SHARED, _open_below(process))  # strace follows only the children to come
        return found

    def _doubt(self, why: str, paths: Iterable[Path]) -> None:
        for path in self.files.keys() & set(paths):
            self.files[path].doubt = why

    def close(self) -> None:
        for file in self.held.values():
            file.close()

    def follow(self, record: str) -> None:
        """Replays the writes and syncs in `record`, which strace wrote with OPTIONS until the process exited.

        A call that never finished is ignored, as if it was lost: when a process dies, strace may report one
        call again for other threads.
        """
        begun: dict[str, _Begun] = {}
        for line in record.splitlines():
            thread, _, said = line.partition(" ")
            said = said.strip()
            if said.endswith("<unfinished ...>"):
                text = said.removesuffix("<unfinished ...>")
                begun[thread] = _Begun(text, self._changes() if "sync" in text[:10] else {})
            elif said.startswith("<... ") and thread in begun:
                first = begun.pop(thread)
                self._call(first.text + said.partition(" resumed>")[2], first.changes)
            else:
                self._call(said, {})

    def lose_power(self, record: str, random: Random, only: str = "") -> Counter[str]:
        """Rewrites the files as a power loss could leave them after the calls in `record` (see `follow`).

        Returns how many of the files with unsynced changes had each outcome, such as "lost" or "torn". The
        outcome is random unless `only` names it.
        """
        self.follow(record)
        fates: Counter[str] = Counter()
        for path, file in self.files.items():
            if not path.exists() or not os.path.samestat(path.stat(), os.fstat(self.held[path].fileno())):
                continue  # replaced, as by a defragmentation
            if file.is_synced:
                continue
            if doubt := file.doubt or (not file.explains(path) and UNEXPLAINED):
                fates[doubt] += 1
            else:
                file.lose_power(random, fates, only)
                file.safe.restore(path)
        return fates

    def _changes(self) -> dict[Path, int]:
        return {path: file.changes for path, file in self.files.items()}

    def _call(self, text: str, seen: dict[Path, int]) -> None:
        """Applies one system call from strace's output to the tracked files and descriptors.

        `seen` says how many changes of each file a sync certainly covers. For a file not in it, a sync covers
        all.
        """
        call = _CALL.match(text)
        if call is None or call[3].startswith("-"):
            return
        name, arguments, result, new = call[1], call[2], int(call[3], 0), call[4]
        if name in _READS:
            if (opened := self.opened.get(int(arguments.partition(",")[0], 0))) is not None:
                opened.position += result
        elif name in _UNSEEN:
            self._doubt(ASYNCHRONOUS, self.files)
        elif name in _SYNC_ALL:
            for path, file in self.files.items() if name != "msync" or "MS_SYNC" in arguments else ():
                file.sync(seen.get(path))
        elif name in _OPENS:
            path = Path(os.fsdecode(_bytes(new or "")))
            syncs = "O_SYNC" in arguments or "O_DSYNC" in arguments
            self.opened[result] = _Opened(path, 0, "O_APPEND" in arguments, syncs)
            if path in self.files and (name == "creat" or "O_TRUNC" in arguments):
                self.files[path].resize(0)
        elif (where := _FILE.match(arguments)) and (
            path := Path(os.fsdecode(_bytes(where[2])))
        ) in self.files:
            opened = self.opened.get(int(where[1]))
            if opened is None or opened.path != path:
                self._doubt(UNEXPLAINED, [path])
            elif name.startswith("dup") or "F_DUPFD" in arguments:
                self.opened[result] = opened
            elif name in ("fsync", "fdatasync"):
                self.files[path].sync(seen.get(path))
            else:
                _change(self.files[path], opened, name, arguments, result)


def _open_below(process: Path) -> Iterator[Path]:
    """Yields the files that the descendants of the process have open."""
    with suppress(OSError):  # one has ended
        for children in process.glob("task/*/children"):
            for child in (process.with_name(pid) for pid in children.read_text().split()):
                yield from (link.readlink() for link in (child / "fd").iterdir())
                yield from _open_below(child)


def _change(file: _File, opened: _Opened, name: str, arguments: str, result: int) -> None:
    words = arguments.split(", ")
    if name == "lseek":
        opened.position = result
    elif name == "fcntl" and words[1] == "F_SETFL":
        opened.appends = "O_APPEND" in words[2]
    elif name == "ftruncate":
        file.resize(int(words[1]))
    elif name == "fallocate" and words[1] == "0":
        file.resize(max(file.size, int(words[2]) + int(words[3])))
    elif name in _WRITES:
        data = b"".join(map(_bytes, _DATA.findall(arguments)))[:result]
        flags = words.pop() if name == "pwritev2" else ""
        offset = int(words[-1]) if name.startswith("p") else -1
        at = (
            file.size
            if opened.appends or "RWF_APPEND" in flags
            else opened.position
            if offset < 0
            else offset
        )
        file.write(at, data)
        if offset < 0:
            opened.position = at + len(data)
        if opened.syncs or "SYNC" in flags:
            file.sync()

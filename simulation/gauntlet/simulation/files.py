"""The simulated file system of one machine, in which only synced data is certain to survive a power loss.

Rules:
1. Reads return what was written. A power loss keeps what was synced; harness/targets/machine/unsynced_file.py
   decides about the rest of a file. Directory changes are lost or kept in any combination, each of them
   atomically.
2. `fsync` and `fdatasync` of a file make its content and size durable, and `fsync` of a directory its
   entries. Neither implies the other: a synced file can vanish because its directory was not synced.
3. A process that dies loses its open files and locks, and nothing else.
4. Every change counts as an "effect". A process can be made to die before any effect (`effects_left`), or
   before a sync (`syncs_left`), when there is most to lose. A disk can make changes fail (`failing`).
5. Most syncs are of one short write, which is kept or lost as a whole. So the countdown of syncs can be made
   to wait for a rarer event (`trigger`).
6. On a `journaled` file system, as on ext4, directory changes become durable in order. etcd relies on that:
   it does not sync every directory in which it creates a file.
7. A sync that fails once (`fail_sync`) treats the changes of that one file as a power loss does, and no later
   sync makes up for it: Linux marks pages as clean when it cannot write them.
"""

from __future__ import annotations

import errno
import itertools
import os
from collections import Counter
from collections.abc import Callable, Collection, Iterator
from enum import Enum, auto
from pathlib import Path, PurePath
from random import Random
from zlib import crc32

from gauntlet.harness.targets.machine.unsynced_file import File
from gauntlet.simulation.loop import Killed

DATA = PurePath("/var/lib/etcd")  # the data directory of every simulated member


def _error(number: int, path: PurePath | None = None) -> OSError:
    return OSError(number, os.strerror(number), None if path is None else str(path))


class Trigger(Enum):
    """A rare file system event that must occur before the countdown of syncs to a simulated power loss
    starts.
    """

    LONG_WRITE = auto()  # one that can tear; the power fails at its own sync
    RENAME = auto()


class Directory:
    _order = itertools.count()

    def __init__(self) -> None:
        self.names: dict[str, File | Directory] = {}
        self._safe: dict[str, File | Directory] = {}
        self.unsynced: dict[int, dict[str, File | Directory | None]] = {}  # by their order

    def change(self, names: dict[str, File | Directory | None]) -> None:
        """Atomically creates or replaces the given directory entries, and removes those that map to None."""
        _apply(self.names, names)
        self.unsynced[next(self._order)] = names

    def sync(self) -> None:
        self._safe = dict(self.names)
        self.unsynced.clear()

    def walk(self) -> Iterator[Directory]:
        yield self
        for node in self.names.values():
            if isinstance(node, Directory):
                yield from node.walk()

    def lose_power(self, random: Random, fates: Counter[str], last: int | None = None) -> None:
        """Simulates a power loss in this directory tree: each unsynced change is kept or lost, and counted in
        `fates`.

        On a journaled file system, `last` is the sequence number of the last directory change that is kept.
        With None, each is decided at random.
        """
        for order, names in self.unsynced.items():
            if last is None:
                fate = random.choice(("name lost", "name kept"))
            else:
                fate = "name kept" if order <= last else "name lost"
            fates[fate if last is None or order <= last else f"{fate} ({' to '.join(names)})"] += 1
            if fate == "name kept":
                _apply(self._safe, names)
        self.unsynced.clear()
        self.names = dict(self._safe)
        for name, node in self.names.items():
            if isinstance(node, Directory):
                node.lose_power(random, fates, last)
                continue
            node.lose_power(random, its := Counter[str]())
            fates.update(fate if last is None or fate == "kept" else f"{fate} ({name})" for fate in its)


def _apply(names: dict[str, File | Directory], changes: dict[str, File | Directory | None]) -> None:
    for name, node in changes.items():
        if node is None:
            names.pop(name, None)
        else:
            names[name] = node


def _copy_of(path: Path) -> File | Directory:
    if path.is_file():
        return File(path.read_bytes())
    return _directory_of({child.name: _copy_of(child) for child in sorted(path.iterdir())})


def _directory_of(names: dict[str, File | Directory]) -> Directory:
    directory = Directory()
    directory.names.update(names)
    directory.sync()
    return directory


class FileSystem:
    """The simulated file system of one machine. A process accesses it through `ProcessFiles`."""

    def __init__(self, random: Random, note: Callable[[bytes], None]) -> None:
        self.root = Directory()
        self.fates: Counter[str] = Counter()  # what became of changes that were not synced
        self.syncs = 0
        self.journaled = False
        # Does a change of these names survive a loss of power, though it is not synced? Needs a journal.
        self.is_certain: Callable[[Collection[str]], bool] = lambda _names: False
        self.note = note
        self.effects_left: int | None = None  # until the process dies
        self.syncs_left: int | None = None  # until it does so before the next one
        self.trigger: Trigger | None = None
        self.failing: int | None = None  # the errno of every write and sync
        self.refused = 0
        self._flipped: tuple[PurePath, File, int, int] | None = None
        self.locked: dict[File | Directory, tuple[ProcessFiles, int]] = {}  # by whose open file
        self._random = random

    def lose_power(self) -> None:
        self.effects_left = self.syncs_left = None
        changes = {
            order: names for directory in self.root.walk() for order, names in directory.unsynced.items()
        }
        last = None
        if self.journaled:
            certain = [order for order, names in changes.items() if self.is_certain(names)]
            last = max([self._random.choice([-1, *sorted(changes)]), *certain])
        self.root.lose_power(self._random, self.fates, last)

    def lose_unsynced(self, file: File) -> None:
        file.lose_power(self._random, self.fates)

    def replace_by(self, folder: Path, path: PurePath) -> None:
        """Empties the disk, and puts a copy of a real folder at this path. All of it is synced."""
        node = _copy_of(folder)
        for name in reversed(path.parts[1:]):
            node = _directory_of({name: node})
        assert isinstance(node, Directory)
        self.root = node

    def sync_names(self) -> None:
        """Makes all directory changes durable, as a commit of the file system's journal does."""
        for directory in self.root.walk():
            directory.sync()

    def flip_bit(self) -> str:
        """Flips one random bit in a random file and returns where, or "" if no file has data."""
        files = [(path, file) for path, file in self.files() if file.data]
        if not files:
            return ""
        path, file = self._random.choice(files)
        at, bit = self._random.randrange(len(file.data)), 1 << self._random.randrange(8)
        file.flip(at, bit)
        self._flipped = (PurePath(path), file, at, bit)
        return f"{path}, byte {at}, bit {bit:#04x}"

    def flip_back(self) -> None:
        """Undoes the last `flip_bit`. If the damaged file has been renamed since, it also gets its old name
        again.
        """
        flipped, self._flipped = self._flipped, None
        if flipped is not None:
            path, file, at, bit = flipped
            file.flip(at, bit)
            directory = self.root
            for part in path.parts[1:-1]:
                below = directory.names.get(part)
                assert isinstance(below, Directory)
                directory = below
            if file in directory.names.values():
                directory.change({path.name: file})
                directory.sync()

    def files(self) -> list[tuple[str, File]]:
        """Returns (path, file) for every file in the file system."""
        found: list[tuple[str, File]] = []

        def walk(directory: Directory, path: str) -> None:
            for name, node in sorted(directory.names.items()):
                if isinstance(node, File):
                    found.append((f"{path}/{name}", node))
                else:
                    walk(node, f"{path}/{name}")

        walk(self.root, "")
        return found


class ProcessFiles:
    """The node's `Files` interface on a simulated file system, for one process from its start to its exit.

    `on_death` is called when the process is made to die at a file operation.
    """

    def __init__(self, system: FileSystem, on_death: Callable[[], None]) -> None:
        self._system = system
        self._on_death = on_death
        self._open: dict[int, File | Directory] = {}
        self._next = 3
        self._dead = False

    def process_ended(self) -> None:
        self._dead = True
        self._open.clear()
        locked = self._system.locked
        for node in [node for node, (owner, _) in locked.items() if owner is self]:
            del locked[node]

    # An open file.

    def open(self, path: PurePath, /, *, create: bool = False) -> int:
        self._effect(b"open", path)
        directory, name = self._parent(path)
        node = directory.names.get(name)
        if isinstance(node, Directory):
            raise _error(errno.EISDIR, path)
        if node is None:
            if not create:
                raise _error(errno.ENOENT, path)
            node = File()
            directory.change({name: node})
        elif create and node.size:
            node.resize(0)
        return self._opened(node)

    def close(self, fd: int, /) -> None:
        if self._dead:
            return  # by a `finally` of a process that is gone
        node = self._open.pop(fd, None)
        if node is None:
            raise _error(errno.EBADF)
        if self._system.locked.get(node) == (self, fd):
            del self._system.locked[node]

    def pread(self, fd: int, length: int, offset: int, /) -> bytes:
        return self._file(fd).read(offset, length)

    def pwrite(self, fd: int, data: bytes | memoryview, offset: int, /) -> int:
        self._change(b"pwrite")
        data = bytes(data)
        self._system.note(b"%d %d %d" % (offset, len(data), crc32(data)))  # hashing every page is slow
        self._file(fd).write(offset, data)
        return len(data)

    def written(self, fd: int, /) -> int:
        """Returns the offset up to which the file has data. The rest of the file is a hole."""
        return len(self._file(fd).data)

    def ftruncate(self, fd: int, size: int, /) -> None:
        self._change(b"ftruncate")
        self._file(fd).resize(size)

    def allocate(self, fd: int, size: int, /) -> None:
        self._change(b"allocate")
        file = self._file(fd)
        if file.size < size:
            file.resize(size)

    def fdatasync(self, fd: int, /) -> None:
        self.fsync(fd)

    def changes(self, fd: int, /) -> int | None:
        """Returns how many changes the open file `fd` has had so far, or None if it is a directory."""
        node = self._node(fd)
        return node.changes if isinstance(node, File) else None

    def fsync(self, fd: int, /, changes: int | None = None) -> None:
        """Makes the changes to a file or directory durable, unless a planned crash or disk error strikes
        first.

        For a sync that took time, `changes` is the file's change count when it began. Later changes stay
        unsynced.
        """
        system, node = self._system, self._open.get(fd)
        if system.syncs_left is not None:
            if system.trigger is Trigger.LONG_WRITE and isinstance(node, File) and node.can_tear:
                system.effects_left = 0
            elif system.trigger is None:
                if system.syncs_left == 0:
                    system.effects_left = 0
                system.syncs_left -= 1
        self._change(b"sync")
        system.syncs += 1
        if isinstance(node, File):
            node.sync(changes)
        else:
            self._node(fd).sync()

    def fail_sync(self, fd: int, /) -> None:
        """Simulates a failed sync, which treats a file's unsynced changes as a power loss does.

        The entries of a directory stay as they are, still unsynced.
        """
        self._effect(b"failed sync")
        if isinstance(node := self._open.get(fd), File):
            self._system.lose_unsynced(node)

    def lock(self, fd: int, /) -> None:
        holder = (self, fd)
        if self._system.locked.setdefault(self._node(fd), holder) != holder:
            raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))

    # By path.

    def read(self, path: PurePath, /) -> bytes:
        node = self._find(path)
        if isinstance(node, Directory):
            raise _error(errno.EISDIR, path)
        return node.read()

    def rename(self, path: PurePath, target: PurePath, /) -> None:
        self._effect(b"rename", path)
        if self._system.trigger is Trigger.RENAME:
            self._system.trigger = None
        node = self._find(path)
        directory, name = self._parent(path)
        into, new = self._parent(target)
        there = into.names.get(new)
        if isinstance(there, Directory):
            if isinstance(node, File):
                raise _error(errno.EISDIR, target)
            if there.names:
                raise _error(errno.ENOTEMPTY, target)
        elif there is not None and isinstance(node, Directory):
            raise _error(errno.ENOTDIR, target)
        if into is directory:
            directory.change({name: None, new: node})
        else:
            into.change({new: node})
            directory.change({name: None})

    def unlink(self, path: PurePath, /) -> None:
        self._effect(b"unlink", path)
        if isinstance(self._find(path), Directory):
            raise _error(errno.EISDIR, path)
        self._remove(path)

    # Directories.

    def open_directory(self, path: PurePath, /) -> int:
        node = self._find(path)
        if isinstance(node, File):
            raise _error(errno.ENOTDIR, path)
        return self._opened(node)

    def listdir(self, path: PurePath, /) -> list[str]:
        node = self._find(path)
        if isinstance(node, File):
            raise _error(errno.ENOTDIR, path)
        return list(node.names)

    def mkdir(self, path: PurePath, /) -> None:
        self._effect(b"mkdir", path)
        directory, name = self._parent(path)
        if name in directory.names:
            raise _error(errno.EEXIST, path)
        directory.change({name: Directory()})

    def rmdir(self, path: PurePath, /) -> None:
        self._effect(b"rmdir", path)
        node = self._find(path)
        if isinstance(node, File):
            raise _error(errno.ENOTDIR, path)
        if node.names:
            raise _error(errno.ENOTEMPTY, path)
        self._remove(path)

    # Inside.

    def _effect(self, what: bytes, path: PurePath | None = None) -> None:
        if self._system.effects_left == 0 and not self._dead:
            self._dead = True
            self._on_death()
        if self._dead:
            raise Killed
        if self._system.effects_left is not None:
            self._system.effects_left -= 1
        self._system.note(what if path is None else what + os.fsencode(path))

    def _change(self, what: bytes) -> None:
        self._effect(what)
        if self._system.failing is not None:
            self._system.refused += 1
            raise _error(self._system.failing)

    def _opened(self, node: File | Directory) -> int:
        self._next += 1
        self._open[self._next] = node
        return self._next

    def _node(self, fd: int) -> File | Directory:
        if fd not in self._open:
            raise _error(errno.EBADF)
        return self._open[fd]

    def _file(self, fd: int) -> File:
        node = self._node(fd)
        if isinstance(node, Directory):
            raise _error(errno.EISDIR)
        return node

    def _find(self, path: PurePath) -> File | Directory:
        node: File | Directory = self._system.root
        for part in path.parts[1:]:
            if isinstance(node, File):
                raise _error(errno.ENOTDIR, path)
            if part not in node.names:
                raise _error(errno.ENOENT, path)
            node = node.names[part]
        return node

    def _parent(self, path: PurePath) -> tuple[Directory, str]:
        parent = self._find(path.parent)
        if isinstance(parent, File):
            raise _error(errno.ENOTDIR, path)
        return parent, path.name

    def _remove(self, path: PurePath) -> None:
        directory, name = self._parent(path)
        directory.change({name: None})

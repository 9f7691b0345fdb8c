"""What a process has written to its files, and what of it the disk has for certain, from strace's record."""

from __future__ import annotations

import os
import re
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import BinaryIO, Final

from gauntlet.harness.targets.copies import Copy
from gauntlet.harness.targets.unsynced import Changes

CALLS: Final = "openat,lseek,write,pwrite64,writev,pwritev,pwritev2,fsync,fdatasync,ftruncate,fallocate"
OPTIONS: Final = ("-f", "-qq", "-y", "-xx", "-s", "100000000", "-e", "signal=none", "-e", f"trace={CALLS}")

_CALL: Final = re.compile(r"(\w+)\((.*)\) += (-?\d+)(?:<((?:\\x..)*)>)?")
_FILE: Final = re.compile(r"(\d+)<((?:\\x..)*)>")
_DATA: Final = re.compile(r'"((?:\\x..)*)"')


def _bytes(text: str) -> bytes:
    return bytes.fromhex(text.replace("\\x", ""))


@dataclass(slots=True)
class _Begun:
    """A call that another one was told of before its end."""

    text: str
    changes: int  # of its file, before


class _File(Changes):
    """`safe`: the content that the disk has for certain. `size`: as the process sees it."""

    def __init__(self, path: Path) -> None:
        super().__init__()
        self.safe, self.size = Copy(path), path.stat().st_size

    def write(self, offset: int, data: bytes) -> None:
        self.size = max(self.size, offset + len(data))
        self._change(offset, data)

    def resize(self, size: int) -> None:
        self.size = size
        self._change(size, None)

    def _keep(self, offset: int, data: bytes | None) -> None:
        if data is None:
            self.safe.resize(offset)
        else:
            self.safe.write(offset, data)


@dataclass(slots=True)
class Files:
    """Of one process, from a moment on at which all was safe."""

    files: dict[Path, _File]
    positions: dict[int, int]  # of what is open, by its number
    held: dict[Path, BinaryIO]  # open, so that a file that replaces one cannot get its inode number

    @classmethod
    def of(cls, pid: int, paths: Iterable[Path]) -> Files:
        """As they are now; the process stands still."""
        positions = {}
        for opened in Path(f"/proc/{pid}/fdinfo").iterdir():
            positions[int(opened.name)] = int(opened.read_text().split()[1])
        held: dict[Path, BinaryIO] = {path: path.open("rb") for path in paths}
        return cls({path: _File(path) for path in held}, positions, held)

    def close(self) -> None:
        for file in self.held.values():
            file.close()

    def follow(self, record: str) -> None:
        """record: what strace wrote with OPTIONS until the process ended. A call that never ended is left
        out, as if it was lost: of a process that dies, strace may tell one call again for other threads."""
        begun: dict[str, _Begun] = {}
        for line in record.splitlines():
            thread, _, said = line.partition(" ")
            said = said.strip()
            if said.endswith("<unfinished ...>"):
                text = said.removesuffix("<unfinished ...>")
                begun[thread] = _Begun(text, self._changes(text))
            elif said.startswith("<... ") and thread in begun:
                first = begun.pop(thread)
                self._call(first.text + said.partition(" resumed>")[2], first.changes)
            else:
                self._call(said, None)

    def lose_power(self, record: str, random: Random) -> Counter[str]:
        """Writes what is left of them after what `record` tells (see `follow`). Gives what became of those
        with changes that were not safe."""
        self.follow(record)
        fates: Counter[str] = Counter()
        for path, file in self.files.items():
            if not path.exists() or not os.path.samestat(path.stat(), os.fstat(self.held[path].fileno())):
                continue  # replaced, as by a defragmentation
            before = fates.total()
            file.lose_power(random, fates)
            if fates.total() > before:
                file.safe.restore(path)
        return fates

    def _changes(self, text: str) -> int:
        found = _FILE.search(text)
        file = self.files.get(Path(_bytes(found[2]).decode())) if found else None
        return file.changes if file is not None else 0

    def _call(self, text: str, changes: int | None) -> None:
        """changes: how many of them a sync has certainly seen; all, if that is not said."""
        call = _CALL.match(text)
        if call is None or call[3].startswith("-"):
            return
        name, arguments, result, opened = call.groups()
        where = _FILE.match(f"{result}<{opened}>" if name == "openat" else arguments)
        file = self.files.get(Path(_bytes(where[2]).decode())) if where else None
        if where is None or file is None:
            return
        number, words = int(where[1]), arguments.split(", ")
        if name == "openat":
            if "O_TRUNC" in arguments:
                file.resize(0)
            self.positions[number] = file.size if "O_APPEND" in arguments else 0
        elif name == "lseek":
            self.positions[number] = int(result)
        elif name in ("fsync", "fdatasync"):
            file.sync(changes)
        elif name == "ftruncate":
            file.resize(int(words[1]))
        elif name == "fallocate":
            if words[1] == "0":
                file.resize(max(file.size, int(words[2]) + int(words[3])))
        else:
            data = b"".join(map(_bytes, _DATA.findall(arguments)))[: int(result)]
            if name in ("write", "writev"):
                at = self.positions.get(number, 0)
                self.positions[number] = at + len(data)
            else:
                at = int(words[-2 if name == "pwritev2" else -1])
            file.write(at, data)

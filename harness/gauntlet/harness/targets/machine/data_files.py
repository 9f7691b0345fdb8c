"""What members have on the disk, DIRECTORY/NAME.data: how to make it small, and how to damage it."""

from __future__ import annotations

import mmap
import os
import shutil
import struct
import zlib
from array import array
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import BinaryIO

from gauntlet.harness.targets.machine.file_copies import Copy, chunks
from gauntlet.harness.targets.machine.unsynced_file import SECTOR

DATABASE = "member/snap/db"  # in a data directory
_LENGTH = struct.Struct("<Q")  # before each record of a log; the highest byte counts padding, to 8 bytes
_ROOT = 32  # where the first two pages of a database tell the number of its root page
_COMMIT = 64  # and the number of the transaction that wrote them
_TORN_BYTES = 4096
_TORN_HEAD = bytes.fromhex("0802 1001 1af91f")  # an entry; a checksum; 4,089 bytes of data follow


def data_of(directory: Path, member: str) -> Path:
    return directory / f"{member}.data"


def holds_data(folder: Path) -> bool:
    """Returns whether there is any file below the folder."""
    return any(path.is_file() for path in folder.rglob("*"))


def remove_data(directory: Path) -> None:
    """Of all members; their logs stay."""
    for data in directory.glob("*.data"):
        shutil.rmtree(data, ignore_errors=True)


def shorten_data(directory: Path) -> None:
    """Cuts the space that etcd reserves behind the last record of its write-ahead log, 64 MB a file. Members
    start on what is left, and tools read it: the length of zero that ends a log stays."""
    for log in (*directory.glob("*.data/member/wal/*.wal"), *directory.glob("*.data/member/wal/*.tmp")):
        os.truncate(log, _end_of_log(log))


@dataclass(frozen=True, slots=True)
class Damage:
    """What was done to a file while its member was down."""

    data: Path
    file: Path
    content: Copy  # before
    words: str
    log: dict[Path, list[tuple[int, int]]]  # as the member found it

    def __str__(self) -> str:
        return f"{self.file.relative_to(self.data)}, {self.words}"

    def undo(self) -> bool:
        """Unless the member has written to its log since then: False."""
        if _log_checksums(self.data) != self.log:
            return False
        self.content.restore(self.file)
        return True


def flip_bit(data: Path, random: Random, spare_lengths: bool = False) -> Damage | None:
    """Flips a bit in what a member keeps with a checksum: a record of its log, a snapshot, or the older meta
    page of its database. No etcd promises to notice a flip in the rest of a database.

    In a log it is as often in the length of a record as anywhere else: those few bytes say where the checksum
    is, so it does not protect them. With `spare_lengths` it is never there."""
    logs, snapshots = data.glob("member/wal/*.wal"), data.glob("member/snap/*.snap")
    in_a_log = _in_a_record if spare_lengths else _in_a_log
    places: dict[Path, Sequence[int]] = {log: in_a_log(log, random) for log in sorted(logs)}
    places |= {snapshot: range(snapshot.stat().st_size) for snapshot in snapshots}
    places |= {database: _in_the_older_meta_page(database) for database in data.glob(DATABASE)}
    places = {file: offsets for file, offsets in places.items() if offsets}
    if not places:
        return None
    file = random.choice(sorted(places))
    at, bit, content = random.choice(places[file]), 1 << random.randrange(8), Copy(file)
    with file.open("r+b") as disk:
        (byte,) = os.pread(disk.fileno(), 1, at)
        os.pwrite(disk.fileno(), bytes([byte ^ bit]), at)
    return Damage(data, file, content, f"byte {at}, bit {bit:#04x}", _log_checksums(data))


def cut_short(data: Path, which: str, random: Random) -> Damage | None:
    """The newest `snapshot`, anywhere; or the `database`, at a page before its root. No etcd promises to
    notice that half a page is missing, or free ones."""
    file = max(data.glob(DATABASE if which == "database" else "member/snap/*.snap"), default=None)
    if file is None:
        return None
    lengths = range(1, size := file.stat().st_size)
    if which == "database":
        page = mmap.PAGESIZE
        with file.open("rb") as disk:
            roots = [int.from_bytes(os.pread(disk.fileno(), 8, meta + _ROOT), "little") for meta in (0, page)]
        lengths = range(page, min(min(roots) * page + 1, size), page)
    if not lengths:
        return None
    content = Copy(file)
    os.truncate(file, length := random.choice(lengths))
    return Damage(data, file, content, f"{length} of {size} bytes left", _log_checksums(data))


def tear_log(data: Path, random: Random) -> str:
    """Begins a record behind the last one, of which only the first sectors have reached the disk. Whole
    records stay: a member that has lost what it acknowledged cannot know it, and raft allows for none."""
    log = max(data.glob("member/wal/*.wal"), default=None)
    if log is None:
        return ""
    with log.open("r+b") as file:
        at = _next_record(file)
        record = _LENGTH.pack(_TORN_BYTES) + _TORN_HEAD + random.randbytes(_TORN_BYTES - len(_TORN_HEAD))
        written = random.randint(1, 3) * SECTOR - at % SECTOR
        file.seek(at)
        file.write(record[:written])
    return f"{log.relative_to(data)}, {written} of {len(record)} bytes of a record at byte {at}"


def _in_the_older_meta_page(database: Path) -> Sequence[int]:
    """Without its newer meta page, bbolt would use the older one. A commit that the crash has interrupted may
    have overwritten the pages to which that leads, and no checksum covers them."""
    with database.open("rb") as file:
        commits = {page: os.pread(file.fileno(), 8, page + _COMMIT) for page in (0, mmap.PAGESIZE)}
    older = min(commits, key=lambda page: int.from_bytes(commits[page], "little"))
    return range(older + 16, older + 80)


def _in_a_log(log: Path, random: Random) -> Sequence[int]:
    with log.open("rb") as file:
        records = array("Q", (at for at, _ in _records(file)))
    if records and random.random() < 0.5:
        at = random.choice(records)
        return range(at - _LENGTH.size, at)
    return range(_end_of_log(log))


def _in_a_record(log: Path, random: Random) -> Sequence[int]:
    """Returns the offsets of one record's content, or none if the log has no record."""
    with log.open("rb") as file:
        records = list(_records(file))
    if not records:
        return ()
    at, length = random.choice(records)
    return range(at, min(at + length, log.stat().st_size))


def log_of(data: Path) -> dict[Path, tuple[int, int]]:
    files = {path: path.stat() for path in data.glob("member/wal/*")}
    return {path: (stat.st_size, stat.st_mtime_ns) for path, stat in files.items()}


def _log_checksums(data: Path) -> dict[Path, list[tuple[int, int]]]:
    """Of the records alone: a member that only opens its log may reserve the space behind them anew."""
    checksums = {}
    for log in data.glob("member/wal/*.wal"):
        with log.open("rb") as file:
            checksums[log] = [(at, zlib.crc32(chunk)) for at, chunk in chunks(file, _end_of_log(log))]
    return checksums


def _end_of_log(log: Path) -> int:
    with log.open("rb") as file:
        return min(_next_record(file) + _LENGTH.size, log.stat().st_size)


def _records(file: BinaryIO) -> Iterator[tuple[int, int]]:
    """A record of no length, like the end of the file, is the end for everybody who reads a log."""
    at, size = 0, os.fstat(file.fileno()).st_size
    while at + _LENGTH.size <= size:
        file.seek(at)
        if not (length := _LENGTH.unpack(file.read(_LENGTH.size))[0] & (1 << 56) - 1):
            return
        yield at + _LENGTH.size, length
        at += _LENGTH.size + _padded(length)


def _next_record(file: BinaryIO) -> int:
    at, length = max(_records(file), default=(0, 0))
    return at + _padded(length)


def _padded(length: int) -> int:
    return length + 7 & ~7

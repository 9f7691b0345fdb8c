"""Shrinks, deletes and corrupts the members' data directories, DIRECTORY/NAME.data."""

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

from gauntlet.harness.targets.machine.restorable_file_backup import Copy, chunks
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
    """Deletes the data directories of all members. Their logs are kept."""
    for data in directory.glob("*.data"):
        shutil.rmtree(data, ignore_errors=True)


def shorten_data(directory: Path) -> None:
    """Truncates the space that etcd preallocates after the last record of each WAL file, 64 MB a file.

    Members and tools can still use the files, because the zero length field that marks the end is kept.
    """
    for log in (*directory.glob("*.data/member/wal/*.wal"), *directory.glob("*.data/member/wal/*.tmp")):
        os.truncate(log, _end_of_log(log))


@dataclass(frozen=True, slots=True)
class Damage:
    """Corruption done to a member's file while the member was down, with the original content to undo it."""

    data: Path
    file: Path
    content: Copy  # before
    words: str
    log: dict[Path, list[tuple[int, int]]]  # as the member found it

    def __str__(self) -> str:
        return f"{self.file.relative_to(self.data)}, {self.words}"

    def undo(self) -> bool:
        """Restores the original file and returns True. Returns False instead if the member's WAL has
        changed.
        """
        if _log_checksums(self.data) != self.log:
            return False
        self.content.restore(self.file)
        return True


def flip_bit(data: Path, random: Random, spare_lengths: bool = False) -> Damage | None:
    """Flips a random bit in checksummed data of a member, and returns the damage, or None if there is no
    data.

    The bit is in a WAL record, a snapshot, or the older meta page of the database. No etcd guarantees to
    detect a flip in the rest of a database.

    In a WAL file, half of the flips hit the length field of a record: those few bytes say where the checksum
    is, so it does not protect them. With `spare_lengths`, length fields are never hit.
    """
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
    """Truncates a member's newest `snapshot` at a random byte, or its `database` at a page before the root.

    Returns the damage, or None if there is no such file to truncate. No etcd guarantees to detect that half a
    page or free pages are missing.
    """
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
    """Appends a torn record to the WAL, as if only its first sectors had reached the disk.

    Returns a description, or "" if there is no WAL. Complete records are kept: a member cannot detect that it
    has lost acknowledged entries, and Raft does not tolerate such a loss.
    """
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
    """Returns the byte offsets of the older of bbolt's two meta pages.

    If the newer one were damaged, bbolt would use the older one. A commit that the crash interrupted may have
    overwritten the pages to which that one points, and no checksum covers them.
    """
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
    """Returns the byte offsets of a random record's content in this WAL file. Empty if it has no record."""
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
    """Returns checksums of the records in each WAL file. The preallocated space after them is ignored,
    because a member that only opens its WAL may allocate it again.
    """
    checksums = {}
    for log in data.glob("member/wal/*.wal"):
        with log.open("rb") as file:
            checksums[log] = [(at, zlib.crc32(chunk)) for at, chunk in chunks(file, _end_of_log(log))]
    return checksums


def _end_of_log(log: Path) -> int:
    with log.open("rb") as file:
        return min(_next_record(file) + _LENGTH.size, log.stat().st_size)


def _records(file: BinaryIO) -> Iterator[tuple[int, int]]:
    """Yields the offset and length of each WAL record's content. Like every WAL reader, it stops at a zero
    length or at the end of the file.
    """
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

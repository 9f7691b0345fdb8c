"""Reads as much of a member's WAL as is readable, without modifying it."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

from gauntlet.reference.formats import raftpb, wal
from gauntlet.reference.formats.snapshot import BrokenSnapshotError, decode_snapshot_file, snapshot_name
from gauntlet.reference.formats.varint import DecodeError
from gauntlet.reference.raft.types import Entry, HardState, Snapshot
from gauntlet.reference.server.config import SEGMENT_BYTES
from gauntlet.reference.server.disk import wal_directory
from gauntlet.reference.utl.file import UtlError


@dataclass(slots=True)
class Log:
    """The contents of a member's WAL.

    `entries` are in order; a later entry replaces an earlier one with the same index. `marks` has the index
    and term of each snapshot that the WAL records. `problem` says why reading ended early, if it did.
    """

    metadata: wal.Metadata = field(default_factory=wal.Metadata)
    hard_state: HardState = field(default_factory=HardState)
    entries: list[Entry] = field(default_factory=list)
    marks: list[tuple[int, int]] = field(default_factory=list)
    problem: str = ""

    @property
    def newest_mark(self) -> int:
        """The index of the newest snapshot that is committed, 0 for none."""
        return max((index for index, _ in self.marks if index <= self.hard_state.commit), default=0)

    def after(self, index: int) -> list[Entry]:
        return [entry for entry in self.entries if entry.index > index]


def records(directory: Path, strict: bool = False) -> Iterator[wal.Record]:
    """Yields every record of every WAL file in `directory`, ignoring a torn last write.

    Raises UtlError at damage that makes the rest unreadable. With `strict`, it also raises for a torn or
    truncated end, which may hide lost records.
    """
    names = sorted(path.name for path in directory.iterdir() if wal.parse_segment_name(path.name))
    if not names:
        raise UtlError(f"{directory}: no log")
    crc = 0
    for name in names:
        reader = wal.SegmentReader(
            (directory / name).read_bytes(), crc, last=name == names[-1], full=SEGMENT_BYTES if strict else 0
        )
        try:
            yield from reader
        except wal.TornWalError:
            pass
        except (wal.WalError, DecodeError) as error:
            raise UtlError(f"the log cannot be read any further: {name}: {error}") from None
        if strict and reader.leftovers:
            raise UtlError(f"{name} has data after its last readable record, at offset {reader.offset}")
        crc = reader.crc


def read_log(directory: Path, strict: bool = False) -> Log:
    log = Log()
    entries = log.entries
    try:
        for record in records(directory, strict):
            if record.type == wal.RecordType.ENTRY:
                entry = raftpb.decode_entry(record.data)
                while entries and entries[-1].index >= entry.index:
                    entries.pop()
                entries.append(entry)
            elif record.type == wal.RecordType.STATE:
                log.hard_state = raftpb.decode_hard_state(record.data)
            elif record.type == wal.RecordType.SNAPSHOT:
                log.marks.append(wal.decode_snapshot_mark(record.data, old_too=True))
            elif record.type == wal.RecordType.METADATA:
                log.metadata = wal.decode_metadata(record.data)
    except (UtlError, DecodeError) as error:
        log.problem = str(error)
    return log


def read_member(data_dir: str, wal_dir: str, strict: bool = False) -> tuple[Snapshot | None, Log]:
    """Returns the newest snapshot of a data directory (or None), and its WAL with only the entries after
    that.

    Raises UtlError if either is damaged. The last entries may have been acknowledged although the WAL does
    not mark them as committed yet.
    """
    log = read_log(Path(wal_directory(data_dir, wal_dir)), strict)
    if log.problem:
        raise UtlError(log.problem)
    index, snapshot = log.newest_mark, None
    if index:
        path = Path(data_dir, "member", "snap", snapshot_name(dict(log.marks)[index], index))
        try:
            snapshot = decode_snapshot_file(path.read_bytes())
        except BrokenSnapshotError as error:
            raise UtlError(f"{path}: {error}") from None
    log.entries = log.after(index)
    if log.entries and log.entries[-1].index != index + len(log.entries):
        raise UtlError(f"the log lacks entries after index {index}")
    return snapshot, log

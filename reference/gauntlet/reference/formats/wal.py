"""etcd's write-ahead log: records, frames, segments, and how to read them back after a crash.

Source: etcd 3.7, storage/wal.

A log is a row of segment files `SEQ-INDEX.wal`, both 16 hex digits: SEQ counts from 0, INDEX is the raft
index that the first entry of the segment would have. Each holds frames:

    8 bytes    little-endian: low 56 bits the length of the record; if padded, top byte 0x80 | pad
    record     protobuf {type = 1, crc = 2, data = 3}
    0-7 zeros  so that every frame starts on 8 bytes and no length can be torn in two

1. `crc` is a CRC32C that runs over the data of all records since the log began. A CRC record carries it
   from one segment into the next and is itself not summed.
2. The first segment begins CRC(0), metadata, snapshot(0, 0); every later one CRC, metadata, hard state.
3. Segments are preallocated with zeros. A zero length, like the end of the file, ends a segment.
4. An entry replaces the entry of its index and all after it (raft truncated its log there).
5. A snapshot record says that the .snap file of its (index, term) was complete. Reading starts from one of
   them, and only counts if that record is met. It is only valid if the last hard state has committed it.
   Where the log before the record has no entry of that (index, term), the snapshot came from the leader and
   replaced the whole log.
6. Every write that begins when all before it is durable begins with a CRC record too. etcd does not write
   it there, and takes it.
7. Reading may fail in two ways. Only the log's last write can be *torn*: a 512-byte sector of it (counted
   from the start of the file) is all zeros, which is what a sector looks like that never reached the disk. It
   was never acknowledged, so it is cut off. Everything else is *corruption*: what was acknowledged is lost,
   and nothing may be served as if it were not. That is
   - a record whose checksum, length, type or content contradicts itself or the records before it;
   - a torn record, or the end of the log, with a later write behind it (rule 6);
   - a last segment that ends without zeros although it is not full: the file was cut off (rule 3).
   Damage to the last write alone, or to the sector in which it begins, can look exactly like a torn one.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from enum import IntEnum

from gauntlet.reference.formats import raftpb
from gauntlet.reference.formats.varint import DecodeError, encode, field_bytes, skip, take
from gauntlet.reference.formats.varint import decode as read_varint
from gauntlet.reference.raft.types import ConfState, Entry, EntryType, HardState, Snapshot
from google_crc32c import extend as crc32c

SECTOR_BYTES = 512
_FRAME_HEAD = struct.Struct("<Q")
_LENGTH_MASK = (1 << 56) - 1
_PADDING = tuple(bytes(n) for n in range(8))
_ZEROS = bytes(1 << 20)
# A member's term may lie behind that of its last entry, if it lost power between the two; never so far.
_MANY_TERMS = 1 << 32
# The bits of a frame's length that tell how much padding (0-7 bytes) follows the record.
_PAD_BITS = tuple((0x80 | n) << 56 if n else 0 for n in range(8))


class RecordType(IntEnum):
    METADATA = 1
    ENTRY = 2
    STATE = 3
    CRC = 4
    SNAPSHOT = 5


class WalError(Exception):
    """Raised when the write-ahead log is unusable. The message says why, but does not name the file."""


class CorruptWalError(WalError):
    """Raised when data that was already durable in the write-ahead log is damaged or missing."""


class TornWalError(WalError):
    """Raised when the log's last write reached the disk only in part. The intact records end at `offset`."""

    def __init__(self, message: str, offset: int) -> None:
        super().__init__(message)
        self.offset = offset


@dataclass(slots=True, frozen=True)
class Metadata:
    """The WAL's metadata record: the ids of the member and the cluster that the log belongs to."""

    node_id: int = 0
    cluster_id: int = 0


@dataclass(slots=True)
class Record:
    type: int
    crc: int
    data: bytes


def segment_name(sequence: int, index: int) -> str:
    return f"{sequence:016x}-{index:016x}.wal"


def parse_segment_name(name: str) -> tuple[int, int] | None:
    """Returns the (sequence, index) in a WAL segment's file name, or None if `name` is not such a name."""
    stem, dot, suffix = name.partition(".")
    sequence, dash, index = stem.partition("-")
    if not dot or suffix != "wal" or not dash or len(sequence) != 16 or len(index) != 16:
        return None
    try:
        return int(sequence, 16), int(index, 16)
    except ValueError:
        return None


# ---- metadata and snapshot records


def encode_metadata(metadata: Metadata) -> bytes:
    return b"\x08" + encode(metadata.node_id) + b"\x10" + encode(metadata.cluster_id)


def decode_metadata(data: bytes) -> Metadata:
    numbers = _numbers(data)
    return Metadata(numbers.get(1, 0), numbers.get(2, 0))


def encode_snapshot_mark(index: int, term: int, conf_state: ConfState | None) -> bytes:
    """Returns the data of a WAL snapshot record. `conf_state` is required for every index but 0."""
    mark = b"\x08" + encode(index) + b"\x10" + encode(term)
    if conf_state is not None:
        mark += field_bytes(b"\x1a", raftpb.encode_conf_state(conf_state))
    return mark


def decode_snapshot_mark(data: bytes, *, old_too: bool = False) -> tuple[int, int]:
    """Returns the (index, term) of a WAL snapshot record.

    With `old_too`, the record may lack its Raft configuration, as it did before etcd 3.5.
    """
    numbers = _numbers(data)
    index, term = numbers.get(1, 0), numbers.get(2, 0)
    if not data or (index and not numbers.get(3) and not old_too):
        raise DecodeError("a snapshot without its configuration")
    return index, term


def _numbers(data: bytes) -> dict[int, int]:
    """Parses a small protobuf message into {field number: value}; non-varint fields give their byte size."""
    numbers: dict[int, int] = {}
    pos = 0
    try:
        while pos < len(data):
            tag, pos = read_varint(data, pos)
            if tag & 7 == 0 and tag >= 8:
                numbers[tag >> 3], pos = read_varint(data, pos)
            else:
                start, pos = pos, skip(data, pos, tag)
                numbers[tag >> 3] = pos - start
    except IndexError:
        raise DecodeError("cut short") from None
    return numbers


# ---- writing


class Encoder:
    """Encodes WAL records into frames and keeps the running checksum. `take` returns the encoded bytes."""

    __slots__ = ("_frames", "_taken", "crc")

    def __init__(self, crc: int = 0) -> None:
        self.crc = crc
        self._taken = crc
        self._frames: list[bytes] = []

    def take(self, *, marked: bool = False) -> bytes:
        """Returns the bytes encoded since the last call.

        With `marked`, they are preceded by a CRC record, which signals that everything earlier is durable.
        """
        frames, self._frames = self._frames, []
        if marked and frames:
            self._frame(b"\x08\x04\x10" + encode(self._taken))
            frames, self._frames = self._frames + frames, []
        self._taken = self.crc
        return b"".join(frames)

    def entries(self, entries: Iterable[Entry]) -> None:
        for entry in entries:
            self._add(b"\x08\x02\x10", raftpb.encode_entry(entry))

    def hard_state(self, state: HardState) -> None:
        """Encodes a record for Raft's hard state, unless the state is empty."""
        if state.term or state.vote or state.commit:
            self._add(b"\x08\x03\x10", raftpb.encode_hard_state(state))

    def snapshot(self, index: int, term: int, conf_state: ConfState | None) -> None:
        self._add(b"\x08\x05\x10", encode_snapshot_mark(index, term, conf_state))

    def metadata(self, metadata: Metadata) -> None:
        self._add(b"\x08\x01\x10", encode_metadata(metadata))

    def carry_crc(self) -> None:
        """Encodes the CRC record that starts a segment, which carries over the running checksum."""
        self._frame(b"\x08\x04\x10" + encode(self.crc))

    def _add(self, head: bytes, data: bytes) -> None:
        self.crc = crc = crc32c(self.crc, data)
        self._frame(b"".join((head, encode(crc), b"\x1a", encode(len(data)), data)))

    def _frame(self, record: bytes) -> None:
        size = len(record)
        pad = -size & 7
        self._frames += (_FRAME_HEAD.pack(size | _PAD_BITS[pad]), record, _PADDING[pad])


def first_segment(encoder: Encoder, metadata: Metadata) -> None:
    """Encodes the records that a new WAL begins with: CRC, metadata and an empty snapshot."""
    encoder.carry_crc()
    encoder.metadata(metadata)
    encoder.snapshot(0, 0, None)


def next_segment(encoder: Encoder, metadata: Metadata, state: HardState) -> None:
    """Encodes the records that each WAL segment after the first begins with: CRC, metadata, hard state."""
    encoder.carry_crc()
    encoder.metadata(metadata)
    encoder.hard_state(state)


# ---- reading


class TrimmedWalError(CorruptWalError):
    """Raised when the last WAL segment ends right after a record, without its preallocated zeros.

    A member that used storage format 1 briefly truncated the segment like this at each start.
    """


class SegmentReader:
    """Iterates over the records of one WAL segment.

    `crc` and `offset` are the running checksum and the position after the last good record. `last` says
    whether this is the log's last segment, the only one that may be torn. `full` is the size in bytes at
    which the writer starts a new segment.
    """

    __slots__ = ("_data", "_full", "_last", "crc", "offset")

    def __init__(self, data: bytes, crc: int, *, last: bool, full: int = 0) -> None:
        self._data = data
        self._last = last
        self._full = full
        self.crc = crc
        self.offset = 0

    def __iter__(self) -> Iterator[Record]:
        data = self._data
        total = len(data)
        while self.offset < total:
            start = self.offset + 8
            if start > total:
                raise self._bad("the file ends within a frame's length", start, 0, start)
            (head,) = _FRAME_HEAD.unpack_from(data, self.offset)
            if head == 0:
                self._check_end()
                return
            size = head & _LENGTH_MASK
            end = start + size + (head >> 56 & 7 if head >> 63 else 0)
            if end & 7:
                raise CorruptWalError(f"a frame with wrong padding at offset {self.offset}")
            if end > total:
                raise self._bad(f"the file ends within a record of {size} bytes", start, size, end)
            try:
                record = _record(data[start : start + size])
            except DecodeError as error:
                raise self._bad(f"no record ({error})", start, size, end) from None
            if record.type == RecordType.CRC:
                crc = self.crc or record.crc  # who starts in the middle of the log knows no checksum yet
            else:
                crc = crc32c(self.crc, record.data)
            if record.crc != crc:
                what = f"checksum {record.crc:08x} recorded, {crc:08x} computed"
                raise self._bad(what, start, size, end)
            self.crc = crc
            self.offset = end
            yield record
        if self._last and total < self._full:
            raise TrimmedWalError(f"the file is cut off at offset {total}")

    @property
    def leftovers(self) -> bool:
        """Whether there is anything but zeros behind the last good record."""
        return not is_zero(self._data, self.offset, len(self._data))

    def _check_end(self) -> None:
        """Raises CorruptWalError unless the zero frame length at `offset` can be the real end of the
        segment.
        """
        data, offset = self._data, self.offset
        stop = min(len(data), offset - offset % SECTOR_BYTES + SECTOR_BYTES)
        if not is_zero(data, offset, stop):
            raise CorruptWalError(f"a record without a length at offset {offset}")
        if not offset:
            raise CorruptWalError("the file has no beginning")
        if self._last and self._written_later():
            raise CorruptWalError(f"records are missing at offset {offset}")

    def _bad(self, what: str, start: int, size: int, end: int) -> WalError:
        """Returns the error for an unreadable record: TornWalError for a torn last write, else
        CorruptWalError.

        The record has `size` bytes from `start`, in a frame that ends at `end`.
        """
        data, total = self._data, len(self._data)
        # Only a write that makes a full segment longer can be torn by the end of the file.
        torn = total >= self._full if end > total else has_zero_sector(data, start, end)
        torn = torn and self._last and self.offset > 0 and _own_size(data, start) in (None, size)
        message = f"{what} at offset {self.offset}"
        if torn and not self._written_later():
            return TornWalError(message, self.offset)
        return CorruptWalError(message)

    def _written_later(self) -> bool:
        """Returns whether the WAL has a later write beyond the current read position.

        If so, the data at that position had been durable, so damage there is corruption and not a torn last
        write. The sign is a CRC record, with which a write begins when everything before it is durable.
        """
        data, at = self._data, self.offset
        if is_zero(data, at, len(data)):
            return False
        while (at := data.find(b"\x08\x04\x10", at + 1)) >= 0:
            (head,) = _FRAME_HEAD.unpack_from(data, at - 8)
            size = head & _LENGTH_MASK
            if not at & 7 and size <= 8 and head >> 56 == (0x80 | -size & 7 if size < 8 else 0):
                return True
        return False


def is_zero(data: bytes, start: int, stop: int) -> bool:
    return all(
        data[at : min(at + len(_ZEROS), stop)] == _ZEROS[: stop - at]
        for at in range(start, stop, len(_ZEROS))
    )


def has_zero_sector(data: bytes, start: int, end: int) -> bool:
    """Returns whether, for some 512-byte disk sector, its part of data[start:end] is all zeros."""
    while start < end:
        stop = min(end, start - start % SECTOR_BYTES + SECTOR_BYTES)
        if is_zero(data, start, stop):
            return True
        start = stop
    return False


def _own_size(data: bytes, start: int) -> int | None:
    """Returns the size of the record at `start` according to its own fields, or None if they are unreadable.

    Only sectors that reached the disk are read: that of the frame's length, and the next one if it is not all
    zeros.
    """
    boundary = start - 8 - (start - 8) % SECTOR_BYTES + SECTOR_BYTES
    if has_zero_sector(data, boundary, min(len(data), boundary + SECTOR_BYTES)):
        data = data[:boundary]
    try:
        if data[start] != 0x08 or data[start + 2] != 0x10:
            return None
        _, position = read_varint(data, start + 3)
        if data[start + 1] != RecordType.CRC:
            size, position = read_varint(data, position + 1)
            position += size
        return position - start
    except IndexError, DecodeError:
        return None


def _record(body: bytes) -> Record:
    try:
        if body[0] == 0x08 and body[1] < 0x80 and body[2] == 0x10:
            # As etcd and we write them: type, checksum, data.
            crc, pos = read_varint(body, 3)
            if pos < len(body) and body[pos] == 0x1A:
                size, pos = read_varint(body, pos + 1)
                if pos + size == len(body):
                    return Record(body[1], crc, body[pos:])
        return _any_record(body)
    except IndexError:
        raise DecodeError("cut short") from None


def _any_record(body: bytes) -> Record:
    kind = crc = 0
    data = b""
    pos = 0
    while pos < len(body):
        tag = body[pos]
        pos += 1
        if tag == 0x08:
            kind, pos = read_varint(body, pos)
        elif tag == 0x10:
            crc, pos = read_varint(body, pos)
        elif tag == 0x1A:
            data, pos = take(body, pos)
        else:
            tag, pos = read_varint(body, pos - 1)
            pos = skip(body, pos, tag)
    return Record(kind, crc & 0xFFFFFFFF, data)


@dataclass(slots=True)
class Replay:
    """Rebuilds the hard state and the entries after the snapshot (`index`, `term`) from WAL records.

    (0, 0) is the beginning of the log. Call `feed` with every record, starting at the segment that
    `first_needed` returns; then check `valid`.
    """

    index: int = 0
    term: int = 0
    metadata: Metadata | None = None
    hard_state: HardState = field(default_factory=HardState)
    entries: list[Entry] = field(default_factory=list)
    last_index: int = 0
    matched: bool = False
    previous_term: int = 0
    """The term of the log entry at the starting snapshot's `index`, or 0 if no such entry was read."""
    marks: dict[int, int] = field(default_factory=dict)
    """The term of each snapshot record after the starting snapshot, by the snapshot's index."""

    @property
    def valid(self) -> bool:
        """Whether the log has a record of the starting snapshot, and the hard state has committed its
        index.
        """
        return self.matched and self.index <= self.hard_state.commit

    def feed(self, record: Record) -> None:
        """Applies the next WAL record to the replayed state.

        Raises WalError if it contradicts earlier records, and DecodeError if it cannot be read.
        """
        kind = record.type
        if kind == RecordType.ENTRY:
            self._entry(raftpb.decode_entry(record.data))
        elif kind == RecordType.STATE:
            self._state(record.data)
        elif kind == RecordType.METADATA:
            metadata = decode_metadata(record.data)
            if self.metadata is not None and self.metadata != metadata:
                raise CorruptWalError(f"conflicting metadata: {self.metadata} and {metadata}")
            self.metadata = metadata
        elif kind == RecordType.SNAPSHOT:
            index, term = decode_snapshot_mark(record.data)
            self.last_index = max(self.last_index, index)
            if index == self.index and term == self.term:
                self.matched = True
                if self.previous_term != term:
                    self.entries.clear()
                    self.last_index = index
            elif index > self.index:
                self.marks[index] = term
        elif kind != RecordType.CRC:
            raise CorruptWalError(f"record of unknown type {kind}")

    def check(self) -> None:
        """Raises WalError if committed entries are missing, or the terms of the entries are inconsistent.

        Call it after all records have been fed, and only if the replay is `valid`.
        """
        commit, last = self.hard_state.commit, self.index + len(self.entries)
        if commit > last:
            raise CorruptWalError(f"entries up to {commit} are committed, and the log ends at {last}")
        if self.entries and self.entries[-1].term > self.hard_state.term + _MANY_TERMS:
            raise CorruptWalError(f"entry {last} has the impossible term {self.entries[-1].term}")
        for index, term in self.marks.items():
            if index <= commit and self.entries[index - self.index - 1].term != term:
                raise CorruptWalError(f"entry {index} is not that of the snapshot taken there")

    def _state(self, data: bytes) -> None:
        state = raftpb.decode_hard_state(data)
        if raftpb.encode_hard_state(state) != data or state.term < self.hard_state.term:
            raise CorruptWalError(f"{state} cannot follow {self.hard_state}")
        self.hard_state = state

    def _entry(self, entry: Entry) -> None:
        if not entry.index or not entry.term or (entry.type is EntryType.CONF_CHANGE and not entry.data):
            raise CorruptWalError(f"an impossible entry behind entry {self.last_index}")
        self.last_index = entry.index
        if entry.index <= self.index:
            self.entries.clear()
            self.previous_term = entry.term if entry.index == self.index else 0
            return
        keep = entry.index - self.index - 1
        if keep > len(self.entries):
            raise CorruptWalError(
                f"gap before entry {entry.index}: only {len(self.entries)} entries after {self.index}"
            )
        if entry.term < (self.entries[keep - 1].term if keep else self.previous_term):
            raise CorruptWalError(f"the terms of the log fall at entry {entry.index}")
        if keep < len(self.entries):
            del self.entries[keep:]
        self.entries.append(entry)


def first_needed(segments: list[tuple[int, int]], index: int) -> int | None:
    """Returns the position in `segments` of the WAL segment at which reading after `index` must start.

    `segments` holds (sequence, index) pairs in order. Returns None if all of them begin after `index`.
    """
    for position in range(len(segments) - 1, -1, -1):
        if segments[position][1] <= index:
            return position
    return None


def starting_point(snapshot: Snapshot | None) -> Replay:
    return Replay() if snapshot is None else Replay(snapshot.index, snapshot.term)

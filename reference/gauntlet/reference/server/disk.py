"""A member's write-ahead log, in `<data-dir>/member/wal`, and the `.snap` files beside the database, which
say from which index on the log is needed.

Rules (their sources: etcd 3.7, storage/wal and etcdserver/api/snap; fsync: Rebello et al.,
"Can Applications Recover from fsync Failures?", USENIX ATC 2020):

1. One process owns the directory: by flock, and, against etcd itself, by the lock etcd takes on the log.
2. A log appears whole or not at all: it is made in `wal.tmp`, synced, renamed, and the parent synced.
3. A batch is one write and one fdatasync.
4. After any failed write or sync all later operations fail too. A sync is never repeated, because the kernel
   may have dropped the dirty pages and would then report success for data that is lost.
5. A snapshot file is written beside its place, synced, renamed, its directory synced, and only then marked
   in the log. A file without its mark is ignored, a broken one is renamed `*.broken`, and the next older
   one is used.
6. A segment that has reached its size is cut: truncated and synced, the next one made whole under another
   name and renamed. At no instant is the log without its newest synced record.
7. A write that was torn is cut off (a copy of the file is kept as `*.broken`); after any other damage the
   member does not start: the log is the only copy of what was acknowledged since the last snapshot.
   formats/wal.py says how the two are told apart, docs/node/recovery.md what an operator can do.
8. Released segments are removed without a sync, so a power loss may bring back any of them. What precedes a
   gap is therefore no part of the log, as long as a snapshot reaches what follows it.
9. `read` changes nothing. Repairs wait for `resume`, when nothing can refuse the start any more.
"""

from __future__ import annotations

import itertools
import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import PurePath

from gauntlet.reference.formats import snapshot as snapfile
from gauntlet.reference.formats import wal
from gauntlet.reference.formats.varint import DecodeError
from gauntlet.reference.formats.version import format_of
from gauntlet.reference.ports import DiskFailedError, Recovered
from gauntlet.reference.raft.types import Entry, HardState, Snapshot
from gauntlet.reference.server.host import Files
from gauntlet.reference.server.metrics.tally import DiskTally

log = logging.getLogger(__name__)

WAY_OUT = '(replace the member, or restore from its database: see "Recover a member" in the manual)'


class DataDirError(Exception):
    """The data directory cannot be used. The message is one clear line."""


class DataDirLockedError(DataDirError):
    """Another process uses the directory."""


class WrongOwnerError(DataDirError):
    """The directory belongs to another member or another cluster."""


class CorruptDataError(DataDirError):
    """The contents of the data directory are damaged or inconsistent."""


def wal_directory(data_dir: PurePath | str, wal_dir: PurePath | str | None) -> PurePath:
    """Returns the WAL's directory: --wal-dir if given, else `member/wal` below --data-dir."""
    return PurePath(wal_dir) if wal_dir else PurePath(data_dir, "member", "wal")


def _after_last_gap(segments: list[tuple[int, int]]) -> list[tuple[int, int]]:
    first = 0
    for position, ((before, _), (after, _)) in enumerate(itertools.pairwise(segments), 1):
        if after != before + 1:
            first = position
    return segments[first:]


def segments_in(files: Files, directory: PurePath) -> list[tuple[int, int]]:
    """Returns the (sequence number, first index) of each WAL segment in `directory`, in order.

    The list is empty if no member has used the directory.
    """
    try:
        names = files.listdir(directory)
    except FileNotFoundError:
        return []
    return sorted(parsed for name in names if (parsed := wal.parse_segment_name(name)) is not None)


class FileDisk:
    """The write-ahead log and snapshot files of one member.

    First call `load` if `has_log` is true, and `create` otherwise. storage.py then passes the driver's write
    requests to it.

    `sync=False` skips every fsync (etcd's --unsafe-no-fsync). `max_wals` and `max_snapshots` limit the files
    kept once they are released; 0 keeps all. `clock` times the disk operations.
    """

    def __init__(
        self,
        files: Files,
        clock: Callable[[], float],
        data_dir: PurePath | str,
        *,
        wal_dir: PurePath | str | None = None,
        segment_bytes: int,
        max_wals: int = 5,
        max_snapshots: int = 5,
        sync: bool = True,
    ) -> None:
        """Creates the data directory if it is missing, and locks it.

        Raises DataDirLockedError if another process holds the lock, and DataDirError if it cannot be created.
        """
        self._files = files
        self._clock = clock
        self.data_dir = PurePath(data_dir)
        self.snap_dir = self.data_dir / "member" / "snap"
        self.wal_dir = wal_directory(data_dir, wal_dir)
        self._segment_bytes = segment_bytes
        self._max_wals = max_wals
        self._max_snapshots = max_snapshots
        self._sync = sync
        self.tally = DiskTally()
        self._failed: str | None = None
        self._fd = -1
        self._wal_dir_fd = -1
        self._offset = 0
        self._durable = False  # everything written so far
        self._encoder = wal.Encoder()
        self._metadata = wal.Metadata()
        self._hard_state = HardState()
        self._last_index = 0
        self._segments: list[tuple[int, int]] = []
        self._released = 0
        self._made: list[PurePath] = []  # directories, outermost first
        self._broken: set[str] = set()  # names of snapshot files
        self._torn: wal.TornWalError | None = None
        self._leftovers = False  # behind the last whole record
        self._lock_fd = self._claim()

    # ---- opening

    def _claim(self) -> int:
        try:
            self._make_directory(self.snap_dir)
            fd = self._files.open_directory(self.data_dir)
        except OSError as error:
            raise DataDirError(f"cannot use data directory {self.data_dir}: {error.strerror}") from error
        try:
            self._files.lock(fd)
        except BlockingIOError:
            self._files.close(fd)
            raise DataDirLockedError(f"data directory {self.data_dir} is used by another process") from None
        return fd

    def _make_directory(self, directory: PurePath) -> None:
        """Creates `directory` and any missing parents."""
        try:
            self._files.mkdir(directory)
        except FileExistsError:
            return
        except FileNotFoundError:
            self._make_directory(directory.parent)
            self._files.mkdir(directory)
        self._made.append(directory)
        self._sync_dir(directory.parent)

    @property
    def has_log(self) -> bool:
        """Whether the WAL directory holds a log, which means that a member has run here before."""
        return bool(segments_in(self._files, self.wal_dir))

    def check_unused(self) -> None:
        """Raises DataDirError if the data directory already holds a member's log or snapshots."""
        if self.has_log:
            raise DataDirError(f"data directory {self.data_dir} already holds a member")
        if self._snapshot_names():
            raise CorruptDataError(f"{self.snap_dir} has snapshots of a member, and {self.wal_dir} no log")

    def create(
        self,
        node_id: int,
        cluster_id: int,
        hard_state: HardState | None = None,
        entries: Sequence[Entry] = (),
    ) -> None:
        """Creates the WAL of a new member atomically, with the given hard state and entries."""
        self.check_unused()
        with self._fatal("create the log"):
            self._metadata = wal.Metadata(node_id, cluster_id)
            making = self.wal_dir.with_name(self.wal_dir.name + ".tmp")
            self._remove_unfinished(making)
            self._make_directory(making)
            self._encoder = wal.Encoder()
            wal.first_segment(self._encoder, self._metadata)
            self._record(hard_state, entries)
            self._start_segment(making / wal.segment_name(0, 0))
            self._sync_dir(making)
            self._files.rename(making, self.wal_dir)
            self._sync_dir(self.wal_dir.parent)
            # Those above may be new as well, made by us, by an earlier life or by somebody else. Without them
            # the power could take the log, and the others would not let this member begin anew.
            for directory in (self.snap_dir.parent, self.data_dir, self.data_dir.parent):
                self._sync_dir(directory)
            self._segments = [(0, 0)]
            self._wal_dir_fd = self._files.open_directory(self.wal_dir)

    def _close_log(self) -> None:
        for fd in (self._fd, self._wal_dir_fd):
            if fd >= 0:
                self._files.close(fd)
        self._fd = self._wal_dir_fd = -1

    def load(self, *, node_id: int | None = None, cluster_id: int | None = None) -> Recovered:
        """Reads the newest usable snapshot and the log after it, then repairs the log and readies it for
        writes.
        """
        recovered = self.read(node_id=node_id, cluster_id=cluster_id)
        self.resume()
        return recovered

    def read(
        self, *, node_id: int | None = None, cluster_id: int | None = None, format_1: bool = False
    ) -> Recovered:
        """Reads the newest usable snapshot and the log after it.

        Raises WrongOwnerError if a given id is not the directory's, CorruptDataError for any damage other
        than a torn tail, and NewerFormatError for the files of a later release. A log of `format_1` does not
        show whether records after its end were lost, so any end but the usual one counts as torn: it gets a
        warning, and a copy is kept.
        """
        with self._fatal("read the log"):
            self._close_log()
            self._broken, self._torn = set(), None
            present = segments_in(self._files, self.wal_dir)
            if not present:
                raise CorruptDataError(f"{self.wal_dir}: no log")
            self._segments = _after_last_gap(present)
            self._fd = self._files.open(self.wal_dir / wal.segment_name(*self._segments[-1]))
            self._lock_against_etcd()
            snapshot, replay, reader = self._newest(format_1)
            if replay.metadata is None:
                raise CorruptDataError(f"{self.wal_dir}: the log does not say whose it is")
            self._check_owner(replay.metadata, node_id, cluster_id)
            self._stand_at_end(replay, reader)
            if format_1 and self._leftovers and self._torn is None:
                self._torn = wal.TornWalError(f"data follows the end at offset {self._offset}", self._offset)
        owner = replay.metadata
        return Recovered(owner.node_id, owner.cluster_id, replay.hard_state, snapshot, replay.entries)

    def resume(self) -> None:
        """Repairs the damage that `read` found, and makes the log ready for appends."""
        with self._fatal("read the log"):
            self._remove_leftovers()
            for name in sorted(self._broken):
                self._files.rename(self.snap_dir / name, self.snap_dir / f"{name}.broken")
            if self._torn is not None:
                self._keep_torn(self.wal_dir / wal.segment_name(*self._segments[-1]), self._torn)
            self._prepare_end()
            for segment in segments_in(self._files, self.wal_dir)[: -len(self._segments)]:
                self._files.unlink(self.wal_dir / wal.segment_name(*segment))

    def _remove_leftovers(self) -> None:
        for directory in (self.wal_dir, self.snap_dir):
            for name in self._files.listdir(directory):
                if name.endswith(".tmp"):
                    self._files.unlink(directory / name)

    def _newest(self, format_1: bool) -> tuple[Snapshot | None, wal.Replay, wal.SegmentReader]:
        # None is the empty state that the log itself begins from.
        for snapshot in itertools.chain(self.snapshots(), [None]):
            replay = wal.starting_point(snapshot)
            position = wal.first_needed(self._segments, replay.index)
            if position is None:
                continue
            reader = self._replay(replay, position, format_1)
            if replay.valid:
                try:
                    replay.check()
                except wal.WalError as error:
                    raise CorruptDataError(f"corrupt log: {self.wal_dir}: {error} {WAY_OUT}") from error
                return snapshot, replay, reader
        number, index = self._segments[0]
        missing = f"log segment {number - 1:016x} is missing: " if number else ""
        raise CorruptDataError(
            f"{self.data_dir}: {missing}the log begins at index {index}, and no snapshot reaches it"
        )

    def snapshots(self) -> Iterator[Snapshot]:
        """Yields the readable snapshots, newest first. Raises NewerFormatError for one of a later release."""
        for name in self._snapshot_names():
            path = self.snap_dir / name
            try:
                snapshot = snapfile.decode_snapshot_file(self._files.read(path))
            except snapfile.BrokenSnapshotError as error:
                log.warning("snapshot %s is broken (%s), using an older one", path, error)
                self._broken.add(name)
                continue
            format_of(path, snapshot.data)
            yield snapshot

    def _snapshot_names(self) -> list[str]:
        names = self._files.listdir(self.snap_dir)
        return sorted(filter(snapfile.parse_snapshot_name, names), reverse=True)

    def _replay(self, replay: wal.Replay, position: int, format_1: bool) -> wal.SegmentReader:
        """Reads the WAL's segment files from the one at index `position` on, and feeds their records to
        `replay`. Returns the last segment's reader, at the log's end.

        `format_1` means that the log has the old storage format, in which a last segment without its
        preallocated zeros counts as a torn write instead of corruption.
        """
        crc = 0
        segments = self._segments[position:]
        for segment in segments:
            path = self.wal_dir / wal.segment_name(*segment)
            content = self._files.read(path)
            last = segment == segments[-1]
            reader = wal.SegmentReader(content, crc, last=last, full=self._segment_bytes)
            try:
                for record in reader:
                    replay.feed(record)
            except wal.TornWalError as torn:
                self._torn = wal.TornWalError(str(torn), torn.offset)  # its traceback holds the segment
            except (wal.CorruptWalError, DecodeError) as error:
                if not (format_1 and isinstance(error, wal.TrimmedWalError)):
                    raise CorruptDataError(f"corrupt log: {path}: {error} {WAY_OUT}") from error
                self._torn = wal.TornWalError(str(error), reader.offset)
            crc = reader.crc
        return reader

    def _keep_torn(self, path: PurePath, torn: wal.TornWalError) -> None:
        log.warning("cutting off a torn write: %s: %s", path, torn)
        copy = self._files.open(path.with_name(path.name + ".broken"), create=True)
        try:
            self._write_all(copy, self._files.read(path), 0)
        finally:
            self._files.close(copy)

    def _check_owner(self, owner: wal.Metadata, node_id: int | None, cluster_id: int | None) -> None:
        for what, ours, theirs in (
            ("cluster", cluster_id, owner.cluster_id),
            ("member", node_id, owner.node_id),
        ):
            if ours is not None and ours != theirs:
                raise WrongOwnerError(
                    f"data directory {self.data_dir} belongs to {what} {theirs:x}, not to {what} {ours:x}"
                )

    def _stand_at_end(self, replay: wal.Replay, reader: wal.SegmentReader) -> None:
        assert replay.metadata is not None
        self._metadata = replay.metadata
        last = replay.hard_state
        self._hard_state = HardState(last.term, last.vote, last.commit)
        self._last_index = replay.last_index
        self._encoder = wal.Encoder(reader.crc)
        self._offset = reader.offset
        self._leftovers = reader.leftovers

    def _prepare_end(self) -> None:
        self._wal_dir_fd = self._files.open_directory(self.wal_dir)
        if self._leftovers:
            # Pieces of a write that never became durable. If they stayed, a later frame that ends just before
            # one of them would seem to be followed by it. First the log gets its end, the zeros up to the
            # next sector: the power may go between any two of these steps.
            end = bytes(wal.SECTOR_BYTES - self._offset % wal.SECTOR_BYTES)
            self._write_all(self._fd, end, self._offset)
            self._files.fdatasync(self._fd)
            self._files.ftruncate(self._fd, self._offset + len(end))
        self._files.allocate(self._fd, self._segment_bytes)
        if self._sync:
            self._files.fsync(self._fd)
        self._durable = self._sync

    # ---- writing

    def save(self, hard_state: HardState | None, entries: Sequence[Entry], sync: bool) -> None:
        with self._fatal("write the log"):
            self._record(hard_state, entries)
            self._append(sync)
            if self._offset >= self._segment_bytes:
                self._cut()

    def save_snapshot(
        self, snapshot: Snapshot, hard_state: HardState | None = None, entries: Sequence[Entry] = ()
    ) -> None:
        """Writes the snapshot file, and then records the snapshot in the WAL.

        `hard_state` and `entries` are appended in the same write, as in `ports.Write`.
        """
        if not snapshot.index:
            raise ValueError("the empty snapshot is never saved")
        self.write_snapshot_file(snapshot)
        with self._fatal("save a snapshot"):
            self._encoder.snapshot(snapshot.index, snapshot.term, snapshot.conf_state)
            self._last_index = max(self._last_index, snapshot.index)
            self._record(hard_state or self._raised(snapshot), entries)
            self._append(sync=True)

    def write_snapshot_file(self, snapshot: Snapshot) -> None:
        """Creates or replaces the snapshot's `.snap` file, atomically and durably."""
        with self._fatal("save a snapshot"):
            began = self._clock()
            content = snapfile.encode_snapshot_file(snapshot)
            written = self._clock()
            self.tally.snapshot_encode.observe(written - began)
            name = snapfile.snapshot_name(snapshot.term, snapshot.index)
            making = self.snap_dir / (name + ".tmp")
            fd = self._files.open(making, create=True)
            try:
                self._write_all(fd, content, 0)
                if self._sync:
                    self._files.fsync(fd)
            finally:
                self._files.close(fd)
            self.tally.snapshot_fsync.observe(self._clock() - written)
            self._files.rename(making, self.snap_dir / name)
            self._sync_dir(self.snap_dir)
            self.tally.snapshot_save.observe(self._clock() - began)

    def _raised(self, snapshot: Snapshot) -> HardState | None:
        """Returns a hard state that commits up to the snapshot's index, or None if the last one already
        does.
        """
        last = self._hard_state
        if last.commit >= snapshot.index:
            return None
        term = max(last.term, snapshot.term)
        return HardState(term, last.vote if term == last.term else 0, snapshot.index)

    def _record(self, hard_state: HardState | None, entries: Sequence[Entry]) -> None:
        """Encodes `entries` and then `hard_state` for the next write to the WAL.

        A hard state must never be on disk before the entries that it commits.
        """
        if entries:
            self._encoder.entries(entries)
            self._last_index = entries[-1].index
        if hard_state is not None:
            self._encoder.hard_state(hard_state)
            # A copy, because the caller may change its object and the next segment begins with this one.
            self._hard_state = HardState(hard_state.term, hard_state.vote, hard_state.commit)

    def _append(self, sync: bool) -> None:
        frames = self._encoder.take(marked=self._durable)
        if frames:
            self._durable = False
            began = self._clock()
            self._write_all(self._fd, frames, self._offset)
            self._offset += len(frames)
            self.tally.write.observe(self._clock() - began)
            self.tally.written_bytes += len(frames)
        if sync and self._sync:
            began = self._clock()
            self._files.fdatasync(self._fd)
            self._durable = True
            self.tally.fsync.observe(self._clock() - began)

    def _cut(self) -> None:
        self._files.ftruncate(self._fd, self._offset)
        if self._sync:
            self._files.fsync(self._fd)
        full, self._fd = self._fd, -1
        self._files.close(full)
        segment = (self._segments[-1][0] + 1, self._last_index + 1)
        making = self.wal_dir / "0.tmp"
        wal.next_segment(self._encoder, self._metadata, self._hard_state)
        self._start_segment(making)
        self._files.rename(making, self.wal_dir / wal.segment_name(*segment))
        if self._sync:
            self._files.fsync(self._wal_dir_fd)
        self._segments.append(segment)

    def _start_segment(self, path: PurePath) -> None:
        """Creates a preallocated WAL segment with the encoder's pending records, and makes it the current
        one.
        """
        self._fd = self._files.open(path, create=True)
        self._lock_against_etcd()
        # Zeros, so that fdatasync need not write the file's size each time.
        self._files.allocate(self._fd, self._segment_bytes)
        self._offset = 0
        frames = self._encoder.take()
        self._write_all(self._fd, frames, 0)
        self._offset = len(frames)
        if self._sync:
            self._files.fsync(self._fd)
        self._durable = self._sync

    def _lock_against_etcd(self) -> None:
        try:
            self._files.lock(self._fd)
        except BlockingIOError:
            raise DataDirLockedError(f"the log in {self.wal_dir} is used by another process") from None

    # ---- letting go

    def release(self, index: int) -> None:
        """Deletes the oldest WAL segments and snapshot files beyond `max_wals` and `max_snapshots`.

        It keeps the segments that a restart from the log index `index` needs.
        """
        with self._fatal("delete old files"):
            position = wal.first_needed(self._segments, index)
            if position is not None:
                self._released = max(self._released, self._segments[position][0])
            while self._max_wals and len(self._segments) > self._max_wals:
                if self._segments[0][0] >= self._released:
                    break
                self._files.unlink(self.wal_dir / wal.segment_name(*self._segments[0]))
                del self._segments[0]
            if self._max_snapshots:
                for name in self._snapshot_names()[self._max_snapshots :]:
                    self._files.unlink(self.snap_dir / name)

    def close(self) -> None:
        """Syncs what was written and unlocks the data directory. After a disk failure, it skips the sync."""
        if self._lock_fd < 0:
            return
        try:
            if self._fd >= 0 and self._sync and self._failed is None:
                with self._fatal("sync the log"):
                    self._files.fdatasync(self._fd)
        finally:
            self._close_log()
            self._files.close(self._lock_fd)
            self._lock_fd = -1

    def abandon(self) -> None:
        """Closes the log after a failed startup, and removes the directories created for it if they are
        empty.
        """
        try:
            for directory in reversed(self._made):
                with suppress(OSError):
                    self._files.rmdir(directory)
        finally:
            self.close()

    # ---- shared

    def _write_all(self, fd: int, data: bytes, offset: int) -> None:
        """Writes all of `data` at `offset`: with one pwrite, or with more after a short write."""
        written = self._files.pwrite(fd, data, offset)
        while written < len(data):
            written += self._files.pwrite(fd, memoryview(data)[written:], offset + written)

    def _sync_dir(self, directory: PurePath) -> None:
        if not self._sync:
            return
        try:
            fd = self._files.open_directory(directory)
        except PermissionError:
            # Only one above the data directory: whoever may not read it cannot sync it.
            log.warning("cannot sync the directory %s: it may not be read", directory)
            return
        try:
            self._files.fsync(fd)
        finally:
            self._files.close(fd)

    def _remove_unfinished(self, directory: PurePath) -> None:
        """Deletes a directory and its files, if an earlier process left it behind half-created."""
        try:
            names = self._files.listdir(directory)
        except FileNotFoundError:
            return
        for name in names:
            self._files.unlink(directory / name)
        self._files.rmdir(directory)

    @contextmanager
    def _fatal(self, doing: str) -> Iterator[None]:
        """Converts an OSError in the block to DiskFailedError, and makes all later operations raise that
        too.
        """
        if self._failed is not None:
            raise DiskFailedError(self._failed)
        try:
            yield
        except OSError as error:
            where = error.filename or self.wal_dir
            self._failed = f"cannot {doing}: {where}: {error.strerror or error}"
            raise DiskFailedError(self._failed) from error

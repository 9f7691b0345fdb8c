"""Opens the input of a `gauntlet utl` command as a database in storage format 2, without modifying it.

Format 1 is converted into a temporary file. A data directory of format 1 has no database, so its
`member/snap/db` stands for the newest snapshot with the log applied to it.
"""

from __future__ import annotations

from pathlib import Path
from tempfile import NamedTemporaryFile

from gauntlet.reference.apply import StateMachine
from gauntlet.reference.backend import CONSISTENT_INDEX, KEY, MEMBERS, MemoryBackend
from gauntlet.reference.formats import store_dump
from gauntlet.reference.formats.bolt.pages import PAGE_BYTES, CorruptFileError
from gauntlet.reference.formats.bolt.reader import Reader
from gauntlet.reference.formats.snapshot import parse_snapshot_name
from gauntlet.reference.formats.version import HEAD_BYTES, format_of
from gauntlet.reference.mvcc.store import Store
from gauntlet.reference.raft.types import EntryType, Snapshot
from gauntlet.reference.reconfigure import decode_change, single_changes
from gauntlet.reference.request import decode_request
from gauntlet.reference.server.config import UNLIMITED_QUOTA
from gauntlet.reference.server.database import check_format, read_meta
from gauntlet.reference.server.migration import convert_store, holds_store
from gauntlet.reference.utl.file import DatabaseFile, UtlError
from gauntlet.reference.utl.log_reader import Log, read_member


def open_database(path: Path, patience: float) -> DatabaseFile:
    """Opens a database or snapshot for reading, waiting up to `patience` seconds for its lock (0: forever).

    Data in Gauntlet's older storage format 1 is first converted into a temporary file. Raises UtlError,
    CorruptFileError or NewerFormatError.
    """
    data_dir = unmigrated_directory(path, patience)
    if data_dir is not None:
        with DatabaseFile(data_dir, patience):  # a running member locks the directory
            return _temporary(_replay(*_read_directory(data_dir)))
    if file_format(path) == 1:
        return _temporary(convert_store(store_dump.decode(path.read_bytes())))
    with DatabaseFile(path, patience) as file:
        check_format(path, file.read)
    return DatabaseFile(path, patience)


def file_format(path: Path) -> int:
    """Returns the storage format version of a file. Raises NewerFormatError if the format is too new."""
    with path.open("rb") as file:
        return format_of(path, file.read(HEAD_BYTES))


def unmigrated_directory(path: Path, patience: float, wal_dir: str = "") -> Path | None:
    """Returns the data directory whose `member/snap/db` is `path`, if it is still in Gauntlet's older storage
    format 1, and otherwise None.

    Such a directory has its state only in `.snap` files and the log. `patience` is the seconds to wait for
    the file's lock. Raises NewerFormatError if a file's format is too new.
    """
    path = path.resolve()
    if path.parts[-3:] != ("member", "snap", "db"):
        return None
    snapshots = {each: at[1] for each in path.parent.glob("*") if (at := parse_snapshot_name(each.name))}
    newest = max((index for each, index in snapshots.items() if file_format(each) == 1), default=0)
    if not newest and (snapshots or not Path(wal_dir or path.parents[1] / "wal").is_dir()):
        return None
    if not path.exists():
        return path.parents[2]
    with DatabaseFile(path, patience) as file:
        try:
            reader = Reader(file.read)
        except CorruptFileError:
            return None
        index = int.from_bytes(read_meta(reader).get(CONSISTENT_INDEX, b""))
        if not (0 < index <= newest or is_blank(reader)):
            return None
        check_format(path, file.read)
    return path.parents[2]


def is_blank(reader: Reader) -> bool:
    """Returns whether the database is unused, meaning that no entry was ever applied to it.

    The database of a cluster without keys is not blank, because it lists the members.
    """
    used = any(any(reader.pairs(name)) for name in (KEY, MEMBERS) if name in reader.buckets)
    return not (used or any(read_meta(reader).get(CONSISTENT_INDEX, b"")) or reader.damage)


def store_at(snapshot: Snapshot | None) -> MemoryBackend:
    """Returns the store contained in a snapshot of storage format 1, or an empty store for None.

    The log of an unmigrated data directory continues from this state.
    """
    if snapshot is None:
        return MemoryBackend()
    if not holds_store(snapshot):
        raise UtlError(f"the database lacks the state of the snapshot at index {snapshot.index}")
    return convert_store(store_dump.decode(snapshot.data))


def _read_directory(data_dir: Path) -> tuple[Snapshot | None, Log]:
    try:
        return read_member(str(data_dir), "", strict=True)
    except (UtlError, FileNotFoundError) as error:
        raise UtlError(
            f"{data_dir} keeps its state in the log and in .snap files (format 1): {error}\n"
            "Start the member once, with its --wal-dir if it has one: it repairs what can be repaired. If it "
            "refuses, name the newest .snap file that is intact instead, which lacks the writes after it."
        ) from None


def _replay(snapshot: Snapshot | None, log: Log) -> MemoryBackend:
    """Applies the committed entries of `log` to `snapshot`, as a member with default flags would.

    Returns the resulting store.
    """
    store = Store(store_at(snapshot))
    machine = StateMachine(store, cluster_id=0, min_lease_ttl=2, quota_bytes=UNLIMITED_QUOTA)
    for entry in log.entries:
        if entry.index > log.hard_state.commit:
            # What an only voter has logged is committed, and may have been acknowledged.
            voters = [member.id for member in machine.cluster.members() if not member.is_learner]
            if voters != [log.metadata.node_id]:
                break
        if entry.type is not EntryType.NORMAL:
            machine.apply_conf_change(entry.index, entry.term, *single_changes(decode_change(entry)))
        elif entry.data:
            machine.apply(entry.index, entry.term, decode_request(entry.data), 0.0)
        else:
            machine.skip(entry.index, entry.term)
    while store.compactions:
        machine.compact_some()
    machine.commit()
    return MemoryBackend(machine.backend.view())


def _temporary(backend: MemoryBackend) -> DatabaseFile:
    """Writes `backend` to an anonymous temporary database file, which disappears when it is closed."""
    with NamedTemporaryFile(prefix="gauntlet-utl-") as named:
        file = DatabaseFile(Path(named.name), 0, write=True)
    file.fill(PAGE_BYTES, backend.pairs())
    return file

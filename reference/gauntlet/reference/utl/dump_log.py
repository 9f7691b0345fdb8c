"""Prints a member's log, as etcd-dump-logs does."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path

from gauntlet.api.go_text import message_text
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.api.messages import raftpb as raft_messages
from gauntlet.reference.apply import encode_conf_state
from gauntlet.reference.formats import raftpb, wal
from gauntlet.reference.formats import snapshot as snapfile
from gauntlet.reference.formats.version import format_of
from gauntlet.reference.raft.types import Entry, EntryType
from gauntlet.reference.utl.file import UtlError
from gauntlet.reference.utl.log_reader import read_log, records
from google.protobuf.message import DecodeError as NoMessage

_CHANGE = "ConfigChange"
_REQUEST = "InternalRaftRequest"
# Names of entry types, and the field of the request that each stands for.
_FIELDS = {
    "IRRRange": "range",
    "IRRPut": "put",
    "IRRDeleteRange": "delete_range",
    "IRRTxn": "txn",
    "IRRCompaction": "compaction",
    "IRRLeaseGrant": "lease_grant",
    "IRRLeaseRevoke": "lease_revoke",
    "IRRLeaseCheckpoint": "lease_checkpoint",
}
_HIDDEN = "<value removed>"
ENTRY_TYPES = (_CHANGE, "Normal", "Request", _REQUEST, *_FIELDS)


def dump_log(
    data_dir: Path,
    *,
    wal_dir: Path | None,
    start_snap: str,
    start_index: int | None,
    end_index: int | None,
    entry_type: str,
) -> None:
    """Prints a member's Raft log entries: those after the newest snapshot, or those from `start_index` on."""
    if start_snap and start_index is not None:
        raise UtlError("start-snap and start-index flags cannot be used together.")
    wanted = entry_type.split(",")
    if unknown := [name for name in wanted if name not in ENTRY_TYPES]:
        raise UtlError(f"{', '.join(unknown)} is no entry type; there are {', '.join(ENTRY_TYPES)}")
    if start_index is None:
        start = _show_snapshot(data_dir / "member" / "snap", start_snap) + 1
        print("Start dumping log entries from snapshot.")
    else:
        start = start_index
        print(f"Start dumping log entries from index {start}.")
    log = read_log(wal_dir or data_dir / "member" / "wal")
    state = log.hard_state
    print(f"WAL metadata:\nnodeID={log.metadata.node_id:x} clusterID={log.metadata.cluster_id:x}", end=" ")
    print(f"term={state.term} commitIndex={state.commit} vote={state.vote:x}")
    entries = [entry for entry in log.after(start - 1) if end_index is None or entry.index < end_index]
    print(f"WAL entries: {len(entries)}")
    if entries:
        print(f"lastIndex={entries[-1].index}")
    print("term\t     index\ttype\tdata")
    count = 0
    for entry in entries:
        if any(_is(entry, name) for name in wanted):
            count += 1
            print(f"{entry.term:4}\t{entry.index:10}\t{_describe(entry)}")
    print(f"\nEntry types ({entry_type}) count is : {count}")
    if log.problem:
        raise UtlError(log.problem)


def _show_snapshot(directory: Path, name: str) -> int:
    """Prints the metadata of the snapshot file `name`, or of the newest intact one if `name` is empty.

    Returns the snapshot's index, after which the log continues, or 0 if there is no snapshot.
    """
    names = [name] if name else sorted(filter(snapfile.parse_snapshot_name, _names(directory)), reverse=True)
    for each in names:
        try:
            snapshot = snapfile.decode_snapshot_file((directory / each).read_bytes())
        except snapfile.BrokenSnapshotError as error:
            print(f"{each} is broken: {error}", file=sys.stderr)
            continue
        format_of(directory / each, snapshot.data)
        nodes = " ".join(f"{voter:x}" for voter in snapshot.conf_state.voters)
        print(f"Snapshot:\nterm={snapshot.term} index={snapshot.index} nodes=[{nodes}]", end=" ")
        print(f"confstate={encode_conf_state(snapshot.conf_state).decode()}")
        return snapshot.index
    print("Snapshot:\nempty")
    return 0


def _names(directory: Path) -> list[str]:
    return [path.name for path in directory.iterdir()] if directory.is_dir() else []


def _is(entry: Entry, kind: str) -> bool:
    if entry.type is not EntryType.NORMAL:
        return kind == _CHANGE and entry.type is EntryType.CONF_CHANGE
    if kind == "Normal":
        return True
    request = _request(entry)
    if request is None:
        return kind == "Request"
    return kind == _REQUEST or any(field.name == _FIELDS.get(kind) for field, _ in request.ListFields())


def _request(entry: Entry) -> pb.InternalRaftRequest | None:
    try:
        return pb.InternalRaftRequest.FromString(entry.data)
    except NoMessage:
        return None


def _describe(entry: Entry) -> str:
    if entry.type is not EntryType.NORMAL:
        try:
            change = raft_messages.ConfChange.FromString(entry.data)
        except NoMessage:
            return "conf\t???"
        return f"conf\tmethod={raft_messages.ConfChangeType.Name(change.type)} id={change.node_id:x}"
    request = _request(entry)
    if request is None:
        return "norm\t???"
    if request.auth_user_change_password.password:
        request.auth_user_change_password.password = _HIDDEN
    return f"norm\t{message_text(request)}"


def dump_records(directory: Path, start_index: int | None) -> None:
    """Prints every WAL record in file order, including entries that later records overwrite."""
    start = start_index or 0
    show: dict[int, Callable[[bytes], str]] = {
        wal.RecordType.METADATA: _metadata,
        wal.RecordType.ENTRY: lambda data: _entry(data, start),
        wal.RecordType.STATE: lambda data: _state(data, start),
        wal.RecordType.SNAPSHOT: lambda data: _mark(data, start),
    }
    for record in records(directory):
        if record.type == wal.RecordType.CRC:
            print(f"CRC: {record.crc}")
        elif record.type in show:
            if line := show[record.type](record.data):
                print(line)
        else:
            print(f"Unexpected WAL log type: {record.type}", file=sys.stderr)
    print("EOF: All entries were processed.")


def _metadata(data: bytes) -> str:
    owner = wal.decode_metadata(data)
    return f"Metadata: NodeID:{owner.node_id} ClusterID:{owner.cluster_id}"


def _entry(data: bytes, start: int) -> str:
    entry = raftpb.decode_entry(data)
    if entry.index < start:
        return ""
    kind = "" if entry.type is EntryType.NORMAL else f" Type:{_ENTRY_NAMES[entry.type]}"
    content = f' Data:"{_octal(entry.data)}" ' if entry.data else ""
    return f"Entry: Term:{entry.term} Index:{entry.index}{kind}{content}"


def _state(data: bytes, start: int) -> str:
    state = raftpb.decode_hard_state(data)
    line = f"HardState: term:{state.term} vote:{state.vote} commit:{state.commit}"
    return line if state.commit >= start else ""


def _mark(data: bytes, start: int) -> str:
    index, term = wal.decode_snapshot_mark(data)
    return f"Snapshot: index:{index} term:{term}" if index >= start else ""


_ENTRY_NAMES = {EntryType.CONF_CHANGE: "EntryConfChange", EntryType.CONF_CHANGE_V2: "EntryConfChangeV2"}
_ESCAPES = {10: "\\n", 13: "\\r", 9: "\\t", 34: '\\"', 92: "\\\\"}


def _octal(data: bytes) -> str:
    return "".join(
        _ESCAPES.get(byte) or (chr(byte) if 32 <= byte < 127 else f"\\{byte:03o}") for byte in data
    )

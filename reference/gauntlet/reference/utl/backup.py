"""Copies a member's data directory under a new cluster ID, so that the copy cannot disturb the old
cluster.
"""

from __future__ import annotations

import secrets
import time
from pathlib import Path

from gauntlet.reference.formats.bolt.pages import PAGE_BYTES
from gauntlet.reference.raft.types import HardState
from gauntlet.reference.server.config import SEGMENT_BYTES
from gauntlet.reference.server.disk import FileDisk
from gauntlet.reference.server.migration import convert_snapshot
from gauntlet.reference.server.system import SystemFiles
from gauntlet.reference.utl.commands import rewrite
from gauntlet.reference.utl.file import DatabaseFile, UtlError, whole
from gauntlet.reference.utl.log_reader import read_member
from gauntlet.reference.utl.source import open_database, store_at, unmigrated_directory

_PATIENCE = 1.0  # seconds


def backup(data_dir: str, wal_dir: str, backup_dir: str, backup_wal_dir: str) -> None:
    """Copies the database, newest snapshot and WAL of a member into `backup_dir`, under a new cluster ID.

    `wal_dir` and `backup_wal_dir` are empty strings if the WAL is inside the respective data directory.
    """
    for folder in map(Path, filter(None, (backup_dir, backup_wal_dir))):
        if folder.exists() and any(folder.iterdir()):
            raise UtlError(f"{folder} is not empty")
    source = Path(data_dir, "member", "snap", "db")
    unmigrated = unmigrated_directory(source, _PATIENCE, wal_dir)
    with DatabaseFile(unmigrated, _PATIENCE) if unmigrated else open_database(source, _PATIENCE) as file:
        snapshot, log = read_member(data_dir, wal_dir)
        if unmigrated:
            page_bytes, buckets = PAGE_BYTES, store_at(snapshot).pairs()
            snapshot = snapshot and convert_snapshot(snapshot)
        else:
            reader = whole(source, file)
            page_bytes = reader.meta.page_bytes
            buckets = {name: reader.pairs(name) for name in reader.buckets}
        if log.entries:  # --force-new-cluster would drop what is not called committed
            log.hard_state = HardState(log.hard_state.term, log.hard_state.vote, log.entries[-1].index)
        disk = FileDisk(
            SystemFiles(),
            time.monotonic,
            backup_dir,
            wal_dir=backup_wal_dir or None,
            segment_bytes=SEGMENT_BYTES,
            max_wals=0,
        )
        try:
            rewrite(Path(disk.snap_dir, "db"), page_bytes, buckets, _PATIENCE)
            ids = log.metadata.node_id, secrets.randbits(63) + 1
            if snapshot is None:
                disk.create(*ids, log.hard_state, log.entries)
            else:
                disk.create(*ids)
                disk.save_snapshot(snapshot, log.hard_state, log.entries)
        finally:
            disk.close()

"""Converts a data directory from format 1 to format 2.

Format 1 has the same log and no database: each `.snap` file holds the whole store. Every step replaces one
file by a rename, and is durable before the next begins:

1. The database is written from the snapshot that the log continues from. An existing one that is not ahead
   of that snapshot is replaced, such as the empty one that a failed start of release 8aec900 leaves.
2. The other `.snap` files are reduced to the members, which is all that format 2 keeps in them.
3. So is that snapshot. Until then it and the log hold everything, and an interrupted migration starts over.
"""

from __future__ import annotations

import logging
from dataclasses import replace

from gauntlet.reference.apply import store_storage_version
from gauntlet.reference.backend import MemoryBackend
from gauntlet.reference.bucket import Bucket
from gauntlet.reference.cluster import Cluster
from gauntlet.reference.formats import store_dump
from gauntlet.reference.raft.types import Snapshot
from gauntlet.reference.server.disk import FileDisk

log = logging.getLogger(__name__)


def holds_store(snapshot: Snapshot) -> bool:
    """Returns whether the snapshot contains the whole store, as those of data format 1 do."""
    return bool(snapshot.data.startswith(store_dump.MAGIC))


def convert_store(contents: store_dump.Contents) -> MemoryBackend:
    """Converts the store's contents from a snapshot of data format 1 into a backend of format 2."""
    backend = MemoryBackend({name: Bucket(sorted(pairs.items())) for name, pairs in contents.items()})
    store_storage_version(backend, Cluster(backend))
    backend.take_changes()
    return backend


def convert_snapshot(snapshot: Snapshot) -> Snapshot:
    """Converts a snapshot of data format 1 to format 2, which keeps the members but not the store."""
    contents, _ = store_dump.recover(snapshot.data)
    return replace(snapshot, data=Cluster(convert_store(contents)).in_v2_form())


def convert_snapshot_files(disk: FileDisk, current: Snapshot) -> Snapshot:
    """Rewrites the `.snap` files of data format 1 in format 2, `current` last. Returns the converted
    `current`.

    Call it only once the migrated database is durable.
    """
    for snapshot in disk.snapshots():
        if holds_store(snapshot) and snapshot.index != current.index:
            disk.write_snapshot_file(convert_snapshot(snapshot))
    converted = convert_snapshot(current)
    disk.write_snapshot_file(converted)
    log.warning("migrated the data directory %s from format 1 to format 2", disk.data_dir)
    return converted

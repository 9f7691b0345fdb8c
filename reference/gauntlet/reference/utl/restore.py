"""Makes the data directory of a new member out of a saved snapshot.

The keys, leases and users are those of the snapshot; members and log are new: each member of the new cluster
is restored from the same file, with the same --initial-cluster and token.
"""

from __future__ import annotations

import hashlib
import sys
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

from gauntlet.reference import backend as buckets
from gauntlet.reference import membership
from gauntlet.reference.apply import CONF_STATE, encode_conf_state
from gauntlet.reference.backend import MemoryBackend
from gauntlet.reference.cluster import Cluster
from gauntlet.reference.formats.bolt.database import Changes
from gauntlet.reference.formats.bolt.reader import Reader
from gauntlet.reference.membership import Member
from gauntlet.reference.mvcc import revision
from gauntlet.reference.mvcc.compaction import SCHEDULED
from gauntlet.reference.raft.encoding import encode_conf_change
from gauntlet.reference.raft.types import ConfState, Entry, EntryType, HardState, Snapshot
from gauntlet.reference.server.config import SEGMENT_BYTES
from gauntlet.reference.server.disk import FileDisk
from gauntlet.reference.server.initial_cluster import first_members, parse_initial_cluster
from gauntlet.reference.server.system import SystemFiles, first_address
from gauntlet.reference.server.urls import UrlComparison
from gauntlet.reference.utl.commands import BAD_ARGUMENTS
from gauntlet.reference.utl.file import DatabaseFile, UtlError, whole
from gauntlet.reference.utl.source import is_blank, open_database

_DIGEST = hashlib.sha256().digest_size
_SECTOR = 512
_CHUNK = 1 << 20
_TERM = 1
_LAST_BUMPED = 1 << 62  # revisions are signed numbers of 64 bits


def restore(
    snapshot: Path,
    *,
    name: str,
    data_dir: Path | None,
    wal_dir: Path | None,
    initial_cluster: str,
    initial_cluster_token: str,
    initial_advertise_peer_urls: str,
    skip_hash_check: bool,
    bump_revision: int,
    mark_compacted: bool,
    patience: float,
) -> None:
    """Creates a new member's data directory from a snapshot file, like `etcdutl snapshot restore`.

    Nothing is created if the snapshot is damaged, or if the flags do not describe a valid member.
    """
    if bump_revision < 0:
        raise UtlError(f"--bump-revision must not be negative: {bump_revision}", BAD_ARGUMENTS)
    if mark_compacted != (bump_revision > 0):
        raise UtlError("--mark-compacted required if --revision-bump > 0", BAD_ARGUMENTS)
    members = _members(name, initial_cluster, initial_cluster_token, initial_advertise_peer_urls.split(","))
    own = next(member for member in members if member.name == name)
    data_dir = data_dir or Path(f"{name}.etcd")
    if data_dir.exists() and (not data_dir.is_dir() or any(data_dir.iterdir())):
        raise UtlError(f'data-dir "{data_dir}" not empty or could not be read')
    if wal_dir is not None and wal_dir.exists():
        raise UtlError(f'wal-dir "{wal_dir}" exists')
    with open_database(snapshot, patience) as source:
        if not skip_hash_check:
            _check_digest(snapshot)
        newest = _newest_revision(snapshot, source)
        bumped = bump_revision and newest + bump_revision
        if bumped > _LAST_BUMPED:
            raise UtlError(
                f"--bump-revision leaves no revisions to go on with: {bump_revision}", BAD_ARGUMENTS
            )
        disk = FileDisk(
            SystemFiles(), time.monotonic, data_dir, wal_dir=wal_dir, segment_bytes=SEGMENT_BYTES, max_wals=0
        )
        with closing(disk):
            cluster, state = _write_database(source, Path(disk.snap_dir, "db"), members, bumped, patience)
            entries = [
                Entry(_TERM, index, EntryType.CONF_CHANGE, encode_conf_change(membership.add_change(member)))
                for index, member in enumerate(members, 1)
            ]
            cluster_id = membership.cluster_id(member.id for member in members)
            disk.create(own.id, cluster_id, HardState(_TERM, members[0].id, len(entries)), entries)
            disk.save_snapshot(Snapshot(len(entries), _TERM, state, cluster.in_v2_form()))


def _newest_revision(snapshot: Path, source: DatabaseFile) -> int:
    """Returns the highest revision in a snapshot's database, and prints a warning if it has no keys.

    Raises UtlError if the database is damaged or was never used.
    """
    reader = whole(snapshot, source)
    if is_blank(reader) or buckets.KEY not in reader.buckets:
        raise UtlError(
            f"{snapshot} has never held a member's state, so restoring it would give an empty store. "
            "Start the member on its data directory, or restore member/snap/db from within that directory."
        )
    newest = max((revision.main_of(key) for key, _ in reader.pairs(buckets.KEY)), default=1)
    if newest == 1:
        print(f"Warning: {snapshot} has no keys, so the restored store has none", file=sys.stderr)
    return newest


def _members(name: str, described: str, token: str, advertised: Sequence[str]) -> list[Member]:
    """Returns the members of the --initial-cluster value `described`, ordered by ID.

    Raises ClusterConfigError or UtlError if the flags are invalid or contradict each other.
    """
    urls = parse_initial_cluster(described)
    if name not in urls:
        raise UtlError(f'couldn\'t find local name "{name}" in the initial cluster configuration')
    difference = UrlComparison(first_address).difference(membership.check_urls(advertised), urls[name])
    if difference is not None:
        raise UtlError(
            f"--initial-cluster has {name}={','.join(urls[name])} but "
            f"--initial-advertise-peer-urls={','.join(advertised)} ({difference})"
        )
    return first_members(urls, token)


def _check_digest(snapshot: Path) -> None:
    """Verifies the SHA-256 at the end of a saved snapshot. Raises UtlError if it is missing or wrong."""
    size = snapshot.stat().st_size if snapshot.exists() else 0  # format 1 has no member/snap/db
    if size % _SECTOR != _DIGEST:
        raise UtlError("snapshot missing hash but --skip-hash-check=false")
    digest = hashlib.sha256()
    with snapshot.open("rb") as file:
        while left := size - _DIGEST - file.tell():
            digest.update(file.read(min(_CHUNK, left)))
        expected = file.read(_DIGEST)
    if digest.digest() != expected:
        raise UtlError(f"expected sha256 {expected.hex()}, got {digest.hexdigest()}")


def _write_database(
    source: DatabaseFile, path: Path, members: list[Member], bumped: int, patience: float
) -> tuple[Cluster, ConfState]:
    """Copies the database to `path`, replaces its members with `members`, and returns the new membership.

    `bumped` is the revision from which the restored store continues, or 0 to keep the snapshot's revision.
    """
    size = source.size - _DIGEST if source.size % _SECTOR == _DIGEST else source.size
    with path.open("xb") as copy:
        for offset in range(0, size, _CHUNK):
            copy.write(source.read(offset, min(_CHUNK, size - offset)))
    backend = MemoryBackend()
    cluster = Cluster(backend)
    for member in members:
        cluster.apply(membership.add_change(member))
    state = ConfState([member.id for member in members])
    with DatabaseFile(path, patience, write=True) as file:
        reader = Reader(file.read)
        batch: dict[str, Changes] = {
            name: {
                **{key: None for key, _ in reader.pairs(name)},
                **dict(backend.range(name, b"", b"")),
            }
            for name in (buckets.MEMBERS, buckets.MEMBERS_REMOVED)
            if name in reader.buckets
        }
        meta = {
            buckets.CONSISTENT_INDEX: len(members).to_bytes(8, "big"),
            buckets.TERM: _TERM.to_bytes(8, "big"),
            CONF_STATE: encode_conf_state(state),
        }
        if bumped:
            batch[buckets.KEY] = {revision.key_of(bumped): b""}
            meta[SCHEDULED] = revision.key_of(bumped)
        file.change(reader, {**batch, buckets.META: meta})
    return cluster, state

"""Opens or creates a member's data directory according to its flags, so that the member can start.

Rules (etcd's static bootstrap):

- A directory that holds a log wins: the member continues, and the initial-cluster flags are not looked at.
- A new member of a new cluster writes, before anything else, one entry per initial member that adds it, all
  of term 1 and committed. Every member writes the same ones, so that they agree from the first index on.
- A member that joins starts with an empty log: the leader sends it everything. Until then it knows the
  members by what its flags and the running cluster say.
- Member and cluster ids come from peer URLs and token alone, so every member can compute them without
  communication.
- Everything is read and checked before anything is written, so a refused start changes nothing.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from gauntlet.reference import membership
from gauntlet.reference.backend import MemoryBackend
from gauntlet.reference.formats import store_dump
from gauntlet.reference.formats.bolt.pages import CorruptFileError
from gauntlet.reference.membership import Member
from gauntlet.reference.ports import Recovered
from gauntlet.reference.raft.encoding import encode_conf_change
from gauntlet.reference.raft.storage import MemoryStorage
from gauntlet.reference.raft.types import ConfState, Entry, EntryType, HardState, Snapshot
from gauntlet.reference.server import migration
from gauntlet.reference.server.config import Config
from gauntlet.reference.server.database import MemberDatabase
from gauntlet.reference.server.disk import WAY_OUT, CorruptDataError, FileDisk
from gauntlet.reference.server.flags import UsageError
from gauntlet.reference.server.force import force_alone
from gauntlet.reference.server.host import Host
from gauntlet.reference.server.initial_cluster import first_members, match_existing
from gauntlet.reference.server.urls import UrlComparison


@dataclass(slots=True)
class ExistingCluster:
    """A running cluster as one of its members describes it."""

    cluster_id: int
    members: list[Member]


@dataclass(slots=True)
class Bootstrap:
    """The opened data directory of a member: its files, and the state and identity read from them.

    `joining` lists the members of the cluster that this member is joining, itself included; otherwise it is
    empty.
    """

    disk: FileDisk
    database: MemberDatabase
    backend: MemoryBackend
    recovered: Recovered
    restarted: bool
    joining: list[Member] = field(default_factory=list)


def bootstrap(config: Config, host: Host, existing: ExistingCluster | None = None) -> Bootstrap:
    """Opens or creates the member's data directory.

    Raises UsageError, DataDirError or NewerFormatError, with a one-line message.

    `existing` is the cluster that a new member with --initial-cluster-state existing joins.
    """
    disk = FileDisk(
        host.files,
        host.clock.monotonic,
        config.data_dir,
        wal_dir=config.wal_dir or None,
        segment_bytes=config.segment_bytes,
        max_wals=config.max_wals,
        max_snapshots=config.max_snapshots,
        sync=not config.unsafe_no_fsync,
    )
    database = MemberDatabase(
        host.files, host.clock.monotonic, disk.snap_dir, disk.tally, sync=not config.unsafe_no_fsync
    )
    restarted = disk.has_log
    comparison = UrlComparison(host.lookup)
    joining: list[Member] = []
    try:
        if restarted:
            recovered, backend = reopen(disk, database)
            if config.force_new_cluster:
                added = force_alone(recovered, list(config.advertise_peer_urls))
                disk.save(recovered.hard_state, added, True)
        else:
            backend = database.read(0)
            if backend.position()[0]:
                raise CorruptDataError(f"{disk.snap_dir} has a member's database, and {disk.wal_dir} no log")
            disk.check_unused()
            if existing is None:
                recovered = _create(config, comparison)
            else:
                recovered, joining = _join(config, existing, comparison)
            database.resume(backend)
            disk.create(recovered.node_id, recovered.cluster_id, recovered.hard_state, recovered.entries)
    except BaseException:
        database.close()
        disk.abandon()
        raise
    return Bootstrap(disk, database, backend, recovered, restarted, joining)


def reopen(disk: FileDisk, database: MemberDatabase) -> tuple[Recovered, MemoryBackend]:
    """Opens the files of a member that has run before, and migrates them if they are of format 1."""
    try:
        recovered = disk.read(format_1=not database.exists())
        backend = database.read(_first(recovered))
    except CorruptDataError:
        database.check_format()  # a later format may look like damage
        raise
    old = recovered.snapshot if recovered.snapshot and migration.holds_store(recovered.snapshot) else None
    if old is not None and backend.position()[0] <= old.index:
        try:
            backend = migration.convert_store(store_dump.decode(old.data))
        except CorruptFileError as error:
            raise CorruptDataError(f"{disk.snap_dir}: snapshot {old.index}: {error}") from error
    _check_together(recovered, backend)
    disk.resume()
    database.resume(backend, rewrite=old is not None)
    if old is not None:
        recovered.snapshot = migration.convert_snapshot_files(disk, old)
    return recovered, backend


def _first(recovered: Recovered) -> int:
    """Returns the index just before the log's first entry: that of the snapshot, or 0 without one."""
    return 0 if recovered.snapshot is None else recovered.snapshot.index


def _check_together(recovered: Recovered, backend: MemoryBackend) -> None:
    """Raises CorruptDataError unless the database's applied index lies within the raft log.

    Also raises the recovered commit index to that index, since whatever was applied is committed.
    """
    index, _ = backend.position()
    first = _first(recovered)
    last = first + len(recovered.entries)
    if not first <= index <= last:
        raise CorruptDataError(
            f"the log has entries {first + 1} to {last}, and the database stands at {index} {WAY_OUT}"
        )
    recovered.hard_state.commit = max(recovered.hard_state.commit, index)


def _join(
    config: Config, existing: ExistingCluster, comparison: UrlComparison
) -> tuple[Recovered, list[Member]]:
    """Returns the empty log of a joining member, and the members of the cluster that it joins.

    The member's id is the one that the cluster has assigned to its peer URLs.
    """
    try:
        members = match_existing(_described_members(config), existing.members, comparison.same)
    except membership.ClusterConfigError as error:
        raise UsageError(f"error validating peerURLs {existing.members}: {error}") from error
    own = next(member.id for member in members if member.name == config.name)
    return Recovered(own, existing.cluster_id), members


def _described_members(config: Config) -> list[Member]:
    """Returns the members that --initial-cluster lists.

    Raises UsageError if this member is not among them, or if a URL appears twice.
    """
    members = first_members(config.initial_cluster, config.initial_cluster_token)
    if config.name not in config.initial_cluster:
        raise UsageError(f'couldn\'t find local name "{config.name}" in the initial cluster configuration')
    seen: dict[str, str] = {}
    for member in members:
        for url in member.peer_urls:
            if url in seen:
                whose = f"both {seen[url]} and {member.name}"
                whose = f"{member.name} twice" if seen[url] == member.name else whose
                raise UsageError(f"--initial-cluster: {url} belongs to {whose}")
            seen[url] = member.name
    return members


def _first_members(config: Config, comparison: UrlComparison) -> list[Member]:
    """Returns a new cluster's initial members. Raises UsageError if the flags contradict each other."""
    members = _described_members(config)
    own = next(member for member in members if member.name == config.name)
    difference = comparison.difference(config.advertise_peer_urls, own.peer_urls)
    if difference is not None:
        raise UsageError(_mismatch(config.name, own.peer_urls, config.advertise_peer_urls, difference))
    return members


def _mismatch(name: str, described: Sequence[str], advertised: Sequence[str], reason: str) -> str:
    missing = sorted(set(described) - set(advertised))
    if missing:
        named = ",".join(f"{name}={url}" for url in missing)
        urls = ",".join(advertised)
        return (
            f"--initial-cluster has {named} but missing from --initial-advertise-peer-urls={urls} ({reason})"
        )
    unknown = ",".join(sorted(set(advertised) - set(described)))
    named = ",".join(f"{name}={url}" for url in described)
    return f"--initial-advertise-peer-urls has {unknown} but missing from --initial-cluster={named}"


def _create(config: Config, comparison: UrlComparison) -> Recovered:
    """Returns the first raft log of a new cluster's member: one committed entry to add each initial
    member.
    """
    members = _first_members(config, comparison)
    own = next(member.id for member in members if member.name == config.name)
    cluster = membership.cluster_id(member.id for member in members)
    entries = []
    for index, member in enumerate(members, 1):
        data = encode_conf_change(membership.add_change(member))
        entries.append(Entry(term=1, index=index, type=EntryType.CONF_CHANGE, data=data))
    state = HardState(term=1, vote=0, commit=len(entries))
    return Recovered(own, cluster, state, None, entries)


def raft_storage(recovered: Recovered, conf_state: ConfState) -> MemoryStorage:
    """Returns the recovered log and hard state as in-memory storage for raft.

    `conf_state` comes from the database, which may be ahead of the start of the log; the entries in between
    are not applied again.
    """
    storage = MemoryStorage()
    snapshot = recovered.snapshot or Snapshot()
    storage.apply_snapshot(Snapshot(snapshot.index, snapshot.term, conf_state))
    storage.set_hard_state(recovered.hard_state)
    storage.append(recovered.entries)
    return storage

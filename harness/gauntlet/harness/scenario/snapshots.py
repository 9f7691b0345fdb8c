"""Saves a snapshot of a scenario's cluster, and restores the cluster from one."""

from __future__ import annotations

from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from gauntlet.api.errors import COMPACTED, RpcError
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.checkers.decoding import backups
from gauntlet.checkers.etcd.calls import KV
from gauntlet.harness.errors import RunFailed, ScenarioError
from gauntlet.harness.scenario.client_pool import Identity
from gauntlet.harness.scenario.underlying_run import Session
from gauntlet.harness.settings.external_limits import DISPOSABLE
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.snapshot_restore import Restoration
from gauntlet.workloads.client import ALL


async def save(session: Session, member: str, path: Path) -> None:
    if session.live.run.plan.confined:
        raise ScenarioError(f"a snapshot has everybody's keys, so on this cluster it needs {DISPOSABLE}")
    pieces = await session.callers.call(
        Identity(member),
        deadlines_of(session.target).recovery,
        lambda client: client.collect("Maintenance/Snapshot", pb.SnapshotRequest()),
    )
    _write(path, b"".join(piece.blob for piece in pieces))


def _write(path: Path, content: bytes) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(content)


async def restore(session: Session, snapshot: Path, token: str) -> None:
    """Restores a scenario's cluster from `snapshot`, as a new cluster with the cluster token `token`.

    The session's recorded run ends, and another begins on the new cluster. A snapshot that cannot be restored
    leaves the cluster and the run as they are. The test's other steps wait meanwhile.
    """
    async with session.restoring:
        await _restore(session, snapshot, token)


async def _restore(session: Session, snapshot: Path, token: str) -> None:
    target, live = session.target, session.live
    if not session.blocks.has_only_stops:
        raise ScenarioError("a restore replaces the whole cluster: call it outside the blocks of faults")
    if live.run.absent:
        raise ScenarioError(f"a restore needs every member, and {live.run.absent[0]} is down")
    content = _read(snapshot)
    target.options.directory.mkdir(parents=True, exist_ok=True)
    with TemporaryDirectory(dir=target.options.directory) as scratch:
        restoration = Restoration(target, token, Path(scratch))
        await restoration.unpack(snapshot)
        session.record.ends_in_a_restore = True
        await session.finish()
        target.check()
        for member in (*target.members.values(), *target.spares.values()):
            await member.leave()
        await restoration.start_members()
    await target.wait_healthy(deadlines_of(target).start)
    await session.start()
    await _compare(session, content)


def _read(snapshot: Path) -> bytes:
    try:
        return snapshot.read_bytes()
    except OSError as error:
        raise ScenarioError(f"cannot read the snapshot {snapshot}: {error.strerror}") from error


async def _compare(session: Session, content: bytes) -> None:
    """Raises RunFailed if a restored member does not have the keys that the snapshot `content` has.

    The new run accepts whatever it finds as the store's initial state, so its checks would not notice.
    """
    saved = backups.contents(content)
    if not saved or saved.get("damaged"):  # it is in a format of another store
        return
    for member in session.target.members:
        async with session.callers.borrowed(Identity(member, in_background=True)) as client:
            read = partial(client.insist, "KV/Range")
            request = pb.RangeRequest(key=ALL, range_end=ALL, count_only=True)
            if (reached := (await read(request)).header.revision) < saved["revision"]:
                raise RunFailed(f"{member} was restored to revision {reached}, not {saved['revision']}")
            try:
                response = await read(pb.RangeRequest(key=ALL, range_end=ALL, revision=saved["revision"]))
            except RpcError as error:
                if error == COMPACTED:  # by the workload
                    continue
                raise
        kvs = [
            KV(kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version, kv.lease)
            for kv in response.kvs
        ]
        if backups.digest(kvs) != saved["digest"]:
            raise RunFailed(
                f"the {len(kvs)} keys of the restored {member} are not the snapshot's {saved['keys']}"
            )

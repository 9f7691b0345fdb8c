"""Disaster recovery: the cluster loses its quorum for good, and is rebuilt from one member.

Rules:
1. Nothing that anybody has seen may be lost, so the checks excuse nothing. To stop the clients is not enough,
   because leases expire. All links are cut until nobody leads; then nothing more can be committed, and the
   member that has committed the most is the source.
2. After a crash, the source's commit index and its database may both be behind: Raft syncs that index only
   with the next entry (`MustSync`). So the source is stopped gracefully, unless the parameter `crash` is set.
   Then it first sends a snapshot, which commits its database whatever the interval (`backend.Snapshot`), and
   `--force-new-cluster` has to keep all that the database has applied (`bootstrapWALFromSnapshot`). A single
   member never crashes, because it can commit more at any moment. Nor does a release without that rule.
3. If 1 or 2 cannot be achieved, the old cluster continues, and the fault took no effect.
4. Once data is replaced, the recovery runs to its end even if the run is cancelled.
5. Whatever the workload, the fault first creates a key with several revisions, a lease, a user and a role.
   They are read back into the history, where the usual checks judge them.
"""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from random import Random
from signal import SIGTERM
from tempfile import TemporaryDirectory
from typing import TYPE_CHECKING, Any, Final, cast

from gauntlet.harness.faults.admin_client import SECONDS, Administrator, NotYet, hastily, is_hasty
from gauntlet.harness.faults.declaration import declares
from gauntlet.harness.faults.fault import (
    MEMBERS,
    Fault,
    FaultContext,
    Params,
    Refused,
    came_into_force,
    noting_failure,
)
from gauntlet.harness.faults.kinds.membership import Newcomer
from gauntlet.harness.faults.kinds.process import until_it_responds, until_it_serves
from gauntlet.harness.settings.version_has_behavior import is_since
from gauntlet.harness.targets.base import LOCAL_FILES, NotServing
from gauntlet.harness.targets.deadlines import deadlines_of
from gauntlet.harness.targets.links import PEER, with_spares
from gauntlet.harness.targets.local.member_programs import release
from gauntlet.harness.targets.machine.data_files import DATABASE
from gauntlet.harness.targets.member import last_failure
from gauntlet.harness.targets.needs import ALL_LINKS
from gauntlet.harness.targets.snapshot_restore import Restoration
from gauntlet.harness.text.member_log_parser import RESTORED
from gauntlet.harness.tools.cancel_safe_asyncio import shielded

if TYPE_CHECKING:
    from gauntlet.harness.targets.local.member import LocalMember

KEY: Final = b"/gauntlet/disaster"
LEASE_SECONDS: Final = 3600
STEP_SECONDS: Final = 20.0  # for the leader to step down, a snapshot to arrive, or the source to stop
CRASH: Final = "crash"  # no part of `draw`: a plan file or a scenario has to ask for it
_KEEPS_THE_APPLIED: Final = ("3.5.22", "3.6.1")  # the first releases with that rule


class NotRebuilt(NotServing):
    """Raised if a member that was started from the recovered data runs, but never serves."""


@declares(links=ALL_LINKS)
class Disaster(Fault):
    """The base class of faults that destroy the quorum and rebuild the cluster from one member's data.

    The member in the parameter `members` is that source, unless another has committed more.
    """

    kind = "disaster"
    needs = LOCAL_FILES
    seconds = (4.0, 6.0)
    takes_down = first = alone = True
    changes = MEMBERS
    checks = ("cluster", "lease", "auth")

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._local = cast("dict[str, LocalMember]", self.target.members)
        self._admin = Administrator(context)
        self._user = f"gauntlet-disaster-{id}"
        self._lease = self._revision = 0
        self._before: dict[str, Any] = {}  # the last status of each member of the old cluster
        self._begun = self._replaced = self._recovered = False

    async def start(self) -> None:
        await super().start()
        self.context.need_all_members()
        if await self.target.links.unclean():
            raise Refused("another fault holds a link")
        if len({release(each.version) for each in self._local.values()}) > 1:
            raise Refused("the members run different releases")
        preferred, self.members, self._begun = self.members[0], list(self._local), True
        self.context.down.update(self.members)
        self.context.load.clear()
        await self._plant()
        came_into_force(self)
        with TemporaryDirectory(dir=self.target.options.directory) as scratch:
            try:
                source = await self._lose_quorum(preferred)
                await self.save(source, Path(scratch))
                if self._gauntlet_crashes:
                    await self._gauntlet_snapshot_of(source)
                await shielded(self._stop(source))
            except NotServing as error:
                self.proof.append(f"the old cluster goes on: {error}")
                return
            await shielded(self.rebuild(source, Path(scratch)))
        self._recovered = True
        self.proof.append(
            f"rebuilt from {source.name} at revision {self._before[source.name].header.revision}"
        )
        await self._read_back()

    @property
    def _gauntlet_crashes(self) -> bool:
        """Whether the member from which the cluster is rebuilt is killed rather than stopped gracefully.

        That needs the parameter `crash`, several members, and a release that keeps all applied entries.
        """
        may_crash = all(is_since(member.version, _KEEPS_THE_APPLIED) for member in self._local.values())
        return bool(self.params.get(CRASH)) and len(self._local) > 1 and may_crash

    @property
    def _gauntlet_after_a_crash(self) -> str:
        return " after a crash" if self._gauntlet_crashes else ""

    async def _gauntlet_snapshot_of(self, source: LocalMember) -> bytes:
        from gauntlet.api.messages import etcdserverpb as pb

        collect = self._admin.client(source.name).collect
        ask = partial(collect, "Maintenance/Snapshot", pb.SnapshotRequest(), timeout=STEP_SECONDS)
        pieces = await self._admin.until_done(ask, f"{source.name} sent no snapshot", STEP_SECONDS)
        return b"".join(piece.blob for piece in pieces)

    async def save(self, source: LocalMember, scratch: Path) -> None:
        """Saves what the rebuild needs from the `source` member into `scratch`, while that member still
        runs.
        """

    @abstractmethod
    async def rebuild(self, source: LocalMember, scratch: Path) -> None:
        """Rebuilds the stopped cluster from the `source` member's data, and returns when all members
        serve.
        """

    async def took_effect(self) -> bool:
        return self._recovered

    async def heal(self) -> None:
        if not self._begun:
            return
        self.context.load.set()
        self.context.down.difference_update(self.members)
        await self.target.links.release(self.id)
        for member in self._local.values():
            await self._admit_clients(member)
            if member.pid is None and not self._replaced:  # else old data could make a second cluster
                await member.restart()

    async def _lose_quorum(self, preferred: str) -> LocalMember:
        """Cuts all peer links until no member leads, and returns the member that has committed the most.

        A single member keeps its quorum, and has all data anyway.
        """

        async def ask() -> None:
            self._before = {name: await self._admin.ask("Maintenance/Status", name) for name in self.members}

        async def settled() -> None:
            await ask()
            if any(each.leader == each.header.member_id for each in self._before.values()):
                raise NotYet("a member leads")
            await ask()
            if any(each.raftAppliedIndex < each.raftIndex for each in self._before.values()):
                raise NotYet("a member has entries to apply")

        await self._admin.until_done(ask, "no status", STEP_SECONDS)  # logs in, which takes a quorum
        if len(self.members) > 1:
            await self.target.links.block(self.id, with_spares(self.target.links, PEER))
            await self._admin.until_done(settled, "the members did not settle", STEP_SECONDS)
        return self._local[
            max(self.members, key=lambda name: (self._before[name].raftIndex, name == preferred))
        ]

    async def _stop(self, source: LocalMember) -> None:
        links = self.target.links
        for name, member in self._local.items():
            await links.block(f"{self.id}-{name}", [links.client(name)])
            if member is not source or self._gauntlet_crashes:
                await member.kill()
        if not self._gauntlet_crashes and await source.terminate(STEP_SECONDS) not in (0, -SIGTERM):
            raise NotServing(f"{source.name} did not stop gracefully")
        await links.release(self.id)

    async def _replace_cluster(self, kept: int = 0) -> None:
        """Records in the history, while all members are down, that the cluster is being rebuilt.

        `kept` is the ID of the member that stays, if any.
        """
        from gauntlet.checkers.run import PROCESS, REBUILD  # lists of faults do without

        self._replaced = True
        async with self._admin.client().operation(PROCESS, REBUILD, REBUILD) as operation:
            operation.answer = kept

    async def _admit_clients(self, member: LocalMember) -> None:
        await self.target.links.release(f"{self.id}-{member.name}")

    async def _serve(self, member: LocalMember, has_the_data: bool = True) -> None:
        """Waits until the member serves, and then lets clients reach it. Raises NotServing after a timeout.

        `has_the_data` says that it was started from the recovered data, and so waits for no transfer.
        """
        wait = until_it_responds if is_hasty(self.params) else until_it_serves
        seconds = max(SECONDS, deadlines_of(self.target).recovery)
        if not await wait(member, seconds):
            log = "\n".join(member.log_tail())
            if has_the_data and all(other.died is None for other in self._local.values()) and member.running:
                end = "crashed" if self._gauntlet_crashes else "stopped gracefully"
                raise NotRebuilt(
                    f"the cluster never served after {self.name()}: {member.name} was started with the data"
                    f" of a member that had {end}, and does not serve after {seconds:.0f} s"
                    f"{last_failure(member)}",
                    log,
                    member.name,
                )
            raise NotServing(
                f"{member.name} does not serve after {self.name()}{last_failure(member)}", log, member.name
            )
        await self._admit_clients(member)

    async def _try(self, rpc: str, member: str = "", /, **fields: Any) -> Any:
        """Sends a request and returns its response, or None after an error.

        The error is left to the checks, because the store may be full or compacted.
        """
        with noting_failure(self, rpc):
            return await self._admin.ask(rpc, member, **fields)
        return None

    async def _plant(self) -> None:
        if granted := await self._try("Lease/LeaseGrant", TTL=LEASE_SECONDS):
            self._lease = granted.ID
        if put := await self._try("KV/Put", key=KEY, value=f"{self.id} old".encode()):
            self._revision = put.header.revision
        await self._try("KV/Put", key=KEY, value=f"{self.id} new".encode(), lease=self._lease)
        await self._try("Auth/UserAdd", name=self._user, options={"no_password": True})
        await self._try("Auth/RoleAdd", name=self._user)
        await self._try("Auth/UserGrantRole", user=self._user, role=self._user)
        await self._try("Auth/UserList")
        await self._try("Cluster/MemberList", linearizable=True)
        await self._try("Maintenance/HashKV", revision=self._revision)

    async def _read_back(self) -> None:
        for name in self.members:
            with suppress(NotServing):
                await self._admin.until_done(partial(self._admin.client(name).range, KEY), name, STEP_SECONDS)
            for revision in (0, self._revision):
                await self._try("KV/Range", name, key=b"\0", range_end=b"\0", revision=revision)
            await self._try("Maintenance/HashKV", name, revision=self._revision)
            await self._try("Cluster/MemberList", name, linearizable=True)
            for rpc in ("Lease/LeaseLeases", "Auth/UserList", "Auth/RoleList", "Auth/AuthStatus"):
                await self._try(rpc, name)
            await self._try("Auth/UserGet", name, name=self._user)
        if self._lease:
            await self._try("Lease/LeaseTimeToLive", ID=self._lease, keys=True)
            await self._try("Lease/LeaseRevoke", ID=self._lease)
        await self._try("Auth/UserDelete", name=self._user)
        await self._try("Auth/RoleDelete", role=self._user)


class Restore(Disaster):
    """The cluster is lost, and all members are restored from one snapshot as a new cluster."""

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "from": random.choice(("snapshot", "snapshot", "database"))}

    async def start(self) -> None:
        if not all(each.runs.etcdutl for each in self._local.values()):
            raise Refused("there is no etcdutl beside the members' program")
        await super().start()

    @property
    def _streamed(self) -> bool:
        """Whether the restore uses a streamed snapshot rather than the member's database file.

        Never for a single member, which could expire a lease after it has sent the snapshot.
        """
        return self.params["from"] == "snapshot" and len(self._local) > 1

    async def save(self, source: LocalMember, scratch: Path) -> None:
        if self._streamed:
            (scratch / "snapshot").write_bytes(await self._gauntlet_snapshot_of(source))

    async def rebuild(self, source: LocalMember, scratch: Path) -> None:
        saved = scratch / "snapshot" if self._streamed else source.plan.data / DATABASE
        restoration = Restoration(self.target, f"{source.plan.token}-{self.id}", scratch)
        await restoration.unpack(saved, has_hash=self._streamed)
        await self._replace_cluster()
        if self._admin.client().user:  # etcd holds a call until its log is as long as at the token's login
            self.context.as_root(True)
        for spare in self.target.spares.values():
            cast("LocalMember", spare).note(RESTORED)
        await restoration.start_members()
        for member in self._local.values():
            await self._serve(member)

    def words(self) -> str:
        source = "snapshot" if self._streamed else "database file"
        return f"cluster restored from a {source}{self._gauntlet_after_a_crash}{hastily(self.params)}"


@declares(sends=["Cluster/MemberAdd", "Cluster/MemberUpdate", "Cluster/MemberPromote"])
class ForceNewCluster(Disaster):
    """All members but one are lost; it restarts with --force-new-cluster, and the others are added back."""

    async def rebuild(self, source: LocalMember, scratch: Path) -> None:
        await self._replace_cluster(self._before[source.name].header.member_id)
        plan, source.plan = source.plan, replace(source.plan, force_new_cluster=True)
        try:
            await source.restart()
        finally:
            source.plan = plan
        await self._serve(source)
        for member in self._local.values():
            if member is not source:
                await Newcomer(member, self.context, is_hasty(self.params)).add()
                await self._serve(member, has_the_data=False)

    def words(self) -> str:
        return f"new cluster forced from one member{self._gauntlet_after_a_crash}{hastily(self.params)}"

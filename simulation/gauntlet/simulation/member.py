"""A simulated member's process, disk and clock, with the operations that faults perform on them."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

from gauntlet.api import errors
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.harness.targets.base import DiskCounts, Member, TargetError
from gauntlet.harness.targets.health import Health, health_by_http
from gauntlet.harness.targets.local.rejected_join import TURNED_AWAY
from gauntlet.harness.targets.machine.simultaneous_power_loss import PowerFailure, SharedPowerDisk
from gauntlet.harness.targets.machine.unsynced_file import in_words
from gauntlet.harness.targets.member import note_health, version_by_http
from gauntlet.harness.targets.member_parts import (
    Clock,
    ConfigurableProcess,
    CorruptibleDisk,
    JoiningProcess,
    NewCluster,
    RestorableDisk,
)
from gauntlet.harness.text.member_log_parser import NEW_SETTINGS, RESTORED, START_OVER
from gauntlet.harness.transport import http
from gauntlet.reference.server.flags import UsageError
from gauntlet.reference.server.release import VERSION
from gauntlet.simulation.cluster import CLIENT_PORT, LINK_PORT, Cluster, peer_url
from gauntlet.simulation.files import DATA, Trigger
from gauntlet.simulation.process import Process

MOST_MISSED = 100  # entries: a thousand cost five seconds of CPU
AIM_SECONDS = 0.1
POWER_SECONDS = 1.0  # until a member without syncs loses its power


class SimulatedMember(Member):
    """A member of a simulated cluster, as the harness and its faults see it.

    `simulated` is the simulator's own object for the member, on which `process`, `disk` and `clock` act.
    """

    process: SimulatedProcess

    def __init__(self, process: SimulatedProcess) -> None:
        simulated = self.simulated = process.simulated
        host = simulated.machine.host
        super().__init__(simulated.name, f"{host}:{LINK_PORT}", f"{host}:{CLIENT_PORT}", None)
        self.process = process
        self.disk = SimulatedDisk(process)
        self.clock = SimulatedClock(simulated)
        self.peer_url = peer_url(host)
        self.version = VERSION
        held = simulated.config.snapshot_count + simulated.config.catch_up_entries
        self.log_entries = held if held <= MOST_MISSED else None

    @property
    def flags(self) -> list[str]:
        """The command-line flags of the member's etcd. Empty for Gauntlet's node, which gets its settings
        directly.
        """
        return []

    async def status(self, *, timeout: float | None = None) -> pb.StatusResponse:
        member = self.simulated.member
        if member is None or self.paused:
            raise errors.STOPPED.fresh()
        node = member.node
        header = pb.ResponseHeader(member_id=node.config.member_id)
        return pb.StatusResponse(header=header, leader=node.leader, raftTerm=node.term)

    async def is_healthy(self, timeout: float = 3.0, through_link: bool = False) -> bool:
        """Returns whether the member reports itself healthy on HTTP /health.

        It must use HTTP: sending other packets would change what every recorded seed does.
        """
        address = self.endpoint if through_link else self.direct
        health = await health_by_http(partial(http.request, address, "GET", timeout=timeout))
        return note_health(self, health or Health("/health gave no response"))

    async def ask_version(self) -> str:
        return await version_by_http(self)

    async def leave(self) -> None:
        """Kills the member's process immediately, unlike `kill`, which may wait to hit it between two network
        sends.
        """
        if self.simulated.running:
            self.simulated.kill()

    async def wall_clock(self) -> float:
        return self.simulated.clock.wall()

    def log_tail(self, lines: int = 20) -> list[str]:
        return "".join(self.simulated.log.lines).splitlines()[-lines:]


class SimulatedProcess(JoiningProcess, ConfigurableProcess):
    def __init__(self, simulated: Process, cluster: Cluster, aims: bool) -> None:
        self.simulated = simulated
        self.in_episodes = False  # then it crashes at once, and after a pause reads its connections in turn
        self.excused = False  # from ending by itself, while its disk is broken
        self.random = simulated.world.random(f"{simulated.name} power")
        self._cluster = cluster
        self._aims = aims
        self._ended_before: str | None = None
        self._refused_before = 0  # writes, in its earlier lives

    @property
    def ended(self) -> str | None:
        """The reason for the member's first death that no fault excuses, or None. A later restart does not
        clear it.
        """
        return self._ended_before or (None if self.excused or self.turned_away else self.simulated.ended)

    @property
    def turned_away(self) -> bool:
        return bool(TURNED_AWAY.search(self.simulated.ended or ""))

    @property
    def pid(self) -> int | None:
        """A simulated process ID that changes with every restart, or None while the member is down."""
        return self.simulated.lives if self.simulated.running else None

    @property
    def paused(self) -> bool:
        return self.simulated.paused

    async def kill(self) -> None:
        """Kills the simulated member, sometimes after a short wait so that it dies between two network sends.

        Half of the kills do so, in runs whose seed chooses the machines' settings. A member whose disk has
        failed is killed without that wait, because it would exit by itself meanwhile.
        """
        process = self.simulated
        try:
            aims = self._aims and not self.in_episodes
            if aims and self.random.random() < 0.5 and process.files.refused == self._refused_before:
                await self._aim()
        finally:
            if process.running:
                process.kill()

    async def _aim(self) -> None:
        self.simulated.kill_after(self.random.randrange(4))
        await asyncio.sleep(AIM_SECONDS)

    async def restart(self) -> None:
        self._ended_before, self._refused_before = self.ended, self.simulated.files.refused
        self.simulated.start()

    def reconfigure(self) -> None:
        try:
            self._cluster.install(self.simulated.name, self.simulated.new_life)
        except UsageError as error:
            raise TargetError(str(error)) from error

    @contextmanager
    def may_refuse_to_start(self) -> Iterator[None]:
        self.excused = True
        self.simulated.log.write(f"{NEW_SETTINGS}\n")
        try:
            yield
        finally:
            self.simulated.ended, self.excused = None, False
            self.simulated.log.write(f"{START_OVER}\n")

    async def pause(self) -> None:
        self.simulated.pause()

    async def resume(self) -> None:
        process = self.simulated
        if self.in_episodes:
            process.machine.read_in_turn(self.random)
        process.resume()

    @property
    def must_stop_in_time(self) -> bool:
        """Whether it is an error if the member does not exit within the grace period after SIGTERM.

        Gauntlet's node guarantees a timely exit. etcd does not, as it waits for its clients and for a new
        leader.
        """
        return True

    async def terminate(self, grace: float) -> int:
        process = self.simulated
        slowed, life = process.slowed, process.life
        process.terminate()
        with suppress(TimeoutError):
            async with asyncio.timeout(grace):
                while process.life is life:  # noqa: ASYNC110 - there is no event for it
                    await asyncio.sleep(0.01)
        if process.life is life:
            if self.must_stop_in_time and not process.paused and process.slowed == slowed:
                process.errors.append(f"it did not exit within {grace:g} s of the signal")
            process.kill()
        return 0

    async def join(self, cluster: str) -> None:
        self._cluster.join(self.simulated.name, cluster)


class SimulatedDisk(SharedPowerDisk, CorruptibleDisk, RestorableDisk):
    def __init__(self, process: SimulatedProcess) -> None:
        self.simulated = process.simulated
        self._process = process

    async def lose_power_in(self, failure: PowerFailure, syncs: int) -> str:
        process = self.simulated
        if not process.running:
            raise TargetError(f"{process.name} is not running")
        before = Counter(process.files.fates)
        # A member that is just starting will catch up, and then its writes to the log are longest.
        weights = (1, 1, 4 if process.member is None else 1)
        [trigger] = self._process.random.choices((None, Trigger.RENAME, Trigger.LONG_WRITE), weights)
        with failure.arming(lambda: not process.running):
            process.lose_power_after(syncs, trigger)
        if not self._process.in_episodes:
            await failure.wait(POWER_SECONDS)
        if process.running:
            process.lose_power()
        return in_words(process.files.fates - before)

    async def break_disk(self, error: int) -> None:
        self.simulated.files.failing = error
        self._process.excused = True

    async def flip_bit(self) -> str:
        self._process.excused = True
        return self.simulated.files.flip_bit()

    async def mend_disk(self) -> bool:
        self.simulated.files.failing = None
        if self._process.excused:
            self._process.excused, self.simulated.ended = False, None
        if not self.simulated.running:
            self.simulated.files.flip_back()
        return True

    async def slow_disk(self, ms: int) -> None:
        self.simulated.slow_ms = ms

    def disk_counts(self) -> DiskCounts:
        return DiskCounts(self.simulated.files.refused, self.simulated.slowed, self.simulated.stalls.held)

    def log_mark(self) -> object:
        return self.simulated.files.syncs

    async def unpack(self, snapshot: Path, new: NewCluster, folder: Path, has_hash: bool = True) -> None:
        """Restores `snapshot` into the real directory `folder`, as this member's data for the cluster `new`.

        It uses the node's restore tool, whose files etcd reads too. No simulated time passes.
        """
        from gauntlet.reference.utl.file import UtlError  # only a restore needs the offline tools
        from gauntlet.reference.utl.restore import restore

        try:
            restore(
                snapshot,
                name=self.simulated.name,
                data_dir=folder,
                wal_dir=None,
                initial_cluster=new.members,
                initial_cluster_token=new.token,
                initial_advertise_peer_urls=peer_url(self.simulated.machine.host),
                skip_hash_check=not has_hash,
                bump_revision=0,
                mark_compacted=False,
                patience=0.0,
            )
        except UtlError as error:
            raise TargetError(f"the snapshot was not restored for {self.simulated.name}: {error}") from error

    async def replace_data(self, new: NewCluster, folder: Path) -> None:
        self.simulated.log.write(f"{RESTORED}\n")
        self.simulated.files.replace_by(folder, DATA)


class SimulatedClock(Clock):
    def __init__(self, simulated: Process) -> None:
        self.simulated = simulated

    async def set_clock(self, ahead: float, rate: float) -> None:
        self.simulated.clock.jump(ahead)
        self.simulated.clock.run_at(rate)

"""A member of a cluster: its addresses, its status, and the operations with which faults act on it."""

# Parts are looked up by their abstract classes.
# mypy: disable-error-code="type-abstract"

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterable
from contextlib import suppress
from email.utils import mktime_tz, parsedate_tz
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING

from gauntlet.api.errors import RpcError
from gauntlet.harness.errors import printable
from gauntlet.harness.settings.external_limits import PREFIX, probe_key
from gauntlet.harness.targets.errors import TargetError
from gauntlet.harness.targets.failpoints import Failpoints
from gauntlet.harness.targets.health import AskStatus, Health, health_by_grpc
from gauntlet.harness.targets.member_parts import (
    Clock,
    CorruptibleDisk,
    Disk,
    DiskCounts,
    FailpointProcess,
    HostDisk,
    InspectableProcess,
    JoiningProcess,
    Process,
    StallingDisk,
    UpgradableProcess,
    VolatileDisk,
)
from gauntlet.harness.targets.metrics import Metrics
from gauntlet.harness.tools.spawn import tail
from gauntlet.harness.transport import http
from gauntlet.harness.transport.tls import Tls

if TYPE_CHECKING:
    from gauntlet.harness.client import EtcdClient
    from gauntlet.harness.targets.goroutine_breakpoint import Trap
    from gauntlet.harness.transport.channel import Channel, Dial


DIRECT_DIAL_SECONDS = 10.0  # past the links no fault swallows a dial, and a busy machine can make it slow
_ASK_SECONDS = 3.0
_OVERDUE_SECONDS = 5.0  # beyond the grace, in which a part may kill its process itself
_KILLED = -9  # the return code after SIGKILL


class Member:
    """One member of a cluster, with the methods by which faults act on its process, disk and clock.

    Those three parts are optional. A method that needs a part which the member lacks raises TargetError. A
    subclass may override those methods instead of having the part.
    """

    connect: Callable[[str, float], EtcdClient]  # that of its target
    process: Process | None = None
    """The member's process, which faults kill, pause and restart. The target assigns it."""
    disk: Disk | None = None
    """The member's disk, whose writes faults make fail or slow down. The target assigns it."""
    clock: Clock | None = None
    """The member's clock, which faults set to a wrong time. The target assigns it."""

    # These names have a prefix so that they cannot collide with those of a user's subclass.
    _gauntlet_dial: Dial | None = None  # the `wire` of its target
    _gauntlet_http_url = ""  # where it serves HTTP, if that is known to be apart from gRPC
    _gauntlet_may_be_down = False  # because a fault has ended it, or has broken its disk
    _gauntlet_avoided_bugs: frozenset[str] = frozenset()
    _gauntlet_status_as_user: AskStatus | None = None  # while a run observes it
    _gauntlet_last_failure = ""  # see `note_health`
    __host_pid: int | None = None

    def __init__(self, name: str, endpoint: str, direct: str = "", log: Path | None = None) -> None:
        self.name = name
        self.endpoint = endpoint  # HOST:PORT through the client link
        self.direct = direct or endpoint  # HOST:PORT past it
        self.advertised = ""  # HOST:PORT that it names to clients, where that is kept free for a relay
        self.log = log
        self.tls: Tls | None = None  # what it asks of who connects
        self.version = ""
        self.damaged_file = ""  # by the last `flip_bit` or `tear_file`, where the name is known
        self.peer_url = ""  # a spare's, by which it is added to the cluster
        self.log_entries: int | None = None  # that it keeps at most for others that are behind, if we know
        self.trap: Trap | None = None  # only simulated etcd has one

    @property
    def program(self) -> str:
        """The program that the member runs, as named in `Target.programs`, or "" if Gauntlet does not
        know.
        """
        process = find_part(self, UpgradableProcess)
        return process.program if process else ""

    @property
    def pid(self) -> int | None:
        """A number that differs after each restart, or None while the member is down or has no process.

        Containers and simulated members count their starts here, so never signal it: see `host_pid`.
        """
        process = find_part(self, Process)
        return process.pid if process else None

    @property
    def host_pid(self) -> int | None:
        """The ID of the member's process on this machine, or None if it has none here."""
        process = find_part(self, Process)
        return process.host_pid if process else self.__host_pid

    @host_pid.setter
    def host_pid(self, pid: int | None) -> None:
        self.__host_pid = pid

    @property
    def running(self) -> bool:
        """Whether the member is up and not paused. True if Gauntlet does not control its process."""
        process = find_part(self, Process)
        return process is None or (process.pid is not None and not process.paused)

    @property
    def paused(self) -> bool:
        """Whether the member is frozen by `pause`."""
        process = find_part(self, Process)
        return process.paused if process else False

    @property
    def turned_away(self) -> bool:
        """Whether the member exited because the cluster that it tried to `join` rejected it.

        That happens if the cluster's members have changed, or it does not know the new member yet, or it did
        not respond. It is normal for etcd, and does not count as a crash.
        """
        process = find_part(self, JoiningProcess)
        return process.turned_away if process else False

    def state(self, pid: int) -> str | None:
        """Returns the state of the member's process `pid`, such as R, S or T (stopped), or None if it is
        gone.
        """
        if inspectable := find_part(self, InspectableProcess):
            return inspectable.state(pid)
        process = find_part(self, Process)
        if process is None or pid != process.pid:
            return None
        return "T" if process.paused else "S"

    async def kill(self) -> None:
        """Kills the member with SIGKILL, and returns when the process is gone."""
        process = self.__living(Process)
        self._gauntlet_may_be_down = True
        await process.kill()

    async def restart(self) -> None:
        """Starts the member again with the same data. Does not wait until it serves."""
        await self.__stopped(Process).restart()
        self._gauntlet_may_be_down = False

    def install(self, program: str) -> None:
        """Makes a stopped member run this one of `Target.programs` from its next start on, with the same
        data:

            await member.terminate()        # or kill
            member.install("3.7.4")
            await member.restart()

        etcd's upgrade rules apply. Upgrades go one minor release at a time. A rollback is possible while a
        member of the older release is in the cluster; once all run the newer one, it takes a
        `Maintenance/Downgrade` first (VALIDATE, then ENABLE; since 3.6). Raises TargetError, and changes
        nothing, if the program is incompatible with the other members or cannot read the data.
        """
        self.__stopped(UpgradableProcess).install(program)

    async def pause(self) -> None:
        """Freezes the member with SIGSTOP, and returns when the process has stopped."""
        await self.__living(Process).pause()

    async def resume(self) -> None:
        """Resumes a paused member with SIGCONT."""
        await self.__living(Process).resume()

    async def terminate(self, grace: float = 10.0) -> int:
        """Stops the member with SIGTERM, or SIGKILL after `grace` seconds, and returns its return code."""
        process = self.__living(Process)
        self._gauntlet_may_be_down = True
        if type(process).__module__.startswith("gauntlet."):  # Built-in parts keep to the grace themselves.
            return await process.terminate(grace)
        with suppress(TimeoutError):
            async with asyncio.timeout(grace + _OVERDUE_SECONDS):
                return await process.terminate(grace)
        await self.leave()
        return _KILLED

    async def join(self, cluster: str) -> None:
        """Starts a spare member with an empty disk, to join a cluster that has already added it.

        `cluster` lists all members, including this one, as in --initial-cluster. The member exits by itself
        when it is removed or `turned_away`.
        """
        process = self.__part(JoiningProcess)
        await self.leave()
        await process.join(cluster)

    async def leave(self) -> None:
        """Kills the member with SIGKILL, unless it has already exited."""
        if self.__part(Process).pid is not None:
            await self.kill()

    @property
    def failpoints(self) -> Failpoints:
        """The interface to the member's failpoints. Raises TargetError if it was not started with them."""
        return self.__part(FailpointProcess).failpoints

    async def crash_at(self, point: str, passes: int) -> None:
        """Arms the failpoint so that the member panics there after passing it `passes` times.

        That exit does not count as an unexpected crash. Raises the same errors as `Failpoints.arm`.
        """
        self.__part(FailpointProcess).expect_panic()
        await self.failpoints.arm(point, f'{passes}*off->panic("{point}")')

    def crashed_at(self) -> str:
        """Returns the failpoint at which the member's last process crashed, or an empty string."""
        process = find_part(self, FailpointProcess)
        return process.crashed_at() if process else ""

    async def lose_power(self, syncs: int) -> str:
        """Simulates a power loss, and returns a description of what happened to the unsynced writes.

        The power fails during a sync, after `syncs` syncs have passed, or soon if the member does not sync.
        Only synced data is certain to survive. The member stays down until `restart`.
        """
        return await self.__part(VolatileDisk).lose_power(syncs)

    async def break_disk(self, error: int) -> None:
        """Makes every write and sync fail with this errno until `mend_disk`. The member may exit as a
        result.
        """
        disk = self.__part(Disk)
        self._gauntlet_may_be_down = True
        await disk.break_disk(error)

    async def flip_bit(self) -> str:
        """Flips one bit in the files of a member that is down, and returns a description of where.

        The member may then refuse to start.
        """
        return await self.__part(CorruptibleDisk).flip_bit()

    async def tear_file(self, which: str) -> str:
        """Simulates a torn write in the `log` (WAL), newest `snapshot` or `database` of a member that is
        down.

        Returns a description of the damage, or "" if there is no such file. The member must start with a torn
        WAL, but may refuse to start with the other two.
        """
        return await self.__part(HostDisk).tear_file(which)

    async def mend_disk(self) -> bool:
        """Ends `break_disk` and `stall_disk`, and restores a damaged file unless the member is running with
        it.

        Returns whether the member's data is usable. It is not if the member continued with the damaged file
        and then exited: what it acknowledged is unknown, so it has to be replaced.
        """
        usable = await self.__part(Disk).mend_disk()
        self._gauntlet_may_be_down = self.pid is None
        return usable

    async def slow_disk(self, ms: int) -> None:
        """Delays every write by up to `ms` milliseconds. Zero ends the delays."""
        await self.__part(Disk).slow_disk(ms)

    async def stall_disk(self, but_database: bool = False) -> None:
        """Blocks all syncs until `mend_disk`. With `but_database`, syncs of the database file still
        complete.
        """
        await self.__part(StallingDisk).stall_disk(but_database)

    async def stall_database(self, ms: int) -> bool:
        """Delays every sync of the database file by `ms` until `mend_disk`. Returns False if there is
        none.
        """
        return await self.__part(StallingDisk).stall_database(ms)

    async def hold_log(self, held: bool) -> None:
        """Blocks or unblocks the member's log output. While it is `held`, the member hangs on its first log
        line.
        """
        await self.__part(StallingDisk).hold_log(held)

    def disk_counts(self) -> DiskCounts:
        """Returns the counters of disk faults. Raises TargetError if the target does not control the disk."""
        return self.__part(Disk).disk_counts()

    def log_mark(self) -> object:
        """Returns a value that changes whenever the member writes its WAL, or None if that cannot be
        observed.
        """
        disk = find_part(self, CorruptibleDisk)
        return disk.log_mark() if disk else None

    def open_files(self) -> int:
        """Returns how many files and connections the member's processes have open, or 0 if it has exited."""
        return self.__part(InspectableProcess).open_files()

    async def set_clock(self, ahead: float, rate: float) -> None:
        """Moves the wall clock by `ahead` seconds, and makes the clocks advance `rate` seconds per real
        second.
        """
        await self.__part(Clock).set_clock(ahead, rate)

    async def wall_clock(self) -> float:
        """Returns the member's wall-clock time in seconds since 1970, from the Date header of an HTTP
        response.

        It is accurate to a second. Raises OSError if the member does not report it.
        """
        answer = await get_page(self, "/version")
        date = parsedate_tz(answer.headers.get("date", ""))
        if date is None:
            raise ConnectionError(f"{self.name} does not say what time it is")
        return float(mktime_tz(date))

    def log_tail(self, lines: int = 20) -> list[str]:
        """The last lines of the member's log; empty if it has none."""
        return tail(self.log, lines) if self.log is not None else []

    async def is_healthy(self, timeout: float = 3.0, through_link: bool = False) -> bool:
        """Returns whether the member has a leader, serves a linearizable read, and has no alarm but
        NOSPACE.
        """
        address = self.endpoint if through_link else self.direct
        get = partial(get_page, self, timeout=timeout)
        try:
            async with self.__client(address, timeout) as client, asyncio.timeout(timeout):
                health = await health_by_grpc(client, probe_key(PREFIX), get, self._gauntlet_status_as_user)
        except TimeoutError:
            health = Health(f"it gave no response for {timeout:g} s")
        return note_health(self, health)

    async def received_snapshots(self) -> int:
        """Returns how many snapshots the current process has received from other members, or 0 if
        unreported.
        """
        return await self.metric(b"etcd_network_snapshot_receive_success")

    async def defragmentations(self) -> int:
        """Returns how often the current process has defragmented its database, or 0 if unreported."""
        return await self.metric(b"etcd_disk_backend_defrag_duration_seconds_count")

    async def applied_index(self) -> int:
        """Returns the index of the last Raft entry that the member has applied, or 0 if unreported."""
        return await self.metric(b"etcd_server_proposals_applied_total")

    async def metric(self, name: bytes) -> int:
        """Returns the sum of all samples whose line on /metrics begins with `name`, or 0 if there is none."""
        return round((await metrics_if_any(self)).total_by_prefix(name.decode()))

    async def ask_version(self) -> str:
        """Returns the version that the member reports, or an empty string."""
        version = ""
        async with self.__client(self.direct, _ASK_SECONDS) as client:
            with suppress(RpcError):  # with authentication on, only users may get the status
                version = (await client.status()).version
        return version or await version_by_http(self)

    def __client(self, address: str, timeout: float) -> EtcdClient:
        from gauntlet.harness.client import EtcdClient  # loads grpcio
        from gauntlet.harness.transport.channel import wire_channel

        def dial(endpoint: str, tls: Tls | None = None) -> Channel:
            return wire_channel(endpoint, tls or self.tls, DIRECT_DIAL_SECONDS)

        return EtcdClient(address, timeout=timeout, dial=self._gauntlet_dial or dial)

    def __part[Part](self, kind: type[Part]) -> Part:
        if (part := find_part(self, kind)) is not None:
            return part
        if kind is FailpointProcess:
            raise TargetError(f"{self.name} was not started with failpoints")
        if issubclass(kind, Process) and find_part(self, Process) is None:
            raise TargetError(f"{self.name} is not a process of ours")
        raise TargetError(f"{self.name} does not support this fault: it has no {kind.__name__} part")

    def __living[ProcessPart: Process](self, kind: type[ProcessPart]) -> ProcessPart:
        process = self.__part(kind)
        if process.pid is None:
            raise TargetError(f"{self.name} is not running")
        return process

    def __stopped[ProcessPart: Process](self, kind: type[ProcessPart]) -> ProcessPart:
        process = self.__part(kind)
        if process.pid is not None:
            raise TargetError(f"{self.name} is running")
        return process


def find_part[Part](member: Member, kind: type[Part]) -> Part | None:
    """Returns the member's process, disk or clock if one is an instance of `kind`, or else None.

    A user's subclass may use those attribute names for values or properties of its own, which are ignored.
    """
    for name in ("process", "disk", "clock"):
        if isinstance(part := vars(member).get(name), kind):
            return part
    return None


def has_crashed(member: Member) -> bool:
    """Returns whether the member's process has exited although no fault explains that."""
    return find_part(member, Process) is not None and member.pid is None and not member._gauntlet_may_be_down


def note_health(member: Member, health: Health) -> bool:
    """Returns whether `health` says that the member serves, and saves any failure for `last_failure`."""
    member._gauntlet_last_failure = health.failure
    return health.serves


def last_failure(member: Member) -> str:
    """Returns ": REASON" for the member's last health check if it failed, or "", to end a timeout message."""
    return f": {printable(member._gauntlet_last_failure)}" if member._gauntlet_last_failure else ""


async def get_page(member: Member, path: str, timeout: float = _ASK_SECONDS) -> http.HttpAnswer:
    """Fetches a page such as /metrics from the port on which the member serves HTTP. Raises OSError."""
    scheme, _, address = member._gauntlet_http_url.partition("://")
    tls = None if scheme == "http" else member.tls
    return await http.request(address or member.direct, "GET", path, timeout=timeout, tls=tls)


async def read_metrics(member: Member, timeout: float = _ASK_SECONDS) -> Metrics:
    """Fetches the member's metrics. Raises OSError if the member does not respond."""
    response = await get_page(member, "/metrics", timeout)
    return Metrics(response.body.decode(errors="replace") if response.status == HTTPStatus.OK else "")


async def metrics_if_any(member: Member, timeout: float = _ASK_SECONDS) -> Metrics:
    """Fetches the member's metrics, or returns empty metrics if the member does not respond."""
    try:
        return await read_metrics(member, timeout)
    except OSError:
        return Metrics()


async def version_by_http(member: Member) -> str:
    """Returns the version on the member's page /version, or an empty string."""
    try:
        return str(json.loads((await get_page(member, "/version")).body).get("etcdserver", ""))
    except OSError, ValueError, AttributeError:
        return ""


def avoid_bugs(member: Member, references: Iterable[str]) -> None:
    """Tells the member's disk which known bugs its faults are not to trigger from now on."""
    member._gauntlet_avoided_bugs = frozenset(references)


def avoids_bug(member: Member, reference: str) -> bool:
    return reference in member._gauntlet_avoided_bugs

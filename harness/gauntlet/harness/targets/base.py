"""What a target is: members, the links into and between them, and what may be done to it."""

from __future__ import annotations

import asyncio
import json
import re
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from email.utils import mktime_tz, parsedate_tz
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Protocol, Self

from gauntlet.harness.settings.spec import Kind, TargetSpec
from gauntlet.harness.settings.terms import PREFIX
from gauntlet.harness.targets.failpoints import Failpoints
from gauntlet.harness.targets.links import Links
from gauntlet.harness.tools.cache import ToolError
from gauntlet.harness.tools.spawn import tail
from gauntlet.harness.transport import http
from gauntlet.harness.transport.tls import Tls

if TYPE_CHECKING:
    from gauntlet.harness.client import EtcdClient
    from gauntlet.harness.instrumented.build import Binary
    from gauntlet.harness.targets.trap import Trap
    from gauntlet.harness.transport.channel import Channel, Dial

# What a target lets us do. Client links are always ours to break.
NETWORK = "network"
PEER_NETWORK = "peer network"
PACKETS = "packets"  # can be lost on client links
PEER_PACKETS = "peer packets"
PROCESS = "process"
PROGRAMS = "programs"  # members can go on with another program: an upgrade, a downgrade
POWER = "power"
DISK = "disk"  # writes and syncs can fail, or take long
FILES = "files"  # what a member that is down has on its disk can be changed
LOCAL_FILES = "local files"  # and that disk is one of this machine
CLOCK = "clock"
TRACED = "traced"  # somebody can hold what members do by themselves
OPEN_FILES = "open files"  # members have a limit of them, and it can be seen how many they hold
COMMANDS = "commands"  # what becomes of its members is up to the commands of a user
FAILPOINTS = "failpoints"  # members can end or wait at named places of their code

FEW_FILES = 1024  # that a process may open under systemd and in most shells, until it asks for more
DIRECT_DIAL_SECONDS = 10.0  # past the links no fault swallows a dial, and a busy machine can make it slow
PATIENCE = 4  # times its time, for what is slow but gets on
DELAYED_SECONDS = 3.0  # of a recovery, after which lock delays are lifted for the rest of it
WATCHED_SECONDS = 3.0  # to see whether a member gets on

# Lines of ours in a member's log. Between them it may refuse its files as loudly as it likes.
DAMAGED, MENDED = "gauntlet: a file of this member is damaged", "gauntlet: that fault is over"
POWER_LOST = "gauntlet: the power failed"
RESTORED = "gauntlet: the cluster was restored, and its terms begin again"


class StatusClient(Protocol):
    async def status(self, *, timeout: float | None = None) -> Any:
        """A StatusResponse with at least the member's id, its leader and its term. RpcError."""


class TargetError(ToolError):
    """The target cannot be started or does not serve, said in one line; `detail` holds logs."""


class TargetSpecError(TargetError):
    """What was asked for with --target is not a target."""


class NotServing(TargetError):
    """A member does not serve, or does not do what it was asked, although it was waited for."""

    def __init__(self, message: str = "", detail: str = "", member: str = "") -> None:
        super().__init__(message, detail)
        self.member = member


class MemberDied(TargetError):
    """A member ended although nobody asked it to."""


def _silent(_message: str) -> None:
    """Where progress lines go when nobody wants them."""


@dataclass(frozen=True, slots=True)
class TargetOptions:
    """How to start a target. Flags come after the target's own, so they win; environment likewise."""

    directory: Path  # data directories and logs of the members
    nodes: int = 3
    spares: int = 0  # members beside the cluster, for workloads that add and remove some
    seed: int = 0  # where the target itself draws something
    short_log: bool = False  # so that a member that was away for seconds needs a snapshot
    few_files: bool = False  # members start with a soft limit of FEW_FILES
    story: bool = False  # whether simulated members `say` every change of theirs
    mutant: str = ""  # a bug that our own node is given on purpose
    failpoints: bool = False  # members are built with them, and offer them
    toxiproxy: str = "auto"
    proxied: bool = True  # False: local processes talk directly, and no link can be broken
    flags: tuple[str, ...] = ()
    member_flags: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    env: Mapping[str, str] = field(default_factory=dict)
    member_env: Mapping[str, Mapping[str, str]] = field(default_factory=dict)
    tls: bool = False  # members and clients show certificates to each other
    credentials: str = ""  # a file, for somebody's cluster (credentials.py)
    start_timeout: float = 60.0  # seconds until every member serves
    say: Callable[[str], None] = _silent
    prefix: str = PREFIX  # health checks read a key below it
    relayed: bool = False  # a relay will ask for the advertised client addresses
    lock_delays: str = ""  # a share of etcd's lock sites, or their names
    interleaving: int = 0  # beside the seed, it decides how simulated etcd schedules its goroutines
    coverage: bool = False  # etcd counts the statements that it reaches
    verbose: bool = True  # a simulated cluster says which settings the seed chose
    unlinked: frozenset[str] = frozenset()  # kinds of links (links.py) that no fault needs, and get no proxy
    episodes: bool = False  # the run decides the moments: simulated members crash at once

    def flags_of(self, member: str) -> list[str]:
        return [*self.flags, *self.member_flags.get(member, ())]

    def env_of(self, member: str) -> dict[str, str]:
        return {**self.env, **self.member_env.get(member, {})}


@dataclass(frozen=True, slots=True)
class DiskCounts:
    """Writes and syncs of a member that a fault has touched."""

    refused: int = 0
    slowed: int = 0
    held: int = 0  # until the fault ends: syncs, or lines that it prints


class Member:
    """One member; the methods that touch its process or its machine raise TargetError where it is none of
    ours."""

    connect: Callable[[str, float], EtcdClient]  # that of its target

    def __init__(self, name: str, endpoint: str, direct: str, log: Path | None) -> None:
        self.name = name
        self.endpoint = endpoint  # HOST:PORT through the client link
        self.direct = direct  # HOST:PORT past it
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
        """What it runs, in the words of `Target.programs`; "" where that is not ours to know."""
        return ""

    @property
    def pid(self) -> int | None:
        """A number that differs after each restart, or None while the member is down or has no process.

        Containers and simulated members count their starts here, so never signal it: see `host_pid`.
        """
        return None

    @property
    def host_pid(self) -> int | None:
        """The ID of the member's process on this machine, or None if it has none here."""
        return None

    @property
    def running(self) -> bool:
        """Has a process that is not paused, as far as we know."""
        return True

    @property
    def paused(self) -> bool:
        """Whether the member is frozen by `pause`."""
        return False

    @property
    def turned_away(self) -> bool:
        """Has it ended because the cluster that it was to `join` has other members by now, has not heard
        of it yet, or did not answer? That is what etcd does, and no death of its own."""
        return False

    def state(self, pid: int) -> str | None:
        """What the system says of this member's process of that id: R, S, T (stopped) ...; None: it is
        gone."""
        return None

    async def kill(self) -> None:
        """SIGKILL; returns when the process is gone."""
        raise TargetError(f"{self.name} is not a process of ours")

    async def restart(self) -> None:
        """Starts it again with the same data; does not wait until it serves."""
        raise TargetError(f"{self.name} is not a process of ours")

    def install(self, program: str) -> None:
        """From its next start on it runs this one of `Target.programs`, on the data that it has:

            await member.terminate()        # or kill
            member.install("3.7.4")
            await member.restart()

        What holds for etcd holds here. Upgrades go one minor release at a time. The way back is open while a
        member of the older release is in the cluster; once all run the newer one, it takes a
        `Maintenance/Downgrade` first (VALIDATE, then ENABLE; since 3.6). TargetError, and nothing done, when
        the program cannot be with the other members, or cannot read the data.
        """
        raise TargetError(f"{self.name} is not a process of ours")

    async def pause(self) -> None:
        """SIGSTOP; returns when the process has stopped."""
        raise TargetError(f"{self.name} is not a process of ours")

    async def resume(self) -> None:
        """SIGCONT."""
        raise TargetError(f"{self.name} is not a process of ours")

    async def terminate(self, grace: float = 10.0) -> int:
        """SIGTERM, and the return code; SIGKILL after the grace (seconds)."""
        raise TargetError(f"{self.name} is not a process of ours")

    async def join(self, cluster: str) -> None:
        """Starts a spare with an empty disk in a cluster that has added it. cluster: all members, its own URL
        too, as --initial-cluster has it. It ends by itself when it is removed, or `turned_away`."""
        raise TargetError(f"{self.name} is not a process of ours")

    async def leave(self) -> None:
        """SIGKILL, unless it has ended."""
        raise TargetError(f"{self.name} is not a process of ours")

    @property
    def failpoints(self) -> Failpoints:
        """Its failpoints, on a target that was started with them."""
        raise TargetError(f"{self.name} was not started with failpoints")

    async def crash_at(self, point: str, passes: int) -> None:
        """It is to end at this failpoint, after it has passed so many times. That is then no death of its
        own. Raises as `Failpoints.arm` does."""
        raise TargetError(f"{self.name} was not started with failpoints")

    def crashed_at(self) -> str:
        """The failpoint at which its last process ended; empty if there is none."""
        return ""

    async def lose_power(self, syncs: int) -> str:
        """The machine goes off as the member syncs its files, after so many more times or soon if there are
        none, and stays off until `restart`. It keeps for certain only what was synced. Says what became of
        the rest."""
        raise self._no_machine()

    async def break_disk(self, error: int) -> None:
        """Every write and sync fails with this errno until `mend_disk`; the member may end by itself."""
        raise self._no_machine()

    async def flip_bit(self) -> str:
        """Turns over one bit of the files of a member that is down, and says where; it may refuse to
        start."""
        raise self._no_machine()

    async def tear_file(self, which: str) -> str:
        """Tears the `log`, the newest `snapshot` or the `database` of a member that is down, and says how;
        nothing if it has none. It has to start with a torn log, and may refuse the others."""
        raise self._no_machine()

    async def mend_disk(self) -> bool:
        """Ends what `break_disk` and `stall_disk` did; puts a damaged file back, unless the member runs with
        it. False for one that has gone on with it and ended then: nobody can say what it promised, so it has
        to be replaced."""
        raise self._no_machine()

    async def slow_disk(self, ms: int) -> None:
        """Every write takes up to so much longer; 0 ends it."""
        raise self._no_machine()

    async def stall_disk(self, but_database: bool = False) -> None:
        """No sync returns until `mend_disk`; with `but_database`, none but those of its database."""
        raise self._no_machine()

    async def stall_database(self, ms: int) -> bool:
        """Every sync of its database waits so long, until `mend_disk`. False where it has none."""
        raise self._no_machine()

    async def hold_log(self, held: bool) -> None:
        """Nobody takes what the member prints while it is held; it waits with the first line."""
        raise self._no_machine()

    def disk_counts(self) -> DiskCounts:
        """The counters of disk faults. An error if the target does not control the member's disk."""
        raise self._no_machine()

    def log_mark(self) -> object:
        """Changes whenever it writes its write-ahead log; None where that cannot be seen."""
        return None

    def open_files(self) -> int:
        """How many files and connections its processes hold now; 0 if it has ended."""
        raise self._no_machine()

    async def set_clock(self, ahead: float, rate: float) -> None:
        """Moves the wall clock by so many seconds; `rate`: seconds that the clocks count in a second."""
        raise self._no_machine()

    async def wall_clock(self) -> float:
        """Seconds since 1970, as the member reads them: by its answers, to the second. OSError when it does
        not say."""
        answer = await http.request(self.direct, "GET", "/version", timeout=3.0, tls=self.tls)
        date = parsedate_tz(answer.headers.get("date", ""))
        if date is None:
            raise ConnectionError(f"{self.name} does not say what time it is")
        return float(mktime_tz(date))

    def _no_machine(self) -> TargetError:
        return TargetError(f"the machine of {self.name} is not ours to break")

    def log_tail(self, lines: int = 20) -> list[str]:
        """The last lines of the member's log; empty if it has none."""
        return tail(self.log, lines) if self.log is not None else []

    async def is_healthy(self, timeout: float = 3.0, through_link: bool = False) -> bool:
        """Answers /health with true: it has a leader and completes a linearizable read. A member whose
        quota a workload has used up still serves."""
        address = self.endpoint if through_link else self.direct
        try:
            for path in ("/health", "/health?exclude=NOSPACE"):
                answer = await http.request(address, "GET", path, timeout=timeout, tls=self.tls)
                if b"NOSPACE" not in answer.body:
                    break
            body = json.loads(answer.body)
        except (OSError, ValueError):
            return False
        if b"user name is empty" in answer.body:  # 3.5.0 refuses its own read, once it has made it
            return True
        return answer.status == 200 and isinstance(body, dict) and body.get("health") in ("true", True)

    async def received_snapshots(self) -> int:
        """How many snapshots this process has had from other members; 0 when it does not say."""
        return await self.metric(b"etcd_network_snapshot_receive_success")

    async def defragmentations(self) -> int:
        """How often this process has written its database anew; 0 when it does not say."""
        return await self.metric(b"etcd_disk_backend_defrag_duration_seconds_count")

    async def applied_index(self) -> int:
        """The last entry of the log that it has carried out; 0 when it does not say."""
        return await self.metric(b"etcd_server_proposals_applied_total")

    async def metric(self, name: bytes) -> int:
        """The value of a metric, summed over all labels; 0 when it does not say."""
        try:
            page = (await http.request(self.direct, "GET", "/metrics", timeout=3.0, tls=self.tls)).body
        except OSError:
            return 0
        return round(sum(map(float, re.findall(rb"^%b\S* (\S+)$" % name, page, re.MULTILINE))))

    async def ask_version(self) -> str:
        """Empty when it does not say."""
        try:
            answer = await http.request(self.direct, "GET", "/version", timeout=3.0, tls=self.tls)
            return str(json.loads(answer.body).get("etcdserver", ""))
        except (OSError, ValueError, AttributeError):
            return ""


class Target(ABC):
    """A cluster under test. Use it as an async context manager."""

    def __init__(self, name: str, options: TargetOptions) -> None:
        self.name = name  # as on the command line
        self.spec = TargetSpec.parse(name)
        self.options = options
        self.members: dict[str, Member] = {}
        self.spares: dict[str, Member] = {}
        self.versions: dict[str, str] = {}
        self.waiting: set[str] = set()  # members that somebody waits for now
        self.whole = True  # has it all of etcd's API? Known once it is started
        self.passes_http = True  # False where a proxy keeps clients from the members' HTTP
        self._links: Links | None = None
        self._delaying = False

    def configure(self, options: TargetOptions) -> None:
        """Before the start: other flags and spares, which depend on the faults that it allows."""
        self.options = options

    @property
    def etcd_versions(self) -> list[str]:
        """Once it is started: the versions of etcd itself, not of other stores, that members run or may be
        given. They decide which known bugs apply."""
        return sorted({*self.versions.values()}) if self.spec.kind in (Kind.DOCKER, Kind.ENDPOINTS) else []

    @property
    def dial(self) -> Dial:
        """Makes the channels of its clients, with what members ask for. Those that go past the links are
        the harness's own, and use our wire: grpcio hands over one message in several turns of the loop, so
        that a watch of the whole store would fall behind the clients who write."""
        return self._dial_by(wire=False)

    @property
    def wire(self) -> Dial:
        """Like `dial`, but with our wire at every address, wherever the members speak gRPC. A subclass
        with a `dial` of its own keeps that."""
        return self._dial_by(wire=True) if type(self).dial is Target.dial else self.dial

    def _dial_by(self, wire: bool) -> Dial:
        from gauntlet.harness.transport.channel import GrpcChannel, wire_channel  # loads grpcio

        def dial(endpoint: str, tls: Tls | None = None) -> Channel:
            there = (*self.members.values(), *self.spares.values())
            asked = (member.tls for member in there if endpoint in (member.endpoint, member.direct))
            tls, channel = tls or next(asked, None), wire_channel if wire else GrpcChannel
            if any(endpoint == member.direct and (wire or endpoint != member.endpoint) for member in there):
                return wire_channel(endpoint, tls, DIRECT_DIAL_SECONDS)
            return (
                channel(endpoint, tls)
                if self.options.proxied
                else channel(endpoint, tls, DIRECT_DIAL_SECONDS)
            )

        return dial

    def connect(self, endpoint: str, timeout: float) -> EtcdClient:
        """A client of a member, at either address; seconds for a call."""
        from gauntlet.harness.client import EtcdClient

        return EtcdClient(endpoint, timeout=timeout, dial=self.dial)

    @property
    def gateway(self) -> Dial | None:
        """Makes channels to the JSON gateways of its members, where they have them for certain."""
        return None

    def reserved_addresses(self, count: int) -> Sequence[str]:
        """So many `HOST:PORT` for members to dial in vain, reserved until the target stops. None where the
        members' machine is not this one."""
        return ()

    @property
    def user(self) -> str:
        """Whom clients have to log in as, on a cluster that has authentication on before we come. `connect`
        knows the password."""
        return ""

    @property
    def programs(self) -> Sequence[str]:
        """What members can run, each once, in the order of --target. Known before the start."""
        return ()

    @property
    def has_links(self) -> bool:
        """False before the start, and where no proxy was needed."""
        return self._links is not None

    @property
    def links(self) -> Links:
        """The connections that faults can break. TargetError before the target has started."""
        if self._links is None:
            raise TargetError(f"{self.name} is not started")
        return self._links

    @property
    def endpoints(self) -> dict[str, str]:
        """`HOST:PORT` by member name, through the links that faults break."""
        return {name: member.advertised or member.endpoint for name, member in self.members.items()}

    @property
    def direct_endpoints(self) -> dict[str, str]:
        """`HOST:PORT` by member name, bypassing the links that faults break."""
        return {name: member.direct for name, member in self.members.items()}

    @property
    def tested_endpoints(self) -> dict[str, str]:
        """Like `direct_endpoints`, but through the proxies of a target that has some under test."""
        return self.direct_endpoints

    @property
    @abstractmethod
    def capabilities(self) -> frozenset[str]:
        """What faults can act on here, in the terms of `Fault.needs`."""

    def can(self, capability: str) -> bool:
        """Whether this is one of the target's `capabilities`."""
        return capability in self.capabilities

    @property
    def member_names(self) -> list[str]:
        """Known before the start, so that a plan can be drawn."""
        return [f"m{number}" for number in range(1, self.options.nodes + 1)]

    @property
    def spare_names(self) -> list[str]:
        """The names reserved for members that join later."""
        nodes = self.options.nodes
        return [f"m{number}" for number in range(nodes + 1, nodes + self.options.spares + 1)]

    @abstractmethod
    async def start(self) -> None:
        """Returns when every member serves; TargetError (nothing left running) when that fails."""

    @abstractmethod
    async def stop(self) -> None:
        """Stops everything, though the caller be cancelled; may be called twice and after a failed start."""

    def now(self) -> datetime:
        """The time that the members write into their logs."""
        return datetime.now(UTC)

    def check(self) -> None:
        """Raises MemberDied when a member ended by itself since the start."""
        return

    def witnesses(self, clients: Mapping[str, StatusClient]) -> Mapping[str, StatusClient]:
        """Whom to ask who leads: these clients of the members, unless the target can look inside."""
        return clients

    @property
    def instrumented(self) -> list[Binary]:
        """Once it is started: those of its programs that Gauntlet has built with hooks."""
        return []

    def write_logs(self) -> None:
        """Brings the members' log files up to date, where the logs are kept in memory."""
        return

    def delay_locks(self, on: bool) -> None:
        """Turns the lock delays of instrumented members on or off."""
        self._delaying = on

    def dump_goroutines_after(self, seconds: float) -> None:
        """Writes the stacks of simulated etcd members beside their logs then."""
        raise TargetError(f"{self.name} has no simulated etcd")

    async def members_changed(self) -> None:
        """Called by members when their processes change; the switchboard must know the pids."""
        return

    async def wait_healthy(self, timeout: float) -> None:
        """Every member serves, directly and through its client link; TargetError after so many seconds. A
        member that is catching up then gets more."""
        loop = asyncio.get_running_loop()
        began = loop.time()
        lift = loop.call_later(DELAYED_SECONDS, self.delay_locks, False) if self._delaying else None
        try:
            await asyncio.gather(*(self._wait_member(each, began, timeout) for each in self.members.values()))
        finally:
            if lift:
                lift.cancel()
        if lift:
            self.delay_locks(True)

    async def _wait_member(self, member: Member, began: float, timeout: float) -> None:
        loop, allowed = asyncio.get_running_loop(), timeout
        self.waiting.add(member.name)
        try:
            for through_link in (False, True):
                while not await self._serves(member, through_link):
                    self.check()
                    if loop.time() <= began + allowed:
                        await asyncio.sleep(0.05)
                    elif allowed < PATIENCE * timeout and await self._catches_up(member):
                        allowed += timeout
                    elif not await self._serves(member, through_link):  # else it caught up as we watched
                        where = " through its client link" if through_link else ""
                        raise NotServing(
                            f"{self.name}: {member.name} does not serve{where} after {allowed:.0f} s",
                            detail="\n".join(member.log_tail()),
                            member=member.name,
                        )
        finally:
            self.waiting.discard(member.name)

    async def _catches_up(self, member: Member) -> bool:
        """Does it carry entries out, seconds behind another member? One that keeps up has no excuse. One
        that was started again says nothing until it has caught up, but it writes its log."""
        if len(self.members) == 1:
            return False
        furthest = max(await asyncio.gather(*(each.applied_index() for each in self.members.values())))
        applied, mark = await member.applied_index(), member.log_mark()
        if applied and applied >= furthest:
            return False
        await asyncio.sleep(WATCHED_SECONDS)
        now = await member.applied_index()
        return applied < now < furthest if now else member.log_mark() != mark

    async def _serves(self, member: Member, through_link: bool) -> bool:
        return await member.is_healthy(3.0, through_link)

    async def __aenter__(self) -> Self:
        try:
            await self.start()
        except BaseException:
            await self.stop()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        await self.stop()

"""The base class of a cluster under test (`Target`), with its members, links, capabilities and options."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, Protocol, Self

from gauntlet.harness.settings.etcd_settings_parser import experimental_settings, without_settings
from gauntlet.harness.settings.external_limits import PREFIX
from gauntlet.harness.settings.target_spec import Kind, TargetSpec
from gauntlet.harness.targets.capabilities import (
    ALL_CAPABILITIES,
    LINK_CAPABILITIES,
    PART_FOR,
    Capabilities,
)
from gauntlet.harness.targets.capabilities import CLOCK as CLOCK
from gauntlet.harness.targets.capabilities import COMMANDS as COMMANDS
from gauntlet.harness.targets.capabilities import DISK as DISK
from gauntlet.harness.targets.capabilities import FAILPOINTS as FAILPOINTS
from gauntlet.harness.targets.capabilities import FILES as FILES
from gauntlet.harness.targets.capabilities import LOCAL_FILES as LOCAL_FILES
from gauntlet.harness.targets.capabilities import NETWORK as NETWORK
from gauntlet.harness.targets.capabilities import OPEN_FILES as OPEN_FILES
from gauntlet.harness.targets.capabilities import PACKETS as PACKETS
from gauntlet.harness.targets.capabilities import PEER_NETWORK as PEER_NETWORK
from gauntlet.harness.targets.capabilities import PEER_PACKETS as PEER_PACKETS
from gauntlet.harness.targets.capabilities import POWER as POWER
from gauntlet.harness.targets.capabilities import PROCESS as PROCESS
from gauntlet.harness.targets.capabilities import PROGRAMS as PROGRAMS
from gauntlet.harness.targets.capabilities import SHELL as SHELL
from gauntlet.harness.targets.capabilities import TRACED as TRACED
from gauntlet.harness.targets.errors import MemberDied as MemberDied
from gauntlet.harness.targets.errors import NotServing as NotServing
from gauntlet.harness.targets.errors import TargetError as TargetError
from gauntlet.harness.targets.errors import TargetSpecError as TargetSpecError
from gauntlet.harness.targets.learned_target_facts import state_of
from gauntlet.harness.targets.links import Links, note_serving
from gauntlet.harness.targets.member import DIRECT_DIAL_SECONDS as DIRECT_DIAL_SECONDS
from gauntlet.harness.targets.member import Member as Member
from gauntlet.harness.targets.member import has_crashed, last_failure
from gauntlet.harness.targets.member_parts import (
    Clock,
    Disk,
    JoiningProcess,
    Process,
    declared_parts,
)
from gauntlet.harness.targets.member_parts import DiskCounts as DiskCounts
from gauntlet.harness.text.member_log_parser import crash_excerpt
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.transport.tls import Tls

if TYPE_CHECKING:
    from gauntlet.harness.client import EtcdClient
    from gauntlet.harness.records.external_cluster_status import Examination
    from gauntlet.harness.targets.instrumented_etcd.build import Binary
    from gauntlet.harness.transport.channel import Channel, Dial

FEW_FILES = 1024  # that a process may open under systemd and in most shells, until it asks for more
PATIENCE = 4  # times its time, for what is slow but gets on
DELAYED_SECONDS = 3.0  # of a recovery, after which lock delays are lifted for the rest of it
WATCHED_SECONDS = 3.0  # to see whether a member gets on


class StatusClient(Protocol):
    async def status(self, *, timeout: float | None = None) -> Any:
        """Returns a StatusResponse with at least the member's ID, leader and term. Raises RpcError on
        failure.
        """


def _silent(_message: str) -> None:
    """Discards a progress message. This is the default of `TargetOptions.say`."""


@dataclass(frozen=True, slots=True)
class TargetOptions:
    """The options for starting a target. Its flags and environment variables override the target's own."""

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
    credentials: str = ""  # a file, for somebody's cluster (load_credentials.py)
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
    shell: str = ""  # a command that opens a shell at a member of somebody's cluster
    serve_timeout: float = 0.0  # seconds that every wait for the members gets at least (deadlines.py)

    def flags_of(self, member: str) -> list[str]:
        own = self.member_flags.get(member, ())
        return [*without_settings(self.flags, experimental_settings(own)), *own]

    def env_of(self, member: str) -> dict[str, str]:
        return {**self.env, **self.member_env.get(member, {})}


class Target(ABC):
    """A cluster under test. Use it as an async context manager."""

    parts: tuple[type, ...] = ()
    """The control interfaces, such as `Process` or `Disk`, that every member has. They decide
    `capabilities`.
    """
    accepts: tuple[str, ...] = ()
    """Which of the options `flags`, `env` and `tls` a user's target supports. Others are reported as
    unused.
    """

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
        """Replaces the target's options before it starts.

        The flags and spare members of a run depend on which faults the target supports, so they are set late.
        """
        self.options = options

    @property
    def etcd_versions(self) -> list[str]:
        """The versions of etcd itself, not of other stores, that members run or may be switched to.

        They are known once the target has started, and decide which known bugs apply.
        """
        may_be_etcd = self.spec.kind in (Kind.DOCKER, Kind.ENDPOINTS) or self.spec.own_class
        return sorted({*self.versions.values()}) if may_be_etcd else []

    @property
    def dial(self) -> Dial:
        """The function that opens a client's channel to a member, with the TLS settings that the member
        needs.

        Channels that bypass the faulty links are the harness's own, and use Gauntlet's own gRPC transport:
        grpcio delivers one message over several turns of the event loop, so a watch of the whole store would
        fall behind the writing clients.
        """
        return self._dial_by(wire=False)

    @property
    def wire(self) -> Dial:
        """A function that opens a channel to a member, always with Gauntlet's own gRPC transport instead of
        grpcio.

        That holds wherever the members speak gRPC. If a subclass overrides `dial`, the usual way to open a
        channel, this is its `dial`.
        """
        return self._dial_by(wire=True) if type(self).dial is Target.dial else self.dial

    def _dial_by(self, wire: bool) -> Dial:
        from gauntlet.harness.transport.channel import grpc_channel, wire_channel  # loads grpcio

        def dial(endpoint: str, tls: Tls | None = None) -> Channel:
            there = (*self.members.values(), *self.spares.values())
            asked = (member.tls for member in there if endpoint in (member.endpoint, member.direct))
            tls, channel = tls or next(asked, None), wire_channel if wire else grpc_channel
            if any(endpoint == member.direct and (wire or endpoint != member.endpoint) for member in there):
                return wire_channel(endpoint, tls, self._gauntlet_dial_seconds(endpoint))
            return (
                channel(endpoint, tls)
                if self.options.proxied
                else channel(endpoint, tls, self._gauntlet_dial_seconds(endpoint))
            )

        return dial

    def _gauntlet_dial_seconds(self, endpoint: str) -> float:
        """Returns the timeout in seconds for connecting to this endpoint directly, without a proxy."""
        return DIRECT_DIAL_SECONDS

    def connect(self, endpoint: str, timeout: float) -> EtcdClient:
        """Returns a client for a member's proxied or direct address. `timeout` is in seconds, for each
        call.
        """
        from gauntlet.harness.client import EtcdClient

        return EtcdClient(endpoint, timeout=timeout, dial=self.dial)

    @property
    def gateway(self) -> Dial | None:
        """The function that opens channels to the members' JSON gateways, or None if they may have no
        gateway.
        """
        return None

    def free_address(self) -> str:
        """Reserves a `127.0.0.1:PORT` on which a member of a user's target can listen until `stop`."""
        state = state_of(self)
        if state.ports is None:
            state.ports = PortPool()
        return f"127.0.0.1:{state.ports.take()}"

    def reserved_addresses(self, count: int) -> Sequence[str]:
        """Returns `count` unused `HOST:PORT` addresses, to which members' connections will fail.

        They are reserved until the target stops. The result is empty if the members are on another machine.
        """
        return ()

    @property
    def user(self) -> str:
        """The user that clients must log in as if the cluster already has authentication on, otherwise "".

        Clients from `connect` supply the password.
        """
        return ""

    @property
    def programs(self) -> Sequence[str]:
        """The distinct programs that members can run, in the order of --target. Known before the start."""
        return ()

    @property
    def has_links(self) -> bool:
        """Whether `links` is available. It is not before the start, or if no proxy was needed."""
        return self._links is not None

    @property
    def links(self) -> Links:
        """The connections that faults can break. Raises TargetError before the target has started."""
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
        """`HOST:PORT` by member name, bypassing the links that faults break, but not a proxy under test.

        Only for a `proxy:` target does this differ from `direct_endpoints`.
        """
        return self.direct_endpoints

    @property
    def capabilities(self) -> frozenset[str]:
        """The kinds of faults that this target supports, as the names in `Fault.needs`. Known before the
        start.
        """
        return Capabilities.from_missing({name: self.missing_for(name) for name in ALL_CAPABILITIES})

    def missing_for(self, capability: str) -> str | None:
        """Returns None if the target has the capability, or else a phrase that completes "The fault needs
        ...".

        By default the `parts` decide. Override it to give a better reason, or to withhold a capability.
        """
        if capability in LINK_CAPABILITIES:
            return "links that Gauntlet can break, which this target does not have"
        if capability in (COMMANDS, SHELL):
            return "an external cluster: --target endpoints:HOST:PORT,..."
        part = PART_FOR.get(capability)
        if part is not None and self.__has_part(part):
            return None
        if part in (Process, Disk, Clock):
            return f"members with a {capability} part, which {type(self).__name__}.parts does not list"
        return "a built-in target that supports it, such as etcd:/path/to/etcd"

    def __has_part(self, kind: type) -> bool:
        return any(issubclass(part, kind) for part in declared_parts(type(self)))

    def can(self, capability: str) -> bool:
        """Whether this is one of the target's `capabilities`."""
        return capability in self.capabilities

    @property
    def member_names(self) -> list[str]:
        """The names of the initial members. They are known before the start, so that faults can be
        planned.
        """
        return [f"m{number}" for number in range(1, self.options.nodes + 1)]

    @property
    def spare_names(self) -> list[str]:
        """The names reserved for members that join later. There are none if the target cannot start any."""
        # A class that was written before there were parts, and is used as then, may start these members.
        predates_parts = type(self).capabilities is not Target.capabilities and not self.spec.own_class
        if not (predates_parts or self.__has_part(JoiningProcess)):
            return []
        nodes = self.options.nodes
        return [f"m{number}" for number in range(nodes + 1, nodes + self.options.spares + 1)]

    @abstractmethod
    async def start(self) -> None:
        """Starts the cluster and fills `members`. Raises TargetError if that fails.

        It returns when every member serves. A user's class that `--target` names may return sooner and leave
        `versions` empty: Gauntlet then waits for the members and asks them.
        """

    @abstractmethod
    async def stop(self) -> None:
        """Stops everything, even if the caller is cancelled. May be called twice, and after a failed
        start.
        """

    def now(self) -> datetime:
        """Returns the current time of the clock that the members use for the timestamps in their logs."""
        return datetime.now(UTC)

    def check(self) -> None:
        """Raises MemberDied when a member ended by itself since the start."""
        for member in self.members.values():
            if has_crashed(member):
                raise MemberDied(f"{member.name} died", crash_excerpt(member.log_tail))

    def witnesses(self, clients: Mapping[str, StatusClient]) -> Mapping[str, StatusClient]:
        """Returns the clients to ask for the current leader, by member.

        These are the given `clients`, unless the target can inspect its members' state directly.
        """
        return clients

    @property
    def instrumented(self) -> list[Binary]:
        """The target's etcd binaries that Gauntlet has built with instrumentation. Known once it has
        started.
        """
        return []

    def write_logs(self) -> None:
        """Brings the members' log files up to date, where the logs are kept in memory."""
        return

    def _gauntlet_precise_network(self) -> AbstractContextManager[None]:
        """Returns a context manager within which a simulated network behaves like loopback. By default a
        no-op.

        It surrounds a sharp phase, in which workloads pause and probes look for short races. The usual
        simulated network may be too coarse and lossy for that.
        """
        return nullcontext()

    def delay_locks(self, on: bool) -> None:
        """Turns on or off the pauses that instrumented etcd builds make where they take a mutex, to provoke
        races.
        """
        self._delaying = on

    def dump_goroutines_after(self, seconds: float) -> None:
        """Schedules a dump of simulated etcd members' goroutine stacks, beside their logs, after
        `seconds`.
        """
        raise TargetError(f"{self.name} has no simulated etcd")

    async def members_changed(self) -> None:
        """Notifies the target that a member's process has changed.

        The proxy for peer traffic needs the current PIDs, to tell which member opened a connection.
        """
        return

    async def wait_healthy(self, timeout: float) -> None:
        """Waits until every member serves, both directly and through its client link.

        Raises TargetError after `timeout` seconds. A member that is still catching up then gets more time.
        """
        connect_members(self)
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
        if state_of(self).start_seconds is None:
            state_of(self).start_seconds = loop.time() - began
        if isinstance(self._links, Links):
            note_serving(self._links)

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
                        cluster = "" if self.spec.has_own_flags else f"{self.name}: "  # a command is long
                        raise NotServing(
                            f"{cluster}{member.name} does not serve{where} after {allowed:.0f} s"
                            + last_failure(member),
                            detail="\n".join(member.log_tail()),
                            member=member.name,
                        )
        finally:
            self.waiting.discard(member.name)

    async def _catches_up(self, member: Member) -> bool:
        """Returns whether the member lags behind another and is still making progress.

        A member that is up to date does not count. A restarted member reports no applied index until it has
        caught up, so growth of its log file counts as progress.
        """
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


def examination_of(target: Target) -> Examination:
    """Returns the latest findings on an external cluster's endpoints and members. Empty for other targets."""
    from gauntlet.harness.records.external_cluster_status import Examination  # loads msgspec

    return state_of(target).examination or Examination()


async def wait_for_members(target: Target, names: Sequence[str], timeout: float) -> None:
    """Waits until the named members or spares serve, as `Target.wait_healthy` does for all members."""
    connect_members(target)
    began, known = asyncio.get_running_loop().time(), target.members | target.spares
    for name in names:
        await target._wait_member(known[name], began, timeout)


def connect_members(target: Target) -> None:
    """Gives each member and spare the target's functions for opening connections."""
    for member in (*target.members.values(), *target.spares.values()):
        member._gauntlet_dial = target.wire
        if not hasattr(member, "connect"):
            member.connect = target.connect

"""A cluster of local processes: the reference node, etcd binaries, or both, wired through Toxiproxy.

Who listens where, for a member m1 of m1..m3 (all on 127.0.0.1):
- its own client and peer ports, known to nobody but the proxies;
- proxy client-m1 in front of the client port: the address clients get, and m1's advertised client URL;
- the switchboard's port for m1: its advertised peer URL, the same for every member that dials it;
- proxies peer-m2-m1 and peer-m3-m1, each with m1's peer port as upstream;
- for a command with a backend, a port of the switchboard that only m1 dials, and proxy peer-m1-backend.
If `TargetOptions.proxied` is false, there are only the members' own ports, and no proxies. With
`TargetOptions.unlinked`, the proxies of clients or of peers are left out.

Order of the start: ports, Toxiproxy, proxies, switchboard, members, then wait until each serves. If another
process took one of the ports in between, everything is stopped and started again with other ports.
"""

from __future__ import annotations

import asyncio
import os
import secrets
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from itertools import permutations, product
from typing import TYPE_CHECKING

from gauntlet.harness.targets.base import (
    CLOCK,
    DISK,
    FAILPOINTS,
    NETWORK,
    PACKETS,
    PEER_NETWORK,
    PEER_PACKETS,
    POWER,
    PROGRAMS,
    TRACED,
    Member,
    MemberDied,
    Target,
    TargetError,
    TargetOptions,
)
from gauntlet.harness.targets.capabilities import LINK_CAPABILITIES
from gauntlet.harness.targets.failpoints import VARIABLE
from gauntlet.harness.targets.instrumented_etcd.build import Binary
from gauntlet.harness.targets.links import (
    BACKEND,
    CLIENT,
    PEER,
    Link,
    hide_spares,
    links_through,
    with_spares,
)
from gauntlet.harness.targets.local.member import (
    DELAYING,
    HOST,
    LocalClock,
    LocalDisk,
    LocalMember,
    LocalProcess,
)
from gauntlet.harness.targets.local.member_flags import Launch, Launcher, without_planned_variables
from gauntlet.harness.targets.local.member_programs import (
    MemberPlan,
    Program,
    check_together,
    successor,
)
from gauntlet.harness.targets.local.member_programs import program as program_named
from gauntlet.harness.targets.local.startup_log_diagnosis import (
    ListenerWatch,
    busy_port,
    busy_port_error,
    colliding_variable,
    collision_error,
)
from gauntlet.harness.targets.machine.clock import missing_for_clocks
from gauntlet.harness.targets.machine.data_files import (
    data_of,
    remove_data,
    shorten_data,
)
from gauntlet.harness.targets.machine.strace_disk_faults import missing_for_tracing
from gauntlet.harness.targets.network.packet_loss import missing_for_packet_loss
from gauntlet.harness.targets.network.peer_switchboard_client import (
    OwnAddress,
    SwitchboardClient,
    SwitchboardError,
)
from gauntlet.harness.text.member_log_parser import crash_excerpt
from gauntlet.harness.tools.cancel_safe_asyncio import shielded
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.tools.watchdog import guard_directory
from gauntlet.harness.toxiproxy.launch import OURS, ToxiproxyServer, ToxiproxySpecError, start_toxiproxy
from gauntlet.harness.toxiproxy.launch import check_spec as check_toxiproxy
from gauntlet.harness.transport.tls import Tls

if TYPE_CHECKING:
    from gauntlet.harness.targets.local.certificates import Certificates
    from gauntlet.harness.transport.channel import Dial

_ATTEMPTS = 3
_PORT_TAKEN = "address already in use"
_LISTENS_WHERE_IT_ADVERTISES = (
    "listens on the address that it advertises, where Gauntlet's proxy has to be: let it listen on"
    " {peer_port} and advertise {advertised}, or do without faults between members by"
    " --faults client,process,machine"
)


class _PortTaken(TargetError):
    """Another process took a port between Gauntlet's reserving it and the member's binding it."""


def _host_and_port(address: str) -> tuple[str, int]:
    host, _, port = address.rpartition(":")
    return host, int(port)


class LocalCluster(Target):
    parts = (LocalProcess, LocalDisk, LocalClock)
    member_kind = LocalMember
    one_port = False
    """Whether members serve their peers on the same port as their clients."""

    def __init__(self, name: str, options: TargetOptions, programs: Sequence[Program]) -> None:
        """Creates the cluster without starting it. `programs` has one per member, then any for upgrades."""
        super().__init__(name, options)
        if options.nodes < 1:
            raise TargetError(f"a cluster has at least one member, not {options.nodes}")
        check_toxiproxy(options.toxiproxy)
        self.toxiproxy: ToxiproxyServer | None = None
        self._given = programs
        self._programs = {program.name: program for program in programs}
        self._switchboard: SwitchboardClient | None = None
        self._ports: PortPool | None = None
        self._local: dict[str, LocalMember] = {}
        self._launcher = Launcher(options, ())
        self._launches: dict[str, Launch] = {}  # the latest of each member
        self._own_ports: set[str] = set()
        self._to_backends: dict[Link, str] = {}  # the address that the link's member dials
        self._listeners: ListenerWatch | None = None  # only while the cluster starts
        self._unguard: Callable[[], None] = lambda: None

    def missing_for(self, capability: str) -> str | None:
        if capability in LINK_CAPABILITIES and not self.options.proxied:
            return "a cluster that was started with proxies on its links"
        if capability in (NETWORK, PEER_NETWORK):
            return None
        if capability in (PACKETS, PEER_PACKETS):
            return (
                missing_for_packet_loss() if self.options.toxiproxy in OURS else "a local Toxiproxy process"
            )
        if capability in (DISK, POWER, TRACED):
            return missing_for_tracing()
        if capability == CLOCK:
            return missing_for_clocks()
        if capability == PROGRAMS and len(self._programs) == 1:
            return "several versions: --target etcd:3.6.17,3.6.17,3.6.17,3.7.4"
        if capability == FAILPOINTS and not self.options.failpoints:
            return "--failpoints"
        return super().missing_for(capability)

    @property
    def etcd_versions(self) -> list[str]:
        return sorted({program.version for program in self._programs.values() if program.is_etcd})

    @property
    def gateway(self) -> Dial | None:
        from gauntlet.harness.transport.gateway import GatewayChannel  # loads grpcio

        if self.options.tls or not all(launch.has_gateway for launch in self._launches.values()):
            return None
        return GatewayChannel

    @property
    def programs(self) -> Sequence[str]:
        return tuple(self._programs)

    def command(self, plan: MemberPlan) -> Sequence[str]:
        """Returns the command line that starts the first member, without the user's flags. Call `prepare`
        first.
        """
        return self._given[0].command(plan)

    def launch_of(self, member: LocalMember) -> Launch:
        """Returns the flags and variables for the member's next start."""
        launch = self._launcher.on_this_machine(member.plan, member.runs, self._new_address)
        self._launches[member.name] = launch
        return launch

    def _new_address(self) -> str:
        """Reserves a `HOST:PORT` for a member to listen on."""
        return f"{HOST}:{self._new_port()}"

    def _new_port(self) -> int:
        assert self._ports is not None, "the cluster is started"
        port = self._ports.take()
        self._own_ports.add(str(port))
        return port

    def offer(self, name: str) -> None:
        """Adds a version or path to the `programs` that members can be switched to. Finding it may take
        long.
        """
        if name not in self._programs:
            new = program_named(name, self.options.mutant)
            self._find(new)
            self._programs[name] = new

    def _find(self, program: Program) -> None:
        program.find(self.options.say)
        if self.options.failpoints:
            program.take_failpoints(self.options.say)

    def program_for(self, member: LocalMember, name: str) -> Program:
        """Returns the program `name`, to which the member is to be upgraded or downgraded.

        Raises TargetError if the member cannot switch to it, given the programs that the other members run.
        """
        others = (self._local[each].runs for each in self.members if each != member.name)
        return successor(member.runs, name, self._programs, others, self.name)

    @property
    def instrumented(self) -> list[Binary]:
        return [program.binary for program in self._programs.values() if program.binary]

    def delay_locks(self, on: bool) -> None:
        super().delay_locks(on)
        if on:
            (self.options.directory / DELAYING).touch()
        else:
            (self.options.directory / DELAYING).unlink(missing_ok=True)

    def prepare(self) -> None:
        """Finds the members' programs, and checks that their versions can form one cluster."""
        for program in self._programs.values():
            self._find(program)
        check_together(self._given[: self.options.nodes])  # of a path the version is known only now

    def check(self) -> None:
        for name in self.members:
            member = self._local.get(name)
            if member is not None and member.died is not None:
                raise MemberDied(member.died, crash_excerpt(member.log_tail))

    async def start(self) -> None:
        self.options.directory.mkdir(parents=True, exist_ok=True)
        await asyncio.to_thread(self.prepare)
        self._unguard = guard_directory(self.options.directory, shorten_data)
        for attempt in range(1, _ATTEMPTS + 1):
            try:
                await self._start()
                return
            except _PortTaken as error:
                await self._halt(grace=0.0)
                if attempt == _ATTEMPTS:
                    raise
                self.options.say(f"{error}; starting again with other ports")
                remove_data(self.options.directory)

    async def stop(self) -> None:
        try:
            await shielded(self._halt(grace=2.0))
        finally:
            self._unguard()
            shorten_data(self.options.directory)

    def reserved_addresses(self, count: int) -> Sequence[str]:
        assert self._ports is not None, "the cluster is started"
        self._reserved += (f"{HOST}:{self._ports.take()}" for _ in range(count - len(self._reserved)))
        return self._reserved[:count]

    async def members_changed(self) -> None:
        if self._switchboard is not None:
            pids = {name: member.pid for name, member in self._local.items()}
            await self._switchboard.set_pids({name: pid for name, pid in pids.items() if pid is not None})

    async def switchboard_lookups(self) -> dict[str, int]:
        """Returns how often, and for how many microseconds, the proxy for peer traffic (the switchboard)
        looked up which member had opened a connection.
        """
        return await self._switchboard.lookups() if self._switchboard is not None else {}

    async def _start(self) -> None:
        ports = self._ports = PortPool(HOST)
        self._reserved: list[str] = []
        names = [*self.member_names, *self.spare_names]
        options = without_planned_variables(self.options) if self._given[0].follows_plan else self.options
        self._launcher = Launcher(options, names)
        certificates = await asyncio.to_thread(self._certificates)
        scheme = "http" if certificates is None else "https"
        clients = {name: self._new_address() for name in names}
        peers = clients if self.one_port else {name: self._new_address() for name in names}
        reached, shared = clients, peers
        self._to_backends = {}
        if self.options.proxied and {CLIENT, PEER} - self.options.unlinked:
            tls = certificates.tls() if certificates is not None else None
            reached, shared = await self._interpose(clients, peers, ports, tls)

        token = f"gauntlet-{os.getpid()}-{shared[names[0]].rpartition(':')[2]}"
        cluster = ",".join(f"{name}={scheme}://{shared[name]}" for name in self.member_names)
        cluster_name = f"gauntlet{secrets.token_hex(6)}"  # valid for a database, and for a bucket
        for number, name in enumerate(names):
            plan = MemberPlan(
                name=name,
                data=data_of(self.options.directory, name),
                client_url=f"{scheme}://{clients[name]}",
                peer_url=f"{scheme}://{peers[name]}",
                advertised_client_url=f"{scheme}://{reached[name]}",
                advertised_peer_url=f"{scheme}://{shared[name]}",
                initial_cluster=cluster,
                token=token,
                certificates=certificates,
                failpoint_port=self._new_port() if self.options.failpoints else None,
                cluster_name=cluster_name,
                backends=self._backends_of(name),
            )
            program = self._given[min(number, len(self._given) - 1)]
            log = self.options.directory / f"{name}.log"
            member = self.member_kind(self, plan, program, reached[name], log)
            member.connect = self.connect
            self._local[name] = member
            if name in self.spare_names:
                self.spares[name] = member
            else:
                self.members[name] = member
        if self.spec.shares_a_backend:  # a member may give up at once if it cannot reach that
            await self._start_switchboard(shared)
            await self._start_members()
        else:
            await self._start_members()
            await self._start_switchboard(shared)
        self._listeners = ListenerWatch()
        while True:
            await self.members_changed()
            try:
                await self._wait_started()
                break
            except MemberDied as error:
                self._recover_start(error)
        self._listeners = None

    async def _start_members(self) -> None:
        for name in self.members:
            self._local[name].start()

    def _backends_of(self, member: str) -> tuple[tuple[str, str], ...]:
        """Returns (real address, address that `member` dials) for each external database of the store, such
        as kine's PostgreSQL.

        The member dials a proxy that faults can break if it has one, and otherwise the real address.
        """
        linked = [address for link, address in self._to_backends.items() if link.dialer == member]
        return tuple(zip(self.spec.backends, linked or self.spec.backends, strict=True))

    def _recover_start(self, error: MemberDied) -> None:
        """Handles a member that died at startup: restarts it if that can help, or else raises the cause.

        The member is restarted if it refused an environment variable that Gauntlet set, without that
        variable.
        """
        member = next(member for member in self._local.values() if member.died)
        log = "\n".join(member.log_tail())
        if variable := colliding_variable(log):
            if variable not in self._launches[member.name].env or variable in self.options.env_of(
                member.name
            ):
                raise collision_error(variable, log) from error
            self._launcher.withheld.add(variable)
            member.process.retry_start()
        elif self._has_tried_its_advertised_address(member, log):
            raise MemberDied(f"{member.name} {_LISTENS_WHERE_IT_ADVERTISES}", log) from error
        elif (port := busy_port(log)) and port not in self._own_ports:
            raise busy_port_error(port, log) from error
        elif _PORT_TAKEN in log.lower():
            cause = f"a port of {self.name} was taken"
            if self._switchboard is not None and self.spec.has_peers and not member.runs.follows_plan:
                cause += f"; perhaps {member.name} {_LISTENS_WHERE_IT_ADVERTISES}"  # its log names no port
            raise _PortTaken(cause, log) from error
        else:
            raise MemberDied(f"{self.name} did not start: {error}", error.detail) from error

    def _has_tried_its_advertised_address(self, member: LocalMember, log: str) -> bool:
        port = member.plan.advertised_peer_url.rpartition(":")[2]
        is_refused = any(_PORT_TAKEN in line.lower() and port in line for line in log.splitlines())
        return is_refused and self._switchboard is not None and not member.runs.follows_plan

    async def _serves(self, member: Member, through_link: bool) -> bool:
        serves = await super()._serves(member, through_link)
        if not serves and not through_link:
            self._check_listener(member)
        return serves

    def _check_listener(self, member: Member) -> None:
        if self._listeners is not None and self._local[member.name].runs.follows_plan:
            self._listeners.check(member, member.direct.rpartition(":")[2])

    async def _interpose(
        self, clients: Mapping[str, str], peers: Mapping[str, str], ports: PortPool, tls: Tls | None
    ) -> tuple[dict[str, str], dict[str, str]]:
        """Starts Toxiproxy, and creates the proxies in front of every member.

        Returns two maps by member: the addresses that clients dial, and those that the other members dial.
        """
        directory, names = self.options.directory, list(clients)
        server = await start_toxiproxy(self.options.toxiproxy, directory / "toxiproxy.log")
        self.toxiproxy = server
        if not server.is_local:
            raise ToxiproxySpecError(
                f"{server.url} is on another machine; it cannot reach members on this one's loopback"
            )
        unlinked = self.options.unlinked
        self._switchboard = None if PEER in unlinked else SwitchboardClient(directory / "switchboard.log")
        links = self._links = links_through(server, self._switchboard, tls, self.options.say)
        hide_spares(links, self.spares)
        reached, shared = dict(clients), dict(peers)
        for name in () if CLIENT in unlinked else names:
            link = await links.create(CLIENT, "client", name, clients[name], f"{HOST}:{ports.take()}")
            reached[name] = "{}:{}".format(*link.listen)
        if self._switchboard is not None:
            for name, dialer in permutations(names, 2):
                await links.create(PEER, dialer, name, peers[name], f"{HOST}:{ports.take()}")
            shared = {name: f"{HOST}:{ports.take()}" for name in names}
            for name, (number, backend) in product(names, enumerate(self.spec.backends, 1)):
                label = BACKEND if number == 1 else f"{BACKEND}-{number}"
                link = await links.create(BACKEND, name, label, backend, f"{HOST}:{ports.take()}")
                self._to_backends[link] = f"{HOST}:{ports.take()}"
        return reached, shared

    async def _start_switchboard(self, advertised: Mapping[str, str]) -> None:
        """Starts the switchboard, which routes each connection to a peer URL through the dialing member's
        link.

        This usually follows the start of the members. A new etcd member first asks each peer whether the
        cluster exists. It goes on at once if that is refused, but waits a second for a peer that is starting
        too.
        """
        if self._switchboard is not None:
            listen = {name: _host_and_port(address) for name, address in advertised.items()}
            routes = {(link.dialer, link.target): link.listen for link in with_spares(self.links, PEER)}
            own = [
                OwnAddress(link.dialer, link.target, _host_and_port(address), link.listen)
                for link, address in self._to_backends.items()
            ]
            try:
                self.links.processes.append(await self._switchboard.start(listen, routes, own))
            except SwitchboardError as error:
                self._blame_a_listener(error)
                raise

    def _blame_a_listener(self, error: SwitchboardError) -> None:
        """Raises a clearer TargetError if the proxy for peer traffic could not bind a port because a member
        took it.

        That happens if a member listens at its advertised peer address, which is meant for the proxy.
        """
        for member in self._local.values():
            if self._has_tried_its_advertised_address(member, str(error)):
                raise TargetError(f"{member.name} {_LISTENS_WHERE_IT_ADVERTISES}") from error

    async def _wait_started(self) -> None:
        await self.wait_healthy(self.options.start_timeout)
        for name, member in self.members.items():
            member.version = await member.ask_version()
            self.versions[name] = member.version
            if self.options.failpoints:
                with suppress(OSError):
                    if await member.failpoints.names():
                        continue
                raise TargetError(f"{name} offers no failpoints at {VARIABLE}: was it built with gofail?")

    def _certificates(self) -> Certificates | None:
        if not self.options.tls:
            return None
        from gauntlet.harness.targets.local.certificates import make_certificates  # takes time to load

        return make_certificates(self.options.directory / "tls")

    async def _halt(self, grace: float) -> None:
        """Stops the members and all proxies. Each step is tried even if an earlier one has failed.

        The links go before the members. Otherwise a leader waits to hand over to a member that is stopping
        too, and gRPC waits a second for connections that Toxiproxy has kept after their clients left. Only a
        member with a backend needs its link to the end.
        """
        members, self._local = self._local, {}
        switchboard, self._switchboard = self._switchboard, None
        results: list[BaseException | None] = []
        if switchboard is not None:
            results += await asyncio.gather(switchboard.stop(), return_exceptions=True)
        if not self._to_backends:
            results += await asyncio.gather(self._stop_links(), return_exceptions=True)
        results += await asyncio.gather(
            *(member.stop(grace) for member in members.values()), return_exceptions=True
        )
        self._launcher.close()
        self._listeners = None
        results += await asyncio.gather(self._stop_links(), return_exceptions=True)
        ports, self._ports = self._ports, None
        if ports is not None:
            ports.close()
        for result in results:
            if isinstance(result, BaseException):
                raise TargetError(f"{self.name} did not stop cleanly: {result}") from result

    async def _stop_links(self) -> None:
        """Stops our Toxiproxy, or deletes our proxies from somebody else's. A second call does nothing."""
        links, self._links = self._links, None
        server, self.toxiproxy = self.toxiproxy, None
        try:
            if links is not None:
                await links.close(delete=server is not None and server.child is None)
        finally:
            if server is not None:
                await server.stop()

"""A cluster of local processes: the reference node, etcd binaries, or both, wired through Toxiproxy.

Who listens where, for a member m1 of m1..m3 (all on 127.0.0.1):
- its own client and peer ports, known to nobody but the proxies;
- proxy client-m1 in front of the client port: the address clients get, and m1's advertised client URL;
- the switchboard's port for m1: its advertised peer URL, the same for every member that dials it;
- proxies peer-m2-m1 and peer-m3-m1, each with m1's peer port as upstream.
Where nobody wants to break links (`TargetOptions.proxied`) the first line is all there is. With
`TargetOptions.unlinked`, the proxies of clients or of peers are left out.

Order of the start: ports, Toxiproxy, proxies, switchboard, members, then wait until each serves. When a
stranger took one of our ports in between, everything is stopped and started again with other ports.
"""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import signal
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import permutations
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING

from gauntlet.harness.instrumented.build import Binary
from gauntlet.harness.settings.instrumentation import COUNTERS, SWITCH, counters_file, delay_environment
from gauntlet.harness.targets.base import (
    CLOCK,
    DAMAGED,
    DISK,
    FAILPOINTS,
    FEW_FILES,
    FILES,
    LOCAL_FILES,
    MENDED,
    NETWORK,
    OPEN_FILES,
    PACKETS,
    PEER_NETWORK,
    PEER_PACKETS,
    POWER,
    PROCESS,
    PROGRAMS,
    TRACED,
    DiskCounts,
    Member,
    MemberDied,
    Target,
    TargetError,
    TargetOptions,
)
from gauntlet.harness.targets.clock import Clock, can_set_clock
from gauntlet.harness.targets.data import (
    DATABASE,
    Damage,
    cut_short,
    data_of,
    flip_bit,
    log_of,
    remove_data,
    shorten_data,
    tear_log,
)
from gauntlet.harness.targets.disk import Disk, can_trace
from gauntlet.harness.targets.failpoints import PANIC, VARIABLE, Failpoints
from gauntlet.harness.targets.joining import ATTEMPT_LINES, was_turned_away
from gauntlet.harness.targets.links import CLIENT, PEER, links_through
from gauntlet.harness.targets.packets import can_lose_packets
from gauntlet.harness.targets.proc import open_files, process_state
from gauntlet.harness.targets.programs import (
    MemberPlan,
    Program,
    as_spelled,
    check_together,
    successor,
)
from gauntlet.harness.targets.short_log import short_log
from gauntlet.harness.targets.switchboard_client import SwitchboardClient
from gauntlet.harness.tools.ports import PortPool
from gauntlet.harness.tools.spawn import Child, spawn, tail
from gauntlet.harness.tools.tasks import shielded
from gauntlet.harness.tools.watchdog import guard_directory
from gauntlet.harness.toxiproxy.launch import OURS, ToxiproxyServer, ToxiproxySpecError, start_toxiproxy
from gauntlet.harness.toxiproxy.launch import check_spec as check_toxiproxy
from gauntlet.harness.transport.tls import Tls

if TYPE_CHECKING:
    from gauntlet.harness.targets.certificates import Certificates
    from gauntlet.harness.transport.channel import Dial

_HOST = "127.0.0.1"
_ATTEMPTS = 3
_DELAYING = "locks-delay"
_PORT_TAKEN = "address already in use"


class _PortTaken(TargetError):
    """Somebody took a port between our trying it and the member's binding it."""


class LocalMember(Member):
    """A member that is a process of ours.

    States: down -> running (start, restart); running -> paused (pause) -> running (resume); running or paused
    -> down (kill, terminate). A process that ends in any other way has died by itself.
    """

    def __init__(
        self, cluster: LocalCluster, plan: MemberPlan, program: Program, endpoint: str, log: Path
    ) -> None:
        super().__init__(plan.name, endpoint, plan.client_url.partition("://")[2], log)
        self.plan = plan
        self.runs = program
        self.tls = plan.certificates.tls() if plan.certificates is not None else None
        self.peer_url = plan.advertised_peer_url
        self.died: str | None = None  # how it ended by itself, if it did
        self._cluster = cluster
        self._child: Child | None = None
        self._log_start = self._lives = 0
        self._paused = False
        self._told_to_end = False
        self._may_crash = False  # at a failpoint
        self._noted: Child | None = None
        self._excused = False  # from ending by itself, since its disk failed
        self._disk = Disk(plan.data, log.with_suffix(".strace"))
        self._clock = Clock()
        self._random = Random(f"{cluster.options.seed}:{self.name}:disk")
        self._damage: Damage | None = None
        self._failpoints = None if plan.failpoint_port is None else Failpoints(_HOST, plan.failpoint_port)

    @property
    def pid(self) -> int | None:
        return self._child.pid if self._child is not None and self._child.returncode is None else None

    @property
    def host_pid(self) -> int | None:
        return self.pid

    @property
    def running(self) -> bool:
        return self.pid is not None and not self._paused

    @property
    def paused(self) -> bool:
        return self._paused

    @property
    def turned_away(self) -> bool:
        return self.pid is None and was_turned_away(self.log_tail(ATTEMPT_LINES))

    @property
    def program(self) -> str:
        return self.runs.name

    def install(self, program: str) -> None:
        if self.pid is not None:
            raise TargetError(f"{self.name} is running")
        self.runs = self._cluster.program_for(self, program)
        self.version = self.runs.version or self.version

    def state(self, pid: int) -> str | None:
        state = process_state(pid)
        return "T" if state == "t" and self._paused else state  # as it is spelled under strace

    def start(self) -> None:
        options = self._cluster.options
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ETCD_")}
        flags = as_spelled(options.flags_of(self.name), self.runs.release)
        if options.short_log:
            settings, self.log_entries = short_log(options.seed, flags, self.runs.version)
            environment |= settings
        if self.plan.failpoint_port is not None:
            environment[VARIABLE] = f"{_HOST}:{self.plan.failpoint_port}"
        self._lives += 1
        if options.lock_delays:
            environment |= {**delay_environment(options.lock_delays, options.seed), SWITCH: _DELAYING}
        if options.coverage:
            environment[COUNTERS] = counters_file(self.name, self._lives)
        environment |= options.env_of(self.name)
        command = [*self.runs.command(self.plan), *flags]
        assert self.log is not None
        self._note_end()
        self._log_start = self.log.stat().st_size if self.log.exists() else 0
        self._told_to_end = self._may_crash = self._paused = False
        files = FEW_FILES if options.few_files else 0
        child = spawn(command, self.log, env=environment, cwd=options.directory, files=files)
        self._child = child
        child.ended.add_done_callback(lambda _ended: self._note_end())

    def log_tail(self, lines: int = 20) -> list[str]:
        """Of the process that runs now or ran last: how it began and where it stands."""
        assert self.log is not None
        return tail(self.log, lines, start=self._log_start, first=3)

    async def kill(self) -> None:
        child = self._living()
        self._told_to_end = True
        self._paused = False
        child.signal(signal.SIGKILL)
        # Else whoever heals a cancelled kill finds a process, and leaves a dead member.
        await shielded(child.wait(10.0))

    async def restart(self) -> None:
        if self.pid is not None:
            raise TargetError(f"{self.name} is running")
        self.start()
        await shielded(self._cluster.members_changed())  # else nobody hears a member that runs
        if not self._clock.right:
            await shielded(self._show_clock(self._living()))

    async def pause(self) -> None:
        child = self._living()
        self._paused = True
        await child.begun()  # a launcher that is stopped too early would not end with the harness
        child.signal(signal.SIGSTOP)
        await self._until_stopped(child.pid, 5.0)

    async def _until_stopped(self, pid: int, timeout: float) -> None:
        """Waits until /proc says so; where there is no /proc the signal alone must do."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout
        while (now := self.state(pid)) not in (None, "T"):
            if loop.time() > deadline:
                raise TargetError(f"process {pid} is in state {now}, not T, after {timeout:.0f} s")
            await asyncio.sleep(0.002)

    async def resume(self) -> None:
        child = self._living()
        child.signal(signal.SIGCONT)
        self._paused = False

    async def terminate(self, grace: float = 10.0) -> int:
        child = self._living()
        self._told_to_end = True
        await child.stop(grace)
        self._paused = False
        return child.ended.result()

    async def join(self, cluster: str) -> None:
        await self.leave()
        await asyncio.to_thread(shutil.rmtree, self.plan.data, ignore_errors=True)
        self.plan = replace(self.plan, initial_cluster=cluster, state="existing")
        await self.restart()

    async def leave(self) -> None:
        if self.pid is not None:
            await self.kill()

    @property
    def failpoints(self) -> Failpoints:
        return self._failpoints or super().failpoints

    async def crash_at(self, point: str, passes: int) -> None:
        self._may_crash = True
        await self.failpoints.arm(point, f'{passes}*off->panic("{point}")')

    def crashed_at(self) -> str:
        assert self.log is not None
        with self.log.open("rb") as log:
            log.seek(self._log_start)
            found = re.search(rf"{PANIC}(\w+)", log.read().decode(errors="replace"))
        return found[1] if found else ""

    async def break_disk(self, error: int) -> None:
        self._excused = True
        await self._disk.fail(self._living().pid, error)

    async def lose_power(self, syncs: int) -> str:
        child = self._living()
        self._told_to_end = True
        self._paused = False
        return await shielded(self._disk.lose_power(child, syncs, self._random))

    async def flip_bit(self) -> str:
        return self._damaged(flip_bit(self.plan.data, self._random))

    async def tear_file(self, which: str) -> str:
        if which == "log":
            self.damaged_file = ""
            return tear_log(self.plan.data, self._random)
        return self._damaged(cut_short(self.plan.data, which, self._random))

    def _damaged(self, damage: Damage | None) -> str:
        self.damaged_file = damage.file.name if damage else ""
        if damage is not None:
            self._damage, self._excused = damage, True
            self.note(DAMAGED)
        return str(damage or "")

    def note(self, line: str) -> None:
        assert self.log is not None
        with self.log.open("a", encoding="utf-8") as log:
            log.write(f"{line}\n")

    async def mend_disk(self) -> bool:
        await self._disk.undisturbed()
        self._note_end()
        self._excused = False
        damage, self._damage = self._damage, None
        if damage is not None:
            self.note(MENDED)
        return damage is None or self.pid is not None or damage.undo()

    async def slow_disk(self, ms: int) -> None:
        await (self._disk.slow(self._living().pid, ms) if ms else self._disk.not_slow())

    async def stall_disk(self, but_database: bool = False) -> None:
        await self._disk.stall(self._living().pid, self.plan.data / DATABASE if but_database else None)

    async def stall_database(self, ms: int) -> bool:
        database = self.plan.data / DATABASE
        if not database.exists():
            return False
        await self._disk.delay_syncs(self._living().pid, database, ms)
        return True

    async def hold_log(self, held: bool) -> None:
        assert self.log is not None
        await (self._disk.hold_log(self._living().pid, self.log) if held else self._disk.not_slow())

    def disk_counts(self) -> DiskCounts:
        return self._disk.counts()

    def log_mark(self) -> object:
        with suppress(FileNotFoundError):  # it has just dropped an old part
            return log_of(self.plan.data)
        return object()

    def open_files(self) -> int:
        return 0 if self.pid is None else open_files(self.pid)

    async def set_clock(self, ahead: float, rate: float) -> None:
        before = self._clock.ahead, self._clock.rate
        self._clock.ahead += ahead
        self._clock.rate = rate
        try:
            if self._child is not None and self._child.returncode is None:
                await shielded(self._show_clock(self._child))
        except TargetError:
            self._clock.ahead, self._clock.rate = before  # whoever tries again moves it once
            raise

    async def _show_clock(self, child: Child) -> None:
        """To the process; one that ends meanwhile needs none."""
        await child.begun()
        try:
            await self._clock.show(child.pid, lambda: self._paused)
        except TargetError:
            if child.returncode is None:
                raise

    async def stop(self, grace: float) -> None:
        """At the end of the run: whatever state it is in."""
        self._told_to_end = True
        await self._disk.undisturbed()
        if self._child is not None:
            await self._child.stop(grace)

    def _living(self) -> Child:
        if self._child is None or self._child.returncode is not None:
            raise TargetError(f"{self.name} is not running")
        return self._child

    def _note_end(self) -> None:
        """Once for each process. `pid` can show its end before the event loop does, and then a fault may
        restart it or end its excuse."""
        child = self._child
        if child is None or child is self._noted or (code := child.returncode) is None:
            return
        self._noted = child
        if self._told_to_end or self._excused:
            return
        if not (self.turned_away or (self._may_crash and self.crashed_at())):
            how = f"signal {-code}" if code < 0 else f"exit code {code}"
            self.died = f"{self.name} (pid {child.pid}) died with {how}"


class LocalCluster(Target):
    member_kind = LocalMember
    one_port = False
    """Do members come to each other where clients come?"""

    def __init__(self, name: str, options: TargetOptions, programs: Sequence[Program]) -> None:
        """programs: one for each member, then those that stand by."""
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
        self._unguard: Callable[[], None] = lambda: None

    @property
    def capabilities(self) -> frozenset[str]:
        proxied, traced = self.options.proxied, can_trace()
        lossy = proxied and self.options.toxiproxy in OURS and can_lose_packets()
        there = {
            NETWORK: proxied,
            PEER_NETWORK: proxied,
            PACKETS: lossy,
            PEER_PACKETS: lossy,
            PROCESS: True,
            PROGRAMS: len(self._programs) > 1,
            FILES: True,
            LOCAL_FILES: True,
            OPEN_FILES: True,
            DISK: traced,
            POWER: traced,
            TRACED: traced,
            CLOCK: can_set_clock(),
            FAILPOINTS: self.options.failpoints,
        }
        return frozenset(name for name, offered in there.items() if offered)

    @property
    def etcd_versions(self) -> list[str]:
        return sorted({program.version for program in self._programs.values() if program.is_etcd})

    @property
    def gateway(self) -> Dial | None:
        from gauntlet.harness.transport.gateway import GatewayChannel  # loads grpcio

        return None if self.options.tls else GatewayChannel

    @property
    def programs(self) -> Sequence[str]:
        return tuple(self._programs)

    def command(self, plan: MemberPlan) -> Sequence[str]:
        """What starts the first member, without flags of the user's, after `prepare`."""
        return self._given[0].command(plan)

    def program_for(self, member: LocalMember, name: str) -> Program:
        """TargetError when the member cannot go on with it, beside the others as they are."""
        others = (self._local[each].runs for each in self.members if each != member.name)
        return successor(member.runs, name, self._programs, others, self.name)

    @property
    def instrumented(self) -> list[Binary]:
        return [program.binary for program in self._programs.values() if program.binary]

    def delay_locks(self, on: bool) -> None:
        super().delay_locks(on)
        if on:
            (self.options.directory / _DELAYING).touch()
        else:
            (self.options.directory / _DELAYING).unlink(missing_ok=True)

    def prepare(self) -> None:
        """Finds the programs."""
        for program in self._programs.values():
            program.find(self.options.say)
            if self.options.failpoints:
                program.take_failpoints(self.options.say)
        check_together(self._given[: self.options.nodes])  # of a path the version is known only now

    def check(self) -> None:
        for name in self.members:
            member = self._local.get(name)
            if member is not None and member.died is not None:
                raise MemberDied(member.died, detail="\n".join(member.log_tail()))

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
        self._reserved += (f"{_HOST}:{self._ports.take()}" for _ in range(count - len(self._reserved)))
        return self._reserved[:count]

    async def members_changed(self) -> None:
        if self._switchboard is not None:
            pids = {name: member.pid for name, member in self._local.items()}
            await self._switchboard.set_pids({name: pid for name, pid in pids.items() if pid is not None})

    async def switchboard_lookups(self) -> dict[str, int]:
        """How often and how long the switchboard looked for dialers (us)."""
        return await self._switchboard.lookups() if self._switchboard is not None else {}

    async def _start(self) -> None:
        ports = self._ports = PortPool(_HOST)
        self._reserved: list[str] = []
        names = [*self.member_names, *self.spare_names]
        certificates = await asyncio.to_thread(self._certificates)
        scheme = "http" if certificates is None else "https"
        clients = {name: f"{_HOST}:{ports.take()}" for name in names}
        peers = clients if self.one_port else {name: f"{_HOST}:{ports.take()}" for name in names}
        reached, shared = clients, peers
        if self.options.proxied and {CLIENT, PEER} - self.options.unlinked:
            tls = certificates.tls() if certificates is not None else None
            reached, shared = await self._interpose(clients, peers, ports, tls)

        token = f"gauntlet-{os.getpid()}-{shared[names[0]].rpartition(':')[2]}"
        cluster = ",".join(f"{name}={scheme}://{shared[name]}" for name in self.member_names)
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
                failpoint_port=ports.take() if self.options.failpoints else None,
            )
            program = self._given[min(number, len(self._given) - 1)]
            log = self.options.directory / f"{name}.log"
            member = self.member_kind(self, plan, program, reached[name], log)
            member.connect = self.connect
            self._local[name] = member
            if name in self.spare_names:
                self.spares[name] = member
                continue
            self.members[name] = member
            member.start()
        await self.members_changed()
        await self._wait_started()

    async def _interpose(
        self, clients: Mapping[str, str], peers: Mapping[str, str], ports: PortPool, tls: Tls | None
    ) -> tuple[dict[str, str], dict[str, str]]:
        """Proxies before every member, and the switchboard. Where clients then reach each member, and where
        the others do."""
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
        reached, shared = dict(clients), dict(peers)
        for name in () if CLIENT in unlinked else names:
            link = await links.create(CLIENT, "client", name, clients[name], f"{_HOST}:{ports.take()}")
            reached[name] = "{}:{}".format(*link.listen)
        if self._switchboard is not None:
            for name, dialer in permutations(names, 2):
                await links.create(PEER, dialer, name, peers[name], f"{_HOST}:{ports.take()}")
            listen = {name: (_HOST, ports.take()) for name in names}
            routes = {(link.dialer, link.target): link.listen for link in links.all(PEER)}
            links.processes.append(await self._switchboard.start(listen, routes))
            shared = {name: f"{host}:{port}" for name, (host, port) in listen.items()}
        return reached, shared

    async def _wait_started(self) -> None:
        try:
            await self.wait_healthy(self.options.start_timeout)
        except MemberDied as error:
            if _PORT_TAKEN in error.detail.lower():
                raise _PortTaken(f"a port of {self.name} was taken", error.detail) from error
            raise MemberDied(f"{self.name} did not start: {error}", error.detail) from error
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
        from gauntlet.harness.targets.certificates import make_certificates  # takes time to load

        return make_certificates(self.options.directory / "tls")

    async def _halt(self, grace: float) -> None:
        """Members first, so that none sees the network go; each step is tried whatever became of others."""
        members, self._local = self._local, {}
        results = await asyncio.gather(
            *(member.stop(grace) for member in members.values()), return_exceptions=True
        )
        links, self._links = self._links, None
        switchboard, self._switchboard = self._switchboard, None
        server, self.toxiproxy = self.toxiproxy, None
        ports, self._ports = self._ports, None
        if links is not None:
            await links.close(delete=server is not None and server.child is None)
        if switchboard is not None:
            results += await asyncio.gather(switchboard.stop(), return_exceptions=True)
        if server is not None:
            results += await asyncio.gather(server.stop(), return_exceptions=True)
        if ports is not None:
            ports.close()
        for result in results:
            if isinstance(result, BaseException):
                raise TargetError(f"{self.name} did not stop cleanly: {result}") from result

"""A member that runs as a local process, and its three parts: process, disk and clock."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import signal
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Protocol

from gauntlet.harness.known_bugs.disk_bug_names import DAMAGED_LENGTH_BUG
from gauntlet.harness.settings.instrumented_etcd_environment import (
    COUNTERS,
    SWITCH,
    counters_file,
    delay_environment,
)
from gauntlet.harness.targets.base import FEW_FILES, Member, TargetError, TargetOptions
from gauntlet.harness.targets.failpoints import AT_START, PANIC, VARIABLE, Failpoints
from gauntlet.harness.targets.local.member_flags import Launch
from gauntlet.harness.targets.local.member_programs import (
    MemberPlan,
    Program,
)
from gauntlet.harness.targets.local.rejected_join import ATTEMPT_LINES, was_turned_away
from gauntlet.harness.targets.machine.clock import Clock as PatchedClock
from gauntlet.harness.targets.machine.data_files import (
    DATABASE,
    Damage,
    cut_short,
    flip_bit,
    log_of,
    tear_log,
)
from gauntlet.harness.targets.machine.fault_injection_pauses import Stops
from gauntlet.harness.targets.machine.simultaneous_power_loss import PowerFailure, SharedPowerDisk
from gauntlet.harness.targets.machine.strace_disk_faults import Disk as DiskTracer
from gauntlet.harness.targets.member import avoids_bug
from gauntlet.harness.targets.member_parts import (
    Clock,
    ConfigurableProcess,
    DiskCounts,
    FailpointProcess,
    HostDisk,
    InspectableProcess,
    JoiningProcess,
    NewCluster,
    RestorableDisk,
    StallingDisk,
    UpgradableProcess,
)
from gauntlet.harness.text.member_log_parser import DAMAGED, MENDED, NEW_SETTINGS, RESTORED, START_OVER
from gauntlet.harness.tools.cancel_safe_asyncio import shielded
from gauntlet.harness.tools.process_info import open_files, process_state
from gauntlet.harness.tools.spawn import Child, spawn, tail

HOST = "127.0.0.1"
DELAYING = "locks-delay"  # Instrumented members delay their locks while this file exists.
RESTORE_SECONDS = 40.0


class Cluster(Protocol):
    """The interface through which a local member uses the target that it belongs to."""

    options: TargetOptions
    spares: dict[str, Member]

    def program_for(self, member: LocalMember, name: str) -> Program: ...

    def launch_of(self, member: LocalMember) -> Launch: ...

    async def members_changed(self) -> None: ...


class LocalMember(Member):
    """A member that runs as a local process.

    `plan` says where it listens and `runs` which program it runs. Changes apply from its next start.
    """

    process: LocalProcess
    disk: LocalDisk
    clock: LocalClock

    def __init__(
        self, cluster: Cluster, plan: MemberPlan, program: Program, endpoint: str, log: Path
    ) -> None:
        super().__init__(plan.name, endpoint, plan.client_url.partition("://")[2], log)
        self.plan = plan
        self.runs = program
        self.tls = plan.certificates.tls() if plan.certificates is not None else None
        self.peer_url = plan.advertised_peer_url
        self.process = LocalProcess(self, cluster, log)
        self.disk = LocalDisk(self, log, cluster.options.seed)
        self.clock = LocalClock(self.process)

    @property
    def died(self) -> str | None:
        """A description of how the member's process crashed or exited by itself, or None if it did not."""
        return self.process.died

    def start(self) -> None:
        self.process.start()

    async def stop(self, grace: float) -> None:
        """Ends the member for good, whatever state it is in."""
        await self.process.stop(grace)

    def log_tail(self, lines: int = 20) -> list[str]:
        return self.process.log_tail(lines)

    def note(self, line: str) -> None:
        """Appends a line of Gauntlet's to the member's log."""
        assert self.log is not None
        with self.log.open("a", encoding="utf-8") as log:
            log.write(f"{line}\n")


class LocalProcess(
    JoiningProcess, ConfigurableProcess, UpgradableProcess, FailpointProcess, InspectableProcess
):
    """A child process of Gauntlet.

    States: down -> running (start, restart); running -> paused (pause) -> running (resume); running or paused
    -> down (kill, terminate). A process that ends in any other way has died by itself.
    """

    def __init__(self, member: LocalMember, cluster: Cluster, log: Path) -> None:
        self.died: str | None = None  # how it ended by itself, if it did
        self.excused = False  # from ending by itself, since its disk failed
        # A power loss and a change of the clock both stop the process to work on it, and then continue it.
        # They take this lock, so that neither continues it while the other needs it stopped.
        self.suspension = asyncio.Lock()
        self.armed_at_start = {}
        self._member = member
        self._cluster = cluster
        self._log = log
        self._child: Child | None = None
        self._log_start = self._lives = 0
        self._paused = False
        self._told_to_end = False
        self._may_crash = False  # at a failpoint
        self._noted: Child | None = None

    @property
    def pid(self) -> int | None:
        return self._child.pid if self._child is not None and self._child.returncode is None else None

    @property
    def host_pid(self) -> int | None:
        return self.pid

    @property
    def paused(self) -> bool:
        return self._paused

    @property
    def turned_away(self) -> bool:
        return self.pid is None and was_turned_away(self.log_tail(ATTEMPT_LINES))

    @property
    def program(self) -> str:
        return self._member.runs.name

    def install(self, program: str) -> None:
        self._member.runs = self._cluster.program_for(self._member, program)
        self._member.version = self._member.runs.version or self._member.version

    def reconfigure(self) -> None:
        self._cluster.launch_of(self._member)  # which refuses the flags that cannot work

    @contextmanager
    def may_refuse_to_start(self) -> Iterator[None]:
        self.excused = True
        self._member.note(NEW_SETTINGS)
        try:
            yield
        finally:
            self.note_end()
            self.excused = False
            self._member.note(START_OVER)

    def state(self, pid: int) -> str | None:
        state = process_state(pid)
        return "T" if state == "t" and self._paused else state  # as it is spelled under strace

    def open_files(self) -> int:
        return 0 if self.pid is None else open_files(self.pid)

    def start(self) -> None:
        for point, terms in self.armed_at_start.items():
            if "=" in terms:  # gofail would end the process as it reads the variable
                raise TargetError(
                    f"{self._member.name} cannot start with {point} armed as {terms}: leave = out of the text"
                )
        options = self._cluster.options
        environment = {name: value for name, value in os.environ.items() if not name.startswith("ETCD_")}
        launch = self._cluster.launch_of(self._member)
        self._member.log_entries = launch.log_entries
        self._member._gauntlet_http_url = launch.http_url
        if self._member.plan.failpoint_port is not None:
            environment[VARIABLE] = f"{HOST}:{self._member.plan.failpoint_port}"
        self._lives += 1
        if options.lock_delays:
            environment |= {**delay_environment(options.lock_delays, options.seed), SWITCH: DELAYING}
        if options.coverage:
            environment[COUNTERS] = counters_file(self._member.name, self._lives)
        environment |= launch.env
        if armed := [f"{point}={terms}" for point, terms in self.armed_at_start.items()]:
            environment[AT_START] = ";".join(filter(None, [environment.get(AT_START), *armed]))
        command = self._member.runs.command_with(self._member.plan, launch.flags)
        self.note_end()
        self._log_start = self._log.stat().st_size if self._log.exists() else 0
        self._told_to_end = self._paused = False
        self._may_crash = bool(armed)
        files = FEW_FILES if options.few_files else 0
        child = spawn(command, self._log, env=environment, cwd=options.directory, files=files)
        self._child = child
        child.ended.add_done_callback(lambda _ended: self.note_end())

    def retry_start(self) -> None:
        """Starts the process again after it rejected one of Gauntlet's environment variables. The failed
        attempt is removed from the log and does not count as a crash.
        """
        os.truncate(self._log, self._log_start)
        self.died = None
        self.start()

    def log_tail(self, lines: int = 20) -> list[str]:
        """Returns the first three and the last log lines of the current or most recent process."""
        return tail(self._log, lines, start=self._log_start, first=3)

    async def kill(self) -> None:
        child = self.expect_end()
        child.signal(signal.SIGKILL)
        # Else whoever heals a cancelled kill finds a process, and leaves a dead member.
        await shielded(child.wait(10.0))

    async def restart(self) -> None:
        self.start()
        await shielded(self._cluster.members_changed())  # else nobody hears a member that runs
        await self._member.clock.restore()

    async def pause(self) -> None:
        child = self.living()
        self._paused = True
        await child.begun()  # a launcher that is stopped too early would not end with the harness
        child.signal(signal.SIGSTOP)
        await self._until_stopped(child.pid, 5.0)

    async def _until_stopped(self, pid: int, timeout: float) -> None:
        """Waits until the system reports the process as stopped or gone."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + timeout
        while (now := self.state(pid)) not in (None, "T"):
            if loop.time() > deadline:
                raise TargetError(f"process {pid} is in state {now}, not T, after {timeout:.0f} s")
            await asyncio.sleep(0.002)

    async def resume(self) -> None:
        child = self.living()
        child.signal(signal.SIGCONT)
        self._paused = False

    async def terminate(self, grace: float) -> int:
        child = self.living()
        self._told_to_end = True
        await child.stop(grace)
        self._paused = False
        return child.ended.result()

    async def join(self, cluster: str) -> None:
        await asyncio.to_thread(shutil.rmtree, self._member.plan.data, ignore_errors=True)
        self._member.plan = replace(self._member.plan, initial_cluster=cluster, state="existing")
        if self._member.name in self._cluster.spares:  # if it ended before, that was for its removal
            self.note_end()
            self.died = None
        await self.restart()

    @property
    def failpoints(self) -> Failpoints:
        if (port := self._member.plan.failpoint_port) is None:
            raise TargetError(f"{self._member.name} was not started with failpoints")
        return Failpoints(HOST, port)

    def expect_panic(self) -> None:
        self._may_crash = True

    def crashed_at(self) -> str:
        with self._log.open("rb") as log:
            log.seek(self._log_start)
            found = re.search(rf"{PANIC}(\w+)", log.read().decode(errors="replace"))
        return found[1] if found else ""

    async def stop(self, grace: float) -> None:
        """Stops the process at the end of the run, whatever state it is in."""
        self._told_to_end = True
        await self._member.disk.release()
        if self._child is not None:
            await self._child.stop(grace)

    def expect_end(self) -> Child:
        """Returns the running process, and records that its exit will not count as a crash."""
        child = self.living()
        self._told_to_end = True
        self._paused = False
        return child

    def living(self) -> Child:
        if self._child is None or self._child.returncode is not None:
            raise TargetError(f"{self._member.name} is not running")
        return self._child

    def note_end(self) -> None:
        """Records in `died` that the member's process has exited unexpectedly, if so. Each process is
        examined once.

        The exit can be visible through the `pid` property before the event loop reports it. A fault may then
        restart the member, or stop treating the exit as expected.
        """
        child = self._child
        if child is None or child is self._noted or (code := child.returncode) is None:
            return
        self._noted = child
        if self._told_to_end or self.excused:
            return
        if not (self.turned_away or (self._may_crash and self.crashed_at())):
            how = f"signal {-code}" if code < 0 else f"exit code {code}"
            self.died = f"{self._member.name} (pid {child.pid}) died with {how}"


class LocalDisk(SharedPowerDisk, StallingDisk, HostDisk, RestorableDisk):
    """A data directory of this machine. strace makes the member's writes to it fail or wait."""

    def __init__(self, member: LocalMember, log: Path, seed: int) -> None:
        self._member = member
        self._process = member.process
        self._data = member.plan.data
        self._log = log
        self._tracer = DiskTracer(self._data, log.with_suffix(".strace"))
        self.stops = self._tracer.stops
        self._random = Random(f"{seed}:{member.name}:disk")
        self._damage: Damage | None = None

    async def break_disk(self, error: int) -> None:
        self._process.excused = True
        await self._tracer.fail(self._process.living().pid, error)

    async def lose_power_in(self, failure: PowerFailure, syncs: int) -> str:
        child = self._process.expect_end()
        return await shielded(self._cut_power(child, failure, syncs))

    async def _cut_power(self, child: Child, failure: PowerFailure, syncs: int) -> str:
        async with self._process.suspension:
            return await self._tracer.lose_power(child, syncs, self._random, failure)

    async def flip_bit(self) -> str:
        spare_lengths = avoids_bug(self._member, DAMAGED_LENGTH_BUG)
        return self._damaged(flip_bit(self._data, self._random, spare_lengths))

    async def tear_file(self, which: str) -> str:
        if which == "log":
            self._member.damaged_file = ""
            return tear_log(self._data, self._random)
        return self._damaged(cut_short(self._data, which, self._random))

    def _damaged(self, damage: Damage | None) -> str:
        self._member.damaged_file = damage.file.name if damage else ""
        if damage is not None:
            self._damage, self._process.excused = damage, True
            self._member.note(DAMAGED)
        return str(damage or "")

    async def mend_disk(self) -> bool:
        await self._tracer.undisturbed()
        self._process.note_end()
        self._process.excused = False
        damage, self._damage = self._damage, None
        if damage is not None:
            self._member.note(MENDED)
        return damage is None or self._process.pid is not None or damage.undo()

    async def slow_disk(self, ms: int) -> None:
        await (self._tracer.slow(self._process.living().pid, ms) if ms else self._tracer.not_slow())

    async def stall_disk(self, but_database: bool) -> None:
        await self._tracer.stall(self._process.living().pid, self._data / DATABASE if but_database else None)

    async def stall_database(self, ms: int) -> bool:
        database = self._data / DATABASE
        if not database.exists():
            return False
        await self._tracer.delay_syncs(self._process.living().pid, database, ms)
        return True

    async def hold_log(self, held: bool) -> None:
        await (
            self._tracer.hold_log(self._process.living().pid, self._log) if held else self._tracer.not_slow()
        )

    def disk_counts(self) -> DiskCounts:
        return self._tracer.counts()

    def log_mark(self) -> object:
        with suppress(FileNotFoundError):  # it has just dropped an old part
            return log_of(self._data)
        return object()

    async def unpack(self, snapshot: Path, new: NewCluster, folder: Path, has_hash: bool = True) -> None:
        member, log = self._member, folder.with_suffix(".log")
        if not member.runs.etcdutl:
            raise TargetError(f"there is no etcdutl beside the program of {member.name}")
        plan = replace(member.plan, initial_cluster=new.members, token=new.token, data=folder)
        command = [*member.runs.etcdutl, "snapshot", "restore", str(snapshot), *plan.restore_flags()]
        if not has_hash:
            command.append("--skip-hash-check")
        child = spawn(command, log)
        with suppress(TimeoutError):
            await child.wait(RESTORE_SECONDS)
        await child.stop(0.0)
        if child.returncode:
            raise TargetError(f"the snapshot was not restored for {member.name}: {' '.join(tail(log, 2))}")

    async def replace_data(self, new: NewCluster, folder: Path) -> None:
        member = self._member
        member.note(RESTORED)
        await asyncio.to_thread(shutil.rmtree, self._data)
        await asyncio.to_thread(folder.rename, self._data)
        member.plan = replace(member.plan, initial_cluster=new.members, token=new.token)

    async def release(self) -> None:
        """Stops tracing the process."""
        await self._tracer.undisturbed()


class LocalClock(Clock, Stops):
    """The clock that a local process reads. An injected clock error persists across restarts."""

    def __init__(self, process: LocalProcess) -> None:
        self._process = process
        self._clock = PatchedClock()
        self.stops = self._clock.stops

    async def set_clock(self, ahead: float, rate: float) -> None:
        before = self._clock.ahead, self._clock.rate
        self._clock.ahead += ahead
        self._clock.rate = rate
        try:
            if self._process.pid is not None:
                await shielded(self._show_clock(self._process.living()))
        except TargetError:
            self._clock.ahead, self._clock.rate = before  # whoever tries again moves it once
            raise

    async def restore(self) -> None:
        """Applies the clock error of the previous process to a restarted one."""
        if not self._clock.right:
            await shielded(self._show_clock(self._process.living()))

    async def _show_clock(self, child: Child) -> None:
        """Patches the process so that it reads the altered clock. It is no error if the process exits
        meanwhile.
        """
        await child.begun()
        try:
            async with self._process.suspension:
                if child.returncode is None:
                    await self._clock.show(child.pid, lambda: self._process.paused)
        except TargetError:
            if child.returncode is None:
                raise

"""Injects disk faults into a local process with strace.

strace makes system calls on the process's files fail or take longer, and records what was not synced before a
power loss. Nothing else on the machine is affected, and neither root nor a special kernel is needed. Where
strace is not permitted (`missing_for_tracing`), the target does not offer these faults.
"""

from __future__ import annotations

import asyncio
import errno
import re
import shutil
import signal
from collections.abc import Callable, Sequence
from contextlib import closing
from pathlib import Path
from random import Random

from gauntlet.harness.targets.base import DiskCounts, TargetError
from gauntlet.harness.targets.machine import strace_write_tracker as trace
from gauntlet.harness.targets.machine.clock import of_threads, stands
from gauntlet.harness.targets.machine.simultaneous_power_loss import PowerFailure
from gauntlet.harness.targets.machine.unsynced_file import LOST, in_words
from gauntlet.harness.tools.process_info import missing_for_attaching, process_state
from gauntlet.harness.tools.spawn import Child, launching, spawn

_CALLS = "write,pwrite64,writev,pwritev,fsync,fdatasync,fallocate,ftruncate"
_BEGUN = re.compile(r"^\d+ +\w+\(", re.MULTILINE)
_HELD = 1_000_000_000  # us: longer than any fault lasts
_SECONDS = 20.0  # for anything
_SOON = 2.0  # until a process without syncs loses its power


def missing_for_tracing() -> str | None:
    """Returns what this machine lacks to change a member's system calls with strace, or None."""
    if missing := missing_for_attaching():
        return missing
    if shutil.which("strace") is None:
        return "strace"
    return None


class Disk:
    """Injects disk faults into one member. `data` is its data directory, and `trace` is strace's output
    file.
    """

    def __init__(self, data: Path, trace: Path) -> None:
        self.stops: list[tuple[float, float]] = []  # as in `SharedPowerDisk`
        self._data = data
        self._trace = trace
        self._held = trace.with_suffix(".held")
        self._refused = trace.with_suffix(".refused")
        self._strace: Child | None = None
        self._slow = False  # is it only that?
        self._changing = asyncio.Lock()  # a process has one tracer, and faults overlap

    async def fail(self, pid: int, error: int) -> None:
        """Makes every write and sync of the process's data files fail with this errno."""
        await self._inject(pid, self._refused, self._files(), _CALLS, f"error={errno.errorcode[error]}")

    async def slow(self, pid: int, ms: int) -> None:
        """Delays every second write or sync of the process's data files by `ms` milliseconds."""
        await self._inject(pid, self._trace, self._files(), _CALLS, f"delay_enter={ms * 1000}:when=1+2")
        self._slow = True

    async def stall(self, pid: int, spared: Path | None = None) -> None:
        """Blocks all syncs of the data files, except those of `spared`, until `undisturbed` is called."""
        await self._hold(pid, self._files(spared), "fsync,fdatasync")

    async def delay_syncs(self, pid: int, file: Path, ms: int) -> None:
        """Delays every sync of this one file by `ms` milliseconds."""
        await self._hold(pid, [file], "fsync,fdatasync", ms * 1000)

    async def hold_log(self, pid: int, log: Path) -> None:
        """Blocks the process's writes to this log file until `not_slow` is called."""
        await self._hold(pid, [log], "write,writev")
        self._slow = True

    async def _hold(self, pid: int, files: Sequence[Path], calls: str, us: int = _HELD) -> None:
        await self._inject(pid, self._held, files, calls, f"delay_enter={us}")

    async def not_slow(self) -> None:
        """Ends the effect of `slow` or `hold_log`. Any other disk fault stays in place."""
        if self._slow:
            await self.undisturbed()

    async def undisturbed(self) -> None:
        async with self._changing:
            await self._detach()

    async def _detach(self) -> None:
        strace, self._strace, self._slow = self._strace, None, False
        if strace is not None:
            await strace.stop(grace=5.0)

    async def lose_power(
        self, child: Child, syncs: int, random: Random, failure: PowerFailure | None = None
    ) -> str:
        """Simulates a power loss: kills the process, and discards some or all of its unsynced writes.

        The process is killed as it begins a sync, after `syncs` syncs have passed, or soon if it does not
        sync. It is killed earlier if another member that shares the `failure` is. Returns a description of
        what happened to the unsynced writes.
        """
        failure = failure or PowerFailure()
        if failure.immediate:
            await self.undisturbed()
            await self._kill(child)
            return "no write was traced"
        record = self._trace.with_suffix(".power")
        record.unlink(missing_ok=True)
        now = asyncio.get_running_loop().time
        with failure.arming(lambda: process_state(child.pid) in (None, "Z")):
            await self.undisturbed()
            await child.begun()
            stopped_at = now()
            child.signal(signal.SIGSTOP)
            await _until(lambda: stands(child.pid), f"process {child.pid} is not paused")
            kill = f"inject=fsync,fdatasync:signal=KILL:when={syncs + 1}+"
            files = self._files()
            # Of all its files: `sync` and `msync` name none.
            await self._attach(child.pid, (), *trace.OPTIONS, "-e", kill, "-o", str(record))
            written = await asyncio.to_thread(trace.Files.of, child.pid, files)
        with closing(written):
            await failure.until_all_armed()
            child.signal(signal.SIGCONT)
            self.stops.append((stopped_at, now()))
            await failure.wait(_SOON)
            await self._kill(child)
            text = record.read_text(encoding="ascii")
            record.unlink()  # it has what was sent to clients, tokens too
            # Only a moment's writes are at stake, and one member that kept them would give them to the rest.
            only = LOST if failure.of_a_quorum else ""
            return in_words(await asyncio.to_thread(written.lose_power, text, random, only))

    async def _kill(self, child: Child) -> None:
        child.signal(signal.SIGKILL)
        await child.wait(_SECONDS)
        await self.undisturbed()

    def counts(self) -> DiskCounts:
        """Returns how many system calls have been failed, delayed and blocked since the start.

        A call counts as refused once it has begun: if strace detaches in the middle of it, it fails with
        ENOSYS, and strace records no result.
        """
        refused, slowed, held = map(_read, (self._refused, self._trace, self._held))
        return DiskCounts(len(_BEGUN.findall(refused)), slowed.count("(DELAYED)"), len(_BEGUN.findall(held)))

    async def _inject(self, pid: int, record: Path, files: Sequence[Path], calls: str, what: str) -> None:
        options = "-f", "-qq", "-A", "-o", str(record), "-e", f"trace={calls}"
        await self._attach(pid, files, *options, "-e", f"inject={calls}:{what}")

    def _files(self, spared: Path | None = None) -> list[Path]:
        """Returns the files now in the data directory, except `spared`. Faults do not affect later files."""
        but = spared and spared.resolve()
        return [path for path in self._data.resolve().rglob("*") if path.is_file() and path != but]

    async def _attach(self, pid: int, files: Sequence[Path], *options: str) -> None:
        strace = shutil.which("strace")
        if strace is None:
            raise TargetError("there is no strace any more")
        holds = f"strace does not take hold of process {pid}"
        async with self._changing:
            await self._detach()
            await _until(lambda: not launching(pid), holds)  # the launcher first has to permit it
            started = self._strace = spawn([strace, "-p", str(pid), *options, *_only(files)], self._trace)
            await _until(lambda: started.returncode is not None or _is_traced(pid), holds)
        # strace also ends if the process has crashed at its first write.
        if started.returncode is not None and process_state(pid) not in (None, "Z"):
            raise TargetError(holds)


def _read(record: Path) -> str:
    return record.read_text(encoding="utf-8", errors="replace") if record.exists() else ""


def _only(files: Sequence[Path]) -> list[str]:
    """Returns the strace options that restrict tracing to these files, by their resolved paths."""
    return [word for file in files for word in ("-P", str(file.resolve()))]


async def _until(condition: Callable[[], bool], otherwise: str) -> None:
    deadline = asyncio.get_running_loop().time() + _SECONDS
    while not condition():
        if asyncio.get_running_loop().time() > deadline:
            raise TargetError(otherwise)
        await asyncio.sleep(0.01)


def _is_traced(pid: int) -> bool:
    """Returns whether a tracer is attached to every thread of the process."""
    statuses = [*of_threads(pid, "status")]
    return bool(statuses) and not any("\nTracerPid:\t0\n" in status for status in statuses)

"""Measures the members' use of CPU, memory and disk, through the operating system and their /metrics.

A member that runs on this machine is metered with its whole process tree. Any other, such as a container, has
only /metrics: CPU time in steps of 10 ms, and its current memory. Only Linux knows the peak memory of a
process and the bytes that it has written.
"""

from __future__ import annotations

import asyncio
import os
import re
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, fields
from pathlib import Path
from statistics import median
from typing import Final, Self

import psutil
from gauntlet.harness.targets import Member
from gauntlet.harness.targets.member import metrics_if_any
from gauntlet.harness.targets.metrics import Metrics
from gauntlet.harness.tools.process_info import process_state, process_tree

_LOG_SYNCS: Final = "etcd_disk_wal_fsync_duration_seconds_count"
_COMMITS: Final = "etcd_disk_backend_commit_duration_seconds_count"  # each syncs twice
_METRICS_SECONDS: Final = 10.0
_QUIET_SECONDS: Final = 0.12  # more than the time between two commits of etcd
_QUIET_SHARE: Final = 0.1  # of a core, for each member
SETTLE_SECONDS: Final = 2.0

DISK_TRIES, DISK_SECONDS, DISK_BYTES = 200, 1.0, 4096


@dataclass(frozen=True, slots=True)
class Cost:
    """The resources that one or more members have used in total. A field is None if it cannot be measured."""

    cpu: float | None  # seconds since they began
    memory: int | None  # bytes, the most there were
    written: int | None  # bytes that went to the disk
    syncs: int | None  # of the log and the database

    def follows(self, before: Self) -> bool:
        """Returns whether no counter has fallen since `before`. Counters fall when a member is restarted."""
        pairs = ((self.cpu, before.cpu), (self.syncs, before.syncs))
        return all(now is None or then is None or now >= then for now, then in pairs)

    @classmethod
    def sum(cls, costs: Iterable[Self]) -> Self:
        every = list(costs)
        columns = ([getattr(cost, field.name) for cost in every] for field in fields(cls))
        return cls(*(None if None in column else sum(column) for column in columns))


async def cost(members: Iterable[Member], *, before: bool) -> Cost:
    """Returns the resources that the members have used so far.

    `before` says whether the load is about to start or has ended. It sets the order of the readings, so that
    the few ms that a member spends on serving /metrics are not charged to the load.
    """
    there = list(members)
    pids = [member.host_pid for member in there]
    if before:
        for pid in pids:
            forget_peak(pid)
        pages = await asyncio.gather(*(metrics_if_any(member, _METRICS_SECONDS) for member in there))
        processes = [process_cost(pid) for pid in pids]
    else:
        processes = [process_cost(pid) for pid in pids]
        pages = await asyncio.gather(*(metrics_if_any(member, _METRICS_SECONDS) for member in there))
    return Cost.sum(_one(process, page) for process, page in zip(processes, pages, strict=True))


def cpu_seconds(members: Iterable[Member]) -> float:
    """Returns the CPU time that the members on this machine have used so far."""
    return sum(found.cpu or 0.0 for member in members if (found := process_cost(member.host_pid)))


async def settle(members: Iterable[Member]) -> tuple[float, bool]:
    """Waits after a load until the members on this machine are quiet, for at most SETTLE_SECONDS.

    Returns the seconds of CPU that they used meanwhile, and whether they became quiet.
    """
    local = [member for member in members if member.host_pid is not None]
    if not local:
        return 0.0, True
    deadline = time.monotonic() + SETTLE_SECONDS
    first = latest = cpu_seconds(local)
    while time.monotonic() < deadline:
        await asyncio.sleep(_QUIET_SECONDS)
        previous, latest = latest, cpu_seconds(local)
        if latest - previous < _QUIET_SHARE * _QUIET_SECONDS * len(local):
            return latest - first, True
    return latest - first, False


def _one(process: Cost | None, metrics: Metrics) -> Cost:
    log_syncs = metrics.total(_LOG_SYNCS)
    syncs = None if log_syncs is None else int(log_syncs + 2 * (metrics.total(_COMMITS) or 0.0))
    if process is not None:
        return Cost(process.cpu, process.memory, process.written, syncs)
    cpu, memory = metrics.total("process_cpu_seconds_total"), metrics.total("process_resident_memory_bytes")
    return Cost(cpu, None if memory is None else int(memory), None, syncs)


def forget_peak(pid: int | None) -> None:
    """Resets the peak memory of a process tree, where the system allows it."""
    if pid is None or sys.platform != "linux":
        return
    for process in process_tree(pid):
        with suppress(OSError):
            Path(f"/proc/{process.pid}/clear_refs").write_text("5", encoding="ascii")


def process_cost(pid: int | None) -> Cost | None:
    """Returns the resources that a process tree has used so far.

    Returns None if there is no such process, or if a part of the tree cannot be inspected.
    """
    if pid is None:
        return None
    costs = []
    for process in process_tree(pid):
        try:
            costs.append(_single_cost(process))
        except psutil.Error, OSError:
            if process_state(process.pid) not in (None, "Z"):
                return None
    return Cost.sum(costs) if costs else None


def _single_cost(process: psutil.Process) -> Cost:
    """Returns the resources that one process has used.

    On Linux this includes children that have ended, so that the sum of a tree does not fall.
    """
    times = process.cpu_times()
    if sys.platform != "linux":
        return Cost(times.user + times.system, process.memory_info().rss, None, None)
    # psutil counts CPU time in steps of 10 ms on Linux, and does not report the peak memory.
    cpu = time.clock_gettime(~process.pid << 3 | 2)  # the clock that clock_getcpuclockid(3) returns
    peak = re.search(rb"^VmHWM:\s*(\d+) kB", Path(f"/proc/{process.pid}/status").read_bytes(), re.MULTILINE)
    memory = int(peak[1]) * 1024 if peak else process.memory_info().rss
    written = process.io_counters().write_bytes if hasattr(process, "io_counters") else None
    return Cost(cpu + times.children_user + times.children_system, memory, written, None)


def fdatasync_ms(directory: Path) -> float:
    """Returns the median time in ms to sync 4 KiB to the directory's disk, measured for up to a second."""
    times: list[float] = []
    end = time.monotonic() + DISK_SECONDS
    path = directory / "fdatasync"
    file = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_TRUNC, 0o600)
    try:
        while len(times) < DISK_TRIES and time.monotonic() < end:
            os.write(file, bytes(DISK_BYTES))
            begin = time.perf_counter()
            _sync_as_etcd(file)
            times.append(time.perf_counter() - begin)
    finally:
        os.close(file)
        path.unlink()
    return median(times) * 1000


def _sync_as_etcd(file: int) -> None:
    import fcntl  # Windows lacks it, and must be able to import this module.

    if hasattr(fcntl, "F_FULLFSYNC"):
        with suppress(OSError):  # not every file system of macOS has it
            fcntl.fcntl(file, fcntl.F_FULLFSYNC)
            return
    getattr(os, "fdatasync", os.fsync)(file)


def busy_share(seconds: float = 0.5) -> float:
    """Returns the machine's CPU utilization over the next `seconds`, from 0 to 1.

    The load average is only a fallback, because it would still reflect the previous benchmark.
    """
    try:
        return psutil.cpu_percent(seconds) / 100
    except OSError:  # /proc is not mounted
        return min(os.getloadavg()[0] / (os.cpu_count() or 1), 1.0)

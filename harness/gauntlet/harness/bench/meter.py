"""What a load costs the members, from what the system and their own /metrics say.

Processes on this machine are asked through the system, others have /metrics alone: CPU in steps of 10 ms, and
the memory of the moment instead of the most there was.
"""

from __future__ import annotations

import asyncio
import os
import re
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, fields
from pathlib import Path
from statistics import median
from typing import Final, Self

from gauntlet.harness.targets import Member
from gauntlet.harness.transport import http

_FAMILY: Final = re.compile(rb"^(\w+)(?:\{[^}]*\})? (\S+)$", re.MULTILINE)
_LOG_SYNCS: Final = b"etcd_disk_wal_fsync_duration_seconds_count"
_COMMITS: Final = b"etcd_disk_backend_commit_duration_seconds_count"  # each syncs twice
_METRICS_SECONDS: Final = 10.0

DISK_TRIES, DISK_SECONDS, DISK_BYTES = 200, 1.0, 4096


@dataclass(frozen=True, slots=True)
class Cost:
    """Of all members together; None where it cannot be known."""

    cpu: float | None  # seconds since they began
    memory: int | None  # bytes, the most there were
    written: int | None  # bytes that went to the disk
    syncs: int | None  # of the log and the database

    @classmethod
    def sum(cls, costs: Iterable[Self]) -> Self:
        every = list(costs)
        columns = ([getattr(cost, field.name) for cost in every] for field in fields(cls))
        return cls(*(None if None in column else sum(column) for column in columns))


async def cost(members: Iterable[Member], *, before: bool) -> Cost:
    """`before` a load or after it: a page of /metrics costs a member some ms, which no load is to pay for."""
    there = list(members)
    for member in there if before else ():
        forget_peak(member.pid)
    processes = [] if before else [process_cost(member.pid) for member in there]
    pages = await asyncio.gather(*(_metrics(member) for member in there))
    processes = processes or [process_cost(member.pid) for member in there]
    return Cost.sum(_one(process, page) for process, page in zip(processes, pages, strict=True))


def _one(process: Cost | None, page: dict[bytes, float]) -> Cost:
    syncs = int(page[_LOG_SYNCS] + 2 * page.get(_COMMITS, 0.0)) if _LOG_SYNCS in page else None
    if process is not None:
        return Cost(process.cpu, process.memory, process.written, syncs)
    memory = page.get(b"process_resident_memory_bytes")
    return Cost(page.get(b"process_cpu_seconds_total"), None if memory is None else int(memory), None, syncs)


def forget_peak(pid: int | None) -> None:
    """The most memory counts from now, where the system lets us."""
    with suppress(OSError):
        Path(f"/proc/{pid}/clear_refs").write_text("5", encoding="ascii")


def process_cost(pid: int | None) -> Cost | None:
    """None where the system does not tell, or where it is no process of this machine."""
    if pid is None:
        return None
    try:
        status = Path(f"/proc/{pid}/status").read_text(encoding="utf-8")
        io = Path(f"/proc/{pid}/io").read_text(encoding="utf-8")
        cpu = time.clock_gettime(~pid << 3 | 2)  # clock_getcpuclockid(3), as Linux makes it
    except (OSError, AttributeError):
        return None
    peak = re.search(r"^VmHWM:\s*(\d+) kB", status, re.MULTILINE)
    written = re.search(r"^write_bytes: (\d+)", io, re.MULTILINE)
    return Cost(cpu, int(peak[1]) * 1024 if peak else None, int(written[1]) if written else None, None)


async def _metrics(member: Member) -> dict[bytes, float]:
    """Sums of the families that have several lines."""
    try:
        answer = await http.request(
            member.direct, "GET", "/metrics", timeout=_METRICS_SECONDS, tls=member.tls
        )
    except OSError:
        return {}
    found: dict[bytes, float] = {}
    for name, value in _FAMILY.findall(answer.body):
        found[name] = found.get(name, 0.0) + float(value)
    return found


def fdatasync_ms(directory: Path) -> float:
    """How long the disk under the directory takes to make 4 KiB durable: the median of up to a second."""
    times: list[float] = []
    end = time.monotonic() + DISK_SECONDS
    path = directory / "fdatasync"
    file = os.open(path, os.O_CREAT | os.O_WRONLY | os.O_TRUNC, 0o600)
    sync = getattr(os, "fdatasync", os.fsync)
    try:
        while len(times) < DISK_TRIES and time.monotonic() < end:
            os.write(file, bytes(DISK_BYTES))
            begin = time.perf_counter()
            sync(file)
            times.append(time.perf_counter() - begin)
    finally:
        os.close(file)
        path.unlink()
    return median(times) * 1000


def busy_share(seconds: float = 0.5) -> float:
    """How much of the processors' time is taken now. The load average would remember the last benchmark."""

    def ticks() -> tuple[int, int]:
        counts = [int(each) for each in Path("/proc/stat").read_text().split()[1:9]]
        return sum(counts), counts[3] + counts[4]  # all; idle, and waiting for a disk

    try:
        before = ticks()
    except OSError:  # only Linux has the counters
        return min(os.getloadavg()[0] / (os.cpu_count() or 1), 1.0)
    time.sleep(seconds)  # the counters only grow: a share takes two readings with time between them
    total, idle = (now - then for now, then in zip(ticks(), before, strict=True))
    return 1 - idle / total if total else 0.0

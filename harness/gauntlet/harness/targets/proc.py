"""What Linux says of processes. One that has ended meanwhile has nothing."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

_PTRACE_SCOPE = Path("/proc/sys/kernel/yama/ptrace_scope")
_OWN_STATUS = Path("/proc/self/status")
_CAP_SYS_PTRACE = 1 << 19


def missing_for_attaching() -> str | None:
    """Returns what this machine lacks to attach to a member as a debugger does, or None.

    Like every `missing_for_` function, it returns a noun phrase that completes "The fault needs ...".
    """
    if sys.platform != "linux":
        return "Linux"
    if not may_trace_children():
        return "permission to trace the members (see kernel.yama.ptrace_scope)"
    return None


def may_trace_children() -> bool:
    """Does Yama let us and our strace attach to what we have spawned? Under scope 1 the launcher permits it.
    Scope 2 requires a capability that root lacks in most containers, and 3 permits nothing."""
    try:
        scope = int(_PTRACE_SCOPE.read_text())
    except OSError:
        return True
    capabilities = int(_OWN_STATUS.read_bytes().partition(b"CapEff:")[2].split()[0], 16)
    return scope <= (2 if capabilities & _CAP_SYS_PTRACE else 1)


def sessions() -> dict[int, int]:
    """Every process, with the leader of its session."""
    found = {}
    for pid in map(int, filter(str.isdigit, os.listdir("/proc"))):
        with suppress(OSError):
            found[pid] = os.getsid(pid)
    return found


def descriptors(pid: int) -> Iterator[tuple[int, str]]:
    """The process with the path of each of its open files, the newest first."""
    with suppress(OSError):
        for name in reversed(os.listdir(f"/proc/{pid}/fd")):
            yield pid, f"/proc/{pid}/fd/{name}"


def open_files(leader: int) -> int:
    """Of a process and all others of its session."""
    return sum(1 for pid, led_by in sessions().items() if led_by == leader for _ in descriptors(pid))


def process_state(pid: int) -> str | None:
    """The letter /proc gives: R, S, T (stopped), Z ...; None when there is no such process."""
    try:
        stat = Path(f"/proc/{pid}/stat").read_text(encoding="utf-8", errors="replace")
    except OSError:
        return None
    # The program's name stands in parentheses and may hold anything.
    return stat.rpartition(")")[2].split()[0]

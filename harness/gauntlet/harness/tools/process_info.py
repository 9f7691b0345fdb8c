"""Inspects the processes of this machine. A process may end at any time, which is not an error."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from pathlib import Path

import psutil

_PTRACE_SCOPE = Path("/proc/sys/kernel/yama/ptrace_scope")
_OWN_STATUS = Path("/proc/self/status")
_CAP_SYS_PTRACE = 1 << 19
_STATE_LETTERS: dict[str, str] = {
    psutil.STATUS_RUNNING: "R",
    psutil.STATUS_DISK_SLEEP: "D",
    psutil.STATUS_STOPPED: "T",
    psutil.STATUS_TRACING_STOP: "t",
    psutil.STATUS_ZOMBIE: "Z",
    psutil.STATUS_DEAD: "X",
}


def missing_for_inspecting() -> str | None:
    """Returns what this machine lacks to list processes and their connections, or None.

    Like every `missing_for_` function, it returns a noun phrase that completes "The fault needs ...".
    """
    if sys.platform == "linux" and not _OWN_STATUS.exists():
        return "a mounted /proc"
    return None


def missing_for_attaching() -> str | None:
    """Returns what this machine lacks to attach to a member as a debugger does, or None."""
    if sys.platform != "linux":
        return "Linux"
    if missing := missing_for_inspecting():
        return missing
    if not may_trace_children():
        return "permission to trace the members (see kernel.yama.ptrace_scope)"
    return None


def may_trace_children() -> bool:
    """Returns whether Yama's ptrace_scope lets the harness and its strace attach to processes that it
    spawned.

    Under scope 1 the launcher permits it. Scope 2 requires a capability that root lacks in most containers,
    and 3 permits nothing.
    """
    try:
        scope = int(_PTRACE_SCOPE.read_text())
    except OSError:
        return True
    capabilities = int(_OWN_STATUS.read_bytes().partition(b"CapEff:")[2].split()[0], 16)
    return scope <= (2 if capabilities & _CAP_SYS_PTRACE else 1)


def sessions() -> dict[int, int]:
    """Maps the ID of every process to that of its session's leader."""
    if missing_for_inspecting():
        return {}
    found = {}
    for pid in psutil.pids():
        with suppress(OSError):
            found[pid] = os.getsid(pid)
    return found


def process_tree(root: int) -> set[psutil.Process]:
    """Returns a process, its descendants, and the rest of the session that it leads.

    That is all of a member, even if its start script does not use `exec`.
    """
    tree = set()
    with suppress(psutil.Error):
        process = psutil.Process(root)
        tree.add(process)
        tree.update(process.children(recursive=True))
    for pid, leader in sessions().items():
        if leader == root:
            with suppress(psutil.Error):
                tree.add(psutil.Process(pid))
    return tree


def open_files(root: int) -> int:
    """Counts the open file descriptors of a process tree."""
    count = 0
    for process in process_tree(root):
        with suppress(psutil.Error):
            count += process.num_fds()
    return count


def process_state(pid: int) -> str | None:
    """Returns the letter by which ps(1) shows the state, such as T for stopped, or None without a process.

    On macOS a sleeping process counts as running.
    """
    try:
        return _STATE_LETTERS.get(psutil.Process(pid).status(), "S")
    except psutil.Error:
        return None

"""Runs one command and ends only when all of its descendants have ended. Linux only.

    python -I -S supervisor.py PARENT_PID GRACE_SECONDS PROGRAM ARGUMENT...

It is a subreaper, so a daemon that leaves its session and its parent is still a descendant.
- When the command exits, or on SIGTERM, all descendants get SIGTERM, and SIGKILL after the grace period.
- On SIGHUP they get SIGKILL at once. The kernel sends that signal when the harness dies.

The command's output goes to stdout. Stderr gets two lines: why the command could not start (empty if it did),
and its return code.
"""

from __future__ import annotations

import ctypes
import math
import os
import signal
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress

_PR_SET_PDEATHSIG, _PR_SET_CHILD_SUBREAPER = 1, 36
_AWAITED = (signal.SIGCHLD, signal.SIGTERM, signal.SIGHUP)


def descendants(root: int) -> list[int]:
    """Parents before their children."""
    children = defaultdict(list)
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with suppress(OSError, IndexError), open(f"/proc/{pid}/stat", "rb") as stat:
            children[int(stat.read().rpartition(b")")[2].split()[1])].append(int(pid))
    found = [root]
    for parent in found:
        found += children.pop(parent, ())
    return found[1:]


def send(pids: Iterable[int], *signals: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError, PermissionError):
            for number in signals:
                os.kill(pid, number)


def _prctl(option: int, value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(option, value, 0, 0, 0):
        raise OSError(ctypes.get_errno(), f"prctl: {os.strerror(ctypes.get_errno())}")


def _before_exec() -> None:
    _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _AWAITED)


def _report(line: object) -> None:
    with suppress(BrokenPipeError):
        os.write(2, f"{line}\n".encode())


def _supervise(command: int, grace: float) -> None:
    """ChildProcessError when no descendant is left."""
    deadline = math.inf
    while True:
        received = signal.sigtimedwait(_AWAITED, 3600 if deadline == math.inf else 0.05)
        number = received.si_signo if received else 0
        ending = number == signal.SIGTERM
        while (reaped := os.waitpid(-1, os.WNOHANG))[0]:
            if reaped[0] == command:
                _report(os.waitstatus_to_exitcode(reaped[1]))
                ending = True
        if number == signal.SIGHUP or time.monotonic() >= deadline:
            deadline = 0
            send(descendants(os.getpid()), signal.SIGKILL)
        elif ending and deadline == math.inf:
            deadline = time.monotonic() + grace
            send(descendants(os.getpid()), signal.SIGTERM, signal.SIGCONT)


def _main(parent: int, grace: float, command: list[str]) -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, _AWAITED)
    try:
        _prctl(_PR_SET_CHILD_SUBREAPER, 1)
        _prctl(_PR_SET_PDEATHSIG, signal.SIGHUP)
        if os.getppid() != parent:
            return
        child = subprocess.Popen(command, stderr=1, start_new_session=True, preexec_fn=_before_exec)
    except OSError as error:
        _report(error.strerror)
        return
    _report("")
    with suppress(ChildProcessError):
        _supervise(child.pid, grace)


if __name__ == "__main__":
    _main(int(sys.argv[1]), float(sys.argv[2]), sys.argv[3:])

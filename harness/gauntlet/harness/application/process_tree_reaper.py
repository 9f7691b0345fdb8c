"""Runs one command and ends only when all of its processes have ended.

    python -I -S process_tree_reaper.py PSUTIL_FOLDER PARENT_PID GRACE_SECONDS PROGRAM ARGUMENT...

- When the command exits, or on SIGTERM, all its processes get SIGTERM, and SIGKILL after the grace period.
- On SIGHUP, or when the harness dies, they get SIGKILL at once.

On Linux the supervisor is a subreaper, so a daemon is still its descendant. Other systems have no such thing.
There the command's processes are those of its session and their descendants, and a daemon that leaves both
its session and its parent is out of reach.

The command's output goes to stdout. Stderr gets two lines: the command's process ID, or why it could not
start, and then its return code.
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

if __name__ == "__main__":
    sys.path.append(sys.argv.pop(1))  # Python is isolated here, so that no start-up hook writes to stderr.

import psutil

_PR_SET_PDEATHSIG, _PR_SET_CHILD_SUBREAPER = 1, 36
_POLL_SECONDS = 0.05


def python_arguments() -> list[str]:
    """Returns the Python interpreter's arguments for running this supervisor script, up to but excluding
    PARENT_PID.
    """
    return ["-I", "-S", __file__, os.path.dirname(psutil.__path__[0])]


def descendants(root: int, session: int | None = None) -> list[int]:
    """Returns the descendants of a process, parents first. The orphans of `session` count as its children."""
    if sys.platform == "linux":
        session = None  # the supervisor has adopted them
        # This is faster than what follows, but fails if another user's process is hidden, as by hidepid=1.
        with suppress(psutil.Error):
            return [child.pid for child in psutil.Process(root).children(recursive=True)]
    parents, in_session = {}, set()
    for pid in psutil.pids():
        with suppress(psutil.Error, OSError):
            process = psutil.Process(pid)
            parents[pid] = process.ppid()
            if os.getsid(pid) == session and _is_alive(process):
                in_session.add(pid)
    children = defaultdict(list)
    for pid, parent in parents.items():
        is_orphan = pid in in_session and parent not in in_session
        children[root if is_orphan else parent].append(pid)
    found = [root]
    for parent in found:
        found += children.pop(parent, ())
    return found[1:]


def _is_alive(process: psutil.Process) -> bool:
    try:
        return process.is_running() and process.status() != psutil.STATUS_ZOMBIE
    except psutil.Error:
        return False


def send(pids: Iterable[int], *signals: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError, PermissionError):
            for number in signals:
                os.kill(pid, number)


def _prctl(option: int, value: int) -> None:
    if ctypes.CDLL(None, use_errno=True).prctl(option, value, 0, 0, 0):
        raise OSError(ctypes.get_errno(), f"prctl: {os.strerror(ctypes.get_errno())}")


def _awaited_signals() -> set[signal.Signals]:
    """Returns the signals that the supervisor waits for.

    This is a function and not a constant, because Windows lacks most of them and must be able to import this
    module.
    """
    return {signal.SIGCHLD, signal.SIGTERM, signal.SIGHUP, signal.SIGALRM}


def _before_exec() -> None:
    if sys.platform == "linux":
        _prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _awaited_signals())


def _report(line: object) -> None:
    with suppress(BrokenPipeError):
        os.write(2, f"{line}\n".encode())


class _Command:
    """The running command, which leads a session, with all the processes that it starts."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._processes: set[psutil.Process] = set()  # remembered, since a signal may end only their parent
        self.exited = False

    def reap(self) -> bool:
        """Reaps the supervisor's children that have ended, and returns whether others are left."""
        try:
            while True:
                pid, status = os.waitpid(-1, os.WNOHANG)
                if pid == 0:
                    return True
                if pid == self._pid:
                    _report(os.waitstatus_to_exitcode(status))
                    self.exited = True
        except ChildProcessError:
            return False

    def pids(self) -> list[int]:
        """Returns the IDs of the command's remaining processes, parents first."""
        found = descendants(os.getpid(), self._pid)
        for pid in found:
            with suppress(psutil.Error):
                self._processes.add(psutil.Process(pid))
        lost = [process for process in self._processes if process.pid not in found]
        return found + [process.pid for process in lost if _is_alive(process)]


def _start_polling() -> None:
    signal.setitimer(signal.ITIMER_REAL, _POLL_SECONDS, _POLL_SECONDS)


def _supervise(command: _Command, parent: int, grace: float) -> None:
    if sys.platform != "linux":  # only Linux sends a signal when the parent dies
        _start_polling()
    deadline = math.inf
    while True:
        received = signal.sigwait(_awaited_signals())
        if not command.reap() and not command.pids():
            return
        if received == signal.SIGHUP or os.getppid() != parent or time.monotonic() >= deadline:
            deadline = 0
            send(command.pids(), signal.SIGKILL)
            _start_polling()
        elif (received == signal.SIGTERM or command.exited) and deadline == math.inf:
            deadline = time.monotonic() + grace
            send(command.pids(), signal.SIGTERM, signal.SIGCONT)
            _start_polling()


def _main(parent: int, grace: float, command: list[str]) -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, _awaited_signals())
    try:
        if sys.platform == "linux":
            _prctl(_PR_SET_CHILD_SUBREAPER, 1)
            _prctl(_PR_SET_PDEATHSIG, signal.SIGHUP)
        if os.getppid() != parent:
            return
        child = subprocess.Popen(command, stderr=1, start_new_session=True, preexec_fn=_before_exec)
    except OSError as error:
        _report(error.strerror)
        return
    for number in _awaited_signals():  # macOS discards an ignored signal, even while it is blocked
        signal.signal(number, lambda _number, _frame: None)
    _report(child.pid)
    _supervise(_Command(child.pid), parent, grace)


if __name__ == "__main__":
    _main(int(sys.argv[1]), float(sys.argv[2]), sys.argv[3:])

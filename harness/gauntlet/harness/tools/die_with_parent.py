"""A launcher script for spawn.py: arranges to be killed when the harness dies, then execs the program.

    python -I -S die_with_parent.py PARENT_PID FILES PROGRAM ARGUMENT...

It imports little, because it delays the start of every member.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
import time

_PR_SET_PDEATHSIG = 1
_PR_SET_PTRACER = 0x59616D61


def end_with(parent: int) -> None:
    """Arranges for this process to be killed when its parent (on Linux, the thread that started it) ends."""
    if sys.platform == "linux":
        libc = ctypes.CDLL(None, use_errno=True)
        if libc.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0) != 0:
            sys.exit(f"prctl(PR_SET_PDEATHSIG): {os.strerror(ctypes.get_errno())}")
        if os.getppid() != parent:
            sys.exit("the harness ended before its child began")
    else:
        import threading

        threading.Thread(target=_watch_parent, args=(parent,), daemon=True).start()


def _watch_parent(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(0.1)
    os.kill(os.getpid(), signal.SIGKILL)


def allow_tracing(parent: int) -> None:
    """Lets the harness's other children, strace among them, attach under Yama's ptrace_scope=1. That lasts
    through exec. Without Yama the call fails, and is not needed."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_PTRACER, ctypes.c_ulong(parent), 0, 0, 0)


def main(parent: int, files: int, command: list[str]) -> None:
    if sys.platform == "linux":  # elsewhere nothing lasts through exec, and the watchdog kills the program
        end_with(parent)
    allow_tracing(parent)
    if files:
        import resource  # Windows lacks it, and must be able to import this module.

        soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
        resource.setrlimit(resource.RLIMIT_NOFILE, (min(files, soft), hard))
    try:
        os.execv(command[0], command)  # noqa: S606 - becoming the program is the purpose
    except OSError as error:
        sys.exit(f"cannot run {command[0]}: {error.strerror}")


if __name__ == "__main__":
    main(int(sys.argv[1]), int(sys.argv[2]), sys.argv[3:])

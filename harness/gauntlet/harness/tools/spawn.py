"""Starts processes that never outlive the harness.

Rules:
1. A child starts in a session of its own, so Ctrl-C on the terminal reaches the harness alone, which then
   stops its children in order.
2. On Linux the kernel kills the child when the thread that started it ends (PR_SET_PDEATHSIG), so not even
   SIGKILL on the harness leaves an orphan. Therefore start children on the thread that lives for the run.
3. The signal is asked for by die_with_parent.py, which then becomes the program by exec: a preexec_fn is not
   safe in a process with threads, and grpc has threads.
4. Whatever is left at exit is killed with its whole process group; after SIGKILL, by watchdog.py. That
   includes a program that a wrapper script started without exec.
"""

from __future__ import annotations

import asyncio
import atexit
import contextlib
import os
import signal
import socket
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import ClassVar

import psutil
from gauntlet.harness.text.redaction import redact
from gauntlet.harness.tools.machine_load import raise_file_limit
from gauntlet.harness.tools.safe_python_launch import python_command
from gauntlet.harness.tools.watchdog import guard_group, signal_group

_LOOK = 64 * 1024  # bytes of a log that are read at either end
_LAUNCHER = Path(__file__).with_name("die_with_parent.py")


class Child:
    """A child process of the harness: its pid, its return code, and a future that completes when it exits."""

    _all: ClassVar[set[Child]] = set()

    def __init__(self, process: subprocess.Popen[bytes], loop: asyncio.AbstractEventLoop) -> None:
        self._process = process
        self._loop = loop
        self._ended: asyncio.Future[int] = loop.create_future()
        self._unguard = guard_group(process.pid)
        self._pidfd: int | None = None
        Child._all.add(self)
        self._begin_watch()

    @property
    def pid(self) -> int:
        return self._process.pid

    @property
    def returncode(self) -> int | None:
        """The exit code: None while the process runs, and minus the signal's number if a signal killed it."""
        return self._process.poll()

    @property
    def ended(self) -> asyncio.Future[int]:
        return self._ended

    def signal(self, number: signal.Signals) -> None:
        """Sends the signal to the child's whole process group. Does nothing if the child has exited."""
        if self._process.poll() is None:
            signal_group(self._process.pid, number)

    async def begun(self) -> None:
        """Waits until the launcher script has exec'd the real program, or has exited."""
        while self.returncode is None and launching(self.pid):  # noqa: ASYNC110
            await asyncio.sleep(0.002)

    async def wait(self, timeout: float) -> int:
        """Waits for the process to exit and returns its return code. Raises TimeoutError after `timeout`
        seconds.
        """
        return await asyncio.wait_for(asyncio.shield(self._ended), timeout)

    async def stop(self, grace: float) -> None:
        """Stops the process with SIGTERM, or SIGKILL after `grace` seconds. A paused process is resumed
        first.
        """
        if self.returncode is None and grace > 0:
            self.signal(signal.SIGCONT)
            self.signal(signal.SIGTERM)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(grace):
                    await asyncio.shield(self._ended)
                    await self._rest_of_group()
        self.signal(signal.SIGKILL)
        await self.wait(10.0)

    async def _rest_of_group(self) -> None:
        """Waits until the whole process group has exited, and kills it if cancelled. A wrapper script may
        exit before the program that it started.
        """
        try:
            while signal_group(self.pid, 0):  # noqa: ASYNC110 - they are not our children
                await asyncio.sleep(0.02)
        except asyncio.CancelledError:
            signal_group(self.pid, signal.SIGKILL)
            raise

    def kill_now(self) -> None:
        """Kills the process group and reaps the child without an event loop, for use when the harness
        exits.
        """
        with contextlib.suppress(ProcessLookupError, PermissionError):
            if self._process.poll() is None:
                os.killpg(self._process.pid, signal.SIGKILL)
                self._process.wait()
        Child._all.discard(self)
        self._unguard()

    def _begin_watch(self) -> None:
        opener = getattr(os, "pidfd_open", None)
        if opener is not None:
            try:
                self._pidfd = opener(self._process.pid)
            except OSError:  # an old kernel or a sandbox: watch by asking
                self._pidfd = None
        if self._pidfd is not None:
            self._loop.add_reader(self._pidfd, self._has_ended)
        else:
            self._poll()

    def _poll(self) -> None:
        """Checks every 20 ms whether the process has exited. It uses a timer instead of a task, because an
        interrupted loop cancels its tasks while their cleanup still waits for children.
        """
        if self._process.poll() is None:
            self._loop.call_later(0.02, self._poll)
        else:
            self._has_ended()

    def _has_ended(self) -> None:
        if self._pidfd is not None:
            self._loop.remove_reader(self._pidfd)
            os.close(self._pidfd)
            self._pidfd = None
        code = self._process.wait()
        Child._all.discard(self)
        self._unguard()
        if not self._ended.done():
            self._ended.set_result(code)


def launching(pid: int) -> bool:
    """Returns whether the process is still the launcher script, which has yet to exec the real program."""
    try:
        process = psutil.Process(pid)
        if arguments := process.cmdline():
            return str(_LAUNCHER) in arguments
        # A process has no command line in the middle of an exec, or when its first thread has ended.
        return process.status() != psutil.STATUS_ZOMBIE
    except psutil.Error, OSError:
        return False


def spawn(
    command: Sequence[str],
    log: Path,
    *,
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
    pass_fds: Sequence[int] = (),
    files: int = 0,
    connection: socket.socket | None = None,
) -> Child:
    """Starts the program with its output appended to the log. Call it inside the event loop.

    files: its soft limit of open files; 0 leaves it as ours is.
    connection: becomes its standard input and output, so that only its errors go to the log.
    """
    loop = asyncio.get_running_loop()
    raise_file_limit()
    log.parent.mkdir(parents=True, exist_ok=True)
    launcher = python_command("-I", "-S", str(_LAUNCHER), str(os.getpid()), str(files), *command)
    with log.open("ab") as output:
        process = subprocess.Popen(
            launcher,
            stdin=connection.fileno() if connection else subprocess.DEVNULL,
            stdout=connection.fileno() if connection else output,
            stderr=output,
            env=None if env is None else dict(env),
            cwd=cwd,
            start_new_session=True,
            pass_fds=tuple(pass_fds),
        )
    return Child(process, loop)


def tail(log: Path, lines: int = 20, width: int = 400, start: int = 0, first: int = 0) -> list[str]:
    """Returns the last lines of a log, redacted and cut to `width`, or an empty list if there is no log.

    Reading begins at byte `start`. The `first` lines from there precede the last ones, because a program that
    is called wrongly prints the error first and its usage after it.
    """
    try:
        with log.open("rb") as file:
            file.seek(start)
            head = file.read(_LOOK).decode("utf-8", "replace").splitlines()[:first]
            end = file.seek(0, os.SEEK_END)
            file.seek(max(start, end - _LOOK))
            found = file.read().decode("utf-8", "replace").splitlines()
    except OSError:
        return []
    if end - start > _LOOK or len(found) > first + lines:
        found = [*head, "...", *found[-lines:]] if head else found[-lines:]
    return [line[:width] for line in redact("\n".join(found)).splitlines()]


def _kill_leftovers() -> None:
    for child in list(Child._all):
        child.kill_now()


atexit.register(_kill_leftovers)

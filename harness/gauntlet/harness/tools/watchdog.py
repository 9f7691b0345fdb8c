"""Cleans up after a harness that was killed, and so could not do it itself.

While any cleanup is registered, this file runs as a process in a session of its own. It reads the list
from a pipe. When the pipe closes, the harness has died: it kills the process groups on the last list,
tidies the directories, and then runs the user's `undo` commands (undo_commands.py) until they succeed.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from pkgutil import resolve_name
from shutil import rmtree
from tempfile import TemporaryDirectory
from typing import TypedDict

_EXIT_SECONDS = 2.0  # for killed processes; zombies that nobody reaps stay in their group
_UNDO_SECONDS = 600.0  # for which an `undo` that fails is tried again


class _Undo(TypedDict):
    line: str
    directory: str
    environment: dict[str, str]
    note: str
    seconds: float


# A process group, or `module:function` with the directory that it takes, or a command.
Cleanup = int | tuple[str, str] | _Undo


class _Watchdog:
    def __init__(self) -> None:
        self._cleanups: dict[object, Cleanup] = {}
        self._lock = threading.RLock()
        self._process: subprocess.Popen[bytes] | None = None
        self._pipe = -1

    def register(self, cleanup: Cleanup) -> Callable[[], None]:
        def unregister() -> None:
            with self._lock:
                if self._cleanups.pop(unregister, None) is not None:
                    self._send()

        with self._lock:
            if self._process is not None and self._process.poll() is not None:  # somebody has killed it
                os.close(self._pipe)
                self._process = None
            if self._process is None:
                self._start()
            self._cleanups[unregister] = cleanup
            self._send()
        return unregister

    def _start(self) -> None:
        from gauntlet.harness.tools.safe_python_launch import (
            python_command,  # the watchdog itself does without
        )

        theirs, self._pipe = os.pipe()
        with open(theirs, "rb") as lists:
            self._process = subprocess.Popen(
                python_command(__file__),
                stdin=lists,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                start_new_session=True,
            )

    def _send(self) -> None:
        if self._cleanups:
            with suppress(BrokenPipeError), open(self._pipe, "w", closefd=False) as pipe:
                print(json.dumps(list(self._cleanups.values())), file=pipe)
        elif self._process is not None:
            self._process.kill()
            self._process.wait()
            self._process = None
            os.close(self._pipe)

    def after_fork(self) -> None:
        """Resets the state in a forked child, which must not keep its parent's pipe to the watchdog open."""
        if self._process is not None:
            os.close(self._pipe)
            self._process.returncode = 0  # it is not this process's child
        self._cleanups, self._lock, self._process = {}, threading.RLock(), None


_WATCHDOG = _Watchdog()
if hasattr(os, "register_at_fork"):  # Windows has no fork
    os.register_at_fork(after_in_child=_WATCHDOG.after_fork)


def guard_group(group: int) -> Callable[[], None]:
    """Has the watchdog kill the process group if this process dies. Returns a function that cancels that."""
    return _WATCHDOG.register(group)


def guard_directory(directory: Path, tidy: Callable[[Path], object]) -> Callable[[], None]:
    """Has the watchdog call `tidy(directory)` if this process dies. Returns a function that cancels that.

    `tidy` must be a module-level function.
    """
    return _WATCHDOG.register((f"{tidy.__module__}:{tidy.__name__}", str(directory.absolute())))


def guard_undo(
    line: str, directory: Path, environment: dict[str, str], note: Path, seconds: float
) -> Callable[[], None]:
    """Has the watchdog run the shell command if this process exits. Returns a function that cancels that.

    The command is skipped if the file `note` is gone by then, and that file is deleted when the command
    succeeds. One try may take `seconds`.
    """
    return _WATCHDOG.register(
        _Undo(line=line, directory=str(directory), environment=environment, note=str(note), seconds=seconds)
    )


def retry_pauses() -> Iterator[float]:
    """Yields the seconds to wait between tries of a user's shell command that undoes a fault. They grow, to
    spare a host that refuses logins.
    """
    yield from (0.2, 0.5, 1.0, 2.0)
    while True:
        yield 3.0


@contextmanager
def scratch(prefix: str = "gauntlet-", parent: Path | None = None) -> Iterator[Path]:
    """A temporary directory that is removed after SIGKILL too."""
    directory = TemporaryDirectory(prefix=prefix, dir=parent)
    unregister = guard_directory(Path(directory.name), rmtree)
    try:
        with directory:
            yield Path(directory.name)
    finally:
        unregister()


def signal_group(group: int, number: int) -> bool:
    """Sends a signal to the process group. Returns False if the group has no process left."""
    try:
        os.killpg(group, number)
    except ProcessLookupError, PermissionError:
        return False
    return True


def _try(undo: _Undo) -> None:
    """Runs a user's shell command that undoes a fault, once. If it succeeds, deletes the file that notes the
    command as still due.

    Its output is discarded, because only the harness knew which credentials to redact from it.
    """
    with suppress(OSError):
        process = subprocess.Popen(
            ["/bin/sh", "-c", undo["line"]],
            stdin=subprocess.DEVNULL,
            cwd=undo["directory"] if os.path.isdir(undo["directory"]) else None,
            env=undo["environment"],
            start_new_session=True,
        )
        try:
            if process.wait(undo["seconds"]) == 0:
                os.unlink(undo["note"])
        except subprocess.TimeoutExpired:
            signal_group(process.pid, signal.SIGKILL)
            process.wait()


def _undo_all(undos: list[_Undo]) -> None:
    deadline = time.monotonic() + _UNDO_SECONDS
    for pause in retry_pauses():
        for undo in undos:
            if os.path.exists(undo["note"]):
                _try(undo)
        if time.monotonic() > deadline or not any(os.path.exists(undo["note"]) for undo in undos):
            return
        time.sleep(pause)


def _main() -> None:
    cleanups: list[Cleanup] = []
    for line in sys.stdin:
        if line.endswith("\n"):
            cleanups = json.loads(line)
    groups = [each for each in cleanups if isinstance(each, int) and signal_group(each, signal.SIGKILL)]
    deadline = time.monotonic() + _EXIT_SECONDS
    while any(signal_group(group, 0) for group in groups) and time.monotonic() < deadline:
        time.sleep(0.02)
    try:
        for function, directory in (each for each in cleanups if not isinstance(each, int | dict)):
            for _ in range(10):  # the members of a hunt's workers may still be writing
                with suppress(OSError):
                    if os.path.exists(directory):
                        resolve_name(function)(Path(directory))
                    break
                time.sleep(0.1)
    finally:
        _undo_all([cleanup for cleanup in cleanups if isinstance(cleanup, dict)])


if __name__ == "__main__":
    _main()

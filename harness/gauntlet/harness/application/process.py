"""Runs one instance (a copy) of the user's command, and controls all the processes that it starts."""

from __future__ import annotations

import asyncio
import os
import re
import shlex
import signal
from asyncio.subprocess import DEVNULL, PIPE, Process
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from gauntlet.harness.application import process_tree_reaper
from gauntlet.harness.application.output import Output
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.records.schema import Ending, Exit
from gauntlet.harness.tools.cancel_safe_asyncio import shielded
from gauntlet.harness.tools.process_info import missing_for_inspecting
from gauntlet.harness.tools.safe_python_launch import python_command

GRACE_SECONDS: Final = 5.0  # between SIGTERM and SIGKILL
_KILL_SECONDS: Final = 10.0  # only a process of another user survives that long
_JUST_NS: Final = 10**9
ENDPOINTS: Final = "ETCDCTL_ENDPOINTS"
COPY: Final = "GAUNTLET_COPY"
ADDRESSES, HOST, PORT = "GAUNTLET_ETCD_ADDRESSES", "GAUNTLET_ETCD_HOST", "GAUNTLET_ETCD_PORT"
PLACEHOLDERS: Final = {
    "endpoints": ENDPOINTS,
    "copy": COPY,
    "etcd-addresses": ADDRESSES,
    "etcd-host": HOST,
    "etcd-port": PORT,
}
_PLACEHOLDER: Final = re.compile(rf"(?<!\$)\{{({'|'.join(PLACEHOLDERS)})\}}")
# What the user's shell may have set for another cluster.
_OF_A_CLUSTER: Final = re.compile(r"ETCDCTL_(ENDPOINTS|CACERT|CERT|KEY|USER|PASSWORD|DISCOVERY_.*|AUTH_.*)")
_LOOP: Final = ("sh", "-c", 'while :; do "$@"; sleep 1; done', "sh")


def restart_advice(command: Sequence[str]) -> str:
    """Returns advice on running `command` in a restart loop, for a service that deliberately exits when it
    loses its etcd session.
    """
    return (
        "If it exits on purpose when it loses its session, restart it as a supervisor would:"
        f" -- {shlex.join([*_LOOP, *command])}"
    )


class ApplicationError(HarnessError):
    """The command did not start, did not become ready, or never connected."""


class Copy:
    """One instance of the user's command, which can be started, paused, stopped and killed with all its child
    processes.

    `variables` are added to its environment. `now` returns the run's time in ns.
    """

    def __init__(
        self,
        name: str,
        command: Sequence[str],
        variables: Mapping[str, str],
        output: Output,
        now: Callable[[], int],
    ) -> None:
        self.name, self.variables, self.output, self.now = name, variables, output, now
        self.life = -1  # how often it was restarted
        self.connected = False
        self.exits: list[Exit] = []
        self._command = [self.expand(word) for word in command]
        self._ending = Ending.EXITED
        self._supervisor: Process | None = None
        self._session: int | None = None  # the command leads it
        self._following: asyncio.Task[None] | None = None

    def expand(self, text: str) -> str:
        """Replaces placeholders such as `{endpoints}` in the text with their values for this process.

        Other braces are left unchanged, and so is a shell's `${endpoints}`.
        """
        return _PLACEHOLDER.sub(lambda found: self.variables[PLACEHOLDERS[found[1]]], text)

    def _environment(self) -> dict[str, str]:
        inherited = {name: value for name, value in os.environ.items() if not _OF_A_CLUSTER.fullmatch(name)}
        environment = {"PYTHONUNBUFFERED": "1", **inherited, **self.variables}
        # etcdctl refuses a setting that is given both as a flag and as a variable.
        for flag in re.findall(r" --(\w+)", " ".join(self._command).partition("etcdctl")[2]):
            environment.pop(f"ETCDCTL_{flag.upper()}", None)
        return environment

    @property
    def running(self) -> bool:
        return len(self.exits) == self.life

    @property
    def exited(self) -> bool:
        """Whether the process has exited by itself, rather than being stopped or killed, and is not
        running.
        """
        return not self.running and any(each.ending is Ending.EXITED for each in self.exits)

    @property
    def leaving(self) -> bool:
        """Whether the process is being stopped or killed, or has exited within the last second. The relay may
        not have accepted its last connection yet.
        """
        if self.running:
            return self._ending is not Ending.EXITED
        return bool(self.exits) and self.now() - self.exits[-1].at_ns < _JUST_NS

    def pids(self) -> list[int]:
        process = self._supervisor
        if process is None or process.returncode is not None:
            return []
        return process_tree_reaper.descendants(process.pid, self._session)

    async def start(self) -> None:
        await shielded(self._start())

    async def _start(self) -> None:
        if missing := missing_for_inspecting():
            raise ApplicationError(f"running a command needs {missing}")
        self._session = None
        script = python_command(*process_tree_reaper.python_arguments(), str(os.getpid()), str(GRACE_SECONDS))
        self._ending = Ending.EXITED
        process = self._supervisor = await asyncio.create_subprocess_exec(
            *script,
            *self._command,
            stdin=DEVNULL,
            stdout=PIPE,
            stderr=PIPE,
            env=self._environment(),
            start_new_session=True,
        )
        self.life += 1
        assert process.stdout is not None
        assert process.stderr is not None
        report = (await process.stderr.readline()).decode().strip()
        if not report.isdigit():
            await process.communicate()
            raise ApplicationError(f"cannot start {self._command[0]}: {report or 'its supervisor has ended'}")
        self._session = int(report)
        self._following = asyncio.create_task(self._follow(process, process.stdout, process.stderr))

    async def _follow(
        self, process: Process, output: asyncio.StreamReader, status: asyncio.StreamReader
    ) -> None:
        async def note_exit() -> None:
            code = int(await status.readline() or -signal.SIGKILL)  # it dies with its supervisor
            self.exits.append(Exit(self.name, self.now(), code, self._ending))

        await asyncio.gather(note_exit(), self.output.save(output), process.wait())

    async def wait(self) -> None:
        """Waits until the command and all its child processes have exited and their output is saved."""
        if self._following is not None:
            await asyncio.shield(self._following)

    def pause(self) -> None:
        stopped: set[int] = set()
        while forked := [pid for pid in self.pids() if pid not in stopped]:
            process_tree_reaper.send(forked, signal.SIGSTOP)
            stopped.update(forked)

    def resume(self) -> None:
        process_tree_reaper.send(reversed(self.pids()), signal.SIGCONT)

    async def kill(self) -> None:
        await shielded(self._end(Ending.KILLED, signal.SIGHUP))

    async def stop(self) -> None:
        await shielded(self._end(Ending.STOPPED, signal.SIGTERM))

    async def _end(self, ending: Ending, request: signal.Signals) -> None:
        self._ending = ending
        if self._supervisor is not None and self._supervisor.returncode is None:
            process_tree_reaper.send([self._supervisor.pid], request)
        with suppress(TimeoutError):
            await asyncio.wait_for(self.wait(), GRACE_SECONDS + _KILL_SECONDS)
        if left := self.pids():
            raise ApplicationError(f"{self.name} left processes that cannot be killed: {left}")

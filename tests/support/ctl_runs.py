"""Runs `gauntlet ctl` in the test's process, or a real etcdctl, and members for them to talk to."""

from __future__ import annotations

import asyncio
import os
import shlex
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import mkdtemp
from typing import NamedTuple

from gauntlet.ctl.blocking import execute_blocking
from gauntlet.ctl.commands import can_block
from gauntlet.ctl.console import Console, text
from gauntlet.ctl.event_loop import execute_in_loop

from support import DEADLINE, REFERENCE, until


class Result(NamedTuple):
    code: int
    out: str
    err: str


class Run:
    """A command that has been started. Its output goes to a new folder in the current one."""

    def __init__(self, command: str, endpoints: str, program: Sequence[str | Path] = ()) -> None:
        """`command` is split as by a shell, and may begin with variables. `program` makes it a process."""
        words = shlex.split(command)
        self._environment = {"PATH": os.environ["PATH"]}
        for flag, value in (("endpoints", endpoints), ("command-timeout", "1m"), ("dial-timeout", "1m")):
            if f"--{flag}" not in command:
                self._environment[f"ETCDCTL_{flag.upper().replace('-', '_')}"] = value
        while words and words[0].startswith("ETCDCTL_"):
            self._environment.update([words.pop(0).split("=", 1)])
        folder = Path(mkdtemp(dir=Path.cwd()))
        self._paths = folder / "out", folder / "err"
        reading, self._input = os.pipe()
        self._process: subprocess.Popen[bytes] | None = None
        outputs = [os.open(path, os.O_WRONLY | os.O_CREAT) for path in self._paths]
        self.task = asyncio.create_task(self._run(words, program, reading, *outputs))

    async def _run(
        self, words: list[str], program: Sequence[str | Path], reading: int, out: int, err: int
    ) -> int:
        with os.fdopen(reading, "rb", buffering=0) as stdin, os.fdopen(out, "wb"), os.fdopen(err, "wb"):
            if not program:
                console = Console(stdin, out, err, self._environment)
                if can_block(words, self._environment):
                    return await asyncio.to_thread(execute_blocking, words, console)
                return await execute_in_loop(words, console)
            self._process = subprocess.Popen(  # noqa: ASYNC220 - it only starts; the wait is below
                [*program, *words], stdin=stdin, stdout=out, stderr=err, env=self._environment
            )
            try:
                await until(lambda: self._process.poll() is not None)
            finally:
                self._process.kill()
            return self._process.wait()

    @property
    def out(self) -> str:
        return text(self._paths[0].read_bytes())

    @property
    def err(self) -> str:
        return text(self._paths[1].read_bytes())

    def type(self, typed: str) -> None:
        os.write(self._input, os.fsencode(typed))

    async def prints(self, part: str) -> None:
        await until(lambda: part in self.out or self.task.done(), repr(part))
        assert part in self.out, self.err

    async def ended(self) -> Result:
        """Closes its input and waits."""
        os.close(self._input)
        await asyncio.wait([self.task], timeout=DEADLINE)
        return Result(self.task.result(), self.out, self.err)

    async def interrupted(self) -> Result:
        if self._process:
            self._process.send_signal(signal.SIGTERM)
        else:
            self.task.cancel()
        return await self.ended()


async def printed(command: str, endpoints: str, typed: str = "") -> str:
    """The output of a command that must succeed."""
    run = Run(command, endpoints)
    run.type(typed)
    code, out, err = await run.ended()
    assert code == 0, f"{command}: {err}"
    return out


@contextmanager
def member(
    flags: Sequence[str], program: Sequence[str | Path] = REFERENCE
) -> Iterator[subprocess.Popen[bytes]]:
    """It may not listen yet: clients wait for that."""
    quick = ("--bcrypt-cost=4", "--unsafe-no-fsync", "--log-level=fatal")
    with subprocess.Popen([*program, *flags, *quick]) as process:
        try:
            yield process
        finally:
            process.kill()

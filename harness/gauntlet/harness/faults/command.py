"""Faults that a user's own commands cause, in a cluster that is not ours to touch.

    class Stop(Command):
        "etcd is stopped on one machine."

        do = "ssh {host} systemctl stop etcd"
        undo = "ssh {host} systemctl start etcd"

A written plan can say the same without Python (plan_file.py).
"""

from __future__ import annotations

import asyncio
import re
import shlex
from collections.abc import Sequence
from random import Random
from typing import Any, ClassVar, Final

from gauntlet.harness.faults.fault import Fault, FaultContext, Params, Refused
from gauntlet.harness.redaction import remember_arguments
from gauntlet.harness.targets.base import COMMANDS, TargetError
from gauntlet.harness.tools.spawn import spawn, tail

SECONDS: Final = 60.0  # for one command
ASKED_SECONDS: Final = 1.0  # for a member to show that it serves
NOT_RUN: Final = (126, 127)  # how sh ends when it cannot run what it was told to
LOG: Final = "commands.log"  # among those of the members
_FIELD: Final = re.compile(r"\{(member|host|port)\}")


class Command(Fault):
    """A command of the user's own does something to members, and another one undoes it.

    Each is run by `sh` on this machine, once for each member that is hit, with {member}, {host} and {port}
    filled in. `undo` follows a `do` that failed, too, and is tried again when it fails.
    """

    kind = "command"
    needs = COMMANDS
    seconds = (2.0, 8.0)
    takes_down = True

    do: ClassVar[str] = ""
    undo: ClassVar[str] = ""
    proves: ClassVar[str] = ""
    """A command that succeeds while the fault is in effect, and only then. Without one it took effect when a
    member that served before does not."""

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        super().__init__(id, params, context)
        self._done: list[str] = []  # members for which there is something to undo
        self._unharmed: list[str] = []  # those that showed no effect before
        self._felt = False

    @classmethod
    def called(cls, name: str) -> type[Command]:
        """For a written plan, which gives the commands as parameters."""
        about = "Commands of a written plan."
        return type(cls.__name__, (cls,), {"name": classmethod(lambda _: name), "__doc__": about})

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "do": cls.do, "undo": cls.undo, "proves": cls.proves}

    async def start(self) -> None:
        await super().start()
        if not (self.params["do"] and self.params["undo"]):
            raise Refused(f"{self.name()} needs the commands `do` and `undo`")
        self._unharmed = [name for name in self.members if not await self._harmed(name)]
        for name in self.members:
            self._done.append(name)
            await self._must("do", name)
        await self.took_effect()

    async def took_effect(self) -> bool:
        """It is looked for at the start and at the end: a member may have come back by itself."""
        for name in self.members:
            if name not in self.paused and await self._silent(name):
                self.paused.append(name)
        for name in self._unharmed:
            if not self._felt and await self._harmed(name):
                how = (
                    "its proof failed before, and succeeded"
                    if self.params["proves"]
                    else "served before, and not"
                )
                self.proof.append(f"{name}: {how} then")
                self._felt = True
        return self._felt

    async def heal(self) -> None:
        """Every member gets its `undo`, whatever became of the others'."""
        failures = []
        for name in list(self._done):
            try:
                await self._must("undo", name)
                self._done.remove(name)
            except TargetError as error:
                self.target.options.say(str(error))  # a run that is interrupted has no verdict to say it in
                failures.append(str(error))
        if failures:
            raise TargetError("; ".join(failures))

    def words(self) -> str:
        return f"{self.name()} on {self.who}"

    async def _silent(self, name: str) -> bool:
        """May it stand still? Not if it answers, or its machine says that it is gone."""
        try:
            async with asyncio.timeout(ASKED_SECONDS):
                await self.target.members[name].ask_version()
        except TimeoutError:
            return True
        return False

    async def _harmed(self, name: str) -> bool:
        if not self.params["proves"]:
            return not await self.target.members[name].is_healthy(ASKED_SECONDS)
        code, failure = await self._run("proves", name)
        if code in NOT_RUN:
            raise TargetError(failure)
        return code == 0

    async def _must(self, which: str, name: str) -> None:
        code, failure = await self._run(which, name)
        if code != 0:
            raise TargetError(failure)

    async def _run(self, which: str, name: str) -> tuple[int | None, str]:
        """A command for a member: its exit code, None if it took too long; and the same in words, with the
        last line that it printed."""
        host, _, port = self.target.members[name].direct.rpartition(":")
        values = {"member": name, "host": host.strip("[]"), "port": port}
        line = _FIELD.sub(lambda field: shlex.quote(values[field[1]]), str(self.params[which]))
        remember_arguments([line])
        log = self.target.options.directory / LOG
        before = log.stat().st_size if log.exists() else 0
        child, what = spawn(["/bin/sh", "-c", line], log), f"`{which}` of {self.name()}"
        try:
            code = await child.wait(SECONDS)
        except TimeoutError:
            return None, f"{what} had not ended for {name} after {SECONDS:.0f} s"
        finally:
            await asyncio.shield(child.stop(grace=0.0))
        return code, ": ".join((f"{what} ended with {code} for {name}", *tail(log, 1, start=before)))

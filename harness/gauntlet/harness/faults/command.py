"""Faults that a user's own shell commands inject, in a cluster that Gauntlet does not control.

    class Stop(Command):
        "etcd is stopped on one machine."

        do = "ssh {host} systemctl stop etcd"
        undo = "ssh {host} systemctl start etcd"

A schedule file can say the same without Python (faults/planning/plan_file.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any, ClassVar, Final

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.declaration import declares
from gauntlet.harness.faults.fault import Causes, Fault, FaultContext, Params, Refused, came_into_force
from gauntlet.harness.faults.shell.member_machine_shell import plain_word
from gauntlet.harness.faults.shell.placeholders import (
    NAME,
    fill_command,
    name_positions,
    passes_name_on,
    values_of,
)
from gauntlet.harness.targets.base import COMMANDS, TargetError
from gauntlet.harness.text.redaction import redact, redact_bytes, remember_arguments
from gauntlet.harness.tools.home_temp_fallbacks import temporary_folder
from gauntlet.harness.tools.spawn import spawn, tail
from gauntlet.harness.tools.undo_commands import Note, Undo, needing_repair, new_path, notes_folder

SECONDS: Final = 60.0  # for one command
NOT_RUN: Final = (126, 127)  # how sh ends when it cannot run what it was told to
LOG: Final = "commands.log"  # among those of the members
_HARMLESS_TO_THE_QUORUM: Final = frozenset((Effect.LAG, Effect.CLIENTS, Effect.CLOCK, Effect.REQUESTS))
_COMMANDS: Final = ("do", "undo", "proves")


@declares(runs_commands=True)
class Command(Fault):
    """A fault that one shell command of yours injects, and another one undoes.

    Each is run by `sh` on this machine, once for each member that is hit, with {member}, {name}, {host} and
    {port} filled in. `undo` follows a `do` that failed, too. It is tried again until it succeeds or the run
    ends, and it is also run if Gauntlet is killed. Leave it out if the member comes back by itself.
    """

    kind = "command"
    needs = COMMANDS
    seconds = (2.0, 8.0)
    takes_down = True

    do: ClassVar[str] = ""
    undo: ClassVar[str] = ""
    proves: ClassVar[str] = ""
    """A shell command that succeeds while the fault is in effect, and only then.

    Without it, the fault counts as effective if a member that served before has stopped serving, has
    restarted, or has lost the leadership.
    """

    def __init__(self, id: str, params: Params, context: FaultContext) -> None:
        from gauntlet.harness.faults.detect_command_effects import (
            Symptoms,  # loads protobuf, which help must not wait for
        )

        super().__init__(id, params, context)
        self._undos: dict[str, Undo] = {}  # by member, until they have succeeded
        self.__listed_names: dict[str, str] = {}  # by member, if a command has {name}
        self._unproven: list[str] = []  # those whose `proves` failed before
        self._symptoms = Symptoms(context)
        self._healed_before: set[str] = set()  # the ids of other faults
        self._felt = False

    @classmethod
    def called(cls, name: str, causes: Causes = None) -> type[Command]:
        """Returns a subclass with this name, for a schedule file that gives the commands as parameters.

        `causes` optionally declares the commands' effects.
        """
        attributes: dict[str, Any] = {
            "name": classmethod(lambda _: name),
            "__doc__": "Commands of a written plan.",
        }
        if causes is not None:
            takes_down = not _HARMLESS_TO_THE_QUORUM.issuperset(causes)
            attributes |= {"causes": causes, "takes_down": takes_down, "__module__": __name__}
        return type(cls.__name__, (cls,), attributes)

    @classmethod
    def draw(cls, random: Random, members: Sequence[str]) -> dict[str, Any]:
        return {**super().draw(random, members), "do": cls.do, "undo": cls.undo, "proves": cls.proves}

    async def start(self) -> None:
        from gauntlet.harness.faults.quorum_guard import protect_quorum  # late, as in `__init__`

        await super().start()
        if not self.params["do"]:
            raise Refused(f"{self.name()} needs the command `do`")
        if notes := await asyncio.to_thread(needing_repair, list(self.target.direct_endpoints.values())):
            raise TargetError("; ".join([f"{self.name()} was not begun", *map(str, notes)]))
        await self.__look_up_names()
        if self.takes_down:
            await protect_quorum(self, self.members, trust_unseen=True)
        if self.params["proves"]:
            self._unproven = [name for name in self.members if not await self._is_proven(name)]
        self._healed_before = {id for id, members in self.context.holding.items() if not members}
        await self._symptoms.begin(self.members)
        for name in self.members:
            if self.params["undo"]:
                self._undos[name] = self._prepare_undo(name)
            await self._must("do", name)
        came_into_force(self)
        await self.took_effect()

    async def took_effect(self) -> bool:
        """Returns whether the `proves` command or a member's symptoms have shown that the fault had an
        effect.

        It is called at the fault's start and at its end, because a member may have come back by itself.
        """
        await self._symptoms.look(lambda: self.context.holding.keys() <= {self.id, *self._healed_before})
        self.paused = self._symptoms.paused
        for name in self._unproven:
            if not self._felt and await self._is_proven(name):
                self.proof.append(f"{name}: its proof failed before, and succeeded then")
                self._felt = True
        if not self.params["proves"] and self._symptoms.seen:
            self.proof = [f"{name}: {symptom}" for name, symptom in self._symptoms.seen.items()]
            self._felt = True
        return self._felt

    async def heal(self) -> None:
        """Runs `undo` for every affected member, even if it fails for some. Then raises TargetError for
        those.
        """
        failures = []
        for name, undo in list(self._undos.items()):
            try:
                if undo.is_needed:
                    await self._must("undo", name)
            except TargetError as error:
                if not undo.has_failed:
                    self.target.options.say(f"{error}; trying again")
                undo.failed()
                failures.append(str(error))
            else:
                undo.succeeded()
                del self._undos[name]
                if undo.has_failed:
                    self.target.options.say(f"{self.name()} is undone on {name}")
        if failures:
            raise TargetError("; ".join(failures))
        if self.id in self.context.holding:
            self.context.holding[self.id] = []

    def words(self) -> str:
        return f"{self.name()} on {self.who}"

    async def __look_up_names(self) -> None:
        """Asks the cluster for the members' etcd names, which fill the placeholder {name} in the user's shell
        commands. Raises Refused if a name is unknown or unsafe.
        """
        from gauntlet.harness.faults.quorum_guard import call_roll  # late, as in `__init__`

        lines = {which: str(self.params.get(which, "")) for which in _COMMANDS}
        for which, line in lines.items():
            if passes_name_on(line):
                self.target.options.say(
                    f"warning: `{which}` of {self.name()} has a {NAME} that may be the command's own, so it"
                    " is not filled in; for the member's name, write it outside quotes"
                )
        if not any(map(name_positions, lines.values())):
            return
        roll = await call_roll(self.context)
        listed = {member.id: member.name for member in roll.members}
        for name in self.members:
            if roll.ids[name] not in listed:
                raise Refused(f"{NAME} is unknown, because {name} is not the address of one listed member")
            self.__listed_names[name] = plain_word(listed[roll.ids[name]], NAME)

    def _prepare_undo(self, name: str) -> Undo:
        """Saves a note with the member's `undo` command, so that the fault can be undone if Gauntlet is
        killed.

        A user without a home folder gets a temporary note, which only this run and its watchdog know.
        """
        line, addresses = self._filled_command("undo", name), self.target.direct_endpoints
        path = new_path(notes_folder(), name)
        note = Note(path, self.name(), name, addresses[name], list(addresses.values()), redact(line))
        try:
            return Undo(note, line, SECONDS)
        except OSError as error:
            self.target.options.say(
                f"warning: `gauntlet cleanup` will not know of {self.name()} on {name}: cannot write to"
                f" {notes_folder()} ({error.strerror}); set XDG_STATE_HOME"
            )
            folder = temporary_folder() or self.target.options.directory
            return Undo(replace(note, path=new_path(folder, name)), line, SECONDS)

    async def _is_proven(self, name: str) -> bool:
        code, failure = await self._run("proves", name)
        if code in NOT_RUN:
            raise TargetError(failure)
        return code == 0

    async def _must(self, which: str, name: str) -> None:
        code, failure = await self._run(which, name)
        if code != 0:
            raise TargetError(failure)

    def _filled_command(self, which: str, name: str) -> str:
        values = values_of(name, self.target.members[name].direct, self.__listed_names.get(name, ""))
        line = fill_command(str(self.params[which]), values)
        remember_arguments([line])
        return line

    async def _run(self, which: str, name: str) -> tuple[int | None, str]:
        """Runs the `do`, `undo` or `proves` command for a member, and returns its exit code and a message.

        The code is None after a timeout. The message gives the outcome and the last line that the command
        printed.
        """
        command, what = ["/bin/sh", "-c", self._filled_command(which, name)], f"`{which}` of {self.name()}"
        log = self.target.options.directory / LOG
        before = log.stat().st_size if log.exists() else 0
        try:
            if undo := self._undos.get(name):
                directory = undo.directory if undo.directory.is_dir() else None
                child = spawn(command, log, env=undo.environment, cwd=directory)
            else:
                child = spawn(command, log)
        except OSError as error:
            raise TargetError(f"{what} could not be started for {name}: {error}") from error
        try:
            code = await child.wait(SECONDS)
        except TimeoutError:
            return None, f"{what} had not ended for {name} after {SECONDS:.0f} s"
        finally:
            await asyncio.shield(child.stop(grace=0.0))
            said = tail(log, 1, start=before)
            _redact_from(log, before)
        return code, ": ".join((f"{what} ended with {code} for {name}", *said))


def _redact_from(log: Path, start: int) -> None:
    """Removes secrets from the log, from the byte offset `start` on.

    The end of the run redacts all logs, but Gauntlet may be killed before that.
    """
    with suppress(OSError), log.open("r+b") as file:
        file.seek(start)
        output = file.read()
        file.seek(start)
        file.write(redact_bytes(output))


def not_undone(fault: Command) -> list[str]:
    """Returns a sentence for each member whose `undo` is still needed, with the command that repairs it."""
    return [str(undo.note) for undo in fault._undos.values() if undo.is_needed]

"""A shell on a member's machine, through which faults are injected there.

Scripts are sent to its input. Their reply lines begin with `@gauntlet`, to tell them from other output.
"""

from __future__ import annotations

import asyncio
import re
import socket
from pathlib import Path
from typing import Final, NamedTuple, Self

from gauntlet.harness.errors import printable
from gauntlet.harness.faults.fault import Refused
from gauntlet.harness.targets.base import TargetError
from gauntlet.harness.tools.spawn import Child, spawn, tail

MARK: Final = "@gauntlet"  # begins a reply, so that a login's own output is not taken for one
OPEN_SECONDS: Final = 20.0  # for the login and the first reply
_PLAIN: Final = re.compile(r"[A-Za-z0-9_:][A-Za-z0-9_.:%-]*")
_EXIT_SECONDS: Final = 1.0


class ShellLost(TargetError):
    """The shell could not be opened, has ended, or does not reply."""


class Reply(NamedTuple):
    """A script's reply from the shell on a member's machine, parsed from a line `@gauntlet WORD TEXT`.

    `output` has the other lines that came before it.
    """

    word: str
    text: str
    output: list[str]


def plain_word(text: str, what: str) -> str:
    """Returns a name or an address that can be neither shell syntax nor an option. Raises Refused otherwise.

    Quoting would not do, because ssh hands its arguments to a second shell.
    """
    if not _PLAIN.fullmatch(text):
        raise Refused(f"{what} is {printable(text[:80])!r}, which is not safe to use in a command")
    return text


class Shell:
    def __init__(
        self, member: str, child: Child, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, log: Path
    ) -> None:
        self._member, self._child, self._reader, self._writer, self._log = member, child, reader, writer, log

    @classmethod
    async def open(cls, member: str, command: str, log: Path) -> Self:
        """Opens a shell on the member's machine by running `command` locally with `sh`, and returns it.

        The command's errors go to `log`.
        """
        ours, theirs = socket.socketpair()
        with theirs:
            reader, writer = await asyncio.open_unix_connection(sock=ours)
            try:
                child = spawn(["/bin/sh", "-c", command], log, connection=theirs)
            except OSError as error:
                writer.close()
                raise ShellLost(f"the shell at {member} could not be started: {error}") from error
        child.ended.add_done_callback(lambda _: writer.write_eof() if not writer.is_closing() else None)
        return cls(member, child, reader, writer, log)

    def send(self, text: str) -> None:
        if self._child.returncode is None and not self._writer.is_closing():
            self._writer.write(f"{text}\n".encode())

    async def reply(self, seconds: float) -> Reply:
        """Returns the next reply. Raises ShellLost if none comes in time."""
        output: list[str] = []
        try:
            async with asyncio.timeout(seconds):
                async for data in self._reader:
                    line = data.decode(errors="replace").strip()
                    if line.startswith(f"{MARK} "):
                        word, _, text = line.removeprefix(f"{MARK} ").partition(" ")
                        return Reply(word, text, output)
                    output.append(line)
        except TimeoutError:
            raise self._lost(f"did not reply within {seconds:.0f} s", output) from None
        except OSError, ValueError:  # ValueError is a line without an end.
            raise self._lost(await self._ending(), output) from None
        raise self._lost(await self._ending(), output)

    async def close(self) -> None:
        """Closes the shell's input, and kills the command if it does not exit within a second."""
        self._writer.close()
        await asyncio.wait([self._child.ended], timeout=_EXIT_SECONDS)
        await self._child.stop(grace=0.0)

    async def _ending(self) -> str:
        await asyncio.wait([self._child.ended], timeout=_EXIT_SECONDS)
        code = self._child.returncode
        return "closed its output" if code is None else f"ended with {code}"

    def _lost(self, how: str, output: list[str]) -> ShellLost:
        last = tail(self._log, 1) or output[-1:]
        return ShellLost(printable(": ".join([f"the shell at {self._member} {how}", *last])))

"""Keeps a fault active on a member's machine only while Gauntlet sends a heartbeat twice a second.

Healing never depends on a new connection:

| what happens                   | who heals                                    | when              |
|--------------------------------|----------------------------------------------|-------------------|
| the fault is over, or Ctrl-C   | the shell, and it confirms that              | at once           |
| Gauntlet is killed             | the shell, whose input ends                  | at once           |
| the connection is lost         | the shell, which hears nothing               | SILENCE_SECONDS   |
| the shell is killed            | its guardian, in a session of its own        | at once           |
| the shell hangs                | the guardian, which hears nothing            | DEADLINE_SECONDS  |
| both are killed                | the kernel, for a partition (firewall.py)    | DEADLINE_SECONDS  |

If the shell has not confirmed, Gauntlet opens another one and undoes the fault again, to be certain.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, NamedTuple

from gauntlet.harness.errors import printable
from gauntlet.harness.faults.shell.find_member_process import SETUP
from gauntlet.harness.faults.shell.member_machine_shell import MARK, OPEN_SECONDS, Reply, Shell, ShellLost
from gauntlet.harness.targets.base import TargetError
from gauntlet.harness.tools.cancel_safe_asyncio import ended

SILENCE_SECONDS: Final = 5
DEADLINE_SECONDS: Final = 10
RECONNECT_SECONDS: Final = 15.0  # in which another shell has to confirm, once the first is lost
_BEAT_SECONDS: Final = 0.5

_NEXT_WORD: Final = """timeout {} sh -c 'read -r word && echo "$word"'"""
_GUARDIAN: Final = """trap '{{ eval "$1"; }}' EXIT; trap exit TERM INT
while word=$({next_word}); do
  if [ "$word" = healed ]; then trap - EXIT; exit; fi
done"""
# The output of the first block goes to the guardian, and descriptor 3 to Gauntlet.
_HOLD: Final = """{{
trap '' HUP PIPE
undo={undo}
{{
  trap 'if eval "$undo" >&3; then echo healed; echo "{mark} healed" >&3; fi' EXIT
  trap exit TERM INT
  {{ {do}; }} >&3 || {{ echo "{mark} failed" >&3; exit; }}
  while kill -0 $$ && {{ {renew}; }} >&3; do
    echo alive
    echo "{mark} held $({prove})" >&3
    [ "$({next_word})" = hold ] || break
  done
}} | {{ exec 4<&0; setsid sh -c {guardian} gauntlet-guardian "$undo" <&4 >/dev/null 2>&1 3>&- & }}
exit
}} 3>&1 2>&1"""


class Steps(NamedTuple):
    """The shell commands that inject, undo, prove and renew a fault.

    `undo` also succeeds if there is nothing to undo. `prove` prints evidence of the effect, or nothing.
    `renew` is run with every heartbeat.
    """

    do: str
    undo: str
    prove: str
    renew: str = "true"


class Hold:
    """Keeps one fault active at one member, by sending heartbeats to a shell on its machine.

    `proof` is the latest evidence of the effect. `lost` is the reason if the fault has ended early.
    """

    def __init__(self, member: str, open_shell: Callable[[], Awaitable[Shell]]) -> None:
        self.proof = self.lost = ""
        self.lost_at: float | None = None  # in the event loop's time
        self._member, self._open_shell = member, open_shell
        self._shell: Shell | None = None
        self._steps: Steps | None = None  # from before the fault may have begun until it is known to be over
        self._beating: asyncio.Task[None] | None = None
        self._beat = asyncio.Event()
        self._failure: TargetError | None = None

    async def connect(self) -> Shell:
        self._shell = await self._open_shell()
        return self._shell

    async def begin(self, steps: Steps) -> None:
        """Starts the fault and its heartbeats, and returns once it is active. Raises TargetError on
        failure.
        """
        assert self._shell is not None
        self._steps = steps
        guardian = _GUARDIAN.format(next_word=_NEXT_WORD.format(DEADLINE_SECONDS))
        script = _HOLD.format(
            **steps._asdict() | {"undo": shlex.quote(steps.undo)},
            guardian=shlex.quote(guardian),
            next_word=_NEXT_WORD.format(SILENCE_SECONDS),
            mark=MARK,
        )
        self._shell.send(script)
        reply = await self._shell.reply(OPEN_SECONDS)
        if reply.word != "held":
            raise TargetError(f"the shell at {self._member} could not begin the fault: {_said(reply)}")
        self.proof = reply.text
        self._beating = asyncio.create_task(self._keep(self._shell), name=f"heartbeat to {self._member}")

    async def next_heartbeat(self) -> None:
        """Waits for the next heartbeat, which updates `proof`. Returns at once if the fault has ended
        early.
        """
        if not self.lost:
            self._beat.clear()
            await self._beat.wait()

    async def end(self) -> None:
        """Undoes the fault, and waits for the machine to confirm that. Raises TargetError if it does not."""
        if self._failure:
            raise self._failure
        if self._beating is not None:
            await ended(self._beating)
        shell, self._shell = self._shell, None
        if shell is not None:
            try:
                if self._steps is not None and not self.lost:
                    await self._release(shell)
            finally:
                await shell.close()
        if self._steps is not None:
            await self._undo_again(self._steps)

    async def _keep(self, shell: Shell) -> None:
        while not self.lost:
            await asyncio.sleep(_BEAT_SECONDS)
            shell.send("hold")
            try:
                reply = await shell.reply(SILENCE_SECONDS)
                if reply.word != "held":
                    self.lost = f"the shell at {self._member} let go: {_said(reply)}"
                elif self.proof and not reply.text:
                    self.lost = f"something else has undone it at {self._member}"
                else:
                    self.proof = reply.text
            except ShellLost as error:
                self.lost = str(error)
            self._beat.set()
        self.lost_at = asyncio.get_running_loop().time()

    async def _release(self, shell: Shell) -> None:
        shell.send("end")
        with suppress(ShellLost):
            while (await shell.reply(SILENCE_SECONDS)).word != "healed":
                pass
            self._steps = None

    async def _undo_again(self, steps: Steps) -> None:
        now = asyncio.get_running_loop().time
        deadline, why = now() + RECONNECT_SECONDS, ""
        while (left := deadline - now()) > 1:
            shell = await self._open_shell()
            try:
                shell.send(f"{{ {SETUP}; {{ {steps.undo}; }} 2>&1; echo {MARK} $?; exit; }}")
                if (reply := await shell.reply(left)).word == "0":
                    self._steps = None
                    return
                why = _said(reply)
            except ShellLost as error:
                why = str(error)
            finally:
                await shell.close()
            await asyncio.sleep(1)
        self._failure = TargetError(
            f"the fault at {self._member} ends by itself within {DEADLINE_SECONDS} s, but that could not be"
            f" confirmed ({why}); if the member stays broken, run there: {steps.undo}"
        )
        raise self._failure


def _said(reply: Reply) -> str:
    return printable(" ".join(reply.output)[:300]) or "it heard no heartbeat in time"

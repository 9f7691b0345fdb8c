"""Prints a simulated run as a timeline, with a line for each change of a member's Raft state and each event.

    12.345678 m1  leader         term 4 →commit 123  log 100  to 125  snapshot 99

An arrow marks what has changed since the member's last line.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from gauntlet.simulation.world import World

if TYPE_CHECKING:
    from gauntlet.simulation.process import Process

State = tuple[str, int, int, int, int, int]
_WORDS = ("{:<13}", "term {}", "commit {}", "log {}", "to {}", "snapshot {}")


class Story:
    def __init__(self, world: World, say: Callable[[str], None]) -> None:
        self._world = world
        self._say = say
        self._last: dict[str, State] = {}

    def event(self, name: str, what: str) -> None:
        """Prints a line for an event of the member or link `name`, such as a fault or an exit."""
        self._last.pop(name, None)
        self._line(name, what)

    def turned(self, process: Process) -> None:
        """Prints a member's Raft state if it has changed. It is called after each turn of the member's event
        loop.
        """
        member = process.member
        if member is None:
            return
        raft = member.node.raft.raft
        log = raft.log
        state = (
            raft.role.name.lower(),
            raft.term,
            log.committed,
            log.first_index(),
            log.last_index,
            log.storage.snapshot().index,
        )
        last = self._last.get(process.name, state)
        if process.name not in self._last or last != state:
            self._last[process.name] = state
            words = (
                f"{' ' if now == before else '→'}{word.format(now)}"
                for word, now, before in zip(_WORDS, state, last, strict=True)
            )
            self._line(process.name, " ".join(words).rstrip())

    def _line(self, name: str, text: str) -> None:
        self._say(f"{self._world.seconds:12.6f}  {name} {text}")

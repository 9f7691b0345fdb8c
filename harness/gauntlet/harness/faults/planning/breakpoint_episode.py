"""The description of an episode: a short experiment that interrupts a member at a chosen place in its code.

A stimulus makes etcd reach that place (the site), where a breakpoint (the trap) holds the goroutine. The
actions run while it is held, and an audit then looks for damage. For example:

    sizes.compact,at=follower,trap=select:mvcc.store.scheduleCompaction+52,do=defragment+kill,then=power,seed=7

Stimuli and actions are workload steps, such as `sizes.compact`, or faults. Without a trap the actions come at
a random moment of the stimulus. The action `fail` makes the trapped file operation fail.
"""

from __future__ import annotations

import asyncio
import errno
import re
from dataclasses import MISSING, dataclass, fields
from random import Random
from typing import Any, Final, Self

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.errors import unknown
from gauntlet.harness.faults.fault import Fault, Refused
from gauntlet.harness.faults.member_roles import FOLLOWER as FOLLOWER
from gauntlet.harness.faults.member_roles import LEADER as LEADER
from gauntlet.harness.plan import PlanError
from gauntlet.harness.targets.base import PROCESS

OTHER: Final = "other"  # the role of a second follower
ROLES: Final = (LEADER, FOLLOWER, OTHER)
MOST_VISITS: Final = 64  # that etcd counts
FAIL: Final = "fail"
_ERRORS: Final = {  # by the file operation; most that open a file need no space
    **dict.fromkeys(("write", "truncate", "sync", "mkdir", "rename"), ("EIO", "ENOSPC")),
    **dict.fromkeys(("open", "remove"), ("EIO",)),
}
_SITE: Final = re.compile(rf"(lock|select|{'|'.join(_ERRORS)}):[\w.-]+\+-?\d+(:[\w.-]+)?")
_GOES_ON: Final = (0.02, 0.3, 0.3, 1.5)  # seconds that a member may run after a failed file operation
_LOOK_AGAIN: Final = 0.01


@dataclass(frozen=True, slots=True)
class Episode:
    """A short experiment: a stimulus (a workload step or a fault) makes a member run some code, and actions
    such as a kill interrupt it.

    - `at`: the role of the member that gets the stimulus: `leader`, `follower`, or `other`, a second
      follower.
    - `on`: the role of the member with the `trap` (a breakpoint in etcd's code), if that is a different
      member.
    - `visit`: which pass through the breakpoint triggers it.
    - `do`: the actions.
    - `then`: a further action, between two audits (examinations of the members for damage).
    - `load`: whether the clients keep running meanwhile.
    - `seed`: decides everything else. With 0, the episode's position in the run is used.
    """

    stimulus: str
    at: str = LEADER
    trap: str = ""
    on: str = ""
    visit: int = 1
    do: tuple[str, ...] = ()
    then: str = ""
    load: bool = False
    seed: int = 0

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parses the value of `--episode`. Raises PlanError if it is invalid."""
        stimulus, *parts = text.split(",")
        defaults = {field.name: field.default for field in fields(cls) if field.default is not MISSING}
        values: dict[str, Any] = {}
        try:
            for name, _, value in (part.partition("=") for part in parts):
                if name not in defaults:
                    raise ValueError(unknown("part", name, defaults))
                if name in values:
                    raise ValueError(f"{name} is given twice")
                values[name] = _parsed(name, value, defaults[name])
            if "visit" in values and "trap" not in values:
                raise ValueError("visit needs a trap")
            episode = cls(stimulus, **values)
            episode._check_failure()
        except ValueError as error:
            raise PlanError(f"--episode {text}: {error}") from error
        return episode

    def _check_failure(self) -> None:
        if FAIL in (self.stimulus, self.then):
            raise ValueError(f"{FAIL} is an action on a trapped file operation: it belongs in do=")
        if FAIL in self.do and not is_file_site(self.trap):
            instead = f", not at {self.trap}" if self.trap else ""
            raise ValueError(f"{FAIL} needs a trap at a file operation ({', '.join(_ERRORS)}){instead}")
        if self.do.count(FAIL) > 1:
            raise ValueError(f"the trapped operation can {FAIL} only once")
        if FAIL in self.do and {"kill", "power"} & set(self.do[: self.do.index(FAIL)]):
            raise ValueError(f"a crash ends the trapped operation, so {FAIL} has to come before it")

    def __str__(self) -> str:
        parts = [self.stimulus]
        for field in fields(self)[1:]:
            if (value := getattr(self, field.name)) != field.default:
                text = "+".join(value) if isinstance(value, tuple) else value
                parts.append(field.name if value is True else f"{field.name}={text}")
        return ",".join(parts)

    @property
    def target(self) -> str:
        """The role, such as `leader`, of the member that this experiment interrupts, as with a kill."""
        return self.on or self.at

    @property
    def least_members(self) -> int:
        return 1 + max(ROLES.index(self.at), ROLES.index(self.target))

    @property
    def named(self) -> list[str]:
        """The names of all workload steps and faults that the episode uses."""
        return [self.stimulus, *self.do, *filter(None, [self.then])]


def _parsed(name: str, value: str, default: object) -> object:
    if isinstance(default, bool):
        if value:
            raise ValueError(f"{name} takes no value")
        return True
    if isinstance(default, int):
        if not value.isdecimal() or (name == "visit" and not 1 <= int(value) <= MOST_VISITS):
            limits = f" from 1 to {MOST_VISITS}" if name == "visit" else ""
            raise ValueError(f"{name} takes a number{limits}")
        return int(value)
    if name in ("at", "on") and value not in ROLES:
        raise ValueError(unknown("member", value, ROLES))
    if name == "trap" and not _SITE.fullmatch(value):
        raise ValueError("a site looks like lock:mvcc.store.Compact+1")
    return tuple(value.split("+")) if isinstance(default, tuple) else value


def is_file_site(site: str) -> bool:
    """Returns whether the site (a place in etcd's code) is a file operation, which the action `fail`
    needs.
    """
    return site.partition(":")[0] in _ERRORS


def function_of(site: str) -> str:
    """Returns the name of a site (a place in etcd's code) without its line offset, such as `+52`."""
    return re.sub(r"\+-?\d+", "", site)


class Trap(Fault):
    """A goroutine is held at a breakpoint in etcd's code."""

    kind = "process"
    needs = PROCESS
    causes = (Effect.STALL,)
    only_holds = True

    async def start(self) -> None:
        await super().start()
        trap = self.target.members[self.members[0]].trap
        if trap is None or not trap.sprung.is_set():
            raise Refused(f"{self.who} did not reach {self.params['site']}")
        self.proof.append(" < ".join(trap.stack))
        await trap.released.wait()

    async def took_effect(self) -> bool:
        return True

    async def heal(self) -> None:
        """Does nothing: the experiment (episode) that set this breakpoint releases the held goroutine."""

    def words(self) -> str:
        return f"{self.who} held at {self.params['site']}"


class Fail(Fault):
    """The file operation of a trapped goroutine fails once, and the member is started again.

    The member may exit or refuse requests. It must not acknowledge what it has not saved, which shows after
    the restart. A member that keeps running is read and then killed, because etcd may exit much later: it
    prepares the next file of its log ahead, and checks the result only when it needs that file.
    """

    kind = "machine"
    needs = PROCESS
    causes = (Effect.RESTART,)
    takes_down = True
    _pid: int | None = None  # of the process whose operation has failed

    @staticmethod
    def params_at(site: str, member: str, random: Random) -> dict[str, Any]:
        error = random.choice(_ERRORS[site.partition(":")[0]])
        return {"members": [member], "site": site, "error": error, "most_seconds": random.choice(_GOES_ON)}

    async def start(self) -> None:
        await super().start()
        member = self.target.members[self.members[0]]
        if member.trap is None or not member.trap.holds:
            raise Refused(f"{self.who} no longer stands at {self.params['site']}")
        self._pid = member.pid
        member.trap.fail(getattr(errno, self.params["error"]))
        left = self.params["most_seconds"]
        while left > 0 and member.pid == self._pid:
            await asyncio.sleep(_LOOK_AGAIN)
            if not member.paused:
                left -= _LOOK_AGAIN

    async def took_effect(self) -> bool:
        if self.target.members[self.members[0]].pid == self._pid:
            await self.context.look_at(self.members[0])
        return True

    async def heal(self) -> None:
        if self._pid is None:
            return
        member = self.target.members[self.members[0]]
        if member.pid == self._pid:
            self.proof.append(f"{self.who} went on, and was killed")
            await member.kill()
        else:
            self.proof.append(f"{self.who} ended")
        if member.pid is None:
            await member.restart()

    def words(self) -> str:
        return f"{self.who} given {self.params['error']} at {self.params['site']}"


TRAP: Final = Trap.name()

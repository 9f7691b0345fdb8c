"""An episode: a stimulus, a trap at a site that it reaches, actions while a goroutine stands there, an audit.

    sizes.compact,at=follower,trap=select:mvcc.store.scheduleCompaction+52,do=defragment+kill,then=power,seed=7

Stimuli and actions are the steps of workloads, as `sizes.compact`, and faults. Without a trap the actions
come at a random moment of the stimulus.
"""

from __future__ import annotations

import re
from dataclasses import MISSING, dataclass, fields
from typing import Any, Final, Self

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.errors import unknown
from gauntlet.harness.faults.fault import Fault, Refused
from gauntlet.harness.plan import PlanError
from gauntlet.harness.targets.base import PROCESS

LEADER, FOLLOWER, OTHER = ROLES = ("leader", "follower", "other")
MOST_VISITS: Final = 64  # that etcd counts
_SITE: Final = re.compile(r"(lock|select|open|sync|mkdir|rename|remove):[\w.-]+\+-?\d+(:[\w.-]+)?")


@dataclass(frozen=True, slots=True)
class Episode:
    """`at`: the member that gets the stimulus. `on`: the one with the trap, if that is another; `other` is a
    second follower. `visit`: the one of the site that springs the trap. `do`: the actions. `then`: one
    between two audits. `load`: do the clients go on meanwhile? `seed` decides all else; 0: its position."""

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
        """PlanError."""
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
        except ValueError as error:
            raise PlanError(f"--episode {text}: {error}") from error
        return cls(stimulus, **values)

    def __str__(self) -> str:
        parts = [self.stimulus]
        for field in fields(self)[1:]:
            if (value := getattr(self, field.name)) != field.default:
                text = "+".join(value) if isinstance(value, tuple) else value
                parts.append(field.name if value is True else f"{field.name}={text}")
        return ",".join(parts)

    @property
    def target(self) -> str:
        """The role of the member that the actions hit."""
        return self.on or self.at

    @property
    def least_members(self) -> int:
        return 1 + max(ROLES.index(self.at), ROLES.index(self.target))

    @property
    def named(self) -> list[str]:
        """All its steps and faults."""
        return [self.stimulus, *self.do, *filter(None, [self.then])]


def _parsed(name: str, value: str, default: object) -> object:
    if isinstance(default, bool):
        if value:
            raise ValueError(f"{name} takes no value")
        return True
    if isinstance(default, int):
        if not value.isdecimal() or (name == "visit" and not 1 <= int(value) <= MOST_VISITS):
            raise ValueError(f"{name} takes a number{f' from 1 to {MOST_VISITS}' * (name == 'visit')}")
        return int(value)
    if name in ("at", "on") and value not in ROLES:
        raise ValueError(unknown("member", value, ROLES))
    if name == "trap" and not _SITE.fullmatch(value):
        raise ValueError("a site looks like lock:mvcc.store.Compact+1")
    return tuple(value.split("+")) if isinstance(default, tuple) else value


def function_of(site: str) -> str:
    """The site without its line."""
    return re.sub(r"\+-?\d+", "", site)


class Trap(Fault):
    """A goroutine stands at a site of etcd's code."""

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
        """The episode releases it."""

    def words(self) -> str:
        return f"{self.who} held at {self.params['site']}"


TRAP: Final = Trap.name()

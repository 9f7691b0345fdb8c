"""Builds a generated test sequence, round by round.

A round prepares some changes to the cluster's state, makes them, puts a member through a recovery (such as a
restart), and then audits and uses the state.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from itertools import count
from random import Random
from typing import Final

from gauntlet.harness.conformance.sequences.arbitrary_requests import Arbitrary
from gauntlet.harness.conformance.sequences.pairs import ROUNDS
from gauntlet.harness.conformance.sequences.random_values import Names
from gauntlet.harness.conformance.sequences.round_faults import Recoveries, Recovery, crash
from gauntlet.harness.conformance.sequences.state_change_catalog import CHANGES, Change, Changes
from gauntlet.harness.conformance.sequences.steps import (
    Audit,
    AwaitExpiry,
    Begin,
    Call,
    CheckHealth,
    Contend,
    Entry,
    Fill,
    Follow,
    Observe,
    Renew,
    Script,
    Step,
    SwitchAuth,
)
from gauntlet.harness.conformance.sequences.target_abilities import Abilities

_ARBITRARY_STEPS: Final = 40  # before each round that has any
LAX: Final = ("--strict-reconfig-check=false",)
"""The flag that turns off etcd's strict reconfiguration check.

By default, etcd refuses to add a member while one of three is down, and for 5 s after it is back.
"""
_FLAGS: Final = ("--bcrypt-cost=4",)
_AT_A_MEMBER: Final = Call | Fill | Follow | Renew | Observe | Contend | AwaitExpiry | CheckHealth
_QUICK_ELECTIONS: Final = ("--heartbeat-interval=20", "--election-timeout=200")  # one voter has no rivals


class Builder:
    """Collects the steps of a generated sequence for a cluster of `nodes` members."""

    def __init__(self, seed: int, name: str, abilities: Abilities, nodes: int = 1) -> None:
        self.random = Random(f"{seed}:{name}")
        self.abilities, self.nodes = abilities, nodes
        self.names = Names(self.random, abilities.is_compared)
        self.recoveries = Recoveries(self.random, nodes, abilities)
        self.round = 0
        self._seed = self.random.randrange(2**31)
        self._entries: list[Entry] = []
        self._changes: dict[int, list[str]] = {}
        self._omissions: dict[str, None] = {}
        self._parts = count()

    def new_part(self) -> int:
        return next(self._parts)

    def add(self, steps: Iterable[Step], part: int | None = None, member: str = "") -> None:
        """Appends steps to the current round as the group numbered `part`, by default a new group.

        If `member` is given, the requests are sent to that member.
        """
        part = self.new_part() if part is None else part
        for step in steps:
            if member and isinstance(step, _AT_A_MEMBER):
                self._entries.append(Entry(replace(step, member=member), self.round, part))
            elif self.names.is_compared and isinstance(step, Begin):
                self._entries.append(Entry(replace(step, under_load=False), self.round, part))
            else:
                self._entries.append(Entry(step, self.round, part))

    def add_parts(self, parts: Iterable[Iterable[Step]]) -> None:
        for steps in parts:
            self.add(steps)

    def changes(self, chosen: Sequence[Changes]) -> list[tuple[int, Change]]:
        """Calls the `chosen` generators, each of which makes up one change to the cluster's state for the
        current round of a generated test. Returns each change with a new number, which groups its steps.
        """
        self.names.shuffle()
        self._changes[self.round] = [change.__name__ for change in chosen]
        return [(self.new_part(), change(self.names)) for change in chosen]

    def cut_power(self, members: Sequence[str], under_load: bool) -> list[Step]:
        """Returns the steps that crash `members` by a power cut or, where that is impractical, by a kill.

        A real process can lose only the writes during the fault, and tracing those takes seconds. So it is
        only killed, unless it is a single member under load.
        """
        is_worth_tracing = self.abilities.virtual_time or (under_load and self.nodes == 1)
        if why := self.abilities.excluded.get("power"):
            self._omissions[f"members were only killed, because {why}"] = None
        elif is_worth_tracing:
            return crash("power", members, self.random, under_load, again=self.abilities.virtual_time)
        elif under_load:
            self._omissions["members were only killed; a simulated target also cuts their power"] = None
        return crash("kill", members, self.random, under_load)

    def script(self, flags: tuple[str, ...] = ()) -> Script:
        elections = _QUICK_ELECTIONS if self.nodes == 1 and not self.abilities.virtual_time else ()
        if self.abilities.is_compared:  # the check depends on the age of connections
            flags = tuple(dict.fromkeys((*LAX, *flags)))
        return Script(
            self._entries,
            self._seed,
            self.nodes,
            (*_FLAGS, *elections, *flags),
            changes=self._changes,
            omissions=tuple(self._omissions),
        )


def deal_changes(random: Random) -> list[list[Changes]]:
    """Randomly assigns every known change to the cluster's state to one of the rounds of a generated test.

    Changes to the same kind of state, such as watches, are spread evenly. Returns a list per round.
    """
    rounds: list[list[Changes]] = [[] for _ in range(ROUNDS)]
    for changes in CHANGES.values():
        for place, change in enumerate(random.sample(changes, len(changes)), random.randrange(ROUNDS)):
            rounds[place % ROUNDS].append(change)
    return rounds


def begin_rounds(builder: Builder, with_arbitrary: bool) -> Iterator[tuple[bool, bool]]:
    """Advances `builder` through the rounds of a generated test, so that the caller can add each round's
    steps.

    For each round, it yields whether authentication is on (before, after) the round's changes to the
    cluster's state. With `with_arbitrary`, each round begins with some arbitrary requests.
    """
    arbitrary = Arbitrary(builder.names)
    switches = builder.random.sample([(True, True), (True, True), (False, True), (True, False)], ROUNDS)
    for builder.round, auth in enumerate(switches):
        if with_arbitrary:
            builder.add_parts([arbitrary.step()] for _ in range(_ARBITRARY_STEPS))
        yield auth


def add_round(
    builder: Builder, chosen: Sequence[Changes], recovery: Recovery, auth: tuple[bool, bool]
) -> None:
    member, parts = recovery.member, builder.changes(chosen)
    builder.add([SwitchAuth(auth[0])])
    builder.add(recovery.first)
    for part, change in parts:
        builder.add([*change.prepare, *change.probe], part, member)
    builder.add(recovery.before)
    for part, change in sorted(parts, key=lambda entry: entry[1].turn):
        waits = [step for step in change.use if isinstance(step, AwaitExpiry) and builder.names.is_compared]
        builder.add([*change.make, *waits, *change.probe], part, member)
    builder.add([SwitchAuth(auth[1])])
    for stage in recovery.stages:
        builder.add(stage)
        for part, change in parts:
            builder.add(change.probe, part, member)
    builder.add([Audit(member)])
    builder.add([SwitchAuth(True)])
    for part, change in reversed(parts):
        builder.add(change.use, part, member)

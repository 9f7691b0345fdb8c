"""Generates the faults for a generated conformance test (a sequence), which runs in rounds.

Each round changes the store's state, and one or two registered faults hit a member, which has to recover.
Those fault steps are called the round's recovery.

Rules:
1. The round's state changes are made before the first fault, or while it is in force.
2. The second fault follows the first or overlaps it. No request or audit comes between them.
3. What is drawn for a fault depends on what its class declares, and never on its name.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random
from typing import Any, Final

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.conformance.sequences.state_change_catalog import REMOVE_LEARNER
from gauntlet.harness.conformance.sequences.steps import FIRST, Begin, End, Lead, Step, Wait
from gauntlet.harness.conformance.sequences.target_abilities import Abilities
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.faults.fault import USERS, Fault
from gauntlet.harness.faults.planning.shorten_and_target_fault import aimed
from gauntlet.harness.faults.registry import known_faults
from gauntlet.harness.targets.base import DISK

COMMIT_SECONDS: Final = 0.15  # etcd commits its database ten times a second
_IDLE_SHARE: Final = 0.08  # before the faults and after them, in simulated time
_IDLE_SECONDS: Final = (8.0, 35.0)
_IDLE_SECONDS_ALONE: Final = (*_IDLE_SECONDS, 330.0)  # etcd's slowest timers run every five minutes


@dataclass(frozen=True, slots=True)
class Recovery:
    """The faults and other steps that `member` undergoes in one round of a generated test.

    A round changes the store's state, to see whether the changes survive the faults. The steps of `first`
    come before the changes are prepared, and those of `before` just before they are made. The `stages` follow
    the changes, and the member's state is probed after each.
    """

    stages: Sequence[Sequence[Step]]
    member: str = FIRST
    first: Sequence[Step] = ()
    before: Sequence[Step] = ()


def takes_away(kind: type[Fault]) -> bool:
    """Returns whether this kind of fault keeps the members that it hits from serving while it lasts."""
    return kind.takes_down or declaration_of(kind).severs_links


def rebuilds_state(kind: type[Fault]) -> bool:
    """Returns whether this kind of fault makes a member recover its state from disk or from another
    member.
    """
    return (kind.takes_down and not kind.only_holds) or bool(kind.spares)


def crash(
    fault: str, members: Sequence[str], random: Random, under_load: bool = False, again: bool = False
) -> list[Step]:
    """Returns the steps that take these members down with `fault`, and restart them at once.

    With `again`, a power failure may be repeated while the member starts.
    """
    kind = known_faults()[fault]
    params = {**kind.draw(random, members), **declaration_of(kind).in_a_block, "members": list(members)}
    if "again" in params and not again:
        params["again"] = -1
    return [_begin(kind, params, under_load), End(fault)]


def _begin(kind: type[Fault], params: dict[str, Any], under_load: bool) -> Begin:
    if not under_load:
        params = params | dict(declaration_of(kind).when_idle)
    return Begin(kind.name(), params, under_load)


class Recoveries:
    """Generates the recoveries of one sequence (the faults of each round), in the order in which they run."""

    def __init__(self, random: Random, nodes: int, abilities: Abilities) -> None:
        self._random, self._abilities = random, abilities
        self._members = [f"m{number + 1}" for number in range(nodes)]
        self._election = 0.5 if abilities.virtual_time else 1.0  # seconds
        self._senders: set[str] = set()  # of snapshots, since they were last restarted here

    def draw(self, faults: Sequence[str]) -> Recovery:
        """Returns the steps for one round of a generated test, in which these faults hit a member and it
        recovers.

        The member, the timing and other details are random.
        """
        random = self._random
        member = random.choice(self._members)
        kinds = [known_faults()[name] for name in faults]
        begin, seconds = self._aim(kinds[0], member)
        is_during = self._allows_changes(kinds[0], begin) and random.random() < 0.6
        is_away = is_during and takes_away(kinds[0])
        # A member that only stands still finds what it has missed in its sockets.
        by_snapshot = is_away and not (kinds[0].changes or kinds[0].only_holds) and random.random() < 0.6
        if is_during:
            begin = _begin(kinds[0], dict(begin.params), under_load=False)
        leader = random.choice(self._members)
        if declaration_of(kinds[0]).only_the_leader:
            leader = member
        elif is_away and (by_snapshot or not self._abilities.virtual_time):  # an election takes seconds
            leader = self._another(member)
        first = self._make_sender(member) if by_snapshot else self._lead(leader)
        if any(kind.spares for kind in kinds):
            first.append(REMOVE_LEARNER)
        before: list[Step] = []
        steps = self._pause()
        if is_during:
            before = [begin]
            if is_away and not by_snapshot:
                before += self._lead(self._another(member) if leader == member else leader)
        else:
            steps += [begin, *_wait(seconds)]
        steps += self._end_and_go_on(kinds, member, End(begin.fault, by_snapshot))
        stages = [[*steps, *self._idle()]]
        if random.random() < 0.6 and (lead := self._lead(member)):  # only a leader responds about leases
            stages.append(lead)
        return Recovery(stages, member, first, before)

    def by_snapshot(self, fault: str, then: str = "") -> Recovery:
        """Returns the test steps in which a member misses changes due to `fault`, then catches up by a
        snapshot.

        If `then` names a fault, that fault crashes the member afterwards.
        """
        member = self._random.choice(self._members)
        first = self._make_sender(member)
        begin = Begin(fault, {"members": [member]})
        back = End(fault, by_snapshot=True)
        if not then:
            return Recovery([[back], [Lead(member)]], member, first, [begin])
        self._senders.discard(member)
        steps = [back, *crash(then, [member], self._random, under_load=True), Lead(member)]
        return Recovery([steps], member, first, [begin])

    def _end_and_go_on(self, kinds: Sequence[type[Fault]], member: str, end: End) -> list[Step]:
        """Returns the test steps that finish a round of one or two faults, `kinds`, whose first is in force.

        They are `end`, which ends the first fault, and the beginning and end of the second if there is one.
        The second may overlap the first, and may hit another member than `member`.
        """
        random = self._random
        if len(kinds) == 1:
            return [end]
        earlier, later = kinds
        overlaps = self._may_overlap(earlier, later) and not end.by_snapshot and random.random() < 0.4
        if overlaps and takes_away(earlier):
            member = self._another(member)
        elif random.random() < 0.4:
            member = random.choice(self._members)
        begin, seconds = self._aim(later, member)
        if not overlaps:
            return [end, begin, *_wait(seconds), End(begin.fault)]
        if later.kind in earlier.heals_after or random.random() < 0.5:
            return [begin, *_wait(seconds), End(begin.fault), end]
        return [begin, end, *_wait(seconds), End(begin.fault)]

    def _aim(self, kind: type[Fault], member: str) -> tuple[Begin, float]:
        """Returns the step that begins the fault at `member`, and perhaps others, and its duration in
        seconds.
        """
        random = self._random
        others = [name for name in self._members if name != member]
        planned = aimed(kind, "", [member, *random.sample(others, len(others))], random, self._election)
        # A crash finds most when the last changes are the last writes. Other faults need writes to be felt.
        under_load = not rebuilds_state(kind) or kind.needs == DISK or random.random() < 0.4
        return _begin(kind, dict(planned.params), under_load and not self._abilities.is_compared), planned.end

    def _allows_changes(self, kind: type[Fault], begin: Begin) -> bool:
        """Returns whether a generated test can make its changes to the store while this fault is in force.

        `begin` is the step that starts the fault.
        """
        if kind.alone or kind.changes == USERS:  # the round switches authentication itself
            return False
        if takes_away(kind):
            return len(begin.params.get("members", ())) == 1 and len(self._members) > 1
        return not self._abilities.is_compared

    def _may_overlap(self, earlier: type[Fault], later: type[Fault]) -> bool:
        """Returns whether the two faults may be in force at the same time.

        A fault that sends requests of its own needs a quorum, so the other must not endanger the quorum.
        """
        if earlier.alone or later.alone or earlier.kind in later.heals_after or earlier is later:
            return False
        if earlier.changes and earlier.changes == later.changes:
            return False
        if takes_away(earlier) and len(self._members) == 1:
            return False
        orders = ((earlier, later), (later, earlier))
        return not any(declaration_of(one).sends and _endangers_quorum(other) for one, other in orders)

    def _make_sender(self, member: str) -> list[Step]:
        """Returns the steps that give the member a leader which will send it a snapshot.

        A leader that has sent one keeps its log for 30 s, unless it is restarted.
        """
        fresh = [name for name in self._members if name != member and name not in self._senders]
        sender = self._random.choice(fresh) if fresh else self._another(member)
        self._senders.add(sender)
        if fresh:
            return [Lead(sender)]
        return [Begin("kill", {"members": [sender]}, prepares=True), End("kill"), Lead(sender)]

    def _another(self, member: str) -> str:
        return self._random.choice([name for name in self._members if name != member])

    def _lead(self, member: str) -> list[Step]:
        return [Lead(member)] if len(self._members) > 1 else []

    def _pause(self) -> list[Step]:
        """Returns a random wait, possibly none, between the round's changes and its fault.

        The wait decides whether the changes have reached the database when the fault comes, or only the log.
        """
        return self._idle() or _wait(self._random.choice((0.0, COMMIT_SECONDS)))

    def _idle(self) -> list[Step]:
        """Occasionally returns a long idle wait in simulated time, and otherwise no steps.

        Idle time costs CPU for every member, so only a cluster of one member waits for minutes.
        """
        if not self._abilities.virtual_time or self._random.random() >= _IDLE_SHARE:
            return []
        return [Wait(self._random.choice(_IDLE_SECONDS_ALONE if len(self._members) == 1 else _IDLE_SECONDS))]


def _wait(seconds: float) -> list[Step]:
    return [Wait(round(seconds, 3))] if seconds else []


def _endangers_quorum(kind: type[Fault]) -> bool:
    hinders = {Effect.PARTITION, Effect.CLIENTS, Effect.STALL} & set(kind.causes or ())
    return not kind.keeps_leader and (kind.takes_down or bool(hinders))

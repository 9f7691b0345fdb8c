"""Generates sequences that begin on the previous minor release of etcd, and upgrade it to the target.

Rules:
1. Each round upgrades or downgrades the cluster towards the other release, member by member. It makes state
   changes of every kind, before its first member switches or while the releases are mixed.
2. Faults and snapshots come before the members' switches, between them, and after the last.
3. A round may stop halfway, so that the next one downgrades a mixed cluster.
4. With a short Raft log, the releases read each other's snapshots. With etcd's usual log length, which these
   sequences never reach, a member that starts applies all that the other release has logged.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from random import Random
from typing import Final

from gauntlet.harness.conformance.sequences.draw import LONG_LOG, SHORT_LOG, on_any_cluster
from gauntlet.harness.conformance.sequences.generate_rounds import (
    Builder,
    add_round,
    begin_rounds,
    deal_changes,
)
from gauntlet.harness.conformance.sequences.pairs import Pairs
from gauntlet.harness.conformance.sequences.round_faults import Recovery
from gauntlet.harness.conformance.sequences.search import say
from gauntlet.harness.conformance.sequences.state_change_catalog import REMOVE_LEARNER
from gauntlet.harness.conformance.sequences.steps import AwaitVersion, Begin, End, Entry, Lead, Script, Step
from gauntlet.harness.conformance.sequences.target_abilities import Abilities
from gauntlet.harness.faults.declaration import declaration_of
from gauntlet.harness.faults.kinds.process import Downgrade, Upgrade
from gauntlet.harness.faults.planning.allowed_during_upgrade import suits_an_upgrade
from gauntlet.harness.faults.planning.hasty_procedures import sometimes_hasty
from gauntlet.harness.faults.registry import known_faults
from gauntlet.harness.hunt.draw import settable, shared_settings
from gauntlet.harness.settings.target_spec import TargetSpec
from gauntlet.harness.targets.base import TargetSpecError
from gauntlet.harness.targets.local.previous_release import is_upgradable, previous_release

_SIZES: Final = (1, 3, 3, 3)
_LONG_LOG_SHARE: Final = 0.4  # of the sequences
_HALFWAY_SHARE: Final = 0.25  # of the upgrades
_DOWNGRADE_SHARE: Final = 0.7  # of the rounds that begin on the newer release
_FAULT_SHARE: Final = 0.6  # of the moments before a round's first move, and after each
_MISSING_SHARE: Final = 0.4  # of the rounds: the first member is down for the changes
_SETTLED_SHARE: Final = 0.7  # of the last moves: the fault after them waits for the cluster's version


class _Rollout:
    """Generates the upgrades, downgrades and faults of each round, and tracks which members run the newer
    release.
    """

    def __init__(self, builder: Builder, pairs: Pairs, has_long_log: bool) -> None:
        self._has_long_log = has_long_log
        self._builder, self._pairs, self._random = builder, pairs, builder.random
        self._members = [f"m{number + 1}" for number in range(builder.nodes)]
        self._upgraded: list[str] = []

    def next_round(self) -> Recovery:
        random = self._random
        if not self._upgraded:
            moving = random.sample(self._members, len(self._members))
            if len(moving) > 1 and self._builder.round and random.random() < _HALFWAY_SHARE:
                moving = moving[: random.randrange(1, len(moving))]
            return self._moves(Upgrade, moving)
        if len(self._upgraded) == len(self._members) and random.random() >= _DOWNGRADE_SHARE:
            return self._fault()
        return self._moves(Downgrade, random.sample(self._upgraded, len(self._upgraded)))

    def _moves(self, kind: type[Upgrade | Downgrade], moving: Sequence[str]) -> Recovery:
        """Returns a round that upgrades or downgrades the members in `moving` in turn, with faults in
        between.
        """
        random = self._random
        early = random.randrange(len(moving)) if random.random() < 0.5 else 0  # members before the changes
        first = self._perhaps_a_fault()
        for member in moving[:early]:
            first += self._move(kind, member)
        before: list[Step] = []
        stages: list[list[Step]] = []
        for member in moving[early:]:
            may_miss_changes = not stages and len(self._members) > 1
            if may_miss_changes and random.random() < _MISSING_SHARE:
                others = [name for name in self._members if name != member]
                begin = Begin(kind.name(), {"members": [member], "rolling": False})
                self._note_move(member)
                first.append(Lead(random.choice(others)))
                before = [*self._clear_the_way(kind), begin]
                steps: list[Step] = [End(kind.name(), by_snapshot=True)]
            else:
                steps = self._move(kind, member)
            if member == moving[-1] and random.random() < _SETTLED_SHARE:
                steps += [REMOVE_LEARNER, AwaitVersion()]
            stages.append([*steps, *self._perhaps_a_fault()])
        return Recovery(stages, random.choice(moving), first, before)

    def _move(self, kind: type[Upgrade | Downgrade], member: str) -> list[Step]:
        params = sometimes_hasty(kind, {"members": [member], "rolling": True}, self._random)
        begin = Begin(kind.name(), params, under_load=self._random.random() < 0.5)
        self._note_move(member)
        return [*self._clear_the_way(kind), begin, End(kind.name())]

    def _note_move(self, member: str) -> None:
        if member in self._upgraded:
            self._upgraded.remove(member)
        else:
            self._upgraded.append(member)

    def _clear_the_way(self, kind: type[Upgrade | Downgrade]) -> list[Step]:
        """Returns the step that removes the learner before a downgrade, and no steps before an upgrade.

        A cluster changes its version only if every member reports its own, which a learner that was never
        started does not.
        """
        return [REMOVE_LEARNER] if kind is Downgrade else []

    def _fault(self) -> Recovery:
        is_mixed = 0 < len(self._upgraded) < len(self._members)
        possible = self._builder.abilities.faults[len(self._members)]
        suitable = [name for name in possible if suits_an_upgrade(known_faults()[name], is_mixed)]
        if self._has_long_log:
            suitable = [name for name in suitable if not declaration_of(known_faults()[name]).short_log]
        return self._builder.recoveries.draw([self._pairs.fault(suitable)])

    def _perhaps_a_fault(self) -> list[Step]:
        if self._random.random() >= _FAULT_SHARE:
            return []
        fault = self._fault()
        return [*fault.first, *fault.before, *(step for stage in fault.stages for step in stage)]


def upgrade(seed: int, abilities: Abilities, pairs: Pairs, release: str) -> Script:
    """Generates a test script that changes every kind of etcd state while the cluster is upgraded and
    downgraded between the older `release` and the version under test.

    `pairs` chooses which faults go with which changes. `abilities.settings` must offer only flags that both
    releases know.
    """
    nodes = Random(f"{seed}:cluster").choice(_SIZES)
    builder = Builder(seed, "upgrade", abilities, nodes)
    has_long_log = builder.random.random() < _LONG_LOG_SHARE
    rollout = _Rollout(builder, pairs, has_long_log)
    rounds = zip(deal_changes(builder.random), begin_rounds(builder, with_arbitrary=True), strict=True)
    for changes, auth in rounds:
        add_round(builder, changes, rollout.next_round(), auth)
    script = builder.script(LONG_LOG if has_long_log else SHORT_LOG)
    if has_long_log:
        script = replace(script, entries=[_without_a_snapshot(entry) for entry in script.entries])
    return on_any_cluster(replace(script, faults_are_drawn=True, begins_on=release), abilities)


def _without_a_snapshot(entry: Entry) -> Entry:
    return replace(entry, step=End(entry.step.fault)) if isinstance(entry.step, End) else entry


def endless(seed: int, abilities: Abilities) -> Iterator[Script]:
    """Yields sequences of upgrades without end, each from its own seed.

    Raises TargetSpecError if the target is not a single etcd, and ToolError if its previous release is
    unavailable.
    """
    spec = TargetSpec.parse(abilities.targets[0])
    if abilities.is_compared or not is_upgradable(spec):
        raise TargetSpecError("a sequence of upgrades needs one target, whose members all run one etcd")
    release = previous_release(spec, say)
    of_the_release = settable(spec.with_programs([release]), say)
    settings = shared_settings([abilities.settings(), of_the_release])
    abilities = replace(abilities, settings=lambda: settings)
    random = Random(f"{seed}:upgrades")
    pairs = Pairs(random)
    while True:
        yield upgrade(random.randrange(2**31), abilities, pairs, release)

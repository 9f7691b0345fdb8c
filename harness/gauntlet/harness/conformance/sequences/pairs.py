"""Counts which changes have met which faults, and chooses those that have met least."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Sequence
from random import Random
from typing import Final

from gauntlet.harness.conformance.sequences.changes import CHANGES, Changes
from gauntlet.harness.conformance.sequences.recoveries import rebuilds_state
from gauntlet.harness.faults.registry import known_faults

Pair = tuple[str, str]
"""The name of a change, and that of a fault which came during it or after it."""

ROUNDS: Final = 4  # in which every change can be made once
_REBUILDING: Final = 6.0  # how much more often such a fault comes than one that only hinders
_ALL_CHANGES: Final = [change.__name__ for changes in CHANGES.values() for change in changes]


class Pairs:
    """The pairs that were drawn so far. What a target did with them is left out, so a seed repeats."""

    def __init__(self, random: Random) -> None:
        self._random = random
        self._drawn: Counter[Pair] = Counter()

    def fault(self, among: Sequence[str]) -> str:
        """Chooses one. A fault is likelier the less often it has met the changes."""
        return self._random.choices(among, [self._weight(name) for name in among])[0]

    def changes(self, faults: Sequence[str]) -> list[Changes]:
        """Chooses the changes of one round with these faults, from every kind, and counts the pairs."""
        chosen: list[Changes] = []
        adds_learners = any(known_faults()[fault].spares for fault in faults)
        for kind, changes in CHANGES.items():
            if kind == "members" and adds_learners:  # etcd takes only one
                continue
            shuffled = self._random.sample(changes, len(changes))
            shuffled.sort(key=lambda change: sum(self._drawn[change.__name__, fault] for fault in faults))
            chosen += shuffled[: (len(changes) + self._random.randrange(ROUNDS)) // ROUNDS]
        self._drawn.update((change.__name__, fault) for change in chosen for fault in faults)
        return chosen

    def _weight(self, fault: str) -> float:
        novelty = sum(1 / (1 + self._drawn[change, fault]) ** 2 for change in _ALL_CHANGES)
        return novelty * (_REBUILDING if rebuilds_state(known_faults()[fault]) else 1.0)


def share_played(played: Iterable[Pair], faults: Collection[str]) -> str:
    """Says how many pairs were played, and which of the `faults` that could be drawn are in none."""
    met = {(change, fault) for change, fault in played if fault in faults}
    possible = len(_ALL_CHANGES) * len(faults)
    text = f"{len(met):,} of {possible:,} pairs of a change and a fault played ({len(met) / possible:.0%})"
    if unplayed := sorted(set(faults) - {fault for _, fault in met}):
        text += f"\n{len(unplayed)} of {len(faults)} faults not played: {', '.join(unplayed)}"
    return text

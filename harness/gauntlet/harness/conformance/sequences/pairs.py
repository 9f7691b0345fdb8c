"""Counts which changes have met which faults, and chooses those that have met least."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from random import Random
from typing import Final, NamedTuple

from gauntlet.harness.conformance.sequences.fault_rounds import rebuilds_state
from gauntlet.harness.conformance.sequences.state_changes import CHANGES, Changes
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


class Share(NamedTuple):
    """How many pairs were played, and which faults were not. `reasons` says why some could not be."""

    played: int
    possible: int
    faults: int
    unplayed_faults: list[str]
    reasons: Mapping[str, str]

    def __str__(self) -> str:
        share = self.played / self.possible
        text = f"{self.played:,} of {self.possible:,} pairs of a change and a fault played ({share:.0%})"
        if unplayed := self.unplayed_faults:
            text += f"\n{len(unplayed)} of {self.faults} faults not played:"
            if not self.reasons:
                return f"{text} {', '.join(unplayed)}"
            for reason in dict.fromkeys(("", *self.reasons.values())):
                if names := [name for name in unplayed if self.reasons.get(name, "") == reason]:
                    text += f"\n  {reason or 'not drawn in this time, or without effect'}: {', '.join(names)}"
        return text


def share_played(
    played: Iterable[Pair],
    faults: Collection[str],
    excluded: Mapping[str, str] | None = None,
    in_runs: Collection[str] = (),
) -> Share:
    """`faults`: those that could be drawn. `excluded`: further ones to count, each with the reason why it
    could not. `in_runs`: those that took effect outside of sequences, and so are in no pair."""
    met = {(change, fault) for change, fault in played if fault in faults}
    counted = {*faults, *(excluded or ())}
    unplayed = sorted(counted - {fault for _, fault in met} - {*in_runs})
    reasons = {name: _in_short(name, why) for name, why in (excluded or {}).items() if name in unplayed}
    return Share(len(met), len(_ALL_CHANGES) * len(faults), len(counted), unplayed, reasons)


def _in_short(fault: str, reason: str) -> str:
    """Leaves out the fault's name and any advice, so that several faults share a reason."""
    return reason.removeprefix(f"{fault} ").partition(": ")[0]

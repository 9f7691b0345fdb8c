"""Counts how often each state change was combined with each fault, and chooses the rarest pairs next."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from random import Random
from typing import Final, NamedTuple

from gauntlet.harness.conformance.sequences.round_faults import rebuilds_state
from gauntlet.harness.conformance.sequences.state_change_catalog import CHANGES, Changes
from gauntlet.harness.faults.registry import known_faults

Pair = tuple[str, str]
"""The name of a state change, and the name of a fault that was injected during or after it."""

ROUNDS: Final = 4  # in which every change can be made once
_REBUILDING: Final = 6.0  # how much more often such a fault comes than one that only hinders
_ALL_CHANGES: Final = [change.__name__ for changes in CHANGES.values() for change in changes]


class Pairs:
    """Chooses faults and state changes for sequences, favouring the pairs that were chosen least so far.

    It ignores what happened on the target, so that a seed always gives the same choices.
    """

    def __init__(self, random: Random) -> None:
        self._random = random
        self._drawn: Counter[Pair] = Counter()
        self._weights: dict[str, float] = {}  # by fault, until it is drawn again

    def fault(self, among: Sequence[str]) -> str:
        """Returns a random fault from `among`, favouring those least often paired with the state changes."""
        return self._random.choices(among, [self._weight(name) for name in among])[0]

    def changes(self, faults: Sequence[str]) -> list[Changes]:
        """Chooses the changes of each kind of etcd state, such as alarms or members, to test together with
        `faults`.

        It favours the (change, fault) pairs chosen least so far, and counts the new ones. The result is for
        one round of a generated conformance test.
        """
        chosen: list[Changes] = []
        adds_learners = any(known_faults()[fault].spares for fault in faults)
        for kind, changes in CHANGES.items():
            if kind == "members" and adds_learners:  # etcd takes only one
                continue
            shuffled = self._random.sample(changes, len(changes))
            shuffled.sort(key=lambda change: sum(self._drawn[change.__name__, fault] for fault in faults))
            chosen += shuffled[: (len(changes) + self._random.randrange(ROUNDS)) // ROUNDS]
        self._drawn.update((change.__name__, fault) for change in chosen for fault in faults)
        for fault in faults:
            self._weights.pop(fault, None)
        return chosen

    def _weight(self, fault: str) -> float:
        if fault not in self._weights:
            novelty = sum(1 / (1 + self._drawn[change, fault]) ** 2 for change in _ALL_CHANGES)
            self._weights[fault] = novelty * (_REBUILDING if rebuilds_state(known_faults()[fault]) else 1.0)
        return self._weights[fault]


class Share(NamedTuple):
    """The coverage of (state change, fault) pairs: how many were run, and which faults never were.

    `reasons` says why some faults could not be run.
    """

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
    """Returns how many of the possible (state change, fault) pairs were played, and which faults were not.

    `faults` are those that could be chosen. `excluded` maps further faults to count to the reason why they
    could not. `in_runs` are those that took effect outside of sequences, and so are in no pair.
    """
    met = {(change, fault) for change, fault in played if fault in faults}
    counted = {*faults, *(excluded or ())}
    unplayed = sorted(counted - {fault for _, fault in met} - {*in_runs})
    reasons = {name: _in_short(name, why) for name, why in (excluded or {}).items() if name in unplayed}
    return Share(len(met), len(_ALL_CHANGES) * len(faults), len(counted), unplayed, reasons)


def _in_short(fault: str, reason: str) -> str:
    """Returns `reason` without the fault's name and any advice, so that several faults share one reason."""
    return reason.removeprefix(f"{fault} ").partition(": ")[0]

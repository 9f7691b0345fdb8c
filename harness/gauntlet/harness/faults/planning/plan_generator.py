"""Generates a run's fault schedule from its seed: which faults happen, in which order, at which members.

Rules:
1. The same faults, members, seed and duration give the same plan. Only the identity of the leader is decided
   later, and the run records it.
2. A plan consists of phases. Each begins with a quiet period, in which the cluster serves; then come one to
   four faults that overlap. The next phase begins when every member serves again: on a slow machine the last
   faults may have no time left, and nothing else changes.
3. Faults are drawn without replacement: none comes a second time before all came once, as far as they fit.
4. The members that process faults hold at one time stay a minority, unless one fault takes more by itself.
5. A fault lasts as long in a short run as in a long one, because a fault that is shorter than an election
   tests other things than a longer one. A short run has fewer faults, and at least one. The length counts
   from when the fault is in force, so that a slow machine does not shorten it.
6. A plan may begin with the decisive faults (first_faults.py), each in a phase of its own. Other faults join
   those phases if they neither prolong nor weaken them. The second power loss is drawn separately, stays
   alone and gets the last ID, so it changes nothing else in a seed's plan.
7. Some procedures are hasty (hasty_procedures.py). That is drawn separately, so it changes nothing else in a
   seed's plan.
8. A fault that the user named, and that the draw has left out, gets a phase of its own after the drawn ones.
   The plan is then longer than its duration.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from random import Random
from statistics import fmean
from typing import Any

from gauntlet.harness.faults.catalogue import FaultKind
from gauntlet.harness.faults.fault import Fault, as_meant
from gauntlet.harness.faults.kinds.first_release_faults import ALIASES, for_cluster_of
from gauntlet.harness.faults.kinds.process import Restart
from gauntlet.harness.faults.planning.first_faults import (
    LAG_SECONDS,
    DecisiveFault,
    decisive_faults,
    is_mild,
    second_power_loss,
)
from gauntlet.harness.faults.planning.hasty_procedures import sometimes_hasty
from gauntlet.harness.faults.registry import ChosenFaults
from gauntlet.harness.targets.capabilities import BACKEND_LINKS, Capabilities

_BURSTS = (1, 2, 3, 3, 4)
_TRIES = 12  # draws until a fault fits the phase
SERVES_AGAIN = 1.0  # seconds that it takes a cluster, about
_IN_FORCE = 0.2  # seconds until a fault of the links has taken hold
_DECISIVE_PHASE = 3.0  # seconds in which the faults beside a shorter decisive one have to end
_BEFORE_THE_SECOND_POWER_LOSS = 0.4  # seconds of quiet


LONG = 120.0  # seconds; a run of more is a long one
LONG_SECONDS = 15.0  # of a run that has a quiet stretch, and sharp phases before its last faults
QUIET_EVERY = 15  # phases, after which a long run repeats those
SECOND_TURN = "b"  # ends the ID of a fault that is tried again: f3b repeats f3


@dataclass(frozen=True, slots=True)
class PlannedFault:
    """One fault in a schedule. `start` and `end` are seconds since the end of its phase's quiet period."""

    id: str
    fault: type[Fault]
    start: float
    end: float
    params: dict[str, Any]

    @property
    def name(self) -> str:
        return self.fault.name()

    def as_json(self) -> dict[str, Any]:
        return {
            "id": self.id,
            "name": self.fault.name(),
            "start": self.start,
            "end": self.end,
            "params": self.params,
        }


@dataclass(frozen=True, slots=True)
class HeldFault(PlannedFault):
    """A fault that has no planned end. Once it has started, it lasts until `hold` returns."""

    hold: Callable[[Fault], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class FailoverFault(PlannedFault):
    """A planned fault of the leader that lasts until a new leader has accepted a write.

    It lasts at least as long as planned.
    """

    def as_json(self) -> dict[str, Any]:
        return PlannedFault.as_json(self) | {"until": "failover"}


@dataclass(frozen=True, slots=True)
class Phase:
    """One part of a schedule: `quiet` seconds without faults, then faults that may overlap."""

    quiet: float
    faults: tuple[PlannedFault, ...] = ()

    @property
    def seconds(self) -> float:
        return self.quiet + max((each.end for each in self.faults), default=0.0)


@dataclass(frozen=True, slots=True)
class SharpenedPhase(Phase):
    """A phase whose quiet period begins with one sharp phase for each of the slight delays in `sharp`.

    In a sharp phase the workloads pause and one member is slightly slow (stale_read_phases.py).
    """

    sharp: tuple[PlannedFault, ...] = ()


def overhead_of(planned: PlannedFault) -> float:
    """Returns the seconds that a fault usually takes beyond its planned end.

    `restart` stops its members one after another, and each waits for its clients' streams to end, so its
    overhead counts per member. An upgrade does the same, but counts only once, because upgrades are the
    purpose of a target with several versions.
    """
    overhead = as_meant(planned.fault).overhead
    if planned.fault is Restart:
        return overhead * len(planned.params["members"])
    return overhead


def sharp_faults(*phases: Phase) -> list[PlannedFault]:
    return [fault for phase in phases if isinstance(phase, SharpenedPhase) for fault in phase.sharp]


def _with_only(phase: Phase, ids: Collection[str]) -> Phase:
    faults = tuple(fault for fault in phase.faults if fault.id in ids)
    sharp = tuple(fault for fault in sharp_faults(phase) if fault.id in ids)
    return SharpenedPhase(phase.quiet, faults, sharp) if sharp else Phase(phase.quiet, faults)


def _as_json(phase: Phase) -> dict[str, Any]:
    fields = {"quiet": phase.quiet, "faults": [fault.as_json() for fault in phase.faults]}
    if sharp := sharp_faults(phase):
        fields["sharp"] = [fault.as_json() for fault in sharp]
    return fields


@dataclass(frozen=True, slots=True)
class FaultPlan:
    """A run's fault schedule, as a sequence of phases.

    The last phase has no faults: it leaves time to observe the consequences of the earlier ones.
    """

    phases: tuple[Phase, ...] = ()
    refused: Mapping[str, str] = field(default_factory=dict)
    """The requested faults that cannot be injected, as a mapping from the name to the reason."""
    seed: str = field(default="", compare=False)
    duration: float = field(default=0.0, compare=False)
    """The run length in seconds for which the plan was generated; 0 for a plan from a file."""
    decisive: tuple[str, ...] = field(default=(), compare=False)
    """The names of the most important faults, which are put at the start of the schedule (see
    first_faults.py).
    """
    named: tuple[str, ...] = field(default=(), compare=False)
    """The names of the faults that were requested by name, not by group. Such a fault is retried once if it
    misses its turn.
    """

    @property
    def faults(self) -> list[PlannedFault]:
        return [fault for phase in self.phases for fault in phase.faults]

    def only(self, ids: str) -> FaultPlan:
        """Returns the plan with only the faults whose IDs are listed, as in `f1,f4`, and no emptied phases.

        An empty `ids` keeps the whole plan.
        """
        if not ids or not self.phases:
            return self
        *phases, last = (_with_only(phase, ids.split(",")) for phase in self.phases)
        kept = (phase for phase in phases if phase.faults or sharp_faults(phase))
        return replace(self, phases=(*kept, last))

    def scaled(self, factor: float) -> FaultPlan:
        """Returns the plan with all times multiplied by `factor`, except the wait for the first fault."""
        phases = (
            Phase(
                phase.quiet * (factor if number else 1),
                tuple(
                    replace(each, start=each.start * factor, end=each.end * factor) for each in phase.faults
                ),
            )
            for number, phase in enumerate(self.phases)
        )
        return replace(self, phases=tuple(phases), duration=self.duration * factor)

    def as_json(self) -> dict[str, Any]:
        return {"phases": [_as_json(phase) for phase in self.phases], "refused": dict(self.refused)}


def make_plan(
    kinds: Iterable[type[Fault] | FaultKind],
    members: Sequence[str],
    seed: str,
    duration: float,
    capabilities: Iterable[str] | None = None,
    decisive_first: bool = False,
) -> FaultPlan:
    """Generates the fault schedule for a seed and a `duration` in seconds.

    Faults that the target does not support are left out and named in `refused`. With `decisive_first`, the
    plan has the standard opening faults (first_faults.py), however short the duration is. If `kinds` is a
    result of `parse_faults`, the same holds for each fault that was named there, and not only part of a
    group.
    """
    wanted = [kind.build if isinstance(kind, FaultKind) else kind for kind in kinds]
    allowed = Capabilities.of(capabilities if capabilities is not None else [kind.needs for kind in wanted])
    # Any other list has a schedule without these variants, and its seed must keep repeating that one.
    if all(kind.refusal(allowed, members) for kind in wanted) or set(wanted) & set(ALIASES.values()):
        wanted = [for_cluster_of(len(members), kind) for kind in wanted]
    reasons = {kind: kind.refusal(allowed, members) for kind in wanted}
    refused = {kind.name(): reason for kind, reason in reasons.items() if reason is not None}
    usable = [kind for kind, reason in reasons.items() if reason is None]
    if not usable:
        return FaultPlan((), refused, seed, duration)
    others = [kind for kind in usable if not kind.joins] or usable
    drawing = _Drawing(others, members, Random(f"{seed}:faults"))
    decisive, has_backend = [], BACKEND_LINKS in allowed
    if decisive_first:
        decisive = decisive_faults(others, members, Random(f"{seed}:decisive faults"), has_backend)
    phases = drawing.draw(duration, decisive)
    undisturbed = {number for number, first in enumerate(decisive) if first.needs_service}
    for kind in (kind for kind in usable if kind not in others):
        phases = [
            phase if number in undisturbed and not is_mild(kind) else drawing.joined(phase, kind)
            for number, phase in enumerate(phases)
        ]
    haste = Random(f"{seed}:haste")
    phases = [_with_haste(phase, haste) for phase in phases]
    named = [kind for kind in usable if kind.name() in kinds.named] if isinstance(kinds, ChosenFaults) else []
    phases = _with_a_turn_for_each(named, phases, members, seed)
    second = second_power_loss(decisive, members, Random(f"{seed}:second power loss"))
    if second and not has_backend:
        number = sum(len(phase.faults) for phase in phases) + 1
        planned = PlannedFault(f"f{number}", second.fault, 0.0, round(second.seconds, 3), second.params)
        phases.insert(len(decisive), Phase(_BEFORE_THE_SECOND_POWER_LOSS, (planned,)))
        decisive.append(second)
    return FaultPlan(
        tuple(phases),
        refused,
        seed,
        duration,
        tuple(first.fault.name() for first in decisive),
        tuple(kind.name() for kind in named),
    )


def _with_a_turn_for_each(
    kinds: Sequence[type[Fault]], drawn: Sequence[Phase], members: Sequence[str], seed: str
) -> list[Phase]:
    """Adds a phase for each of these faults that the drawn phases lack. The drawn faults keep their IDs."""
    *phases, last = drawn
    present = [planned.fault for phase in phases for planned in phase.faults]
    missing = [kind for kind in kinds if kind not in present]
    for number, kind in enumerate(missing, len(present) + 1):
        random = Random(f"{seed}:{kind.name()}:faults")
        phase = _with_haste(_Drawing([kind], members, random).draw(0.0)[0], random)
        phases.append(replace(phase, faults=(replace(phase.faults[0], id=f"f{number}"),)))
    return [*phases, last]


def _with_haste(phase: Phase, random: Random) -> Phase:
    faults = (
        replace(fault, params=sometimes_hasty(fault.fault, fault.params, random)) for fault in phase.faults
    )
    return replace(phase, faults=tuple(faults))


class _Drawing:
    def __init__(self, kinds: list[type[Fault]], members: Sequence[str], random: Random) -> None:
        self._kinds = kinds
        self._members = list(members)
        self._random = random
        self._deck: list[type[Fault]] = []
        self._owed = {kind for kind in kinds if kind.first}  # until they have found a place
        self._count = 0

    def draw(self, duration: float, decisive: Sequence[DecisiveFault] = ()) -> list[Phase]:
        phases = self._decisive_phases(decisive) if decisive else []
        last = min(3.0, duration * 0.15)  # quiet at the end
        left = duration - last - sum(phase.seconds + SERVES_AGAIN for phase in phases)
        while True:
            quiet = round(self._random.uniform(0.4, 1.6), 3)
            is_due = not phases or (len(phases) == len(decisive) and left > 0)
            burst = self._burst(math.inf if is_due else left - quiet)
            if not burst:
                return [*phases, Phase(last)]
            phases.append(Phase(quiet, tuple(burst)))
            left -= quiet + max(fault.end for fault in burst) + SERVES_AGAIN

    def _decisive_phases(self, decisive: Sequence[DecisiveFault]) -> list[Phase]:
        dealt = {first.fault for first in decisive}
        self._owed -= dealt
        rest = [kind for kind in self._kinds if kind not in dealt]
        self._deck = self._random.sample(rest, len(rest))
        phases = [self._decisive_phase(first) for first in decisive]
        self._deck.sort(key=lambda kind: kind.takes_down)  # they come next, since they could join none
        return phases

    def _decisive_phase(self, first: DecisiveFault) -> Phase:
        quiet = self._random.uniform(0.4, 0.8) if self._count else self._random.uniform(0.8, 1.6)
        start = LAG_SECONDS if first.lead_in else 0.0
        burst = [self._numbered(first.fault, start, start + first.seconds, first.params)]
        if first.lead_in:
            burst.append(self._numbered(first.fault, 0.0, start + _IN_FORCE, first.lead_in))
        room = max(burst[0].end, _DECISIVE_PHASE)
        companions = self._random.randrange(2) if first.needs_service else self._random.choice(_BURSTS) - 1
        for _ in range(companions):
            if fault := self._fitting(burst, room, first.needs_service):
                burst.append(fault)
        return Phase(round(quiet, 3), tuple(burst))

    def _numbered(self, kind: type[Fault], start: float, end: float, params: dict[str, Any]) -> PlannedFault:
        self._count += 1
        return PlannedFault(f"f{self._count}", kind, start, round(end, 3), params)

    def joined(self, phase: Phase, kind: type[Fault]) -> Phase:
        """Returns the phase, to which a fault of this kind may have been added at random.

        The chance is about the same as that of any other kind being in a phase. The added fault never makes
        the phase longer.
        """
        comes = self._random.random() < fmean(_BURSTS) / len(self._kinds)
        candidate = self._candidate(kind, first=False)
        end = min(candidate.end, max((each.end for each in phase.faults), default=0.0))
        if not comes or len(phase.faults) >= max(_BURSTS) or end - candidate.start < kind.seconds[0]:
            return phase
        if any(as_meant(each.fault).alone for each in phase.faults):
            return phase
        self._count += 1
        return replace(phase, faults=(*phase.faults, replace(candidate, end=end)))

    def _burst(self, room: float) -> list[PlannedFault]:
        burst: list[PlannedFault] = []
        self._deck.sort(key=lambda kind: kind in self._owed)
        for _ in range(self._random.choice(_BURSTS)):
            fault = self._fitting(burst, room)
            if fault is not None:
                burst.append(fault)
                if as_meant(fault.fault).alone:
                    break
        return burst

    def _fitting(
        self, burst: list[PlannedFault], room: float, needs_service: bool = False
    ) -> PlannedFault | None:
        put_back = []
        found = None
        for _ in range(_TRIES):
            kind = self._deal()
            candidate = self._candidate(kind, first=not burst)
            is_allowed = is_mild(kind) or not needs_service
            if is_allowed and candidate.end <= room and self._fits(candidate, burst):
                found = candidate
                self._owed.discard(kind)
                self._count += 1
                break
            put_back.append(kind)
        self._deck = put_back + self._deck
        return found

    def _candidate(self, kind: type[Fault], first: bool) -> PlannedFault:
        start = 0.0 if first else round(self._random.uniform(0.1, 1.2), 3)
        shortest, longest = kind.seconds
        length = shortest * (longest / shortest) ** self._random.random()
        params = kind.draw(self._random, self._members)
        return PlannedFault(f"f{self._count + 1}", kind, start, round(start + length, 3), params)

    def _deal(self) -> type[Fault]:
        if not self._deck:
            self._deck = self._random.sample(self._kinds, len(self._kinds))
            self._deck.sort(key=lambda kind: kind.first)
        return self._deck.pop()

    def _fits(self, candidate: PlannedFault, burst: list[PlannedFault]) -> bool:
        """Returns whether the candidate may share a phase with the faults in `burst`.

        To be safe, it assumes that all faults of the phase overlap.
        """
        if any(each.fault is candidate.fault or as_meant(candidate.fault).alone for each in burst):
            return False
        if candidate.fault.changes and any(each.fault.changes == candidate.fault.changes for each in burst):
            return False
        holding = [each.params["members"] for each in [*burst, candidate] if each.fault.takes_down]
        if len(holding) <= 1 or not candidate.fault.takes_down:
            return True
        named = [name for members in holding for name in members]
        # A leader may turn out to be any member, so at most one of them is named by that word.
        return len(named) <= (len(self._members) - 1) // 2 and len(set(named)) == len(named)

"""Shrinks a failing run: looks for a smaller plan that still shows the same finding.

Smaller means fewer episodes, faults, settings, members, clients and kinds of requests, less load, and fewer
sites of lock delays.

A simulated run is deterministic, so one try decides. A real cluster shows a finding only some of the time:
there a smaller plan is accepted when `need` of `of` tries show it, and the final plan's reproduction rate is
measured.

Simulated etcd is deterministic too, but any change to the plan reorders its goroutines, and a race may then
not happen. So a smaller plan is tried with several interleavings, and one that shows the finding becomes part
of the plan.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice
from typing import Final

from gauntlet.harness.faults.planning.breakpoint_episode import Episode
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.symptoms import Symptom
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.instrumented_etcd_environment import NONE
from gauntlet.harness.settings.target_spec import TargetSpec

MOST_TRIES: Final = 60  # runs to make one finding small
MOST_INTERLEAVINGS: Final = 400  # the same for simulated etcd
ROUNDS: Final = ((1, 3), (4, 3), (2, 16), (8, 4))  # interleavings for each of so many of the boldest plans
EPISODE_ROUNDS: Final = ((1, 24), (3, 4))
LEAST_LOAD: Final = 1.0  # seconds
COMMAND_SECONDS: Final = 8.0  # of a command's run with a single kind of fault

Run = Callable[[Plan], Awaitable[Outcome]]


@dataclass(frozen=True, slots=True)
class Repeats:
    """The requirement that a plan shows a finding in at least `need` out of `of` runs."""

    need: int
    of: int

    @classmethod
    def on(cls, target: str) -> Repeats:
        return cls(1, 1) if TargetSpec.parse(target).features.virtual_time else cls(2, 3)

    @property
    def always(self) -> bool:
        """Whether a single run decides, as on a deterministic target."""
        return self.of == 1


async def shrink(
    outcome: Outcome, symptom: Symptom, run: Run, at_once: int, more: Callable[[], bool] = lambda: True
) -> Outcome:
    """Returns the smallest run with the symptom that a limited number of tries finds, while `more` returns
    True.

    It reduces one aspect of the plan after another. `at_once` is the number of concurrent runs.
    """
    if outcome.plan.spec.features.controls_goroutines:
        return await _shrink_race(outcome, symptom, run, at_once, more)
    repeats = Repeats.on(outcome.plan.target)
    tries = 0
    steady = (_faults, _no_delays, _administrator, _flags, _load, _clients, _calls, _sites)
    steps = (_episodes, _parts, _flags) if outcome.plan.episodes else steady
    for less in (_one_fault,) if outcome.plan.application else steps:
        candidates = less(outcome)
        while tries < MOST_TRIES and more() and (batch := list(islice(candidates, at_once))):
            tries += len(batch)
            for found in await asyncio.gather(*map(run, batch)):
                if not found.shows(symptom):
                    continue
                tries += repeats.of - 1
                if await showing(found.plan, symptom, run, Repeats(repeats.need - 1, repeats.of - 1)):
                    outcome, candidates = found, less(found)
                    break
    return outcome


async def _shrink_race(
    outcome: Outcome, symptom: Symptom, run: Run, at_once: int, more: Callable[[], bool]
) -> Outcome:
    """Looks for a smaller run of simulated etcd that still shows `symptom`, and returns the smallest one
    found.

    Each smaller plan is tried with several goroutine interleavings, `at_once` runs at a time, while `more`
    returns True. Ending the load early keeps the race, and makes every later try cheaper. When delays are
    inserted at fewer of etcd's mutexes, each gets more of the delay, and the race becomes likelier.
    """
    tried: set[Plan] = set()

    def candidates(less: Callable[[Outcome], Iterator[Plan]], times: int, boldest: int) -> Iterator[Plan]:
        for more_by in range(times):
            for plan in islice(less(outcome), boldest):
                if (other := replace(plan, interleaving=plan.interleaving + more_by)) not in tried:
                    yield other

    steady = (_load, _administrator, _no_delays, _sites, _faults, _load, _clients, _flags, _calls)
    for effort in EPISODE_ROUNDS if outcome.plan.episodes else ROUNDS:
        for less in (_episodes, _parts, _flags) if outcome.plan.episodes else steady:
            while (
                len(tried) < MOST_INTERLEAVINGS
                and more()
                and (batch := [*islice(candidates(less, *effort), at_once)])
            ):
                tried.update(batch)
                found = await asyncio.gather(*map(run, batch))
                outcome = next((each for each in found if each.shows(symptom)), outcome)
    return outcome


async def showing(plan: Plan, symptom: Symptom, run: Run, repeats: Repeats) -> bool:
    """Runs the plan `repeats.of` times, and returns whether at least `repeats.need` runs show the symptom."""
    outcomes = await asyncio.gather(*(run(plan) for _ in range(repeats.of)))
    return sum(each.shows(symptom) for each in outcomes) >= repeats.need


# Plans that do less, the boldest first.


def _episodes(outcome: Outcome) -> Iterator[Plan]:
    """Yields smaller plans to try for a failing run: each has fewer of its episodes (short fault
    experiments).

    The first has only the last episode that ran. Damage that is found ends the run, so that episode is the
    likeliest cause.
    """
    plan = outcome.plan
    played = [each.episode for each in outcome.episodes] or plan.episodes  # with their seeds
    for episodes in dict.fromkeys((*((episode,) for episode in reversed(played)), *_without(played))):
        if 0 < len(episodes) < len(plan.episodes):
            yield replace(plan, episodes=episodes)


def _parts(outcome: Outcome) -> Iterator[Plan]:
    episodes = outcome.plan.episodes
    for number, episode in enumerate(map(Episode.parse, episodes)):
        simpler = (
            replace(episode, trap="", on="", visit=1, do=()),
            *(replace(episode, do=actions) for actions in _without(episode.do)),
            replace(episode, then=""),
            replace(episode, load=False),
        )
        for text in dict.fromkeys(str(other) for other in simpler if other != episode):
            yield replace(outcome.plan, episodes=(*episodes[:number], text, *episodes[number + 1 :]))


def _faults(outcome: Outcome) -> Iterator[Plan]:
    """Yields plans with no faults or fewer faults, and plans with a single member.

    A finding that needs no fault usually needs only one member, too.
    """
    plan = outcome.plan
    if plan.faults != "none":
        plain = replace(plan, faults="none", only="")
        yield from dict.fromkeys((replace(plain, nodes=1, flags=()), plain))
        for faults in _without(outcome.faults):
            if faults:
                yield replace(plan, only=",".join(faults))
    elif plan.nodes > 1:
        yield replace(plan, nodes=1)


def _one_fault(outcome: Outcome) -> Iterator[Plan]:
    """Yields smaller plans for a run of the user's service.

    First come short runs with one kind of fault or none, then the same schedule with fewer faults.
    """
    plan = outcome.plan
    if plan.faults == "none":
        return
    short = replace(plan, duration=min(plan.duration, COMMAND_SECONDS), only="", left_out="")
    alone = [replace(short, faults=name) for name in outcome.suspects]
    if plan not in alone:
        yield from (*alone[:1], replace(short, faults="none"), *alone[1:])
        yield from (replace(plan, only=",".join(faults)) for faults in _without(outcome.faults) if faults)


def _no_delays(outcome: Outcome) -> Iterator[Plan]:
    if outcome.plan.delays_locks:
        yield replace(outcome.plan, lock_delays=NONE)


def _administrator(outcome: Outcome) -> Iterator[Plan]:
    if outcome.plan.spec.features.managed and not outcome.plan.unattended:
        yield replace(outcome.plan, unattended=True)


def _sites(outcome: Outcome) -> Iterator[Plan]:
    for sites in filter(None, _without(outcome.sites)):
        yield replace(outcome.plan, lock_delays=",".join(sites))


def _flags(outcome: Outcome) -> Iterator[Plan]:
    for flags in _without(outcome.plan.flags):
        yield replace(outcome.plan, flags=flags)
    for env in _without(outcome.plan.env):
        yield replace(outcome.plan, env=env)
    if outcome.plan.tls:
        yield replace(outcome.plan, tls=False)


def _load(outcome: Outcome) -> Iterator[Plan]:
    load = outcome.plan.until or outcome.plan.duration
    for share in (0.5, 0.75, 0.9):
        if load * share >= LEAST_LOAD:
            yield replace(outcome.plan, until=round(load * share, 1))


def _clients(outcome: Outcome) -> Iterator[Plan]:
    clients = outcome.plan.clients
    for fewer in dict.fromkeys((clients // 2, clients - 1)):
        if fewer:
            yield replace(outcome.plan, clients=fewer)


def _calls(outcome: Outcome) -> Iterator[Plan]:
    for calls in _without(outcome.calls):
        if calls:
            yield replace(outcome.plan, calls=",".join(calls))


def _without(items: Sequence[str]) -> Iterator[tuple[str, ...]]:
    """Yields subsets of the items: none of them, then all but each half, each quarter, down to each single
    item.
    """
    size = len(items)
    while size:
        for begin in range(0, len(items), size):
            yield (*items[:begin], *items[begin + size :])
        size //= 2

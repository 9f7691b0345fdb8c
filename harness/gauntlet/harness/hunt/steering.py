"""Steers a hunt's runs towards a patch: their workloads, sizes and flags.

Rules:
1. The goals are the blocks of the changed functions, and the sites near them. Nearer ones count more.
2. A feature of a run, such as its workload or a stimulus, has *lift* if runs with it reach a goal more often
   than runs without it. A goal that every run reaches gives no lift.
3. A steered run gets a workload by its lift, and those that have had no run yet come first. Then it is one
   of several plans that seeds would draw, chosen by the lift of its size, flags and faults. So it keeps to
   all that was asked for.
4. Before any run has shown it, a workload or stimulus is likely to matter if its name shares a word with a
   changed function or its file, as `defragment` does with `defragdb`.
5. A share of the runs is not steered, because a patch can do its harm far from its lines.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import replace
from pathlib import PurePosixPath
from random import Random
from typing import Final

from gauntlet.harness.faults.episode import Episode
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.sites import functions_of
from gauntlet.harness.hunt.table import Table, Tally
from gauntlet.harness.instrumented.coverage import Profile
from gauntlet.harness.instrumented.patch import Distance, Patch
from gauntlet.harness.plan import Plan

STEERED: Final = 0.75  # the share of runs
CANDIDATES: Final = 12  # plans
PULL: Final = 8.0  # a feature multiplies a plan's weight by exp(PULL * lift²)
UNTRIED: Final = 10.0  # the factor for a workload or a size that has had no run
UNTRIED_LATER: Final = 4.0  # the same once some run has reached a changed line
CHEAP_TRY: Final = 3.0  # that for a single member, where the workload has had none
NAMED: Final = 30.0  # that for a workload whose name the patch has; it fades with the workload's runs
STEM: Final = 5  # letters of a word that are compared
CHANGED_BLOCK: Final = 1.0
OTHER_BLOCK: Final = 0.7  # of a changed function
SITES: Final = {
    Distance.CHANGED: 0.9,
    Distance.ONE_CALL: 0.6,
    Distance.SAME_FILE: 0.6,
    Distance.SAME_PACKAGE: 0.4,
}
_EVERY_RUN: Final = "every run"


class Steering:
    """What it learns is kept in the table, so a hunt that is resumed goes on from there."""

    def __init__(self, patch: Patch, table: Table) -> None:
        self.patch, self.table = patch, table
        names = (f"{function.name} {PurePosixPath(function.file).stem}" for function in patch.functions)
        self._stems = _stems(" ".join(names))
        self._lifts: dict[str, float] = {}
        self._importances: dict[str, float] = {}

    def steers(self, seed: int) -> bool:
        return bool(self.patch.functions) and Random(f"{seed}:steered").random() < STEERED

    def plan(self, seed: int, cards: Mapping[str, int], draw: Callable[[int, str], Plan]) -> Plan:
        """Returns the plan for a steered run.

        `cards` says how often each workload would come otherwise. `draw` gives a seed's plan for a workload.
        """
        random = Random(f"{seed}:steering")
        weights = [times * self._weight_of_workload(name) for name, times in cards.items()]
        [workload] = random.choices(list(cards), weights)
        plans = [draw(seed * CANDIDATES + number, workload) for number in range(CANDIDATES)]
        [chosen] = random.choices(plans, list(map(self._weight_of_plan, plans)))
        return replace(chosen, seed=seed)

    def is_named(self, name: str) -> bool:
        """Says whether the patch shares a word with the name of a workload, a fault, or a step's method."""
        return not self._stems.isdisjoint(_stems(name.rpartition(".")[2]))

    def distance(self, site: str) -> Distance | None:
        """Returns how far the site is from the patch, or None if it is not near."""
        names = (
            ".".join(function.split(".")[:parts])  # a closure has the name of its function, and more
            for function in functions_of(site)
            for parts in (2, 3)
        )
        return min((self.patch.distances[name] for name in self.patch.distances.keys() & names), default=None)

    def learn(self, outcome: Outcome, profile: Profile) -> None:
        goals = {*self._blocks_reached(profile)}
        for played in outcome.episodes:
            for visited in played.visits.values():
                goals.update(site for site in visited if self._importance(site))
        episodes = (Episode.parse(played.episode) for played in outcome.episodes)
        stimuli = {name for episode in episodes for name in episode.named}
        if not outcome.plan.episodes:
            stimuli = set(outcome.plan.faults.split(","))
        plan = outcome.plan.redacted()
        for feature in {_EVERY_RUN, _workload(plan.workload), _size(plan), *plan.flags, *stimuli}:
            tally = self.table.tallies.setdefault(feature, Tally())
            tally.runs += 1
            for goal in goals:
                tally.reached[goal] = tally.reached.get(goal, 0) + 1
        self._lifts.clear()

    def lift(self, feature: str) -> float:
        """Returns a number from 0 to 1. A stimulus and a flag are features by their names."""
        if feature not in self._lifts:
            self._lifts[feature] = max([0.0, *self._lifts_by_goal(feature)])
        return self._lifts[feature]

    def _lifts_by_goal(self, feature: str) -> Iterator[float]:
        if (tally := self.table.tallies.get(feature)) is None:
            return
        every = self.table.tallies[_EVERY_RUN]
        others = every.runs - tally.runs
        for goal, runs in tally.reached.items():
            # Each side gets half a run against the feature, so that a few runs prove little.
            with_it = runs / (tally.runs + 0.5)
            without_it = (every.reached[goal] - runs + 0.5) / (others + 0.5)
            yield self._importance(goal) * (with_it - without_it)

    def _weight(self, feature: str) -> float:
        if feature in self.table.tallies:
            return _pull(self.lift(feature))
        reached = self.table.tallies.get(_EVERY_RUN, Tally()).reached
        return UNTRIED_LATER if CHANGED_BLOCK in map(self._importance, reached) else UNTRIED

    def _weight_of_workload(self, name: str) -> float:
        weight = self._weight(_workload(name))
        if self.is_named(name):
            weight *= 1 + NAMED / (1 + self.table.tallies.get(_workload(name), Tally()).runs)
        return weight

    def _weight_of_plan(self, plan: Plan) -> float:
        best_flag = max(map(self.lift, plan.flags), default=0.0)
        best_fault = max(map(self.lift, plan.faults.split(",")))
        weight = self._weight(_size(plan)) * _pull(best_flag) * _pull(best_fault)
        if plan.nodes == 1 and _workload(plan.workload) not in self.table.tallies:
            weight *= CHEAP_TRY
        return weight

    def _blocks_reached(self, profile: Profile) -> Iterator[str]:
        """Yields those of the changed functions, as `FILE FIRST LAST`."""
        files = {function.file for function in self.patch.functions}
        for block, is_reached in profile.reached.items():
            if is_reached and block.file in files:
                goal = f"{block.file} {block.first} {block.last}"
                if self._importance(goal):
                    yield goal

    def _importance(self, goal: str) -> float:
        """It is 0 for a block or site that is not near the patch."""
        if goal not in self._importances:
            is_block = " " in goal
            self._importances[goal] = self._of_block(goal) if is_block else self._of_site(goal)
        return self._importances[goal]

    def _of_site(self, site: str) -> float:
        distance = self.distance(site)
        return 0.0 if distance is None else SITES[distance]

    def _of_block(self, goal: str) -> float:
        file, first, last = goal.rsplit(" ", 2)
        lines = range(int(first), int(last) + 1)
        if any(at in lines for at in self.patch.lines.get(file, ())):
            return CHANGED_BLOCK
        functions = (function for function in self.patch.functions if function.file == file)
        return OTHER_BLOCK if any(found.first <= lines[0] <= found.last for found in functions) else 0.0


def _stems(text: str) -> set[str]:
    return {word[:STEM].lower() for word in re.findall(r"[A-Z]?[a-z]{3,}", text)}


def _pull(lift: float) -> float:
    return math.exp(PULL * lift**2)


def _workload(name: str) -> str:
    return f"workload {name}"


def _size(plan: Plan) -> str:
    return "one member" if plan.nodes == 1 else "several members"

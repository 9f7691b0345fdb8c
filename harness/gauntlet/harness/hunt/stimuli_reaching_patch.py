"""Learns which workload steps and faults (stimuli) reach the code that a patch to etcd changes.

episodes_for_changed_code.py uses this to steer a bug search's experiments towards the patch.

Rules:
1. The goals are the coverage blocks of the changed functions, and the places near them where a breakpoint can
   be set (sites). Nearer ones count more.
2. A stimulus has *lift* if runs with it reach a goal more often than runs without it. A goal that every run
   reaches gives no lift.
3. Before any run has shown it, a stimulus is likely to matter if its name shares a word with a changed
   function or its file, as `defragment` does with `defragdb`.
4. A share of the runs is not steered, because a patch can do its harm far from its lines.
5. Workloads, sizes and flags are never steered. A comparison showed no gain from that.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from pathlib import PurePosixPath
from random import Random
from typing import Final

from gauntlet.harness.faults.planning.breakpoint_episode import Episode
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.episode_coverage_feedback import Table, Tally
from gauntlet.harness.hunt.parse_code_locations import functions_of
from gauntlet.harness.targets.instrumented_etcd.changed_code import Distance, Patch
from gauntlet.harness.targets.instrumented_etcd.coverage import Profile

STEERED: Final = 0.75  # the share of runs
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
    """Learns from runs which stimuli (workload steps and faults) reach the code that a patch changes.

    The statistics are kept in the hunt's table, so a resumed hunt continues with them.
    """

    def __init__(self, patch: Patch, table: Table) -> None:
        self.patch, self.table = patch, table
        names = (f"{function.name} {PurePosixPath(function.file).stem}" for function in patch.functions)
        self._stems = _stems(" ".join(names))
        self._lifts: dict[str, float] = {}
        self._importances: dict[str, float] = {}

    def steers(self, seed: int) -> bool:
        return bool(self.patch.functions) and Random(f"{seed}:steered").random() < STEERED

    def is_named(self, name: str) -> bool:
        """Returns whether the name of a fault or workload step shares a word with a patched function or
        file.
        """
        return not self._stems.isdisjoint(_stems(name.rpartition(".")[2]))

    def distance(self, site: str) -> Distance | None:
        """Returns how closely a place in etcd's code (`site`) is related to the patch under test, from in a
        changed function to merely in the same package. Returns None if it is not near.
        """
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
        for name in {_EVERY_RUN, *stimuli}:
            tally = self.table.tallies.setdefault(name, Tally())
            tally.runs += 1
            for goal in goals:
                tally.reached[goal] = tally.reached.get(goal, 0) + 1
        self._lifts.clear()

    def lift(self, stimulus: str) -> float:
        """Returns how much more often runs with this workload step or fault (`stimulus`) reach code near the
        patch under test than other runs, from 0 to 1.
        """
        if stimulus not in self._lifts:
            self._lifts[stimulus] = max([0.0, *self._lifts_by_goal(stimulus)])
        return self._lifts[stimulus]

    def _lifts_by_goal(self, stimulus: str) -> Iterator[float]:
        if (tally := self.table.tallies.get(stimulus)) is None:
            return
        every = self.table.tallies[_EVERY_RUN]
        others = every.runs - tally.runs
        for goal, runs in tally.reached.items():
            # Each side gets half a run against the stimulus, so that a few runs prove little.
            with_it = runs / (tally.runs + 0.5)
            without_it = (every.reached[goal] - runs + 0.5) / (others + 0.5)
            yield self._importance(goal) * (with_it - without_it)

    def _blocks_reached(self, profile: Profile) -> Iterator[str]:
        """Yields the coverage blocks of the changed functions that the run reached, as `FILE FIRST LAST`."""
        files = {function.file for function in self.patch.functions}
        for block, is_reached in profile.reached.items():
            if is_reached and block.file in files:
                goal = f"{block.file} {block.first} {block.last}"
                if self._importance(goal):
                    yield goal

    def _importance(self, goal: str) -> float:
        """Returns the weight of a coverage block or code site by its nearness to the patch; 0 if it is not
        near.
        """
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

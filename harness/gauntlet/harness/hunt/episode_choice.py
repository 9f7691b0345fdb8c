"""Chooses the episodes of a hunt's runs, based on what earlier episodes have reached and tried.

Rules:
1. A survey, an episode with no trap and no action, shows which sites (places in etcd's code) a stimulus
   reaches. Each stimulus gets one.
2. The other episodes take a site and an action that have been tried least (breakpoint_and_action_choice.py),
   and a stimulus that reaches the site often and cheaply (stimuli_reaching_sites.py).
3. Sites that are reached together share their weight. Otherwise startup and the main loops would take most of
   it.
4. A site that is seldom reached gets less weight, because a missed trap costs as much as one that triggers.
5. On targets without traps, stimuli take the place of sites.
"""

from __future__ import annotations

from bisect import bisect
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace
from random import Random
from typing import Final

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.faults.planning.breakpoint_episode import FAIL, Episode, is_file_site
from gauntlet.harness.hunt.breakpoint_and_action_choice import CRASHES, Actions
from gauntlet.harness.hunt.episode_coverage_feedback import Table, role_in
from gauntlet.harness.hunt.stimuli_reaching_sites import Place, Routes, affordable
from gauntlet.harness.plan import Plan

EPISODES: Final = 10  # of a run
SIMULATED_EPISODES: Final = {1: 20, 3: 15, 5: 8}  # by the members; there a run's start and end cost most
ALIKE: Final = 1.6  # the factor within which two sites of a stimulus are as common, and so come together
FEW: Final = 10  # sites; a smaller group is as likely to be chance
OF_FILES: Final = 1.3  # the weight of such a site; there the disk's content changes
UNSEEN: Final = 0.1  # that of a site which this workload has never led to
SURVEYS: Final = 0.03  # the share of episodes, once every stimulus has had one; a missed trap is one too
FIRST_VISIT: Final = 0.6  # the share of traps that spring at once
RESTARTED: Final = 0.4  # the share of episodes with a restart between two audits
RESTARTED_AGAIN: Final = 0.15  # the same where the episode has restarted the member already
UNDER_LOAD: Final = 0.1  # the share of episodes with actions
LOAD_IN_A_FAULT: Final = 0.4  # the same where the other members can go on without the one that it hits


class Aim:
    """Draws the episodes (short aimed experiments) of one run from its plan's workloads and faults.

    Each episode is counted as tried in `table`, the hunt's statistics.
    """

    first_surveys = 0.2
    """The share of a bug hunt's experiments that only record which places in etcd's code a workload step or
    fault reaches, for as long as some step or fault has no such record.
    """

    def __init__(self, table: Table, plan: Plan) -> None:
        self.table, self.plan, self.random = table, plan, Random(f"{plan.seed}:episodes")
        self.routes = Routes(table, plan)
        self.actions = Actions(table, self.routes, self.random)
        self.weights = self._weigh_places()

    def with_episodes(self) -> Plan:
        plan = self.plan
        count = EPISODES
        if plan.spec.features.controls_goroutines:
            count = SIMULATED_EPISODES.get(plan.nodes, EPISODES)
        return replace(plan, episodes=tuple(str(self._next()) for _ in range(count)))

    def _next(self) -> Episode:
        episode = self._survey_if_due() or self.experiment()
        self.table.count_tries(self.plan, episode)
        place = Place(role_in(self.plan, episode.target), episode.trap or episode.stimulus)
        for action in episode.do:
            self.actions.count(place, action)
        load = bool(episode.do) and self.random.random() < self.share_under_load(episode)
        return replace(episode, then=self.recovery(episode), load=load, seed=self.random.randrange(1, 10**6))

    def experiment(self) -> Episode:
        """Randomly picks a short experiment that makes a member run some code and then interrupts it, for
        example by a kill.

        The other kind of episode, a survey, only records which code is reached.
        """
        if self.weights:
            return self.trapped(self.weights)
        roles = {Place(role_in(self.plan, at), name): at for name, at in self.routes.known}
        place, kind = self.actions.least_tried(dict.fromkeys(roles, 1.0))
        return Episode(place.site, roles[place], do=self.actions.of_kind(kind, place, place.site))

    def trapped(self, weights: Mapping[Place, float], stimuli: Mapping[str, float] | None = None) -> Episode:
        """Randomly picks a short experiment that interrupts a member at a breakpoint, at one of the places in
        etcd's code in `weights`.

        `stimuli` has further weights for the workload steps and faults that can lead the member to that
        place.
        """
        place, kind = self.actions.least_tried(weights)
        routes = self.routes.to[place]
        merits = [route.merit**3 * (1.0 if stimuli is None else stimuli[route.stimulus]) for route in routes]
        [route] = self.random.choices(routes, merits)
        visit = 1
        if self.random.random() > FIRST_VISIT:  # each order of magnitude is as likely as the next
            visit = int((route.visits + 1) ** self.random.random())
        on = "" if route.on == route.at else route.on
        actions = self.actions.of_kind(kind, place, route.stimulus)
        return Episode(route.stimulus, route.at, place.site, on, visit, actions)

    def recovery(self, episode: Episode) -> str:
        """Randomly picks a further kill, power loss or restart to follow a short fault experiment
        (`episode`), or "" for none.

        The cluster's state is checked before and after it.
        """
        crashes = [name for name in CRASHES if name in self.routes.faults]
        if crashes and self.random.random() < (RESTARTED_AGAIN if self.restarts(episode) else RESTARTED):
            return self.random.choices(crashes, [self.actions.kinds[name] for name in crashes])[0]
        return ""

    def restarts(self, episode: Episode) -> bool:
        """Returns whether this short fault experiment (`episode`) does something that restarts the member it
        is aimed at.
        """
        return any(action == FAIL or self.routes.restarts(action) for action in episode.do)

    def share_under_load(self, episode: Episode) -> float:
        """Returns the probability that the clients keep sending requests during this episode (a short fault
        experiment).

        The episode must do something to a member, such as killing or pausing it.
        """
        if episode.do[0] == "pause":
            return 1.0
        if self.plan.nodes > 1 and self.routes.only_hinders(episode.stimulus):
            return LOAD_IN_A_FAULT
        return UNDER_LOAD

    def urgency(self, name: str) -> int:
        """Returns the priority of a stimulus (a workload step or fault) for a survey of the code that it
        reaches.

        It breaks ties between stimuli that were surveyed equally often. Higher is sooner.
        """
        if name.startswith(f"{self.plan.workload}."):  # few other runs have this step
            return 1
        if self.routes.faults.get(name) == {Effect.CLIENTS}:  # a member runs little code for it
            return -1
        return 0

    def _survey_if_due(self) -> Episode | None:
        if not self.plan.spec.features.controls_goroutines:
            return None
        name, at = min(self.routes.known, key=lambda stimulus: self._survey_order(*stimulus))
        share = SURVEYS if self._surveys(name, at) else self.first_surveys
        if self.weights and self.random.random() >= share:
            return None
        self.table.stimulus(self.plan, name, at).surveys += 1
        return Episode(name, at)

    def _surveys(self, name: str, at: str) -> float:
        """Returns how many experiments have recorded which places in etcd's code the workload step or fault
        `name` reaches, when it is aimed at a member in the role `at`, such as the leader.

        Knowledge from a one-member cluster, or from experiments whose breakpoint was never hit, counts as
        half of one.
        """
        own = self.table.stimulus(self.plan, name, at).surveys
        return own or (0.5 if self.routes.known[name, at].complete else 0.0)

    def _survey_order(self, name: str, at: str) -> tuple[float, int, float]:
        effort = self._surveys(name, at) * self.routes.known[name, at].price
        return effort, -self.urgency(name), self.random.random()

    def _weigh_places(self) -> dict[Place, float]:
        routes, seen = self.routes, self.table.seen.get(self.plan.workload)
        commonness = {place: sum(route.chance for route in found) for place, found in routes.to.items()}
        companions = defaultdict(list)  # how common the places are that a route leads to, in order
        for place in sorted(commonness, key=commonness.__getitem__):
            for route in routes.to[place]:
                companions[route.stimulus, route.at, route.on].append(commonness[place])
        weights = {}
        for place, best in routes.best.items():
            others = companions[best.stimulus, best.at, best.on]
            together = bisect(others, commonness[place] * ALIKE) - bisect(others, commonness[place] / ALIKE)
            weight = affordable(best.price) / (together + FEW)
            if is_file_site(place.site):  # the rare ones among them, such as a new segment's, matter most
                weight *= OF_FILES * best.chance
            else:
                weight *= best.chance**2
            if seen and place.site not in seen:
                weight *= UNSEEN
            weights[place] = weight
        return weights

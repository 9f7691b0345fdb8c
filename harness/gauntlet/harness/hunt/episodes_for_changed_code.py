"""Chooses a run's episodes (short experiments) so that they exercise the etcd code that a patch changes.

In an episode, a *stimulus* (a workload step or a fault) makes a member run some code, a *trap* (a breakpoint)
may hold it at a *site* (a place in that code), and *audits* read its state to look for damage.

Rules:
1. A stimulus is *relevant* by its share of the sites near the patch, by how much more often runs reach the
   patch with it than without, and a little by its name (stimuli_reaching_patch.py). So a changed function
   needs no site of its own.
2. Each distance from the patch has a fixed share of the weight, however many sites it has. The sites of a
   changed function show when it runs. Those of its file show which stimuli make the state that it works on.
3. An episode puts a trap near the patch, or anywhere on the path of a relevant stimulus, or runs one such
   stimulus undisturbed, or several in a row, or runs them while a follower is away and must take a snapshot.
4. A recovery follows between two audits, which shows state that was not saved or not restored.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from gauntlet.harness.faults.kinds.follower_snapshot_catchup import SnapshotRecovery
from gauntlet.harness.faults.planning.breakpoint_episode import FOLLOWER, LEADER, Episode
from gauntlet.harness.hunt.episode_choice import Aim
from gauntlet.harness.hunt.stimuli_reaching_patch import Steering
from gauntlet.harness.hunt.stimuli_reaching_sites import Place, affordable
from gauntlet.harness.plan import Plan
from gauntlet.harness.targets.instrumented_etcd.changed_code import Distance

SNAPSHOT: Final = SnapshotRecovery.name()
SHARES: Final = {
    Distance.CHANGED: 0.45,
    Distance.ONE_CALL: 0.2,
    Distance.SAME_FILE: 0.25,
    Distance.SAME_PACKAGE: 0.1,
}
RECOVERIES: Final = {"kill": 1.0, "power": 1.5, "restart": 0.2, SNAPSHOT: 1.0}
RECOVERED_AGAIN: Final = 0.3  # the share of episodes that have restarted their member already
NEAR, ON_THE_WAY, UNDISTURBED, IN_A_ROW, WHILE_AWAY = 0.4, 0.2, 0.1, 0.15, 0.15  # the weights of rule 3
LONGEST_ROW: Final = 4  # actions
IN_A_FAULT: Final = 0.5  # the least share under load: what a fault has set up may be gone by the audit
# Shares of surveys while a stimulus has had none, before and after one has led to a changed function.
SURVEYS_WHILE_LOOKING, SURVEYS_ONCE_FOUND = 0.6, 0.25
NAMED: Final = 0.1  # the relevance of all stimuli that the patch names, together
IRRELEVANT: Final = 1e-4  # the least weight of a stimulus


class SteeredAim(Aim):
    def __init__(self, steering: Steering, plan: Plan) -> None:
        super().__init__(steering.table, plan)
        self._steering = steering
        self._near: defaultdict[Distance, dict[Place, float]] = defaultdict(dict)
        for place, best in self.routes.best.items():
            if (distance := steering.distance(place.site)) is not None:
                self._near[distance][place] = best.chance**0.5 * affordable(best.price)
        self._relevance = self._weigh_stimuli()
        self.first_surveys = SURVEYS_ONCE_FOUND if Distance.CHANGED in self._near else SURVEYS_WHILE_LOOKING

    def experiment(self) -> Episode:
        if not any(self._relevance.values()):
            return super().experiment()
        ways = {self._undisturbed: UNDISTURBED, self._in_a_row: IN_A_ROW}
        if self._near:
            ways[self._trap_near_the_patch] = NEAR
        if self.weights:
            ways[self._trap_on_the_way] = ON_THE_WAY
        if SNAPSHOT in self.routes.faults:
            ways[self._while_a_follower_is_away] = WHILE_AWAY
        return self._one_of(ways)()

    def recovery(self, episode: Episode) -> str:
        """Randomly picks how a member must recover in an episode (a short experiment), to expose lost state.

        Returns the name of a crash, restart or snapshot transfer, or "" for none. It comes between two
        inspections of the member's state. One that reaches the patched etcd code is chosen more often. An
        episode that only observes a step unrelated to the patch gets one less often.
        """
        weights = {
            name: weight * affordable(self.routes.price(name)) * (1 + len(RECOVERIES) * self._relevance[name])
            for name, weight in RECOVERIES.items()
            if name in self.routes.faults
        }
        is_relevant = episode.do or self._relevance[episode.stimulus] > 1 / len(self._relevance)
        if not (weights and is_relevant):
            return super().recovery(episode)
        has_recovered = self.restarts(episode) or episode.stimulus == SNAPSHOT
        if has_recovered and self.random.random() >= RECOVERED_AGAIN:
            return ""
        return self._one_of(weights)

    def share_under_load(self, episode: Episode) -> float:
        share = super().share_under_load(episode)
        return max(share, IN_A_FAULT) if self.routes.only_hinders(episode.stimulus) else share

    def urgency(self, name: str) -> int:
        return super().urgency(name) + (2 if self._steering.is_named(name) else 0)

    def _trap_near_the_patch(self) -> Episode:
        distance = self._one_of({distance: SHARES[distance] for distance in self._near})
        stimuli = {name: IRRELEVANT + relevance for name, relevance in self._relevance.items()}
        return self.trapped(self._near[distance], stimuli)

    def _trap_on_the_way(self) -> Episode:
        """Randomly picks an episode (a short experiment) that interrupts work related to the etcd patch under
        test.

        It picks a workload step or fault that is relevant to the patch, and sets a breakpoint in the code
        that this runs. Places that few other steps and faults reach are preferred.
        """
        stimulus = self._one_of(self._relevance)
        places = {
            place: share**0.5 * self.routes.best[place].chance
            for place, share in self.routes.owned[stimulus].items()
        }
        if not places:
            return self._at_any_role(stimulus)
        return self.trapped(places, {name: float(name == stimulus) for name in self._relevance})

    def _undisturbed(self) -> Episode:
        return self._at_any_role(self._one_of(self._relevance))

    def _in_a_row(self) -> Episode:
        return replace(self._undisturbed(), do=self._relevant_actions())

    def _while_a_follower_is_away(self) -> Episode:
        return Episode(SNAPSHOT, FOLLOWER, on=LEADER, do=self._relevant_actions())

    def _relevant_actions(self) -> tuple[str, ...]:
        """Randomly picks a few workload steps or faults to change the cluster's state, and returns their
        names.

        Those that are relevant to the etcd patch under test are preferred. Restarts and snapshots are left
        for later.
        """
        weights = {
            name: IRRELEVANT + relevance
            for name, relevance in self._relevance.items()
            if name != SNAPSHOT and not self.routes.restarts(name)
        }
        return tuple(self._one_of(weights) for _ in range(self.random.randint(1, LONGEST_ROW)))

    def _at_any_role(self, stimulus: str) -> Episode:
        return Episode(stimulus, self.random.choice(self.routes.roles))

    def _one_of[Key](self, weights: Mapping[Key, float]) -> Key:
        return self.random.choices(list(weights), list(weights.values()))[0]

    def _weigh_stimuli(self) -> dict[str, float]:
        """Returns a weight for each stimulus (workload step or fault): how relevant it is to the patch under
        test.

        The weights add up to 1, or are all 0 while no stimulus is known to reach the patched code.
        """
        relevance = dict.fromkeys(self.routes.names, 0.0)
        for distance, places in self._near.items():
            for name, owned in self.routes.owned.items():
                share = sum(owned[place] for place in places if place in owned) / len(places)
                relevance[name] += SHARES[distance] * share
        named = [name for name in relevance if self._steering.is_named(name)]
        for name in named:
            relevance[name] += NAMED / len(named)
        lifts = {name: self._steering.lift(name) ** 3 for name in relevance}
        for name, lift in lifts.items():
            relevance[name] += lift / max(1.0, sum(lifts.values()))
            relevance[name] *= affordable(self.routes.price(name))
        total = sum(relevance.values())
        return {name: weight / total for name, weight in relevance.items()} if total else relevance

"""Chooses the episodes of a hunt's runs, by what earlier ones have reached and tried.

Rules:
1. An episode without a trap or an action shows which sites a stimulus reaches. Each stimulus gets one first.
2. The others take a site and an action that have been tried least, and a stimulus that reaches the site often
   and cheaply.
3. Sites that come together share their weight. Else the start and the main loops would take most.
4. A try counts when it is drawn, so runs that are under way at the same time make different ones.
5. Where there are no traps, stimuli take the place of sites.
"""

from __future__ import annotations

from bisect import bisect
from collections import defaultdict
from dataclasses import replace
from random import Random
from typing import Final, NamedTuple

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.engine import stimuli
from gauntlet.harness.faults import parse_faults
from gauntlet.harness.faults.episode import FOLLOWER, LEADER, OTHER, ROLES, Episode
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.plan import Plan
from gauntlet.harness.provision.cluster import provide
from gauntlet.harness.records.schema import Played
from gauntlet.harness.settings.options import Options
from msgspec import Struct
from porcupine.subclasses import as_meant

EPISODES: Final = 10  # of a run
ALONE: Final = "alone"  # the role of a single member
MEANWHILE: Final = "meanwhile"  # other stimuli
ACTIONS: Final = {"kill": 1.0, "power": 1.0, MEANWHILE: 1.5, "pause": 0.4, "restart": 0.2}
RESTARTS: Final = ("kill", "power", "restart")
ALIKE: Final = (
    1.6  # the factor within which two sites of a stimulus are about as common, and so come together
)
FEW: Final = 10  # sites; a smaller group is as likely to be chance
OF_FILES: Final = 1.3  # the weight of such a site; there the disk's content changes
UNSEEN: Final = 0.1  # that of a site which this workload has never led to
SURVEYS, FIRST_SURVEYS = 0.08, 0.5  # shares of episodes by rule 1: later, and while a stimulus has had none
AUDITED_TWICE, UNDER_LOAD = 0.4, 0.15  # shares of episodes
LOAD_IN_A_FAULT: Final = 0.5  # the same where the other members can go on without the one that it hits
DEAR: Final = 5.0  # the price from which a stimulus is used less
MISSED: Final = 0.5  # of a try, for a trap that was not reached


class Reach(Struct, array_like=True):
    """Of one site under one stimulus. `times` of the stimulus's complete episodes and `early` others."""

    times: int = 0
    early: int = 0
    visits: int = 1  # in the last of them


class Stimulus(Struct):
    """At one role. `complete`: the episodes in which it ran to its end. `sites`: by role."""

    surveys: int = 0
    complete: int = 0
    cost: float = 0.0
    sites: dict[str, dict[str, Reach]] = {}

    @property
    def price(self) -> float:
        """Of an episode with it, whose other parts cost 1."""
        return 1 + self.cost / max(self.complete, 1)


class Table(Struct):
    """`stimuli`: by `ROLE NAME`. `tries`: by `ROLE SITE ACTION`. `seen`: the sites by workload. `aimed`: the
    actions that have hit a goroutine in its trap."""

    stimuli: dict[str, Stimulus] = {}
    tries: dict[str, float] = {}
    seen: dict[str, set[str]] = {}
    aimed: int = 0

    def with_episodes(self, plan: Plan) -> Plan:
        """Out of the plan's workloads and faults."""
        drawing = _Drawing(self, plan)
        return replace(plan, episodes=tuple(str(drawing.episode()) for _ in range(EPISODES)))

    def learn(self, outcome: Outcome) -> None:
        plan = outcome.plan
        for played in outcome.episodes:
            self._learn(plan, played, Episode.parse(played.episode))
        for number, episode in enumerate(map(Episode.parse, plan.episodes)):
            played_too = number < len(outcome.episodes)
            if episode.do and not (played_too and outcome.episodes[number].acted):
                tried = _try_of(plan, episode)
                self.tries[tried] = max(0.0, self.tries.get(tried, 0) - 1 + MISSED * played_too)

    def _learn(self, plan: Plan, played: Played, episode: Episode) -> None:
        known = self.stimuli.setdefault(f"{_role(plan, episode.at)} {episode.stimulus}", Stimulus())
        self.aimed += played.sprung and played.acted
        if episode.load:  # then the other clients reach sites too
            if reach := known.sites.get(episode.target, {}).get(episode.trap):
                reach.times, reach.early = reach.times + played.sprung, reach.early + 1
            return
        if played.complete and played.cost:
            known.complete += 1
            known.cost += played.cost
        for role, visited in played.visits.items():
            self.seen.setdefault(plan.workload, set()).update(visited)
            sites = known.sites.setdefault(role, {})
            for site, visits in visited.items():
                reach = sites.setdefault(site, Reach())
                reach.times += 1
                reach.early += not played.complete
                reach.visits = visits if played.complete else reach.visits


def _role(plan: Plan, role: str) -> str:
    return ALONE if plan.nodes == 1 else FOLLOWER if role == OTHER else role


def _try_of(plan: Plan, episode: Episode) -> str:
    action = episode.do[0] if episode.do[0] in ACTIONS else MEANWHILE
    return f"{_role(plan, episode.target)} {episode.trap or episode.stimulus} {action}"


class _Way(NamedTuple):
    """To a site."""

    share: float  # of the stimulus's episodes that reach it
    price: float
    stimulus: str
    at: str
    on: str
    visits: int


class _Drawing:
    def __init__(self, table: Table, plan: Plan) -> None:
        self._table, self._plan, self._random = table, plan, Random(f"{plan.seed}:episodes")
        target = provide(Options(plan.target, nodes=plan.nodes))
        # A single member that crashes just after it has removed its last peer may wait for that for ever.
        kinds = [kind for kind in parse_faults(plan.faults) if plan.nodes > 1 or not kind.spares]
        self._faults = [
            kind.name() for kind in kinds if not kind.refusal(target.capabilities, target.member_names)
        ]
        self._crashing = {kind.name() for kind in kinds if Effect.RESTART in (as_meant(kind).causes or ())}
        self._names = [*stimuli.steps(plan, target), *self._faults]
        self._actions = [name for name in ACTIONS if name == MEANWHILE or name in self._faults]
        self._known = {
            (name, at): table.stimuli.setdefault(f"{_role(plan, at)} {name}", Stimulus())
            for name in self._names
            for at in (LEADER, FOLLOWER)[: plan.nodes]
        }
        self._ways = self._find_ways()
        totals = {place: sum(way.share for way in ways) for place, ways in self._ways.items()}
        self._owned: defaultdict[str, float] = defaultdict(float)  # sites, each divided among its stimuli
        reached: defaultdict[tuple[str, str, str], list[float]] = defaultdict(list)  # their totals, in order
        for place in sorted(totals, key=totals.__getitem__):
            for way in self._ways[place]:
                self._owned[way.stimulus] += way.share / totals[place]
                reached[way.stimulus, way.at, way.on].append(totals[place])
        seen, self._weights = table.seen.get(plan.workload), {}
        for (role, site), ways in self._ways.items():
            best, total = max(ways, key=lambda way: way.share / way.price), totals[role, site]
            others = reached[best.stimulus, best.at, best.on]
            together = bisect(others, total * ALIKE) - bisect(others, total / ALIKE)
            weight = best.share**0.5 * min(1, DEAR / best.price) / (together + FEW)
            weight *= 1 if site.startswith(("lock:", "select:")) else OF_FILES
            self._weights[role, site] = weight * (UNSEEN if seen and site not in seen else 1)

    def _find_ways(self) -> dict[tuple[str, str], list[_Way]]:
        """By role and site."""
        ways = defaultdict(list)
        for (name, at), known in self._known.items():
            for on, sites in known.sites.items() if known.complete else ():
                if ROLES.index(on) >= self._plan.nodes:
                    continue
                cost, role = known.price, _role(self._plan, on)
                for site, reach in sites.items():
                    share = reach.times / (known.complete + reach.early + 0.5)
                    ways[role, site].append(_Way(share, cost, name, at, on, reach.visits))
        return ways

    def episode(self) -> Episode:
        random = self._random
        (name, at), least = min(
            self._known.items(), key=lambda item: (item[1].surveys * item[1].price, random.random())
        )
        if not self._plan.spec.features.controls_goroutines:
            episode = self._unaimed()
        elif not self._ways or random.random() < (SURVEYS if least.surveys else FIRST_SURVEYS):
            least.surveys += 1
            episode = Episode(name, at)
        else:
            episode = self._aimed()
        if episode.do:
            tried = _try_of(self._plan, episode)
            self._table.tries[tried] = self._table.tries.get(tried, 0) + 1
        missable = self._plan.nodes > 1 and episode.stimulus in {*self._faults} - self._crashing
        under_load = LOAD_IN_A_FAULT if missable else UNDER_LOAD
        restarts = [name for name in self._actions if name in RESTARTS]
        twice = restarts and random.random() < AUDITED_TWICE
        return replace(
            episode,
            then=random.choices(restarts, [ACTIONS[name] for name in restarts])[0] if twice else "",
            load=bool(episode.do) and (episode.do[0] == "pause" or random.random() < under_load),
            seed=random.randrange(1, 1000_000),
        )

    def _least_tried(self, weights: dict[tuple[str, str], float]) -> tuple[tuple[str, str], str]:
        tries = self._table.tries
        options = [(place, action) for place in weights for action in self._actions]
        due = [
            (weights[place] * ACTIONS[action] / (1 + tries.get(f"{place[0]} {place[1]} {action}", 0))) ** 2
            for place, action in options
        ]
        return self._random.choices(options, due)[0]

    def _unaimed(self) -> Episode:
        places = {(_role(self._plan, at), name): at for name, at in self._known}
        place, action = self._least_tried(dict.fromkeys(places, 1.0))
        return Episode(place[1], places[place], do=self._actions_of(action))

    def _aimed(self) -> Episode:
        place, action = self._least_tried(self._weights)
        [way] = self._random.choices(
            self._ways[place], [(way.share / way.price) ** 3 for way in self._ways[place]]
        )
        visit = self._random.choice((1, self._random.randint(1, way.visits), way.visits))
        on = way.on * (way.on != way.at)
        return Episode(way.stimulus, way.at, place[1], on, visit, self._actions_of(action))

    def _actions_of(self, action: str) -> tuple[str, ...]:
        """Cheap stimuli with many sites of their own come most. A restart would end the trap."""
        random = self._random
        names = [name for name in self._names if name not in self._crashing and name not in ACTIONS]
        prices = {
            name: known.price
            for (name, _), known in sorted(self._known.items(), key=lambda item: item[1].price)
        }
        weights = [(self._owned[name] + 0.1) / prices[name] * min(1, DEAR / prices[name]) for name in names]
        if action != MEANWHILE:
            return (action, *random.choices(names, weights, k=random.randrange(2) * (action not in RESTARTS)))
        others = random.choices(names, weights, k=random.randint(1, 4))
        return (*others, "kill") if "kill" in self._faults and random.random() < 0.2 else (*others,)

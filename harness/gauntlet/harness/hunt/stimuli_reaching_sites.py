"""Estimates from earlier runs which workload steps and faults make etcd execute which places in its code.

Such a step or fault is a *stimulus*, and such a place a *site*. Each estimate comes with its chance.

Rules:
1. A site may have been reached during a stimulus by chance, as a timer's site is. So the first sighting
   counts only as much as sightings of that site have repeated elsewhere.
2. A single member is a leader. Until a stimulus has been seen at the leader of a cluster, it is expected to
   reach there what it reaches at a single member.
3. Sites that only serve metrics are left out.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import Final, NamedTuple

from gauntlet.checkers.environment.effects import Effect
from gauntlet.harness.engine.planning import episode_validation
from gauntlet.harness.engine.planning.unsuitable_faults import faults_in_vain, lacks_by_plan
from gauntlet.harness.faults import parse_faults
from gauntlet.harness.faults.fault import MEMBERS, USERS
from gauntlet.harness.faults.planning.breakpoint_episode import FOLLOWER, LEADER, ROLES
from gauntlet.harness.hunt.episode_coverage_feedback import ALONE, Stimulus, Table, role_in
from gauntlet.harness.hunt.parse_code_locations import is_of_metrics
from gauntlet.harness.plan import Plan
from gauntlet.harness.settings.options import Options
from gauntlet.harness.targets.target_from_options import provide
from porcupine.subclasses import as_meant

REPEATS: Final = 0.7  # the chance that a sighting repeats, where nothing is known
TRUST: Final = 1.5  # episodes, for which that chance counts beside those of the stimulus itself
DEAR: Final = 3.0  # the price from which a stimulus is used less


class Place(NamedTuple):
    """A site in etcd's code, at a member with a given role.

    On a target without traps (breakpoints), `site` holds the name of a stimulus (a workload step or fault)
    instead.
    """

    role: str
    site: str


class Route(NamedTuple):
    """A way to make etcd execute a certain place in its code, with its chance of success and its cost.

    The workload step or fault `stimulus` is aimed at the member with the role `at`, such as the leader. The
    member with the role `on` then reaches the place `visits` times.
    """

    stimulus: str
    at: str
    on: str
    visits: int
    chance: float
    price: float

    @property
    def merit(self) -> float:
        return self.chance**2 / self.price


class Routes:
    def __init__(self, table: Table, plan: Plan) -> None:
        self._table, self._plan = table, plan
        target = provide(Options(plan.target, nodes=plan.nodes))
        reserved = _reserved_by_workloads(plan)
        in_vain = faults_in_vain(plan, lacks_by_plan(plan))
        kinds = [
            kind
            for kind in parse_faults(plan.faults)
            if not kind.refusal(target.capabilities, target.member_names) and kind.changes not in reserved
            if kind.name() not in in_vain
            # A single member that crashes just after it has removed its last peer may wait for that for ever.
            if plan.nodes > 1 or not kind.spares
        ]
        self.steps = episode_validation.steps(plan, target)
        self.faults = {kind.name(): set(as_meant(kind).causes or ()) for kind in kinds}
        """The effects that each usable fault can have, by the fault's name."""
        self.roles = (LEADER, FOLLOWER)[: plan.nodes]
        self.known = {(name, at): self._knowledge(name, at) for name in self.names for at in self.roles}
        self.to: dict[Place, list[Route]] = self._find()
        self.best = {place: max(routes, key=lambda route: route.merit) for place, routes in self.to.items()}
        self.owned: dict[str, dict[Place, float]] = {name: defaultdict(float) for name in self.names}
        """For each stimulus (a workload step or fault), the places in etcd's code that it reaches, each with
        the share of that place which is attributed to the stimulus.

        The share is small for a place that every stimulus reaches.
        """
        for place, routes in self.to.items():
            total = sum(route.chance for route in routes)
            for route in routes:
                self.owned[route.stimulus][place] += route.chance / total

    @property
    def names(self) -> list[str]:
        """The names of all stimuli that the run can use: workload steps and faults."""
        return [*self.steps, *self.faults]

    def restarts(self, name: str) -> bool:
        return Effect.RESTART in self.faults.get(name, ())

    def only_hinders(self, name: str) -> bool:
        """Returns whether `name` is a fault under which members keep running, not a workload step or a
        restart.
        """
        return name in self.faults and not self.restarts(name)

    def price(self, name: str) -> float:
        return max(self.known[name, at].price for at in self.roles)

    def _knowledge(self, name: str, at: str) -> Stimulus:
        own, alone = self._table.stimulus(self._plan, name, at), self._table.stimuli.get(f"{ALONE} {name}")
        return alone if at == LEADER and not own.complete and alone and alone.complete else own

    def _find(self) -> dict[Place, list[Route]]:
        repeats, found = _repeats(self._table), defaultdict(list)
        for (name, at), known in self.known.items():
            if not known.complete:
                continue
            for on, sites in known.sites.items():
                if ROLES.index(on) >= self._plan.nodes:
                    continue
                role, price = role_in(self._plan, on), known.price
                for site, reach in sites.items():
                    if not is_of_metrics(site):
                        expected = TRUST * repeats.get(site, REPEATS)
                        chance = (reach.times - 1 + expected) / (known.complete + reach.early - 1 + TRUST)
                        found[Place(role, site)].append(Route(name, at, on, reach.visits, chance, price))
        return dict(found)


def affordable(price: float) -> float:
    """Returns a weight factor of at most 1 that makes a costly workload step or fault less likely to be
    chosen.

    `price` is the relative cost of an experiment that uses it.
    """
    return min(1.0, DEAR / price)


def _reserved_by_workloads(plan: Plan) -> set[str]:
    """Returns the parts of the cluster's state (members, users) that only the run's workloads may change.

    A fault that changes them too would be refused.
    """
    workloads = plan.client_workloads()
    return {MEMBERS for kind in workloads if kind.spares} | {USERS for kind in workloads if kind.makes_users}


def _repeats(table: Table) -> dict[str, float]:
    """Returns, for each place in etcd's code, the chance that a workload step or fault which has made etcd
    execute it once does so again. `table` has the statistics of earlier runs.
    """
    pairs: Counter[str] = Counter()  # of complete episodes with one stimulus, the first of which reached it
    repeated: Counter[str] = Counter()
    for known in table.stimuli.values():
        if known.complete < 2:
            continue
        for sites in known.sites.values():
            for site, reach in sites.items():
                times = max(0, reach.times - reach.early)
                pairs[site] += times * (known.complete - 1)
                repeated[site] += times * (times - 1)
    return {site: min(1.0, (repeated[site] + REPEATS) / (pairs[site] + 1)) for site in pairs}

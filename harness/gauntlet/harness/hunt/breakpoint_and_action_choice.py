"""Chooses where in etcd's code to interrupt a member, and with which action, such as a kill or a pause.

The choice is for an episode: a short experiment in which a stimulus (a workload step or fault) makes a member
do something, a trap (a breakpoint) holds one goroutine, and the action hits at that point.

Rules:
1. Every pair of a place and an action is counted, and the pairs that were tried least are chosen most often.
2. Crashes are counted by the state that they leave. While one stimulus goes from a file operation or a send
   to the next, all crashes within one package are alike. The package stands for the goroutine that is held:
   the others go on, and may save what it has done so far.
3. Another stimulus is a likely action if it works on the same object as the trapped goroutine or as the
   episode's stimulus, because then it takes the same locks.
4. A fault that restarts the member would end the trap, so the only such actions are the plain crashes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from random import Random
from typing import Final

from gauntlet.harness.faults.planning.breakpoint_episode import FAIL, is_file_site
from gauntlet.harness.hunt.episode_coverage_feedback import Table
from gauntlet.harness.hunt.parse_code_locations import object_of, package_of
from gauntlet.harness.hunt.stimuli_reaching_sites import Place, Routes, affordable

STIMULUS: Final = "stimulus"  # the kind of all actions that are not listed by their name
KINDS: Final = {"kill": 1.0, "power": 1.0, "restart": 0.2, FAIL: 1.0, "pause": 0.4, STIMULUS: 1.6}
CRASHES: Final = ("kill", "power", "restart")
FAILING_DISK: Final = "failing-disk"  # file operations fail only where this fault is allowed
STIMULI_FOR_A_TRY: Final = 2  # pairs that count as one try of that kind, since a place has many
COUNTS: Final = (1, 1, 1, 2, 2, 3)  # of stimuli in a row
FINAL_KILL: Final = 0.2  # the share of those rows that end with a crash
UNRELATED: Final = 0.3  # the weight of all stimuli together, beside 1 for each relation of rule 3


class Actions:
    def __init__(self, table: Table, routes: Routes, random: Random) -> None:
        self._table, self._routes, self._random = table, routes, random
        self._stimuli = [name for name in routes.names if not routes.restarts(name) and name not in KINDS]
        faults = [kind for kind in KINDS if kind in routes.faults]
        self.kinds = {kind: KINDS[kind] * affordable(routes.price(kind)) for kind in faults}
        """The weight with which each kind of action is drawn, for the kinds that this run can use at any
        place in etcd's code.
        """
        self.kinds[STIMULUS] = KINDS[STIMULUS]
        self._objects = _shares_by_object(routes)
        self._tried: defaultdict[tuple[object, str], float] = defaultdict(float)
        for pair, tries in table.tries.items():
            role, site, action = pair.split(" ", 2)
            self.count(Place(role, site), action, tries)

    def count(self, place: Place, action: str, tries: float = 1.0) -> None:
        """Records that `action`, such as a kill, was tried `tries` more times at this place in etcd's code.

        Rarely tried pairs are drawn more often. These counts mirror the bug search's saved statistics.
        """
        if action in KINDS:
            self._tried[self._counted_as(place, action), action] += tries
        else:
            self._tried[place, STIMULUS] += tries / STIMULI_FOR_A_TRY

    def least_tried(self, weights: Mapping[Place, float]) -> tuple[Place, str]:
        """Draws a place in etcd's code at which to interrupt a member, and the kind of interruption, such as
        a kill.

        It prefers places with a high weight, and the pairs that were tried least.
        """
        due = {
            (place, kind): (weight * share / (1 + self._tried[self._counted_as(place, kind), kind])) ** 2
            for place, weight in weights.items()
            for kind, share in self._kinds_at(place).items()
        }
        return self._random.choices(list(due), list(due.values()))[0]

    def of_kind(self, kind: str, place: Place, stimulus: str) -> tuple[str, ...]:
        """Draws the names of the actions with which to interrupt a member that is held at `place` in etcd's
        code.

        `stimulus` is the workload step or fault that brings the member there. A `kind` such as "kill" is
        itself the action. The kind "stimulus" gives a few steps or faults, likely ones that take the same
        locks, and sometimes a final kill. A "pause" may be followed by one such step or fault.
        """
        random = self._random
        if kind == STIMULUS:
            row = self._related(place, stimulus, random.choice(COUNTS))
            return (*row, "kill") if "kill" in self.kinds and random.random() < FINAL_KILL else row
        if kind == "pause":
            return (kind, *self._related(place, stimulus, random.randrange(2)))
        return (kind,)

    def _kinds_at(self, place: Place) -> dict[str, float]:
        may_fail = is_file_site(place.site) and FAILING_DISK in self._routes.faults
        return self.kinds | {FAIL: KINDS[FAIL]} if may_fail else self.kinds

    def _counted_as(self, place: Place, kind: str) -> object:
        """Returns the key for counting how often an action of this kind, such as a kill, was tried at this
        place in etcd's code.

        Places at which a crash would leave the same state share a key, so that equivalent crashes are not
        repeated.
        """
        route, last_trace = self._routes.best.get(place), self._table.after.get(place.site)
        if kind not in CRASHES or route is None or last_trace is None:
            return place
        return place.role, route.stimulus, last_trace, package_of(place.site)

    def _related(self, place: Place, stimulus: str, count: int) -> tuple[str, ...]:
        relation = dict.fromkeys(self._stimuli, UNRELATED / len(self._stimuli))
        touched = {name: shares[stimulus] for name, shares in self._objects.items() if stimulus in shares}
        total = sum(touched.values())
        touched = {name: share / total for name, share in touched.items()}
        if place in self._routes.to:
            touched[object_of(place.site)] = touched.get(object_of(place.site), 0) + 1
        for name, weight in touched.items():
            shares = {action: share for action, share in self._objects[name].items() if action in relation}
            total = sum(shares.values())
            for action, share in shares.items():
                relation[action] += weight * share / total
        due = [
            relation[action]
            * affordable(self._routes.price(action))
            / (1 + self._table.tries.get(f"{place.role} {place.site} {action}", 0)) ** 2
            for action in self._stimuli
        ]
        return tuple(self._random.choices(self._stimuli, due, k=count))


def _shares_by_object(routes: Routes) -> dict[str, dict[str, float]]:
    """Returns how much each workload step or fault uses each Go type in etcd's code, such as `mvcc.store`.

    The result is {type: {step or fault: its share of the code locations in the type's methods}}. Steps that
    use the same type take the same locks, and so are worth running against each other.
    """
    objects: defaultdict[str, dict[str, float]] = defaultdict(lambda: defaultdict(float))
    for stimulus, places in routes.owned.items():
        for place, share in places.items():
            objects[object_of(place.site)][stimulus] += share
    return dict(objects)

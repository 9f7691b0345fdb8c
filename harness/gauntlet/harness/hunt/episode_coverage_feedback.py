"""Statistics on where in etcd's code a bug search has interrupted members, and how (episodes.json).

Each experiment (an episode) tries an action, such as a kill, at a code location (a site). The statistics also
say which sites were reached. A try is counted when it is drawn, so that concurrent runs make different tries.
It is subtracted again if the action did not take place.
"""

from __future__ import annotations

from typing import Final

from gauntlet.harness.faults.planning.breakpoint_episode import FOLLOWER, OTHER, Episode
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.parse_code_locations import leaves_a_trace
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.schema import Played
from msgspec import Struct

ALONE: Final = "alone"  # the role of a single member
MISSED: Final = 0.5  # of a try: what remains of it when its trap was not reached


class Reach(Struct, array_like=True):
    """Counts how often one stimulus (a workload step or fault) has reached one site in etcd's code."""

    times: int = 0  # episodes that reached it
    early: int = 0  # episodes that say something of the site, although they were not complete
    visits: int = 1  # in the last complete episode that reached it


class Stimulus(Struct):
    """The cost of one stimulus (a workload step or fault) at one member role, and the code sites it
    reaches.
    """

    surveys: int = 0
    complete: int = 0  # episodes in which it ran to its end before any action
    cost: float = 0.0  # of those, together
    sites: dict[str, dict[str, Reach]] = {}  # by the role of the member that reached them

    @property
    def price(self) -> float:
        """The relative CPU cost of one short experiment (an episode) that runs this workload step or fault.

        The rest of the experiment counts as 1, and the average cost of the step or fault is added to that.
        """
        return 1 + self.cost / max(self.complete, 1)


class Tally(Struct):
    """Counts the runs that had one stimulus (a workload step or fault), and how many of them reached each
    coverage block or code site near a patch.
    """

    runs: int = 0
    reached: dict[str, int] = {}


class Table(Struct):
    stimuli: dict[str, Stimulus] = {}  # by `ROLE NAME`
    tries: dict[str, float] = {}  # by `ROLE SITE ACTION`; without a trap the stimulus stands for the site
    seen: dict[str, set[str]] = {}  # the sites that the runs of each workload have reached
    aimed: int = 0  # episodes whose actions have hit a goroutine in its trap
    after: dict[str, str] = {}  # by site: the last file operation or send before it, when it was first seen
    tallies: dict[str, Tally] = {}  # by a stimulus that the runs had (stimuli_reaching_patch.py)

    def stimulus(self, plan: Plan, name: str, at: str) -> Stimulus:
        return self.stimuli.setdefault(f"{role_in(plan, at)} {name}", Stimulus())

    def count_tries(self, plan: Plan, episode: Episode, amount: float = 1.0) -> None:
        place = f"{role_in(plan, episode.target)} {episode.trap or episode.stimulus}"
        for action in episode.do:
            self.tries[f"{place} {action}"] = max(0.0, self.tries.get(f"{place} {action}", 0) + amount)

    def learn(self, outcome: Outcome) -> None:
        plan = outcome.plan
        for played in outcome.episodes:
            self._learn(plan, played, Episode.parse(played.episode))
        for number, episode in enumerate(map(Episode.parse, plan.episodes)):
            if number >= len(outcome.episodes):
                self.count_tries(plan, episode, -1)
            elif not outcome.episodes[number].acted:
                self.count_tries(plan, episode, MISSED - 1)

    def _learn(self, plan: Plan, played: Played, episode: Episode) -> None:
        known = self.stimulus(plan, episode.stimulus, episode.at)
        if played.sprung and played.acted:
            self.aimed += 1
        if episode.load:  # then the other clients reach sites too
            if reach := known.sites.get(episode.target, {}).get(episode.trap):
                reach.early += 1
                if played.sprung:
                    reach.times += 1
            return
        if played.complete and played.cost:
            known.complete += 1
            known.cost += played.cost
        for role, visited in played.visits.items():
            self.seen.setdefault(plan.workload, set()).update(visited)
            self._learn_order(list(visited))
            sites = known.sites.setdefault(role, {})
            for site, visits in visited.items():
                reach = sites.setdefault(site, Reach())
                reach.times += 1
                if played.complete:
                    reach.visits = visits
                else:
                    reach.early += 1

    def _learn_order(self, sites: list[str]) -> None:
        """Records, for each new location in etcd's code, the last file operation or send to a peer before it.

        Only those outlast a crash, so this shows at which locations crashes are equivalent. `sites` are the
        locations, in the order of their first visits.
        """
        last_trace = ""
        for site in sites:
            if leaves_a_trace(site):
                last_trace = site
            self.after.setdefault(site, last_trace)


def role_in(plan: Plan, role: str) -> str:
    """Returns the name under which a member's role, such as leader, is counted in a bug search's statistics.

    All followers share the name `FOLLOWER`, and the only member of a cluster is `ALONE`.
    """
    if plan.nodes == 1:
        return ALONE
    return FOLLOWER if role == OTHER else role

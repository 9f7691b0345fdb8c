"""The outcomes of episodes on an etcd that is only a table of sites, for tests of what a hunt draws."""

from collections.abc import Mapping, Sequence

from gauntlet.harness.faults.planning.breakpoint_episode import ROLES, Episode
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.plan import Plan
from gauntlet.harness.records.schema import Played

TARGET = "simulated:etcd:3.7.4"
MAIN_LOOP = "select:raft.node.run+1"


def played(plan: Plan, sites: Mapping[str, Sequence[str]]) -> Outcome:
    """Each stimulus leads every member through its main loop, and then through these sites, in order."""

    def play(text: str) -> Played:
        episode = Episode.parse(text)
        reached = dict.fromkeys([MAIN_LOOP, *sites.get(episode.stimulus, ())], 1)
        sprung = episode.trap in reached
        acted = sprung if episode.trap else bool(episode.do)
        visits = dict.fromkeys(ROLES[: min(plan.nodes, 2)], reached)
        return Played(text, 0, "m1", True, sprung, acted, not acted, 0.5, visits)

    return Outcome(plan, episodes=tuple(map(play, plan.episodes)))

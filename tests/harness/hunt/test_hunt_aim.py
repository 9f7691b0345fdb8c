"""Which episodes a hunt draws, on a pretended etcd."""

from collections import Counter
from contextlib import closing

import pytest
from gauntlet.harness.engine import stimuli
from gauntlet.harness.engine.prepare import prepare
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults.episode import Episode
from gauntlet.harness.hunt.aim import Table
from gauntlet.harness.hunt.attempt import Outcome
from gauntlet.harness.hunt.directory import TABLE, HuntDirectory
from gauntlet.harness.hunt.draw import for_episodes, has_episodes
from gauntlet.harness.records.schema import Played

TARGET = "simulated:etcd:3.7.4"
GIVEN = {"nodes": 1, "workload": "lease", "faults": "kill,power,pause"}
OWN = {"lease.revoke": ["lock:lease.Revoke+1"], "kill": [f"lock:etcd.Start+{line}" for line in range(100)]}


def played(plan):
    def one(text):
        episode = Episode.parse(text)
        reached = dict.fromkeys(["select:raft.run+1", *OWN.get(episode.stimulus, ())], 1)
        sprung = episode.trap in reached
        return Played(text, 0, "m1", True, sprung, sprung, not sprung, 0.5, {"leader": reached})

    return Outcome(plan, episodes=tuple(map(one, plan.episodes)))


def test_it_surveys_every_stimulus_and_then_aims_at_what_it_has_tried_least(tmp_path):
    table, episodes = Table(), []
    for seed in range(60):
        plan = table.with_episodes(for_episodes(seed, TARGET, GIVEN, []))
        table.learn(played(plan))
        episodes += map(Episode.parse, plan.episodes)
    names = {*stimuli.steps(plan, prepare(plan, tmp_path).target), "kill", "power", "pause"}
    assert {episode.stimulus for episode in episodes if not episode.trap} == names
    assert {name for episode in episodes for name in episode.named} == names
    aimed = [episode for episode in episodes if episode.trap]
    assert table.aimed == len(aimed) > 400
    assert {episode.stimulus for episode in aimed if "Revoke" in episode.trap} == {"lease.revoke"}
    tries = Counter(episode.trap for episode in aimed)
    assert len(tries) > 90
    assert tries["lock:lease.Revoke+1"] > 3 * sum(tries[site] for site in OWN["kill"]) / 100


def test_the_table_stays_in_the_hunts_directory(tmp_path):
    asked = {"given": {"target": TARGET, "first": 1}, "seconds": 1, "settings": []}
    with closing(HuntDirectory.create(tmp_path, asked)) as directory:
        for seed in range(5):
            directory.note(played(directory.table.with_episodes(for_episodes(seed, TARGET, GIVEN, []))))
    with closing(HuntDirectory(tmp_path)) as again:
        assert again.table == directory.table != Table()
    (tmp_path / TABLE).write_text('{"tries": []}')
    with pytest.raises(HarnessError, match=r"episodes\.json is damaged"):
        HuntDirectory(tmp_path)


@pytest.mark.parametrize("target", [TARGET, "simulated", "reference", "endpoints:127.0.0.1:1"])
@pytest.mark.parametrize("seeds", [6, pytest.param(20, marks=pytest.mark.nightly)])
def test_what_is_drawn_can_be_played(target, tmp_path, seeds):
    table = Table()
    for seed in range(seeds):
        plan = table.with_episodes(for_episodes(seed, target, {}, []))
        assert prepare(plan, tmp_path).plan.episodes
        assert target == TARGET or not any("trap=" in episode for episode in plan.episodes)


@pytest.mark.parametrize(
    ("target", "given", "runs"), [(TARGET, {}, 110), ("reference", {}, 30), (TARGET, {"duration": 5.0}, 0)]
)
def test_the_share_of_runs_with_episodes(target, given, runs):
    assert sum(has_episodes(seed, target, given) for seed in range(120)) == runs

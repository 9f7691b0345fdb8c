"""Which episodes a hunt draws, on a pretended etcd."""

from collections import Counter
from contextlib import closing

import pytest
from gauntlet.harness.engine.planning import episode_validation
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.errors import HarnessError
from gauntlet.harness.faults.planning.breakpoint_episode import FAIL, Episode
from gauntlet.harness.hunt.breakpoint_and_action_choice import CRASHES
from gauntlet.harness.hunt.directory import TABLE, HuntDirectory
from gauntlet.harness.hunt.draw import for_episodes, has_episodes
from gauntlet.harness.hunt.episode_choice import Aim
from gauntlet.harness.hunt.episode_coverage_feedback import Table
from support.pretended_etcd import MAIN_LOOP, TARGET, played

GIVEN = {"nodes": 1, "workload": "lease", "faults": "kill,power,pause"}
OWN = {"lease.revoke": ["lock:lease.Revoke+1"], "kill": [f"lock:etcd.Start+{line}" for line in range(100)]}


def plan_of(table, seed, given=GIVEN):
    return Aim(table, for_episodes(seed, TARGET, given, [])).with_episodes()


def hunt(sites, given=GIVEN, runs=20):
    table, episodes = Table(), []
    for seed in range(runs):
        plan = plan_of(table, seed, given)
        table.learn(played(plan, sites))
        episodes += map(Episode.parse, plan.episodes)
    return table, episodes


def test_it_surveys_every_stimulus_and_then_aims_at_what_it_has_tried_least(tmp_path):
    table, episodes = hunt(OWN, runs=30)
    plan = plan_of(Table(), 0)
    names = {*episode_validation.steps(plan, prepare(plan, tmp_path).target), "kill", "power", "pause"}
    assert {episode.stimulus for episode in episodes if not episode.trap} == names
    assert {name for episode in episodes for name in episode.named} == names
    aimed = [episode for episode in episodes if episode.trap]
    assert table.aimed == len(aimed) > 400
    assert {episode.stimulus for episode in aimed if "Revoke" in episode.trap} == {"lease.revoke"}
    tries = Counter(episode.trap for episode in aimed)
    assert len(tries) > 80
    assert tries["lock:lease.Revoke+1"] > 3 * sum(tries[site] for site in OWN["kill"]) / 100


def test_each_pair_is_counted_and_actions_on_the_same_object_come_most():
    site = "lock:lease.lessor.Revoke+1"
    sites = {"lease.revoke": [site], "lease.renew": ["lock:lease.lessor.Renew+1"]}
    sites |= {"sizes.read": ["lock:mvcc.store.Read+1"]}
    table, episodes = hunt(sites)
    actions = Counter(action for episode in episodes if episode.trap == site for action in episode.do)
    assert {pair: tries for pair, tries in table.tries.items() if site in pair} == {
        f"alone {site} {action}": tries for action, tries in actions.items()
    }
    assert actions["lease.renew"] > 2 * actions["sizes.read"]
    assert len(actions) > 10


def test_crashes_that_leave_the_same_state_are_counted_together():
    locks = [f"lock:mvcc.store.Write+{line}" for line in range(20)]
    syncs = [f"sync:wal.WAL.cut+{line}" for line in range(20)]
    _, episodes = hunt({"sizes.put": [*syncs, "sync:wal.WAL.sync+1", *locks]})

    def share_of_crashes(sites):
        first_actions = [episode.do[0] for episode in episodes if episode.trap in sites]
        return sum(action in CRASHES for action in first_actions) / len(first_actions)

    assert share_of_crashes(locks) < share_of_crashes(syncs) / 2


@pytest.mark.parametrize(("faults", "fails"), [("kill,failing-disk", True), ("kill", False)])
def test_file_operations_fail_where_disks_may(faults, fails):
    sites = {"sizes.put": ["lock:wal.WAL.Save+1", "sync:wal.WAL.sync+1"]}
    _, episodes = hunt(sites, GIVEN | {"faults": faults}, runs=5)
    failing = {episode.trap for episode in episodes if FAIL in episode.do}
    assert failing == ({"sync:wal.WAL.sync+1"} if fails else set())


@pytest.mark.parametrize(("workload", "fault"), [("auth", "switch-auth"), ("membership", "grow")])
def test_no_fault_is_drawn_that_the_workload_would_refuse(workload, fault):
    def is_drawn(workload):
        _, episodes = hunt({}, {"nodes": 3, "workload": workload, "faults": f"kill,{fault}"}, runs=4)
        return any(fault in episode.named for episode in episodes)

    assert is_drawn("kv")
    assert not is_drawn(workload)


def test_sites_of_metrics_get_no_trap():
    gauges = [
        "lock:mvcc.init.func2+1",
        "lock:mvcc.glob..func1+1",
        "lock:mvcc.store.setupMetricsReporter.func4+1",
    ]
    _, episodes = hunt({"sizes.put": [*gauges, "lock:lease.lessor.initAndRecover+3"]}, runs=5)
    assert {episode.trap for episode in episodes} == {"", MAIN_LOOP, "lock:lease.lessor.initAndRecover+3"}


def test_a_site_that_came_by_chance_is_soon_given_up():
    table, timer, missed = Table(), "lock:lease.lessor.expire+1", 0
    for seed in range(10):
        plan = plan_of(table, seed)
        first_stimulus = Episode.parse(plan.episodes[0]).stimulus
        table.learn(played(plan, OWN | ({first_stimulus: [timer]} if seed == 0 else {})))
        missed += sum(timer in episode for episode in plan.episodes if seed > 4)
    assert timer in table.seen["lease"]
    assert missed <= 1


def test_a_cluster_begins_with_what_a_single_member_has_shown():
    table, _ = hunt(OWN, runs=8)
    assert any("trap=" in episode for episode in plan_of(table, 9, GIVEN | {"nodes": 3}).episodes)


def test_the_table_stays_in_the_hunts_directory(tmp_path):
    asked = {"given": {"target": TARGET, "first": 1}, "seconds": 1, "settings": []}
    with closing(HuntDirectory.create(tmp_path, asked)) as directory:
        for seed in range(5):
            directory.note(played(plan_of(directory.table, seed), OWN))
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
        plan = Aim(table, for_episodes(seed, target, {}, [])).with_episodes()
        assert prepare(plan, tmp_path).plan.episodes
        assert target == TARGET or not any("trap=" in episode for episode in plan.episodes)


@pytest.mark.parametrize(
    ("target", "given", "runs"), [(TARGET, {}, 110), ("reference", {}, 30), (TARGET, {"duration": 5.0}, 0)]
)
def test_the_share_of_runs_with_episodes(target, given, runs):
    assert sum(has_episodes(seed, target, given) for seed in range(120)) == runs

"""How a patch steers the episodes of a hunt, on a pretended etcd."""

import itertools
from collections import Counter
from contextlib import closing
from dataclasses import replace

import pytest
from gauntlet.harness.cli.commands import hunt as command
from gauntlet.harness.engine.planning.prepare import prepare
from gauntlet.harness.faults.planning.breakpoint_episode import Episode
from gauntlet.harness.hunt.directory import HuntDirectory
from gauntlet.harness.hunt.session import _plans
from gauntlet.harness.targets.instrumented_etcd.call_graph import Function
from gauntlet.harness.targets.instrumented_etcd.changed_code import Distance, Patch
from support.pretended_etcd import TARGET, played

FILE, FLAG = "server/lease/lessor.go", "--compaction-batch-limit=1"
PATCH = Patch(
    {FILE: {12: "return nil"}},
    "f" * 40,
    [Function("lease.lessor.Revoke", FILE, 10, 20, frozenset(), frozenset())],
    {"lease.lessor.Revoke": Distance.CHANGED, "lease.lessor.Grant": Distance.SAME_FILE},
)
FAR = {"sizes.put": [f"lock:mvcc.store.Write+{line}" for line in range(30)]}
FEW_FAULTS = {"faults": "kill,power,snapshot-recovery"}


def hunt(path, runs, given, sites=FAR, reaches=lambda _plan: True, patch=PATCH):
    """Returns the plans of one sitting. `reaches` says whether a plan's run executes the changed line."""
    asked = {"given": {"target": TARGET, "first": 1, **given}, "seconds": 1, "episodes": True}
    asked["settings"] = [[FLAG], ["--pre-vote=false"]]
    is_new = not (path / "hunt.json").exists()
    with closing(HuntDirectory.create(path, asked) if is_new else HuntDirectory(path)) as directory:
        directory.steer_by(patch)
        done = {outcome.plan.seed for outcome in directory.outcomes}
        plans = []
        for plan in itertools.islice(_plans(asked, done, directory.table, directory.steering), runs):
            profile = f"mode: set\ngo.etcd.io/etcd/server/v3/lease/lessor.go:11.2,13.3 2 {reaches(plan):d}\n"
            outcome = replace(played(plan, sites), coverage=profile)
            directory.add_coverage(outcome)
            directory.note(outcome)
            plans.append(plan)
    return plans


def episodes_of(plans):
    return [Episode.parse(text) for plan in plans for text in plan.episodes]


def test_the_changed_function_gets_the_traps_and_a_recovery_follows(tmp_path):
    site = "lock:lease.lessor.Revoke.func1+1"
    given = {"nodes": 3, "workload": "lease", **FEW_FAULTS}
    plans = hunt(tmp_path / "hunt", 24, given, FAR | {"lease.revoke": [site]})[12:]
    episodes = episodes_of(plans)
    assert Counter(episode.trap for episode in episodes if episode.trap).most_common(1)[0][0] == site
    undisturbed = [episode for episode in episodes if episode.stimulus == "lease.revoke" and not episode.do]
    assert {episode.then for episode in undisturbed} >= {"kill", "power", "snapshot-recovery"}
    assert any(
        episode.stimulus == "snapshot-recovery" and "lease.revoke" in episode.do for episode in episodes
    )
    assert sum(episode.trap in FAR["sizes.put"] for episode in episodes) > 10  # in runs that are not steered
    assert all(prepare(plan, tmp_path).plan.episodes == plan.episodes for plan in plans[:3])


def test_a_function_without_a_site_is_approached_by_the_sites_of_its_file(tmp_path):
    sites = FAR | {"lease.grant": ["lock:lease.lessor.Grant+1"]}
    plans = hunt(tmp_path, 12, {"nodes": 1, "workload": "lease", **FEW_FAULTS}, sites)[6:]
    assert Counter(episode.stimulus for episode in episodes_of(plans)).most_common(1)[0][0] == "lease.grant"


def test_the_first_run_begins_with_what_the_patch_names(tmp_path):
    plans = [hunt(tmp_path / str(seed), 1, {"first": seed, "workload": "lease"})[0] for seed in range(1, 9)]
    assert sum("revoke" in episode.stimulus for plan in plans for episode in episodes_of([plan])[:1]) >= 5


def test_a_patch_changes_nothing_but_the_episodes(tmp_path):
    steered, plain = (
        [replace(plan, episodes=()) for plan in hunt(tmp_path / name, 6, FEW_FAULTS, patch=patch)]
        for name, patch in (("steered", PATCH), ("plain", Patch({})))
    )
    assert steered == plain


def test_what_the_runs_have_shown_is_there_for_the_next_sitting(tmp_path):
    def reaches(plan):
        return any("lease.revoke" in episode.named for episode in episodes_of([plan]))

    hunt(tmp_path, 1, {"nodes": 1, "workload": "lease", **FEW_FAULTS}, reaches=reaches)
    hunt(tmp_path, 4, {"nodes": 1, "workload": "kv", **FEW_FAULTS}, reaches=reaches)
    with closing(HuntDirectory(tmp_path)) as directory:
        directory.steer_by(PATCH)
        assert directory.steering.lift("lease.revoke") > 0.5
        assert directory.steering.lift("kv.put") == 0


@pytest.mark.parametrize(("since", "ref"), [(None, PATCH.base), ("other", "other")])
def test_a_resumed_hunt_compares_with_the_same_commit_unless_it_is_given_another(
    tmp_path, monkeypatch, since, ref
):
    (tmp_path / "etcd/server").mkdir(parents=True)
    (tmp_path / "etcd/server/go.mod").touch()
    hunt(tmp_path / "hunt", 0, {"target": f"simulated:etcd:{tmp_path}/etcd"})
    monkeypatch.setattr(Patch, "since", lambda *arguments: arguments)
    assert command._patch(since, None, tmp_path / "hunt") == (tmp_path / "etcd", ref)

"""Episodes with traps, on real etcd in the simulator."""

import asyncio
import json
import sys
from dataclasses import replace

import pytest
from distributed import LocalCluster
from gauntlet.harness.cli.root import call
from gauntlet.harness.hunt.attempt import attempt
from gauntlet.harness.hunt.bug_report import write_report
from gauntlet.harness.hunt.dask_workers import Machines
from gauntlet.harness.hunt.findings import Finding
from gauntlet.harness.plan import SIMULATED
from gauntlet.harness.records.rundir import RunDirectory
from gauntlet.harness.targets import TargetOptions, create_target
from porcupine.search import Verdict

pytestmark = [
    pytest.mark.integration,
    pytest.mark.needs("go"),
    pytest.mark.skipif(sys.platform != "linux", reason="needs Linux"),
    pytest.mark.xdist_group("real etcd"),
]
TARGET = "simulated:etcd:3.7.4"


def plan_of(*episodes, **changes):
    values = {"target": TARGET, "workload": "sizes", "faults": "none", "clients": 3, "episodes": episodes}
    return SIMULATED.changed(values | changes)


def site_in(outcome, role, begin):
    return next(site for site in outcome.episodes[0].visits[role] if site.startswith(begin))


def test_a_trap_holds_a_site_that_the_stimulus_has_reached(tmp_path):
    survey = attempt(plan_of("sizes.defragment", nodes=1), tmp_path / "survey")
    assert {site.partition(":")[0] for site in survey.episodes[0].visits["leader"]} >= {
        "lock",
        "select",
        "sync",
    }
    site = site_in(survey, "leader", "rename:backend.backend.defrag+")
    hit = attempt(plan_of(f"sizes.defragment,trap={site},do=power", nodes=1), tmp_path / "hit")
    assert hit.verdict is Verdict.VALID, hit
    trap, power = sorted(RunDirectory(hit.directory).faults(), key=lambda fault: fault["id"])
    assert "backend.backend.defrag server/storage/backend/backend.go:" in trap["evidence"]["proof"]
    assert trap["end_ns"] == power["start_ns"]
    missed = attempt(plan_of(f"sizes.put,trap={site},do=power", nodes=1), tmp_path / "missed")
    assert (missed.verdict, missed.faults) == (Verdict.UNKNOWN, ())
    assert f"faults: m1 did not reach {site}" in missed.reasons


@pytest.mark.filterwarnings("default")  # of what dask itself does
def test_the_lost_rename_is_named_and_replays_from_a_dask_worker(tmp_path):
    survey = attempt(plan_of("snapshot-recovery,at=follower"), tmp_path / "survey")
    site = site_in(survey, "follower", "lock:mvcc.watchableStore.Restore+")
    plans = (
        plan_of(f"snapshot-recovery,at=follower,trap={site},do=sizes.read,then=power", seed=seed, strict=True)
        for seed in range(1, 30)
    )
    outcomes = (attempt(plan, tmp_path / str(plan.seed)) for plan in plans)
    here = next(outcome for outcome in outcomes if outcome.symptoms)
    assert [*map(str, here.symptoms)] == ["lost rename of a snapshot"]
    assert here.episodes[0].sprung
    lenient = attempt(here.plan.changed({"strict": False}), tmp_path / "lenient")
    assert (lenient.verdict, lenient.symptoms) == (Verdict.VALID, ())

    async def there(address):
        async with Machines(address) as machines:
            return await machines.run(here.plan, tmp_path / "dask")

    options = {"n_workers": 1, "threads_per_worker": 1, "processes": False, "dashboard_address": None}
    with LocalCluster(protocol="tcp", **options) as cluster:
        outcome = asyncio.run(there(cluster.scheduler_address))
    assert (outcome.digest, outcome.episodes) == (here.digest, here.episodes)
    for name in ("history.jsonl", "faults.jsonl", "members/m1.log", "members/m2.log", "members/m3.log"):
        assert (outcome.directory / name).read_bytes() == (here.directory / name).read_bytes()
    write_report(Finding(here.symptoms[0], here), tmp_path)
    page = (tmp_path / "report.md").read_text()
    assert f"**The member:** {here.episodes[0].member} loses revisions" in page
    for words in (
        ".snap.db to db",
        "/blob/v3.7.4/server/storage/mvcc/watchable_store.go#L",
    ):
        assert words in page
    assert "stock etcd" not in page, "which has no traps"


def test_an_action_does_not_mend_the_disk_that_the_stimulus_has_damaged(tmp_path):
    site = site_in(attempt(plan_of("kill"), tmp_path / "survey"), "leader", "open:backend.newBackend+")
    outcome = attempt(plan_of(f"bit-flip,trap={site},do=stalled-disk"), tmp_path / "run")
    [action] = (
        fault for fault in RunDirectory(outcome.directory).faults() if fault["name"] == "stalled-disk"
    )
    assert "held by another fault" in action["evidence"]["refused"]


def test_members_get_every_flag_and_their_connections_keep_alive(tmp_path):
    async def main():
        async with create_target(TARGET, TargetOptions(tmp_path, seed=1)) as target:
            member = target.members["m1"]
            assert member.flags[:-1] == target.cluster.own_flags["m1"]
            return {(end.keep_alive.on, end.keep_alive.idle) for end in member.simulated.machine.connections}

    probes = asyncio.run(main())
    assert (1, 30) in probes
    assert probes <= {(1, 15), (1, 30)}


@pytest.mark.nightly
def test_bisect_names_the_release_that_fixed_a_lost_write(tmp_path, capsys):
    """etcd's 13766."""
    episode = "sizes.put,at=follower,trap=lock:mvcc.store.Write+3,on=leader,do=kill"
    plan = plan_of(episode, target="simulated:etcd:3.5.2", flags=["--backend-batch-interval=10ms"])
    outcomes = (attempt(replace(plan, seed=seed), tmp_path / str(seed)) for seed in range(1, 30))
    run = next(outcome for outcome in outcomes if "damage" in str(outcome.symptoms)).directory
    assert call(["bisect", str(run), "--releases", "3.5.2..3.5.3", "--json"]) == 0
    assert json.loads(capsys.readouterr().out)["fixed"] == ["3.5.3"]

"""Healthy stores are valid beside other clients, and broken ones are not."""

import asyncio
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from gauntlet.harness.plan import Plan
from gauntlet.harness.testing import ClusterUnderTest, Settings, run_once
from gauntlet.harness.tools.cancel_safe_asyncio import ended
from support import tiers
from support.bystander import PASSWORD, Bystander, leaks, real_etcd

AUTOMATIC = ("--auto-compaction-retention=1s",)
SETTINGS = {"automatic": {"flags": AUTOMATIC}, "compactor": {"compacts": True}, "limited": {"auth": True}}
ONE_RULE = Path(__file__).parents[2] / "mutants" / "one_rule.py"
SEEDS = range(1, 1 + tiers.count(1, 5))
MUTANTS = {
    "stale-reads": ("reference", "stale-reads", "register", "etcd"),
    "lost-apply": ("reference", "lost-apply", "mixed", "etcd"),
    "lost event": (f"command:{sys.executable} {ONE_RULE} event_lost {{flags}}", "", "mixed", "watch"),
}


@contextmanager
def in_setting(name, spec, folder, monkeypatch, **options):
    if name == "limited":
        monkeypatch.setenv("ETCDCTL_USER", f"limited:{PASSWORD}")
    with Bystander(spec, folder / "etcd", nodes=3, **SETTINGS[name], **options) as used:
        yield used
    assert leaks(folder / "runs") == []


def checks(result):
    return {each["name"]: each for each in result.results["checks"]}


@pytest.mark.nightly
@pytest.mark.parametrize("setting", SETTINGS)
def test_healthy_etcd_is_valid(setting, tmp_path, monkeypatch):
    with in_setting(setting, real_etcd(), tmp_path, monkeypatch) as used:
        for seed in SEEDS:
            result = run_once(Settings(Plan(target=used.target, seed=seed, duration=8.0)), tmp_path / "runs")
            result.check()
            assert "3 of 3 members examined" in checks(result)["hashes"]["summary"]
        used.assert_unharmed(compacted=setting == "automatic")


@pytest.mark.nightly
@pytest.mark.parametrize("seed", SEEDS)
def test_our_own_etcd_may_compact_itself(seed, tmp_path):
    plan = Plan(
        target=real_etcd(), flags=AUTOMATIC, faults="kill,isolate", seed=seed, duration=8.0, rate=400.0
    )
    run_once(Settings(plan), tmp_path).check()


@pytest.mark.nightly
@pytest.mark.parametrize("setting", SETTINGS)
@pytest.mark.parametrize("name", MUTANTS)
def test_a_broken_store_is_invalid(name, setting, tmp_path, monkeypatch):
    spec, mutant, workload, check = MUTANTS[name]
    with in_setting(
        setting, spec, tmp_path, monkeypatch, mutant=mutant, proxied=name == "stale-reads"
    ) as used:
        if name == "stale-reads":  # they show when a member lags, and a run cannot make an external one lag
            used.delay_peers()
        for number in tiers.tries(3):
            plan = Plan(target=used.target, workload=workload, faults="none", duration=6.0, seed=1 + number)
            result = run_once(Settings(plan), tmp_path / "runs")
            if checks(result)[check]["verdict"] == "invalid":
                break
    assert checks(result)[check]["verdict"] == "invalid", result.describe()


@pytest.mark.integration
def test_a_limited_user_at_two_of_three_members_beside_a_compactor(tmp_path, monkeypatch):
    with in_setting("limited", real_etcd(), tmp_path, monkeypatch, compacts=True) as used:
        target = "endpoints:" + ", ".join(f"http://{each}" for each in used.endpoints[1:])
        plan = Plan(
            target, workload="kubernetes", faults="none", duration=2.0, rate=100.0, clients=4, timeout=10.0
        )
        result = run_once(Settings(plan), tmp_path / "runs")
        used.assert_unharmed()
    result.check()
    assert checks(result)["hashes"]["summary"].startswith("2 of 3 members examined: equal")
    assert checks(result)["hashes"]["summary"].endswith("compared by keys")
    assert checks(result)["etcd"]["details"]["not_judged"] < 20


@pytest.mark.parametrize(
    ("key", "options", "verdict"),
    [("/app/a", {}, "valid"), ("/app/a", {"shared": False}, "invalid"), ("/gauntlet/1/a", {}, "invalid")],
)
def test_a_service_beside_a_run(key, options, verdict, tmp_path):
    plan = Plan("simulated", nodes=1, workload="lease", faults="none", duration=3.0, rate=20.0, clients=2)

    async def service(target):
        async with target.connect(target.endpoints["m1"], 5.0) as client:
            while True:
                lease = (await client.lease_grant(2)).ID
                await client.put(f"{key}/{lease}".encode(), b"1", lease=lease)
                await asyncio.sleep(1.0)

    async def start(target):
        return asyncio.create_task(service(target))

    with ClusterUnderTest(Settings(plan), tmp_path) as cluster:
        task = cluster.call(start(cluster.target))
        result = cluster.run(**options)
        assert not task.done()
        cluster.call(ended(task))
    assert result.verdict == verdict, result.describe()

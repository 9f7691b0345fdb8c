"""Every workload and entry point on a real etcd that an application uses, which must notice nothing."""

import json
import signal
import subprocess
import sys
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
import support
from gauntlet.api.errors import RpcError
from gauntlet.harness.conformance.runner import NEEDS_DISPOSABLE
from gauntlet.harness.plan import NotPossible, Plan
from gauntlet.harness.targets import TargetError
from gauntlet.harness.testing import ClusterUnderTest, RunFailed, Settings, run_once
from gauntlet.workloads.registry import BUILT_IN
from support.bystander import LEASES, PASSWORD, SECRET, Bystander, leaks, real_etcd

GAUNTLET = (sys.executable, "-m", "gauntlet.harness")
SHORT = {"faults": "none", "duration": 0.5, "rate": 200, "clients": 3, "toxiproxy": "embedded", "timeout": 10}
CARELESS = f"""
from gauntlet.api.messages import etcdserverpb as pb
from gauntlet.workloads.client import ALL, get, txn
from gauntlet.workloads.workload import Workload, beside, step

class Careless(Workload):
    @step(1)
    async def write(self):
        await self.etcd.put(self.a_key(), self.fresh(), lease=await self.etcd.grant(600))

    @step(9)
    async def roam(self):
        await self.pick(
            lambda: self.etcd.delete(self.a_key(), ALL),
            lambda: self.etcd.txn([], [txn(success=[get(ALL, ALL)])]),
            lambda: self.elsewhere.put(b"/registry/" + bytes({list(SECRET)})),
            lambda: self.etcd.revoke({LEASES[0]}),
            lambda: self.etcd.renew({LEASES[0]}),
            lambda: self.etcd.compact(5),
            lambda: self.etcd.call("Auth/AuthEnable", pb.AuthEnableRequest()),
            lambda: self.etcd.collect("Maintenance/Snapshot", pb.SnapshotRequest()),
        )()

    @beside
    async def look(self, etcd):
        await etcd.watch(ALL, ALL)

    async def finish(self, etcd):
        await etcd.range(ALL, ALL)
"""
SUITE = """
import pytest
pytestmark = pytest.mark.gauntlet(faults="none", duration=0.5, clients=3, rate=100, timeout=10, seed=1)

@pytest.mark.gauntlet(duration=3)  # every kind of step has to succeed, also on a busy machine
def test_run(gauntlet_run):
    gauntlet_run.check()

@pytest.mark.gauntlet(workload="api")
def test_api(gauntlet_shared_run):
    raise AssertionError

def test_own_workload(gauntlet_cluster):
    result = gauntlet_cluster.run(workload="careless:Careless")
    assert result.exit_code == 2
    assert "outside the run's prefix" in result.describe() and "--disposable" in result.describe()
"""
long = pytest.mark.nightly
short = pytest.mark.integration


@pytest.fixture
def out(tmp_path, monkeypatch):
    (tmp_path / "out").mkdir()
    monkeypatch.chdir(tmp_path / "out")
    monkeypatch.setenv("PYTHONDONTWRITEBYTECODE", "1")
    yield tmp_path / "out"
    assert leaks(tmp_path / "out") == []


@pytest.fixture
def used(tmp_path, out):
    with Bystander(real_etcd(), tmp_path / "etcd") as cluster:
        yield cluster
        cluster.assert_unharmed()


@contextmanager
def started(*command):
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def printed(*command, code=0):
    with started(*command) as process:
        text, _ = process.communicate(timeout=5 * support.DEADLINE)
    assert process.returncode == code, text
    assert SECRET.decode() not in text
    return text


def gauntlet(cluster, words, code=0):
    return printed(*GAUNTLET, *words.split(), "--target", cluster.target, code=code)


@short
def test_every_workload(used, out):
    settings = Settings.of({**SHORT, "target": used.target, "seed": 1, "prefix": "/registry/", "timeout": 2})
    with ClusterUnderTest(settings, out) as cluster:
        for name in (kind.name() for kind in BUILT_IN):
            if name in ("api", "auth", "heavy", "membership", "overload"):
                with pytest.raises(NotPossible, match="--disposable"):
                    cluster.run(workload=name)
                continue
            result = cluster.run(workload=name)
            checks = {each["name"]: each for each in result.results["checks"]}
            assert result.verdict != "invalid", result.describe()
            assert checks["guard"]["verdict"] == "valid", result.describe()
            assert checks["guard"]["details"]["written"] > 0
            assert "--prefix /registry" in result.command
            used.assert_unharmed()


@short
def test_the_pytest_fixtures_and_a_users_workload(used, out):
    (out / "careless.py").write_text(CARELESS)
    (out / "test_it.py").write_text(SUITE)
    options = ("--gauntlet-target", used.target, "--gauntlet-out", "runs", "--gauntlet-toxiproxy", "embedded")
    text = printed(sys.executable, "-m", "pytest", "-rs", *options)
    assert " 2 passed, 1 skipped" in text
    assert "--gauntlet-disposable" in text
    assert "writes at most 64 MiB" in text


@short
def test_a_hunt(used):
    text = gauntlet(
        used, "hunt --for 1s --first 3 --jobs 1 --duration 1 --rate 100 --timeout 5 --faults none"
    )
    assert "up to 100 steps a second" in text
    assert "0 new findings" in text


@long
def test_shrinking_is_confined_too(tmp_path, out):
    mutant = Path(__file__).parents[2] / "mutants" / "one_rule.py"
    with Bystander(
        f"command:{sys.executable} {mutant} compares_ignored {{flags}}", tmp_path / "etcd"
    ) as used:
        options = "--first 1 --fail-fast --jobs 2 -w kubernetes --duration 2 --rate 300 --faults none"
        assert "shrunk: " in gauntlet(used, f"hunt --for 2m {options}", code=1)
        used.assert_unharmed()


@short
def test_a_benchmark_ends_with_its_budget(used):
    sizes = "--rounds 1 --in-flight 4 --keys 10 --leases 10 --rates none --write-budget 0.2 --value-size 4000"
    assert "fewer --keys" in gauntlet(used, "bench --write-budget 1", code=3)
    text = gauntlet(used, f"bench --load put,lease,lock,watch {sizes} --seconds 0.5 --save bench.json")
    assert "The write budget cut put" in text
    assert used.call("Maintenance/Status").dbSize < 500_000


@pytest.mark.parametrize(
    "cases",
    [pytest.param("--area txn --area gateway --case *a*e*r*", marks=short), pytest.param("", marks=long)],
)
def test_conformance(used, out, cases):
    gauntlet(used, f"conformance {cases} --json results.json")
    results = json.loads((out / "results.json").read_text())
    assert results["counts"]["pass"] > 20
    refused = {each["detail"] for each in results["cases"] if "--disposable" in each["detail"]}
    assert refused == {NEEDS_DISPOSABLE}, "each before its first request"


@long
@pytest.mark.parametrize("suite", ["gauntlet.workloads.suites", "gauntlet.harness.conformance"])
def test_the_ready_made_suites(used, suite):
    assert " passed" in printed(
        sys.executable, "-m", "pytest", "--pyargs", suite, "--gauntlet-target", used.target
    )


@pytest.mark.parametrize(
    "words",
    [
        pytest.param("run -w lease --duration 600 --rate 100 --clients 3 --faults none", marks=short),
        pytest.param("hunt -w lease --duration 600 --rate 100 --jobs 2", marks=long),
        pytest.param("bench --load lock --seconds 600 --rounds 1 --in-flight 1", marks=long),
        pytest.param("conformance --area lease", marks=long),
    ],
)
def test_ctrl_c_and_kill(tmp_path, out, words, monkeypatch):
    monkeypatch.setenv("ETCDCTL_USER", f"limited:{PASSWORD}")
    with Bystander(real_etcd(), tmp_path / "etcd", auth=True) as used:
        for how, code in ((signal.SIGINT, 3), (signal.SIGKILL, -9)):
            with started(
                *GAUNTLET, *words.split(), "--target", used.target, "--write-budget", "4"
            ) as process:
                support.wait_until(lambda: used.leases() > set(LEASES), "a lease of the run")
                if how is signal.SIGINT and words.startswith("hunt"):
                    assert "still running" in gauntlet(used, "cleanup")
                    assert used.leases() > set(LEASES)
                process.send_signal(how)
                text, _ = process.communicate(timeout=support.DEADLINE)
            assert process.returncode == code, text
            if how is signal.SIGKILL:
                assert f"gauntlet cleanup --target {used.target} --prefix /gauntlet" in text
                assert ": removed " in gauntlet(used, "cleanup")
            used.assert_unharmed()


@short
def test_a_small_quota_slows_the_load_and_a_full_one_stops_it(tmp_path, out):
    with Bystander(real_etcd(), tmp_path / "etcd", flags=["--quota-backend-bytes=1000000"]) as used:
        settings = Settings(Plan(target=used.target, workload="register").changed(SHORT))
        assert 0 < run_once(settings, out).directory.read_members()["guard"]["budget"] < 200_000
        slowed = run_once(
            Settings(settings.changed({"write_budget": 0.008, "duration": 2, "clients": 1})), out
        )
        slowed.check()
        assert slowed.directory.read_members()["guard"]["slowed"]
        used.assert_unharmed()
        used.call("KV/Put", key=b"large", value=bytes(700_000))
        support.wait_until(lambda: used.call("Maintenance/Status").dbSize > 700_000)
        with pytest.raises(TargetError, match="80% of its quota"):
            run_once(settings, out)


@short
@pytest.mark.gauntlet_expect("invalid")
def test_a_quota_that_fills_during_a_rollout_is_an_outage(tmp_path, out):
    with Bystander(real_etcd(), tmp_path / "etcd", flags=["--quota-backend-bytes=1000000"]) as used:
        settings = Settings(Plan(target=used.target, rate=20, clients=2, toxiproxy="embedded"))
        with ClusterUnderTest(settings, out) as cluster:
            scenario = cluster.scenario(workload="register", max_outage=1.5)
            with suppress(RunFailed), scenario:
                with suppress(RpcError):  # the put that meets the quota
                    for _ in range(100):
                        used.call("KV/Put", key=b"large", value=bytes(600_000))
                scenario.sleep(3)
    (liveness,) = (check for check in scenario.result.record.checks if check.name == "liveness")
    (outage,) = (finding for finding in liveness.findings if finding["code"] == "outage-too-long")
    assert "database space exceeded" in str(outage)


@long
def test_a_cancelled_pytest_job_leaves_nothing(used, out):
    (out / "test_it.py").write_text(
        "def test_it(gauntlet_cluster): gauntlet_cluster.run(duration=600, rate=100)"
    )
    with started(sys.executable, "-m", "pytest", "--gauntlet-target", used.target) as process:
        support.wait_until(lambda: used.leases() > set(LEASES), "a lease of the run")
        process.terminate()
        text, _ = process.communicate(timeout=support.DEADLINE)
    assert process.returncode == pytest.ExitCode.INTERRUPTED, text


@long
@pytest.mark.parametrize("size", [10, 700, 1400, 2100, 4200, 50_000])
def test_the_database_grows_by_less_than_the_budget(used, size):
    load = f"--load put --keys 10 --value-size {size} --in-flight 50,51,52,53,54 --rates none --rounds 1"
    assert "The write budget cut put" in gauntlet(used, f"bench {load} --seconds 60 --write-budget 4")
    status = used.call("Maintenance/Status")
    assert 1 << 20 < status.dbSizeInUse < 4 << 20
    # Each commit copies bbolt's last leaf, which is not split below five records. Two copies may await reuse.
    assert status.dbSize < (4 << 20) + 2 * 4 * size


@long
def test_a_disposable_cluster_gets_everything(tmp_path):
    with Bystander(real_etcd(), tmp_path / "etcd") as used:
        text = gauntlet(
            used, f"run -w kv --disposable --faults none --duration 5 --seed 1 --out {tmp_path}/run"
        )
        assert "may be destroyed" in text
        assert "KV/Compact" in (tmp_path / "run" / "history.jsonl").read_text()

"""Outages, the limit on them, and members that their owner changes during a run."""

import shutil
from contextlib import suppress

import pytest
from gauntlet.harness.errors import RunFailed
from gauntlet.harness.plan import Plan, PlanError
from gauntlet.harness.report.verbose_figures import downtime_words
from gauntlet.harness.testing import ClusterUnderTest, Settings
from support import wait_until
from support.hosts import NEEDS, SPARE, Hosts, reference

on_hosts = [pytest.mark.nightly, pytest.mark.needs(*NEEDS, "etcd")]


@pytest.mark.gauntlet_expect("valid", "invalid")
@pytest.mark.parametrize(
    ("fault", "seconds", "outage", "verdict"),
    [
        ("pause", 1, 1, "valid"),
        ("pause", 5, 5, "invalid"),
        ("pause", 20, 20, "invalid"),
        ("client-cut", 5, 0, "valid"),
    ],
)
def test_the_longest_outage_is_measured_and_limited(tmp_path, fault, seconds, outage, verdict):
    with (
        ClusterUnderTest(Settings.of({"target": "simulated", "nodes": 1, "seed": 1}), tmp_path) as running,
        suppress(RunFailed),
        running.scenario(max_outage="3s") as cluster,
    ):
        for _ in range(2):
            cluster.sleep(1)
            with cluster.fault(fault, "m1"):
                cluster.sleep(seconds)
    service = cluster.result.record.stats["service"]
    assert service["longest_outage_seconds"] == pytest.approx(outage, abs=0.2)
    assert service["outage_seconds"] == pytest.approx(2 * outage, abs=0.4)
    assert service["longest_outage_resolution_seconds"] <= 0.25
    assert cluster.result.verdict == verdict
    assert downtime_words(cluster.result.record).startswith(
        f"{service['outage_seconds']:.1f} s in all, the longest" if outage else "none"
    )


def test_a_limit_of_zero_does_not_pass_for_none():
    with pytest.raises(PlanError, match="the shortest outage"):
        Plan(max_outage=0.0)


def insist(hosts, *words):
    wait_until(lambda: hosts.ctl(2, *words).returncode == 0, " ".join(words))


@pytest.mark.parametrize(
    "change", [pytest.param(change, marks=on_hosts) for change in ("removed", "replaced")]
)
def test_a_run_follows_its_owners_change(hosts, change):
    run = hosts.start_gauntlet(
        "run", "--target", hosts.target, "--duration=30", "--rate=60", "--seed=1", "--max-outage=8"
    )
    wait_until(lambda: len(hosts.ctl(2, "get", "/gauntlet/", "--prefix").stdout.split()) > 8, "the load")
    listed = hosts.ctl(2, "member", "list").stdout.splitlines()
    insist(hosts, "member", "remove", next(line.split(",")[0] for line in listed if "cp1" in line))
    hosts.stop(1)
    if change == "replaced":
        shutil.rmtree(hosts.data(1))
        insist(hosts, "member", "add", "cp1", f"--peer-urls={hosts.peer_url(1)}")
        hosts.start(1, "--initial-cluster-state=existing")
    output, _ = run.communicate(timeout=200)
    assert run.returncode == 0, output
    assert f"m1 (cp1) was {change}" in output
    assert "not examined" not in output


@pytest.mark.parametrize("is_etcd", [pytest.param(is_etcd, marks=on_hosts) for is_etcd in (True, False)])
def test_only_etcd_is_identified_without_its_metrics(tmp_path, is_etcd):
    flags = ["--listen-client-http-urls=https://127.0.0.1:2382"]
    with Hosts(tmp_path, () if is_etcd else reference(), flags) as hosts:
        examined = hosts.gauntlet("examine", "--target", hosts.target)
    assert (examined.returncode, "grave known bugs" in examined.stdout) == (0, is_etcd), examined.stdout


@pytest.mark.nightly
@pytest.mark.needs(*NEEDS, "etcd")
def test_a_learner_among_the_endpoints_hides_no_known_bug(tmp_path):
    with Hosts(tmp_path, spare=True) as hosts:
        insist(hosts, "member", "add", "cp4", "--learner", f"--peer-urls={hosts.peer_url(SPARE)}")
        hosts.start(SPARE)
        wait_until(lambda: hosts.ctl(SPARE, "endpoint", "status").returncode == 0, "the learner")
        examined = hosts.gauntlet("examine", "--target", f"{hosts.target},{hosts.url(SPARE)}")
    assert (examined.returncode, "grave known bugs" in examined.stdout) == (0, True), examined.stdout

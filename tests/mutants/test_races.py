"""Races of a few milliseconds: a client can observe each, and the sharp phases of a default run find it."""

import runpy
from contextlib import suppress
from functools import partial
from pathlib import Path

import pytest
from gauntlet.api.errors import RpcError
from gauntlet.harness.testing import ClusterUnderTest, Plan, RunFailed, Settings, run_once
from gauntlet.reference.mutants import MUTANTS
from gauntlet.workloads.client import get

OF_THE_READ_INDEX = ("joined-read-index", "reused-read-index")
RACES = runpy.run_path(str(Path(__file__).with_name("races.py")))["RACES"]
CODES = {
    **dict.fromkeys(OF_THE_READ_INDEX, "stale-response"),
    "txn_read_before_its_index": "stale-response",
    "new_lease_unknown_at_a_follower": "lease-ended-early",
    "past_read_before_its_index": "read-of-compacted-revision",
    "permission_checked_before_the_index": "served-without-permission",
}


def plant(name, monkeypatch):
    for patch in (RACES | MUTANTS)[name]():
        monkeypatch.setattr(*patch)


def codes_of(result):
    invalid = (check for check in result.record.checks if check.verdict == "invalid")
    return {finding["code"] for check in invalid for finding in check.findings}


def read_in_a_txn(leader, at_follower):
    leader.put("k", "new")
    at_follower().txn(success=[get("k")])


def ask_for_a_new_lease(leader, at_follower):
    at_follower().time_to_live(leader.grant(60))


def read_what_was_compacted(leader, at_follower):
    old, new = leader.put("k", "old"), leader.put("k", "new")
    at_follower().get("k")
    leader.compact(new)
    at_follower().get("k", revision=old)


def read_after_a_revocation(leader, at_follower):
    leader.call("Auth/RoleAdd", name="reader")
    leader.call("Auth/UserAdd", name="ann", password="secret")
    leader.call("Auth/UserGrantRole", user="ann", role="reader")
    leader.call("Auth/RoleGrantPermission", name="reader", perm={"key": b"k"})
    ann = at_follower(user="ann", password="secret")
    ann.get("k")
    leader.call("Auth/RoleRevokePermission", role="reader", key=b"k")
    ann.get("k")


OBSERVATIONS = {
    "txn_read_before_its_index": read_in_a_txn,
    "new_lease_unknown_at_a_follower": ask_for_a_new_lease,
    "past_read_before_its_index": read_what_was_compacted,
    "permission_checked_before_the_index": read_after_a_revocation,
}


@pytest.mark.integration
@pytest.mark.parametrize("is_planted", [True, False])
@pytest.mark.parametrize("name", RACES)
def test_a_client_can_observe_it_at_a_distant_follower(name, is_planted, monkeypatch, tmp_path):
    if is_planted:
        plant(name, monkeypatch)
    plan = Plan(target="simulated", seed=4, auth="permission" in name)
    with (
        ClusterUnderTest(Settings(plan), tmp_path) as under_test,
        suppress(RunFailed),
        under_test.scenario() as cluster,
        cluster.fault("latency", "follower", latency_ms=50, jitter_ms=0) as slow,
        suppress(RpcError),
    ):
        OBSERVATIONS[name](cluster.client("leader"), partial(cluster.client, slow.members[0]))
    assert (CODES[name] in codes_of(cluster.result)) is is_planted
    assert is_planted or cluster.result.verdict == "valid"


@pytest.mark.integration
@pytest.mark.parametrize("name", CODES)
def test_sharp_phases_find_it(name, monkeypatch, tmp_path):
    """The drawn faults and most of the load are left out, because they cost the time."""
    plant(name, monkeypatch)
    light = {"workload": "lease", "clients": 1, "rate": 2, "only": "s1,s2,s3", "until": 3}
    auth = "permission" in name  # Some seeds show this race only as a false denial.
    plan = Plan(target="simulated", seed=2 if auth else 1, auth=auth, **light)
    assert CODES[name] in codes_of(run_once(Settings(plan), tmp_path))


@pytest.mark.parametrize("seed", range(1, 4))
def test_the_headline_names_staleness_and_not_its_symptoms(seed, tmp_path):
    light = {"workload": "register", "clients": 1, "rate": 2, "only": "s1", "until": 0.4}
    result = run_once(Settings(Plan(target="simulated", mutant="stale-reads", seed=seed, **light)), tmp_path)
    assert result.verdict == "invalid"
    assert "stale answer" in result.headline


@pytest.mark.nightly
@pytest.mark.parametrize("target", [pytest.param("reference", marks=pytest.mark.alone), "simulated"])
@pytest.mark.parametrize("mutant", OF_THE_READ_INDEX)
def test_a_default_run_finds_it(mutant, target, tmp_path):
    """On a busy machine, Gauntlet's own delay between two calls is longer than the race."""
    result = run_once(Settings(Plan(target=target, mutant=mutant, seed=1)), tmp_path)
    assert result.verdict == "invalid"
    assert "stale answer" in result.headline

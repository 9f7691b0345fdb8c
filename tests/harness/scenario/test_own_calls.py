"""The rules for a random load do not apply to what a test does itself."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress

import pytest
from gauntlet.harness.scenario import RpcError, ScenarioError
from gauntlet.workloads.registry import BUILT_IN

WORKLOADS = [
    pytest.param(kind.name(), marks=[] if kind.name() in ("kv", "set") else pytest.mark.nightly)
    for kind in BUILT_IN
    if kind.mixes and not kind.makes_users
]


def test_its_calls_need_no_share_of_successes(start):
    with start().scenario() as cluster:
        client = cluster.client()
        for _ in range(60):
            with pytest.raises(RpcError, match="unhealthy"):
                client.call("Cluster/MemberAdd", peerURLs=["http://127.0.0.1:1"])
    assert cluster.result.verdict == "valid"


def test_a_number_is_no_key_or_value(start):
    with start(nodes=1).scenario() as cluster:
        client = cluster.client()
        for call in (lambda: client.put("k", 1), lambda: client.get(1), lambda: client.call("KV/Put", key=1)):
            with pytest.raises(TypeError, match="must be a string or bytes, not int"):
                call()
        client.put(b"k", None)
        assert client.get("k") == ""


def test_it_may_end_under_an_alarm_of_its_own(start):
    with start(nodes=1).scenario() as cluster:
        cluster.client().call("Maintenance/Alarm", action="ACTIVATE", alarm="NOSPACE", memberID=1)
        with pytest.raises(RpcError, match="space"):
            cluster.client().put("k", "1")


@pytest.mark.parametrize("workload", WORKLOADS)
def test_the_load_leaves_its_keys_and_revisions_and_bears_its_cleanup(start, workload):
    with start(nodes=1).scenario(workload=workload, rate=20) as cluster:
        client = cluster.client()
        lease = client.grant(600)
        revisions = {key: client.put(key, "1", lease=lease) for key in ("!", "/a", cluster.prefix, "k", "~")}
        cluster.sleep(5)
        for key, revision in revisions.items():
            assert client.get(key, revision=revision) == client.get(key) == "1"
        with suppress(ScenarioError):
            client.delete("/", prefix=True)
        cluster.sleep(2)


@pytest.mark.parametrize("user", [None, "clerk"])
def test_the_first_call_after_a_restart_has_a_token(start, user):
    with start(nodes=1, auth=True).scenario() as cluster:
        cluster.client().call("Auth/UserAdd", name="clerk", password="secret")
        cluster.client().call("Auth/UserGrantRole", user="clerk", role="root")
        client = cluster.client(user=user, password="secret")
        client.put("k", "1")
        for _ in range(2):
            cluster.sleep(1)
            with cluster.fault("restart", "m1"):
                pass
            assert client.get("k") == "1"


def test_a_lease_renews_itself_through_a_failover_until_it_is_told_to_stop(start):
    with start().scenario() as cluster:
        client = cluster.client()
        lease = client.grant(3, renew=True)
        client.put("k", "1", lease=lease)
        with cluster.fault("pause", "leader"):
            cluster.sleep(10)
            assert client.get("k") == "1"
            client.stop_renewing(lease)
            cluster.wait_until(lambda: client.get("k") is None, timeout=5)


def test_a_thread_that_waits_in_the_simulator_is_told_to_use_async(start):
    with start(nodes=1).scenario() as cluster, ThreadPoolExecutor(1) as pool:
        waiting = pool.submit(cluster.client().watch("k").take, timeout=1)
        with pytest.raises(ScenarioError, match="use `async with`"):
            waiting.result()


def test_a_watch_that_requires_a_leader_ends_without_one(start):
    with start().scenario() as cluster:
        strict, patient = (cluster.client("m1", require_leader=wish).watch("k") for wish in (True, False))
        with cluster.fault("isolate", "m1"), pytest.raises(RpcError, match="no leader"):
            strict.take()
        cluster.client().put("k", "1")
        assert patient.take()[0].value == "1"

"""Members that a test stops, restarts with other settings, adds as learners, or looks into."""

from functools import partial

import pytest
from gauntlet.harness.scenario import RpcError, ScenarioError, put

NIGHTLY = [pytest.mark.nightly, pytest.mark.needs("etcd", "go")]


@pytest.fixture(
    params=[
        "simulated",
        *(pytest.param(spec, marks=NIGHTLY) for spec in ("simulated:etcd:3.7.4", "etcd:3.7.4", "reference")),
    ]
)
def start(start, request):
    return partial(start, target=request.param)


@pytest.mark.integration
@pytest.mark.parametrize("how", ["stop", "kill", "by hand", "paused by hand"])
def test_a_test_may_end_without_a_member(start, how):
    running = start()
    with running.scenario(workload="register", rate=20) as cluster:
        member = running.target.members[cluster.followers()[0]]
        if "by hand" in how:
            running.call(member.pause() if "paused" in how else member.kill())
        else:
            cluster.stop_member(member.name, kill=how == "kill")
        with cluster.fault("kill", "leader"):
            pass
        cluster.client().put("k", "1")
    assert not member.running
    assert cluster.result.record.caveats == [f"left down by the test, and so not examined: {member.name}"]


def test_without_a_quorum_the_members_are_started_for_the_final_checks(start):
    with start().scenario() as cluster:
        cluster.client().put("k", "1")
        for member in cluster.members:
            cluster.stop_member(member, kill=True)
        cluster.restart_member("m1")
        with pytest.raises(ScenarioError, match="no quorum"):
            cluster.add_member()
    assert cluster.result.record.caveats == []
    assert cluster.result.record.went_through.crashes == 3


def test_the_checks_follow_other_flags(start):
    running, writes = start(nodes=1), [put(f"k{number}", "x") for number in range(40)]
    with running.scenario() as cluster:
        cluster.client().txn(success=writes)
        with pytest.raises(ScenarioError, match="no-such-flag"):
            cluster.restart_member("m1", flags=["--no-such-flag"])
        with pytest.raises(ScenarioError, match="ended as it started"):
            cluster.restart_member("m1", flags=["--auth-token=bogus"])
        cluster.restart_member("m1")
        cluster.restart_member("m1", flags=["--max-txn-ops=30"])
        with pytest.raises(RpcError, match="too many operations"):
            cluster.client().txn(success=writes)
    with running.scenario() as cluster, pytest.raises(RpcError, match="too many operations"):
        cluster.client().txn(success=writes)


def test_the_life_of_a_learner(start):
    with start(nodes=1).scenario(workload="register", rate=10) as cluster:
        learner = cluster.add_member(learner=True)
        client = cluster.client(learner)
        assert client.call("Maintenance/Status").isLearner
        with pytest.raises(ScenarioError, match="max-learners"):
            cluster.add_member()
        with cluster.fault("isolate", learner):
            cluster.client().put("k", "1")
            assert client.get("k", serializable=True) is None
        cluster.restart_member(learner)
        cluster.wait_until(lambda: client.get("k", serializable=True))
        cluster.promote_member(learner)
        assert (client.get("k"), cluster.members) == ("1", ["m1", learner])
        cluster.remove_member(cluster.stop_member(cluster.add_member(learner=True)))
        assert len(client.call("Cluster/MemberList", linearizable=True).members) == 2
        cluster.add_member(learner=True)


@pytest.mark.integration
def test_a_lost_majority_is_restored(start):
    with start().scenario() as cluster:
        cluster.client("m3").put("k", "1")
        snapshot = cluster.save_snapshot("m3")
        cluster.stop_member("m1", kill=True)
        cluster.stop_member("m2", kill=True)
        cluster.restore_snapshot(snapshot)
        assert cluster.client("m1").get("k") == "1"


def test_logs_and_metrics(start):
    with start(nodes=1).scenario() as cluster:
        assert cluster.metric("leader", "etcd_server_is_leader") == 1
        assert cluster.metric("m1", "etcd_server_is") is None
        assert cluster.metric("m1", "etcd_server_version", server_version="3.7.4") == 1
        assert cluster.metric("m1", "etcd_server_version", server_version="3") is None
        cluster.stop_member("m1", kill=True)
        with pytest.raises(RpcError):
            cluster.metric("m1", "etcd_server_is_leader")
        cluster.restart_member("m1")
        assert cluster.log("m1").count("became leader") == 2


def test_a_change_that_the_cluster_refuses_fails_in_seconds_and_spoils_nothing(start):
    with start().scenario() as cluster:
        cluster.stop_member("m3")
        began = cluster.now()
        with pytest.raises(ScenarioError, match=r"remove-member was refused: .*unhealthy"):
            cluster.remove_member("m1")
        assert cluster.now() - began < 25
        cluster.restart_member("m3")
    assert sorted(cluster.members) == ["m1", "m2", "m3"]


def test_tokens_and_renewals_outlast_restarts_and_restores(start):
    running = start(nodes=1, auth=True, flags=["--bcrypt-cost=4"])
    with running.scenario() as cluster:
        client = cluster.client()
        client.put("k", "1", lease=client.grant(3, renew=True))
        cluster.restart_member("m1")
        cluster.restore_snapshot(cluster.save_snapshot())
        cluster.sleep(6)
        learner = cluster.add_member(learner=True)
        assert cluster.client(learner).get("k", serializable=True) == "1"
        cluster.stop_member(learner)
    with running.scenario() as cluster:
        cluster.promote_member(learner)

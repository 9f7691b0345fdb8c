"""Failure tests of etcd and of jepsen.etcd, rewritten by their intent. examples/failpoints has four more."""

import pytest
from gauntlet.harness.scenario import RpcError, compare, put

mark = pytest.mark.gauntlet
pytestmark = [mark(target="etcd:3.7.4", seed=1), pytest.mark.nightly, pytest.mark.needs("etcd", "go")]

SHORT_LOG = ["--snapshot-count=10", "--snapshot-catchup-entries=5"]
HASH_CHECK = ["--feature-gates=CompactHashCheck=true", "--compact-hash-check-time=1s"]
SNAPSHOTS = "etcd_network_snapshot_receive_success"


def test_a_delete_moves_on_from_a_partitioned_member(gauntlet_cluster):
    """TestBalancerUnderNetworkPartitionDelete, without the Go client's balancer."""
    with gauntlet_cluster.scenario() as cluster:
        cluster.client().put("k", "x")
        with cluster.fault("isolate", "m1"):
            with pytest.raises(RpcError):
                cluster.client("m1").delete("k")
            assert cluster.client("leader").delete("k") == 1


@mark(nodes=5)
def test_the_leader_of_the_majority_stays(gauntlet_cluster):
    """TestNetworkPartition5MembersLeaderInMajority."""
    with gauntlet_cluster.scenario() as cluster:
        leader, rest = cluster.wait_for_leader(), cluster.followers()
        with cluster.fault("split", sides=[[leader, *rest[:2]], rest[2:]]):
            cluster.wait_until(
                lambda: all(cluster.metric(name, "etcd_server_has_leader") == 0 for name in rest[2:])
            )
            cluster.client().put("k", "x")
            assert cluster.wait_for_leader() == leader
        assert {cluster.client(name).get("k") for name in cluster.members} == {"x"}


def test_a_new_leader_drops_a_pending_read(gauntlet_cluster):
    """TestDropReadUnderNetworkPartition."""
    with gauntlet_cluster.scenario() as cluster:
        reader = cluster.client(cluster.followers()[0], timeout=10)
        with cluster.fault("isolate", "leader"):
            with pytest.raises(RpcError, match="leader changed"):
                reader.get("k")
            assert reader.get("k") is None


@mark(nodes=1)
def test_a_detached_key_outlives_its_lease_after_a_restart(gauntlet_cluster):
    """TestV3LeaseRecoverKeyWithDetachedLease."""
    with gauntlet_cluster.scenario() as cluster:
        client = cluster.client()
        lease = client.grant(300)
        client.put("k", "leased", lease=lease)
        client.put("k", "free")
        cluster.restart_member("m1")
        client.revoke(lease)
        assert client.get("k") == "free"


@mark(failpoints=True)
def test_a_stalled_leader_revokes_no_renewed_lease(gauntlet_cluster):
    """TestLeaseRevoke_ClientSwitchToOtherMember."""
    with gauntlet_cluster.scenario() as cluster:
        old, lease = cluster.wait_for_leader(), cluster.client().grant(8, renew=True)
        with cluster.failpoint(old, point="raftBeforeSave", terms='sleep("12s")'):
            cluster.wait_for_leader(other_than=old)
        cluster.sleep(4)
        assert cluster.client().time_to_live(lease) > 0


@mark(flags=SHORT_LOG)
def test_a_future_watch_survives_a_snapshot(gauntlet_cluster):
    """TestV3WatchRestoreSnapshotUnsync."""
    with gauntlet_cluster.scenario() as cluster:
        watch = cluster.client("m1").watch("k", start_revision=5)
        with cluster.fault("isolate", "m1"):
            revisions = [cluster.client("leader").put("k", str(number)) for number in range(25)]
        assert cluster.metric("m1", SNAPSHOTS)
        assert [event.revision for event in watch.take(22)] == revisions[3:]


@mark(flags=[*HASH_CHECK, "m2:--compaction-batch-limit=1", "m2:--compaction-sleep-interval=1h"])
def test_an_interrupted_compaction_is_no_corruption(gauntlet_cluster):
    """TestCompactHashCheckDetectCorruptionInterrupt."""
    with gauntlet_cluster.scenario() as cluster:
        revisions = [cluster.client().put("k", str(number)) for number in range(10)]
        cluster.client("m2").compact(revisions[4])
        assert "finished scheduled compaction" not in cluster.log("m2")
        cluster.restart_member("m2", flags=[])
        cluster.wait_until(lambda: "finished scheduled compaction" in cluster.log("m2"))
        cluster.sleep(3)
        assert not cluster.client().call("Maintenance/Alarm").alarms


def test_a_learner_refuses_reads(gauntlet_cluster):
    """TestBalancerSupportLearner, without the Go client's balancer."""
    with gauntlet_cluster.scenario() as cluster:
        learner = cluster.add_member(learner=True)
        with pytest.raises(RpcError, match="learner"):
            cluster.client(learner).get("k")
        assert cluster.client().get("k") is None


@mark(target="etcd:3.6.17", flags=SHORT_LOG)
def test_a_member_of_another_version_takes_a_snapshot(gauntlet_cluster):
    """TestMixVersionsSnapshotByMockingPartition."""
    with gauntlet_cluster.scenario() as cluster:
        cluster.stop_member("m3")
        for number in range(30):
            cluster.client("leader").put(f"k{number}", "x")
        cluster.restart_member("m3", version="3.7.4")
        assert cluster.client("m3").call("Maintenance/Status").version == "3.7.4"
        assert cluster.metric("m3", SNAPSHOTS)


def test_a_guard_refuses_a_write_after_the_lock_was_lost(gauntlet_cluster):
    """The workload lock of jepsen.etcd."""
    with gauntlet_cluster.scenario(checks="lock", locks=["door=room"]) as cluster:
        near = cluster.followers()[0]
        one, two = cluster.client(near, name="one"), cluster.client("leader", name="two", timeout=20)
        held = one.call("Lock/Lock", name="door", lease=one.grant(2, renew=True)).key
        with cluster.fault("pause", near):
            two.call("Lock/Lock", name="door", lease=two.grant(60))
            two.put("room", "two")
        assert not one.txn([compare(held, "version", ">", 0)], [put("room", "one")]).succeeded


def test_a_set_keeps_its_elements_through_crashes(gauntlet_cluster):
    """The workload set of jepsen.etcd."""
    with gauntlet_cluster.scenario(workload="set") as cluster:
        for victims in (["leader"], ["leader", "follower"], cluster.members):
            cluster.sleep(1)
            with cluster.fault("kill", *victims):
                cluster.sleep(1)
    assert cluster.result.record.went_through.crashes == 6
